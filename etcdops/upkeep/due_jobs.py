"""The jobs of upkeep, in their order: when each is due, and how it is done.

The functions ``*_due`` say why a job is due, and '' if it is not. An ``OpsError`` says
why one that may be due must wait for somebody.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import partial
from itertools import chain

from etcdops.backup import create
from etcdops.backup.backups_on_hosts import manifests_by_host
from etcdops.backup.collect import collect
from etcdops.backup.latest import is_ahead
from etcdops.backup.log.reach import FOLLOW, patience, was_followed
from etcdops.backup.manifest import Manifest
from etcdops.backup.missing_writes import RECORD
from etcdops.backup.of_this_cluster import own_backups
from etcdops.backup.prune import expired, prune, reasons_to_keep
from etcdops.backup.schedule_status import SCHEDULE
from etcdops.backup.stores.age_keys import IDENTITY
from etcdops.clients import certificate
from etcdops.config.settings import KeepSection
from etcdops.deploy import deploy
from etcdops.doctor import checkup
from etcdops.doctor.checkup import Checkup
from etcdops.doctor.rules.rule import first_and_count
from etcdops.errors import Refused, Unhealthy, join_reasons
from etcdops.etcd.quorum_and_leader import cluster_id_of, is_corrupt
from etcdops.etcd.quota_and_defrag import NEARLY_FULL, too_full
from etcdops.hosts import desired, hand_made, task_table
from etcdops.hosts.resources import diff
from etcdops.monitoring.prometheus_files import expires_soon, renew_certificate
from etcdops.output import count, format_duration
from etcdops.past.member_logs import LOGS
from etcdops.past.verify_backup import verify
from etcdops.pki.read_certificate import inspect
from etcdops.pki.renewal import renew_from
from etcdops.restore import set_aside
from etcdops.runs.run import Run
from etcdops.space.defrag import databases, defrag
from etcdops.space.space import STILL_FULL, space
from etcdops.upkeep.follower.follow import store_log_once
from etcdops.upkeep.schedule import Units, needs_follower

# until space is made again, if the keys themselves fill the quota
DAY = timedelta(days=1)
WEEK = timedelta(days=7)  # until somebody is reminded again


@dataclass(frozen=True)
class UpkeepState(Checkup):
    """``backups``: those of this cluster, in the store and on the hosts of its members,
    newest first."""

    backups: Sequence[Manifest] = ()
    # of each host
    on_hosts: Mapping[str, Sequence[Manifest]] = field(default_factory=dict)
    # that restores have set aside, by name
    old_data: Mapping[str, datetime] = field(default_factory=dict)
    # when each job was last done
    done: Mapping[str, datetime] = field(default_factory=dict)

    @property
    def cluster_id(self) -> str:
        return cluster_id_of(self.views)

    def was_done(self, job: str, within: timedelta) -> bool:
        return job in self.done and self.now - self.done[job] < within


def read_state(run: Run, *, backups_on_hosts: bool = True) -> UpkeepState:
    """Look at everything.

    Without ``backups_on_hosts``, only those in the store count.
    """
    cluster = checkup.collect(run, SCHEDULE, LOGS, RECORD)
    state = UpkeepState(
        **vars(checkup.with_store(run, cluster)),
        old_data=set_aside.newest(run) if run.config.upkeep.delete_old_data else {},
        done=cluster.last_upkeep.done if cluster.last_upkeep else {},
    )
    if state.store_error:
        return state
    manifests = manifests_by_host(run) if backups_on_hosts else {}
    # By name, because two members may have made a backup in the same second. One of
    # them is enough.
    by_name = {backup.name: backup for backup in chain(*manifests.values())}
    by_name.update(state.stored)
    own = own_backups(run, [*by_name.values()], state.cluster_id, certain=True)
    return replace(state, backups=own, on_hosts=manifests)


def certificates_due(state: UpkeepState) -> str:
    """Those of the members and of the operator, in pki.dir or on a host."""
    if state.is_managed:
        return ""
    if state.pki_error:
        raise state.pki_error
    items = [
        f"{item.path}: {item.why}"
        for item in state.pki_items
        if item.action not in {"keep", "make"}
    ]
    # it sends the files itself, and may wait for clients for weeks
    if rotation := state.ca_rotation:
        if items:
            raise Refused(
                f"{first_and_count(items)}; not finished: {rotation}",
                hint=rotation.hint,
                kind="rotation-under-way",
            )
        return ""
    older = [
        f"{name} has other files than {state.config.pki.dir}"
        for name, want in state.desired.items()
        if want.pki and want.facts.identity and _is_outdated(want, state.now)
    ]
    return first_and_count(items or older)


def _is_outdated(want: desired.DesiredHost, now: datetime) -> bool:
    changes = diff(desired.distribute(want), want.facts)
    return bool(hand_made.sparing(changes, hand_made.in_changes(want, changes, now)))


def by_hand_due(state: UpkeepState) -> str:
    """Never: only a person can decide about files that somebody has changed."""
    if reasons := hand_made.reasons(state.by_hand):
        raise Unhealthy(f"left as it is: {join_reasons(reasons)}")
    return ""


def expiring_due(state: UpkeepState) -> str:
    """What no job can renew: a CA, or a certificate if the key of the CA is elsewhere.
    Once a week is enough."""
    if not state.config.cluster.tls or state.was_done("expiring", within=WEEK):
        return ""
    # `certificates` has failed, and said why
    if any(item.action == "renew" for item in state.pki_items):
        return ""
    expiring = []
    for name, host in state.hosts.items():
        for path, pem in {**host.certificates, **host.ca_files}.items():
            info = inspect(pem.encode())
            if state.now >= renew_from(info):
                expiring.append(f"{name}: {path} ends on {info.not_after:%Y-%m-%d}")
    return first_and_count(expiring)


def clients_due(state: UpkeepState) -> str:
    items = chain(*state.client_items.values())
    return first_and_count([f"{item.path}: {item.why}" for item in items])


def prometheus_due(state: UpkeepState) -> str:
    return "" if state.pki_error else expires_soon(state.config, state.now)


def space_due(state: UpkeepState) -> str:
    """Whether the quota is full or soon will be, and not only because of free pages,
    which `defrag` gives back.

    ``Unhealthy`` if the last try has shown that the keys themselves fill it, and since
    then nothing was freed, and the quota was not raised.
    """
    was_tried = state.was_done("space", within=DAY)
    sizes = databases(state.hosts)
    kinds = {kind for host in state.hosts.values() for kind in host.view.alarm_kinds}
    if kinds:
        last = state.last_upkeep
        left = last.failed.get("space", "") if last else ""
        keys_fill_it = STILL_FULL in left and too_full(sizes) and not defrag_due(state)
        if was_tried and keys_fill_it:
            raise Unhealthy(left.removeprefix("error: "))
        return f"the alarm {' and '.join(sorted(kinds))} is raised"
    if was_tried:
        return ""
    return first_and_count(
        [
            f"{name} uses {100 * size.used / size.quota:.0f} % of its quota"
            for name, size in sizes.items()
            if size.quota and size.used > NEARLY_FULL * size.quota
        ]
    )


def defrag_due(state: UpkeepState) -> str:
    sizes = databases(state.hosts)
    return first_and_count(
        [
            f"{name}: {size}"
            for name, size in sizes.items()
            if size.is_worth_defragmenting
        ]
    )


def collect_due(state: UpkeepState) -> str:
    missing = to_collect(state)
    if not missing:
        return ""
    _, newest = missing[0]
    return f"{count(len(missing), 'backup')} on the hosts, the newest {newest.name}"


def to_collect(state: UpkeepState) -> list[tuple[str, Manifest]]:
    """The backups that ``backup.keep`` would keep in the store, each with its host; the
    newest if nothing is set."""
    keep = state.config.backup.keep
    if not keep.deletes:
        keep = KeepSection(last=1)
    wanted = reasons_to_keep(state.config, state.backups, keep, state.now)
    return [
        (name, backup)
        for backup in state.backups
        if backup in wanted and backup.name not in state.stored
        for name, manifests in state.on_hosts.items()
        if backup in manifests
    ]


def backup_due(state: UpkeepState) -> str:
    """The run that is the nearest to that time makes it: the next one might be hours
    late."""
    if state.store_error:
        raise state.store_error
    settings = state.config.upkeep
    past = [backup for backup in state.backups if not is_ahead(backup, state.now)]
    if not past:
        return "there is none yet"
    age = state.now - past[0].taken
    limit = settings.backup - min(settings.every, settings.backup) / 2
    return f"the newest is {format_duration(age)} old" if age > limit else ""


def log_due(state: UpkeepState) -> str:
    """Also beside backup --follow, which may hang or stop at any time."""
    settings = state.config.backup.continuous
    if not settings or not state.reach:
        return ""
    newest = state.reach.newest(state.cluster_id)
    applied = max((status.applied for status in state.statuses.values()), default=0)
    is_behind = not newest or newest.end.entry < applied
    if is_behind or any(state.reach.reasons(settings, state.cluster_id)):
        return "the newest part of the log is to be stored"
    return ""


def follower_due(state: UpkeepState) -> str:
    """A follower that is killed cannot say so itself. Where none is installed and none
    has run, upkeep alone may store the log."""
    config = state.config
    settings = config.backup.continuous
    newest = state.reach and state.reach.newest(state.cluster_id)
    if not settings or not newest or not needs_follower(config):
        return ""
    age = state.now - newest.end.time
    is_expected = was_followed(newest, settings) or Units.of(config).follower.exists()
    if is_expected and age > patience(settings):
        return f"the log in the store ends {format_duration(age)} ago"
    return ""


def prune_due(state: UpkeepState) -> str:
    """Never under the alarm CORRUPT: an old backup may be the last good one."""
    if is_corrupt(state.answers):
        return ""
    keep = state.config.backup.keep
    old = expired(state.config, state.backups, keep, state.now, state.log_files)
    return first_and_count(
        [backup.name for backup in old if backup.name in state.stored]
    )


def drill_due(state: UpkeepState, job: str) -> str:
    """``job``: drill; or drill-key, which only reminds somebody, where the secret key
    is elsewhere on purpose."""
    age = state.config.backup.age
    lacks_key = bool(age and not age.identity)
    if lacks_key != (job == "drill-key"):
        return ""
    last = state.done.get(job)
    if last is None:
        return "it is the first one by upkeep on this machine"
    since = state.now - last
    if since <= state.config.upkeep.drill:
        return ""
    return f"the last one was {format_duration(since)} ago"


def old_names(state: UpkeepState) -> list[str]:
    """The data that restores have set aside, and that config.yaml does not want any
    more."""
    limit = state.config.upkeep.delete_old_data
    return [
        name
        for name, time in state.old_data.items()
        if limit and state.now - time > limit
    ]


@dataclass(frozen=True)
class Job:
    """``due`` says why it is due, '' if it is not.

    ``left``: what somebody has to do after it.
    """

    name: str
    due: Callable[[UpkeepState], str]
    do: Callable[[Run, UpkeepState], object]
    left: str = ""


def _renew_certificates(run: Run, state: UpkeepState) -> None:
    """A host that is down for weeks must not keep the others from new certificates.

    It gets its own when it is back.
    """
    for host in state.hosts.values():
        task_table.require("distribute", host.runtime, host.name)
    deploy.change_files(run, desired.distribute, unattended=True)


def _delete_old_data(run: Run, state: UpkeepState) -> None:
    for name in old_names(state):
        set_aside.drop(replace(run, yes=True), name)


RENEW_YOURSELF = (
    "a CA, or what it must sign elsewhere, ends soon: inv doctor names it;"
    " docs/upkeep.md#jobs"
)
COPY_CLIENTS = "copy the new files to the applications' hosts"
COPY_PROMETHEUS = (
    "copy all files of monitoring/ to the host of Prometheus, and reload it"
)

JOBS = (
    Job("collect", collect_due, lambda run, state: collect(run, to_collect(state))),
    Job("certificates", certificates_due, _renew_certificates),
    Job("by-hand", by_hand_due, lambda run, state: None),
    Job("expiring", expiring_due, lambda run, state: None, RENEW_YOURSELF),
    Job(
        "clients", clients_due, lambda run, state: certificate.renew(run), COPY_CLIENTS
    ),
    Job(
        "prometheus",
        prometheus_due,
        lambda run, state: renew_certificate(run),
        COPY_PROMETHEUS,
    ),
    Job("space", space_due, lambda run, state: space(run)),
    Job("defrag", defrag_due, lambda run, state: defrag(run, "", force=False)),
    Job("backup", backup_due, lambda run, state: create.backup(run)),
    Job(
        "follower",
        follower_due,
        lambda run, state: None,
        f"backup --follow does not store the log; {FOLLOW}",
    ),
    Job("log", log_due, lambda run, state: store_log_once(run)),
    Job("prune", prune_due, lambda run, state: prune(run, state.cluster_id)),
    Job(
        "drill",
        partial(drill_due, job="drill"),
        lambda run, state: verify(run, "latest", state.cluster_id, with_drill=True),
    ),
    Job(
        "drill-key",
        partial(drill_due, job="drill-key"),
        lambda run, state: None,
        f"the secret key of age is not here; {IDENTITY}",
    ),
    Job("old-data", lambda state: first_and_count(old_names(state)), _delete_old_data),
)
