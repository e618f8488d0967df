"""What does it cost the control machine to find a deletion that only the WAL has, to
undo it, and to restore a cluster from the WAL archive?

    ./inv dev.bench --what=past      # or: python bench/past.py

One member gets 430,000 puts of 200 bytes in 97,000 requests, which is a WAL of about
100 MiB. With ETCDOPS_BENCH_TIMES=10, large transactions make it ten times as long. Then
keys are deleted, and the history is compacted. At last the database grows to 300 MiB,
and gets a backup and a short WAL. It measures each command once: the processor time and
the memory of all its processes. Beside each restore stands what etcd itself needs.
"""

from __future__ import annotations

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
PUTS_PER_TRANSACTION = 125  # puts in a transaction
CLIENTS = 8
KEYS = 200_000  # then the same ones are written again
VALUE = b"v" * 200
LARGE_VALUES = 64_000  # of 3,600 bytes, which fill the database to 300 MiB
# sockets in its working directory
PEER = "unix://localhost:1"
CLIENT = "unix://localhost:2"


def to_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def keys_of(request: int) -> range:
    """Every fourth request is a transaction of six puts, and the others are one."""
    first = request // 4 * 9 + request % 4
    return range(first, first + (6 if request % 4 == 3 else 1))


class HistoryBench(Bench):
    """A lab of one host with a long WAL."""

    def connect(self) -> http.client.HTTPSConnection:
        pki = self.config.resolve(self.config.pki.dir)
        tls = ssl.create_default_context(cafile=pki / "ca.pem")
        tls.load_cert_chain(pki / "client.pem", pki / "client-key.pem")
        address = self.config.members[0].address
        return http.client.HTTPSConnection(address, 2379, context=tls, timeout=600)

    def write(self, requests: Sequence[range], value: bytes = VALUE) -> None:
        """Each request puts the keys with these numbers."""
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
        """Returns the last revision before the deletion."""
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
    """KiB that a process and all below it have in memory, with the mapped files."""
    with suppress(OSError, IndexError):
        own = Path(f"/proc/{pid}/status").read_text().split("VmRSS:")[1].split()[0]
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        return int(own) + sum(memory_of(int(child)) for child in children)
    return 0


def measure_program(
    name: str, argv: Sequence[str | Path], directory: Path, until: bytes = b""
) -> float:
    """Print the processor time and the memory of a program, and return the first. It is
    killed when it has said ``until``."""
    memory = 0
    with tempfile.NamedTemporaryFile() as file:
        output_file = Path(file.name)
        process = subprocess.Popen(argv, stdout=file, stderr=file, cwd=directory)
        is_done = False
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            memory = max(memory, memory_of(process.pid))
            if until and not is_done and (is_done := until in output_file.read_bytes()):
                process.kill()
            time.sleep(0.05)  # Linux keeps no peak for a tree of processes, so sample
        _, process.returncode, usage = ended
        if process.returncode and not is_done:
            raise SystemExit(f"{name} has failed:\n{output_file.read_text()}")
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
    """Restore the newest backup and the WAL after it: with etcd alone, and with us."""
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
    name = f"etcd's own start on {size // MIB} MiB of WAL"
    starting = measure_program(name, start, directory, until=b"ready to serve client")
    shutil.rmtree(data)
    ours = measure("restore", "latest", "--dry-run")
    print(
        f"{ours / (restoring + starting):6.1f} times both, {ours / restoring:.1f} times etcdutl"
    )


def measure_all(bench: HistoryBench, directory: Path, times: int) -> None:
    store = LocalStore(directory / "store")
    measure("config", "backup.dir", store.where)
    measure("config", "backup.continuous.keep", "7d")
    run = Run(lab_tasks.CONFIG)

    def archive() -> None:
        with closing(Archiver(run, store, print)) as archiver:
            archiver.copy()

    measure("backup", "--new-timeline")  # the lab may have had another cluster
    archive()  # which begins with a backup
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
