"""The ``snapshot.*`` tasks, which inspect, rebuild, prune and schedule backups."""

from __future__ import annotations

from pathlib import Path

from etcdops.cli.did_you_mean import INTERVALS
from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync

RAW = "The file is member/snap/db from the disk of a dead member, not a backup."


def _is_key_prefix(word: str) -> bool:
    """Return whether a BACKUP argument is really a key prefix, such as /app/."""
    if not word.startswith("/") or word.endswith((".db", ".db.gz", ".age")):
        return False
    from etcdops.recovery.data_dir.files import find_member_dirs

    try:
        return not (Path(word).is_file() or find_member_dirs(Path(word)))
    except OSError:  # too long to be a path
        return True


@task(
    "json",
    read_only=True,
    help={
        "set_aside": (
            "List the old data that was set aside on the hosts, instead of backups."
        )
    },
)
def list_(run: Run, set_aside: bool = False) -> None:
    """List the backups, newest first.

        inv snapshot.list

    To fetch one as a plain file, decrypted and decompressed:

        inv snapshot.verify NAME --to=snapshot.db
    """
    if set_aside:
        from etcdops.tasks.restore.set_aside import list_
    else:
        from etcdops.tasks.backup.list_backups import list_
    list_(run)


@task(
    "json",
    read_only=True,
    help={
        "snapshot": (
            "A file, a data folder, the name of a backup, or latest [the running"
            " cluster]"
        ),
        "prefix": "Only keys that begin with this text [all]",
        "since": (
            "Only what happened from then on: a time such as 14:00, 10m for ten minutes"
            " ago, or a revision"
        ),
        "noise": "Also show Kubernetes' routine: leases, events, replaced pods.",
        "hex": "Read and print keys in hexadecimal.",
        "raw": RAW,
        "base": "With a data folder: an earlier snapshot, from which its WAL leads on",
        "etcd": "With a data folder: the etcd program, if one has to replay the WAL",
    },
)
def changes(
    run: Run,
    snapshot: str | None = None,
    prefix: str = "",
    since: str = "",
    hex: bool = False,
    raw: bool = False,
    noise: bool = False,
    base: str | None = None,
    etcd: str | None = None,
) -> None:
    """Show what happened to the keys, and how to go back to before it.

        inv snapshot.changes
        inv snapshot.changes /school/ --since=1h

    Use it when somebody has deleted or changed the wrong keys. A backup holds every
    change since the last compaction. Shows the largest ones, the newest first, and
    then the commands that undo one of them, preferring deletions.
    """
    if snapshot and not prefix and _is_key_prefix(snapshot):
        prefix = snapshot
        snapshot = None
    from etcdops.tasks.keys.history.changes import changes

    changes(
        run,
        snapshot,
        prefix,
        since,
        in_hex=hex,
        raw=raw,
        with_noise=noise,
        base=base,
        etcd=etcd,
    )


@task(
    "json",
    positional="snapshot",
    read_only=True,
    unless=("drill", "to"),
    help={
        "snapshot": "A file, the name of a backup, or latest [latest]",
        "drill": "Also run a test restore into a temporary etcd, and compare the data.",
        "raw": RAW,
        "to": "Also write it to this new file, neither encrypted nor compressed",
    },
)
def verify(
    run: Run,
    snapshot: str = "latest",
    drill: bool = False,
    raw: bool = False,
    to: str | None = None,
) -> None:
    """Check that a backup is undamaged; --drill also restores it.

        inv snapshot.verify latest
        inv snapshot.verify latest --to=snapshot.db

    Checks the SHA-256, every page of the database, and whether the backup fits its
    manifest. Changes nothing in the cluster or the store. Use --to to fetch or
    download a backup as a plain file, which etcdutl can restore.
    """
    from etcdops.tasks.backup.verify_backup import verify

    verify(run, snapshot, with_drill=drill, raw=raw, to=to)


