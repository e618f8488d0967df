"""Check that each member's Raft log and data are safe to upgrade.

A newer etcd cannot always read the log entries that an older one wrote. etcd does not
replay entries from before its last Raft snapshot, so affected members are first
restarted with their old release to force a new snapshot. raft-snapshot.sh does the work
on the hosts.
"""

import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from etcdops import host_scripts
from etcdops.errors import Reason, Refused
from etcdops.formats.etcd.api_v2 import MOVE_CLIENTS_HINT
from etcdops.formats.etcd.releases import (
    checks_wal_for_v2_keys,
    has_etcdutl,
    rejects_api_v2,
)
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.host_results import HostResults
from etcdops.remote.cluster import health_gate
from etcdops.remote.cluster.rolling_restart import one_by_one, restart_member
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, within
from etcdops.remote.ssh import Host

# In seconds. Hosts report ages, and a slow host may be queried this much later.
QUERY_SKEW = 60
VERSION_TIMEOUT = 30.0  # seconds; the leader compares the members' versions every 4 s
CHECK_V2 = (
    "readlink /opt/etcd/current &&"
    " etcdutl check v2store --data-dir=/var/lib/etcd/default.etcd"
)


@dataclass(frozen=True)
class RaftLog:
    started: int  # the age of the etcd process, in seconds
    # An upper bound on the age of the newest snapshot, in seconds; None if there is
    # none.
    snapshot: int | None
    removed: tuple[str, ...]  # the hexadecimal IDs of removed members
    cluster_version: str  # from the member's journal, or '' if it is not logged
    unknown_settings: str  # environment variables that this release does not know


def read(host: Host) -> RaftLog:
    return parse(host.run_with_credentials(host_scripts.RAFT_LOG, "look").stdout)


def parse(text: str) -> RaftLog:
    values = Report(text)
    return RaftLog(
        started=int(values["started"]),
        snapshot=int(values["snapshot"]) if values.get("snapshot") else None,
        removed=tuple(values.get("removed", "").split()),
        cluster_version=values.get("cluster", ""),
        unknown_settings=values.get("unknown", "").strip(),
    )


def without_new_snapshot(logs: Mapping[str, RaftLog]) -> list[str]:
    """Return the members that have no Raft snapshot since the last member started.

    Their WAL may still have entries that an older release wrote. Ages are compared
    instead of timestamps, because the hosts' clocks may differ.
    """
    last_start = min(log.started for log in logs.values()) - QUERY_SKEW
    return [
        name
        for name, log in logs.items()
        if log.snapshot is None or log.snapshot >= last_start
    ]


def after_new_snapshots(
    run: Run, step: VersionStep, names: Sequence[str], steps: Sequence[Step]
) -> Step:
    """Return a step that runs the restart ``steps`` inside ``new_snapshots``."""
    change = "systemctl restart etcd  (to start a new WAL, if it has an old one)"
    lines = [f"{name}  {change}" for name in names]
    restarts = within(new_snapshots(run, step, names), steps)
    return Step([*lines, *restarts.lines], restarts.do)


@contextlib.contextmanager
def new_snapshots(
    run: Run, step: VersionStep, restarted: Collection[str]
) -> Iterator[None]:
    """Force a Raft snapshot where needed, by restarting with the current release.

    Until its next restart, such a member writes a snapshot after every entry. Only
    members that the ``with`` block will restart (``restarted``) are therefore included.
    If anything fails, warn the operator that those members still need a restart.
    """
    changed: list[str] = []
    try:
        names = [
            name for name in _members_needing_snapshot(run, step) if name in restarted
        ]
        for name, rest in one_by_one(run, names):

            def prepare(name: str = name) -> None:
                changed.append(name)
                run.fleet.on(
                    name, lambda host: host.run(host_scripts.RAFT_SNAPSHOT, "begin")
                )

            run.ui.step(f"Restart {name} with its old release to start a new WAL")
            # The upgrade has already refused pending settings.
            restart_member(run, name, rest, prepare, rollback=None)
            run.fleet.on(
                name,
                lambda host: host.run_with_credentials(host_scripts.RAFT_LOG, "wait"),
            )
        if step.drops_api_v2:
            # Only at this point do the snapshots include every v2 write and deletion.
            preflight.refuse(members_with_v2_keys(run, V2Content.KEYS_OR_DELETED))
        yield
    except BaseException:
        if changed:
            run.ui.warn(
                f"{', '.join(changed)} may be slow until the next restart, because"
                " etcd writes a Raft snapshot after each entry: run the same command"
                " again soon, or `inv restart`"
            )
        raise


