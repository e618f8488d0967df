"""The pinned conda-forge packages of the bundled Python.

Each processor architecture has a lock file in conda's explicit format: one URL per
line, with the SHA-256 of the package after a ``#``.
"""

import asyncio
import tempfile
from pathlib import Path

from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError

PYTHON = "3.15"
GLIBC = "2.28"  # the version in RHEL 8
# The conda platform for each value of `uname -m`.
PLATFORMS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
# Python's other dependencies are needed only by modules that the tree omits.
PACKAGES = (
    "bzip2",
    "icu",
    "libexpat",
    "libffi",
    "liblzma",
    "libmpdec",
    "libsqlite",
    "libzlib",
    "openssl",
    "python",
)
# ICU is huge, so it is accepted only where every suitable build of SQLite needs it.
WITH_ICU = ("aarch64",)
CHANNEL = "https://conda.anaconda.org/conda-forge"


def lock_path(machine: str) -> Path:
    return Path(__file__).with_name(f"python-{machine}.lock")


def newest_locks() -> list[NewFile]:
    """Return the lock files for the newest patch release of ``PYTHON``."""
    return [
        NewFile(lock_path(machine), asyncio.run(_solve(machine)).encode(), 0o644)
        for machine in PLATFORMS
    ]


def download(machine: str, directory: Path) -> list[Path]:
    """Extract each locked package below ``directory``, and return their directories."""
    _, *lines = lock_path(machine).read_text().splitlines()
    return [asyncio.run(_download(line, directory)) for line in lines]


async def _solve(machine: str) -> str:
    import rattler
    from rattler.exceptions import GatewayError, SolverError

    platform = PLATFORMS[machine]
    system = [
        rattler.GenericVirtualPackage(
            rattler.PackageName(name),
            rattler.Version(version),
            rattler.BuildString("0"),
        )
        for name, version in {"__glibc": GLIBC, "__unix": "0"}.items()
    ]
    with tempfile.TemporaryDirectory() as cache:
        try:
            records = await rattler.solve(
                [CHANNEL],
                [f"python={PYTHON}"],
                platforms=[rattler.Subdir(platform), rattler.Subdir("noarch")],
                virtual_packages=system,
                constraints=[] if machine in WITH_ICU else ["icu<0"],
                gateway=rattler.Gateway(cache_dir=Path(cache)),
            )
        except (GatewayError, SolverError) as error:
            raise OpsError(
                f"could not resolve Python {PYTHON} for {platform} on conda-forge, so"
                f" no lock file was changed: {error}"
            ) from None
    lines = [
        f"{CHANNEL}/{record.subdir}/{record.file_name}#{(record.sha256 or b'').hex()}\n"
        for record in records
        if record.name.normalized in PACKAGES
    ]
    return "".join(["@EXPLICIT\n", *sorted(lines)])


async def _download(line: str, directory: Path) -> Path:
    import rattler
    from rattler.package_streaming import download_and_extract

    url, _, expected = line.partition("#")
    package = directory / url.rpartition("/")[2]
    try:
        sha256, _ = await download_and_extract(rattler.Client(), url, package)
    except Exception as error:  # rattler's errors have no common base class
        raise OpsError(f"could not download {url}: {error}") from None
    if sha256.hex() != expected:
        raise OpsError(f"{url} does not have the SHA-256 that the lock file records")
    return package
