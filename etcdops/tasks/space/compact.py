"""The compact task, which discards old revisions with `etcdctl compact`.

The database files do not shrink until they are defragmented.
"""

import time

from etcdops.errors import UsageError
from etcdops.formats.etcd import messages, quorum_and_leader, why_unhealthy
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.run_etcdctl import GRACE, EtcdctlFailed, run_client
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.remote.ssh import Host, timeout_for_size

COMPACT_TIMEOUT = 600  # seconds; extended for a large database
# Compaction counts as finished once no database has shrunk for this long.
QUIET_SECONDS = 1.0
# Ignore size changes up to this many bytes, which client writes can cause. Compaction
# frees megabytes per second.
SIZE_TOLERANCE = 256 << 10

# etcd refuses to read a revision that has been compacted.
READ_OLD_REVISION = 'client --command-timeout=10s get --rev="$(($1 - 1))" etcdops'
# After a compaction, `inv snapshot.changes` needs a newer revision record, so trigger
# one right away.
COMPACT = """
client --command-timeout="$2"s compact --physical "$1" || exit
systemctl start --no-block etcdops-times.service 2>/dev/null || :
"""


def compact(run: Run, keep: int) -> None:
    """Discard the history before the last ``keep`` revisions.

    The current value of every key is kept.
    """
    if keep < 0:
        raise UsageError("--keep must be a number of revisions, 0 or more")
    views = query_members(run).map(View.without_nospace)
    voters = quorum_and_leader.voters(views)
    if not voters:
        if not views:
            views.raise_errors()
        raise why_unhealthy.no_member_error("no member can commit", views)
    name = max(voters, key=lambda name: voters[name].revision)
    revision = voters[name].revision
    target = revision - keep
    seconds = COMPACT_TIMEOUT + timeout_for_size(voters[name].db_size)
    if target <= 1 or not _run_unless_compacted(run, name, READ_OLD_REVISION, target):
        run.ui.result(
            f"nothing to compact: no history before revision {max(target, 1)}"
        )
        if keep:
            run.ui.line(
                f"--keep={keep} retains all remaining history; the current revision is"
                f" {revision}"
            )
        return

    def drop_history() -> None:
        # Auto-compaction may have reached the target in the meantime.
        if _run_unless_compacted(run, name, COMPACT, target, seconds):
            _wait_until_compacted(run, list(voters), seconds)
        run.ui.result(f"compacted to revision {target} of {revision}")

    change = f"etcdctl compact {target}  (current revision: {revision})"
    step = Step.on([name], change, drop_history)
    execute_plan(run, [step], effects=[ClientImpact.COMPACTION])


def _run_unless_compacted(
    run: Run, name: str, script: str, target: int, seconds: int = COMPACT_TIMEOUT
) -> bool:
    """Run a script that needs the history before the revision ``target``.

    Return False if that history has already been compacted.
    """

    def work(host: Host) -> bool:
        failed = f"could not compact to revision {target}"
        try:
            run_client(
                host,
                script,
                str(target),
                str(seconds),
                timeout=seconds + GRACE,
                failed=failed,
            )
        except EtcdctlFailed as error:
            if messages.IS_COMPACTED not in error.why:
                raise
            return False
        return True

    return run.fleet.on(name, work)


def _wait_until_compacted(run: Run, names: list[str], seconds: int) -> None:
    """Wait until all members have finished compacting, for up to ``seconds`` polls.

    etcdctl waits only for the member that it contacted. The others do not report their
    progress, so poll until their in-use size stops shrinking.
    """
    last: dict[str, int] | None = None
    with run.ui.line_after(2, "waiting: the members are still deleting old revisions"):
        for _ in range(seconds):
            views = query_members(run, names)
            used = {
                name: status.db_in_use
                for name, status in quorum_and_leader.statuses_of(views).items()
            }
            if last is not None and all(
                used[name] >= last.get(name, 0) - SIZE_TOLERANCE for name in used
            ):
                return
            last = used
            time.sleep(QUIET_SECONDS)