def _members_needing_snapshot(run: Run, step: VersionStep) -> list[str]:
    if not step.drops_api_v2:
        return without_new_snapshot(run.fleet.all(read))
    contents = run.fleet.all(_v2_content)
    return [name for name, content in contents.items() if content is not V2Content.NONE]


def members_marked_removed(run: Run, ids: Collection[int]) -> list[Refused]:
    """Return a refusal for each member whose data lists a current member as removed.

    etcd 3.6 trusts that list and would shut the listed member down permanently.
    """
    current = {f"{id_:016x}" for id_ in ids}
    return [
        Refused(
            f"its data lists {', '.join(wrong)} as removed, but they are current"
            " members: etcd 3.6 would stop them permanently",
            host=name,
            hint=(
                "stop all writers; `inv backup`; then rewrite the data, losing any"
                " write after that backup: `inv restore latest`"
            ),
            kind="noted-as-removed",
        )
        for name, log in run.fleet.all(read).items()
        if (wrong := sorted(current.intersection(log.removed)))
    ]


class V2Content(Enum):
    """The v2 API content in a member's data, according to ``CHECK_V2``."""

    NONE = auto()
    # The WAL may contain v2 requests. With enable-v2, every /health probe adds one.
    UNKNOWN = auto()
    # The last Raft snapshot has keys, but a later request may have deleted them.
    KEYS_OR_DELETED = auto()
    KEYS = auto()


def parse_v2_check(output: str, version: str) -> V2Content:
    """Interpret the output of ``CHECK_V2`` from etcd ``version``."""
    is_checked = version and has_etcdutl(version) and not rejects_api_v2(version)
    if "No custom content found in both" in output or not is_checked:
        return V2Content.NONE
    if "detected custom content in v2store" in output:
        has_read_wal = checks_wal_for_v2_keys(version)
        return V2Content.KEYS if has_read_wal else V2Content.KEYS_OR_DELETED
    if "detected custom v2 content in both" in output:
        return V2Content.KEYS_OR_DELETED
    return V2Content.UNKNOWN


def _v2_content(host: Host) -> V2Content:
    result = host.run(CHECK_V2, check=False)
    version, _, output = result.stdout.partition("\n")
    return parse_v2_check(output + result.stderr, version)


def members_with_v2_keys(run: Run, *also_refused: V2Content) -> list[Refused]:
    """Return a refusal for each member that has v2 keys or ``also_refused`` content."""
    return [
        Refused(
            "it has v2 API keys, users or roles, which prevent etcd 3.6 from starting",
            host=name,
            hint=MOVE_CLIENTS_HINT,
            kind="v2-data",
        )
        for name, content in run.fleet.all(_v2_content).items()
        if content in (V2Content.KEYS, *also_refused)
    ]


def wait_for_cluster_version(run: Run, version: str) -> None:
    """Wait until every member has logged ``version`` as the cluster version.

    A member with log-level=warn never logs it, so on timeout it is enough that no
    member reports a different version.
    """

    def blockers(logs: HostResults[RaftLog]) -> Sequence[Reason]:
        return [
            Reason(f"cluster version is still {log.cluster_version or '?'}", host=name)
            for name, log in logs.items()
            if log.cluster_version != version
        ]

    def none_differs(logs: HostResults[RaftLog]) -> bool:
        return not logs.errors and all(
            log.cluster_version in {"", version} for log in logs.values()
        )

    health_gate.wait_until(
        run,
        lambda: run.fleet.try_all(read),
        blockers,
        seconds=VERSION_TIMEOUT,
        accept_on_timeout=none_differs,
    )
