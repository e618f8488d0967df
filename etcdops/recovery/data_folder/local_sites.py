"""The etcd for a replay without config.yaml: the user's own, or an official release."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from etcdops.config.settings import ReleaseSection
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.releases import NEWEST, minor, parse_version, restore_tool
from etcdops.recovery.replay.sites import EtcdFailed, Site, Sites
from etcdops.remote.hosts.local_binaries import ENVIRONMENT, local_binaries
from etcdops.remote.hosts.release_archives import ReleaseArchives


@dataclass
class LocalSites(Sites):
    """``program``: what --etcd names; it then serves for every release. ``way_out``:
    what to do if no release can be downloaded."""

    program: str | None = None
    way_out: str = "name such an etcd with --etcd=PROGRAM"

    def find(self, version: str) -> Site:
        if version not in self._sites:
            is_given = self.program is not None
            site = self._given_for(version) if is_given else self._official(version)
            self._sites[version] = site
        return self._sites[version]

    def _official(self, version: str) -> Site:
        needed = f"etcd {minor(version)} has written this data"
        hint = self.way_out
        if minor(version) not in NEWEST:
            raise EtcdFailed(f"{needed}, and etcdops knows no such release", hint=hint)
        cache = self.run.cache
        with self.run.ui.transfer("download") as progress:
            archives = ReleaseArchives(ReleaseSection(), Path, cache, progress)
            try:
                folder = local_binaries(cache, version, archives.obtain)
            except OpsError as error:
                message = f"{needed}, and cannot be downloaded: {error.message}"
                raise EtcdFailed(message, hint=hint) from None
        if not folder:
            raise EtcdFailed(
                f"{needed}, and does not run on this machine",
                hint="copy the data to a Linux with glibc on x86_64 or aarch64",
            )
        return Site(version, str(folder), str(self.work))

    def _given_for(self, version: str) -> Site:
        site = self._given
        what = f"--etcd is {site.version}, but {minor(version)} has written this data"
        if parse_version(site.version) < parse_version(minor(version)):
            raise UsageError(what, hint="name that release, or leave out --etcd")
        if minor(site.version) != minor(version):
            self.run.ui.warn(f"{what}; an older etcd may not start with the result")
        return site

    @cached_property
    def _given(self) -> Site:
        """The replay needs a folder with `etcd`, and with the tool that restores."""
        word = os.path.expanduser(self.program or "")  # noqa: PTH111 - keeps a ./
        program = shutil.which(Path(word, "etcd") if Path(word).is_dir() else word)
        version = _version_of(program) if program else ""
        if not program or not version:
            raise UsageError(
                f"--etcd={self.program} is no etcd that runs here",
                hint="name the program itself, such as /usr/local/bin/etcd",
            )
        etcd = Path(program).absolute()
        name = restore_tool(version)
        folders = [str(etcd.parent), str(etcd.resolve().parent), *os.get_exec_path()]
        tool = shutil.which(name, path=os.pathsep.join(folders))
        if not tool:
            raise UsageError(
                f"{name} is neither beside {etcd} nor in the PATH",
                hint="put that of the same release there, or leave out --etcd",
            )
        folder = self.work / "programs"
        folder.mkdir()
        (folder / "etcd").symlink_to(etcd)
        (folder / name).symlink_to(Path(tool).absolute())
        return Site(version, str(folder), str(self.work))


def _version_of(program: str) -> str:
    """'' if it is no etcd."""
    with suppress(OSError, subprocess.SubprocessError):
        said = subprocess.run(
            [program, "--version"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=ENVIRONMENT,
            timeout=60,
            check=True,
        )
        if version := re.search(rb"^etcd Version: (\d+\.\d+\.\d+)", said.stdout, re.M):
            return version[1].decode()
    return ""
