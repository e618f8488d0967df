"""Tasks that restore a cluster or individual keys, or recover from quorum loss."""

from __future__ import annotations

from etcdops.cli.task import Run, task
from etcdops.cli.tasks.snapshot import RAW
from etcdops.errors import UsageError
from etcdops.recovery.project_dir.policy import Sync

TRUST_WAL = "Go on if the replayed WAL contradicts what the cluster has recorded."


@task(
    "dry_run",
    "yes",
    positional="snapshot",
    sync=Sync.NEVER_BLOCKED,
    help={
        "snapshot": (
            "A file, the name of a backup, latest, or a time such as 14:31; with --at"
            " or --revision it may be left out"
        ),
        "at": (
            "As the cluster was at this time: 14:31, '2026-12-20 14:31 UTC', or 10m for"
            " ten minutes ago"
        ),
        "revision": "As the cluster was right after this revision",
        "raw": RAW,
        "of_cluster": (
            "Make this cluster a copy of the one with this name, whose store is only"
            " read"
        ),
        "as_it_is": "Restore Patroni's keys, too. Only while no Patroni runs.",
        "timeline": "The id of the timeline to restore [the chosen one]",
        "trust_wal": TRUST_WAL,
        "take_over": (
            "Replace the stored cluster of this name, even if it still runs on other"
            " hosts."
        ),
    },
)
def restore(
    run: Run,
    snapshot: str | None = None,
    at: str | None = None,
    revision: str | None = None,
    raw: bool = False,
    of_cluster: str = "",
    as_it_is: bool = False,
    timeline: str | None = None,
    trust_wal: bool = False,
    take_over: bool = False,
) -> None:
    """Restore a backup, or the data of an earlier point in time.

        inv restore latest
        inv restore --at=14:31

    Everything that was written since the backup is lost. Verifies the backup, asks
    you, and saves the present data before it stops the cluster. If anything fails,
    the old cluster is started again with its old data. Works on new hosts, too. If
    a run was killed, run the same command again, or inv restore-undo.
    """
    if {snapshot, at, revision} == {None}:
        raise UsageError(
            "missing: 'snapshot'",
            hint="pass latest, or --at=TIME; `inv restore --help`",
        )
    from etcdops.tasks.restore.restore import restore

    run.trusts_wal = trust_wal
    run.takes_over = take_over
    restore(
        run,
        snapshot,
        at=at,
        revision=revision,
        raw=raw,
        of_cluster=of_cluster,
        as_it_is=as_it_is,
        timeline=timeline,
    )


@task(
    "dry_run",
    "yes",
    sync=Sync.NEVER_BLOCKED,
    help={
        "prefix": "How the names of the keys begin, such as /school/",
        "snapshot": (
            "A file, the name of a backup, or latest; or FILE.json, which inv get"
            " PREFIX --prefix --json has written [latest]"
        ),
        "at": (
            "As they were at this time: 14:31, '2026-12-20 14:31 UTC', or 10m for ten"
            " minutes ago"
        ),
        "revision": (
            "As they were right after this revision; without --snapshot, from the"
            " cluster's own history"
        ),
        "to": (
            "Write them beside the present ones, with this instead of the prefix, such"
            " as /old/"
        ),
        "namespace": "Instead of a prefix: a deleted namespace of Kubernetes",
        "object": (
            "Instead of a prefix: a deleted object of Kubernetes with what it owned,"
            " such as deployment/web with --namespace, or crd/widgets.example.com"
        ),
        "exact": "Only the key with this name, not all with this prefix",
        "overwrite": "Also restore keys that exist, but have another value now.",
        "hex": "Read and print keys in hexadecimal.",
        "raw": RAW,
    },
)
def restore_keys(
    run: Run,
    prefix: str,
    snapshot: str | None = None,
    at: str | None = None,
    revision: str | None = None,
    to: str | None = None,
    exact: bool = False,
    overwrite: bool = False,
    hex: bool = False,
    raw: bool = False,
    namespace: str | None = None,
    object: str | None = None,
) -> None:
    """Bring back deleted keys, while the cluster serves.

        inv restore-keys /school/
        inv restore-keys /school/ --at=14:31 --to=/old/
        inv restore-keys --namespace=shop

    Takes the keys with this prefix from the newest backup, and writes those that
    are missing now. All other keys stay as they are. Shows how many there are, and
    asks you first. For --namespace and --object, it finds the time before the
    deletion by itself.
    """
    if {namespace, object} != {None}:
        if prefix or to is not None or exact or hex:
            raise UsageError(
                "--namespace and --object go without a prefix, --to, --exact and --hex",
                hint="`inv restore-keys --help`",
            )
        from etcdops.formats.kubernetes.object_selector import parse_selector
        from etcdops.tasks.restore.restore_objects import restore_objects

        target = parse_selector(namespace, object)
        restore_objects(
            run,
            target,
            snapshot,
            at=at,
            revision=revision,
            overwrite=overwrite,
            raw=raw,
        )
        return
    from etcdops.tasks.restore.restore_keys import restore_keys

    restore_keys(
        run,
        prefix,
        snapshot,
        at=at,
        revision=revision,
        to=to,
        exact=exact,
        overwrite=overwrite,
        in_hex=hex,
        raw=raw,
    )


@task("dry_run", "yes", sync=Sync.NEVER_BLOCKED)
def restore_undo(run: Run) -> None:
    """Put the old data back after a restore was interrupted.

        inv restore-undo

    Does this on every host, and starts the members. To undo a restore that has
    succeeded, restore the backup whose name ends in -rescue.
    """
    from etcdops.tasks.restore.restore import undo

    undo(run)


@task("dry_run", "yes", sync=Sync.NEVER_BLOCKED, help={"trust_wal": TRUST_WAL})
def recover(run: Run, trust_wal: bool = False) -> None:
    """Make a new cluster if most members are lost for good.

        inv recover --dry-run
        inv recover

    Only if the lost hosts will never come back with their data. Needs no backup:
    it saves the data of the members that are left, and makes a new cluster from
    the newest. Refuses if there is a quorum, or if starting etcd would be enough.
    """
    from etcdops.tasks.restore.recover import recover

    run.trusts_wal = trust_wal
    recover(run)
