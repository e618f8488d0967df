"""snapshot.verify --drill: restores a snapshot into a temporary etcd of one member, and
compares what it holds."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from typing import Any

from etcdops import programs
from etcdops.answers import Answers
from etcdops.atomic_file import read_chunks
from etcdops.errors import DamagedData, OpsError, Unhealthy
from etcdops.recovery.snapshots.record_metrics import record
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.temporary_certificates import (
    START_TIMEOUT,
    certificates,
)
from etcdops.recovery.store.manifest import Manifest, check_restored_data
from etcdops.recovery.store.workspace import workspace_for
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.ask_members import ask_members
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.hosts.local_binaries import ENVIRONMENT, local_binaries
from etcdops.remote.hosts.release_archives import ReleaseArchives
from etcdops.remote.runs.run import Run

NO_FREE_SPACE = re.compile("no space left on device|disk quota exceeded", re.IGNORECASE)
TIMEOUT = 1800  # seconds for the whole test restore, with the transfer of the snapshot
STOP_TIMEOUT = 10  # seconds

# Runs the test restore on a member's host. Standard input is the certificates and the
# snapshot, which has $1 bytes.
ON_HOST = r"""
need=$(($1 * 22 / 10 + (256 << 20))) place=
for dir in /var/tmp /var/lib/etcd; do
    if [ -z "$place" ] && [ -d "$dir" ]; then
        free=$(($(stat -f -c '%a * %S' -- "$dir")))
        [ $free -le $need ] || place=$dir
    fi
done
if [ -z "$place" ]; then
    need="$(size_text "$need") needed"
    echo "no space for a test restore in /var/tmp or /var/lib/etcd: $need" >&2
    exit 1
fi
# of runs that were killed
find "$place" -maxdepth 1 -name '.etcdops-drill.*' -mmin +1440 -exec rm -rf -- {} +
umask 077
folder=$(mktemp -d "$place/.etcdops-drill.XXXXXXXX") || exit 1
trap 'rm -rf -- "$folder"' EXIT
trap 'exit 129' HUP INT TERM PIPE
IFS= read -r ca && IFS= read -r pair || exit 1 # for temporary-etcd.sh
head -c "$1" >"$folder/snapshot.db" || exit 1
shift
programs=$1
shift
printf '%s\n' "$ca" "$pair" |
    sh -c "$DRILL" drill "$programs" "$folder/snapshot.db" "$folder" "$@"
"""


def drill(run: Run, snapshot: Snapshot) -> dict[str, Any]:
    """Restore the snapshot and compare it; returns the findings for --json.
    ``OpsError`` if anything differs."""
    info = snapshot.info
    manifest = snapshot.manifest
    run.ui.step("Restore it into a temporary etcd")
    arguments = [str(START_TIMEOUT), str(info.revision)]
    if info.raw:
        arguments.append("--skip-hash-check")
    if folder := _local_binaries(run):
        with workspace_for(run.config) as work:
            where = "this machine"
            output = _run_here(folder, snapshot.path, work, arguments)
    else:
        where, output = _run_on_member(run, snapshot, arguments)
    restored = compare_data.parse(output)
    is_same = check_restored_data(Answers({where: restored}), manifest, info.revision)
    result = {
        "on": where,
        "revision": restored.revision,
        "keys": restored.keys,
        "hash": restored.hash,
    }
    if manifest:
        result["hash_as_in_manifest"] = is_same
        result["hash_as_in_cluster"] = _check_cluster(run, restored, manifest)
        if manifest.cluster == run.config.cluster.name:
            record(run, "drill", datetime.now(UTC))
    return result


def _check_cluster(run: Run, restored: MemberData, manifest: Manifest) -> bool:
    """``Unhealthy`` if the running cluster holds other data at that revision; False if
    it cannot be compared."""
    for name, view in ask_members(run).items():
        if not view.status or not view.healthy:
            continue
        if f"{view.status.cluster_id:x}" != manifest.cluster_id:
            continue
        live = run.fleet.on(
            name, lambda host: compare_data.ask(host, manifest.revision)
        )
        if (
            None in (live.hash, restored.hash)
            or live.compact_revision != restored.compact_revision
        ):
            return False
        if live.hash != restored.hash:
            raise Unhealthy(
                f"{name} holds other data at revision {manifest.revision} than the"
                f" snapshot: hash {live.hash}, not {restored.hash}",
                hint=(
                    "the member or the snapshot is damaged; compare the members: inv"
                    " check-data"
                ),
            )
        return True
    return False


def _local_binaries(run: Run) -> Path | None:
    """A folder with etcd's binaries for the control machine, or None if there is no
    release archive for it."""
    if not run.config.release.archive:
        return None
    releases = ReleaseArchives(run.config.release, run.config.resolve, run.cache)
    try:
        return local_binaries(run.cache, run.config.cluster.version, releases.obtain)
    except OpsError:
        # for example an archive for another architecture: then a member runs the test
        # restore
        return None


def _run_here(folder: Path, snapshot: Path, work: Path, arguments: list[str]) -> str:
    script = programs.DRILL.text
    with subprocess.Popen(
        ["sh", "-c", script, "drill", folder, snapshot.absolute(), work, *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        errors="replace",
        env=ENVIRONMENT,
        start_new_session=True,
    ) as process:
        try:
            output, errors = process.communicate(
                certificates().decode(), timeout=TIMEOUT
            )
        except subprocess.TimeoutExpired:
            raise OpsError(
                f"the test restore has not ended within {TIMEOUT // 60} min",
                hint="check the load and the free disk space of the control machine",
            ) from None
        finally:
            _stop(process)
    if process.returncode != 0 and NO_FREE_SPACE.search(errors):
        raise OpsError(
            "the test restore has too little free space for a copy of the backup in"
            f" {work.parent}",
            hint="free space on that disk, then try again; the backup is not to blame",
        )
    if process.returncode != 0:
        raise OpsError(
            errors.strip()
            or f"the test restore ended with exit code {process.returncode}",
            hint=DamagedData.HINT,
        )
    return output


def _stop(process: subprocess.Popen[str]) -> None:
    """Stop the script if it still runs.

    After SIGTERM it stops its etcd and deletes its files.
    """
    for signal_ in (signal.SIGTERM, signal.SIGKILL):
        if process.poll() is None:
            os.killpg(process.pid, signal_)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(STOP_TIMEOUT)


def _run_on_member(
    run: Run, snapshot: Snapshot, arguments: list[str]
) -> tuple[str, str]:
    """Run the test restore on the host of a follower, or of the leader if no other
    runs: its name and the output."""
    views = ask_members(run)
    if not views:
        views.raise_errors()
    name = min(views, key=lambda name: (not views[name].status, views[name].is_leader))
    script = programs.DRILL.after("DRILL=$(cat <<'END_OF_DRILL'").then(
        f"END_OF_DRILL\n)\n{ON_HOST}"
    )
    stdin = chain((certificates(),), read_chunks(snapshot.path))
    size = str(snapshot.info.size)
    done = run.fleet.on(
        name,
        lambda host: host.run(
            script, size, "", *arguments, stdin=stdin, timeout=TIMEOUT
        ),
    )
    return name, done.stdout
