"""Split the slow tests into parts of similar duration, using measured run times.

Each part is run separately with `inv test --part=N/M`. A *bundle* is a group of tests
from one file that is assigned to a part as a unit.
"""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import groupby

from etcdops.errors import UsageError
from etcdops.paths import ROOT

# {"tests/lab/status/test_who.py::test_who_writes_most": 12}
SECONDS_FILE = ROOT / "tests" / "seconds.json"
# With this many parts, each takes less than ``MAX_PART_SECONDS``.
PARTS = 64
MAX_PART_SECONDS = 8 * 60
# --part=commit uses smaller parts, because CI has to run the other tiers too.
COMMIT_PARTS = 192
# Each worker has its own hosts, and a test on real hosts spends half its time waiting.
# Four workers would overload two cores, causing etcd election timeouts.
WORKERS = 3
# Tests in one file share their setup, so bundle them up to this total duration.
BUNDLE_SECONDS = 150
UNMEASURED_SECONDS = 30  # assumed for a test that is not in SECONDS_FILE
# The files that run the crash matrix, with kills and with power cuts.
CRASH_MATRIX = {"tests/chaos/test_crash.py", "tests/chaos/test_power_loss.py"}

Seconds = Mapping[str, int]


@dataclass(frozen=True)
class Part:
    """One part of the slow tests, such as 2/8."""

    number: int
    of: int

    @classmethod
    def parse(cls, text: str) -> Part:
        """Parse text such as 2/8; raise ``UsageError`` if it is invalid."""
        match = re.fullmatch(r"([0-9]{1,3})/([0-9]{1,3})", text)
        if not match or not 1 <= int(match[1]) <= int(match[2]):
            raise UsageError(
                f"there is no part '{text}'",
                hint=f"pass a part from 1/{PARTS} to {PARTS}/{PARTS}, or 'commit'",
            )
        return cls(int(match[1]), int(match[2]))

    def __str__(self) -> str:
        return f"{self.number}/{self.of}"

    def tests(self, seconds: Seconds) -> Seconds:
        """Return the subset of the tests that belongs to this part."""
        return pack(seconds, self.of)[self.number - 1]


def pack(seconds: Seconds, count: int) -> list[dict[str, int]]:
    """Distribute the tests over ``count`` parts, each bundle to the shortest part.

    The crash matrix is distributed first, so that its cases are spread evenly.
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
            if bundle and (is_full or file in CRASH_MATRIX):
                yield bundle
                bundle = {}
            bundle[test] = seconds[test]
        yield bundle


def _packing_order(bundle: Seconds) -> tuple[bool, int]:
    return file_of(next(iter(bundle))) not in CRASH_MATRIX, -_total_seconds(bundle)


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
    """Return the file of a pytest node ID, such as ``tests/lab/status/test_who.py``."""
    return test.partition("::")[0]


def by_file(seconds: Seconds) -> dict[str, int]:
    """Return the total duration of the tests in each file."""
    return {
        file: sum(seconds[test] for test in tests)
        for file, tests in groupby(sorted(seconds), key=file_of)
    }


def duration(seconds: Seconds) -> int:
    """Estimate the wall-clock time for the workers to run these tests.

    One worker runs all the tests of a file, and the longest files run first.
    """
    workers = [0] * WORKERS
    for length in sorted(by_file(seconds).values(), reverse=True):
        workers[workers.index(min(workers))] += length
    return max(workers)


def seconds_of(tests: Iterable[str]) -> dict[str, int]:
    """Return the expected duration of each of these slow tests."""
    measured = read_seconds()
    return {test: measured.get(test, UNMEASURED_SECONDS) for test in tests}


def read_seconds() -> dict[str, int]:
    """Return the measured durations of the slow tests and the tests on real hosts."""
    seconds: dict[str, int] = json.loads(SECONDS_FILE.read_text())
    return seconds


def write_seconds(seconds: Seconds) -> None:
    """Overwrite ``SECONDS_FILE``, with one test per line."""
    SECONDS_FILE.write_text(json.dumps(seconds, indent=0, sort_keys=True) + "\n")
