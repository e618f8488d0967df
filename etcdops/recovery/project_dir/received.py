"""Read and write the version of the project directory that the hosts last received.

Each host reports its record when it is locked, so reading costs no round trip. Nothing
is ever taken from a record: it can only show that a directory is stale.
"""

from pydantic import TypeAdapter, ValidationError

from etcdops import host_scripts, paths
from etcdops.errors import Reason
from etcdops.output.text import one_line
from etcdops.recovery.project_dir import versions
from etcdops.recovery.project_dir.versions import Changes, Version, describe
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

RECORD = TypeAdapter[Version](Version)
JOIN_HINT = (
    "to get the cluster's settings and CAs, run this in an empty directory:"
    " `inv init --from=STORE`"
)
# A host gets its record once it has a configuration, so none is left on a clean one.
WRITE = host_scripts.COMMON.then(
    f"""set -eu
file={paths.RECEIVED}
[ -e {paths.CONF} ] || exit 0
(umask 077 && cat >"$file.new")
to_disk "$file.new"
if [ "$1" = remove ]; then rm -f "$file.new" "$file"; else mv -f "$file.new" "$file"; fi
to_disk {paths.CONF_DIR}
echo done"""
)


def _read(run: Run) -> dict[str, Version]:
    """Return the version of each locked host by ``Host.key``; empty if it has none."""
    records = {}
    received = run.operation.lock.received if run.operation else {}
    for key, text in received.items():
        try:
            records[key] = RECORD.validate_json(text or "{}")
        except ValidationError:
            run.ui.warn(f"{paths.RECEIVED} is damaged on {key}, so it is ignored")
            received[key] = ""  # warn only once
            records[key] = {}
    return records


def compare(run: Run, version: Version) -> tuple[Version, dict[str, Changes]]:
    """Return ``version`` with the hosts' past added, and the changes it has missed."""
    unseen: dict[str, Changes] = {}
    for theirs in filter(None, _read(run).values()):
        # A host that was down has an older record, which must not hide a newer one.
        for name, changes in versions.unseen(version, theirs).items():
            unseen[name] = changes.union(unseen.get(name, ()))
        version = versions.including(version, theirs, theirs.keys() - unseen.keys())
    return version, unseen


def stale_reason(unseen: dict[str, Changes], *, is_new: bool) -> Reason:
    """Describe the missed changes. ``is_new`` means that the directory never synced."""
    authors = {max(changes).author for changes in unseen.values()} - {""}
    where = one_line(describe(authors) or "the directory that made them")
    hint = (
        f"once the store works, take a backup in {where} to store them, and try again;"
        " if that directory is lost, run the task in a terminal without --yes"
    )
    if is_new:
        hint = (
            f"{JOIN_HINT}; if the store has no current copy, first take a backup in"
            f" {where}; if both are lost, run the task in a terminal without --yes"
        )
    return Reason(
        one_line(
            "the hosts have changes that this directory has not seen and could revert:"
            f" {describe(unseen)}"
        ),
        hint,
    )


def record(run: Run, version: Version) -> None:
    """Write ``version`` on the locked hosts that have a different one."""
    outdated = {key for key, theirs in _read(run).items() if theirs != version}
    if not run.operation or not outdated:
        return
    received = run.operation.lock.received
    text = RECORD.dump_json(version)

    def write(host: Host) -> None:
        action = "write" if version else "remove"
        if host.key in outdated and host.run(WRITE, action, stdin=text).stdout:
            received[host.key] = text.decode()

    for error in run.fleet.try_all(write).errors.values():
        run.ui.warn(f"could not record this directory's version: {error}")
