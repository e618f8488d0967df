"""The ``upkeep`` task: inspect the cluster, run the jobs that are due, and report."""

import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from etcdops import atomic_file
from etcdops.config.notify_url import resolve_notify_url
from etcdops.errors import (
    Locked,
    LockLost,
    NeedsAttention,
    OpsError,
    Reason,
    Refused,
    Unhealthy,
    exit_code,
    reason_lines,
)
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.running_restore import refuse_during_restore, running_restore
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.output.markup import plain_document, recommended_tasks
from etcdops.output.table import SEE_BELOW
from etcdops.output.text import error_texts
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.plan.catalog import with_hosts
from etcdops.recovery.plan.recovery_window import (
    describe_earliest_time,
    earliest_restore_time,
)
from etcdops.recovery.repository.freshness_metric import record_recovery_point
from etcdops.recovery.repository.last_seen import known_loss
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots import schedule_status
from etcdops.recovery.snapshots.record_metrics import exporting_members, record
from etcdops.remote.cluster.compare_data import find_skipped_writes
from etcdops.remote.hosts import preflight
from etcdops.remote.runs.notify import notify, title
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.space.space import StillFull
from etcdops.tasks.status.status import backup_line
from etcdops.tasks.upkeep.due_jobs import (
    CLUSTER_JOBS,
    JOBS,
    ROUTINE,
    STORE_JOBS,
    Job,
    UpkeepState,
    read_state,
    recipients_of,
)
from etcdops.tolerated import report_tolerated, tolerate

LOCK_TIMEOUT = 300.0  # seconds to wait for another run to release the lock
POLL_INTERVAL = 5.0  # seconds


@dataclass(frozen=True)
class JobResult:
    """The outcome of a job that was due or whose check failed.

    Attributes:
        why: Why the job was due; empty if its check failed.
        result: Either "done" or "failed".
        left: The error, or what the operator still has to do.
        error: The error or warning to print at the end of the run.
    """

    job: str
    why: str
    result: str
    left: str
    exit_code: int = 0
    error: OpsError | None = None

    @property
    def document(self) -> dict[str, object]:
        """The job's entry in the output of --json."""
        return {key: value for key, value in vars(self).items() if key != "error"}

    @property
    def row(self) -> tuple[str, str, str]:
        """The job's row in the table of results."""
        if self.error:
            return self.job, self.result, SEE_BELOW
        if not self.why:  # a failed sync prints its own warning
            return self.job, self.result, "see the warning"
        return self.job, self.result, f"was due: {self.why}"

    @property
    def reasons(self) -> list[Reason]:
        """The lines of ``error``, with the job's name in place of a host."""
        if not self.error:
            return []
        if self.error.reasons or self.error.details:
            return [Reason(text, host=self.job) for text in error_texts(self.error)]
        return [Reason(str(self.error), self.error.hint, self.job)]


def upkeep(run: Run) -> None:
    """Run every job that is due.

    A failed job does not stop the others. Unless the cluster itself has a problem, the
    first job that needs attention determines the exit code.

    Work on the store can take minutes, and must not delay a repair. The lock is
    therefore released after the jobs that change the cluster.
    """
    if run.dry_run:
        state = read_state(Repository(run))
        _plan(run, state)
        state.hosts.raise_errors()
        resolve_notify_url(run.config)  # lets upkeep.schedule test the timer's access
        return
    with _one_at_a_time(run):
        _run_jobs(run)


@contextmanager
def _one_at_a_time(run: Run) -> Iterator[None]:
    """Keep other upkeep runs in this project directory waiting during the block.

    The jobs on the store run without the cluster lock, so two runs would upload the
    same scheduled backup under the same name.
    """
    # Locking a directory requires only read access, so the operator can use one that
    # root's timer has created.
    lock = UpkeepRecord.path(run.config).with_suffix(".lock")
    with ExitStack() as stack:
        try:
            atomic_file.create_secret_dir(lock.parent)
            lock.mkdir(exist_ok=True)
            stack.enter_context(atomic_file.locked(lock, 0))
        except Refused as error:
            report_tolerated(error)
            if not (run.operation and run.operation.lock.break_lock):
                run.ui.line("waiting: another upkeep is running")
                stack.enter_context(atomic_file.locked(lock, LOCK_TIMEOUT))
                run.sync.refresh()  # the other run may have changed the directory
        except (OpsError, OSError) as error:  # a full disk must not stop the jobs
            run.ui.warn(f"could not check whether another upkeep is running: {error}")
        yield


