"""What does it cost this machine to find a deletion that only the log has, and undo it?

    ./inv dev.bench --what=past      # or: python bench/past.py

One member gets 215,000 puts of 200 bytes in 95,500 requests, which is a log of about 51
MiB. With ETCDOPS_BENCH_TIMES=10, large transactions make it ten times as long. Then
keys are deleted, and the history is compacted. It measures the processor time and the
memory of each command once.
"""

from __future__ import annotations

import base64
import http.client
import json
import os
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "bench")]

from deploy import Bench  # noqa: E402

from etcdops.lab import lab_tasks  # noqa: E402

REQUESTS = 95_500
PUTS = 215_000
LARGE = 125  # puts in a transaction
CLIENTS = 8
KEYS = 200_000  # then the same ones are written again
VALUE = b"v" * 200


def coded(data: bytes) -> str:
    return base64.b64encode(data).decode()


def keys_of(request: int) -> range:
    """Every fourth request is a transaction of six puts, and the others are one."""
    first = request // 4 * 9 + request % 4
    return range(first, first + (6 if request % 4 == 3 else 1))


class Past(Bench):
    """A lab of one host with a long log."""

    def connect(self) -> http.client.HTTPSConnection:
        pki = self.config.resolve(self.config.pki.dir)
        tls = ssl.create_default_context(cafile=pki / "ca.pem")
        tls.load_cert_chain(pki / "client.pem", pki / "client-key.pem")
        address = self.config.members[0].address
        return http.client.HTTPSConnection(address, 2379, context=tls, timeout=600)

    def write(self, requests: Sequence[range]) -> None:
        """Each request puts the keys with these numbers."""
        connection = self.connect()
        for keys in requests:
            puts = [
                {"key": coded(b"/fill/%07d" % (key % KEYS)), "value": coded(VALUE)}
                for key in keys
            ]
            if len(puts) == 1:
                ask(connection, "put", puts[0])
            else:
                steps = [{"request_put": put} for put in puts]
                ask(connection, "txn", {"success": steps})

    def fill(self, times: int) -> int:
        """Returns the last revision before the deletion."""
        requests = list(map(keys_of, range(REQUESTS)))
        requests += [
            range(first, first + LARGE) for first in range(PUTS, PUTS * times, LARGE)
        ]
        parts = [requests[first::CLIENTS] for first in range(CLIENTS)]
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(self.write, parts))
        connection = self.connect()
        deleted = {"key": coded(b"/fill/0000"), "range_end": coded(b"/fill/0001")}
        revision = ask(connection, "deleterange", deleted)
        ask(connection, "compaction", {"revision": revision, "physical": True})
        return revision - 1


def ask(
    connection: http.client.HTTPSConnection, what: str, body: dict[str, Any]
) -> int:
    """Send a request, and return the revision after it."""
    connection.request("POST", f"/v3/kv/{what}", json.dumps(body))
    return int(json.load(connection.getresponse())["header"]["revision"])


def measure(*words: str) -> float:
    """Print the processor time and the memory of one command, and return the first."""
    argv = [str(ROOT / "inv"), "-f", str(lab_tasks.CONFIG), *words]
    with tempfile.TemporaryFile() as said:
        process = subprocess.Popen(argv, stdout=said, stderr=said)
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            said.seek(0)
            raise SystemExit(f"{' '.join(words)} has failed:\n{said.read().decode()}")
    seconds = used.ru_utime + used.ru_stime
    print(f"{seconds:6.1f} s  {used.ru_maxrss / 1024:4.0f} MiB  {' '.join(words)}")
    return seconds


def main() -> None:
    times = int(os.environ.get("ETCDOPS_BENCH_TIMES", "1"))
    os.environ.pop("ETCDOPS_CONFIG", None)
    with tempfile.TemporaryDirectory() as name:
        bench = Past(Path(name), 1)
        bench.reset()
        bench.deploy()
        measure("backup")
        before = f"--revision={bench.fill(times)}"
        night = measure("snapshot.changes", "--since=2")
        night += measure("restore-keys", "/fill/0000", before, "--dry-run")
        night += measure("restore-keys", "/fill/0000", before, "--yes")
        print(f"{night:6.1f} s  these three together; memory at most 150 MiB")
        measure("restore", before, "--dry-run")
        bench.reset()


if __name__ == "__main__":
    main()
