"""Parse the output of etcdctl.

The JSON output of etcdctl has some pitfalls. Zero values are omitted, such as
``leader`` when there is no leader. IDs are printed in decimal, but commands expect them
in hexadecimal. A command that fails may still print a response.
"""

import base64
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any
from urllib.parse import urlsplit

from etcdops.formats.etcd import messages
from etcdops.formats.etcd.flag_values import milliseconds
from etcdops.formats.etcd.restore_state import NO_RESTORE, RestoreState
from etcdops.formats.etcd.why_down import Cause, ServiceFacts

NOSPACE = "NOSPACE"
CORRUPT = "CORRUPT"
# The peer URL of the "version pin": a dummy learner that `upgrade` adds to a
# single-member cluster to keep the cluster version from rising. Nothing listens on it.
VERSION_PIN_URL = "unix://etcdops-upgrade:0"


@dataclass(frozen=True, order=True)
class Alarm:
    """An active etcd alarm.

    Attributes:
        kind: ``NOSPACE`` (the quota is full) or ``CORRUPT`` (the members' data
            differs).
        member: The name or hexadecimal ID of the member that raised the alarm, or '' if
            etcd does not report it.
    """

    kind: str
    member: str = ""


@dataclass(frozen=True)
class EndpointStatus:
    """The output of `etcdctl endpoint status` for one member. Sizes are in bytes.

    Attributes:
        leader: The leader's ID, or 0 if the member knows of no leader.
        storage: The storage version of the member's data; '' before etcd 3.6.
        downgrade: The target version of a downgrade in progress.
    """

    cluster_id: int
    member_id: int
    version: str
    db_size: int
    db_in_use: int
    leader: int
    term: int
    index: int
    applied: int
    revision: int
    learner: bool
    errors: tuple[str, ...]
    storage: str = ""
    downgrade: str = ""

    @property
    def alarms(self) -> tuple[Alarm, ...]:
        """All alarms in the cluster. A member reports them even without a quorum."""
        matches = (_ALARM.fullmatch(error) for error in self.errors)
        return tuple(Alarm(match[1], match[2] or "") for match in matches if match)

    @property
    def is_leader(self) -> bool:
        return self.leader == self.member_id != 0

    @property
    def role(self) -> str:
        if self.learner:
            return "learner"
        if self.is_leader:
            return "leader"
        return "follower" if self.leader else "no leader"


@dataclass(frozen=True)
class ClusterMember:
    """One entry of `etcdctl member list`.

    A member that has never started has no client URLs, and usually no name.
    """

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    learner: bool

    @property
    def started(self) -> bool:
        """Whether the member has ever started, and thus published its client URLs.

        The name is not a reliable sign, because the initial members of a cluster have
        names before they start.
        """
        return bool(self.client_urls)

    @property
    def name_or_id(self) -> str:
        """The name, or the hexadecimal ID if the member has no name yet."""
        return self.name or f"{self.id:x}"

    @property
    def is_voter(self) -> bool:
        """Whether the member has started and counts toward the quorum."""
        return self.started and not self.learner

    @property
    def has_default_peer_url(self) -> bool:
        """Whether the peer URL is etcd's default, as after a restore without flags."""
        return self.peer_urls == ("http://localhost:2380",)

    @property
    def peer_addresses(self) -> tuple[str, ...]:
        """The peer URLs without their scheme, which `inv enable-tls` changes."""
        return tuple(map(url_address, self.peer_urls))


