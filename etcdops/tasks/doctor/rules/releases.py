"""Rules for the etcd releases that the members run."""

from collections.abc import Iterator

from etcdops import paths
from etcdops.formats.etcd import cluster_health
from etcdops.formats.etcd.known_bugs import (
    END_OF_LIFE,
    data_loss_bug,
    first_release_without,
    known_bugs,
    minor_bugs,
)
from etcdops.formats.etcd.releases import architecture, minor, parse_version
from etcdops.formats.etcd.runtime import KubeadmPods
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.resources import Release
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, findings


def version(cluster: Inspection) -> FindingsAndSummary:
    """Check that all members run the same release, and that it is the installed one.

    Also report an unfinished upgrade or downgrade.
    """
    running = cluster.versions
    for name, running_version in running.items():
        fact = cluster.hosts[name]
        for changed in preflight.release.changed_since_adopt(fact):
            yield Finding("warning", changed.message, name, "`inv adopt`")
        current = fact.paths.get(paths.CURRENT)
        if current and current.target != running_version:
            hint = (
                "`inv deploy`"
                if current.target in fact.overwritten
                else "`inv restart`"
            )
            yield Finding(
                "warning",
                f"runs etcd {running_version}, but {current.target} is installed",
                name,
                hint,
            )
    if upgrade := cluster_health.unfinished_upgrade(cluster.views):
        yield from findings([upgrade], level="warning")
    if downgrade := cluster_health.unfinished_downgrade(cluster.views):
        yield from findings([downgrade], level="warning")
    elif len(set(running.values())) > 1 and not any(
        cluster.hosts[name].overwritten for name in running
    ):
        shown = ", ".join(
            f"{name}: {running_version}" for name, running_version in running.items()
        )
        newest = max(running.values(), key=parse_version)
        yield Finding(
            "warning",
            f"the members run different releases ({shown})",
            hint=(
                f"to finish an interrupted upgrade: `inv upgrade --to={newest}`;"
                " otherwise: `inv deploy`"
            ),
        )
    if cluster.is_new:
        yield f"deploy will install {cluster.config.cluster.version}"
    elif running:
        yield f"{min(running.values(), key=parse_version)} is installed and running"


def release(cluster: Inspection) -> FindingsAndSummary:
    """Report known bugs in the running releases, or else in the configured one."""
    wanted = cluster.config.cluster
    running = set(cluster.versions.values())
    yield from findings(
        preflight.release.known_bad_release(cluster.config, cluster.hosts)
    )
    for etcd_version in sorted(running or {wanted.version}, key=parse_version):
        bugs = known_bugs(etcd_version, wanted.settings)
        less_serious = minor_bugs(etcd_version)
        if data_loss := data_loss_bug(etcd_version):
            bugs = ()
            less_serious = []
            if running:
                advice = f"to upgrade to the newest release of {minor(etcd_version)}"
                yield Finding(
                    "error",
                    data_loss,
                    hint=f"{advice}: `inv upgrade --to=RELEASE`",
                )
        all_bugs = [*bugs, *less_serious]
        fixed_in = first_release_without(all_bugs)
        task = "upgrade" if running else "config cluster.version"
        hint = (
            f"to get the fix, which newer releases also have: `inv {task} {fixed_in}`"
        )
        if manager := cluster.runtime.manager:
            hint = f"upgrade to {fixed_in} or newer with {manager}"
        if effects := "; it ".join(bug.what for bug in all_bugs):
            yield Finding(
                "warning" if bugs else "note",
                f"etcd {etcd_version} {effects}",
                hint=hint,
                brief=f"etcd {etcd_version} has known problems; {fixed_in} fixes them",
            )
        if ended := END_OF_LIFE.get(minor(etcd_version)):
            yield Finding(
                "note",
                ended,
                hint="to see the upgrade path: `inv upgrade --to=RELEASE --plan`",
            )
    yield from findings(cluster.release_errors)
    yield from _download_before_restore(cluster)
    yield "no known problems"


def _download_before_restore(cluster: Inspection) -> Iterator[Finding]:
    """Report kubeadm hosts that have the etcd binaries only inside the container."""
    release = cluster.config.release
    etcd_version = cluster.config.cluster.version
    for name, fact in cluster.hosts.items():
        wanted = Release(etcd_version, release.sha256_for(architecture(fact.machine)))
        is_pod = isinstance(fact.runtime, KubeadmPods)
        if is_pod and wanted.why(fact) and not release.archive:
            yield Finding(
                "note",
                f"a restore would first download etcd {etcd_version}",
                name,
                "to copy it out of the container: `inv adopt`; if the container has no"
                " etcdutl, download the release archive and set release.archive to its"
                " path",
            )
