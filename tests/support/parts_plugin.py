"""The pytest options --part and --rotation, which select slow tests, and --measure."""

import math
from collections import Counter

import pytest

from dev import parts
from dev.parts import Part
from dev.testing import SLOW_MARKS


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", help="one part of the slow tests, such as 2/8")
    parser.addoption(
        "--rotation", type=int, help="run one case of each test, chosen by this number"
    )
    parser.addoption(
        "--measure",
        action="store_true",
        help=f"write how long each test on real hosts takes into {parts.SECONDS_FILE.name}",
    )


def pytest_configure(config: pytest.Config) -> None:
    is_worker = hasattr(config, "workerinput")
    if config.option.measure and not is_worker:
        config.pluginmanager.register(Stopwatch())


def is_slow(item: pytest.Item) -> bool:
    return any(item.get_closest_marker(mark) for mark in SLOW_MARKS)


# Run first, so that -k does not change which tests are in a part.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> None:
    slow = (item.nodeid for item in items if is_slow(item))
    if config.option.part:
        chosen = set(Part.parse(config.option.part).tests(parts.seconds_of(slow)))
    elif config.option.rotation is not None:
        chosen = parts.one_case_each(slow, config.option.rotation)
    else:
        return
    others = [item for item in items if item.nodeid not in chosen]
    config.hook.pytest_deselected(items=others)
    items[:] = [item for item in items if item.nodeid in chosen]


class Stopwatch:
    """A plugin that records the durations of slow tests and tests on real hosts.

    A duration includes setup and teardown. Failed tests are not recorded.
    """

    def __init__(self) -> None:
        self.seconds: Counter[str] = Counter()
        self.failed: set[str] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if any(mark in report.keywords for mark in ("hosts", *SLOW_MARKS)):
            self.seconds[report.nodeid] += report.duration
        if report.failed:
            self.failed.add(report.nodeid)

    def pytest_sessionfinish(self) -> None:
        measured = {
            test: math.ceil(seconds)
            for test, seconds in self.seconds.items()
            if test not in self.failed
        }
        parts.write_seconds(parts.read_seconds() | measured)