@dataclass(frozen=True)
class View:
    """One member's responses to the health, status and member list queries.

    A field is None if the member did not respond to that query.
    """

    healthy: bool | None = None
    took: float = 0.0  # duration of the health check, in milliseconds
    status: EndpointStatus | None = None
    members: tuple[ClusterMember, ...] | None = None
    error: str = ""
    version_pin: int = 0  # ID of the learner at VERSION_PIN_URL; not in ``members``
    restore: RestoreState = NO_RESTORE  # the restores recorded on the host
    exports_metrics: bool = False  # the host writes metrics for node-exporter
    manager: str = ""  # the tool that runs the member's container, if any
    service: ServiceFacts | None = None  # set if the member is not serving
    # A diagnosis from other evidence than these responses, which takes precedence.
    cause: Cause | None = None
    # The parsed results of additional queries. Read them with ``Probe.of``.
    probed: Mapping[object, Any] = field(default_factory=dict)

    @property
    def is_leader(self) -> bool:
        return self.status is not None and self.status.is_leader

    @property
    def has_quorum(self) -> bool:
        """Whether the member can reach a quorum.

        An alarm in the health check implies a quorum, because the check reports no
        alarms without one. Alarms block writes, but not elections or membership
        changes.
        """
        return bool(self.healthy) or bool(self.alarms)

    @property
    def failure(self) -> str:
        """The error from etcd's last start, or '' if etcd is running."""
        return self.service.failure if self.service and not self.service.runs else ""

    @property
    def has_failed(self) -> bool:
        """Whether systemd reports that the last etcd process failed."""
        return self.service is not None and self.service.result != "success"

    @property
    def needs_new_data(self) -> bool:
        """Whether etcd fails to start because part of its data is missing."""
        return messages.is_data_loss(self.failure)

    @property
    def is_damaged(self) -> bool:
        """Whether etcd fails to start because this member's data is damaged."""
        return messages.is_damage(self.failure)

    @property
    def is_new(self) -> bool:
        """Whether nothing has ever been deployed on the host."""
        return self.service is not None and self.service.is_new

    @property
    def has_lost_wal(self) -> bool:
        """Whether the host has been a member but its WAL files are missing."""
        return self.service is not None and self.service.lost_log

    @property
    def waits_for_disk(self) -> bool:
        """Whether etcd is blocked on disk I/O, which a restart does not fix."""
        return self.service is not None and self.service.waits_for_disk

    @property
    def is_missing_data(self) -> bool:
        """Whether the host has been a member but its data is damaged or missing."""
        is_lost = self.service is not None and self.service.lost_data
        return is_lost or self.has_lost_wal or self.is_damaged

    @property
    def hangs(self) -> bool:
        """Whether etcd is running but even its local status query times out."""
        return (
            self.service is not None
            and self.service.runs
            and (self.service.active == "active" or self.service.is_suspended)
            and not self.service.responds
            and not self.waits_for_disk
            and self.status is None
            and messages.TIMED_OUT in self.error
        )

    @property
    def corrupt(self) -> bool:
        return CORRUPT in self.alarm_kinds

    @property
    def can_commit(self) -> bool:
        """Whether this is a voter that can commit, and so has all acknowledged data.

        A NOSPACE alarm is ignored because it only blocks writes to keys. Backups and
        leadership transfers still work.
        """
        able = bool(self.healthy) or set(self.alarms.split()) == {NOSPACE}
        return able and self.status is not None and not self.status.learner

    @property
    def alarms(self) -> str:
        """The alarms that make `endpoint health` fail, such as ``NOSPACE``."""
        return self.error.partition("Active Alarm(s): ")[2]

    @property
    def alarm_kinds(self) -> set[str]:
        """The kinds of alarm reported by either the health check or the status.

        In etcd 3.4, only the status reports alarms.
        """
        return {
            *self.alarms.split(),
            *(alarm.kind for alarm in (self.status.alarms if self.status else ())),
        }

    def without_alarms(self) -> View:
        """Return this view without alarms, for callers that report them separately."""
        view = replace(self, healthy=True, error="") if self.alarms else self
        if not self.status:
            return view
        errors = [error for error in self.status.errors if not _ALARM.fullmatch(error)]
        return replace(view, status=replace(self.status, errors=tuple(errors)))

    def without_nospace(self) -> View:
        """Return this view without NOSPACE, for work that a full quota allows.

        If CORRUPT is also raised, return the view unchanged.
        """
        return self if self.corrupt else self.without_alarms()


def url_address(url: str) -> str:
    """Return the URL's host and port, in lowercase because DNS names ignore case."""
    return urlsplit(url).netloc.lower()


