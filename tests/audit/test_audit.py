"""Audit the dependencies that users install for known vulnerabilities."""

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from etcdops.paths import ROOT

LOCK = ROOT / "requirements/extras.lock"


@dataclass(frozen=True)
class Audit:
    """The vulnerable packages, and the packages for which no data was available."""

    vulnerable: list[str]
    unaudited: list[str]

    @classmethod
    def parse(cls, report: str) -> Audit:
        rows = json.loads(report)["dependencies"]
        return cls(
            vulnerable=[
                f"{row['name']} {row['version']}: {advisory['id']}"
                for row in rows
                for advisory in row.get("vulns", [])
            ],
            unaudited=[row["skip_reason"] for row in rows if "skip_reason" in row],
        )

    def check(self) -> None:
        """Fail on a vulnerability, and skip rather than pass if data is missing."""
        assert self.vulnerable == []
        if self.unaudited:
            pytest.skip(f"pip-audit has no vulnerability data: {self.unaudited[0]}")


def audit(requirements: Path) -> Audit:
    options = ["--disable-pip", "--require-hashes", "--format=json", "--timeout=10"]
    done = subprocess.run(
        [sys.executable, "-m", "pip_audit", *options, "-r", str(requirements)],
        capture_output=True,
        text=True,
        timeout=100,
    )
    if not done.stdout:  # it could not reach the vulnerability service
        return Audit([], [done.stderr.strip().splitlines()[-1]])
    return Audit.parse(done.stdout)


CLEAN = {"name": "a", "version": "1", "vulns": []}
UNKNOWN = {"name": "b", "skip_reason": "Dependency not found"}
VULNERABLE = {"name": "c", "version": "1", "vulns": [{"id": "PYSEC-1"}]}


@pytest.mark.parametrize(
    ("rows", "outcome", "message"),
    [
        ([CLEAN, UNKNOWN], pytest.skip.Exception, "Dependency not found"),
        ([UNKNOWN, VULNERABLE], AssertionError, "c 1: PYSEC-1"),
    ],
    ids=["missing data", "vulnerability"],
)
def test_incomplete_or_bad_audit_does_not_pass(rows, outcome, message) -> None:
    with pytest.raises(outcome, match=message):
        Audit.parse(json.dumps({"dependencies": rows})).check()


def test_no_dependency_has_a_known_vulnerability(tmp_path: Path) -> None:
    # Try one package first: without data, the full audit would only waste time.
    first = tmp_path / "first.lock"
    first.write_text(LOCK.read_text().split("    # via", 1)[0])
    audit(first).check()
    audit(LOCK).check()
