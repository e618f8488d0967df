"""Each shell script passes ShellCheck and has 88 columns, unless it is in ``OLDER``."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SHELLCHECK = Path(sys.executable).parent / "shellcheck"
FOLDERS = ("bench", "dev", "etcdops", "files", "tests")
SCRIPTS = {
    str(path.relative_to(ROOT))
    for directory in FOLDERS
    for path in (ROOT / directory).rglob("*.sh")
}
# Written before this check. Take a script out of that list when you write it anew, and
# add none.
OLDER = set(Path(__file__).with_name("older_scripts.txt").read_text().split())


@pytest.mark.parametrize("script", sorted(SCRIPTS - OLDER))
def test_shellcheck_finds_nothing(script: str) -> None:
    # Hosts may have any POSIX shell. A script that starts by itself names its own.
    shell = [] if (ROOT / script).read_text().startswith("#!") else ["--shell=sh"]
    done = subprocess.run(
        [SHELLCHECK, "--norc", "--format=gcc", *shell, script],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("script", sorted(SCRIPTS - OLDER))
def test_no_line_has_more_than_88_columns(script: str) -> None:
    lines = (ROOT / script).read_text().splitlines()
    assert [line for line in lines if len(line) > 88] == []


def test_the_older_scripts_exist() -> None:
    """Otherwise a new script could get the name of one, and would not be checked."""
    assert OLDER <= SCRIPTS
