"""find-wal-file.sh, which the archiver and restores use to open a member's WAL."""

import subprocess
from pathlib import Path

import pytest

from etcdops import host_scripts
from tests.support.host_script_sources import functions_of

pytestmark = pytest.mark.linux


@pytest.mark.parametrize("directory", ["wal", "old-wal"])
def test_requested_file_is_selected_after_looking_for_the_next(
    tmp_path: Path, directory: str
) -> None:
    """Only a file whose successor already existed is known to be complete."""
    names = [f"{sequence:016x}-{sequence * 100:016x}.wal" for sequence in (9, 10)]
    for each in ("wal", "old-wal"):
        (tmp_path / each).mkdir()
    requested = tmp_path / directory / names[0]
    requested.touch()
    (tmp_path / "wal" / names[1]).touch()
    script = f'{functions_of(host_scripts.SEND_WAL_FILE)}\nopen_file 9; echo "$file"'
    output = subprocess.check_output(
        ["sh", "-c", script], cwd=tmp_path / "wal", text=True, timeout=60
    )
    report, selected = output.splitlines()
    assert report == "goes_on\tyes"
    assert (tmp_path / "wal" / selected).samefile(requested)
