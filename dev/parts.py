"""The slow tests in parts of equal length, packed by the seconds that were measured."""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import groupby

from etcdops.errors import UsageError
from etcdops.paths import ROOT

# {"tests/lab/test_who.py::test_who_writes_most": 12}
SECONDS_FILE = ROOT / "tests" / "seconds.json"
# So many parts take less than ``MAX_PART_SECONDS`` seconds each.
PARTS = 18
MAX_PART_SECONDS = 12 * 60
# Three workers, each with its own hosts: with real hosts, a test waits half of the
# time. Four workers make two cores so busy that etcd misses its elections.
WORKERS = 3
# Tests of one file share their set-up, so they stay together for up to so many seconds.
BUNDLE_SECONDS = 150
UNMEASURED_SECONDS = 30  # for a test that is not in the file yet
CRASH_MATRIX = "tests/chaos/test_crash.py"

Seconds = Mapping[str, int]


@dataclass(frozen=True)
class Part:
    """One of several parts, such as 2/8."""

    number: int
    of: int

    @classmethod
    def parse(cls, text: str) -> Part:
        """``UsageError`` unless ``text`` is like 2/8."""
        match = re.fullmatch(r"([0-9]{1,2})/([0-9]{1,2})", text)
        if not match or not 1 <= int(match[1]) <= int(match[2]):
            raise UsageError(
                f"there is no part '{text}'",
                hint=f"name one from 1/{PARTS} to {PARTS}/{PARTS}, or 'commit'",
            )
        return cls(int(match[1]), int(match[2]))

    def __str__(self) -> str:
        return f"{self.number}/{self.of}"

    def tests(self, seconds: Seconds) -> Seconds:
        """Those of these tests that are in this part."""
        return pack(seconds, self.of)[self.number - 1]


def pack(seconds: Seconds, count: int) -> list[dict[str, int]]:
    """Deal the tests out to ``count`` parts, each bundle to the shortest part so far.

    The crash matrix comes first, so that every part has some of its kills.
    """
    parts: list[dict[str, int]] = [{} for _ in range(count)]
    for bundle in sorted(_bundles(seconds), key=_packing_order):
        min(parts, key=_total_seconds).update(bundle)
    return parts


def _bundles(seconds: Seconds) -> Iterator[Seconds]:
    for file, tests in groupby(sorted(seconds), key=file_of):
        bundle: dict[str, int] = {}
        for test in tests:
            is_full = _total_seconds(bundle) + seconds[test] > BUNDLE_SECONDS
            if bundle and (is_full or file == CRASH_MATRIX):
                yield bundle
                bundle = {}
            bundle[test] = seconds[test]
        yield bundle


def _packing_order(bundle: Seconds) -> tuple[bool, int]:
    return file_of(next(iter(bundle))) != CRASH_MATRIX, -_total_seconds(bundle)


def _total_seconds(seconds: Seconds) -> int:
    return sum(seconds.values())


def one_case_each(tests: Iterable[str], rotation: int) -> set[str]:
    """Select one parameter case of each test function.

    Consecutive values of ``rotation`` cycle through all cases of every function.
    """
    cases = defaultdict(list)
    for test in sorted(tests):
        cases[test.partition("[")[0]].append(test)
    return {names[rotation % len(names)] for names in cases.values()}


def file_of(test: str) -> str:
    """``tests/lab/test_who.py`` for ``tests/lab/test_who.py::test_who_writes_most``."""
    return test.partition("::")[0]


def by_file(seconds: Seconds) -> dict[str, int]:
    """How long the tests of each file take together."""
    return {
        file: sum(seconds[test] for test in tests)
        for file, tests in groupby(sorted(seconds), key=file_of)
    }


def duration(seconds: Seconds) -> int:
    """How long the workers need for these tests.

    One worker runs all tests of a file, and the longest files come first.
    """
    workers = [0] * WORKERS
    for length in sorted(by_file(seconds).values(), reverse=True):
        workers[workers.index(min(workers))] += length
    return max(workers)


def seconds_of(tests: Iterable[str]) -> dict[str, int]:
    """How long each of these slow tests takes."""
    measured = read_seconds()
    return {test: measured.get(test, UNMEASURED_SECONDS) for test in tests}


def read_seconds() -> dict[str, int]:
    """The seconds that were measured for slow tests, and for those on real hosts."""
    seconds: dict[str, int] = json.loads(SECONDS_FILE.read_text())
    return seconds


def write_seconds(seconds: Seconds) -> None:
    """Replace the file, with one test on a line."""
    SECONDS_FILE.write_text(json.dumps(seconds, indent=0, sort_keys=True) + "\n")
