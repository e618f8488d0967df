"""How far back the records are read, and which of them are authentic."""

from dataclasses import replace

import pytest

from etcdops.recovery.project_dir import history
from etcdops.recovery.project_dir.directory import Origin
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from tests.support.builders.project_dirs import (
    FACTS,
    FILES,
    FIRST,
    KEYS,
    ORIGIN,
    broken,
    cases,
    config_text,
    directory,
    origin_at,
    path_of,
    public,
    record,
)

OTHER = PkiMetadata(cas=("other",))
NEW = {"origin": Origin()}
NO_AGE = {"files": {"config.yaml": config_text().partition(b"backup:")[0]}}


def copy(number: int, **fields):
    return record(number, FILES, **fields)


@cases(
    "store, local, count",
    {
        "newest is enough": ([copy(2), FIRST], NEW, 1),
        "to the origin": ([copy(3), copy(2), FIRST], {"origin": origin_at(2)}, 2),
        "past a broken record": ([broken(3), copy(2), FIRST], NEW, 2),
        "to a copy": ([record(3), copy(2), FIRST], NEW, 2),
        "no copy exists": ([record(2, parent=""), record(1)], NEW, 1),
        "0.2.0 with age": ([record(2, parent=None), FIRST], NEW, 2),
        "0.2.0 without age": ([record(2, parent=None), FIRST], NEW | NO_AGE, 1),
        "to related CAs": ([copy(3, facts=OTHER), record(2), FIRST], NEW, 2),
        "related CAs first": ([record(3), copy(2, facts=OTHER), FIRST], NEW, 2),
        "origin first": (
            [copy(3, facts=OTHER), copy(2), FIRST],
            {"origin": origin_at(3)},
            2,
        ),
    },
)
def test_reading_stops_once_a_comparison_is_possible(monkeypatch, store, local, count):
    def read_records(source, cluster, keys):
        assert (cluster, keys) == ("test", KEYS)
        return source

    monkeypatch.setattr(history, "read_records", read_records)
    assert History.read(directory(**local), store) == History.of(store[:count])


@pytest.mark.parametrize(
    ("store", "number"),
    [([], 0), ([record(3), broken(2)], 3), ([broken(3), FIRST], 3)],
)
def test_highest_number_includes_broken_records(store, number: int) -> None:
    assert History.of(store).number == number


def test_records_are_looked_up_among_the_intact_ones() -> None:
    newest = record(2)
    known = History.of([broken(3), newest, FIRST])
    assert (known.newest, known.copies) == (newest.record, [FIRST])
    assert (known.find(FIRST.path), known.find(broken(3).path)) == (FIRST, None)
    assert History().newest is None


@cases(
    "own, expected",
    {
        "related": (FACTS, FACTS),
        "no CAs": (PkiMetadata(), OTHER),
        "unrelated": (PkiMetadata(cas=("third",)), PkiMetadata()),
    },
)
def test_metadata_of_unrelated_cas_is_ignored(own, expected) -> None:
    assert History([record(2, facts=OTHER), FIRST]).facts_for(own) == expected


@cases(
    "store, parent",
    {
        "recorded": ([copy(3, parent=path_of(1)), copy(2), FIRST], path_of(1)),
        "0.2.0": ([copy(3, parent=None), record(2), FIRST], path_of(1)),
        "0.2.0 race": ([copy(1, rival=1, parent=None), FIRST], ""),
    },
)
def test_parent_is_recorded_or_the_previous_copy(store, parent) -> None:
    assert History.of(store).intact[0].record.parent == parent


# The records are listed oldest first, each with whether it is authentic.
@cases(
    "store",
    {
        "trusted key": [(copy(2), True)],
        "unknown key": [(copy(2, seals="ca"), False)],
        "no seal": [(copy(2, seals=""), False)],
        "older than the origin": [(copy(0, recipients="b"), True), (copy(2), True)],
        "same number as the origin": [(copy(1, rival=1), True)],
        "rival of the origin removes a key": [
            (copy(1, rival=1, recipients="b"), True),
            (copy(2), False),
        ],
        "unsealed origin from 0.3.0": [
            (replace(copy(1, seals=""), checksum="a"), True)
        ],
        "added key": [(copy(2, recipients="ab"), True), (copy(3, seals="ba"), True)],
        "removed key": [(copy(2, recipients="b"), True), (copy(3), False)],
        "key added by a stranger": [
            (copy(2, seals="ca", recipients="ac"), False),
            (copy(3, seals="ca"), False),
        ],
        "key added without a copy": [
            (record(2, recipients="ab"), True),
            (copy(3, seals="ba"), False),
            (copy(4), True),
        ],
        "key that only the origin lists": [
            (copy(1, recipients="ab"), True),
            (copy(2, seals="ba"), False),
        ],
    },
)
def test_trust_follows_the_recipients_of_authentic_copies(store) -> None:
    known = History([stored for stored, _ in reversed(store)])
    expected = {stored.path for stored, is_authentic in store if is_authentic}
    assert known.authentic_since(ORIGIN, public("a")) == expected


def test_record_with_the_name_of_the_origin_must_have_its_checksum() -> None:
    origin = ORIGIN.model_copy(update={"checksum": "a"})
    assert not History([copy(1, seals="")]).authentic_since(origin, public("a"))


@cases(
    "own, store",
    {
        "own key": ("a", [(FIRST, True), (copy(2), True)]),
        "no key": ("", [(FIRST, False)]),
        "no seal": ("a", [(copy(1, seals=""), False)]),
        "unknown key": ("a", [(copy(1, seals="ca"), False)]),
        "only one of two keys": ("ab", [(FIRST, False)]),
        "retired key": (
            "ab",
            [
                (copy(1, seals="aa bb", recipients="b"), True),
                (copy(2), False),
                (copy(3, seals="bb"), True),
            ],
        ),
        "key retired without a copy": (
            "ab",
            [(record(1, seals="aa bb"), True), (copy(2), False)],
        ),
        "colleague": (
            "a",
            [(copy(1, recipients="ab"), True), (copy(2, seals="ba"), False)],
        ),
        "all keys retired": ("a", [(copy(1, recipients="b"), True), (copy(2), False)]),
    },
)
def test_new_machine_trusts_only_its_own_current_keys(own, store) -> None:
    known = History([stored for stored, _ in reversed(store)])
    expected = {stored.path for stored, is_authentic in store if is_authentic}
    assert known.authentic_for_new_machine({*public(own)}) == expected
