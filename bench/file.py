"""Benchmark reading one key from a 1 GiB snapshot, and listing millions of keys.

    ./inv dev.bench --what=file      # or: python bench/file.py ROUNDS

No lab is needed. Reading one key should take at most 1.5 times as long as
snapshot.verify, and 150 MiB of memory. Listing five million keys should take at most
ten times as long as listing half a million, and 250 MiB of memory.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from etcdops.config.settings import ReleaseSection  # noqa: E402
from etcdops.recovery.replay.etcd_locator import EtcdLocator  # noqa: E402
from etcdops.recovery.replay.etcd_replayer import etcd_replayer  # noqa: E402
from etcdops.recovery.replay.etcd_requests import root_request  # noqa: E402
from etcdops.remote.runs.run import Run  # noqa: E402
from etcdops.tasks.lab import archives  # noqa: E402

OBJECTS = 524_288  # two per 4 KiB page
KEY_PREFIX = "/registry/example.com/widgets/shop/"
COMMANDS = (
    "snapshot.verify",
    f"get {KEY_PREFIX}w7",
    "get --namespace=shop --object=widget/w7",
)
KEY_COUNTS = (500_000, 5_000_000)
LISTINGS = ("keys", "snapshot.sizes")


def sessions(number: int) -> Iterator[bytes]:
    """Yield puts of small keys with a common prefix, in scrambled key order."""
    for counter in range(number):
        key = b"/app/sessions/%016x" % (counter * 0x9E3779B97F4A7C15 % 2**64)
        yield root_request("put", (1, key), (2, b"v" * 20))


def puts() -> Iterator[bytes]:
    for number in range(2, OBJECTS + 2):
        widget = {
            "apiVersion": "example.com/v1",
            "kind": "Widget",
            "metadata": {"name": f"w{number}", "uid": str(number)},
            "spec": "x" * 1700,
        }
        key = f"{KEY_PREFIX}w{number}".encode()
        value = json.dumps(widget).encode()
        yield root_request("put", (1, key), (2, value))


def write_snapshot(file: Path, requests: Iterator[bytes]) -> None:
    version, archive = archives.newest(print)
    run = Run(ROOT / "config.yaml")
    release = ReleaseSection(archive=str(archive))
    run.config = run.config.model_copy(update={"release": release})
    with etcd_replayer(EtcdLocator(run, file.parent), None, version) as etcd:
        while batch := list(islice(requests, 1000)):
            etcd.send(batch)
        etcd.save(file)


def measure(command: str, directory: str) -> tuple[float, float, float]:
    """Return a command's wall-clock seconds, CPU seconds and peak memory in MiB."""
    argv = [str(ROOT / "inv"), *command.split(), "--snapshot=large.db"]
    started = time.monotonic()
    process = subprocess.Popen(argv, cwd=directory, stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise SystemExit(f"{command} failed")
    seconds = time.monotonic() - started
    return seconds, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024


def medians(command: str, directory: str, rounds: int) -> list[float]:
    runs = [measure(command, directory) for _ in range(rounds)]
    return list(map(statistics.median, zip(*runs, strict=True)))


def many_keys(rounds: int) -> None:
    for number in KEY_COUNTS:
        with tempfile.TemporaryDirectory() as directory:
            write_snapshot(Path(directory, "large.db"), sessions(number))
            for command in LISTINGS:
                _, cpu, memory = medians(command, directory, rounds)
                print(
                    f"{number:9,} keys  CPU {cpu:5.1f} s  {memory:3.0f} MiB  {command}",
                    flush=True,
                )


def one_key(rounds: int) -> None:
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "large.db")
        write_snapshot(file, puts())
        print(f"{file.stat().st_size >> 20} MiB")
        baseline = 0.0
        for command in COMMANDS:
            seconds, cpu, memory = medians(command, directory, rounds)
            baseline = baseline or seconds
            print(
                f"{seconds:5.1f} s  {seconds / baseline:.2f} times  CPU {cpu:4.1f} s "
                f" {memory:3.0f} MiB  {command}"
            )


if __name__ == "__main__":
    one_key(int(sys.argv[1]))
    many_keys(int(sys.argv[1]))
