"""List the scheduled backups on the hosts, and copy one to the control machine."""

import shlex
from functools import partial
from pathlib import Path

from etcdops import host_scripts
from etcdops.errors import HostError, HostsFailed, OpsError
from etcdops.formats.etcd_files.file_damage import report_damage_as
from etcdops.formats.etcd_files.verify import SnapshotInfo, verify_snapshot
from etcdops.host_results import HostResults
from etcdops.recovery.store.fetch_file import fetch_file, require_free_space
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tolerated import tolerate

LIST_MANIFESTS = r"""
list_manifests() (
    cd -- "$1" 2>/dev/null || exit 0
    set --
    for file in *Z-r*.json; do
        [ ! -f "${file%.json}.db" ] || set -- "$@" "key=manifest$tab$file" "$file"
    done
    [ $# = 0 ] || report_files "$@"
)
"""


def manifests_probe(run: Run) -> Probe[list[Manifest]]:
    """Return a probe for the manifests of the complete backups on a host."""
    command = shlex.join(["list_manifests", run.config.backup.schedule.dir])
    return Probe(_parse, host_scripts.COMMON.then(LIST_MANIFESTS).then(command))


def _parse(report: Report) -> list[Manifest]:
    manifests = []
    for name, document in report.texts("manifest").items():
        with tolerate(OpsError):  # a backup needs a readable manifest
            manifests.append(Manifest.load(document.encode(), name))
    return manifests


def manifests_by_host(run: Run) -> HostResults[list[Manifest]]:
    """Return the manifests of the complete backups on each reachable host."""
    script = manifests_probe(run).program
    return run.fleet.try_all(lambda host: _parse(Report(host.run(script).stdout)))


def copy(
    run: Run, name: str, manifest: Manifest, work: Path
) -> tuple[Path, SnapshotInfo]:
    """Copy a backup from host ``name`` into the directory ``work``, and verify it.

    Raise ``HostsFailed`` if the backup is damaged or missing.
    """
    source = f"{run.config.backup.schedule.dir}/{manifest.file}"
    path = work / manifest.file
    require_free_space(work, manifest.size)

    def fetch(host: Host) -> None:
        send = partial(host.run, host_scripts.PACK.then('pack "$1"'), source)
        fetch_file(host, send, path, progress)

    with run.ui.transfer("fetch from") as progress:
        run.fleet.on(name, fetch)
    try:
        with report_damage_as(Path(source), path):
            info = verify_snapshot(path)
        manifest.check_file(info, source)
    except OpsError as error:
        hint = f"if this happens again, delete {manifest.name}.db and .json there"
        damaged = HostError(error.message, host=name, hint=hint)
        raise HostsFailed([damaged]) from None
    return path, info
