"""Writing timeline records to a local store and reading them back."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.recovery.repository import repository, timeline_switch
from etcdops.recovery.repository.listing import MAX_SIZE, UnsentRecords
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import (
    TimelineNotChosen,
    choose_timeline,
    require_chosen,
    send_records,
)
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.store import Store
from etcdops.tasks.upkeep.due_jobs import STORE_JOBS
from tests.support.builders.runs import build_run
from tests.support.builders.wal_archives import ID, base, record
from tests.support.recordings.snapshots import NOW, config
from tests.unit.recovery.plan.situations import NEW, ago
from tests.unit.tasks.upkeep.quiet_cluster import look

RESTORE = record("c2", "restore", ago(5), parent=ID)
TEXT = RESTORE.model_dump_json()


class Desk:
    """A run with its store; ``said`` collects its output lines and warnings."""

    def __init__(self, directory, monkeypatch):
        self.config = config(directory)
        self.directory = directory / "backups"
        (self.directory / "timelines").mkdir(parents=True)
        self.store = LocalStore(self.directory)
        self.said = []
        ui = SimpleNamespace(warn=self.said.append, line=self.said.append)
        self.run = build_run(config=self.config, ui=ui, now=lambda: NOW)
        self.patch = monkeypatch.setattr
        self.patch(repository, "store_of", lambda _: self.store)
        self.patch(timeline_switch, "query_members", lambda *_, **__: {})

    def add(self, backup):
        (self.directory / backup.file).touch()
        (self.directory / backup.document).write_bytes(backup.dump())

    def begin(self, id_, cause, source=None, **options):
        self.patch(timeline_switch, "cluster_id_of", lambda _: id_)
        timeline_switch.start_timeline(Repository(self.run, **options), cause, source)

    @property
    def catalog(self):
        return Repository(self.run).catalog()


@pytest.fixture
def desk(tmp_path, monkeypatch) -> Desk:
    desk = Desk(tmp_path, monkeypatch)
    desk.add(NEW)
    return desk


def test_a_restore_records_its_fork(desk):
    desk.begin("c2", "restore", NEW)
    revisions = {"fork_revision": 30, "replaced_revision": 30}
    expected = record("c2", "restore", NOW, parent=ID, **revisions)
    assert desk.catalog.listing.records == [expected]
    assert [*desk.store.files("timelines")] == ["prod-20261122T200000Z-c2.json"]
    assert (desk.said, UnsentRecords.of(desk.config)) == ([], ())


def test_backup_of_another_cluster_is_not_a_parent(desk):
    desk.begin("c2", "restore", base(5, 1, cluster="test"))
    assert [one.parent for one in desk.catalog.listing.records] == [""]


def test_existing_backup_dated_after_the_restore_is_not_ambiguous(desk):
    desk.add(base(40, -1, accepted=True))
    desk.begin("c2", "restore", NEW)
    assert desk.catalog.history.chosen == ["c2"]
    desk.add(base(41, -0.5, accepted=True))
    assert desk.catalog.history.chosen == [ID, "c2"]


def test_empty_cluster_is_backed_up_only_after_it_is_chosen(desk):
    desk.begin("c2", "deploy")
    assert ["inv restore latest" in line for line in desk.said] == [True]
    with pytest.raises(TimelineNotChosen, match="this cluster is new") as caught:
        require_chosen(desk.catalog, "c2")
    assert caught.value.kind == "timeline-not-chosen"
    choose_timeline(Repository(desk.run), "c2")
    require_chosen(desk.catalog, "c2")
    assert desk.said[-1].endswith("`inv restore latest --timeline=c1`")


def test_last_record_wins_regardless_of_the_clock(desk):
    for id_ in ("c4", "c3", "c2"):
        desk.begin(id_, "restore", NEW)
    assert desk.catalog.history.chosen == ["c2"]


@pytest.mark.parametrize("failing", ["files", "put"])
def test_record_is_queued_while_the_store_is_unreachable(desk, failing):
    def away(*_):
        raise HostError("away")

    setattr(desk.store, failing, away)
    desk.begin("c2", "recover", NEW)
    assert "could not record the new timeline c2 in the store: away" in desk.said[0]
    assert len(UnsentRecords.of(desk.config)) == 1
    delattr(desk.store, failing)
    assert desk.catalog.history.chosen == ["c2"]
    send_records(Repository(desk.run))
    assert UnsentRecords.of(desk.config) == ()
    assert desk.catalog.history.chosen == ["c2"]


def test_upkeep_stores_a_queued_record(desk):
    (job,) = (job for job in STORE_JOBS if job.name == "timeline")
    state = replace(look(), config=desk.config)
    UnsentRecords(records=(RESTORE,)).write(desk.config)
    assert job.due(state)
    job.do(desk.run, state)
    assert [one.cluster_id for one in desk.catalog.listing.records] == ["c2"]
    assert not job.due(state)


@pytest.mark.parametrize(("id_", "is_chosen"), [("c2", True), (ID, False)])
def test_deploy_record_waits_for_a_backup_if_the_store_is_empty(
    tmp_path, monkeypatch, id_, is_chosen
):
    desk = Desk(tmp_path, monkeypatch)
    desk.begin("c2", "deploy")
    assert (desk.said, desk.store.files("timelines")) == ([], {})
    desk.add(base(5, 1, cluster_id=id_))
    send_records(Repository(desk.run))
    assert [one.chosen for one in desk.catalog.listing.records] == [is_chosen]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_record_with_a_new_key_is_read(desk, encoding):
    text = TEXT.replace("{", '{"new": 1,\r\n')
    desk.store.put(f"timelines/{RESTORE.name}", text.encode(encoding))
    assert desk.catalog.listing.records == [RESTORE]


BAD_RECORDS = {
    "empty": b"",
    "not text": b"\xff\xfe\x00\xd8\x80",
    "truncated": TEXT[:-5].encode(),
    "too large": TEXT.encode() + b" " * MAX_SIZE,
    "mismatched name": TEXT.replace("c2", "c3").encode(),
    "newer format": TEXT.replace('"format":1', '"format":2').encode(),
}


@pytest.mark.parametrize("content", BAD_RECORDS.values(), ids=BAD_RECORDS)
def test_unreadable_record_makes_the_timeline_ambiguous(desk, content):
    desk.add(base(5, 1, cluster_id="c2"))
    desk.store.put(f"timelines/{RESTORE.name}", content)
    catalog = desk.catalog
    assert catalog.history.chosen == [ID, "c2"]
    assert list(catalog.listing.unreadable.values()) == [
        f"timelines/{RESTORE.name}: not a valid timeline record"
    ]


def test_only_our_own_manifests_count_as_unreadable(desk):
    ours = base(40, 1).document
    for name in (
        ours,
        base(50, 0).file,
        base(5, 1, cluster="pre-prod").document,
        f"timelines/pre-{RESTORE.name}",
        f"timelines/{RESTORE.name}.1a2b.part",
        "timelines/prod-20269999T000000Z-c2.json",
    ):
        (desk.directory / name).write_text("?")
    listing = desk.catalog.listing
    assert list(listing.unreadable) == [ours]
    assert listing.records == []


def test_unreadable_backup_is_identified_by_its_file_not_by_the_error(
    desk, monkeypatch
):
    ours, theirs = base(40, 1), base(5, 1, cluster="pre-prod")
    for backup in (ours, theirs):
        (desk.directory / backup.document).write_text("?")
    monkeypatch.setattr(Store, "_read_manifest", Mock(side_effect=OpsError("failed")))
    listing = desk.catalog.listing
    assert listing.unreadable[ours.document] == "failed"
    assert theirs.document not in listing.unreadable
    assert ours.revision in {backup.revision for backup in listing.unreadable_backups}


def test_the_second_run_of_a_restore_records_nothing_twice(desk):
    desk.begin("c2", "restore", NEW)
    desk.begin("c2", "restore")
    assert [one.parent for one in desk.catalog.listing.records] == [ID]


def test_only_partial_files_of_the_sent_records_are_deleted(desk):
    name = "prod-20261122T200000Z-c2.json"
    others = [f"{name}.copy", f"other-{name}.1a2b.part"]
    for file in (f"{name}.1a2b.part", *others):
        (desk.directory / "timelines" / file).touch()
    desk.begin("c2", "restore", NEW)
    assert {*desk.store.files("timelines")} == {name, *others}


def test_record_notes_a_takeover_and_that_it_replaced_nothing(tmp_path, monkeypatch):
    desk = Desk(tmp_path, monkeypatch)
    desk.begin("c2", "restore", takes_over=True)
    (queued,) = UnsentRecords.of(desk.config)
    assert (queued.takes_over, queued.replaced_revision) == (True, 0)


def test_only_the_last_record_counts_as_a_repetition(tmp_path, monkeypatch):
    desk = Desk(tmp_path, monkeypatch)
    steps = [(id_, "restore") for id_ in ("c4", "c2", "c3", "c2")]
    for number, step in enumerate([*steps, ("c2", "backup"), ("c2", "backup")]):
        desk.run.now = lambda number=number: NOW + timedelta(minutes=number)
        desk.begin(*step)
    assert len(UnsentRecords.of(desk.config)) == 6


def test_queue_keeps_records_that_differ_in_id_cause_or_time(desk):
    changes = [{}, {"cluster_id": "c3"}, {"cause": "backup"}, {"began": NOW}]
    records = tuple(RESTORE.model_copy(update=change) for change in changes)
    for one in (*records, RESTORE):
        timeline_switch._queue(desk.run, one)
    assert UnsentRecords.of(desk.config) == records


def test_new_timeline_and_its_parent_count_as_this_clusters_own(desk):
    own = []
    catalog = Repository.catalog

    def spy(self, *ids):
        own.append(ids)
        return catalog(self, *ids)

    desk.patch(Repository, "catalog", spy)
    for _ in range(2):
        desk.begin("c2", "restore", NEW)
    assert own[0] == ("c2", ID)
    assert all("c2" in ids for ids in own if ids)
