"""Resuming a test run from its journal, with a real pytest and stand-in tests."""

import os
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from dev.journal import Result, append_result, read_results, verdicts
from etcdops.paths import ROOT

# $FAULT determines what happens to the second test.
TESTS = """
import os, pytest

@pytest.fixture(params="abc")
def fault(request):
    with open("started", "a") as file:
        file.write(request.param)
    fault = os.environ["FAULT"] if request.param == "b" else ""
    assert fault != "setup"
    yield fault
    assert fault != "teardown"

def test(fault):
    if fault == "kill":
        os.kill(os.getpid(), 9)
    if fault == "skip":
        pytest.skip()
    assert fault != "call"
"""


@dataclass
class Suite:
    directory: Path
    output: str = ""

    def run(self, *options: str, fault: str = "") -> tuple[int, str]:
        """Return pytest's exit code, and the names of the tests that started."""
        started = self.directory / "started"
        started.write_text("")
        plugins = ["-p", "xdist", "-p", "tests.support.journal_plugin"]
        argv = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", *plugins]
        done = subprocess.run(
            [*argv, "--journal=journal.tsv", *options],
            cwd=self.directory,
            env={**os.environ, "PYTHONPATH": str(ROOT), "FAULT": fault},
            stdout=subprocess.PIPE,
            text=True,
            timeout=100,
        )
        self.output = done.stdout
        return done.returncode, started.read_text()


@pytest.fixture
def suite(tmp_path: Path) -> Suite:
    (tmp_path / "test_it.py").write_text(TESTS)
    return Suite(tmp_path)


@pytest.mark.exhaustive
@pytest.mark.parametrize("workers", ["-n0", "-n1"])
def test_killed_run_resumes_until_every_test_has_passed(
    suite: Suite, workers: str
) -> None:
    assert suite.run(fault="kill") == (-signal.SIGKILL, "ab")
    assert suite.run(workers, fault="skip") == (0, "bc")
    assert suite.run(workers) == (0, "b")
    assert suite.run(workers) == (0, "")
    assert suite.run(workers, "-k", "typo") == (pytest.ExitCode.NO_TESTS_COLLECTED, "")


@pytest.mark.exhaustive
@pytest.mark.parametrize("phase", ["setup", "call", "teardown"])
def test_run_fails_if_a_failed_test_passes_when_resumed(
    suite: Suite, phase: str
) -> None:
    assert suite.run(fault=phase) == (1, "abc")
    log = (suite.directory / "journal.tsv.log").read_text()
    assert f"assert '{phase}' != '{phase}'" in log
    assert suite.run() == (1, "b")
    assert "FLAKY test_it.py::test[b]: failed on " in suite.output


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ("passed 1", "passed"),
        ("passed 1, failed 2", "failed"),
        ("failed 1, passed 1, passed 1", "flaky"),
        ("failed 1, passed 1, passed 2", "passed"),
    ],
)
def test_only_a_new_commit_clears_a_failure(history: str, verdict: str) -> None:
    results = [Result(*entry.split(), "a") for entry in history.split(",")]
    assert verdicts(results) == {"a": verdict}


def test_truncated_line_does_not_hide_the_next_result(tmp_path: Path) -> None:
    journal = tmp_path / "journal.tsv"
    journal.write_text("passed\t12")
    failure = Result("failed", "12ab", "a.py::test[x y]")
    append_result(journal, failure)
    assert read_results(journal) == [failure]