def parse_view(
    answers: Mapping[str, str],
    errors: Mapping[str, str],
    service: ServiceFacts | None = None,
) -> View:
    """Build a ``View`` from the output of etcd-status.sh.

    ``answers`` and ``errors`` map the name of each query to its response and its error
    output.
    """
    health, status, members = (
        parse_object(answers.get(query, ""))
        for query in ("health", "status", "members")
    )
    listed = [_member(entry) for entry in members.get("members") or ()]
    pins = [member for member in listed if member.peer_urls == (VERSION_PIN_URL,)]
    known = tuple(member for member in listed if member not in pins) or None
    error_text = str(health.get("error", "")).strip()
    for query in ("health", "status", "members"):
        error_text = error_text or reason(errors.get(query, ""))
    if error_text == messages.TIMED_OUT:  # etcdctl logs the underlying cause
        error_text = _connection_error(errors.get("health", "")) or error_text
    return View(
        healthy=health.get("health"),
        took=milliseconds(str(health.get("took", ""))),
        status=_status(status["Status"], known) if "Status" in status else None,
        members=known,
        version_pin=pins[0].id if pins else 0,
        error="" if health.get("health") and not health.get("error") else error_text,
        service=service,
    )


def parse_object(text: str) -> dict[str, Any]:
    """Parse a JSON object, or return {} if ``text`` does not contain one.

    The `endpoint` commands wrap the object in a list, because they can query several
    endpoints.
    """
    try:
        value = json.loads(text or "{}")
    except ValueError:
        return {}
    if isinstance(value, list) and value:
        value = value[0]
    return value if isinstance(value, dict) else {}


def _status(
    value: Mapping[str, Any], members: tuple[ClusterMember, ...] | None
) -> EndpointStatus:
    header = value.get("header", {})
    return EndpointStatus(
        cluster_id=header.get("cluster_id", 0),
        member_id=header.get("member_id", 0),
        version=value.get("version", ""),
        db_size=value.get("dbSize", 0),
        db_in_use=value.get("dbSizeInUse", 0),
        leader=value.get("leader", 0),
        term=value.get("raftTerm", 0),
        index=value.get("raftIndex", 0),
        applied=value.get("raftAppliedIndex", value.get("raftIndex", 0)),
        revision=header.get("revision", 0),
        learner=value.get("isLearner", False),
        errors=tuple(
            _name_alarm_member(error, members) for error in value.get("errors", ())
        ),
        storage=value.get("storageVersion", ""),
        downgrade=value.get("downgradeInfo", {}).get("targetVersion", ""),
    )


def _member(value: Mapping[str, Any]) -> ClusterMember:
    return ClusterMember(
        id=value["ID"],
        name=value.get("name", ""),
        peer_urls=tuple(value.get("peerURLs", ())),
        client_urls=tuple(value.get("clientURLs", ())),
        learner=value.get("isLearner", False),
    )


# Matches the output of ``_name_alarm_member``.
_ALARM = re.compile(r"alarm (\w+)(?: on (\S+))?")


def _name_alarm_member(error: str, members: tuple[ClusterMember, ...] | None) -> str:
    """Reword an alarm in the status errors to name the member that raised it.

    etcd gives the member's decimal ID, if anything: ``memberID:7208004362352919315
    alarm:NOSPACE``. Other errors are returned as they are.
    """
    alarm = re.fullmatch(r"(?:memberID:(\d+)\s+)?alarm:(\w+)", error.strip())
    if not alarm:
        return error.strip()
    number, kind = alarm.groups()
    if not number:
        return f"alarm {kind}"
    id_ = int(number)
    names = {member.id: member.name for member in members or ()}
    where = names.get(id_) or f"{id_:x}"
    return f"alarm {kind} on {where}"


def _connection_error(text: str) -> str:
    """Return the cause of a failed connection: the last gRPC error in the log."""
    causes: list[str] = re.findall(r'desc = ((?:[^"\\]|\\.)+)"', text)
    if not causes:
        return ""
    last = causes[-1].rpartition("desc = ")[2]
    return last.replace('\\"', "").removeprefix("transport: ")


def reason(stderr: str, rc: int | None = None) -> str:
    """Return the error message from etcdctl's stderr, skipping its JSON log lines.

    If there is no message, report the exit code ``rc``, or return '' if that is None.
    """
    lines = [
        line
        for line in stderr.splitlines()
        if line.strip() and not line.startswith("{")
    ]
    if lines:
        return lines[-1].removeprefix("Error: ")
    return "" if rc is None else f"etcdctl exited with code {rc}"


def parse_hashkv(encoded: str) -> dict[str, int]:
    """Parse the base64-encoded JSON response of `etcdctl endpoint hashkv`.

    Return {} if there is no valid response, for example after a compaction.
    """
    try:
        answer: dict[str, int] = json.loads(base64.b64decode(encoded))[0]["HashKV"]
    except ValueError, LookupError, TypeError:
        return {}
    return answer
