"""Benchmark the load that ``backup --follow`` puts on a host, and its lag.

    ./inv dev.bench --what=follow      # or: python bench/follow.py

One member with 125 MiB of data receives 100 puts per second, each of 300 random bytes,
for two minutes. The benchmark measures the CPU time of the archiver's processes on the
host, including their sshd; the time that etcd spends computing hashes for the archiver;
and the maximum age of the end of the WAL archive, which is how much a disaster would
lose.
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "bench")]

from past import VALUE, HistoryBench, in_transactions, send_request, to_base64  # noqa: E402

from etcdops.recovery.store.archive.file_names import (  # noqa: E402
    ARCHIVE_DIR,
    ArchiveFile,
    parse_listing,
)
from etcdops.recovery.store.local import LocalStore  # noqa: E402
from etcdops.tasks.lab import lab_tasks  # noqa: E402

SECONDS = 120
CLIENTS = 4
LARGE_VALUES = 32_000  # 3,600 bytes each
WRITES_PER_SECOND = 100
# Prints the CPU clock ticks of the archiver's host script, its children and its sshd.
TICKS = r"""
timeout=$(pgrep -f '^timeout -k 5 86400')
for pid in $(pgrep -P "$timeout") $(ps -o ppid= -p "$timeout"); do
    cut -d ')' -f 2 "/proc/$pid/stat" | cut -d ' ' -f 13-16
done
"""


class FollowBench(HistoryBench):
    """A one-host lab whose WAL is archived."""

    def write_evenly(self, client: int) -> None:
        connection = self.connect()
        interval = CLIENTS / WRITES_PER_SECOND
        started = time.monotonic()
        for number in range(int(SECONDS / interval)):
            # Sleep until this write is due. The schedule is relative to the start, so
            # that a slow write does not lower the rate.
            time.sleep(max(started + number * interval - time.monotonic(), 0))
            key = to_base64(b"/fill/%d/%d" % (client, number))
            send_request(
                connection, "put", {"key": key, "value": to_base64(os.urandom(300))}
            )

    def seconds_on_host(self) -> float:
        done = self._run.fleet.on(self._names[0], lambda host: host.run(TICKS))
        return sum(map(int, done.stdout.split())) / os.sysconf("SC_CLK_TCK")

    def hashes(self) -> tuple[float, float]:
        """Return the total duration and number of etcd's HashKV calls so far."""
        connection = self.connect()
        connection.request("GET", "/metrics")
        metrics = connection.getresponse().read().decode()
        pattern = r"\netcd_mvcc_hash_rev_duration_seconds_(?:sum|count) (\S+)"
        seconds, number = map(float, re.findall(pattern, metrics))
        return seconds, number


def archived_files(store: LocalStore) -> list[ArchiveFile]:
    return parse_listing(store.files(ARCHIVE_DIR))


def main() -> None:
    os.environ.pop("ETCDOPS_CONFIG", None)
    inv = [str(ROOT / "inv"), "-f", str(lab_tasks.CONFIG)]
    with tempfile.TemporaryDirectory() as name:
        bench = FollowBench(Path(name), 1)
        bench.reset()
        bench.deploy()
        bench.write(in_transactions(0, LARGE_VALUES), VALUE * 18)
        store = LocalStore(Path(name, "store"))
        for key, value in (("dir", store.where), ("continuous.keep", "7d")):
            subprocess.run([*inv, "config", f"backup.{key}", value], check=True)
        # Start a new timeline, since the lab may have had a different cluster before.
        subprocess.run([*inv, "backup", "--new-timeline"], check=True)
        archiver = subprocess.Popen([*inv, "backup", "--follow"])
        try:
            measure(bench, store)
        finally:
            archiver.send_signal(signal.SIGINT)
            archiver.wait(60)
        bench.reset()


def measure(bench: FollowBench, store: LocalStore) -> None:
    # The archiver takes a backup before it stores the first segment.
    for _ in range(SECONDS):
        if archived_files(store):
            break
        # Poll, because the archiver is a separate process that sends no notification.
        time.sleep(1)
    hashing_before, hashes_before = bench.hashes()
    before = bench.seconds_on_host()
    started = time.monotonic()
    oldest = 0.0
    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = [pool.submit(bench.write_evenly, number) for number in range(CLIENTS)]
        while not all(client.done() for client in clients):
            # A segment's time is rounded up, so subtract a second for the worst case.
            end = archived_files(store)[-1].end.time.timestamp() - 1
            oldest = max(oldest, time.time() - end)
            # This sampling interval limits the precision of the measured age.
            time.sleep(0.1)
    for client in clients:
        client.result()
    seconds = time.monotonic() - started
    share = (bench.seconds_on_host() - before) / seconds
    hashing, hashes = bench.hashes()
    hashes -= hashes_before
    hash_share = (hashing - hashing_before) / seconds
    rate = SECONDS * WRITES_PER_SECOND / seconds
    files = archived_files(store)
    size = sum(file.size for file in files) / (files[-1].end.entry - files[0].first)
    print(f"{share:6.1%}    of a core on the host, at {rate:.0f} writes per second")
    print(f"{hash_share:6.1%}    more in etcd, for {hashes:.0f} hashes")
    print(f"{oldest:6.1f} s  would have been lost at most")
    print(f"{size:6.0f} B  in the store for each write")


if __name__ == "__main__":
    main()
