"""Parse what etcdctl prints.

Its JSON has traps in 3.4 to 3.7. Zero values are left out, such as ``leader`` if there
is none. IDs are decimal, but commands expect them in hexadecimal. A command that fails
may have printed an answer all the same.
"""

from __future__ import annotations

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
from etcdops.formats.etcd.why_down import ServiceFacts

NOSPACE = "NOSPACE"
CORRUPT = "CORRUPT"
# The peer URL of the learner that `upgrade` adds to a single member, to keep the
# cluster version from rising. Nothing listens there.
VERSION_PIN_URL = "unix://etcdops-upgrade:0"


@dataclass(frozen=True, order=True)
class Alarm:
    """``NOSPACE``: the quota is full. ``CORRUPT``: the members' data differs.

    ``member`` is the name of the member that raised it, or its ID in hexadecimal. It is
    '' if etcd does not say.
    """

    kind: str
    member: str = ""


@dataclass(frozen=True)
class EndpointStatus:
    """`endpoint status` of one member. Sizes are in bytes. ``leader`` is 0 if the
    member knows none.

    ``storage`` is the version of its data, '' below 3.6. ``downgrade`` is the target
    version of a running downgrade.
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
    """One line of `member list`.

    A member that has never started has no client URLs, and usually no name.
    """

    id: int
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...]
    learner: bool

    @property
    def started(self) -> bool:
        """Whether the member has ever started. A member publishes its client URLs when
        it does.

        Its name does not show that: members of the initial cluster have one before they
        start.
        """
        return bool(self.client_urls)

    @property
    def name_or_id(self) -> str:
        """What a command calls it: one that has never started may have no name."""
        return self.name or f"{self.id:x}"

    @property
    def is_voter(self) -> bool:
        """Whether the member has started, and counts for the quorum."""
        return self.started and not self.learner

    @property
    def has_default_peer_url(self) -> bool:
        """Whether nobody has told etcd its peer URL, as in a restore without flags."""
        return self.peer_urls == ("http://localhost:2380",)

    @property
    def peer_addresses(self) -> tuple[str, ...]:
        """Where the others reach it, without the scheme, which `inv enable-tls`
        changes."""
        return tuple(map(url_address, self.peer_urls))


@dataclass(frozen=True)
class View:
    """What one member answers about its health, its status and the member list.

    ``None`` means no answer.
    """

    healthy: bool | None = None
    took: float = 0.0  # milliseconds that the health check took
    status: EndpointStatus | None = None
    members: tuple[ClusterMember, ...] | None = None
    error: str = ""
    version_pin: int = 0  # ID of the learner at VERSION_PIN_URL; not in ``members``
    restore: RestoreState = NO_RESTORE  # what restores have left on its host
    exports_metrics: bool = False  # its host writes files for node-exporter
    manager: str = ""  # the tool that runs its container
    service: ServiceFacts | None = None  # if the member does not serve
    # what else its host was asked, parsed; read it with ``Probe.of``
    probed: Mapping[object, Any] = field(default_factory=dict)

    @property
    def is_leader(self) -> bool:
        return self.status is not None and self.status.is_leader

    @property
    def has_quorum(self) -> bool:
        """Whether the member reaches a quorum. Without one, the health check reports no
        alarms either.

        Alarms stop writes, but not elections and changes of the member list.
        """
        return bool(self.healthy) or bool(self.alarms)

    @property
    def failure(self) -> str:
        """The error with which the last start of etcd has ended; '' if it runs."""
        return self.service.failure if self.service and not self.service.runs else ""

    @property
    def has_failed(self) -> bool:
        """Whether the last process of etcd has ended by itself."""
        return self.service is not None and self.service.result != "success"

    @property
    def needs_new_data(self) -> bool:
        """Whether etcd does not start because it lacks a part of its data."""
        return (
            re.search(
                f"{messages.WAL_TRUNCATED}|{messages.MEMBER_LOST_ITS_DATA}",
                self.failure,
            )
            is not None
        )

    @property
    def is_damaged(self) -> bool:
        """Whether etcd does not start because this member's data is damaged."""
        return messages.is_damage(self.failure)

    @property
    def is_new(self) -> bool:
        """Whether nothing was ever deployed on its host."""
        return self.service is not None and self.service.is_new

    @property
    def has_lost_wal(self) -> bool:
        """Whether it has been a member, and the files of its WAL are gone."""
        return self.service is not None and self.service.lost_log

    @property
    def waits_for_disk(self) -> bool:
        """Whether its disk does not answer. No restart helps then."""
        return self.service is not None and self.service.waits_for_disk

    @property
    def is_missing_data(self) -> bool:
        """Whether its data is damaged, or is not there although it has been a
        member."""
        is_lost = self.service is not None and self.service.lost_data
        return is_lost or self.has_lost_wal or self.is_damaged

    @property
    def hangs(self) -> bool:
        """Whether etcd runs, and does not even answer what it knows by itself."""
        return (
            self.service is not None
            and self.service.runs
            and self.service.active == "active"
            and not self.waits_for_disk
            and self.status is None
            and messages.TIMED_OUT in self.error
        )

    @property
    def corrupt(self) -> bool:
        return CORRUPT in self.alarm_kinds

    @property
    def can_commit(self) -> bool:
        """Whether it is a voter that can commit, so that it has all acknowledged data.

        A full quota only stops writes of keys. Backups and changes of the leader still
        work.
        """
        able = bool(self.healthy) or set(self.alarms.split()) == {NOSPACE}
        return able and self.status is not None and not self.status.learner

    @property
    def alarms(self) -> str:
        """The alarms because of which ``endpoint health`` calls the member unhealthy,
        such as ``NOSPACE``."""
        return self.error.partition("Active Alarm(s): ")[2]

    @property
    def alarm_kinds(self) -> set[str]:
        """The kinds of alarms that any of its answers names.

        In 3.4 only the status does.
        """
        return {
            *self.alarms.split(),
            *(alarm.kind for alarm in (self.status.alarms if self.status else ())),
        }

    def without_alarms(self) -> View:
        """This view as if no alarm were raised, for callers that report alarms
        separately."""
        view = replace(self, healthy=True, error="") if self.alarms else self
        if not self.status:
            return view
        errors = [error for error in self.status.errors if not _ALARM.fullmatch(error)]
        return replace(view, status=replace(self.status, errors=tuple(errors)))

    def without_nospace(self) -> View:
        """This view as if NOSPACE were not raised, for work that is possible while the
        quota is full."""
        return self if self.corrupt else self.without_alarms()


