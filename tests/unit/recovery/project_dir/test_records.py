"""Which files in the store count as records, and which files a copy may contain."""

import base64
from dataclasses import replace
from hashlib import sha256

import pytest

from etcdops.errors import DamagedData, OpsError
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.records import BrokenRecord, StoredRecord
from tests.support.builders.project_dirs import (
    FILES,
    FIRST,
    KEYS,
    Keys,
    MemoryStore,
    cases,
    record,
    seal,
)


def read(store: MemoryStore) -> list:
    return [*records.read_records(store, "test", KEYS)]


def test_records_of_the_cluster_are_read_newest_first() -> None:
    store = MemoryStore({"folder/notes": b""})
    old = record(999_999).record
    new = record(1_000_000).record
    old_path = records.add_record(store, old, KEYS).path
    new_path = records.add_record(store, new, Keys("")).path
    records.add_record(store, old.model_copy(update={"cluster": "test-eu"}), KEYS)
    assert records.NAME.fullmatch(old_path.removeprefix("folder/"))
    assert read(store) == [
        StoredRecord(new_path, new, frozenset(), is_keyless=True),
        StoredRecord(old_path, old, frozenset({seal("aa")}), is_keyless=False),
    ]


@cases(
    "damage",
    {
        "no record": lambda content: b"x" + content,
        "no seals": lambda content: content.partition(b"\n")[0],
        "wrong seal": lambda content: content.replace(b'": "', b'": "0'),
        "changed and unsealed": lambda content: b" %b\n{}" % content.split(b"\n")[0],
    },
)
def test_damaged_record_is_broken(damage) -> None:
    store = MemoryStore()
    path = records.add_record(store, FIRST.record, KEYS).path
    store[path] = damage(store[path])
    assert read(store) == [BrokenRecord(path, 1)]


def test_renumbered_record_is_broken() -> None:
    store = MemoryStore()
    path = records.add_record(store, FIRST.record, KEYS).path
    renamed = path.replace("-000001-", "-000007-")
    assert read(MemoryStore({renamed: store[path]})) == [BrokenRecord(renamed, 7)]


@pytest.mark.parametrize(("excess", "kind"), [(0, StoredRecord), (1, BrokenRecord)])
def test_oversized_record_is_broken(monkeypatch, excess: int, kind: type) -> None:
    store = MemoryStore()
    path = records.add_record(store, FIRST.record, KEYS).path
    monkeypatch.setattr(records, "MAX_SIZE", len(store[path]) - excess)
    assert [*map(type, read(store))] == [kind]


@pytest.mark.parametrize(
    ("name", "is_kept"),
    [
        ("test-000001-00000000.jsonl.1.part", False),
        ("test-000001-00000000.jsonl", True),
        ("test-eu-000001-00000000.jsonl.1.part", True),
        ("notes.part", True),
    ],
)
def test_only_partial_records_of_the_cluster_are_deleted(name, is_kept) -> None:
    store = MemoryStore({f"folder/{name}": b""})
    records.add_record(store, FIRST.record, KEYS)
    assert (f"folder/{name}" in store) is is_kept


def test_record_is_added_without_permission_to_delete() -> None:
    def deny(path: str) -> None:
        raise OpsError("denied")

    store = MemoryStore({f"{FIRST.path}.1.part": b""})
    store.delete = deny
    assert records.add_record(store, FIRST.record, KEYS).path in store


def test_copy_yields_its_files() -> None:
    assert records.decrypt(FIRST, KEYS) == FILES


@pytest.mark.parametrize(
    "name", ["inv", "/x", "pki/../x", "pki/.git/x", "pki//x", "pki/ca.pem/x"]
)
def test_copy_with_an_invalid_file_name_is_rejected(name: str) -> None:
    with pytest.raises(DamagedData):
        records.decrypt(record(1, FILES | {name: b""}), KEYS)


def test_copy_without_a_config_is_rejected() -> None:
    with pytest.raises(DamagedData):
        records.decrypt(record(1, {"pki/ca.pem": b""}), KEYS)


def test_malformed_copy_is_rejected() -> None:
    fields = {"encrypted": base64.b64encode(KEYS.encrypt(b"[]")).decode()}
    with pytest.raises(DamagedData):
        records.decrypt(
            replace(FIRST, record=FIRST.record.model_copy(update=fields)), KEYS
        )


def test_checksum_covers_the_first_line() -> None:
    store = MemoryStore()
    added = records.add_record(store, record(1).record, KEYS)
    line = store[added.path].partition(b"\n")[0]
    assert added.checksum == read(store)[0].checksum == sha256(line).hexdigest()
