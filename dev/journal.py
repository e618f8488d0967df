"""The journal of a test run, from which an interrupted run resumes.

Each line has an outcome, a commit and a test ID, separated by tabs. Passing on the same
commit does not cancel a failure, because a flaky test may have found a real race.
"""

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from etcdops.paths import ROOT

_LINE = re.compile(r"^(passed|failed)\t([0-9a-f]+)\t(.+)$", re.MULTILINE)


class Result(NamedTuple):
    outcome: str
    commit: str
    test: str


def current_commit() -> str:
    """Return the first eight digits of the commit ID, or '0' without git."""
    try:
        argv = ["git", "rev-parse", "HEAD"]
        digits = subprocess.check_output(argv, cwd=ROOT, stderr=subprocess.DEVNULL)
    except OSError, subprocess.CalledProcessError:
        return "0"
    return digits[:8].decode()


def read_results(journal: Path) -> list[Result]:
    return [Result(*fields) for fields in _LINE.findall(journal.read_text())]


def append_result(journal: Path, result: Result) -> None:
    # The newline comes first, in case a crash has truncated the previous line.
    with journal.open("a") as file:
        file.write("\n" + "\t".join(result))


def verdicts(results: Sequence[Result]) -> dict[str, str]:
    """Return whether each test has "passed" or "failed", or is "flaky"."""
    failures = {
        (commit, test) for outcome, commit, test in results if outcome == "failed"
    }
    by_test = {}
    for outcome, commit, test in results:
        is_flaky = outcome == "passed" and (commit, test) in failures
        by_test[test] = "flaky" if is_flaky else outcome
    return by_test
