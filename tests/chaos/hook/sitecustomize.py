"""A test hook that logs the boundaries of a run and kills ./inv at one of them.

Python imports this module automatically when its directory is on PYTHONPATH. A boundary
is a command on a host, or a rename, link or removal in the project directory. Each is
logged to the file ETCDOPS_CRASH_LOG.

ETCDOPS_CRASH_AT selects where the process group is killed. "before 2 apply.push" means
before the second command of that step, on any host; "after 2 apply.push" means after
it, and "within 2 0.25 apply.push" means 0.25 s into it. Commands are counted per step
because the number of polls varies between runs.
"""

import functools
import importlib.abc
import importlib.util
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

ROOT = os.path.dirname(os.environ.get("ETCDOPS_CONFIG", "/nowhere"))
# Audit events, each with the index of its path argument.
NAMES = {"os.rename": 1, "os.link": 1, "os.remove": 0}
# Modules that only forward commands for their callers.
PASS_ON = ("etcdops.remote.ssh", "etcdops.remote.hosts.run_etcdctl")
lock = threading.Lock()
count = 0
names: dict[str, int] = {}


def boundary(where: str, what: str) -> tuple[int, bool]:
    """Log a boundary, and return its number and whether it is the selected one."""
    global count
    with lock:
        count += 1
        names[what] = names.get(what, 0) + 1
        note(f"{count}\t{where}\t{what}")
        return count, (names[what], what) == at


def note(line: str) -> None:
    os.write(log, f"{line}\n".encode())


def die() -> None:
    os.killpg(0, signal.SIGKILL)
    time.sleep(60)  # block this thread until the signal arrives


def caller() -> str:
    """Return the name of the etcdops step that is running the command."""
    frame: Any = sys._getframe(1)
    while frame:
        module = frame.f_globals.get("__name__", "")
        if module.startswith("etcdops.") and not module.startswith(PASS_ON):
            return f"{module.rpartition('.')[2]}.{frame.f_code.co_qualname.partition('.<locals>')[0]}"
        frame = frame.f_back
    return "?"


def has_task_ended() -> bool:
    """Return whether only the final sync with the store remains.

    After a kill there, repeating the command would perform the task a second time.
    """
    frame: Any = sys._current_frames()[threading.main_thread().ident or 0]
    while frame and frame.f_code.co_qualname != "Syncer.push":
        frame = frame.f_back
    return bool(frame) and frame.f_back.f_code.co_name == "syncing"


def watched(run: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap ``Host.run`` with boundaries before, during and after the command."""

    @functools.wraps(run)
    def work(host: Any, script: str, *args: str, **options: Any) -> Any:
        if has_task_ended():
            return run(host, script, *args, **options)
        word = args[0] if args and args[0].isalpha() else ""
        number, here = boundary(host.name, f"{caller()} {word}".rstrip())
        if here and phase == "before":
            die()
        if here and phase == "within":
            threading.Timer(delay, die).start()
        began = time.monotonic()
        try:
            return run(host, script, *args, **options)
        finally:
            note(f"{number}\ttook\t{time.monotonic() - began:.3f}")
            if here and phase == "after":
                die()

    return work


def heard(event: str, arguments: tuple[Any, ...]) -> None:
    """Treat a rename, link or removal in the project directory as a boundary."""
    if event not in NAMES:
        return
    path = (
        os.fsdecode(arguments[NAMES[event]])
        if isinstance(arguments[NAMES[event]], str | bytes | os.PathLike)
        else ""
    )
    # The project record is written after the task has finished, so repeating the
    # command would perform the task a second time.
    is_record_of_folder = path.startswith(f"{ROOT}/backups/folder")
    if path.startswith(f"{ROOT}/") and not is_record_of_folder:
        # Use only the top-level name, because the names below it vary between runs.
        name = os.path.relpath(path, ROOT).partition("/")[0]
        _, here = boundary("here", f"{event.removeprefix('os.')} {name}")
        if here and phase == "before":
            die()


class Watcher(importlib.abc.MetaPathFinder):
    """An import hook that applies ``watched`` to etcdops.remote.ssh.host."""

    def find_spec(self, name: str, path: Any, target: Any = None) -> Any:
        if name != "etcdops.remote.ssh.host":
            return None
        sys.meta_path.remove(self)
        spec = importlib.util.find_spec(name)
        assert spec and spec.loader
        load = spec.loader.exec_module

        def exec_module(module: Any) -> None:
            load(module)
            module.Host.run = watched(module.Host.run)

        spec.loader.exec_module = exec_module  # type: ignore[method-assign]
        return spec


# Activate only in ./inv itself, not in its children.
if "ETCDOPS_CRASH_LOG" in os.environ and os.getpgrp() == os.getpid():
    log = os.open(
        os.environ["ETCDOPS_CRASH_LOG"], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600
    )
    phase, _, rest = os.environ.get("ETCDOPS_CRASH_AT", "").partition(" ")
    nth, _, what = rest.partition(" ")
    delay, what = (
        (float(what.split()[0]), what.partition(" ")[2])
        if phase == "within"
        else (0.0, what)
    )
    at = (int(nth or 0), what)
    sys.meta_path.insert(0, Watcher())
    sys.addaudithook(heard)
