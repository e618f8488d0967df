"""Find an etcd release for a replay, and a machine that can run it.

The combination is called a *site*. The control machine is preferred, and the cluster's
hosts are the fallback.
"""

from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from etcdops import host_scripts
from etcdops.errors import OpsError, Reason
from etcdops.formats.etcd.releases import (
    Archive,
    architecture,
    archive_root_dir,
    is_newer_minor,
    minor,
    parse_version,
    unsupported_release_reason,
)
from etcdops.host_results import HostResults
from etcdops.remote.hosts.local_binaries import local_binaries
from etcdops.remote.hosts.release_archives import ReleaseArchives
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

RELEASE_SOURCE_HINT = "set release.url or release.archive"


class EtcdFailed(OpsError):
    """A failure of the temporary etcd, which does not imply that the data is bad."""


class EtcdCrashed(EtcdFailed):
    """A panic of the temporary etcd, typically on data that it cannot interpret."""


@dataclass(frozen=True)
class ReplaySite:
    """An etcd release, and the place where it will run.

    Attributes:
        bin_dir: The directory that contains the binaries.
        directory: The working directory for the temporary etcd's data.
        host: The host to run on, or None for the control machine.
        archive: A release archive that must first be uploaded to the host, if any.
    """

    version: str
    bin_dir: str
    directory: str
    host: Host | None = None
    archive: Path | None = None

    @property
    def machine(self) -> str:
        return self.host.name if self.host else "this machine"

    def __str__(self) -> str:
        return f"etcd {self.version} on {self.machine}"


@dataclass
class EtcdLocator:
    """A cached lookup of replay sites. ``work`` is the run's private directory."""

    run: Run
    work: Path
    _sites: dict[str, ReplaySite] = field(default_factory=dict)
    _archives: dict[tuple[str, str], Archive | None] = field(default_factory=dict)
    _errors: list[OpsError] = field(default_factory=list)

    def find(self, version: str) -> ReplaySite:
        """Return a site for ``version``, or warn and use the closest available one."""
        if version not in self._sites:
            site = self._exact(version)
            is_fallback = site and site.host and self._errors
            # A new host would need only the configured release from this machine.
            if is_fallback and version == self.run.config.cluster.version:
                error = self._errors[-1]
                self._warn(
                    f"using {site}, because that release is not available on this"
                    f" machine: {error}"
                )
            self._sites[version] = site or self._nearest(version)
        return self._sites[version]

    def _warn(self, warning: str) -> None:
        self.run.warn_and_continue(warning, Reason(warning, RELEASE_SOURCE_HINT))

    def _exact(self, version: str) -> ReplaySite | None:
        return self._find_local(version) or self._find_on_host(version)

    def _nearest(self, wanted: str) -> ReplaySite:
        versions = {self.run.config.cluster.version, *self._installed}
        errors = [*self._errors[-1:], *self._hosts.errors.values()]
        why = str(errors[0]) if errors else "no host has a suitable working directory"
        unknown = unsupported_release_reason(wanted)
        if unknown:  # older minor versions cannot read data written by ``wanted``
            versions = {
                candidate
                for candidate in versions
                if not is_newer_minor(wanted, candidate)
            }
        for version in sorted(
            versions, key=lambda other: release_distance(wanted, other)
        ):
            if site := self._exact(version):
                self._warn(
                    f"using etcd {version} instead of {wanted}, which is not available:"
                    f" {why}"
                )
                return site
        if unknown:
            raise EtcdFailed(unknown.message, hint=unknown.hint)
        raise EtcdFailed(
            f"etcd {wanted} is needed, but could not be run on this machine or on any"
            f" host: {why}",
            hint=(
                f"{RELEASE_SOURCE_HINT}; if this machine does not run Linux, find out"
                " why no host can be used: `inv check`"
            ),
        )

    def _find_local(self, version: str) -> ReplaySite | None:
        try:
            directory = local_binaries(self.run.cache, version, self._archive)
        except OpsError as error:
            self._errors.append(error)
            return None
        return (
            ReplaySite(version, str(directory), str(self.work.absolute()))
            if directory
            else None
        )

    def _find_on_host(self, version: str) -> ReplaySite | None:
        """Pick a host on which to run ``version``.

        Prefer hosts that have the release installed, then those with the most memory.
        """

        def rank(name: str) -> tuple[bool, int]:
            report = self._hosts[name]
            return version in dict(report.of_kind("release")), int(report["memory"])

        for name in sorted(self._hosts, key=rank, reverse=True):
            report = self._hosts[name]
            free = {
                directory: int(size) for directory, size in report.of_kind("folder")
            }
            if not free:
                continue
            # Compare whole GiB, so that the first of several directories on the same
            # disk wins.
            directory = max(free, key=lambda directory: free[directory] >> 30)
            host = self.run.fleet[name]
            if installed := dict(report.of_kind("release")).get(version):
                return ReplaySite(version, installed, directory, host)
            arch = architecture(report["machine"])
            if arch and (archive := self._archive(version, arch)):
                unpacked = f"./{archive_root_dir(version, arch)}"
                return ReplaySite(version, unpacked, directory, host, archive.path)
        return None

    @cached_property
    def _hosts(self) -> HostResults[Report]:
        return self.run.fleet.try_all(
            lambda host: Report(host.run(host_scripts.REPLAY_SITE).stdout)
        )

    @property
    def _installed(self) -> set[str]:
        """The releases that are installed on any host."""
        return {
            version
            for report in self._hosts.values()
            for version, _ in report.of_kind("release")
        }

    def _archive(self, version: str, arch: str) -> Archive | None:
        if (version, arch) in self._archives:
            return self._archives[version, arch]
        run = self.run
        settings = run.config.release
        # release.sha256 applies only to the configured version.
        if version != run.config.cluster.version:
            settings = settings.model_copy(update={"sha256": ""})
        archive = None
        with run.ui.transfer("download") as progress:
            source = ReleaseArchives(settings, run.config.resolve, run.cache, progress)
            try:
                archive = source.obtain(version, arch)
            except OpsError as error:
                self._errors.append(error)
        self._archives[version, arch] = archive
        return archive


class ClusterEtcdLocator(EtcdLocator):
    """A locator that prefers a patch release that the cluster runs or has run.

    A data directory records only the minor version of the etcd that wrote it.
    """

    def find(self, version: str) -> ReplaySite:
        own = self.run.config.cluster.version
        if minor(own) == minor(version):
            return super().find(own)
        if version not in self._sites:
            earlier = [
                other for other in self._installed if minor(other) == minor(version)
            ]
            if site := earlier and self._exact(max(earlier, key=parse_version)):
                self._sites[version] = site
        return super().find(version)


def release_distance(wanted: str, other: str) -> tuple[bool, int, int]:
    """Return a sort key for how well ``other`` can substitute for ``wanted``.

    Older minor versions sort last, because they may be unable to read the data.
    """
    _, wanted_minor, wanted_patch = parse_version(wanted)
    _, other_minor, other_patch = parse_version(other)
    distance = other_minor - wanted_minor
    return distance < 0, abs(distance), abs(other_patch - wanted_patch)
