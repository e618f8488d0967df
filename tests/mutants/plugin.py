"""A pytest plugin that runs an area's tests against each mutant, for dev.mutants.

`mutmut run` collects the tests again for each mutant, which takes far longer than
running them. This plugin collects once, and forks for each mutant.
"""

import os
import signal
import sys
import tempfile
import threading
import time
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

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
        seconds: The CPU time of each test, in the order in which they ran.
    """

    reach: dict[tuple[str, int], set[pytest.Item]] = field(
        default_factory=lambda: defaultdict(set)
    )
    seconds: dict[pytest.Item, float] = field(default_factory=dict)

    def tests_of(self, mutant: Mutant) -> list[pytest.Item]:
        """Return the tests that run the changed lines, those of its module first."""
        code = mutant.function.__code__
        file = code.co_filename
        tests = set().union(*(self.reach[file, line] for line in mutant.lines))
        tests = tests or self.reach[file, code.co_firstlineno]
        return sorted(
            (test for test in self.seconds if test in tests),
            key=lambda test: test.path.name != f"test_{Path(file).name}",
        )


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
    if not _pass_in_fork(baseline):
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
    survivors = [one.name for one in due if _pass_in_fork(baseline, one)]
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

    def trace(frame, *_):
        if frame.f_code.co_filename not in files:
            return None
        baseline.reach[frame.f_code.co_filename, frame.f_lineno].add(test)
        return trace

    threading.settrace(trace)  # the work for each host runs in a thread
    for test in tests:
        start = time.process_time()
        sys.settrace(trace)
        test.ihook.pytest_runtest_protocol(item=test, nextitem=None)
        sys.settrace(None)
        baseline.seconds[test] = time.process_time() - start
    threading.settrace(None)
    return baseline


def _pass_in_fork(baseline: Baseline, mutant: Mutant | None = None) -> bool:
    """Return whether the tests that reach ``mutant`` pass, or all tests without one."""
    tests = baseline.tests_of(mutant) if mutant else list(baseline.seconds)
    # A mutant may overwrite or delete a relative path, so keep it out of the checkout.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        child = os.fork()
        if not child:
            code = BROKEN
            try:
                os.chdir(directory)
                _discard_output()
                if mutant:
                    mutant.plant()
                passed = all(_passes(test, baseline.seconds[test]) for test in tests)
                code = SURVIVED if passed else CAUGHT
            finally:
                os._exit(code)
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if code not in (SURVIVED, CAUGHT, -signal.SIGPROF, -signal.SIGALRM):
        pytest.exit(f"the tests could not be run with {mutant}")
    return code == SURVIVED


def _discard_output() -> None:
    null = os.open(os.devnull, os.O_WRONLY)
    for descriptor in (1, 2):
        os.dup2(null, descriptor)


def _passes(test: pytest.Function, usual_seconds: float) -> bool:
    """Run a test without pytest's reports, which take longer than the test itself.

    An error in a fixture propagates, so that it does not count as a catch.
    """
    signal.setitimer(signal.ITIMER_PROF, SLOWDOWN * usual_seconds + MARGIN_SECONDS)
    signal.alarm(BLOCKED_SECONDS)
    test._initrequest()
    test.session._setupstate.setup(test)
    try:
        test.runtest()
    except Exception, pytest.fail.Exception:
        return False
    test.session._setupstate.teardown_exact(None)
    return True
