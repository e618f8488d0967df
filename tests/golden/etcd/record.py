"""Record the responses of real etcd releases.

Usage: python tests/golden/etcd/record.py DIRECTORY VERSION...

DIRECTORY/VERSION must contain etcd and etcdctl. Two files are written next to this
script. VERSION.flags lists etcd's flags. VERSION.json holds, for each situation, the
responses and errors that files/etcd-status.sh would return, in the form that
``parse_view`` accepts. Only loopback addresses are used.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

QUERIES = {
    "health": "endpoint health",
    "status": "endpoint status",
    "members": "member list",
}
NET = "127.77.0"
ENV = {"PATH": os.environ["PATH"]}
WAIT = 2
QUOTA = 1 << 20


class Cluster:
    """Members 1 to 4, each on its own address. Member 4 joins later as a learner."""

    def __init__(self, programs: Path, directory: Path) -> None:
        self.programs, self.directory = programs, directory
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def start(
        self, *numbers: int, members: tuple[int, ...] = (1, 2, 3), state: str = "new"
    ) -> None:
        for number in numbers:
            client, peer = f"http://{NET}.{number}:2379", f"http://{NET}.{number}:2380"
            flags = {
                "name": f"etcd0{number}",
                "data-dir": self.directory / str(number),
                "listen-client-urls": client,
                "advertise-client-urls": client,
                "listen-peer-urls": peer,
                "initial-advertise-peer-urls": peer,
                "initial-cluster": ",".join(
                    f"etcd0{member}=http://{NET}.{member}:2380" for member in members
                ),
                "initial-cluster-state": state,
                "initial-cluster-token": self.directory.name,
                "quota-backend-bytes": QUOTA,
                "logger": "zap",
            }
            log = (self.directory / f"{number}.log").open("ab")
            argv = [
                str(self.programs / "etcd"),
                *(f"--{name}={value}" for name, value in flags.items()),
            ]
            self.running[number] = subprocess.Popen(
                argv, stdout=log, stderr=log, env=ENV
            )

    def stop(self, *numbers: int) -> None:
        for number in numbers:
            process = self.running.pop(number)
            process.kill()
            process.wait()

    def ctl(self, number: int, *words: str) -> subprocess.CompletedProcess[str]:
        options = [
            f"--dial-timeout={WAIT}s",
            f"--command-timeout={WAIT}s",
            "--write-out=json",
        ]
        argv = [
            str(self.programs / "etcdctl"),
            f"--endpoints=http://{NET}.{number}:2379",
            *options,
            *words,
        ]
        return subprocess.run(argv, capture_output=True, text=True, env=ENV, timeout=60)

    def ask(self, number: int) -> dict[str, dict[str, str]]:
        done = {
            query: self.ctl(number, *words.split()) for query, words in QUERIES.items()
        }
        return {
            "answers": {query: process.stdout for query, process in done.items()},
            "complaints": {
                query: shortened(process.stderr) for query, process in done.items()
            },
        }

    def status(self, number: int) -> dict[str, int]:
        entries = json.loads(self.ctl(number, "endpoint", "status").stdout or "[]")
        return (
            {**entries[0]["Status"], "id": entries[0]["Status"]["header"]["member_id"]}
            if entries
            else {}
        )


def shortened(text: str) -> str:
    """Drop all but the last of the retries that etcdctl logs, which can be 80."""
    return "".join(text.splitlines(keepends=True)[-2:])


def wait(question: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 30
    while not question():
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.2)


def record(cluster: Cluster) -> dict[str, dict[str, dict[str, str]]]:
    seen = {"down": cluster.ask(1)}
    cluster.start(1)
    wait(
        lambda: (
            b"became pre-candidate" in log(cluster, 1)
            or b"became candidate" in log(cluster, 1)
        )
    )
    seen["alone"] = cluster.ask(1)
    cluster.start(2, 3)
    wait(
        lambda: all(
            cluster.ctl(number, "endpoint", "health").returncode == 0
            for number in (1, 2, 3)
        )
    )
    leader = next(
        number
        for number in (1, 2, 3)
        if cluster.status(number)["id"] == cluster.status(number)["leader"]
    )
    follower = next(number for number in (1, 2, 3) if number != leader)
    seen["leader"], seen["follower"] = cluster.ask(leader), cluster.ask(follower)
    add = ("member", "add", "etcd04", "--learner", f"--peer-urls=http://{NET}.4:2380")
    # etcd refuses this until all members have been connected for 5 s.
    wait(lambda: cluster.ctl(leader, *add).returncode == 0)
    seen["member added"] = cluster.ask(leader)
    cluster.start(4, members=(1, 2, 3, 4), state="existing")
    wait(lambda: bool(cluster.status(4).get("isLearner")))
    seen["learner"] = cluster.ask(4)
    value = "x" * 100_000
    wait(lambda: cluster.ctl(leader, "put", "key", value).returncode != 0)
    wait(lambda: '"alarm":1' in cluster.ctl(leader, "alarm", "list").stdout)
    seen["no space"] = cluster.ask(leader)
    cluster.stop(4, *(number for number in (1, 2, 3) if number != leader))
    wait(lambda: not cluster.status(leader).get("leader"))
    seen["no quorum"] = cluster.ask(leader)
    return seen


def log(cluster: Cluster, number: int) -> bytes:
    return (cluster.directory / f"{number}.log").read_bytes()


def flags(program: Path) -> str:
    """Return the flag names from --help, parsed as files/apply.sh parses them."""
    done = subprocess.run([program, "--help"], capture_output=True, text=True, env=ENV)
    names = re.findall(r"^\s+--([a-z0-9-]+)", done.stdout + done.stderr, re.MULTILINE)
    return "".join(f"{name}\n" for name in sorted(set(names)))


def main(directory: str, *versions: str) -> None:
    for version in versions:
        Path(__file__).with_name(f"{version}.flags").write_text(
            flags(Path(directory) / version / "etcd")
        )
        with tempfile.TemporaryDirectory() as scratch:
            cluster = Cluster(Path(directory) / version, Path(scratch))
            try:
                seen = record(cluster)
            finally:
                cluster.stop(*list(cluster.running))
        Path(__file__).with_name(f"{version}.json").write_text(
            json.dumps(seen, indent=1) + "\n"
        )


if __name__ == "__main__":
    main(*sys.argv[1:])
