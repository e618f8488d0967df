"""The health of a store, as derived from its file names."""

import pytest

from etcdops.config.settings import ContinuousSection
from etcdops.recovery.plan.recovery_window import describe_window, window_document
from etcdops.recovery.store.archive.file_names import (
    ArchiveFile,
    parse_listing,
    unfinished_paths,
)
from tests.support.builders.wal_archives import (
    HOUR,
    ID,
    THERE,
    base,
    file,
    health,
    record,
)
from tests.support.recordings.snapshots import NOW

SETTINGS = ContinuousSection(keep="7d")
NAME = "c1-000000000011-000000000020-20261122T190000Z-r20-00000000.gz.age"


def test_archive_file_name_is_parsed() -> None:
    assert ArchiveFile.parse(NAME, 100) == file(11, 20, 1, kind="gz.age")


@pytest.mark.parametrize(
    "name",
    [
        "README",
        f"{NAME}.1a2b3c4d.part",
        NAME.replace("1122T", "1322T"),
        NAME.replace("-0000000000", "-"),
    ],
)
def test_foreign_files_are_ignored(name: str) -> None:
    assert parse_listing({name: 1}) == []


def test_leftovers_of_a_killed_run_are_found() -> None:
    names = [NAME, f"{NAME}.1a2b3c4d.part", f"{NAME}.copy.txt", "notes.1a2b3c4d.part"]
    assert list(unfinished_paths(names, NOW)) == [f"log/{names[1]}"]
    assert list(unfinished_paths(names, NOW - 2 * HOUR)) == []


CASES = {
    "consecutive segments": ([(11, 20, 4), (21, 30, 3)], [(10, 5)], [(5, 3)]),
    "two archivers": ([(11, 20, 4), (11, 25, 3), (21, 22, 3.5)], [(10, 5)], [(5, 3)]),
    "a quiet cluster": ([(11, 10, 4), (11, 10, 3)], [(10, 5)], [(5, 3)]),
    "a segment is missing": ([(11, 20, 4), (31, 40, 2)], [(10, 5)], [(5, 4)]),
    "a backup after the gap": (
        [(11, 20, 4), (31, 40, 2), (41, 50, 1)],
        [(10, 5), (45, 1.5)],
        [(5, 4), (1.5, 1)],
    ),
    "the backup is too early": ([(12, 20, 4)], [(10, 5)], []),
    "the backup records no entry": ([(11, 20, 4)], [(None, 5)], []),
}


@pytest.mark.parametrize(("files", "backups", "spans"), CASES.values(), ids=CASES)
def test_recovery_window_follows_from_backups_and_segments(
    files, backups, spans
) -> None:
    store = health([file(*one) for one in files], [base(*one) for one in backups])
    assert window_document(store.window) == [
        {"from": (NOW - begin * HOUR).isoformat(), "to": (NOW - end * HOUR).isoformat()}
        for begin, end in spans
    ]
    assert ("except from" in describe_window(store.window)) == (len(spans) > 1)


def test_an_empty_file_is_a_gap() -> None:
    files = [file(11, 20, 3), file(21, 30, 2, size=0), file(31, 40, 0)]
    (reason,) = health(files, [base(10, 5)]).reasons(SETTINGS)
    assert "WAL archive is missing" in reason.message


def test_wal_of_another_cluster_does_not_count() -> None:
    other = file(11, 20, 0, cluster_id="c2")
    assert health([other], [base(10, 1)]).window == []


@pytest.mark.parametrize(
    ("files", "backups", "words"),
    [
        ([(11, 20, 0.01)], [(10, 1)], []),
        ([], [(10, 1)], ["no WAL for this cluster yet"]),
        ([(11, 20, 0.05)], [(10, 1)], ["WAL is 3 min old"]),
        ([(11, 20, -2)], [(10, 1)], ["dated 2 h in the future"]),
        ([(11, 20, 0.5), (31, 40, 0)], [(10, 1)], ["WAL archive is missing"]),
        # The next segment will reach the newer backup.
        ([(11, 20, 0.5), (31, 40, 0)], [(10, 1), (41, 0)], []),
    ],
)
def test_archive_problems_are_reported(files, backups, words) -> None:
    store = health([file(*one) for one in files], [base(*one) for one in backups])
    reasons = [reason.message for reason in store.reasons(SETTINGS)]
    assert len(reasons) == len(words)
    assert all(word in reason for word, reason in zip(words, reasons, strict=True))


