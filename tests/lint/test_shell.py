"""Shell scripts pass ShellCheck and fit in 88 columns, unless listed in ``OLDER``."""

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
# Scripts that predate this check. Remove a script from the list when you rewrite it,
# and never add one.
OLDER = set(Path(__file__).with_name("older_scripts.txt").read_text().split())


@pytest.mark.parametrize("script", sorted(SCRIPTS - OLDER))
def test_shellcheck_finds_nothing(script: str) -> None:
    # Hosts may have any POSIX shell. A standalone script specifies one in its shebang.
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
    assert [line for line in lines if len(line) > 88] == [], "wrap these lines"


def test_the_older_scripts_exist() -> None:
    """A stale entry would exempt a new script with the same name."""
    assert OLDER <= SCRIPTS, "remove the name from tests/lint/older_scripts.txt"
