"""What does it cost to read one key out of a snapshot of 1 GiB?

    ./inv dev.bench --what=file      # or: python bench/file.py ROUNDS

It needs no lab. The goal is 1.5 times the time of snapshot.verify, and 150 MiB.
"""

from __future__ import annotations

import json
import os
import shutil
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
from etcdops.recovery.replay.by_etcd import etcd_replayer  # noqa: E402
from etcdops.recovery.replay.etcd_requests import own_request  # noqa: E402
from etcdops.recovery.replay.sites import Sites  # noqa: E402
from etcdops.remote.runs.run import Run  # noqa: E402
from etcdops.tasks.lab import archives  # noqa: E402

OBJECTS = 524_288  # two in each page of 4 KiB
FOLDER = "/registry/example.com/widgets/shop/"
COMMANDS = (
    "snapshot.verify",
    f"get {FOLDER}w7",
    "get --namespace=shop --object=widget/w7",
)


def puts() -> Iterator[bytes]:
    for number in range(2, OBJECTS + 2):
        widget = {
            "apiVersion": "example.com/v1",
            "kind": "Widget",
            "metadata": {"name": f"w{number}", "uid": str(number)},
            "spec": "x" * 1700,
        }
        key = f"{FOLDER}w{number}".encode()
        value = json.dumps(widget).encode()
        yield own_request("put", (1, key), (2, value))


def write_snapshot(file: Path) -> None:
    version, archive = archives.newest(print)
    run = Run(ROOT / "config.yaml")
    release = ReleaseSection(archive=str(archive))
    run.config = run.config.model_copy(update={"release": release})
    requests = puts()
    with etcd_replayer(Sites(run, file.parent), None, version) as etcd:
        while batch := list(islice(requests, 1000)):
            etcd.send(batch)
        etcd.save(file)


def measure(command: str, folder: str) -> tuple[float, float, float]:
    """Seconds on the clock, seconds of the processor, and MiB of memory."""
    argv = [str(ROOT / "inv"), *command.split(), "--snapshot=large.db"]
    began = time.monotonic()
    process = subprocess.Popen(argv, cwd=folder, stdout=subprocess.DEVNULL)
    _, status, used = os.wait4(process.pid, 0)
    if status:
        raise SystemExit(f"{command} has failed")
    seconds = time.monotonic() - began
    return seconds, used.ru_utime + used.ru_stime, used.ru_maxrss / 1024


def main(rounds: int) -> None:
    os.environ.pop("ETCDOPS_CONFIG", None)
    with tempfile.TemporaryDirectory() as folder:
        shutil.copy(ROOT / "config.yaml", folder)  # for snapshot.verify
        file = Path(folder, "large.db")
        write_snapshot(file)
        print(f"{file.stat().st_size >> 20} MiB")
        baseline = 0.0
        for command in COMMANDS:
            runs = [measure(command, folder) for _ in range(rounds)]
            seconds, processor, memory = map(statistics.median, zip(*runs, strict=True))
            baseline = baseline or seconds
            print(
                f"{seconds:5.1f} s  {seconds / baseline:.2f} times  processor"
                f" {processor:4.1f} s  {memory:3.0f} MiB  {command}"
            )


if __name__ == "__main__":
    main(int(sys.argv[1]))
