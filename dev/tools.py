"""dev.bench, dev.mutants, dev.lock and dev.format, which wrap external tools."""

import os
import shutil
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import TYPE_CHECKING

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError, UsageError
from etcdops.paths import ROOT

from .bundle import python_lock
from .packages import (
    DEV_LOCK,
    LOCKED_INSTALL_FLAGS,
    UV,
    call,
    install,
)

if TYPE_CHECKING:
    from etcdops.remote.runs.run import Run

# These are relative to the checkout, because uv writes their paths into the locks.
LOCK = "requirements.lock"
EXTRAS_LOCK = "requirements/extras.lock"
WITHOUT_AGE_LOCK = "requirements/without-age.lock"  # pyrage has no wheel for musl
MUTANTS_LOCK = "requirements/mutants.lock"
VERIFY_LOCK = "requirements/verify.lock"
LOCKS = (LOCK, EXTRAS_LOCK, DEV_LOCK, WITHOUT_AGE_LOCK, MUTANTS_LOCK, VERIFY_LOCK)
# The supported platforms, in uv's notation. Each needs a wheel of every package,
# because few users can compile one.
PLATFORMS = (
    "x86_64-apple-darwin",
    "aarch64-apple-darwin",
    "x86_64-manylinux_2_28",
    "aarch64-manylinux_2_28",
    "x86_64-unknown-linux-musl",
    "aarch64-unknown-linux-musl",
)


def bench(run: Run, what: str, rounds: int, size: int) -> None:
    """Run one of the benchmarks in bench/."""
    known = sorted(path.stem for path in (ROOT / "bench").glob("*.py"))
    if what not in known:
        raise UsageError(
            f"there is no benchmark '{what}'",
            hint=f"benchmarks: {', '.join(known)}",
        )
    if size < 0 or (size and what not in ("backup", "routine")):
        raise UsageError(
            "--size must be a positive number of MiB, and needs --what=backup or"
            " --what=routine"
        )
    # Without a bytecode cache, every measured run would recompile its imports.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    arguments = [str(rounds), str(size)] if size else [str(rounds)]
    call([sys.executable, str(ROOT / "bench" / f"{what}.py"), *arguments], stdout=None)


def mutants(run: Run, area: str, only: str, again: bool) -> None:
    """Run the quick tests against each mutant; see tests/mutants/plugin.py."""
    areas = _mutation_areas(area, only)
    install(run)
    call(
        [
            *UV,
            "install",
            "--python",
            sys.executable,
            *LOCKED_INSTALL_FLAGS,
            MUTANTS_LOCK,
        ]
    )
    pytest = [sys.executable, "-m", "pytest", "-q", "-p", "tests.mutants.plugin"]
    options = [f"--only={only}", *(["--again"] if again else [])]
    failed = []
    for name in areas:
        run.ui.step(f"Test the mutants of the area {name}")
        try:
            call([*pytest, f"--area={name}", *options], stdout=None)
        except OpsError:
            failed.append(name)
    if failed:
        raise OpsError(
            f"the mutation tests failed for {', '.join(failed)}",
            hint="see their output above",
        )


def _mutation_areas(area: str, only: str) -> list[str]:
    """Return the areas that match ``area`` and have a module that matches ``only``."""
    files = sorted((ROOT / "tests" / "mutants" / "areas").glob("*.toml"))
    module = only.partition(".")[0]
    selected = [
        file.stem
        for file in files
        if area in ("", file.stem)
        and any(
            Path(source.partition("::")[0]).stem.startswith(module)
            for source in tomllib.loads(file.read_text())["sources"]
        )
    ]
    if not selected:
        raise UsageError(
            "no mutation-tested module matches --area and --only",
            hint=f"areas: {', '.join(file.stem for file in files)}",
        )
    return selected


def lock(run: Run, upgrade: bool) -> None:
    """Write the lock files from pyproject.toml, or leave all of them unchanged.

    Without ``upgrade``, locked versions are kept as long as they are allowed.
    """
    install(run)
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        (work / "requirements").mkdir()
        # uv takes the versions to keep from its output file.
        for name in ("pyproject.toml", *LOCKS):
            shutil.copy(ROOT / name, work / name)
        run.ui.step("Resolve the dependencies")
        _resolve(work, upgrade)
        run.ui.step(f"Look for wheels of {WITHOUT_AGE_LOCK}")
        _require_wheels(work)
        new = [
            NewFile(ROOT / name, (work / name).read_bytes(), 0o644) for name in LOCKS
        ]
    if upgrade and sys.platform == "linux":
        run.ui.step("Resolve the Python of the single-file executable")
        new += python_lock.newest_locks()
    elif upgrade:
        run.ui.warn(
            "the Python of the single-file executable is upgraded only on Linux"
        )
    changed = atomic_file.outdated(new)
    with atomic_file.locked(ROOT):
        atomic_file.write(changed)
    names = ", ".join(file.path.name for file in changed)
    run.ui.result(f"updated {names}" if changed else "the lock files are up to date")


def _resolve(work: Path, upgrade: bool) -> None:
    """Write the lock files in the directory ``work``."""
    compile_ = [
        *UV,
        "compile",
        f"--directory={work}",
        "--quiet",
        "--universal",
        "--python-version=3.15",
        "--generate-hashes",
        "--no-emit-index-url",
        "--no-header",
        *(["--upgrade"] if upgrade else []),
    ]
    product = [*compile_, "pyproject.toml"]
    call([*product, "-o", LOCK])
    # With the constraints (-c), the tests use the same versions as a user.
    call([*product, "--all-extras", "-c", LOCK, "-o", EXTRAS_LOCK])
    tools = ["--all-extras", "--group=dev"]
    call([*product, *tools, "-c", EXTRAS_LOCK, "-o", DEV_LOCK])
    extras = ["--extra=s3", "--extra=verify", "--no-annotate"]
    call([*product, *extras, "-c", EXTRAS_LOCK, "-o", WITHOUT_AGE_LOCK])
    mutants = ["--group=mutants", "--no-annotate"]
    call([*compile_, *mutants, "-c", DEV_LOCK, "-o", MUTANTS_LOCK])
    verify = ["--group=verify", "--no-annotate"]
    call([*compile_, *verify, "-c", EXTRAS_LOCK, "-o", VERIFY_LOCK])


def _require_wheels(work: Path) -> None:
    """Raise ``OpsError`` if a package locked in ``work`` is missing a wheel."""
    wheels = [
        *UV,
        "compile",
        f"--directory={work}",
        "--quiet",
        "--no-deps",
        "--only-binary=:all:",
        # This has no wheel for musl, but installs as pure Python without a compiler.
        "--no-binary=google-crc32c",
        "--python-version=3.15",
        WITHOUT_AGE_LOCK,
    ]
    for platform in PLATFORMS:
        try:
            call([*wheels, f"--python-platform={platform}", "-o", os.devnull])
        except OpsError:
            raise OpsError(
                f"could not find a wheel of every package for {platform}, so no lock"
                " file was changed",
                hint="in pyproject.toml, cap the package that uv names above, with a"
                " marker for that platform",
            ) from None


def format_(run: Run) -> None:
    """Sort the imports, fix what ruff can fix, and format the code."""
    install(run)
    call([sys.executable, "-m", "ruff", "check", "--quiet", "--fix-only", "."])
    call([sys.executable, "-m", "ruff", "format", "."])