def _run_jobs(run: Run) -> None:
    try:
        repository = _wait_for_lock(run)
    except Refused:
        raise  # another run is active; the next upkeep will catch up
    except OpsError as error:
        # Errors such as a missing etcd password would go unnoticed in the journal.
        notify(run, "fail", f"{title(run)}\n{error}")
        raise
    with _recorded(run) as results:
        if problem := _sync_problem(run):
            results.append(
                JobResult("sync", "", "failed", problem, Unhealthy.exit_code)
            )
        state = read_state(repository)
        if state.needs_timeline_choice:  # a restore may have ended since the listing
            repository.forget_listing()
            state = read_state(repository)
        _plan(run, state)
        # Check each job again just before running it: an earlier job may have made it
        # due, or unnecessary.
        for job in CLUSTER_JOBS:
            if result := _run_if_due(run, job, state):
                results.append(result)
                state = read_state(repository)
        run.unlock()
        _report(run, state, _run_store_jobs(run, state, results), results)


def _sync_problem(run: Run) -> str:
    """Return why this directory cannot follow the others, or ''."""
    if stale := run.sync.stale:
        return stale.text
    return run.sync.store_error if run.config.backup.include_folder else ""


def _run_store_jobs(
    run: Run, state: UpkeepState, results: list[JobResult]
) -> UpkeepState:
    """Run the jobs that need no lock, add their ``results``, and return the new state.

    Stop if another run starts a restore. It may need files that have expired, and the
    jobs would report its intermediate states as faults.
    """
    if any(result.why for result in results):  # the listing is as old as those jobs
        current = read_state(Repository(run))
        if _is_restoring(run, state, current):
            return state
        state = current
    for job in STORE_JOBS:
        result = _run_if_due(run, job, state)
        if not result:
            continue
        if result.why != ROUTINE or result.exit_code:
            results.append(result)
        current = read_state(Repository(run), backups_on_hosts=False)
        if _is_restoring(run, state, current):
            if result.why != ROUTINE and result.result == "failed":
                # The restore may be the cause, so this does not fail the run.
                _print_problems(run, [results.pop()])
            break
        state = current
    return state


def _is_restoring(run: Run, before: UpkeepState, now: UpkeepState) -> bool:
    """Return whether a restore has started between two states, and report it if so."""
    is_replaced = before.cluster_id and now.cluster_id not in ("", before.cluster_id)
    if not (is_replaced or running_restore(now.answers)):
        return False
    run.ui.line("a restore has started; the next upkeep runs the remaining jobs")
    return True


def _plan(run: Run, state: UpkeepState) -> None:
    """Print or record the jobs that are due now; running them may make others due."""
    refuse_during_restore(state.answers)  # a dry run does not wait for the lock
    if state.is_new:
        raise Unhealthy("there is no cluster on these hosts", hint=STATUS_HINT)
    for split in preflight.split_brain.separate_clusters(state.hosts):
        raise Unhealthy(split.message, hint=split.hint)
    lines = []
    for job in JOBS:
        try:
            why = job.due(state)
        except OpsError as error:
            why = f"cannot be done: {Reason(str(error), error.hint).text}"
        except OSError as error:  # as in ``_run_if_due``
            why = f"cannot be done: {error}"
        if why not in ("", ROUTINE):
            lines.append(f"{job.name}  {why}")
    run.record_plan(lines)


def _wait_for_lock(run: Run) -> Repository:
    """Take the cluster lock, or raise ``Locked`` after ``LOCK_TIMEOUT``.

    Return the repository, which is listed just before the lock is taken.
    """
    deadline = time.monotonic() + LOCK_TIMEOUT
    while True:
        repository = Repository(run)
        try:
            repository.listing()
        except OpsError as error:
            repository.failure = error  # the backup job reports it
        try:
            run.connect()
            return repository
        except Locked as error:
            if time.monotonic() > deadline:
                raise
            run.ui.line(f"waiting: {error.message}")
            run.close()
            time.sleep(POLL_INTERVAL)
            run.sync.refresh()  # the other run may have stored a change


@contextmanager
def _recorded(run: Run) -> Iterator[list[JobResult]]:
    """Send start and end notifications around the block, and record its outcome.

    Yield a list, to which the block appends its job results. Their errors are printed
    after the block, even if it ends early.
    """
    started = datetime.now(UTC)
    results = list[JobResult]()
    notify(run, "start")
    try:
        yield results
    except BaseException as error:
        _finish_record(run, started, results, error)
        raise
    else:
        _finish_record(run, started, results, None)
    finally:
        _print_problems(run, results)


def _print_problems(run: Run, results: Sequence[JobResult]) -> None:
    """Print the jobs' warnings and errors, merging those that several jobs share."""
    reasons: dict[str, list[Reason]] = {"done": [], "failed": []}
    for result in results:
        reasons[result.result] += result.reasons
    for line in reason_lines(reasons["done"]):
        run.ui.warn(line)
    for line in reason_lines(reasons["failed"]):
        run.ui.error(OpsError(line))


