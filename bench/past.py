"""Benchmark the control machine's cost of working with the WAL archive.

    ./inv dev.bench --what=past      # or: python bench/past.py

The operations are finding a deletion that only the WAL records, undoing it, and
restoring a cluster from the WAL archive.

One member receives 430,000 puts of 200 bytes in 97,000 requests, which produces about
100 MiB of WAL. With ETCDOPS_BENCH_TIMES=10, large transactions make the WAL ten times
as long. Some keys are then deleted and the history is compacted. Finally, the database
is grown to 300 MiB and backed up, and a short WAL is added.

Each command is measured once, for the CPU time and memory of all its processes. Each
restore is compared with doing the same work with etcd's own binaries.
"""

import base64
import http.client
import json
import os
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "bench")]

from deploy import Bench  # noqa: E402

from etcdops.formats.etcd_files import wal  # noqa: E402
from etcdops.formats.etcd_files.crc32c import crc32c  # noqa: E402
from etcdops.formats.etcd_files.protobuf import message  # noqa: E402
from etcdops.formats.etcd_files.wal_entries import parse_request  # noqa: E402
from etcdops.output import MIB  # noqa: E402
from etcdops.recovery.replay.etcd_locator import EtcdLocator  # noqa: E402
from etcdops.recovery.replay.etcd_requests import MUTATING_KINDS  # noqa: E402
from etcdops.recovery.store.archive.wal_archive import ArchiveReader, archive_files  # noqa: E402
from etcdops.recovery.store.local import LocalStore  # noqa: E402
from etcdops.recovery.store.manifest import by_age  # noqa: E402
from etcdops.remote.runs.run import Run  # noqa: E402
from etcdops.tasks.backup.archiver.archiver import Archiver  # noqa: E402
from etcdops.tasks.lab import lab_tasks  # noqa: E402

REQUESTS = 95_500
PUTS = 215_000
PUTS_PER_TRANSACTION = 125
CLIENTS = 8
KEYS = 200_000  # distinct keys; further puts overwrite them
VALUE = b"v" * 200
LARGE_VALUES = 64_000  # 3,600 bytes each; grows the database to 300 MiB
# Unix sockets in etcd's working directory.
PEER = "unix://localhost:1"
CLIENT = "unix://localhost:2"


def to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def keys_of(request: int) -> range:
    """Return a request's key numbers: six for every fourth request, otherwise one."""
    first = request // 4 * 9 + request % 4
    return range(first, first + (6 if request % 4 == 3 else 1))


class HistoryBench(Bench):
    """A one-host lab with a long WAL."""

    def connect(self) -> http.client.HTTPSConnection:
        pki = self.config.resolve(self.config.pki.dir)
        tls = ssl.create_default_context(cafile=pki / "ca.pem")
        tls.load_cert_chain(pki / "client.pem", pki / "client-key.pem")
        address = self.config.members[0].address
        return http.client.HTTPSConnection(address, 2379, context=tls, timeout=600)

    def write(self, requests: Sequence[range], value: bytes = VALUE) -> None:
        """Send one request for each range, which puts the keys with those numbers."""
        connection = self.connect()
        for keys in requests:
            puts = [
                {
                    "key": to_base64(b"/fill/%07d" % (key % KEYS)),
                    "value": to_base64(value),
                }
                for key in keys
            ]
            if len(puts) == 1:
                send_request(connection, "put", puts[0])
            else:
                steps = [{"request_put": put} for put in puts]
                send_request(connection, "txn", {"success": steps})

    def fill(self, times: int, archive: Callable[[], None]) -> int:
        """Write the history and delete some keys; return the revision before that."""
        requests = list(map(keys_of, range(REQUESTS)))
        parts = [requests[first::CLIENTS] for first in range(CLIENTS)]
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(self.write, parts))
        for part in range(1, 2 * times):
            self.write(in_transactions(part * PUTS, PUTS))
            self.compact()
            archive()
        connection = self.connect()
        deleted = {
            "key": to_base64(b"/fill/0000"),
            "range_end": to_base64(b"/fill/0001"),
        }
        revision = send_request(connection, "deleterange", deleted)
        self.compact()
        archive()
        return revision - 1

    def compact(self) -> None:
        connection = self.connect()
        revision = send_request(connection, "range", {"key": to_base64(b"/")})
        send_request(connection, "compaction", {"revision": revision, "physical": True})


def in_transactions(first: int, count: int) -> list[range]:
    return [
        range(key, key + PUTS_PER_TRANSACTION)
        for key in range(first, first + count, PUTS_PER_TRANSACTION)
    ]


def send_request(
    connection: http.client.HTTPSConnection, what: str, body: dict[str, Any]
) -> int:
    """Send a request, and return the revision after it."""
    connection.request("POST", f"/v3/kv/{what}", json.dumps(body))
    return int(json.load(connection.getresponse())["header"]["revision"])


def memory_of(pid: int) -> int:
    """Return the resident memory of a process tree in KiB, including mapped files."""
    # The process may have just exited.
    with suppress(OSError, IndexError):
        own = Path(f"/proc/{pid}/status").read_text().split("VmRSS:")[1].split()[0]
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        return int(own) + sum(memory_of(int(child)) for child in children)
    return 0


