"""Find files in the store that are not damaged, but that this machine cannot read.

They are either encrypted for a different age key or in cold storage.
"""

from collections.abc import Container, Iterator, Mapping
from itertools import takewhile
from math import inf

from etcdops.errors import Reason
from etcdops.output import count
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.store.archive.file_names import ArchiveFile, entry_of, ranges_of
from etcdops.recovery.store.manifest import Manifest


def undecryptable_backups(catalog: Catalog) -> dict[str, str]:
    """Return a message for each backup that cannot be decrypted here.

    The result is keyed by backup name, newest first.
    """
    names = catalog.listing.keys.undecryptable_backups
    return {
        backup.name: f"{backup.file} is encrypted for a different key"
        for backup in (catalog.own_backups if names else ())
        if backup.name in names
    }


def bases_for_current_key(catalog: Catalog, id_: str) -> list[Manifest]:
    """Return a timeline's base backups after the last one that cannot be decrypted."""
    undecryptable = catalog.listing.keys.undecryptable_backups
    newest_first = reversed(catalog.timeline(id_).bases)
    return [*takewhile(lambda base: base.name not in undecryptable, newest_first)][::-1]


def current_key_since(catalog: Catalog) -> dict[str, float]:
    """Return the WAL entry after which each timeline must be decryptable here.

    The value is infinity if no segment of the timeline is required to be.
    """
    if catalog.listing.keys.mismatch:
        return dict.fromkeys(catalog.timelines, inf)
    return {
        id_: min(map(entry_of, bases_for_current_key(catalog, id_)), default=inf)
        for id_ in catalog.timelines
    }


def in_cold_storage(
    catalog: Catalog, without: Container[ArchiveFile] = ()
) -> dict[str, str]:
    """Return a message for each needed file that is in cold storage, by name.

    A file is needed if `latest` or the recovery window depends on it, ignoring the
    segments in ``without``. Older backups may be in cold storage intentionally.
    """
    archived = catalog.listing.archived
    paths: dict[str, str] = {}
    for timeline in catalog.followed if archived else ():
        backups = timeline.bases[-1:] if timeline.id in catalog.history.chosen else []
        segments = [file for file in timeline.archive if file not in without]
        for wal in ranges_of(segments, timeline.bases):
            backups += wal.bases
            paths |= {file.name: file.path for file in wal.files}
        paths |= {backup.name: backup.file for backup in backups}
    return {
        name: describe_cold_file(path, archived)
        for name, path in paths.items()
        if path in archived
    }


def describe_cold_file(path: str, archived: Mapping[str, str]) -> str:
    return (
        f"{path} is in cold storage; to make it readable, which takes hours:"
        f" {archived[path]}"
    )


def unreadable_reasons(catalog: Catalog) -> Iterator[Reason]:
    keys = catalog.listing.keys
    # Ignore backups that a current recipient can read: a new colleague cannot decrypt
    # older backups, but the rest of the team can.
    names = [
        backup.name
        for backup in catalog.own_backups
        if backup.name in keys.undecryptable_backups
        and {*backup.recipients}.isdisjoint(keys.recipients)
    ]
    if names and not keys.mismatch:
        yield Reason(
            f"backup.age.identity cannot decrypt {count(len(names), 'backup')}"
            f" (newest: {names[0]}), so old files are not deleted",
            "add the old key to that file; if it is lost, find the unreadable backups:"
            " `inv snapshot.list`; delete them, and then: `inv backup --new-store`",
        )
    if cold := list(in_cold_storage(catalog).values()):
        yield Reason(
            f"a restore would have to wait for {count(len(cold), 'file')}: {cold[0]}",
            "to list them all: `inv snapshot.list`; see"
            " docs/stores.md#add-lifecycle-rules",
        )
