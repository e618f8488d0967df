"""Run a throwaway etcd and feed it WAL entries over Raft.

The etcd is the follower in a two-member cluster, and this module plays the leader. A
follower makes no decisions of its own, so no lease expires during the replay. It serves
no clients: its progress is read from its metrics, and its HashKV from its peer port.
"""

import base64
import gzip
import http.client
import json
import re
import socket
import ssl
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from etcdops import host_scripts
from etcdops.atomic_file import file_errors
from etcdops.formats.etcd_files.raft_messages import RaftMessage
from etcdops.formats.etcd_state.snapshots import has_unfinished_compaction
from etcdops.output import MIB, Reporter
from etcdops.recovery.replay import channels
from etcdops.recovery.replay.etcd_locator import EtcdCrashed, EtcdFailed, ReplaySite
from etcdops.recovery.snapshots.temporary_certificates import (
    START_TIMEOUT,
    certificates,
)
from etcdops.recovery.store.fetch_file import fetch_file, require_free_space
from etcdops.recovery.store.store import batches
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host, timeout_for_size
from etcdops.remote.ssh.compression import (
    OutgoingFile,
    compress_bytes,
    is_compressible,
)

# The timeout for one step, such as a compaction, in seconds. It is extended for large
# databases.
TIMEOUT = 1800
IDLE_SECONDS = 3  # etcd closes an idle peer connection after five seconds
OUR_URL = "unix://localhost:1"  # the leader's peer URL, a socket that never exists
APPEND = 3  # Raft's MsgApp
# A new two-member cluster starts with two entries in this term.
TERM = 1
FIRST_INDEX = 2
# After this many entries (--snapshot-count), etcd commits its database and discards
# older entries. Sending that many empty ones therefore keeps its memory use low.
FLUSH = [b""] * 5001
CHUNK = 8 * MIB  # bytes of requests between flushes
# In bytes. Sending a smaller message directly takes less time than starting curl.
MIN_POST_SIZE = 32 << 10
HASH_PATH = "/members/hashkv"
PIPELINE_DEPTH = 512  # requests, all of which must fit in the socket's buffer
# Once its 4 KiB buffer holds all remaining requests, etcd can stall for five seconds
# after each response. Padding the last request's JSON keeps some input pending.
LAST_BODY_SIZE = 8 << 10
METRICS = {
    "applied": "server_proposals_applied_total",
    "revision": "debugging_mvcc_current_revision",
    "compacted": "debugging_mvcc_compact_revision",
    "compactions": "debugging_mvcc_db_compaction_total_duration_milliseconds_count",
    "auth_revision": "debugging_auth_revision",
    "size": "mvcc_db_total_size_in_bytes",
    "keys": "debugging_mvcc_keys_total",
}


@dataclass(frozen=True)
class Gauges:
    """The temporary etcd's metrics, with 0 for any that its release does not export.

    ``compactions`` counts completed compactions.
    """

    applied: int = 0
    revision: int = 0
    compacted: int = 0
    compactions: int = 0
    auth_revision: int = 0
    size: int = 0
    keys: int = 0

    @classmethod
    def parse(cls, text: str) -> Gauges:
        values = {}
        for name, metric in METRICS.items():
            if line := re.search(rf"\netcd_{metric} (\S+)", text):
                values[name] = max(0, int(float(line[1])))
        return cls(**values)


