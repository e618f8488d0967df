"""A pytest plugin that runs an area's tests against each mutant, for dev.mutants.

`mutmut run` collects the tests again for each mutant, which takes far longer than
running them. This plugin collects once, and forks for each mutant, on all processors.
"""

import mmap
import os
import signal
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from sys import monitoring
from types import CodeType

import pytest

from tests.mutants.area import Area
from tests.mutants.mutant import Mutant, mutants_of
from tests.mutants.verdict import complaints

# A mutant counts as an endless loop if a test needs this much more CPU time than it did
# without the mutant.
SLOWDOWN = 3
MARGIN_SECONDS = 2
BLOCKED_SECONDS = 60  # for a mutant that waits forever, which takes no CPU time
SURVIVED, BROKEN, CAUGHT = range(3)  # exit codes of a forked process


@dataclass
class Baseline:
    """What the tests do without a mutant.

    Attributes:
        reach: The tests that run each line of a file. A function's first line stands
            for its calls.
        seconds: The CPU time of each test.
        catches: How many mutants of a function each test has caught so far.
    """

    reach: dict[tuple[str, int], set[pytest.Item]] = field(
        default_factory=lambda: defaultdict(set)
    )
    seconds: dict[pytest.Item, float] = field(default_factory=dict)
    catches: Counter[tuple[object, pytest.Item]] = field(default_factory=Counter)

    def tests_of(self, mutant: Mutant) -> list[pytest.Item]:
        """Return the tests that run the changed lines, likeliest to fail first."""
        code = mutant.function.__code__
        file = code.co_filename
        tests = set().union(*(self.reach[file, line] for line in mutant.lines))
        return sorted(
            tests or self.reach[file, code.co_firstlineno],
            key=lambda test: (
                -self.catches[mutant.function, test],
                not test.path.name.startswith(f"test_{Path(file).stem}"),
                self.seconds[test],
            ),
        )


class Trial:
    """A forked process that runs the tests that reach a mutant, or all without one."""

    def __init__(self, baseline: Baseline, mutant: Mutant | None) -> None:
        self.baseline, self.mutant = baseline, mutant
        self.tests = baseline.tests_of(mutant) if mutant else list(baseline.seconds)
        self.directory = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        self.progress = mmap.mmap(-1, 4)  # the index of the test that is running
        self.pid = os.fork()
        if not self.pid:
            code = BROKEN
            try:
                code = self._run()
            finally:
                os._exit(code)

    def _run(self) -> int:
        # A mutant may overwrite or delete a relative path, so leave the checkout.
        os.chdir(self.directory.name)
        _discard_output()
        if self.mutant:
            self.mutant.plant()
        # pytest lists this directory for each tmp_path, so do not let it grow.
        config = next(iter(self.baseline.seconds)).config
        config._tmp_path_factory._basetemp = Path.cwd()
        for index, test in enumerate(self.tests):
            self.progress[:] = index.to_bytes(4)
            if not _passes(test, self.baseline.seconds[test]):
                return CAUGHT
        return SURVIVED

    def finish(self, status: int) -> bool:
        """Clean up after the process, and return whether all of its tests passed."""
        self.directory.cleanup()
        code = os.waitstatus_to_exitcode(status)
        if code not in (SURVIVED, CAUGHT, -signal.SIGPROF, -signal.SIGALRM):
            pytest.exit(f"the tests could not be run with {self.mutant}")
        if code != SURVIVED and self.mutant:
            test = self.tests[int.from_bytes(self.progress)]
            self.baseline.catches[self.mutant.function, test] += 1
        return code == SURVIVED


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--area", required=True)
    parser.addoption("--only", default="")
    parser.addoption("--again", action="store_true")


def pytest_configure(config: pytest.Config) -> None:
    config.args = Area.load(config.option.area).tests
    config.option.markexpr = "not hypothesis and not slow"


def pytest_runtestloop(session: pytest.Session) -> bool:
    config = session.config
    area = Area.load(config.option.area)
    baseline = _run_unchanged(session.items, area)
    if session.testsfailed:
        return True
    unchanged = Trial(baseline, None)
    if not unchanged.finish(os.waitpid(unchanged.pid, 0)[1]):
        pytest.exit("in a forked process, the tests fail even without a mutant")
    only = config.option.only
    mutants = [
        mutant
        for path, names in area.sources.items()
        if path.stem.startswith(only.partition(".")[0])
        for mutant in mutants_of(path, names)
        if mutant.name.startswith(only)
    ]
    cache_key = f"mutants/{config.option.area}"
    caught = set(config.cache.get(cache_key, []))
    due = [one for one in mutants if not (config.option.again and one.name in caught)]
    print(f"\n{len(due)} mutants to try", flush=True)
    survivors = [one.name for one in _survivors(baseline, due)]
    caught = caught.union(one.name for one in due).difference(survivors)
    config.cache.set(cache_key, sorted(caught))
    for complaint in complaints(len(mutants), survivors, area.explained, only):
        print(complaint)
        session.testsfailed += 1
    print(f"the tests catch {len(mutants) - len(survivors)} of {len(mutants)} mutants")
    return True


def _run_unchanged(tests: list[pytest.Item], area: Area) -> Baseline:
    files = {str(path.resolve()) for path in area.sources}
    baseline = Baseline()

    def note(code: CodeType, line: int) -> object:
        if code.co_filename not in files:
            return monitoring.DISABLE
        baseline.reach[code.co_filename, line].add(test)
        return None

    tool, events = monitoring.COVERAGE_ID, monitoring.events
    monitoring.use_tool_id(tool, "mutants")
    monitoring.register_callback(tool, events.LINE, note)
    monitoring.register_callback(
        tool, events.PY_START, lambda code, _: note(code, code.co_firstlineno)
    )
    monitoring.set_events(tool, events.LINE | events.PY_START)
    for test in tests:
        start = time.process_time()
        test.ihook.pytest_runtest_protocol(item=test, nextitem=None)
        baseline.seconds[test] = time.process_time() - start
    monitoring.free_tool_id(tool)
    return baseline


def _survivors(baseline: Baseline, mutants: Iterable[Mutant]) -> Iterator[Mutant]:
    waiting = iter(mutants)
    running: dict[int, Trial] = {}
    while True:
        for mutant in islice(waiting, os.process_cpu_count() - len(running)):
            trial = Trial(baseline, mutant)
            running[trial.pid] = trial
        if not running:
            return
        pid, status = os.wait()
        # A test of the baseline may have left a child process of its own.
        if (trial := running.pop(pid, None)) and trial.finish(status):
            yield trial.mutant


def _discard_output() -> None:
    null = os.open(os.devnull, os.O_WRONLY)
    for descriptor in (1, 2):
        os.dup2(null, descriptor)


def _passes(test: pytest.Function, usual_seconds: float) -> bool:
    """Run a test without pytest's reports, which take longer than the test itself.

    A fixture may run the mutant too, so its failure also counts.
    """
    signal.setitimer(signal.ITIMER_PROF, SLOWDOWN * usual_seconds + MARGIN_SECONDS)
    signal.alarm(BLOCKED_SECONDS)
    test._initrequest()
    try:
        test.session._setupstate.setup(test)
        test.runtest()
        test.session._setupstate.teardown_exact(None)
    except Exception, pytest.fail.Exception:
        return False
    return True