def measure_program(
    name: str, argv: Sequence[str | Path], directory: Path, until: bytes = b""
) -> float:
    """Run a program, print its CPU time and peak memory, and return the CPU time.

    If ``until`` is given, kill the program as soon as its output contains that text.
    """
    memory = 0
    with tempfile.NamedTemporaryFile() as file:
        output_file = Path(file.name)
        process = subprocess.Popen(argv, stdout=file, stderr=file, cwd=directory)
        is_done = False
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            memory = max(memory, memory_of(process.pid))
            if until and not is_done and (is_done := until in output_file.read_bytes()):
                process.kill()
            # Sample periodically, because Linux records no peak memory for a process
            # tree.
            time.sleep(0.05)
        _, process.returncode, usage = ended
        if process.returncode and not is_done:
            raise SystemExit(f"{name} failed:\n{output_file.read_text()}")
    seconds = usage.ru_utime + usage.ru_stime
    print(f"{seconds:6.1f} s  {memory / 1024:4.0f} MiB  {name}", flush=True)
    return seconds


def measure(*arguments: str) -> float:
    argv = [ROOT / "inv", "-f", str(lab_tasks.CONFIG), *arguments]
    return measure_program(" ".join(arguments), [str(word) for word in argv], ROOT)


def append_to_wal(data: Path, requests: Iterable[bytes]) -> int:
    """Add committed entries to the WAL of a restored member, and return its size."""
    (path,) = data.glob("member/wal/*.wal")
    with path.open("r+b") as file:
        log = wal.read(file)
        file.seek(log.end)
        crc = log.crc
        index = log.position.index
        for request in requests:
            index += 1
            entry = message((1, 0), (2, log.term), (3, index), (4, request))
            crc = crc32c(crc, entry)
            file.write(wal.encode_record(wal.ENTRY, entry, crc))
        state = message((1, log.term), (2, log.vote), (3, index))
        file.write(wal.encode_record(wal.STATE, state, crc32c(crc, state)))
        return file.tell()


def compare_with_etcd(run: Run, store: LocalStore, directory: Path) -> None:
    """Compare etcdops with plain etcd on restoring the newest backup and its WAL."""
    bin_dir = Path(EtcdLocator(run, directory).find(run.config.cluster.version).bin_dir)
    backup = max(store.manifests(), key=by_age)
    data = directory / "default.etcd"
    flags = [
        f"--initial-cluster=default={PEER}",
        f"--initial-advertise-peer-urls={PEER}",
    ]
    restore = [
        f"{bin_dir}/etcdutl",
        "snapshot",
        "restore",
        f"{store.where}/{backup.file}",
    ]
    name = f"etcdutl snapshot restore, {backup.size // MIB} MiB"
    restoring = measure_program(name, [*restore, *flags], directory)
    archive = ArchiveReader(run.config, store, archive_files(store), set())
    first = (backup.entry or 0) + 1
    size = append_to_wal(
        data,
        (
            entry.data
            for entry in archive.entries_from(first)
            if entry.index >= first
            and (request := parse_request(entry))
            and request.kind in MUTATING_KINDS
        ),
    )
    flags += [f"--listen-peer-urls={PEER}", f"--listen-client-urls={CLIENT}"]
    start = [f"{bin_dir}/etcd", *flags, f"--advertise-client-urls={CLIENT}"]
    name = f"etcd startup with {size // MIB} MiB of WAL"
    starting = measure_program(name, start, directory, until=b"ready to serve client")
    shutil.rmtree(data)
    ours = measure("restore", "latest", "--dry-run")
    print(
        f"{ours / (restoring + starting):6.1f} times both, {ours / restoring:.1f}"
        " times etcdutl"
    )


def measure_all(bench: HistoryBench, directory: Path, times: int) -> None:
    store = LocalStore(directory / "store")
    measure("config", "backup.dir", store.where)
    measure("config", "backup.continuous.keep", "7d")
    run = Run(lab_tasks.CONFIG)

    def archive() -> None:
        with closing(Archiver(run, store, print)) as archiver:
            archiver.copy()

    measure("backup", "--new-timeline")  # the lab may have had a different cluster
    archive()  # the archiver starts with a backup
    before = f"--revision={bench.fill(times, archive)}"
    compare_with_etcd(run, store, directory)
    measure("snapshot.changes", "--since=2")
    measure("restore-keys", "/fill/0000", before, "--yes")
    bench.write(in_transactions(0, LARGE_VALUES), VALUE * 18)
    archive()
    measure("backup")
    bench.write(list(map(keys_of, range(100))))
    archive()
    compare_with_etcd(run, store, directory)


def main() -> None:
    times = int(os.environ.get("ETCDOPS_BENCH_TIMES", "1"))
    os.environ.pop("ETCDOPS_CONFIG", None)
    with tempfile.TemporaryDirectory() as name:
        bench = HistoryBench(Path(name), 1)
        bench.reset()
        bench.deploy()
        measure_all(bench, Path(name), times)
        bench.reset()


if __name__ == "__main__":
    main()