class _Script:
    """A connection to a running files/recovery/replay.sh, which manages the etcd."""

    def __init__(self, site: ReplaySite, channel: socket.socket, ui: Reporter) -> None:
        self._site = site
        self._channel = channel
        self._ui = ui
        self._can_post = site.host is not None
        self.scale_timeout(0)

    def scale_timeout(self, size: int) -> None:
        """Set the timeout for each step to suit a database of ``size`` bytes."""
        self.seconds = TIMEOUT + timeout_for_size(size)
        self._channel.settimeout(self.seconds)

    def query(self, command: str, data: Iterable[bytes] = ()) -> Report:
        with suppress(OSError):  # if the script exited, its output explains why
            self._channel.sendall(f"{command}\n".encode())
            for chunk in data:
                self._channel.sendall(chunk)
        lines = ["no response"]
        # A read error or timeout ends in the failure below.
        with suppress(OSError), self._channel.makefile(errors="replace") as response:
            for line in response:
                if line == "\n":
                    return Report("".join(lines[1:]))
                if line == "ended\n":
                    break
                lines.append(line)
        raise self.failure(lines[-1].strip())

    def send(self, host: Host, name: str, path: Path) -> None:
        size = path.stat().st_size
        self.query(f"room {size}")
        with self._ui.transfer("send to") as progress:
            data = OutgoingFile(path).blocks(
                lambda done: progress(host.name, done, size)
            )
            self.query(f"receive {name} {size}", data)

    def post(self, message: bytes, cluster_id: str) -> bool:
        """Try to send a Raft message in compressed form, for the host to deliver.

        The direct TLS connection to etcd cannot be compressed. Return False if
        compression would not help or if delivery failed, as it does when the host has
        neither curl nor GNU wget.
        """
        is_large = len(message) >= MIN_POST_SIZE
        if not (self._can_post and is_large and is_compressible(message)):
            return False
        command = f"post {cluster_id} {self._site.version}"
        self._can_post = "posted" in self.query(command, compress_bytes(message))
        return self._can_post

    def fetch(self, host: Host, source: str, target: Path, size: int) -> None:
        """Move a file of at most ``size`` bytes to the control machine."""
        require_free_space(target.parent, size)
        send = partial(
            host.run, host_scripts.PACK.then('pack "$1" && rm -- "$1"'), source
        )
        with self._ui.transfer("fetch from") as progress:
            fetch_file(host, send, target, progress)

    def failure(self, why: str) -> EtcdFailed:
        if "panic: " in why and not re.search("no space left|memory", why):
            return EtcdCrashed(
                f"{self._site}: {why}",
                hint="the data that it started from is probably damaged",
            )
        return EtcdFailed(
            f"{self._site}: {why}",
            hint=(
                "check the free memory and disk space on that machine, then run the"
                " same command again"
            ),
        )


class _HttpsConnection(http.client.HTTPConnection):
    """An HTTPS connection to a port of the temporary etcd."""

    def __init__(
        self, site: ReplaySite, port: int, tls: ssl.SSLContext, seconds: int
    ) -> None:
        super().__init__("127.0.0.1", port, seconds)
        self._site = site
        self._tls = tls
        self._channel = ExitStack()
        self._last_use = 0.0
        self.cluster_id = ""

    def connect(self) -> None:
        self._channel.close()
        plain = self._channel.enter_context(
            channels.connect_to_port(self._site.host, self.port)
        )
        plain.settimeout(self.timeout)
        self.sock = self._tls.wrap_socket(plain, server_hostname=self.host)

    def disconnect(self) -> None:
        self.close()
        self._channel.close()

    def query(self, method: str, path: str, body: bytes) -> tuple[int, bytes]:
        if time.monotonic() - self._last_use > IDLE_SECONDS:
            self.close()
        headers = {
            "X-Etcd-Cluster-ID": self.cluster_id,
            "X-Server-Version": self._site.version,
        }
        if self._site.host:  # the metrics are large and read after every batch
            headers["Accept-Encoding"] = "gzip"
        self.request(method, path, body, headers)
        response = self.getresponse()
        self.cluster_id = response.getheader("X-Etcd-Cluster-ID", self.cluster_id)
        content = response.read()
        if response.getheader("Content-Encoding") == "gzip":
            content = gzip.decompress(content)
        self._last_use = time.monotonic()
        return response.status, content

    def query_all(self, path: str, bodies: Sequence[bytes]) -> Iterator[bytes | None]:
        """Pipeline GET requests, and yield each response's body, or None for an error.

        http.client cannot send a request before it has read the previous response.
        """
        if not self.sock or time.monotonic() - self._last_use > IDLE_SECONDS:
            self.close()
            self.connect()
        head = (
            f"GET {path} HTTP/1.1\r\nHost: {self.host}\r\n"
            f"X-Etcd-Cluster-ID: {self.cluster_id}\r\nContent-Length: %d\r\n\r\n%b"
        ).encode()
        *earlier, last = bodies
        padded = [*earlier, last.ljust(LAST_BODY_SIZE)]
        self.sock.sendall(b"".join(head % (len(body), body) for body in padded))
        with self.sock.makefile("rb") as stream:
            for _ in bodies:
                _, status, *_ = stream.readline().split()
                length = http.client.parse_headers(stream).get("Content-Length", "")
                content = stream.read(int(length))
                self._last_use = time.monotonic()
                yield content if int(status) == http.HTTPStatus.OK else None