@task(
    "json",
    read_only=True,
    help={
        "snapshot": "A file, the name of a backup, or latest [latest]",
        "prefix": "Only keys that begin with this text [all]",
        "by": "Count Kubernetes' objects by namespace or by kind",
        "hex": "Read and print keys in hexadecimal.",
        "raw": RAW,
    },
)
def sizes(
    run: Run,
    snapshot: str = "latest",
    prefix: str = "",
    hex: bool = False,
    raw: bool = False,
    by: str | None = None,
) -> None:
    """Show which keys take the space in a backup.

        inv snapshot.sizes latest

    Use it when the database is too large. With --prefix it looks into one of the
    groups that it has shown.
    """
    from etcdops.tasks.backup.sizes import sizes

    sizes(run, snapshot, prefix, by=by, in_hex=hex, raw=raw)


@task(
    help={
        "data": "etcd's data directory, a part of it, or a tar or zip file of it",
        "to": "The new snapshot file",
        "base": "A snapshot to start from, if the directory's database is damaged",
        "revision": "Stop right after this revision [the end of the WAL]",
        "etcd": "An etcd binary or release archive [from the PATH, or downloaded]",
        "allow_damage": "If no exact result is possible, write an incomplete one.",
    },
)
def rebuild(
    run: Run,
    data: str,
    to: str,
    base: str | None = None,
    revision: str | None = None,
    etcd: str | None = None,
    allow_damage: bool = False,
) -> None:
    """Make a snapshot from the data folder of a dead etcd.

        inv snapshot.rebuild --data=/var/lib/etcd --to=rebuilt.db

    Use it when the only member no longer starts, or to undo a mistake with --revision.
    Replays the WAL, and reports whether the result is confirmed, unconfirmed or
    incomplete. Needs no config.yaml and no host, and does not change the directory.
    """
    from etcdops.recovery.data_dir.source import DataDirFlags
    from etcdops.tasks.backup.rebuild_snapshot import rebuild_snapshot

    flags = DataDirFlags(data, base, etcd)
    rebuild_snapshot(run, flags, to, revision, allow_damage=allow_damage)


@task(
    "dry_run",
    sync=Sync.LOCAL,
    help={"keep": "How many of the newest to keep [as backup.keep says]"},
)
def prune(run: Run, keep: int = 0) -> None:
    """Delete the backups that backup.keep does not keep.

        inv snapshot.prune --dry-run
        inv snapshot.prune --keep=7

    Never deletes the newest backup, backups of other clusters, incomplete ones, or
    files that are no backups.
    """
    from etcdops.tasks.backup.prune import prune

    prune(run, keep=keep)


@task(
    "dry_run",
    "yes",
    sync=Sync.NEVER_BLOCKED,
    help={"name": "The name that snapshot.list --set-aside shows"},
)
def drop(run: Run, name: str) -> None:
    """Delete old data that was set aside on the hosts.

        inv snapshot.drop 20261122T211001Z-1f3c9a02

    Deletes this data on every host. The names are shown by
    inv snapshot.list --set-aside.
    """
    from etcdops.tasks.restore.set_aside import drop

    drop(run, name)


@task(
    "dry_run",
    help={
        "at": "At which time of the day in UTC, such as 02:30",
        "every": "How often, such as 6h or 1d; with --at, once a day",
        "keep": "How many each host keeps",
    },
)
def schedule(run: Run, at: str = "", every: str = "", keep: int = 0) -> None:
    """Let the members make backups by themselves.

        inv snapshot.schedule
        inv snapshot.schedule 02:30

    Installs a systemd timer on every host, with the settings of backup.schedule in
    config.yaml. The flags change these settings there. The members take turns, and new
    members take part by themselves. inv status shows the newest backup.

    For a message by mail or in a chat when one fails: inv upkeep.schedule --help
    """
    from etcdops.tasks.backup.schedule import schedule

    if at and ":" not in at:  # such as 6h or daily
        every = INTERVALS.get(at, at)
        at = ""
    schedule(run, {"at": at, "every": every or ("1d" if at else ""), "keep": keep})


@task("dry_run")
def unschedule(run: Run) -> None:
    """Stop the backups that the members make by themselves.

        inv snapshot.unschedule

    Removes the timer and its script from every host. The backups stay there.
    Upkeep and the WAL archiver go on: inv upkeep.unschedule stops these.
    """
    from etcdops.tasks.backup.schedule import unschedule

    unschedule(run)
