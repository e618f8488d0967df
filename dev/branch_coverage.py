"""inv test --coverage: measure which branches of etcdops/ the tests execute.

coverage.py starts in every Python process of .venv that has ``VARIABLE`` in its
environment. A process that is killed, or that runs a copy of etcdops, records nothing.

The tiers run separately, so their results add up in ``DIRECTORY``.
"""

import os
from pathlib import Path

from etcdops.paths import PACKAGE, ROOT

VARIABLE = "COVERAGE_PROCESS_START"
DIRECTORY = ROOT / ".coverage.d"
# The paths are absolute because the tests run tasks in other directories. With `source`
# instead of `include`, each process would search the package for unused files.
SETTINGS = """\
[run]
branch = true
parallel = true
data_file = {directory}/data
include = {package}/*
patch = _exit, execv
disable_warnings = no-data-collected
"""


def environment() -> dict[str, str]:
    """Return the variables that a test must pass on to have a subprocess measured."""
    return {VARIABLE: os.environ[VARIABLE]} if VARIABLE in os.environ else {}


def start() -> None:
    """Measure all subprocesses from now on."""
    DIRECTORY.mkdir(exist_ok=True)
    settings = DIRECTORY / "settings.ini"
    if settings.exists():
        _forget_modules_edited_since(settings.stat().st_mtime)
    settings.write_text(SETTINGS.format(directory=DIRECTORY, package=PACKAGE))
    os.environ[VARIABLE] = str(settings)


def _forget_modules_edited_since(last_start: float) -> None:
    """Delete the results whose line numbers may no longer match the code."""
    from coverage import CoverageData

    data = CoverageData(DIRECTORY / "data")
    data.read()
    edited = [
        name
        for name in data.measured_files()
        if not Path(name).exists() or Path(name).stat().st_mtime > last_start
    ]
    if edited:
        data.purge_files(edited)


def report() -> str:
    """Add the new results to the earlier ones, write a report and return a summary."""
    from coverage import Coverage

    coverage = Coverage(data_file=DIRECTORY / "data", config_file=False)
    coverage.load()
    coverage.combine()
    coverage.save()
    # List the modules, so that those that no test imports count as well.
    modules = [str(path) for path in PACKAGE.rglob("*.py")]
    percent = coverage.html_report(modules, directory=str(DIRECTORY / "html"))
    return (
        f"the tests executed {percent:.1f} % of the statements and branches:"
        f" {DIRECTORY}/html/index.html"
    )