class TemporaryEtcd:
    """A running temporary etcd. ``gauges`` holds its most recently read metrics."""

    def __init__(
        self,
        site: ReplaySite,
        script: _Script,
        peer: _HttpsConnection,
        metrics: _HttpsConnection,
    ) -> None:
        self.site = site
        self._script = script
        self._peer = peer
        self._metrics = metrics
        self._index = FIRST_INDEX
        self._unflushed = 0
        self._seconds_per_entry = 0.0  # measured on the previous batch
        self.gauges = Gauges()
        members = json.loads(self._query(peer, "GET", "/members") or "[]")
        ids = {member["peerURLs"][0]: member["id"] for member in members}
        self._leader_id = ids.pop(OUR_URL)
        (self._follower_id,) = ids.values()
        self.apply([b""])

    def apply(self, requests: Sequence[bytes]) -> None:
        """Send the requests as Raft entries and wait until etcd has applied them."""
        if self._unflushed > CHUNK:
            self._unflushed = 0
            self._script.query("tidy")
            self._append(FLUSH)
        self._unflushed += sum(map(len, requests))
        self._append(requests)
        started_at = time.monotonic()
        # Delay the first poll, because each one costs etcd as much as applying a few
        # hundred entries.
        time.sleep(min(self._seconds_per_entry * len(requests) / 2, 0.2))
        self.wait_until(lambda gauges: gauges.applied >= self._index, started_at)
        self._seconds_per_entry = (time.monotonic() - started_at) / len(requests)
        # etcd collects its metrics in no fixed order, so in the last poll the other
        # values may have been older than ``applied``.
        self._poll_gauges()

    def wait_until(
        self, predicate: Callable[[Gauges], bool], started_at: float = 0
    ) -> None:
        started_at = started_at or time.monotonic()
        while not predicate(self._poll_gauges()):
            waited = time.monotonic() - started_at
            if waited > self._script.seconds:
                raise self._script.failure(
                    f"a step timed out after {self._script.seconds // 60} min"
                )
            time.sleep(min(waited / 2, 0.5))  # poll less often as the wait grows

    def hash(self, revision: int = 0) -> int | None:
        """Return the HashKV, or None if the peer port does not serve it.

        A ``revision`` of 0 means the current one.
        """
        return _parse_hash(
            self._query(self._peer, "GET", HASH_PATH, _hash_request(revision))
        )

    def past_hashes(self, revisions: Sequence[int]) -> dict[int, int]:
        """Return the HashKV at each revision for which the peer port serves it."""
        hashes: dict[int, int | None] = {}
        try:
            for batch in batches(revisions, PIPELINE_DEPTH):
                responses = self._peer.query_all(
                    HASH_PATH, [*map(_hash_request, batch)]
                )
                hashes.update(zip(batch, map(_parse_hash, responses), strict=True))
        except OSError, ValueError, http.client.HTTPException:
            # etcd may close a connection on which a request takes several seconds.
            self._peer.close()
        for revision in revisions:
            if revision not in hashes:
                hashes[revision] = self.hash(revision)
        return {
            revision: hash_ for revision, hash_ in hashes.items() if hash_ is not None
        }

    def commit(self) -> None:
        """Make etcd commit all applied entries to its database."""
        self.apply(FLUSH)
        self.apply([b""])  # etcd applies this only after the commit

    def copy_database(
        self, target: Path, *, defragment: bool = False, keep_running: bool = True
    ) -> None:
        """Copy the committed database to ``target`` on the control machine.

        Without ``keep_running``, stop etcd first and move the file instead, which saves
        a copy and frees etcd's memory.
        """
        directory = self._script.query("copy" if keep_running else "move")["folder"]
        if defragment:
            self._script.query("defrag")
        copy = f"{self.site.directory}/{directory}/copy/member/snap/db"
        if host := self.site.host:
            self._script.fetch(host, copy, target, self.gauges.size)
        else:
            with file_errors(target):
                Path(copy).replace(target)

    def _append(self, requests: Sequence[bytes]) -> None:
        message: Any = RaftMessage()
        message.type = APPEND
        message.sender = self._leader_id
        message.receiver = self._follower_id
        message.term = message.log_term = TERM
        message.index = self._index
        add = message.entries.add
        for index, data in enumerate(requests, self._index + 1):
            add(term=TERM, index=index, data=data)
        self._index += len(requests)
        message.committed = self._index
        body = message.SerializeToString()
        if self._script.post(body, self._peer.cluster_id):
            return
        if self._query(self._peer, "POST", "/raft", body) is None:
            raise self._script.failure("it rejected the replayed entries")

    def _poll_gauges(self) -> Gauges:
        text = self._query(self._metrics, "GET", "/metrics") or b""
        self.gauges = Gauges.parse(text.decode())
        if not self.gauges.revision:
            raise self._script.failure("its metrics do not include a revision")
        self._script.scale_timeout(self.gauges.size)
        return self.gauges

    def _query(
        self, port: _HttpsConnection, method: str, path: str, body: bytes = b""
    ) -> bytes | None:
        """Return the body of an HTTP response, or None if the status is not 2xx.

        A failed connection is retried once. That is safe, because Raft identifies
        entries by index.
        """
        for _ in range(2):
            with suppress(OSError, http.client.HTTPException):
                status, content = port.query(method, path, body)
                return content if status < http.HTTPStatus.MULTIPLE_CHOICES else None
            port.close()
        raise self._script.failure(self._script.query("why")["why"])