def url_address(url: str) -> str:
    """Host and port of a URL. DNS names in capitals are the same."""
    return urlsplit(url).netloc.lower()


def parse_view(
    answers: Mapping[str, str],
    errors: Mapping[str, str],
    service: ServiceFacts | None = None,
) -> View:
    """A ``View`` from the answers of etcd-status.sh to each query, and the errors
    of those that failed."""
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
    if error_text == messages.TIMED_OUT:  # the cause of the wait is in the log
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
    """A JSON object, {} if there is none.

    Endpoint commands print it in a list, because they can ask several.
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


_ALARM = re.compile(r"alarm (\w+)(?: on (\S+))?")  # as ``_name_alarm_member`` words it


def _name_alarm_member(error: str, members: tuple[ClusterMember, ...] | None) -> str:
    """An error of the status, with the name of the member that has raised an alarm.

    etcd writes its decimal ID, or none: ``memberID:7208004362352919315 alarm:NOSPACE``.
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
    """Why no connection was made: the last gRPC error in etcdctl's log."""
    causes: list[str] = re.findall(r'desc = ((?:[^"\\]|\\.)+)"', text)
    if not causes:
        return ""
    last = causes[-1].rpartition("desc = ")[2]
    return last.replace('\\"', "").removeprefix("transport: ")


def reason(stderr: str, rc: int | None = None) -> str:
    """The line of etcdctl's stderr that says why it failed. The other lines are a log
    in JSON.

    If there is none, the exit code ``rc``, or '' if that is not given.
    """
    lines = [
        line
        for line in stderr.splitlines()
        if line.strip() and not line.startswith("{")
    ]
    if lines:
        return lines[-1].removeprefix("Error: ")
    return "" if rc is None else f"etcdctl ended with {rc}"


def parse_hashkv(encoded: str) -> dict[str, int]:
    """The answer to hashkv, which is JSON in base64.

    {} if there is none, such as after a compaction.
    """
    try:
        answer: dict[str, int] = json.loads(base64.b64decode(encoded))[0]["HashKV"]
    except (ValueError, LookupError, TypeError):
        return {}
    return answer
