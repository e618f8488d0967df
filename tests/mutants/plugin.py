"""Makes pytest run the quick tests against each mutant, for dev.mutants.

`mutmut run` lets pytest collect the tests anew for each mutant, which takes far longer
than these tests do. Here pytest collects once, and forks for each mutant.
"""

from __future__ import annotations

import os
import signal
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from tests.mutants.area import Area
from tests.mutants.mutant import Mutant, mutants_of
from tests.mutants.verdict import complaints

LONGEST = 5  # seconds of the processor; then a mutant counts as an endless loop
SURVIVED, BROKEN, CAUGHT = range(3)  # exit codes of a forked process

# The tests that run each line of a file. A function's first line stands for its calls.
Reach = dict[tuple[str, int], dict[pytest.Item, None]]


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
    reach = _run_unchanged(session.items, area)
    if session.testsfailed:
        return True
    if not _pass_in_fork(session.items):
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
    survivors = [one.name for one in due if _pass_in_fork(_tests_of(one, reach), one)]
    caught = caught.union(one.name for one in due).difference(survivors)
    config.cache.set(cache_key, sorted(caught))
    for complaint in complaints(len(mutants), survivors, area.explained, only):
        print(complaint)
        session.testsfailed += 1
    print(f"the tests catch {len(mutants) - len(survivors)} of {len(mutants)} mutants")
    return True


def _run_unchanged(tests: list[pytest.Item], area: Area) -> Reach:
    files = {str(path.resolve()) for path in area.sources}
    reach: Reach = defaultdict(dict)

    def trace(frame, *_):
        if frame.f_code.co_filename not in files:
            return None
        reach[frame.f_code.co_filename, frame.f_lineno][test] = None
        return trace

    for test in tests:
        sys.settrace(trace)
        test.ihook.pytest_runtest_protocol(item=test, nextitem=None)
        sys.settrace(None)
    return reach


def _tests_of(mutant: Mutant, reach: Reach) -> list[pytest.Item]:
    """Those that run the changed line. The module's own tests come first."""
    code = mutant.function.__code__
    file = code.co_filename
    tests = reach[file, mutant.line] or reach[file, code.co_firstlineno]
    return sorted(tests, key=lambda test: test.path.name != f"test_{Path(file).name}")


def _pass_in_fork(tests: list[pytest.Item], mutant: Mutant | None = None) -> bool:
    child = os.fork()
    if not child:
        code = BROKEN
        try:
            signal.setitimer(signal.ITIMER_PROF, LONGEST)
            if mutant:
                mutant.plant()
            code = SURVIVED if all(map(_passes, tests)) else CAUGHT
        finally:
            os._exit(code)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if code not in (SURVIVED, CAUGHT, -signal.SIGPROF):
        pytest.exit(f"the tests could not be run with {mutant}")
    return code == SURVIVED


def _passes(test: pytest.Function) -> bool:
    """Without pytest's reports, which take longer than the test. An error of a fixture
    is raised, so that it cannot count as a catch."""
    test._initrequest()
    test.session._setupstate.setup(test)
    try:
        test.runtest()
    except (Exception, pytest.fail.Exception):
        return False
    test.session._setupstate.teardown_exact(None)
    return True
