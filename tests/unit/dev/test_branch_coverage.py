"""inv test --coverage, measured on a package with one branch."""

import subprocess
import sys
from pathlib import Path

import pytest

from dev import branch_coverage

# Like a task with a lingering thread, this skips Python's exit handlers.
PROGRAM = "import os, choice; os._exit(0)"
MODULE = "import sys\nif sys.argv[1:]:\n    print()\n"


@pytest.mark.exhaustive
def test_runs_of_subprocesses_add_up_until_the_module_is_edited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(branch_coverage, "PACKAGE", tmp_path)
    monkeypatch.setattr(branch_coverage, "DIRECTORY", tmp_path / "results")
    monkeypatch.setenv(branch_coverage.VARIABLE, "")

    def measure(*words: str) -> str:
        branch_coverage.start()
        argv = [sys.executable, "-c", PROGRAM, *words]
        subprocess.run(
            argv, cwd=tmp_path, env=branch_coverage.environment(), check=True
        )
        return branch_coverage.report()

    (tmp_path / "choice.py").write_text(MODULE)
    assert " 80.0 %" in measure("yes")  # three statements, and one of two branches
    assert " 100.0 %" in measure()
    (tmp_path / "choice.py").write_text(f"{MODULE}# edited\n")
    assert " 60.0 %" in measure()