def _finish_record(
    run: Run,
    began: datetime,
    results: Sequence[JobResult],
    error: BaseException | None,
) -> None:
    error_text = (str(error) or "interrupted") if error else ""
    if isinstance(error, OpsError) and error.details:  # they have no hints of their own
        error_text = Reason(error_text, error.hint).text
    # A failed space job counts as done: it has defragmented every member, even if live
    # keys still fill the quota. Without a ``why``, it was never attempted.
    done = [
        result.job
        for result in results
        if result.result == "done" or (result.job == "space" and result.why)
    ]
    last = UpkeepRecord.read(run.config)
    now = datetime.now(UTC)
    next_by = None
    if not sys.stdin.isatty():
        every = run.config.upkeep.every
        next_by = now + every + max(every / 4, timedelta(hours=1))
    drilled_for = last.drilled_for if last else None
    if drilled_for is None or {"drill", "drill-key"} & {*done}:
        drilled_for = recipients_of(run.config)
    failed = {result.job: result.left for result in results if result.exit_code}
    ended = UpkeepRecord(
        began=began,
        ended=now,
        exit_code=exit_code(error),
        error=error_text,
        failed=failed,
        advice={job: recommended_tasks(left) for job, left in failed.items()},
        still_full=any(isinstance(result.error, StillFull) for result in results),
        # Use the hosts' clocks, like ``UpkeepState.now``; the local one may be wrong.
        done={**(last.done if last else {}), **dict.fromkeys(done, run.now())},
        drilled_for=drilled_for,
        next_by=next_by,
    )
    try:
        ended.write(run.config)
    except OpsError as write_error:
        run.ui.warn(f"{write_error}; status will not show this run")
    lines = [
        f"{result.job} {result.result}: {result.left or result.why}"
        for result in results
    ]
    text = "\n".join([title(run), *lines, error_text or "all is well"])
    notify(run, "fail" if error else "success", text)
    # Best effort: an unreachable member keeps exporting the previous run's metrics.
    with tolerate(OpsError):
        record(run, "upkeep", now, len(ended.failed), ended.next_by)


def _run_if_due(run: Run, job: Job, state: UpkeepState) -> JobResult | None:
    """Run ``job`` if it is due, and return its result.

    The job's output goes to stderr, because it is only progress information for upkeep.
    """
    why = ""
    try:
        why = job.due(state)
        if not why:
            return None
        run.ui.step(f"{job.name}: {why}")
        with redirect_stdout(sys.stderr):
            job.do(run.derive(json=False), state)
        return JobResult(job.name, why, "done", "")
    except LockLost:
        raise
    except NeedsAttention as warning:
        left = Reason(warning.message, warning.hint).text
        return JobResult(job.name, why, "done", left, warning.exit_code, warning)
    except (OpsError, OSError) as caught:
        # An OSError is local, such as a file owned by root or a full disk.
        error = caught if isinstance(caught, OpsError) else OpsError(str(caught))
        # Exit code 3 means that nothing was changed, but other jobs may have run.
        code = Unhealthy.exit_code if isinstance(error, Refused) else error.exit_code
        left = f"{error.label}: {'; '.join(error_texts(error))}"
        return JobResult(job.name, why, "failed", left, code, error)


def _report(
    run: Run, locked: UpkeepState, state: UpkeepState, results: Sequence[JobResult]
) -> None:
    """Print the results, and raise an error if anything needs the operator.

    The cluster is judged by the last ``locked`` state, because another run may have
    been restarting members when the final ``state`` was read.
    """
    views = state.answers
    # A full quota and an unreachable host both count as unhealthy.
    health = check_health(run.config.names, locked.answers)
    stored = [backup for backup in state.backups if backup.name in state.stored]
    back_to = None
    if store := state.store_health:
        loss = known_loss(run.config)
        catalog = with_hosts(store.catalog, views, [], loss, state.now)
        back_to = earliest_restore_time(catalog, views, store.avoided)
        record_recovery_point(run, store.recovery_time, exporting_members(views))
    document = {
        "cluster": run.config.cluster.name,
        "healthy": bool(health),
        "back_to": back_to and back_to.isoformat(),
        "jobs": [result.document for result in results],
    }

    def show() -> None:
        if schedule := schedule_status.summarize(views):
            run.ui.line(backup_line(schedule))
        run.ui.line(describe_earliest_time(back_to))
        if results:
            run.ui.table(
                ("job", "result", "reason"), [result.row for result in results]
            )
        elif health:
            run.ui.result("nothing to do")

    run.emit(plain_document(document), show)
    if not health:
        raise health.error()
    if missing := rollback.find(Repository(run), views, stored):
        raise Unhealthy(missing.reason.message, hint=missing.reason.hint)
    if differing := find_skipped_writes(run, views):
        raise Unhealthy(differing.message, hint=differing.hint)
    if risks := preflight.restart_safety.of_hosts(locked.hosts):
        raise Unhealthy(details=[risk.reason for risk in risks])
    if left := [result for result in results if result.exit_code]:
        error = OpsError(
            f"jobs that need attention: {', '.join(result.job for result in left)}"
        )
        error.exit_code = left[0].exit_code
        raise error
