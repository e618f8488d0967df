"""The defrag task, which shrinks the database files with `etcdctl defrag`.

A member does not respond while it rewrites its database, which takes about 20 s per
gigabyte, and it continues even if etcdctl times out. Members are therefore defragmented
one at a time. The leader goes last, after transferring its leadership.
"""

import time
from collections.abc import Mapping, Sequence
from functools import partial

from etcdops import host_scripts, paths
from etcdops.errors import Refused
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views, leader_last, quorum
from etcdops.formats.etcd.quota_and_defrag import DatabaseSize, quota
from etcdops.output import format_size
from etcdops.remote.cluster import health_gate, leader
from etcdops.remote.hosts.facts import Facts, read_facts, views_of
from etcdops.remote.hosts.run_etcdctl import EtcdctlFailed, etcdctl
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.remote.ssh import Host, timeout_for_size

RESPONSE_TIMEOUT = 3600.0  # seconds to wait for a member after defragmenting it
COMPACT_HINT = (
    "old revisions count as used space; to back them up, delete them and shrink the"
    " files: `inv backup compact --keep=0 defrag`"
)
# etcd renames the new database into place, but releases before 3.5.37, 3.6.18 and 3.7.5
# do not fsync the directory.
SYNC_SNAP_DIR = host_scripts.MEMBER.then(
    'find_member; to_disk "$member_data/member/snap"'
)


def defrag(run: Run, member: str, *, force: bool) -> None:
    """Defragment ``member``, or all members if it is ''.

    Unless ``force`` is set, skip databases that have little unused space.
    """
    if member:
        run.config.member(member)
    facts = _inspect_members(run)
    sizes = databases(facts)
    names = []
    for name, database in sizes.items():
        if member not in {"", name}:
            continue
        if force or database.is_worth_defragmenting:
            names.append(name)
        else:
            run.ui.line(f"{name}: {database}: too little unused space to defragment")
    if names:
        defragment_members(run, sizes, leader_last(names, views_of(facts)))
    else:
        run.ui.result("nothing to do; --force defragments anyway")
        run.ui.line(COMPACT_HINT)


def read_databases(run: Run) -> dict[str, DatabaseSize]:
    """Return the size of every member's database; refuse like ``_inspect_members``."""
    return databases(_inspect_members(run))


def _inspect_members(run: Run) -> Facts:
    """Return the facts of every host.

    Refuse if the cluster is unhealthy for any reason other than a NOSPACE alarm.
    """
    facts = run.fleet.try_all(
        partial(read_facts, program=host_scripts.FACTS_WITHOUT_NEXT_START)
    )
    views = facts.map(lambda fact: fact.view.without_nospace())
    health = check_health(run.config.names, views)
    if not health:
        raise health.refusal()
    return facts


def databases(facts: Facts) -> dict[str, DatabaseSize]:
    """Return the database size, quota and free disk space of each responding member."""
    by_member = {}
    for name, fact in facts.items():
        if status := fact.view.status:
            by_member[name] = DatabaseSize(
                status.db_size,
                status.db_in_use,
                quota(fact.running.get("ETCD_QUOTA_BACKEND_BYTES", "")),
                fact.free_space.get(paths.DATA_DIR, 0),
            )
    return by_member


def defragment_members(
    run: Run, sizes: Mapping[str, DatabaseSize], names: Sequence[str]
) -> None:
    """Defragment ``names`` in turn, waiting for a healthy cluster before each.

    The plan lists them in the given order. Whichever member leads by then goes last.
    """
    reasons = [
        Refused(
            f"{format_size(sizes[name].free)} free on the disk,"
            f" {format_size(sizes[name].disk_needed)} needed",
            host=name,
            kind="no-space",
        )
        for name in names
        if sizes[name].free < sizes[name].disk_needed
    ]
    if reasons:
        raise Refused(
            "nothing was defragmented",
            reasons=reasons,
            hint="free some space there; to see how much is left: `df /var/lib/etcd`",
            kind="summary",
        )
    lines = [f"{name}  etcdctl defrag: {sizes[name]}" for name in names]
    execute_plan(
        run,
        [Step(lines, lambda: _defragment_in_turn(run, names))],
        effects=[ClientImpact.INTERRUPTION],
    )


def _defragment_in_turn(run: Run, names: Sequence[str]) -> None:
    if quorum(len(run.names)) == len(run.names):
        run.ui.warn(
            "clients cannot write while a member is being defragmented: there is no"
            " quorum without it"
        )
    views = _wait_healthy(run)
    order = leader_last(names, views)
    for number, name in enumerate(run.interrupts.one_by_one(order, "defragmented"), 1):
        with run.ui.position(number, len(order)):
            run.ui.step(f"Defragment {name}")
        views = _defragment_member(run, name, views)


def _wait_healthy(run: Run, seconds: float | None = None) -> Views:
    return health_gate.wait_healthy(
        run, poll=health_gate.query_ignoring_nospace, seconds=seconds
    )


def _defragment_member(run: Run, name: str, views: Views) -> Views:
    """Defragment one member, and print its old and new size.

    ``views`` and the result each come from a health gate that has only just passed.
    """
    if views[name].is_leader and len(run.names) > 1:
        views = leader.hand_over(run, views).map(View.without_nospace)
        if not check_health(run.config.names, views):
            views = _wait_healthy(run)
    before = views[name].status
    assert before
    limit = RESPONSE_TIMEOUT + timeout_for_size(before.db_size)
    started = time.monotonic()
    finished = run.fleet.on(name, lambda host: _defragment(host, before.db_in_use))
    if not finished:
        run.ui.warn(
            f"{name}: etcdctl timed out, but etcd is probably still defragmenting;"
            " waiting until it responds"
        )
        _wait_healthy(run, limit)
    run.fleet.on(name, lambda host: host.run(SYNC_SNAP_DIR))
    views = _wait_healthy(run, limit)
    after = views[name].status
    assert after
    seconds = time.monotonic() - started
    run.ui.result(
        f"{name}: {format_size(before.db_size)} before, {format_size(after.db_size)}"
        f" now; it took {seconds:.1f} s"
    )
    return views


def _defragment(host: Host, used: int) -> bool:
    """Run `etcdctl defrag`, and return False if etcdctl timed out."""
    seconds = round(60 + 20 * used / (1 << 30))
    try:
        etcdctl(host, "defrag", seconds=seconds, failed="could not defragment")
    except EtcdctlFailed as error:
        if messages.TIMED_OUT not in error.why:
            raise
        return False
    return True
