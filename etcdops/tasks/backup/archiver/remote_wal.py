"""Read one member's WAL through a long-running script on its host.

Requests go to the script's stdin, one per line. Running a new command for each request
would make sudo log the entire script to the journal every few seconds.
"""

import base64
import gzip
import queue
from concurrent.futures import Future
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from etcdops import host_scripts
from etcdops.errors import CommandTimeout, HostError
from etcdops.formats.etcd.etcdctl_output import (
    EndpointStatus,
    parse_hashkv,
    parse_object,
    parse_view,
)
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.witnesses import AuthWitness, Witness
from etcdops.remote.hosts.script_report import Report, decode
from etcdops.remote.ssh import CommandResult, Host
from etcdops.remote.ssh.background import in_background, line_splitter

LIFETIME = 24 * 3600  # seconds until the host stops the script
# Seconds. A sample makes two etcdctl calls of up to 4 s each. Rather than wait much
# longer, try another member.
SAMPLE_TIMEOUT = 12
READ_TIMEOUT = 60


@dataclass(frozen=True)
class MemberSample:
    """A member's progress at one moment.

    Every write that was acknowledged before the sample was requested is included in
    ``revision`` and in the applied index of ``status``. ``time`` is taken just
    afterward.
    """

    time: datetime
    revision: int
    status: EndpointStatus
    auth: AuthWitness | None = None

    @property
    def cluster_id(self) -> str:
        return f"{self.status.cluster_id:x}"

    @property
    def record(self) -> RevisionTime:
        """The sample as a ``RevisionTime``.

        Its entry is 0 (unknown) if a key was written between the two etcdctl calls.
        """
        is_quiet = self.status.revision == self.revision
        return RevisionTime(
            self.time, self.revision, self.status.applied if is_quiet else 0
        )


class RemoteWal:
    """A session with the script on one host.

    Every failure is raised as a ``HostError``, after which the session is unusable.
    """

    def __init__(self, host: Host) -> None:
        self.name = host.name
        self._host = host
        self._requests: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._script: Future[CommandResult] | None = None
        self._received = 0  # bytes
        self._auth_revision = ""  # as of the previous sample

    def sample(self) -> MemberSample:
        report = self._query("look", SAMPLE_TIMEOUT)
        header = parse_object(report.get("read", "")).get("header", {})
        status = parse_view({"status": report.get("status", "")}, {}).status
        if not status or "revision" not in header:
            raise HostError("etcdctl did not report the revision", host=self.name)
        time = datetime.fromtimestamp(int(report["time"]), UTC)
        auth = self._auth_witness(status.applied, report.get("auth_revision", ""))
        return MemberSample(time, header["revision"], status, auth)

    def _auth_witness(self, entry: int, revision: str) -> AuthWitness | None:
        """Return the auth revision at ``entry``, or None if it is not certain.

        It is certain if the member reported the same auth revision before and after it
        reported the entry.
        """
        before = self._auth_revision
        self._auth_revision = revision
        if revision != before or not revision.isdecimal() or not int(revision):
            return None
        return AuthWitness(entry, int(revision))

    def count_members(self) -> int:
        report = self._query("members", SAMPLE_TIMEOUT)
        return len(parse_object(report.get("members", "")).get("members", ()))

    def hash_after(self, sample: MemberSample) -> Witness | None:
        """Return the member's HashKV as a witness, or None if it is not ready in time.

        The witness includes the sample's entry only if no key has been written since.
        """
        report = self._query("hash", SAMPLE_TIMEOUT)
        response: Any = parse_hashkv(report.get("hash", ""))
        if "hash" not in response:
            return None
        revision = response["header"]["revision"]
        return Witness(
            sample.time,
            revision,
            sample.record.entry if revision == sample.revision else 0,
            is_exact=True,
            hash=response["hash"],
            compacted=max(response.get("compact_revision", 0), 0),
        )

    def file_with(self, entry: int) -> int | None:
        """Return the number of the WAL file to search for ``entry``.

        Return None if the WAL starts after that entry.
        """
        number = self._query(f"find {entry}", READ_TIMEOUT).get("file")
        return int(number) if number else None

    def read(self, file: int, offset: int, size: int) -> tuple[bytes, bool]:
        """Return up to ``size`` bytes of a WAL file, and whether it was complete."""
        report = self._query(f"read {file} {offset} {size}", READ_TIMEOUT)
        return gzip.decompress(base64.b64decode(report["bytes"])), "goes_on" in report

    def recorded_times(self, cluster_id: str) -> list[RevisionTime]:
        """Return the revisions that the host has recorded once a minute."""
        report = self._query(f"times {int(cluster_id, 16)}", READ_TIMEOUT)
        return revision_times.parse_records(decode(report["times"]).splitlines())

    def record_recovery_point(self, time: datetime, objective: int) -> None:
        self._query(f"stored {int(time.timestamp())} {objective}", SAMPLE_TIMEOUT)

    def close(self) -> None:
        self._requests.put(b"")

    def _query(self, request: str, timeout: float) -> Report:
        script = self._script or self._start()
        self._requests.put(f"{request}\n".encode())
        lines = []
        try:
            while line := self._next_line(timeout):
                lines.append(line)
        except queue.Empty:
            self._host.disconnect()  # the next command would hang too
            message = f"no answer within {timeout} s"
            raise CommandTimeout(message, host=self.name) from None
        if line is None:
            script.result()  # raises the script's own error, if any
            raise HostError("the script that reads its WAL has exited", host=self.name)
        return Report("\n".join(lines))

    def _next_line(self, timeout: float) -> str | None:
        """Return the next line of output, or None if the script has exited.

        Raise ``queue.Empty`` only if no data at all arrives for ``timeout`` seconds. A
        line can be several megabytes long, so it may take longer on a slow link.
        """
        while True:
            before = self._received
            try:
                return self._lines.get(timeout=timeout)
            except queue.Empty:
                if self._received == before:
                    raise

    def _start(self) -> Future[CommandResult]:
        try:
            self._host.open()  # connect first: a password prompt has no timeout
        except HostError as error:
            error.host = self.name
            raise
        self._script = in_background(self._run)
        return self._script

    def _run(self) -> CommandResult:
        split = line_splitter(self._handle_line)

        def receive(chunk: bytes) -> None:
            self._received += len(chunk)
            split(chunk)

        try:
            return self._host.run_with_credentials(
                host_scripts.FOLLOW_WAL,
                stdin=iter(self._requests.get, b""),
                timeout=LIFETIME,
                relay=(receive, None),
            )
        finally:
            self._lines.put(None)

    def _handle_line(self, line: str) -> None:
        if line == "failed":
            self.close()  # otherwise the command would wait for more input
        else:
            self._lines.put(line)
