"""The history task: list past runs, or show one in detail.

A run's record is a JSON Lines file with one event per line.
"""

import contextlib
import fcntl
import json
import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path

from etcdops import local_files
from etcdops.errors import UsageError
from etcdops.remote.runs.record import Event, records_dir
from etcdops.remote.runs.run import Run

TIME_FORMAT = "%Y-%m-%dT%H:%M:%SZ"


@dataclass(frozen=True)
class PastRun:
    """The summary of a recorded run, as printed by ``history --json``.

    ``exit`` is None if the run is still in progress or was killed.
    """

    run: str
    task: str
    command: str
    who: str
    cluster: str
    began: str  # such as 2026-11-28T16:04:50Z
    seconds: float
    exit: int | None
    state: str  # "ended", "running" or "cut short"


def past_runs(directory: Path) -> list[PastRun]:
    """Return all recorded runs, newest first."""
    paths = reversed(local_files.glob(directory, "*.jsonl"))
    return [recorded_run for path in paths if (recorded_run := past_run(path))]


def past_run(path: Path) -> PastRun | None:
    """Summarize a record from its first and last events, or return None if invalid."""
    try:
        with path.open("rb") as file:
            lines = file.readlines()
            is_running = _is_locked(file.fileno())
        first = next(_events(lines[:1]), {})
        last = next(_events(reversed(lines)), {})
        code = last.get("code")  # only the final event has an exit code
        state = "running" if is_running else "cut short"
        texts = ("task", "command", "who", "cluster")
        return PastRun(
            run=path.stem,
            **{key: str(first.get(key) or "?") for key in texts},
            began=datetime.fromtimestamp(first["at"], UTC).strftime(TIME_FORMAT),
            seconds=float(last.get("s", 0)),
            exit=code,
            state=state if code is None else "ended",
        )
    except OSError, LookupError, TypeError, ValueError:
        return None


def events(path: Path) -> list[Event]:
    """Return all valid events in a record."""
    with path.open("rb") as file:
        return list(_events(file))


def _events(lines: Iterable[bytes]) -> Iterator[Event]:
    for line in lines:
        # A killed run may leave a truncated last line.
        with contextlib.suppress(ValueError):
            event = json.loads(line)
            if event and isinstance(event, dict):
                yield event


def _is_locked(handle: int) -> bool:
    try:
        fcntl.flock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def history(
    run: Run, which: str, limit: int, since: datetime | None = None, *, calls: bool
) -> None:
    """Show a table of the latest runs, or the details of one run.

    Args:
        which: The run to show: "latest" or a unique part of its ID. If empty, show the
            table.
        limit: The maximum number of rows, or 0 for no limit.
        since: If set, list all runs since this time, regardless of ``limit``.
        calls: Whether to show each remote call on its own line.
    """
    directory = records_dir(run.path)
    runs = past_runs(directory)
    if which:
        _show_run(run, directory, _find(runs, which), calls=calls)
        return
    if since:
        runs = [
            recorded_run
            for recorded_run in runs
            if recorded_run.began >= since.strftime(TIME_FORMAT)
        ]
    shown = runs if since or limit <= 0 else runs[:limit]
    run.emit(
        [vars(recorded_run) for recorded_run in shown],
        lambda: _show_table(run, directory, shown),
    )
    older = len(runs) - len(shown)
    if older and not run.json:
        run.ui.warn(f"older runs not shown: {older}; use --limit=0 to show all")


def _find(runs: list[PastRun], which: str) -> PastRun:
    if which == "latest" and runs:
        return runs[0]
    matches = [recorded_run for recorded_run in runs if which in recorded_run.run]
    if not matches:
        hint = "to list them: `inv history`"
        if which.startswith("/"):
            hint = (
                "to see what happened to a key:"
                f" `inv snapshot.changes {shlex.quote(which)}`"
            )
        raise UsageError(f"no recorded run matches {which}", hint=hint)
    if len(matches) > 1:
        ids = ", ".join(recorded_run.run for recorded_run in matches[:5])
        raise UsageError(f"{which} matches {ids}", hint="specify more of the ID")
    return matches[0]


