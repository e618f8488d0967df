"""Which stored copy ``init --from`` trusts, and what the operator must review."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from etcdops.errors import Refused, UsageError
from etcdops.pki.extra_cas import fingerprints_in
from etcdops.recovery.project_dir.directory import Origin
from etcdops.tasks.init import from_store
from etcdops.tasks.init.from_store import StoredProject
from etcdops.tolerated import printing
from tests.support.builders.project_dirs import (
    FILES,
    FIRST,
    NOWHERE,
    Keys,
    MemoryStore,
    broken,
    cases,
    certificate,
    config_text,
    configured,
    directory,
    origin_at,
    public,
    record,
    write_files,
)
from tests.support.builders.runs import build_run

THEIRS = FILES | {"pki/theirs": b""}
UNSEALED = record(2, THEIRS, seals="")
COLLEAGUE = [record(3, THEIRS, seals="ba"), record(2, FILES, recipients="ab"), FIRST]


class Search:
    """A search of ``store`` by a machine with the ``secret`` keys.

    ``origin`` is None in an empty directory; ``answer`` is False without a terminal.
    """

    def __init__(
        self, monkeypatch, store, *, origin=None, secret="a", answer=False, backups=()
    ) -> None:
        self.shown = []
        keys = Keys(secret, "")
        project = origin and directory(origin=origin)
        ui = SimpleNamespace(ask=lambda _: answer)
        ui.warn = ui.step = ui.line = self.shown.append
        run = build_run(path=NOWHERE / "config.yaml", ui=ui)
        source = StoredProject({}, NOWHERE / "age.txt" if secret else None)

        def read_records(*args):
            assert args == (MemoryStore(), "test", keys)
            return store

        monkeypatch.setattr("sys.stdin.isatty", lambda: answer is not False)
        monkeypatch.setattr(from_store.records, "read_records", read_records)
        monkeypatch.setattr(from_store, "_keys", {source.identity: keys}.get)
        monkeypatch.setattr(from_store, "ProjectDir", lambda config: config and project)
        monkeypatch.setattr(
            from_store,
            "existing_config",
            lambda path: path and project and project.config,
        )
        monkeypatch.setattr(
            from_store, "config_text", lambda backups, keys: f"{len(backups)} {keys}"
        )
        self.find = lambda: from_store._find_trusted_copy(
            run, MemoryStore(), keys, "test", backups, source
        )


@cases(
    "store, given, number, skipped",
    {
        "authentic": ([record(2, THEIRS), FIRST], {}, 2, []),
        "record without files": ([record(2), FIRST], {}, 1, []),
        "broken": ([broken(2), FIRST], {}, 1, [2]),
        "broken but older": ([FIRST, broken(0)], {}, 1, []),
        "different key": ([record(2, THEIRS, reader="b"), FIRST], {}, 1, [2]),
        "invalid config": ([record(2, configured("a: 1")), FIRST], {}, 1, [2]),
        "accepted": ([UNSEALED, FIRST], {"answer": " Yes "}, 2, []),
        "rejected": ([UNSEALED, FIRST], {"answer": "y"}, 1, [2]),
        "rejected before": (
            [UNSEALED, FIRST],
            {"origin": origin_at(3, path=FIRST.path)},
            1,
            [],
        ),
        "same number as the origin": (
            [record(1, FILES, rival=1)],
            {"origin": origin_at(1)},
            1,
            [],
        ),
        "unsealed origin": ([UNSEALED], {"origin": origin_at(2)}, 2, []),
        "colleague": (COLLEAGUE, {"origin": origin_at(1)}, 3, []),
        "new key": (
            [record(2, THEIRS, seals="bb", reader="b")],
            {"origin": origin_at(1), "secret": "b"},
            2,
            [],
        ),
    },
)
def test_newest_trusted_copy_is_used(monkeypatch, store, given, number, skipped):
    source = Search(monkeypatch, store, **given).find()
    assert (source.record.number, source.skipped_numbers) == (number, skipped)
    assert source.files == (FILES if number == 1 else THEIRS)
    assert source.record in source.history.intact


@cases(
    "store, given, kind",
    {
        "unsealed": ([UNSEALED, FIRST], {}, "no-terminal"),
        "stranger": ([record(2, THEIRS, seals="ca")], {}, "no-terminal"),
        "stranger, existing directory": (
            [record(2, THEIRS, seals="ca")],
            {"origin": origin_at(1)},
            "no-terminal",
        ),
        "colleague, new machine": (COLLEAGUE, {}, "no-terminal"),
        "colleague, no origin": (COLLEAGUE, {"origin": Origin()}, "no-terminal"),
        "no answer": ([UNSEALED, FIRST], {"answer": None}, "not-confirmed"),
        "all rejected": ([UNSEALED], {"answer": "no"}, "not-confirmed"),
        "rollback": ([FIRST], {"origin": origin_at(2)}, "older-pki"),
    },
)
def test_untrusted_or_older_copy_is_refused(monkeypatch, store, given, kind) -> None:
    with pytest.raises(Refused) as refused:
        Search(monkeypatch, store, **given).find()
    assert refused.value.kind == kind


def backup(recipients: str = "") -> SimpleNamespace:
    return SimpleNamespace(
        name="a", encrypted=bool(recipients), recipients=public(recipients)
    )


@cases(
    "store, secret, backups, error",
    {
        "plain": ([], "", [backup(), backup("a")], None),
        "encrypted": ([broken(1)], "a", [backup("ab"), backup("b")], None),
        "no backup": ([], "a", [], "no backup"),
        "no identity": ([], "", [backup("a")], "encrypted"),
        "no identity for the copy": ([FIRST], "", [backup()], "encrypted"),
        "wrong identity": ([], "a", [backup("b")], "cannot read"),
    },
)
def test_config_without_a_copy_lists_only_our_own_keys(
    monkeypatch, store, secret, backups, error
) -> None:
    search = Search(monkeypatch, store, secret=secret, backups=backups)
    with pytest.raises(UsageError, match=error) if error else nullcontext():
        source = search.find()
        assert (source.record, source.text) == (None, f"2 { {*public(secret)} }")
        assert source.skipped_numbers == [stored.number for stored in store]


def test_review_shows_every_ca_and_setting(monkeypatch) -> None:
    files = configured("notify: {command: 'a \"b\"'}") | {
        "pki/ca.pem": certificate(1),
        "pki/trusted/a.pem": certificate(2),
        "pki/clients/shop/client.pem": certificate(3),
    }
    search = Search(monkeypatch, [record(1, files, seals="")], answer="yes")
    search.find()
    assert [line for line in search.shown if line.startswith('"pki/')] == [
        f'"{name}" {min(fingerprints_in(files[name]))}'
        for name in ("pki/ca.pem", "pki/trusted/a.pem")
    ]
    assert r'notify.command: "a \"b\""' in search.shown
    assert f'backup.age.recipients: ["{public("a")[0]}"]' in search.shown


def test_review_is_not_buried_in_defaults(monkeypatch) -> None:
    search = Search(monkeypatch, [UNSEALED], answer="yes")
    search.find()
    sections = {line.split(".")[0] for line in search.shown}
    assert "backup" in sections and "ssh" not in sections


def test_review_escapes_control_characters() -> None:
    lines = from_store._setting_lines({"X\x1b": NOWHERE})
    assert [*lines] == [r'X\u001b: "/nonexistent"']


@pytest.mark.parametrize(
    ("names", "wanted", "chosen"),
    [("a", "", "a"), ("ab", "b", "b"), ("a", "b", None), ("ab", "", None)],
)
def test_cluster_is_never_guessed(names: str, wanted: str, chosen) -> None:
    with nullcontext() if chosen else pytest.raises(UsageError):
        assert from_store._choose_cluster({*names}, wanted, "store", "--name") == chosen


def test_only_a_missing_or_sample_config_counts_as_absent(tmp_path, monkeypatch):
    path = tmp_path / "config.yaml"
    assert from_store.existing_config(path) is None
    assert from_store._existing_cluster_name(path) == ""
    write_files(tmp_path, FILES)
    assert from_store._existing_cluster_name(path) == "test"
    monkeypatch.setattr(from_store, "is_sample_config", config_text().__eq__)
    assert from_store.existing_config(path) is None


def test_echo_shows_why_a_stored_config_is_invalid(monkeypatch) -> None:
    monkeypatch.setattr(StoredProject, "keys", Keys())
    lines = []
    with printing(lines.append):
        files = from_store._decrypt_files(
            build_run(), record(2, configured("a: 1")), StoredProject({}, NOWHERE)
        )
    assert files is None and len(lines) == 1
