"""When a record is added to the store, and what it contains."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from etcdops import paths
from etcdops.errors import OpsError
from etcdops.recovery.project_dir import records, save
from etcdops.recovery.project_dir.directory import Origin
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.update import Copy
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.host_trust import HostTrust
from tests.support.builders import cluster_state
from tests.support.builders.project_dirs import (
    FACTS,
    FILES,
    FIRST,
    KEYS,
    NOWHERE,
    MemoryStore,
    cases,
    compared,
    configured,
    directory,
    origin_at,
    path_of,
    public,
    record,
    seal,
)
from tests.support.builders.runs import build_run
from tests.support.recordings import snapshots

OURS = FILES | {"pki/ours": b""}
OFF = {"files": configured(include=False)}
TRUST = HostTrust(cas=("ca",), revoked=("1",))
REVOKED = PkiMetadata(cas=("ca",), revoked=("1",))
ROTATED = PkiMetadata(cas=("new",), former_cas=("ca",))


@pytest.fixture(autouse=True)
def origins(monkeypatch) -> list[Origin]:
    """The origins that are written, none of which reaches the disk."""
    written = []

    def write(origin: Origin, pki) -> None:
        assert pki == NOWHERE / "pki"
        written.append(origin)

    monkeypatch.setattr(Origin, "write", write)
    return written


class FakeRepository:
    def __init__(self, addresses=("192.0.2.2",), purposes=()) -> None:
        self.store = MemoryStore()
        self.warnings = []
        self.run = build_run(ui=SimpleNamespace(warn=self.warnings.append))
        backups = [SimpleNamespace(name=name, purpose=name) for name in purposes]
        self.catalog = lambda: SimpleNamespace(
            history=SimpleNamespace(chosen=["a1"]),
            addresses_of={"a1": addresses}.get,
            own_backups=backups,
        )

    def save(self, observed={}, *, with_copy=False, options={}, **given):  # noqa: B006
        """Save, and return the record that was added, if any."""
        before = {*self.store}
        comparison = compared(**given)
        copy = Copy(comparison.directory.files, {}, "a:/b") if with_copy else None
        with (
            patch.object(save, "store_of", lambda run: run and self.store),
            patch.object(Repository, "catalog", lambda _: self.catalog()),
        ):
            path = save.save(self.run, comparison, observed, copy, **options)
        added = next((new for new in read(self.store) if new.path not in before), None)
        assert path == (added.path if added and added.record.encrypted else "")
        return added


def read(store: MemoryStore) -> list:
    return [*records.read_records(store, "test", KEYS)]


def add(store: MemoryStore, stored):
    return replace(stored, path=records.add_record(store, stored.record, KEYS).path)


def test_copy_is_sealed_and_becomes_the_origin(origins) -> None:
    repository = FakeRepository()
    hosts = {"timers": ("a",), "trust": TRUST, "trust_after": "b"}
    copy = repository.save(
        with_copy=True, files=OURS, store=[record(2, **hosts), FIRST]
    )
    expected = record(
        3, OURS, parent=FIRST.path, encrypted="", version={}, owner="a:/b", **hosts
    ).record
    assert copy.record == expected.model_copy(
        update={"encrypted": copy.record.encrypted}
    )
    assert (records.decrypt(copy, KEYS), copy.seals) == (OURS, {seal("aa")})
    (origin,) = origins
    assert (origin.path, origin.checksum) == (copy.path, copy.checksum)
    assert origin.files == records.digests(OURS)
    assert not repository.warnings


COPY = {"with_copy": True}
REPLACING = {"options": {"replaces_cas": True}}
ROTATED_THERE = {"store": [record(2, facts=ROTATED), FIRST]}
REVOKED_THERE = {"store": [record(2, facts=REVOKED), FIRST]}


@cases(
    "given, expected",
    {
        "nothing new": ({}, None),
        "revoked here": ({"facts": REVOKED}, {"facts": REVOKED, "digest": ""}),
        "revoked there": (REVOKED_THERE, None),
        "revoked on the hosts": ({"observed": {"trust": TRUST}}, {"facts": REVOKED}),
        "earlier observation": ({"store": [record(2, trust=TRUST), FIRST]}, None),
        "timers": ({"observed": {"timers": ()}}, {"timers": (), "trust_after": ""}),
        "first record": (
            {"store": [], "origin": Origin()},
            {"number": 1, "parent": "", "trust_after": "", "timers": None},
        ),
        "outdated CAs": (COPY | ROTATED_THERE, None),
        "deployed CAs": (COPY | ROTATED_THERE | REPLACING, {"facts": FACTS}),
        "deployed, same CAs": (COPY | REVOKED_THERE | REPLACING, {"facts": REVOKED}),
        "copies are turned off": (COPY | OFF, {"ends_copies": True}),
        "synced commits": (
            COPY | {"origin": origin_at(1, commits={"c1"})},
            {"commits": frozenset({"c1"})},
        ),
        "origin was deleted": (
            COPY | {"origin": origin_at(5)},
            {"number": 6, "parent": path_of(5)},
        ),
        "newer copy": (
            COPY | {"store": [record(2, OURS), FIRST]},
            {"parent": path_of(2)},
        ),
        "rejected copy": (
            COPY
            | {"store": [record(2, OURS)], "origin": origin_at(3, path=path_of(1))},
            {"parent": path_of(1)},
        ),
        "no origin": (
            OFF | {"origin": Origin(), "facts": REVOKED},
            {"parent": path_of(1), "recipients": public("a")},
        ),
    },
)
def test_record_is_added_only_for_something_new(given, expected) -> None:
    added = FakeRepository().save(**given)
    assert (added and added.record.model_dump(include={*(expected or ())})) == (
        expected
        and FIRST.record.model_copy(update=expected).model_dump(include={*expected})
    )


@pytest.mark.parametrize(
    ("purposes", "name"), [(["rescue", "backup"], "backup"), (["rescue"], "")]
)
def test_observation_is_dated_by_the_newest_regular_backup(purposes, name) -> None:
    added = FakeRepository(purposes=purposes).save({"trust": TRUST})
    assert (added.record.trust, added.record.trust_after) == (TRUST, name)


@pytest.mark.parametrize(
    ("addresses", "is_stored"),
    [
        (["192.0.2.2", "192.0.2.3"], True),
        (["192.0.2.3"], False),
        (["localhost"], True),
        ([], True),
    ],
)
def test_directory_for_different_hosts_is_not_stored(addresses, is_stored) -> None:
    repository = FakeRepository(addresses)
    with nullcontext() if is_stored else pytest.raises(OpsError):
        repository.save(with_copy=True)
    assert bool(repository.store) is is_stored


@cases(
    "settings, old_store, is_announced",
    {
        "moved": ({"dir": "old"}, "old", True),
        "not moved": ({}, "old", False),
        "origin of 0.2.0": (None, "old", False),
        "same store": ({"dir": "old"}, "same", False),
        "unrelated store": ({"dir": "old"}, "empty", False),
    },
)
def test_move_is_announced_only_in_the_previous_store(
    monkeypatch, settings, old_store, is_announced
) -> None:
    repository = FakeRepository()
    stores = {"old": MemoryStore(), "same": repository.store, "empty": MemoryStore()}
    first = add(repository.store, FIRST)
    add(stores["old"], FIRST)

    def open_store(config):
        assert config.backup.dir == "old" or not is_announced
        return nullcontext(stores[old_store])

    monkeypatch.setattr(save, "open_store", open_store)
    monkeypatch.setattr(History, "read", lambda _, store: History.of(read(store)))
    origin = origin_at(1, path=first.path, store=settings)
    repository.save(with_copy=True, store=[first], origin=origin)
    notices = [new for new in read(stores[old_store]) if new.record.moved_to]
    assert [(new.record.moved_to, new.seals) for new in notices] == is_announced * [
        ("/nonexistent/backups", {seal("aa")})
    ]


def test_unreachable_previous_store_is_only_a_warning(monkeypatch) -> None:
    monkeypatch.setattr(save, "open_store", Mock(side_effect=OpsError("down")))
    repository = FakeRepository()
    assert repository.save(with_copy=True, origin=origin_at(1, store={"dir": "old"}))
    assert len(repository.warnings) == 1


@pytest.mark.parametrize(("cluster", "expected"), [("test", True), ("test-eu", False)])
def test_store_needs_a_backup_of_this_cluster(cluster: str, expected: bool) -> None:
    name = snapshots.manifest(b"", cluster=cluster).name
    store = MemoryStore({"notes": b"", f"{name}.json": b""})
    assert save.has_backup(directory().config, store) is expected


@cases(
    "existing, locked, files, expected",
    {
        "deployed": (
            [paths.IDENTITY, paths.BACKUP_TIMER],
            None,
            FILES,
            {"trust": TRUST, "timers": ("snapshot.schedule",)},
        ),
        "adopted": ([paths.ADOPTED], ["etcd01"], FILES, {"trust": TRUST, "timers": ()}),
        "destroyed": ([paths.BACKUP_TIMER], None, FILES, {"trust": TRUST}),
        "not locked": ([paths.IDENTITY], ["removed"], FILES, {}),
        "copies are off": ([paths.IDENTITY], None, OFF["files"], {"trust": TRUST}),
    },
)
def test_only_locked_members_are_observed(
    monkeypatch, existing, locked, files, expected
):
    def run_script(script: str, *candidates: str) -> SimpleNamespace:
        assert script == save.PRINT_EXISTING_PATHS
        lines = [f"{path}\n" for path in candidates if path in existing]
        return SimpleNamespace(stdout="".join(lines))

    def try_all(action, names):
        host = SimpleNamespace(run=run_script)
        return {"bare": ""} | {name: action(host) for name in names}

    run = build_run(
        config=cluster_state.config(members=("etcd01", "etcd09")),
        operation=locked and SimpleNamespace(lock=SimpleNamespace(hosts=locked)),
        fleet=SimpleNamespace(try_all=try_all),
    )
    monkeypatch.setattr(
        save, "read_trust", lambda run, names: run and names == ["etcd01"] and TRUST
    )
    assert save.observe_hosts(run, directory(files).config) == expected


@pytest.mark.parametrize("ours", [FILES, FILES | {"pki/ours": b"conflict"}])
def test_copy_with_files_that_the_directory_lacks_is_not_its_origin(origins, ours):
    store = [record(2, OURS), FIRST]
    assert FakeRepository().save(with_copy=True, files=ours, store=store)
    assert not origins
