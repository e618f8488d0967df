"""Find an etcd binary for a replay, without config.yaml.

In order of preference, use the one passed as --etcd, a cached release, one on the PATH,
or a fresh download.
"""

import os
import platform
import shutil
import tempfile
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path, PurePosixPath

from etcdops import local_files
from etcdops.atomic_file import create_private_dir, file_errors
from etcdops.config.settings import ReleaseSection
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd import releases
from etcdops.formats.etcd.releases import (
    LATEST_PATCHES,
    architecture,
    minor,
    parse_version,
)
from etcdops.paths import BINARIES
from etcdops.recovery.replay.etcd_locator import EtcdFailed, EtcdLocator, ReplaySite
from etcdops.recovery.store import unpack
from etcdops.remote.hosts.local_binaries import local_binaries, version_of
from etcdops.remote.hosts.release_archives import ReleaseArchives, sha256_of


@dataclass
class LocalEtcdLocator(EtcdLocator):
    """An ``EtcdLocator`` that uses only the control machine.

    Attributes:
        program: The value of --etcd. If given, it is used for every release.
        unavailable_hint: The hint to show if no suitable etcd is found, for tasks that
            have no --etcd flag.
        is_version_known: Whether the etcd version that wrote the data is known. If not,
            any release is accepted.
    """

    program: str | None = None
    unavailable_hint: str = ""
    is_version_known: bool = True

    def find(self, version: str) -> ReplaySite:
        if version not in self._sites:
            if self.program is not None:
                site = self._explicit_site(version)
            else:
                local = self._cached(version) or self._on_path(version)
                site = local or self._download(version)
            if not self.is_version_known and not self._sites:
                self.run.ui.warn(
                    f"{self._version_requirement(version)}, so etcd {site.version} is"
                    " used; if the cluster runs a different minor version, pass a"
                    " matching binary as --etcd"
                )
            self._sites[version] = self._sites[site.version] = site
        return self._sites[version]

    def _version_requirement(self, version: str) -> str:
        if not self.is_version_known:
            return "the version of etcd that wrote this data is unknown"
        return f"this data was written by etcd {minor(version)}"

    def _download_hint(self, version: str) -> str:
        if self.unavailable_hint:
            return self.unavailable_hint
        arch = architecture(platform.machine()) or "amd64"
        url = ReleaseSection().url.format(version=version, arch=arch)
        return (
            f"download {url} on any machine, copy it here, and pass it as --etcd=FILE"
        )

    def _cached(self, version: str) -> ReplaySite | None:
        directory = local_binaries(self.run.cache, version, lambda version, arch: None)
        return (
            ReplaySite(version, str(directory), str(self.work)) if directory else None
        )

    def _on_path(self, version: str) -> ReplaySite | None:
        """Find an etcd of the right minor version whose restore tool is also there."""
        for directory in os.get_exec_path():
            binary = shutil.which("etcd", path=directory)
            actual = version_of(binary) if binary else ""
            is_suitable = minor(actual) == minor(version) or not self.is_version_known
            if (
                binary
                and actual
                and is_suitable
                and (site := self._site(binary, actual))
            ):
                return site
        return None

    def _download(self, version: str) -> ReplaySite:
        requirement = (
            f"{self._version_requirement(version)}, and no suitable etcd is on the PATH"
        )
        if minor(version) not in LATEST_PATCHES:
            message = (
                f"{requirement}; etcdops does not know of a release of that version"
            )
            raise EtcdFailed(message, hint=self._download_hint(version))
        cache = self.run.cache
        with self.run.ui.transfer("download") as progress:
            archives = ReleaseArchives(ReleaseSection(), Path, cache, progress)
            try:
                directory = local_binaries(cache, version, archives.obtain)
            except OpsError as error:
                message = f"{requirement}; could not download it: {error.message}"
                raise EtcdFailed(message, hint=self._download_hint(version)) from None
        if not directory:
            raise EtcdFailed(
                f"{requirement}; the official release does not run on this machine",
                hint="copy the data to a Linux machine with glibc (x86_64 or aarch64)",
            )
        return ReplaySite(version, str(directory), str(self.work))

    def _explicit_site(self, version: str) -> ReplaySite:
        program, actual = self._explicit_binary
        if not actual:
            raise UsageError(
                f"--etcd={self.program} is neither an etcd binary that runs on this"
                " machine nor an archive that contains one",
                hint=self._download_hint(version),
            )
        what = f"--etcd is {actual}, but {self._version_requirement(version)}"
        if self.is_version_known and minor(actual) != minor(version):
            if parse_version(actual) < parse_version(version):
                raise UsageError(what, hint=self._download_hint(version))
            self.run.ui.warn(
                f"{what}; an older etcd may be unable to start from the result"
            )
        if site := self._sites.get(actual) or self._site(program, actual):
            return site
        raise UsageError(
            f"could not find {releases.restore_tool(actual)} next to {program} or on"
            " the PATH",
            hint=self._download_hint(actual),
        )

    @cached_property
    def _explicit_binary(self) -> tuple[str, str]:
        """The path and version of the etcd given as --etcd; '' for each if unknown."""
        argument = os.path.expanduser(self.program or "")  # noqa: PTH111 - keeps a ./
        path = Path(argument)
        if local_files.is_file(path) and unpack.is_compressed(path):
            path = self._unpack(path)
        program = (
            shutil.which(path / "etcd" if local_files.is_dir(path) else argument) or ""
        )
        return program, program and version_of(program)

    def _unpack(self, archive: Path) -> Path:
        """Extract the binaries into the cache, so the user can restore with them."""
        with file_errors(archive, "read"):
            directory = self.run.cache.absolute() / "programs" / sha256_of(archive)[:16]
        create_private_dir(directory)
        with file_errors(directory), tempfile.TemporaryDirectory(dir=directory) as new:

            def target_of(name: str, start: bytes) -> Path | None:
                target = Path(new, PurePosixPath(name).name)
                is_wanted = target.name in BINARIES and not local_files.exists(target)
                return target if is_wanted else None

            unpack.extract(archive, directory, target_of)
            for binary in Path(new).iterdir():
                binary.chmod(0o755)
                binary.replace(directory / binary.name)
        return directory

    def _site(self, binary: str, version: str) -> ReplaySite | None:
        """Symlink etcd and its restore tool into one directory.

        Return None if the restore tool cannot be found.
        """
        etcd = Path(binary).absolute()
        name = releases.restore_tool(version)
        directories = [
            str(etcd.parent),
            str(etcd.resolve().parent),
            *os.get_exec_path(),
        ]
        if not (tool := shutil.which(name, path=os.pathsep.join(directories))):
            return None
        directory = Path(tempfile.mkdtemp(prefix="programs-", dir=self.work))
        (directory / "etcd").symlink_to(etcd)
        (directory / name).symlink_to(Path(tool).absolute())
        return ReplaySite(version, str(directory), str(self.work))


def restore_tool_path(site: ReplaySite, work: Path) -> str:
    """Return the path of a site's restore tool that outlives the directory ``work``."""
    tool = Path(site.bin_dir, releases.restore_tool(site.version))
    return str(tool.readlink() if tool.is_relative_to(work) else tool)
