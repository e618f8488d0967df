"""Small stores and hosts for the planner examples."""

from dataclasses import replace
from datetime import datetime
from types import SimpleNamespace

from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files.wal import WalBeginning
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import Damage, Gap
from etcdops.recovery.plan.member_wal import FOREVER, MemberWal, WalFile
from tests.support.builders.wal_archives import HOUR, ID, base, end_at, file
from tests.support.recordings.snapshots import NOW

# Two backups, and an archive that runs from the older one to revision 40.
BACKUPS = OLD, NEW = base(10, 9), base(30, 7)
ARCHIVE = TO_20, TO_30, TO_40 = file(11, 20, 8), file(21, 30, 7), file(31, 40, 6)


def ago(hours: float) -> datetime:
    return NOW - hours * HOUR


def damaged(*files) -> Damage:
    return Damage({one.name: f"damage {n}" for n, one in enumerate(files, 1)})


def gap_after(entry: int, hours_ago: float, id_: str = ID) -> Damage:
    return Damage(gaps=[Gap(id_, end_at(entry, hours_ago), "a gap")])


def wal_from(entry: int, hours_ago: float = 10) -> list[tuple[str, MemberWal]]:
    """Return one host's WAL, which starts at the empty cluster if ``entry`` is 0."""
    files = (WalFile(entry, entry, NOW),)
    beginning = WalBeginning(0xC1, has_first_entry=not entry, is_empty=not entry)
    wal = MemberWal("", "", files, beginning, ago(hours_ago), FOREVER, None, None)
    return [("etcd01", wal)]


def running_at(revision: int) -> dict[str, View]:
    return {"etcd01": View(healthy=True, status=SimpleNamespace(revision=revision))}


def on_hosts(store: Catalog, id_: str = ID, **known) -> Catalog:
    """Return the catalog with host data added to one timeline."""
    timeline = replace(store.timeline(id_), **known)
    return replace(store, timelines={**store.timelines, id_: timeline})
