"""Regenerate the WAL files in this directory.

Usage: record.py DIRECTORY, where DIRECTORY/VERSION contains a release's binaries.

Each WAL is stored without its trailing zeros. The JSON file next to it holds what
`endpoint status` reported before the member was killed.
"""

import contextlib
import json
import lzma
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent
URLS = {
    name: (f"http://127.0.0.1:{23890 + 2 * n}", f"http://127.0.0.1:{23891 + 2 * n}")
    for n, name in enumerate("abc")
}


class Members:
    """The members of a cluster, each of which can be killed and restarted."""

    def __init__(self, programs: Path, work: Path, names: str, *flags: str) -> None:
        self._programs, self._work, self._flags = programs, work, flags
        self._names = names
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, *names: str) -> None:
        for name in names:
            client, peer = URLS[name]
            cluster = ",".join(f"{member}={URLS[member][1]}" for member in self._names)
            self._running[name] = subprocess.Popen(
                [
                    self._programs / "etcd",
                    "--name",
                    name,
                    "--data-dir",
                    self._work / name,
                    "--listen-client-urls",
                    client,
                    "--advertise-client-urls",
                    client,
                    "--listen-peer-urls",
                    peer,
                    "--initial-advertise-peer-urls",
                    peer,
                    "--initial-cluster",
                    cluster,
                    *self._flags,
                ],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
        for name in names:
            self._until(name, "get", "x", "--write-out=json")

    def kill(self, *names: str) -> None:
        for name in names:
            self._running[name].kill()
            self._running.pop(name).wait()

    def ctl(self, name: str, *words: str, stdin: bytes = b"") -> str:
        """Run etcdctl against one member and return its output, or '' on failure."""
        argv: list[str | Path] = [
            self._programs / "etcdctl",
            "--endpoints",
            URLS[name][0],
            "--command-timeout=2s",
            *words,
        ]
        env = {"ETCDCTL_API": "3"}
        done = subprocess.run(
            argv, env=env, input=stdin, capture_output=True, check=False, timeout=30
        )
        return done.stdout.decode() if done.returncode == 0 else ""

    def fill(self, name: str, count: int, value: bytes = b"v") -> None:
        for n in range(count):
            self.ctl(name, "put", f"key{n}", stdin=value)

    def copy(self, name: str, file: str) -> None:
        """Save a compressed snapshot of the member."""
        path = self._work / file
        self.ctl(name, "--user=root:secret", "snapshot", "save", str(path))
        (HERE / f"{file}.db.xz").write_bytes(lzma.compress(path.read_bytes()))

    def save(self, file: str, name: str, **more: Any) -> None:
        """Kill the member, and save its WAL and its last reported status."""
        status = json.loads(
            self._until(name, "endpoint", "status", "--write-out=json")
        )[0]["Status"]
        self.kill(name)
        segments = [
            path.read_bytes()
            for path in sorted((self._work / name / "member/wal").glob("*.wal"))
        ]
        (HERE / f"{file}.wal.xz").write_bytes(
            lzma.compress(b"".join(segments).rstrip(b"\0"), preset=9)
        )
        said: dict[str, Any] = {
            "term": status["raftTerm"],
            "index": status["raftIndex"],
            "segments": len(segments),
            **more,
        }
        (HERE / f"{file}.json").write_text(f"{json.dumps(said)}\n")
        print(file, said)

    def _until(self, name: str, *words: str) -> str:
        until = time.monotonic() + 20
        while not (said := self.ctl(name, *words)):
            assert time.monotonic() < until, (name, words)
            time.sleep(0.1)
        return said


@contextlib.contextmanager
def members(programs: Path, names: str, *flags: str) -> Iterator[Members]:
    with tempfile.TemporaryDirectory() as work:
        made = Members(programs, Path(work), names, *flags)
        try:
            made.start(*names)
            yield made
        finally:
            made.kill(*made._running)


def main(directory: Path) -> None:
    for version in ("3.4.23", "3.5.30", "3.6.16", "3.7.3"):
        with members(directory / version, "a") as one:
            one.fill("a", 20)
            one.kill("a")
            one.start("a")
            one.fill("a", 3)
            one.save(version, "a")
        with members(directory / version, "a") as one:
            requests_of_clients(one, f"clients-{version.rpartition('.')[0]}")
    newest = directory / "3.6.16"
    with members(newest, "a") as one:  # just over 64 MB
        one.fill("a", 55, b"x" * 1_300_000)
        one.save("segments", "a")
    # The leader's unreplicated entries are overwritten by the next leader.
    with members(newest, "abc") as three:
        three.fill("a", 3)
        leader = next(name for name in "abc" if _leads(three, name))
        others = [name for name in "abc" if name != leader]
        three.kill(*others)
        three.fill(leader, 5)
        three.kill(leader)
        three.start(*others)
        three.ctl(others[0], "put", "after", "all")
        three.start(leader)
        three.save("overwritten", leader)
    few = ("--snapshot-count=10", "--snapshot-catchup-entries=5")
    # A member falls so far behind that it is sent a snapshot.
    with members(newest, "abc", *few) as three:
        three.kill("c")
        three.fill("a", 60)
        three.start("c")
        three.fill("a", 2)
        three.save("snapshot", "c")


TXN = """value("/a/1") = "one"

put /a/3 three
del /b --prefix

put /never here

"""


def requests_of_clients(one: Members, file: str) -> None:
    """Send one client request of each kind, as two users. Some change nothing.

    The JSON file lists the requests in order, with the revision after each.
    """
    for words in (
        "user add root:secret",
        "user grant-role root root",
        "user add shop:secret",
        "role add shop",
        "role grant-permission shop readwrite --prefix /",
        "user grant-role shop shop",
        "put /a/1 one",
        "auth enable",
    ):
        one.ctl("a", *words.split())
    one.copy("a", f"{file}-before")
    lease = one.ctl("a", "--user=shop:secret", "lease", "grant", "600").split()[1]
    asked = []
    for user, words, stdin in (
        ("shop", "put /a/2 two", ""),
        ("root", "put /b/1 one", ""),
        ("shop", f"put --lease={lease} /b/2 two", ""),
        ("shop", "txn", TXN),
        ("shop", "txn", TXN.replace('"one"', '"other"')),
        ("shop", "put not-allowed x", ""),
        ("root", "del /nothing", ""),
        ("shop", f"put --lease={lease} /c/1 one", ""),
        ("root", f"lease revoke {lease}", ""),
        ("root", "compact 5", ""),
        ("shop", "del /a --prefix", ""),
    ):
        one.ctl("a", f"--user={user}:secret", *words.split(), stdin=stdin.encode())
        now = json.loads(
            one.ctl("a", "--user=root:secret", "endpoint", "status", "--write-out=json")
        )
        revision = now[0]["Status"]["header"]["revision"]
        asked.append([user, words.replace(lease, "LEASE"), revision])
    one.copy("a", f"{file}-after")
    one.ctl("a", "--user=root:secret", "auth", "disable")
    one.save(file, "a", requests=asked)


def _leads(three: Members, name: str) -> bool:
    status = json.loads(three.ctl(name, "endpoint", "status", "--write-out=json"))[0][
        "Status"
    ]
    return bool(status["leader"] == status["header"]["member_id"])


if __name__ == "__main__":
    main(Path(sys.argv[1]))
