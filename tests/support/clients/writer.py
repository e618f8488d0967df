"""A client that writes to each endpoint in turn and records acknowledged writes."""

import base64
import contextlib
import http.client
import json
import ssl
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from tests.support.hosts import WAIT, Project

PREFIX = "/written/"


class Background:
    """A context manager that runs ``_work`` in a thread until ``_stop`` is set."""

    def __init__(self) -> None:
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._work)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        _: TracebackType | None,
    ) -> None:
        self._stop.set()
        self._thread.join()

    def _work(self) -> None:
        raise NotImplementedError


class Client(Background):
    """A background client that connects with the operator's certificate."""

    def __init__(self, project: Project) -> None:
        super().__init__()
        self._pki = project.directory / "pki"
        self._addresses = [member["address"] for member in project.config["members"]]


class Writer(Client):
    """A context manager that writes keys, moving on to the next member on failure.

    Args:
        schemes: The URL schemes to use. Given two, the writer switches to the other
            after a failure, like a client that is being migrated.
        ports: The ports to use, which alternate in the same way.
        fresh: Reconnect for each write, with the current certificates in pki.dir.
        patience: The request timeout in seconds. A member without a quorum never
            responds.
    """

    def __init__(
        self,
        project: Project,
        schemes: Sequence[str] = (),
        *,
        ports: Sequence[int] = (2379,),
        fresh: bool = False,
        patience: float = 5,
    ) -> None:
        super().__init__(project)
        self._hosts = project.hosts
        self._fresh, self._patience = fresh, patience
        usual = "https" if project.config["cluster"]["tls"] else "http"
        # For each address, the scheme that last worked comes first.
        self._schemes = {
            address: list(schemes or (usual,)) for address in self._addresses
        }
        self.spoken: Counter[str] = Counter()  # number of writes per scheme
        self.failures: list[str] = []
        self._ports = {address: list(ports) for address in self._addresses}
        self.acknowledged: list[str] = []
        self.acknowledged_by: dict[int, list[str]] = defaultdict(list)  # by cluster ID

    def goes_on(self, writes: int = 5, seconds: float = WAIT) -> None:
        """Wait until the cluster has acknowledged this many more writes."""
        seen = len(self.acknowledged)
        self._hosts.eventually(lambda: len(self.acknowledged) >= seen + writes, seconds)

    def lost(self, *, without: Collection[str] = ()) -> dict[str, set[str]]:
        """Return the acknowledged writes that are missing, by member address.

        Members at the addresses in ``without`` are not checked.
        """
        acknowledged = set(self.acknowledged)  # copy first; writes may continue
        assert acknowledged
        start, end = PREFIX.encode(), PREFIX[:-1].encode() + b"0"
        body = {"key": b64(start), "range_end": b64(end), "keys_only": True}
        lost = {}
        for address in set(self._addresses) - set(without):
            for _ in (*self._schemes[address], *self._ports[address]):
                # The member may use the other scheme or port.
                with contextlib.suppress(OSError, http.client.HTTPException):
                    pairs = post(self._connect(address), "/v3/kv/range", body).get(
                        "kvs", ()
                    )
                    break
                self._try_another_way(address)
            else:
                raise AssertionError(f"{address} does not answer")
            lost[address] = acknowledged - {
                base64.b64decode(pair["key"]).decode() for pair in pairs
            }
        return {address: keys for address, keys in lost.items() if keys}

    def _work(self) -> None:
        open_: dict[str, http.client.HTTPConnection] = {}
        number = 0
        while not self._stop.is_set():
            number += 1
            address, key = (
                self._addresses[number % len(self._addresses)],
                f"{PREFIX}{number:06d}",
            )
            try:
                connection = open_.get(address) or open_.setdefault(
                    address, self._connect(address)
                )
                response = post(
                    connection,
                    "/v3/kv/put",
                    {"key": b64(key.encode()), "value": b64(b"x")},
                )
                self.acknowledged.append(key)
                self.acknowledged_by[int(response["header"]["cluster_id"])].append(key)
                self.spoken[self._schemes[address][0]] += 1
                if self._fresh:
                    open_.pop(address).close()
                self._stop.wait(0.06)  # leave CPU time for the code under test
            except (OSError, http.client.HTTPException) as error:
                self.failures.append(repr(error))
                if address in open_:
                    open_.pop(address).close()
                self._try_another_way(address)
                self._stop.wait(0.02)

    def _try_another_way(self, address: str) -> None:
        self._schemes[address].reverse()
        self._ports[address].reverse()

    def _connect(self, address: str) -> http.client.HTTPConnection:
        if self._schemes[address][0] == "http":
            return http.client.HTTPConnection(
                address, self._ports[address][0], timeout=self._patience
            )
        return http.client.HTTPSConnection(
            address,
            self._ports[address][0],
            timeout=self._patience,
            context=context(self._pki),
        )


def context(pki: Path) -> ssl.SSLContext:
    """Return a TLS context with the operator's certificate."""
    context = ssl.create_default_context(cafile=str(pki / "ca.pem"))
    until = time.monotonic() + 1
    while True:
        try:
            context.load_cert_chain(pki / "client.pem", pki / "client-key.pem")
            return context
        except ssl.SSLError:  # only one of the two files is renewed so far
            if time.monotonic() > until:
                raise
            time.sleep(0.01)


def post(
    connection: http.client.HTTPConnection, path: str, body: dict[str, Any]
) -> dict[str, Any]:
    """Call etcd's JSON gateway; raise ``HTTPException`` unless it returns 200."""
    connection.request(
        "POST", path, json.dumps(body), {"Content-Type": "application/json"}
    )
    answer = connection.getresponse()
    text = answer.read()
    if answer.status != 200:
        raise http.client.HTTPException(text)
    document: dict[str, Any] = json.loads(text)
    return document


def b64(value: bytes) -> str:
    return base64.b64encode(value).decode()
