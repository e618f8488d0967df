"""The lock, the record and the Ctrl-C handling of a run that makes changes."""

import secrets
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from etcdops import __version__
from etcdops.errors import OpsError, exit_code, refusal_kinds
from etcdops.host_scripts import HostScript
from etcdops.output import Reporter, error_lines
from etcdops.output.markup import plain
from etcdops.remote.runs.interrupts import Interrupts
from etcdops.remote.runs.lock import Lock
from etcdops.remote.runs.lock_owner import LockOwner, minority_warning
from etcdops.remote.runs.record import RunRecord, records_dir
from etcdops.remote.ssh import CommandResult, Fleet, Host, Session

# The exit status of check-lock.sh when another run holds the lock.
LOCK_LOST = 75


class Operation:
    """The lock and the record of one run.

    This class implements ``ssh.CommandHooks``, so every host command passes through it.
    It also generates the run ID, which appears in the record, in the lock on each host,
    and in the hosts' journals.
    """

    def __init__(
        self,
        task: str,
        command: str,
        config: Path,
        cluster_name: Callable[[], str],
        ui: Reporter,
        interrupts: Interrupts,
        *,
        break_lock: bool = False,
    ) -> None:
        """Set up the lock and the record without touching any host.

        ``cluster_name`` is a function so that the ``config`` file is not read until it
        is needed. ``break_lock`` takes the lock even if another run holds it.
        """
        started_at = datetime.now(UTC)
        run_id = f"{started_at:%Y%m%dT%H%M%SZ}-{task}-{secrets.token_hex(2)}"
        owner = LockOwner.for_current_process(run_id, task)
        self._ui = ui
        self._interrupts = interrupts
        self._needs_lock = True
        self.has_named_cluster = False  # in a heading
        self.stop_if_interrupted = interrupts.stop_if_interrupted

        def describe() -> dict[str, Any]:
            return {
                "at": round(started_at.timestamp(), 3),
                "run": run_id,
                "task": task,
                "command": command,
                "who": owner.who,
                "pid": owner.pid,
                "config": str(config),
                "etcdops": __version__,
                "cluster": cluster_name(),
            }

        self.record = RunRecord(records_dir(config), run_id, describe, ui.warn)
        self.record_call = self.record.call
        self.record_event = self.record.write
        self.lock = Lock(
            owner,
            self.record,
            ui.line,
            command=command,
            break_lock=break_lock,
        )
        ui.on_line = lambda text: self.record.write("said", text=text)

    def take_lock(self, fleet: Fleet, names: Sequence[str]) -> None:
        """Lock every reachable host, or raise ``Refused`` if another run holds one."""
        failed = self.lock.take(fleet, names)
        away = {name: error.message for name, error in failed.items()}
        self.record.write("locked", hosts=self.lock.hosts, away=away)
        if warning := minority_warning(names, failed):
            self._ui.warn(warning)

    def unlock(self) -> None:
        """Release the lock. Later commands are still recorded, but run without it."""
        self._needs_lock = False
        self.lock.release(f"finished with the hosts after {self.record.seconds:.1f} s")

    def record_plan(self, lines: Iterable[str]) -> None:
        """Record the plan, in the form that a dry run prints.

        From this point on, the run is assumed to be making changes.
        """
        self.record.write("decided", lines=list(lines))
        self._interrupts.planned = True

    def run(
        self,
        host: Host,
        session: Session,
        program: HostScript,
        args: Sequence[str],
        execute: Callable[[str], CommandResult],
    ) -> CommandResult:
        """Call ``execute`` with the script while holding the lock on ``host``.

        Raise ``LockLost`` if another run has taken the lock.
        """
        script = program
        if self._needs_lock:
            self.lock.hold(host, session)
            script = program.after(self.lock.check_script)
        if self._interrupts.planned:
            self._interrupts.has_touched_hosts = True
        with self.record.call(host.name, program.name, args) as end:
            output = execute(script.text)
            end["rc"] = None if output.rc < 0 else output.rc
        if output.rc == LOCK_LOST and output.stderr.startswith("lock\t"):
            _, run, *owner_fields = output.stderr.split("\t")
            raise self.lock.lost(host, LockOwner.parse(run, owner_fields))
        return output

    def close(self, error: BaseException | None) -> None:
        """Release the lock and close the record.

        ``error`` is the exception that ended the run, if any.
        """
        code = exit_code(error)
        fields: dict[str, Any] = {}
        if isinstance(error, OpsError):
            fields["error"] = [plain(line) for line in error_lines(error)]
            if kinds := refusal_kinds(error):
                fields["refused"] = kinds
        elif error:
            fields["error"] = [repr(error)]
        self.lock.release(f"ended with {code} after {self.record.seconds:.1f} s")
        self.record.close(code=code, **fields)
