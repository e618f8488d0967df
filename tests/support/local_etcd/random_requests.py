"""A real etcd on 127.0.0.1, and random requests of every kind, valid or not."""

import base64
import contextlib
import http.client
import json
import random
import re
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from etcdops.formats.etcd_files.wal_entries import WalEntry, read_entries

KEYS = [f"/{directory}/{name}" for directory in "abc" for name in "123"]
ENDS = ["", "", "", "/a0", "/b/2", "/c0", "\0"]
LEASES = [0, 0, 0, 1, 2, 2**62, -5]
USERS = ["root", "anna", "blog", "shop"]
ROLES = ["root", "read", "write", "both"]
PASSWORD = "secret"
Body = dict[str, Any]


def coded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _free_url() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"http://127.0.0.1:{server.getsockname()[1]}"


class Etcd:
    """A one-member cluster whose data directory is ``data``."""

    def __init__(self, programs: Path, data: Path) -> None:
        self.programs = programs
        self.data = data
        self.url = _free_url()
        self.peer = _free_url()
        self.tokens: dict[str, str] = {}
        self.flags = [
            f"--data-dir={data}",
            f"--initial-cluster=default={self.peer}",
            f"--initial-advertise-peer-urls={self.peer}",
        ]

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        argv = [
            self.programs / "etcd",
            *self.flags,
            f"--listen-client-urls={self.url}",
            f"--advertise-client-urls={self.url}",
            f"--listen-peer-urls={self.peer}",
            "--bcrypt-cost=4",
        ]
        with Path(f"{self.data}.said").open("w") as said:
            process = subprocess.Popen(argv, stdout=said, stderr=said)
        try:
            for _ in range(600):
                # etcd may not be listening yet.
                with contextlib.suppress(OSError):
                    answer = self.ask("maintenance/alarm", {})
                    if "code" not in answer or "user name" in str(answer):
                        break
                assert process.poll() is None, Path(f"{self.data}.said").read_text()
                time.sleep(0.1)
            yield
        finally:
            process.terminate()
            process.wait(60)

    def ask(self, path: str, body: Body, user: str = "root") -> Body:
        """Send a request and return etcd's response, even if it is an error."""
        headers = {"Authorization": self.tokens[user]} if self.tokens.get(user) else {}
        with self._connect() as link:
            link.request("POST", f"/v3/{path}", json.dumps(body), headers)
            answer: Body = json.load(link.getresponse())
        return answer

    def metrics(self) -> str:
        with self._connect() as link:
            link.request("GET", "/metrics")
            return link.getresponse().read().decode()

    def _connect(self) -> contextlib.closing[http.client.HTTPConnection]:
        address = self.url.removeprefix("http://")
        return contextlib.closing(http.client.HTTPConnection(address, timeout=30))

    def ask_as(self, user: str, path: str, body: Body) -> Body:
        """Send a request as ``user``. Logging in is slow, so do it only if required."""
        answer = self.ask(path, body, user)
        if re.search("auth token|user name is empty", answer.get("message", "")):
            self.log_in(user)
            return self.ask(path, body, user)
        return answer

    def log_in(self, user: str) -> bool:
        self.tokens.pop(user, None)
        body = {"name": user, "password": PASSWORD}
        self.tokens[user] = self.ask("auth/authenticate", body, user).get("token", "")
        return bool(self.tokens[user])

    def all_keys(self) -> list[Body]:
        self.log_in("root")
        answer = self.ask("kv/range", {"key": coded("\0"), "range_end": coded("\0")})
        assert "header" in answer, answer
        return list(answer.get("kvs", []))

    def save(self, target: Path) -> None:
        self._etcdctl("snapshot", "save", target)

    def endpoint(self, question: str) -> Any:
        return json.loads(self._etcdctl("endpoint", question, "--write-out=json"))[0]

    def _etcdctl(self, *words: str | Path) -> bytes:
        user = ["--user", f"root:{PASSWORD}"] if self.log_in("root") else []
        return self._run("etcdctl", f"--endpoints={self.url}", *user, *words)

    def restore(self, snapshot: Path) -> None:
        tool = "etcdutl" if (self.programs / "etcdutl").exists() else "etcdctl"
        self._run(tool, "snapshot", "restore", snapshot, *self.flags)

    def entries(self) -> list[WalEntry]:
        (file,) = self.data.glob("member/wal/*.wal")
        with file.open("rb") as stream:
            return list(read_entries(stream))

    def _run(self, program: str, *words: str | Path) -> bytes:
        argv = [self.programs / program, *words]
        done = subprocess.run(argv, capture_output=True, timeout=60, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout


class RandomClient:
    """A client whose sequence of requests is determined by ``seed``."""

    def __init__(self, etcd: Etcd, seed: int) -> None:
        self.etcd = etcd
        self.chance = random.Random(seed)
        self.revision = 1

    def send(self, count: int) -> None:
        kinds = {
            lambda: ("kv/put", self._put()): 20,
            lambda: ("kv/deleterange", self._delete()): 4,
            lambda: ("kv/txn", self._transaction(depth=2)): 25,
            lambda: ("kv/compaction", {"revision": self._near()}): 1,
            self._lease: 8,
            self._alarm: 4,
            self._user: 8,
            self._role: 12,
        }
        for _ in range(count):
            if self._one_in(12):
                self.end_alarms()
            (make,) = self.chance.choices(list(kinds), list(kinds.values()))
            path, body = make()
            is_admin = self._one_in(2) or path.startswith(("auth/", "maintenance/"))
            user = "root" if is_admin and not self._one_in(20) else self._any(USERS)
            header = self.etcd.ask_as(user, path, body).get("header", {})
            self.revision = max(self.revision, int(header.get("revision", 0)))

    def set_authentication(self, action: str) -> None:
        self.etcd.log_in("root")
        self.etcd.ask("auth/user/add", {"name": "root", "password": PASSWORD})
        self.etcd.ask("auth/user/grant", {"user": "root", "role": "root"})
        self.etcd.ask("auth/user/changepw", {"name": "root", "password": PASSWORD})
        self.etcd.log_in("root")
        assert "header" in self.etcd.ask(f"auth/{action}", {})

    def end_alarms(self) -> None:
        for alarm in self.etcd.ask_as("root", "maintenance/alarm", {}).get(
            "alarms", []
        ):
            self.etcd.ask_as("root", "maintenance/alarm", alarm | {"action": 2})

    def _any(self, values: list[Any]) -> Any:
        return self.chance.choice(values)

    def _one_in(self, number: int) -> bool:
        return self.chance.randrange(number) == 0

    def _near(self) -> int:
        return max(self.revision - self.chance.randrange(-1, 12), 0)

    def _range(self) -> Body:
        return {"key": coded(self._any(KEYS)), "range_end": coded(self._any(ENDS))}

    def _put(self) -> Body:
        put = {"key": coded(self._any(KEYS)), "prev_kv": self._one_in(8)}
        value = {"value": coded(self._any(["", "x", "y", "z" * 200]))}
        put |= {"ignore_value": True} if self._one_in(8) else value
        lease = {"lease": self._any(LEASES)}
        return put | ({"ignore_lease": True} if self._one_in(8) else lease)

    def _delete(self) -> Body:
        return self._range() | {"prev_kv": self._one_in(4)}

    def _condition(self) -> Body:
        others = {
            "version": self.chance.randrange(4),
            "create_revision": self._any([0, self._near()]),
            "mod_revision": self._any([0, self._near()]),
            "value": coded(self._any(["", "x", "y"])),
            "lease": self._any(LEASES),
        }
        target, field = self._any(list(enumerate(others)))
        relation = self.chance.randrange(4)
        return self._range() | {
            "target": target,
            "result": relation,
            field: others[field],
        }

    def _transaction(self, depth: int) -> Body:
        steps = [
            *[lambda: {"request_put": self._put()}] * 4,
            lambda: {"request_delete_range": self._delete()},
            lambda: {"request_range": self._range() | {"revision": self._revision()}},
            *[lambda: {"request_txn": self._transaction(depth - 1)}] * (depth > 0),
        ]
        return {
            "compare": [self._condition() for _ in range(self.chance.randrange(3))],
            "success": [self._any(steps)() for _ in range(self.chance.randrange(4))],
            "failure": [self._any(steps)() for _ in range(self.chance.randrange(3))],
        }

    def _revision(self) -> int:
        return self._any([0, 0, 0, self._near(), self._near(), -1])

    def _lease(self) -> tuple[str, Body]:
        id_ = self._any(LEASES[3:])
        if self._one_in(3):
            return "lease/revoke", {"ID": id_}
        return "lease/grant", {"ID": id_, "TTL": self._any([3600, 86_400, 10**10])}

    def _alarm(self) -> tuple[str, Body]:
        return "maintenance/alarm", {
            "action": self._any([1, 1, 2]),
            "memberID": self._any([7, 8]),
            "alarm": self._any([1, 2]),
        }

    def _user(self) -> tuple[str, Body]:
        name = self._any(USERS[1:])
        role = self._any(ROLES[1:] * 5 + ROLES)
        options = {"no_password": self._one_in(8)}
        return self._any(
            [
                *[
                    (
                        "auth/user/add",
                        {"name": name, "password": PASSWORD, "options": options},
                    )
                ]
                * 3,
                *[("auth/user/grant", {"user": name, "role": role})] * 8,
                ("auth/user/revoke", {"name": name, "role": role}),
                ("auth/user/changepw", {"name": name, "password": PASSWORD}),
                ("auth/user/changepw", {"name": name, "hashedPassword": "abc"}),
                ("auth/user/delete", {"name": self._any(USERS)}),
            ]
        )

    def _role(self) -> tuple[str, Body]:
        name = self._any(ROLES[1:])
        key = self._any([*KEYS, "/", "/", "/", "/"])
        end = self._any(ENDS)
        keys = {"key": coded(key), "range_end": coded(end)}
        right = keys | {"permType": self._any([0, 1, 2, 2])}
        return self._any(
            [
                *[("auth/role/add", {"name": name})] * 6,
                *[("auth/role/grant", {"name": name, "perm": right})] * 12,
                *[("auth/role/revoke", {"role": name, **keys})] * 3,
                ("auth/role/delete", {"role": self._any(ROLES)}),
            ]
        )