def _show_table(run: Run, directory: Path, runs: list[PastRun]) -> None:
    if not runs:
        run.ui.result(f"no runs are recorded in {directory}")
        return
    columns = ("run", "started (UTC)", "who", "took", "exit", "command")
    rows = []
    for recorded_run in runs:
        if recorded_run.seconds < 120:
            took = f"{recorded_run.seconds:.1f} s"
        else:
            took = f"{recorded_run.seconds / 60:.0f} min"
        end = {"ended": str(recorded_run.exit), "running": "running"}.get(
            recorded_run.state, recorded_run.state
        )
        rows.append(
            (
                recorded_run.run,
                _time(recorded_run),
                recorded_run.who,
                took,
                end,
                recorded_run.command,
            )
        )
    run.ui.table(columns, rows)
    run.ui.line("to see who has written or deleted keys: `inv snapshot.changes`")


def _time(recorded_run: PastRun) -> str:
    return recorded_run.began.replace("T", " ").rstrip("Z")


def _show_run(run: Run, directory: Path, recorded_run: PastRun, *, calls: bool) -> None:
    recorded = events(directory / f"{recorded_run.run}.jsonl")
    for event in recorded:
        event.pop("refused", None)  # internal; --json output is a stable interface

    def show() -> None:
        run.ui.result(
            f"{recorded_run.command}, by {recorded_run.who} on"
            f" {recorded_run.cluster}, {_time(recorded_run)} UTC"
        )
        for line in describe(recorded, calls=calls):
            run.ui.result(line)
        if recorded_run.state == "running":
            run.ui.result("still running")
        elif recorded_run.state == "cut short":
            run.ui.result(
                "cut short here: the process was killed; run the same command again"
            )

    run.emit({**vars(recorded_run), "events": recorded}, show)


def describe(events: Iterable[Event], *, calls: bool) -> Iterator[str]:
    """Yield the events as lines of text.

    Consecutive successful calls of the same script share a line, unless ``calls`` is
    set.
    """

    def script(event: Event) -> str | None:
        """Return the script name if the event is a call that can share a line."""
        if calls or event.get("rc") != 0:
            return None
        return str(event.get("what"))

    for what, group in groupby(_merge_call_events(events), script):
        batch = list(group)
        if what is not None:
            yield _with_timestamp(batch[0], _describe_calls(what, batch))
            continue
        for event in batch:
            for line in _describe(event):
                yield _with_timestamp(event, line)


def _with_timestamp(event: Event, line: str) -> str:
    return f"{event.get('s', 0):>8.1f} s  {line}"


def _merge_call_events(events: Iterable[Event]) -> Iterator[Event]:
    """Yield the events, merging the start and end of each remote call into one.

    A merged event takes the position of the call's end. Unfinished calls come last.
    """
    pending: dict[int, Event] = {}
    for event in events:
        kind = event.get("event")
        number = event.get("n", 0)
        if kind == "call":
            pending[number] = event
        elif kind == "done":
            yield event | pending.pop(number, {})
        else:
            yield event
    yield from pending.values()


def _describe_calls(what: str, calls: Sequence[Event]) -> str:
    hosts = sorted({str(call.get("host")) for call in calls})
    times = f", {len(calls)} times" if len(calls) > len(hosts) else ""
    took = max(call.get("took", 0.0) for call in calls)
    return f"{', '.join(hosts)}  {what}  {took:.2f} s{times}"


def _describe_call(event: Event) -> str:
    host = event.get("host")
    script = event.get("what")
    arguments = event.get("args", "")
    call = f"{host}  {script} {arguments}".rstrip()
    if "took" not in event:
        return f"{call}  outcome unknown"
    rc = event.get("rc")
    end = "no exit code" if rc is None else f"exit {rc}"
    why = f": {event['error']}" if event.get("error") else ""
    return f"{call}  {end} after {event['took']:.2f} s{why}"


def _describe(event: Event) -> list[str]:
    match event.get("event"):
        case "call" | "done":
            return [_describe_call(event)]
        case "locked":
            hosts = ", ".join(event.get("hosts", ())) or "no host"
            line = f"lock held on {hosts}"
            for name, why in event.get("away", {}).items():
                line += f"; not on {name}: {why}"
            return [line]
        case "saw":
            return [f"saw {event.get('host')} as {event.get('digest')}"]
        case "decided":
            lines = event.get("lines") or ["nothing to do"]
            return [f"decided: {line}" for line in lines]
        case "said":
            return str(event.get("text")).splitlines()
        case "end":
            calls = event.get("calls")
            end = f"exited with code {event.get('code')} after {calls} remote calls"
            return [*event.get("error", ()), end]
    return []
