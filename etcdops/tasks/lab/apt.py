"""Download packages from other Debian releases.

A private apt configuration and separate package lists leave the system's apt untouched.
"""

import time
from collections.abc import Iterable
from pathlib import Path

from etcdops import local_files
from etcdops.atomic_file import file_lock
from etcdops.errors import OpsError
from etcdops.tasks.lab import debian
from etcdops.tasks.lab.cache import CACHE
from etcdops.tasks.lab.process import run

# These provide etcd 3.4.23, 3.5.16, and the version in the next Debian release.
SUITES = ("bookworm", "trixie", "testing")
DAY = 86400.0
UPDATE_TIMEOUT = 120.0

APT_DIR = CACHE / "apt"
_UPDATE_STAMP = "fresh"  # its mtime records the last update of the package lists

# This configuration disables the system's update hooks and pinning preferences.
_CONF = """\
#clear APT::Update;
#clear APT::Default-Release;
APT::Update::List-Cleanup "true";
Dir::State "{folder}";
Dir::State::lists "{folder}/lists";
Dir::State::status "{folder}/status";
Dir::Cache "{folder}";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Cache::archives "{folder}/archives";
Dir::Etc::sourcelist "/dev/null";
Dir::Etc::sourceparts "{folder}/sources";
Dir::Etc::preferences "/dev/null";
Dir::Etc::preferencesparts "{folder}/none";
Acquire::Languages "none";
Acquire::AllowReleaseInfoChange "true";
"""


def versions(package: str) -> list[str]:
    """Return the versions of ``package`` that are available in ``SUITES``.

    Raise ``OpsError`` if the package lists cannot be obtained, or if this machine runs
    neither Debian nor Ubuntu.
    """
    output = run(["apt-cache", f"--config-file={_ensure_conf()}", "madison", package])
    return [line.split("|")[1].strip() for line in output.splitlines()]


def fetch(packages: Iterable[str], folder: Path) -> None:
    """Download packages (``NAME=VERSION`` or ``NAME/SUITE``) into ``folder``."""
    try:
        download = ["apt-get", f"--config-file={_ensure_conf()}", "download", *packages]
        run(["env", f"--chdir={folder}", *download], seconds=300)
    except OpsError:
        # The package lists may be stale, so force an update next time.
        (APT_DIR / _UPDATE_STAMP).unlink(missing_ok=True)
        raise


def _ensure_conf() -> Path:
    """Return the path of our apt.conf, updating the package lists once a day."""
    APT_DIR.mkdir(parents=True, exist_ok=True)
    conf = APT_DIR / "apt.conf"
    stamp = APT_DIR / _UPDATE_STAMP
    with file_lock(
        APT_DIR / "lock",
        UPDATE_TIMEOUT,
        "another run has been updating the lab's package lists for"
        f" {UPDATE_TIMEOUT:.0f} s",
    ):
        if not local_files.exists(stamp) or time.time() - stamp.stat().st_mtime > DAY:
            _update(conf)
            stamp.touch()
    return conf


def _update(conf: Path) -> None:
    for name in ("lists/partial", "archives/partial", "sources"):
        (APT_DIR / name).mkdir(parents=True, exist_ok=True)
    (APT_DIR / "status").touch()
    (APT_DIR / "sources" / "lab.list").write_text(debian.sources(SUITES))
    conf.write_text(_CONF.format(folder=APT_DIR))
    try:
        run(["apt-get", f"--config-file={conf}", "update"], seconds=UPDATE_TIMEOUT)
    except OpsError:
        # Tolerate a partial failure, since a mirror may not carry every suite.
        if not any((APT_DIR / "lists").glob("*_Packages*")):
            raise
