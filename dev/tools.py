"""inv test, dev.bench, dev.lock and dev.format: each starts a program of
requirements-dev.lock or bench/."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, NoReturn

from etcdops.doctor.dev_packages import DEV_LOCK, UV, call, install
from etcdops.errors import UsageError
from etcdops.paths import ROOT

if TYPE_CHECKING:
    from etcdops.runs.run import Run

TESTS = ROOT / "tests"
LOCK = ROOT / "requirements.lock"
EXTRAS_LOCK = ROOT / "requirements-extras.lock"
# the tier with all of tests/chaos, and the tests in tests/lab that have this mark; it
# takes hours
CHAOS = "chaos"
# folders of tests/, the fastest first
TIERS = ("lint", "unit", "ssh", "stores", "cli", "lab", "infra", "vagrant")
BY_NAME = ("vagrant",)  # tiers that a whole run leaves out, because they take too long
# the part of ``CHAOS`` in a whole run: two minutes
WALK = ("tests/chaos/test_walk.py", "-m", f"not {CHAOS} or walk")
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
# Three workers, each with its own hosts: with real hosts, a test waits half of the
# time. Four workers make two cores so busy that etcd misses its elections. The tests of
# a file share hosts, so they stay on one worker, in our order.
WORKERS = (
    "--numprocesses=3",
    "--dist=loadfile",
    "--no-loadscope-reorder",
    "--durations=30",
    "--durations-min=20",
)


def test(run: Run, tier: str) -> NoReturn:
    """Run the tests, or those of one tier.

    This process becomes pytest. So its last line, its exit code and its handling of
    Ctrl-C are those of the task.
    """
    tiers = tiers_to_run(tier)
    install(run)
    words = ["pytest", *pytest_words(tiers, run.words)]
    run.ui.step(shlex.join(words))
    run.ui.line(
        "one tier alone: inv test --tier=NAME; words after -- are pytest's: inv test --"
        " -x -k backup"
    )
    os.chdir(ROOT)
    # or each of the many processes compiles all that it loads
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    os.execv(sys.executable, [sys.executable, "-m", *words])  # noqa: S606


def tiers_to_run(tier: str) -> list[str]:
    """The given tier, or else all tiers except ``BY_NAME``.

    ``UsageError`` if there is no such tier.
    """
    known = [name for name in TIERS if (TESTS / name).is_dir()]
    if tier and tier not in (*known, CHAOS):
        raise UsageError(
            f"there is no tier '{tier}'",
            hint=f"tiers, fast to slow: {', '.join((*known, CHAOS))}",
        )
    return [tier] if tier else [name for name in known if name not in BY_NAME]


def pytest_words(tiers: Sequence[str], words: Sequence[str]) -> list[str]:
    """The arguments for pytest: the folders of ``tiers``, unless ``words`` name tests,
    and then ``words``."""
    named = any(word.startswith(f"{TESTS.name}/") for word in words)
    if named:
        return ["-m", CHAOS, *words] if list(tiers) == [CHAOS] else list(words)
    if list(tiers) == [CHAOS]:
        return [
            f"{TESTS.name}/lab",
            f"{TESTS.name}/{CHAOS}",
            "-m",
            CHAOS,
            *WORKERS,
            *words,
        ]
    folders = [f"{TESTS.name}/{tier}" for tier in tiers]
    which = ("-m", f"not {CHAOS}") if list(tiers) == ["lab"] else WALK
    return [*folders, *((*which, *WORKERS) if "lab" in tiers else ()), *words]


def bench(run: Run, what: str, rounds: int) -> None:
    """Run a program of bench/, which prints medians and ratios."""
    known = sorted(path.stem for path in (ROOT / "bench").glob("*.py"))
    if what not in known:
        raise UsageError(
            f"there is no measurement of '{what}'",
            hint=f"there are: {', '.join(known)}",
        )
    call([sys.executable, str(ROOT / "bench" / f"{what}.py"), str(rounds)], stdout=None)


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
    run.ui.step(f"Lock {LOCK.name}, {EXTRAS_LOCK.name} and {DEV_LOCK.name}")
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
    run.ui.step(f"Look for wheels of {LOCK.name}")
    wheels = [
        *UV,
        "compile",
        "--quiet",
        "--no-deps",
        "--only-binary=:all:",
        "--python-version=3.11",
        LOCK.name,
    ]
    for platform in PLATFORMS:
        call([*wheels, f"--python-platform={platform}", "-o", os.devnull])


def format_(run: Run) -> None:
    """Sort the imports, fix what ruff can fix, and format the code."""
    install(run)
    call([sys.executable, "-m", "ruff", "check", "--quiet", "--fix-only", "."])
    call([sys.executable, "-m", "ruff", "format", "."])
