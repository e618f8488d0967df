"""Mark the tests in exhaustive.txt, and provide the options --quick and --cpu-times."""

import os
import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev.parts import file_of
from etcdops.paths import ROOT

LINES = (ROOT / "tests/exhaustive.txt").read_text().splitlines()
LISTED = {line.split()[1] for line in LINES if line and not line.startswith("#")}
LISTED_PATHS = {ROOT / entry for entry in LISTED}
SHOWN_TIMES = 100


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--quick", action="store_true", help="do not import the files in exhaustive.txt"
    )
    parser.addoption(
        "--cpu-times", action="store_true", help="list the costliest tests (needs -n0)"
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.option.cpu_times:
        config.pluginmanager.register(CpuTimes())


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if config.option.quick and collection_path in LISTED_PATHS:
        return True
    return None  # False would override --ignore


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Iterator[None]:
    """Have each worker import the files in a different order.

    In a fresh clone, they would otherwise all compile the same file at once, instead of
    reusing each other's bytecode. conftest.py sorts the tests afterward.
    """
    report = yield
    if collector.config.option.quick and isinstance(collector, pytest.Directory):
        seed = f"{os.environ.get('PYTEST_XDIST_WORKER')} {collector.nodeid}"
        random.Random(seed).shuffle(report.result)
    return report


def pytest_itemcollected(item: pytest.Item) -> None:
    if not LISTED.isdisjoint(file_and_function(item)):
        item.add_marker("exhaustive")


def file_and_function(item: pytest.Item) -> tuple[str, str]:
    return file_of(item.nodeid), item.nodeid.partition("[")[0]


def cpu_seconds() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


class CpuTimes:
    """A plugin that prints CPU times in the format of exhaustive.txt."""

    def __init__(self) -> None:
        self.seconds: Counter[str] = Counter()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Iterator[None]:
        before = cpu_seconds()
        result = yield
        for entry in file_and_function(item):
            self.seconds[entry] += cpu_seconds() - before
        return result

    def pytest_terminal_summary(
        self, terminalreporter: pytest.TerminalReporter
    ) -> None:
        for entry, seconds in self.seconds.most_common(SHOWN_TIMES):
            terminalreporter.line(f"{seconds:4.1f} {entry}")
