"""Listing of the tests that pytest collects."""

import subprocess
import sys

from etcdops.paths import ROOT


def collect(*arguments: str) -> set[str]:
    """Return the IDs of the tests that pytest would run with these arguments."""
    options = ["--collect-only", "-q", "--assert=plain", "-p", "no:cacheprovider"]
    argv = [sys.executable, "-m", "pytest", *options, *arguments]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout
    return {line for line in done.stdout.splitlines() if line.startswith("tests/")}
