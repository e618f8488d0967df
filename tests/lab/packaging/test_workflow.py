"""The GitHub workflows are valid. No test can run them on GitHub."""

import subprocess
import sys
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from tests.support.services.conda import conda_programs

RELEASE = "1.7.12"


@pytest.mark.third_party
def test_actionlint_finds_nothing() -> None:
    programs = conda_programs(f"actionlint-{RELEASE}", f"actionlint=={RELEASE}")
    shellcheck = Path(sys.executable).with_name("shellcheck")
    workflows = ROOT / ".github/workflows"
    subprocess.run(
        [programs / "actionlint", f"-shellcheck={shellcheck}", *workflows.iterdir()],
        check=True,
        timeout=60,
    )
    assert " .ci/run\n" in (workflows / "ci.yml").read_text()