def test_wal_from_before_a_restore_does_not_cover_the_new_cluster() -> None:
    stored = [file(11, 20, 0.01)], [base(10, 1)]
    assert not list(health(*stored, running="").reasons(SETTINGS))
    restored = record("c2", "restore", NOW, parent=ID, fork_revision=20)
    (reason,) = health(*stored, [restored], "c2").reasons(SETTINGS)
    assert reason.message.endswith("yet, only WAL from before a restore")


@pytest.mark.parametrize("settings", [SETTINGS, None])
def test_unchosen_cluster_is_the_only_finding(settings) -> None:
    (reason,) = health([file(11, 20, 1)], [base(10, 2)], running="c2").reasons(settings)
    assert reason.message.startswith("this cluster is new (timeline c2)")
    assert "inv restore latest" in reason.hint
    assert "inv backup --new-timeline" in reason.hint


@pytest.mark.parametrize(
    ("files", "backups", "words"),
    [
        ([], [], "all data would be lost"),
        (
            [],
            [(10, 2)],
            "last 2 h of writes would be lost: the store has revision 10 from",
        ),
        (
            [(11, 20, 0.05)],
            [(10, 2)],
            "last 3 min of writes would be lost: the store has revision 20",
        ),
        ([(12, 20, 0.05)], [(10, 2)], "restore latest would be refused"),
    ],
)
def test_cost_states_what_a_disaster_would_lose(files, backups, words) -> None:
    store = health([file(*one) for one in files], [base(*one) for one in backups])
    assert words in store.cost


def test_a_rollback_is_reported_on_a_machine_without_the_setting() -> None:
    backups = [base(10, 6), base(50, 4, stored_revision=100), base(900, 1)]
    store = health([file(11, 100, 5)], backups)
    (reason,) = store.reasons(None)
    assert "has lost writes that are in the store, up to revision 100" in reason.message


def test_recovery_beyond_the_stored_data_needs_a_backup() -> None:
    recovered = record("c2", "recover", NOW, parent=ID, fork_revision=120)
    (reason,) = health([], [base(100, 1)], [recovered], "c2").reasons(None)
    assert reason.hint == "`inv backup`"


def test_a_restore_that_was_killed_before_its_backup_needs_one() -> None:
    store = health([], [base(100, 1)], [record("c2", "restore", NOW)], "c2")
    (reason,) = store.reasons(None)
    assert (
        "furthest restorable point is: `inv restore --revision=100" in store.latest.hint
    )
    assert reason.hint == "`inv backup`"
    assert store.cost.endswith("restore latest would be refused")


def test_production_is_not_told_to_restore_what_may_be_a_rehearsal() -> None:
    rehearsal = record("c2", "restore", NOW, parent=ID, addresses=(THERE,))
    (reason,) = health([], [base(100, 1)], [rehearsal]).timeline_reasons()
    assert f"restored at {THERE}" in reason.message
    assert "inv backup --new-timeline" in reason.hint
    assert "inv restore" not in reason.hint


@pytest.mark.parametrize("older", [[], [base(10, 2)]])
def test_disputed_backup_is_no_recovery_point(older) -> None:
    disputed = base(20, 1, disputed=True)
    store = health([], [*older, disputed])
    (reason,) = store.reasons(None)
    assert f"{disputed.name} differs" in reason.message and "check-data" in reason.hint
    assert store.cost.endswith("restore latest would be refused")
    assert (store.recovery_time, store.document) == (None, None)
    assert not store.backup_due_reason  # the archiver would take one after another


def test_recovery_window_does_not_start_at_a_disputed_backup() -> None:
    assert not health([file(11, 20, 0)], [base(10, 1, disputed=True)]).window


@pytest.mark.parametrize(
    ("files", "confirmed"), [([], base(30, 0.5)), ([file(11, 30, 0)], base(10, 2))]
)
def test_dispute_is_harmless_if_other_files_have_its_writes(files, confirmed) -> None:
    store = health(files, [base(20, 1, disputed=True), confirmed])
    assert store.document["revision"] == 30 and not [*store.reasons(None)]


def test_disputes_of_other_clusters_are_not_named() -> None:
    other = base(5, 0.5, disputed=True, cluster="other", cluster_id="c9")
    ours = [base(entry, 9 - entry, disputed=True) for entry in (1, 2, 3, 4)]
    (reason,) = health([], [other, *ours]).reasons(None)
    assert other.name not in reason.message and ours[-1].name in reason.message
