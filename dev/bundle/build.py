"""dev.bundle: build the tree, check it, and write the executable and its SHA-256."""

import hashlib
import platform
import shutil
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError, UsageError
from etcdops.paths import ROOT

from ..packages import LOCKED_INSTALL_FLAGS, UV, call, install
from ..tools import EXTRAS_LOCK
from . import archive, interpreter, licenses, python_lock
from .elf import Linkage, elf_files
from .licenses import Component

if TYPE_CHECKING:
    from etcdops.remote.runs.run import Run

DIST = ROOT / "dist"
PAYLOAD = Path(__file__).with_name("payload")
SITE_PACKAGES = f"{interpreter.STDLIB}/site-packages"
MAX_SIZE = 70_000_000  # bytes, including ICU where it is needed
# boto3 ships a model for every AWS service. S3 and its credential providers need only
# these.
AWS_SERVICES = {"s3", "signin", "sso", "sso-oidc", "sts"}
IMPORT_EVERYTHING = """
import boto3, etcdops, importlib, pkgutil, pyrage, pytest, testinfra
for module in pkgutil.walk_packages(etcdops.__path__, "etcdops."):
    if ".verify." not in module.name:  # these connect to a cluster
        importlib.import_module(module.name)
"""


def build(run: Run, machine: str) -> None:
    """Write dist/etcdops-linux-MACHINE; an empty ``machine`` means this machine's."""
    machine = machine or platform.machine()
    _require_tools(machine)
    install(run)
    is_native = machine == platform.machine()
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        tree = work / "tree"
        run.ui.step(f"Download Python {python_lock.PYTHON} for {machine}")
        packages = python_lock.download(machine, work / machine)
        interpreter.assemble(packages, tree)
        call([_strip(machine), "--strip-unneeded", *map(str, elf_files(tree))])

        run.ui.step(f"Install etcdops and {EXTRAS_LOCK}")
        _install_packages(machine, tree, work)
        _add_own_files(tree, packages)
        _require_portable(tree)
        _compile(tree, tree if is_native else _native_tree(work))
        if is_native:
            call([str(tree / "bin/python"), "-IB", "-c", IMPORT_EVERYTHING])

        run.ui.step("Compress the files")
        executable = archive.with_launcher(archive.compress(tree), machine)
    path = DIST / f"etcdops-linux-{machine}"
    _write(path, executable)
    run.ui.result(f"wrote {path} ({len(executable) / 1e6:.1f} MB) and its SHA-256")


def _require_tools(machine: str) -> None:
    machines = " or ".join(python_lock.PLATFORMS)
    if sys.platform != "linux" or platform.machine() not in python_lock.PLATFORMS:
        raise UsageError(f"the executable can be built only on Linux, on {machines}")
    if machine not in python_lock.PLATFORMS:
        raise UsageError(f"cannot build for '{machine}'", hint=f"--arch is {machines}")
    for program in ("readelf", _strip(machine)):
        if not shutil.which(program):
            target = program.rpartition("-")[0].replace("_", "-")
            raise UsageError(
                f"the build needs {program}",
                hint=f"install the package binutils{target and '-'}{target}",
            )


def _strip(machine: str) -> str:
    """Return the strip command for ``machine``.

    Debug information makes up most of Python's size.
    """
    return "strip" if machine == platform.machine() else f"{machine}-linux-gnu-strip"


def _install_packages(machine: str, tree: Path, work: Path) -> None:
    site = tree / SITE_PACKAGES
    call([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(work)])
    manylinux = f"manylinux_{python_lock.GLIBC.replace('.', '_')}"
    (wheel,) = work.glob("*.whl")
    call(
        [
            *UV,
            "install",
            f"--target={site}",
            f"--python={sys.executable}",
            f"--python-version={python_lock.PYTHON}",
            f"--python-platform={machine}-{manylinux}",
            "--only-binary=:all:",
            "--link-mode=copy",
            *LOCKED_INSTALL_FLAGS,
            str(ROOT / EXTRAS_LOCK),
        ]
    )
    shutil.unpack_archive(wheel, site, "zip")
    # The scripts, and thus their hashes in RECORD, embed this machine's Python path.
    shutil.rmtree(site / "bin")
    for record in site.glob("*.dist-info/RECORD"):
        record.unlink()
    for service in [*site.glob("boto3/data/*/"), *site.glob("botocore/data/*/")]:
        if service.name not in AWS_SERVICES:
            shutil.rmtree(service)


def _add_own_files(tree: Path, packages: Sequence[Path]) -> None:
    site = tree / SITE_PACKAGES
    shutil.copy(PAYLOAD / "start.py", tree)
    shutil.copy(PAYLOAD / "unpack.py", tree)
    shutil.copy(PAYLOAD / "sitecustomize.py", site)
    (tree / "in-use").touch()  # locked by sitecustomize.py
    (site / "etcdops/BUNDLED").touch()  # see paths.IS_BUNDLED
    components = [
        *map(Component.from_conda, packages),
        *map(Component.from_wheel, site.glob("*.dist-info")),
    ]
    page = site / "etcdops/docs/licenses.md"
    page.write_text(licenses.render(components), encoding="utf-8")


def _require_portable(tree: Path) -> None:
    files = {str(path.relative_to(tree)): path for path in elf_files(tree)}
    problems = [
        problem
        for name, path in files.items()
        for problem in Linkage.read(path).problems(name, files)
    ]
    if problems:
        raise OpsError(f"the executable would not be portable: {'; '.join(problems)}")


def _native_tree(work: Path) -> Path:
    """Return a tree whose Python runs on this machine, for a cross build."""
    machine = platform.machine()
    interpreter.assemble(python_lock.download(machine, work / machine), work / "native")
    return work / "native"


def _compile(tree: Path, native_tree: Path) -> None:
    """Compile bytecode that stays valid regardless of the unpacked files' times."""
    python = [str(native_tree / "bin/python"), "-IB"]
    options = ["-q", "--invalidation-mode=unchecked-hash", "-s", str(tree)]
    call([*python, "-m", "compileall", *options, str(tree / "lib")])


def _write(path: Path, executable: bytes) -> None:
    if len(executable) > MAX_SIZE:
        raise OpsError(
            f"the executable is {len(executable)} bytes, but the limit is {MAX_SIZE}"
        )
    checksum = f"{hashlib.sha256(executable).hexdigest()}  {path.name}\n"
    path.parent.mkdir(exist_ok=True)
    with atomic_file.locked(path.parent):
        atomic_file.write(
            [
                NewFile(path, executable, 0o755),
                NewFile(path.with_suffix(".sha256"), checksum.encode(), 0o644),
            ]
        )
