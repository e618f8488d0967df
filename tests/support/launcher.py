"""A fork server that runs ./inv for the tests on real hosts.

Starting Python and importing the modules is half the work of most tasks, and the tests
run thousands of tasks. The server imports everything once and forks a separate process
for each run.
"""

import atexit
import contextlib
import datetime
import gc
import importlib
import io
import json
import os
import pkgutil
import signal
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any, NoReturn

ROOT = Path(__file__).resolve().parents[2]
CONFIG = (
    "cluster: {name: test, version: 3.6.14}\nmembers: [{name: m1, address:"
    " 192.0.2.1}]\n"
)
CLOCK = "ETCDOPS_TESTS_CLOCK"  # offset of a run's clock, in seconds
REFUSALS = "ETCDOPS_TESTS_REFUSALS"  # file that receives a run's refusal kinds
UNUSED = "etcdops.verify."  # loaded only by pytest in `inv verify`


def load() -> None:
    """Import every module that a task may need."""
    import etcdops
    from etcdops.config.load import parse_config
    from etcdops.output import Reporter
    from etcdops.remote.cluster import canary

    for module in pkgutil.walk_packages(etcdops.__path__, "etcdops."):
        if not module.name.startswith(UNUSED):
            importlib.import_module(module.name)
    importlib.import_module("tasks")
    # Both calls import more modules and compile regular expressions.
    parse_config(CONFIG, ROOT / "config.yaml")
    with contextlib.redirect_stdout(io.StringIO()):
        Reporter().table(("MEMBER",), (("etcd01",),))
    # Each canary write spawns etcdctl, and these tests are CPU-bound.
    canary.PAUSE = 0.3
    if "COVERAGE_PROCESS_START" in os.environ:
        from coverage import Coverage

        # Otherwise, each run would save the coverage of all these imports again.
        Coverage.current().save()
    gc.freeze()


def serve(requests: socket.socket) -> None:
    """Fork for each request, and exit when the tests close the socket.

    Returns only in a child process that is to run ./inv.
    """
    # Let the kernel reap the reporting processes.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        text, files, _, _ = socket.recv_fds(requests, 1 << 20, 4)
        if not text:
            os._exit(0)
        if os.fork() == 0:
            requests.close()
            report(files.pop(), json.loads(text), files)
            return
        for file in files:
            os.close(file)


def report(to: int, request: dict[str, Any], files: list[int]) -> None:
    """Fork again, and write the child's PID and then its exit code to ``to``.

    Returns only in the child.
    """
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    pid = os.fork()
    if pid == 0:
        os.close(to)
        become(request, files)
        return
    for file in (0, 1, 2, *files):
        os.close(file)
    os.write(to, f"{pid}\n".encode())
    os.write(to, f"{os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])}\n".encode())
    os._exit(0)


def set_clock(ahead: float) -> None:
    """Advance this process's clock by ``ahead`` seconds."""
    right = time.time

    class Wrong(datetime.datetime):
        @classmethod
        def now(cls, tz: datetime.tzinfo | None = None) -> Any:
            return datetime.datetime.fromtimestamp(time.time(), tz)

    time.time = lambda: right() + ahead
    for name, module in [*sys.modules.items()]:
        known = getattr(module, "datetime", None)
        if name.startswith("etcdops.") and known is datetime.datetime:
            module.datetime = Wrong  # type: ignore[attr-defined]


def note_refusals(path: Path) -> None:
    """Write this run's refusal kinds to ``path``, in the run record's format.

    Dry runs, read-only tasks and runs that are refused before they contact a host have
    no record.
    """
    from etcdops.errors import OpsError, refusal_kinds
    from etcdops.output import Reporter

    show = Reporter.error

    def note_and_show(reporter: Reporter, error: OpsError) -> None:
        if kinds := refusal_kinds(error):
            path.write_text(json.dumps(kinds))
        show(reporter, error)

    Reporter.error = note_and_show  # type: ignore[assignment, method-assign]


def become(request: dict[str, Any], files: list[int]) -> None:
    """Adopt the arguments, environment and standard streams of a request."""
    os.setsid()
    for number, file in enumerate(files):
        os.dup2(file, number)
        os.close(file)
    os.environ.clear()
    os.environ.update(request["env"])
    if ahead := float(os.environ.pop(CLOCK, 0)):
        set_clock(ahead)
    if path := os.environ.pop(REFUSALS, ""):
        note_refusals(Path(path))
    os.chdir(request["folder"])
    sys.argv = ["inv", *request["words"]]
    sys.stdin = open(0, errors="surrogateescape", closefd=False)  # noqa: SIM115 - never closed
    sys.stdout = open(1, "w", errors="surrogateescape", closefd=False)  # noqa: SIM115
    errors = open(2, "wb", closefd=False)  # noqa: SIM115
    sys.stderr = io.TextIOWrapper(
        errors, errors="backslashreplace", line_buffering=True
    )


def end() -> NoReturn:
    """Exit like Python, but without freeing modules, which copies shared memory."""
    threading._shutdown()
    atexit._run_exitfuncs()
    os._exit(0)


if __name__ == "__main__":
    sys.path.insert(0, str(ROOT))
    load()
    serve(socket.socket(fileno=int(sys.argv[1])))

    from etcdops.cli import main

    try:
        main()
    except SystemExit as ended:
        if ended.code:
            raise
    end()
