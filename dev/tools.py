"""dev.bench, dev.mutants, dev.lock and dev.format: each starts a program of a lock file
or of bench/."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from etcdops.errors import UsageError
from etcdops.paths import ROOT
from etcdops.tasks.doctor.dev_packages import DEV_LOCK, LOCKED, UV, call, install

if TYPE_CHECKING:
    from etcdops.remote.runs.run import Run

LOCK = ROOT / "requirements.lock"
EXTRAS_LOCK = ROOT / "requirements-extras.lock"
WITHOUT_AGE_LOCK = ROOT / "requirements-without-age.lock"
MUTANTS_LOCK = ROOT / "requirements-mutants.lock"
# The machines of users, as uv names them. Each must find a wheel of every package: few
# can compile one.
PLATFORMS = (
    "x86_64-apple-darwin",
    "aarch64-apple-darwin",
    "x86_64-manylinux_2_28",
    "aarch64-manylinux_2_28",
    "x86_64-unknown-linux-musl",
    "aarch64-unknown-linux-musl",
)


def bench(run: Run, what: str, rounds: int, size: int) -> None:
    """Run a program of bench/, which prints medians and ratios."""
    known = sorted(path.stem for path in (ROOT / "bench").glob("*.py"))
    if what not in known:
        raise UsageError(
            f"there is no measurement of '{what}'",
            hint=f"there are: {', '.join(known)}",
        )
    if size < 0 or (size and what != "backup"):
        raise UsageError("--size is a number of MiB, and only for --what=backup")
    words = [str(rounds), str(size)] if size else [str(rounds)]
    call([sys.executable, str(ROOT / "bench" / f"{what}.py"), *words], stdout=None)


def mutants(run: Run, only: str, again: bool) -> None:
    """Run the quick tests against each mutant: see tests/mutants/plugin.py."""
    install(run)
    call([*UV, "install", "--python", sys.executable, *LOCKED, str(MUTANTS_LOCK)])
    pytest = [sys.executable, "-m", "pytest", "-q", "-p", "tests.mutants.plugin"]
    call([*pytest, f"--only={only}", *(["--again"] if again else [])], stdout=None)


def lock(run: Run, upgrade: bool) -> None:
    """Write the lock files from pyproject.toml.

    Without ``upgrade``, versions that still fit stay.
    """
    install(run)
    compile_ = [
        *UV,
        "compile",
        "--quiet",
        "--universal",
        "--python-version",
        "3.11",
        "--generate-hashes",
    ]
    compile_ += [
        "--no-emit-index-url",
        "--no-header",
        *(["--upgrade"] if upgrade else []),
        "pyproject.toml",
    ]
    run.ui.step("Write the lock files")
    call([*compile_, "-o", LOCK.name])
    # With the constraints (-c), the tests use the same versions as a user.
    call([*compile_, "--all-extras", "-c", LOCK.name, "-o", EXTRAS_LOCK.name])
    call(
        [
            *compile_,
            "--all-extras",
            "--group",
            "dev",
            "-c",
            EXTRAS_LOCK.name,
            "-o",
            DEV_LOCK.name,
        ]
    )
    extras = ["--extra=s3", "--extra=verify", "--no-annotate"]
    call([*compile_, *extras, "-c", EXTRAS_LOCK.name, "-o", WITHOUT_AGE_LOCK.name])
    group = [*compile_[:-1], "--group=mutants"]  # without what the product needs
    call([*group, "--no-annotate", "-c", DEV_LOCK.name, "-o", MUTANTS_LOCK.name])
    run.ui.step(f"Look for wheels of {WITHOUT_AGE_LOCK.name}")
    wheels = [
        *UV,
        "compile",
        "--quiet",
        "--no-deps",
        "--only-binary=:all:",
        # It has no wheel for musl. Without a compiler, it installs as pure Python.
        "--no-binary=google-crc32c",
        "--python-version=3.11",
        WITHOUT_AGE_LOCK.name,
    ]
    for platform in PLATFORMS:
        call([*wheels, f"--python-platform={platform}", "-o", os.devnull])


def format_(run: Run) -> None:
    """Sort the imports, fix what ruff can fix, and format the code."""
    install(run)
    call([sys.executable, "-m", "ruff", "check", "--quiet", "--fix-only", "."])
    call([sys.executable, "-m", "ruff", "format", "."])
