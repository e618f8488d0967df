"""Clients that write through all members and know which writes must survive.

Each write records the cluster ID and revision with which etcd acknowledged it. A
restore creates a new cluster from a known revision of an earlier one, which determines
exactly which writes it must keep and which it must discard.
"""

import base64
import bisect
import contextlib
import http.client
import itertools
import json
import ssl
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

from tests.support.clients.writer import b64, post
from tests.support.hosts import Project

PREFIX = "/clients/"
ALL = 1 << 63  # higher than any real revision
PAGE = 20_000  # keys per range response
PATIENCE = 3.0  # request timeout in seconds


@dataclass(frozen=True)
class Write:
    """An acknowledged write. ``at`` is the control machine's monotonic time."""

    key: str
    at: float
    cluster: str
    revision: int


@dataclass(frozen=True)
class Origin:
    """The data that a restored cluster started with: ``cluster`` at ``revision``."""

    cluster: str
    revision: int


def kept(
    writes: Sequence[Write], cluster: str, origins: Mapping[str, Origin]
) -> set[str]:
    """Return the keys that ``cluster`` must have.

    These are its own writes, and those of each ancestor up to the restored revision.
    """
    keys: set[str] = set()
    last = None
    while cluster:
        keys |= {
            write.key
            for write in writes
            if write.cluster == cluster and (last is None or write.revision <= last)
        }
        origin = origins.get(cluster)
        cluster, last = (origin.cluster, origin.revision) if origin else ("", None)
    return keys


def longest(times: Sequence[float], since: float, until: float) -> float:
    """Return the longest gap in the sorted ``times`` from ``since`` to ``until``."""
    inner = times[bisect.bisect_left(times, since) : bisect.bisect_right(times, until)]
    moments = [since, *inner, until]
    return max(after - before for before, after in itertools.pairwise(moments))


class Clients:
    """A context manager that runs one writer per host, whether a member or not.

    ``files`` is the directory with their TLS files, relative to the project directory.
    """

    def __init__(
        self,
        project: Project,
        addresses: Mapping[str, str],
        *,
        pause: float = 0.1,
        files: str = "pki",
    ) -> None:
        self._project = project
        self._addresses = dict(addresses)
        self._pause = pause
        self._files = files
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=self._work, args=pair, daemon=True)
            for pair in addresses.items()
        ]
        self._origins: dict[str, Origin] = {}
        # Appends are atomic, so this list is very nearly ordered by ``at``.
        self.writes: list[Write] = []

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        _: TracebackType | None,
    ) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    @property
    def times(self) -> list[float]:
        """The sorted times of all acknowledgements."""
        return sorted(write.at for write in list(self.writes))

    def go_on(self, count: int = 5) -> None:
        """Wait until the cluster has acknowledged ``count`` more writes."""
        seen = len(self.writes)
        self._project.hosts.eventually(lambda: len(self.writes) >= seen + count)

    def restored(self, cluster: str, origin: Origin) -> None:
        """Record that a restore created ``cluster`` from ``origin``."""
        self._origins[cluster] = origin

    def knows(self, cluster: str) -> bool:
        """Return whether this is the first cluster or that of a completed restore."""
        first = [write.cluster for write in self.writes[:1]]
        return cluster in (*first, *self._origins)

    def lost(self) -> dict[str, list[str]]:
        """Return each member's lost keys, and keys that a restore failed to undo."""
        wrong = {}
        for name in [member["name"] for member in self._project.config["members"]]:
            # Writes acknowledged during the read may be missing from its result.
            before = list(self.writes)
            cluster, there = self._read(self._addresses[name])
            wanted = kept(before, cluster, self._origins)
            back = {write.key for write in before} - wanted
            wrong[name] = [
                *sorted(wanted - there),
                *(f"{key}, which was taken back" for key in sorted(back & there)),
            ]
        return {name: keys for name, keys in wrong.items() if keys}

    def _read(self, address: str) -> tuple[str, set[str]]:
        start, end, keys = PREFIX, PREFIX[:-1] + "0", set[str]()
        connection = self._connect(address, 20)
        with contextlib.closing(connection):
            while True:
                body = {
                    "key": b64(start.encode()),
                    "range_end": b64(end.encode()),
                    "keys_only": True,
                    "limit": PAGE,
                }
                answer = post(connection, "/v3/kv/range", body)
                page = [_text(pair["key"]) for pair in answer.get("kvs", ())]
                keys |= set(page)
                if not answer.get("more"):
                    return answer["header"]["cluster_id"], keys
                start = page[-1] + "\0"

    def _work(self, name: str, address: str) -> None:
        connection: http.client.HTTPConnection | None = None
        number = 0
        while not self._stop.is_set():
            number += 1
            key = f"{PREFIX}{name}/{number:07d}"
            try:
                connection = connection or self._connect(address, PATIENCE)
                header = post(
                    connection,
                    "/v3/kv/put",
                    {"key": b64(key.encode()), "value": b64(b"x")},
                )["header"]
                self.writes.append(
                    Write(
                        key,
                        time.monotonic(),
                        header["cluster_id"],
                        int(header["revision"]),
                    )
                )
                # Leave CPU time for the code under test.
                self._stop.wait(self._pause)
            except OSError, http.client.HTTPException, ValueError:
                # Faults make writes fail; only acknowledged writes must survive.
                if connection:
                    connection.close()
                connection = None
                # Back off, because every attempt costs CPU time while a host is down.
                self._stop.wait(4 * self._pause)

    def _connect(self, address: str, timeout: float) -> http.client.HTTPConnection:
        """Connect using the current config.yaml and pki/, which tasks may change."""
        config = json.loads((self._project.directory / "config.yaml").read_text())
        if not config["cluster"]["tls"]:
            return http.client.HTTPConnection(address, 2379, timeout=timeout)
        return http.client.HTTPSConnection(
            address,
            2379,
            timeout=timeout,
            context=trusting(self._project.directory / self._files),
        )


def trusting(pki: Path) -> ssl.SSLContext:
    """Return a TLS context with the CA and client certificate in ``pki``."""
    context = ssl.create_default_context(cafile=str(pki / "ca.pem"))
    context.load_cert_chain(pki / "client.pem", pki / "client-key.pem")
    return context


def _text(value: str) -> str:
    return base64.b64decode(value).decode()