def _hash_request(revision: int) -> bytes:
    return json.dumps({"revision": revision}).encode()


def _parse_hash(response: bytes | None) -> int | None:
    return None if response is None else int(json.loads(response).get("hash", 0))


@contextmanager
def running(
    site: ReplaySite, base: Path | None, work: Path, ui: Reporter | None = None
) -> Iterator[TemporaryEtcd]:
    """Run an etcd with the data of the verified snapshot ``base``, or with no data.

    The etcd stops and its files are deleted when the block or this process exits.
    ``ui`` shows the progress of transfers to and from a host.
    """
    size = base.stat().st_size if base else 0
    name = "" if not base else "base" if site.host else str(base.absolute())
    args = (
        site.directory,
        str(START_TIMEOUT + timeout_for_size(size)),
        site.bin_dir,
        name,
    )
    keys = certificates()
    with ExitStack() as stack:
        channel = channels.connect_to_script(site.host, host_scripts.REPLAY, *args)
        script = _Script(site, stack.enter_context(channel), ui or Reporter())
        script.scale_timeout(size)
        script.query(f"{keys.decode()}room 0")
        if site.host and site.archive:
            script.send(site.host, "release", site.archive)
        if site.host and base:
            script.send(site.host, name, base)
        started = script.query("start")
        port = int(started["port"])
        tls = _tls_context(keys, work)
        peer = _HttpsConnection(site, port + 1, tls, script.seconds)
        metrics = _HttpsConnection(site, port + 2, tls, script.seconds)
        stack.callback(peer.disconnect)
        stack.callback(metrics.disconnect)
        etcd = TemporaryEtcd(site, script, peer, metrics)
        # In etcd 3.4, `snapshot restore` may already have finished the compaction.
        if base and "resumes_compaction" in started and has_unfinished_compaction(base):
            etcd.wait_until(lambda gauges: gauges.compactions > 0)
        yield etcd


def _tls_context(keys: bytes, work: Path) -> ssl.SSLContext:
    ca, pair = map(base64.b64decode, keys.splitlines())
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(cadata=ca.decode())
    with file_errors(work), tempfile.NamedTemporaryFile(dir=work, buffering=0) as file:
        file.write(pair)
        tls.load_cert_chain(file.name)
    return tls
