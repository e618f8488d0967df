"""restore-keys: which keys it writes or skips, and how it batches them."""

from collections.abc import Iterable, Sequence
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.errors import OpsError, Refused, UsageError
from etcdops.formats.etcd.key_format import KeyValue, unchanged_since
from etcdops.formats.etcd_files.read_keys import count_keys, read_changes
from etcdops.recovery.execution import executor
from etcdops.recovery.plan.member_wal import TIMES
from etcdops.recovery.plan.recovery_target import AtRevision
from etcdops.recovery.snapshots.snapshot_ref import Backup, LocalFile
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.key_client import BATCH
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history import historical_keys
from etcdops.tasks.keys.history.historical_keys import live_keys, read_document
from etcdops.tasks.restore_keys import restore_keys
from etcdops.tasks.restore_keys.hints import RestoreHints
from etcdops.tasks.restore_keys.write_keys import BATCH_SIZE, batches, compare
from tests.support.builders.cluster_state import status, view
from tests.support.builders.host_wals import set_members
from tests.support.fakes.fleet import EtcdctlFleet, PresetFleet, ended, run_of
from tests.support.recordings import snapshots


def at(key: str, value: str, revision: int = 1, lease: int = 0) -> KeyValue:
    return KeyValue(key.encode(), value.encode(), revision, lease)


def deleted(key: str) -> KeyValue:
    return KeyValue(key.encode(), b"", 1, version=0)


def test_compare_finds_missing_changed_and_unchanged_keys() -> None:
    old = {
        pair.key: pair
        for pair in (at("/a", "1"), at("/b", "2"), at("/c", "3"), at("/d", "4"))
    }
    comparison = compare(
        old.values(), [at("/b", "2", 9), at("/c", "new", 8), at("/x", "only now")]
    )
    assert comparison.missing == [
        old[b"/a"]._replace(changed=0),
        old[b"/d"]._replace(changed=0),
    ]
    assert comparison.changed == [old[b"/c"]._replace(changed=8)]
    assert comparison.same == 1


def test_key_that_currently_has_a_lease_is_skipped() -> None:
    """The old value would be written without a lease and never expire."""
    comparison = compare([at("/owner", "nobody")], [at("/owner", "node7", 9, lease=7)])
    assert (comparison.changed, comparison.leased) == ([], 1)


def test_live_keys_omits_deleted_keys() -> None:
    history = [
        at("/a", "1"),
        at("/b", "1"),
        deleted("/a"),
        at("/b", "2"),
        deleted("/x"),
    ]
    assert live_keys(history) == {b"/b": at("/b", "2")}


def test_keys_that_exceed_the_memory_limit_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(historical_keys, "MAX_SIZE", 20)
    again = [at("/a", "0123456789")] * 5
    assert len(live_keys(again)) == 1
    with pytest.raises(UsageError, match="these keys and their values exceed"):
        live_keys([*again, at("/b", "0123456789")])


@pytest.mark.parametrize("name", snapshots.NAMES)
def test_live_keys_of_a_snapshot_match_its_key_count(name: str, tmp_path: Path) -> None:
    path = snapshots.put(tmp_path / "a.db", snapshots.content(name))
    assert (
        len(live_keys(read_changes(path)))
        == count_keys(path)
        == snapshots.said(name)["keys"]
    )


@given(st.lists(st.integers(0, 2 * BATCH_SIZE), max_size=2 * BATCH + 5))
def test_batches_fit_into_a_transaction(sizes: list[int]) -> None:
    wanted = [KeyValue(b"k", memoryview(bytes(size)), 0) for size in sizes]  # type: ignore[arg-type]
    parts = list(batches([wanted[:3], wanted[3:]]))
    assert [change for batch in parts for change in batch] == wanted
    for batch in parts:
        assert 1 <= len(batch) <= BATCH
        assert (
            len(batch) == 1
            or sum(1 + len(change.value) for change in batch) <= BATCH_SIZE
        )


def test_a_group_stays_in_one_transaction() -> None:
    group = [at("/owner", ""), at("/password", ""), at("/claim", "")]
    assert [len(batch) for batch in batches([group] * 40)] == [99, 21]


class Cluster:
    """A fake key client; the keys in ``meanwhile`` change before the first write."""

    def __init__(
        self,
        *keys: KeyValue,
        meanwhile: Iterable[KeyValue] = (),
    ) -> None:
        self.keys = {pair.key: pair for pair in keys}
        self._meanwhile = meanwhile
        self.requests = 0

    def cluster_id(self) -> str:
        return ""

    def read(self, first: bytes, end: bytes, revision: int = 0) -> list[KeyValue]:
        return [pair for key, pair in sorted(self.keys.items()) if first <= key < end]

    def read_each(self, keys: Sequence[bytes]) -> list[KeyValue]:
        return [self.keys[key] for key in keys if key in self.keys]

    def send_all(
        self, requests: Sequence[str], conditions: Sequence[str]
    ) -> list[dict[str, Any]]:
        self.keys |= {pair.key: pair for pair in self._meanwhile}
        self.requests += 1
        present = {key: pair.changed for key, pair in self.keys.items()}
        words = [request.split('"') for request in requests]
        names = [word[1].encode() for word in words]
        if list(conditions) != [
            unchanged_since(present.get(name, 0), name) for name in names
        ]:
            return []
        self.keys |= {
            name: KeyValue(name, word[3].encode(), 100)
            for name, word in zip(names, words, strict=True)
        }
        return [{} for _ in requests]


def call(
    run: Run, prefix: str = "/", snapshot: str | None = None, **given: Any
) -> None:
    flags = {
        "at": None,
        "revision": None,
        "to": None,
        "exact": False,
        "overwrite": False,
        "in_hex": False,
    }
    restore_keys.restore_keys(run, prefix, snapshot, **flags | given)


def restore(
    monkeypatch: pytest.MonkeyPatch,
    cluster: Cluster,
    old: Sequence[KeyValue],
    **given: Any,
) -> None:
    monkeypatch.setattr(restore_keys, "KeyClient", lambda run: cluster)
    monkeypatch.setattr(
        restore_keys,
        "read_backup",
        lambda run, id_, source, prefix: (
            "latest",
            live_keys(old),
            restore_keys.OTHER_SOURCE_HINT,
        ),
    )
    run = run_of(EtcdctlFleet(ended("")))
    run.yes = True
    call(run, **{"snapshot": "latest"} | given)


@pytest.mark.parametrize(
    ("to", "flags"), [(None, ""), ("/old copy/", " '--to=/old copy/'")]
)
def test_keeping_every_changed_key_is_refused(
    monkeypatch: pytest.MonkeyPatch, to: str | None, flags: str
) -> None:
    cluster = Cluster(at(f"{to or '/'}a", "new", 9), at(f"{to or '/'}b", "2", 3))
    with pytest.raises(Refused) as refused:
        restore(monkeypatch, cluster, [at("/a", "1"), at("/b", "2")], to=to)
    command = f"`inv restore-keys /{flags} --snapshot=latest --overwrite`"
    assert refused.value.hint.endswith(command)
    assert cluster.requests == 0


def test_skipping_every_key_for_its_lease_is_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    leader = at("/leader", "me", 5, lease=77)
    with pytest.raises(Refused, match="lease"):
        restore(monkeypatch, Cluster(), [leader])
    restore(monkeypatch, Cluster(at("/a", "1")), [leader, at("/a", "1")])


def test_only_missing_keys_are_written(
    monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    cluster = Cluster(at("/b", "new", 9), at("/c", "3", 3), at("/z", "z", 10))
    old = [
        at("/a", "1"),
        at("/b", "2"),
        at("/c", "3"),
        at("/leader", "me", 5, lease=77),
    ]
    restore(monkeypatch, cluster, old)
    said = capsys.readouterr()
    assert said.out == "1 key restored\n"
    assert (
        "latest has 4 keys: 1 missing, 1 with a different value, 1 unchanged, 1 with a"
        " lease" in said.err
    )
    assert "use --overwrite to restore the values from " in said.err
    assert {key: pair.value for key, pair in cluster.keys.items()} == {
        b"/a": b"1",
        b"/b": b"new",
        b"/c": b"3",
        b"/z": b"z",
    }
    restore(monkeypatch, cluster, old, overwrite=True)
    assert (cluster.keys[b"/b"].value, cluster.requests) == (b"2", 2)
    restore(monkeypatch, cluster, old, overwrite=True)
    assert cluster.requests == 2
    said = capsys.readouterr()
    assert said.out == "1 key restored\nnothing to do\n"
    assert (
        "any keys that are still missing were deleted earlier; to use a different"
        " source, add --snapshot" in said.err
    )


def test_relative_time_uses_the_hosts_clocks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The control machine's clock is two hours behind."""
    wanted: list[Any] = []
    run = run_of(EtcdctlFleet(ended("")))
    monkeypatch.setattr(
        run.fleet, "try_all", lambda *_: run._clock.record_offset("etcd01", 7200)
    )
    monkeypatch.setattr(restore_keys, "KeyClient", lambda run: Cluster())
    monkeypatch.setattr(
        restore_keys,
        "read_backup",
        lambda *words: wanted.append(words[2].time) or ("", {}, ""),
    )
    with pytest.raises(OpsError, match="has no key"):
        call(run, at="10m")
    ahead = wanted[0] - datetime.now(UTC)
    assert timedelta(minutes=109) < ahead < timedelta(minutes=111)


def test_to_flag_writes_under_a_different_prefix(
    monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    cluster = Cluster(at("/a", "new", 9), at("/old/b", "mine", 8))
    restore(monkeypatch, cluster, [at("/a", "1"), at("/b", "2")], to="/old/")
    assert {key: pair.value for key, pair in cluster.keys.items()} == {
        b"/a": b"new",
        b"/old/a": b"1",
        b"/old/b": b"mine",
    }


@pytest.mark.parametrize(
    ("moment", "values"),
    [
        ({"revision": "34"}, {b"/pod-29": b"129", b"/pod-30": b"130"}),
        ({"revision": "35"}, {b"/pod-29": b"129", b"/pod-30": b"changed"}),
        ({"at": "2026-11-22 20:00 UTC"}, {b"/pod-30": b"changed"}),
    ],
)
def test_keys_are_restored_from_an_earlier_point_in_a_backup(
    moment: dict[str, str],
    values: dict[bytes, bytes],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    path = snapshots.put(tmp_path / "a.db", snapshots.content("3.6.16"))
    path.with_suffix(".json").write_bytes(snapshots.manifest(path.read_bytes()).dump())
    cluster = Cluster()
    monkeypatch.setattr(restore_keys, "KeyClient", lambda run: cluster)
    run = run_of(PresetFleet({}))
    set_members(monkeypatch)
    run.config, run.yes = snapshots.config(tmp_path), True
    call(run, "/registry/pods/default/", str(path), to="/", **moment)
    live_keys = {
        name: pair.value.lstrip(b"0")
        for name, pair in cluster.keys.items()
        if name > b"/pod-28"
    }
    assert live_keys == values


def test_source_for_a_time_is_chosen_automatically(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: Any
) -> None:
    monkeypatch.setattr(restore_keys, "KeyClient", lambda run: Cluster())
    run = run_of(PresetFleet({}))
    run.config, run.dry_run = snapshots.config(tmp_path, dir=str(tmp_path)), True
    set_members(monkeypatch)
    for days in (1, 2, 3):
        data = snapshots.content("3.6.16")
        manifest = snapshots.manifest(data, age=timedelta(days=days), cluster_id="b")
        snapshots.put(tmp_path / manifest.file, data)
        snapshots.put(tmp_path / f"{manifest.name}.json", manifest.dump())
    call(run, at="2026-11-20 20:00 UTC")
    assert "Z-r36 at revision 36" in capsys.readouterr().err

    def take(run: object, views: object, target: Path) -> Manifest:
        return snapshots.manifest(snapshots.put(target, data).read_bytes())

    monkeypatch.setattr(executor.create, "snapshot_best_effort", take)
    for backup in tmp_path.glob("prod-*"):
        backup.unlink()
    times = [("b", "2026-11-21T20:00:30Z 35\n2026-11-21T20:02:00Z 36")]
    member = view(status=status(cluster_id=0xB, revision=36), probed={TIMES: times})
    set_members(monkeypatch, member)
    call(run, at="2026-11-21 20:01 UTC")
    assert "the running cluster at revision 35 " in capsys.readouterr().err


def test_keys_that_change_in_the_meantime_are_kept(
    monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    cluster = Cluster(meanwhile=[at("/5", "an application's", 50)])
    with pytest.raises(
        OpsError, match="the restore is incomplete: 9 keys written"
    ) as raised:
        restore(monkeypatch, cluster, [at(f"/{number}", "old") for number in range(10)])
    assert not capsys.readouterr().out
    (reason,) = raised.value.reasons
    assert (
        reason.message
        == "skipped 1 key that changed during the restore; the first is /5"
    )
    assert [pair.value for pair in cluster.keys.values()].count(b"old") == 9
    assert cluster.keys[b"/5"].value == b"an application's"


def test_a_backup_without_such_keys_is_an_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with pytest.raises(
        OpsError, match="latest has no key that starts with /"
    ) as caught:
        restore(monkeypatch, Cluster(), [])
    assert "inv snapshot.list" in caught.value.hint
    assert "inv snapshot.changes" in caught.value.hint


def test_hint_has_the_command_for_keys_deleted_before_the_backup(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    path = snapshots.put(tmp_path / "a.db", snapshots.content("3.6.16"))
    monkeypatch.setattr(restore_keys, "KeyClient", lambda run: Cluster())
    run = run_of(EtcdctlFleet(ended("")))
    run.config = snapshots.config(tmp_path)
    with pytest.raises(OpsError, match="has no key that starts with") as caught:
        call(run, "/registry/pods/default/pod-29", str(path))
    assert caught.value.hint.endswith(
        f"`inv restore-keys /registry/pods/default/pod-29 --snapshot={path}"
        " --revision=35 --exact`"
    )


@pytest.mark.parametrize("revision", ["0", "-1", "latest", "4711x", "٣"])
def test_invalid_revision_is_a_usage_error(revision: str) -> None:
    """It must never fall back to the newest backup."""
    with pytest.raises(UsageError, match="--revision must be a revision number"):
        call(run_of(EtcdctlFleet(ended(""))), revision=revision)


def test_exact_flag_restores_only_the_given_key(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = Cluster(at("/a/1", "bad", 7), at("/a/10", "new", 8))
    old = [at("/a/1", "1"), at("/a/10", "10")]
    restore(monkeypatch, cluster, old, prefix="/a/1", exact=True, overwrite=True)
    assert {key: pair.value for key, pair in cluster.keys.items()} == {
        b"/a/1": b"1",
        b"/a/10": b"new",
    }
    with pytest.raises(OpsError, match=r"has no key /a/$"):
        restore(monkeypatch, cluster, old, prefix="/a/", exact=True)


@pytest.mark.parametrize(
    ("flag", "message"), {"at": "must be a time", "to": "--to is empty"}.items()
)
def test_empty_flag_is_not_treated_as_omitted(flag: str, message: str) -> None:
    """An unset variable in a script must not cause the current keys to be written."""
    with pytest.raises(UsageError, match=message):
        call(run_of(EtcdctlFleet(ended(""))), **{flag: ""})


def test_future_revision_is_a_usage_error() -> None:
    said = "Error: etcdserver: mvcc: required revision is a future revision"
    with pytest.raises(UsageError, match="has not reached revision 7 yet"):
        call(run_of(EtcdctlFleet(ended(said))), revision="7")


def test_keys_are_read_from_a_json_export(tmp_path: Path) -> None:
    path = tmp_path / "flags.json"
    path.write_text('[{"key": "/a", "value": "x\u00fc"}, {"key": "/b", "value": ""}]')
    assert {key: entry.value for key, entry in read_document(path, False).items()} == {
        b"/a": "x\u00fc".encode(),
        b"/b": b"",
    }
    path.write_text('[{"key": "/leader", "value": "x", "lease": true}]')
    assert read_document(path, False)[b"/leader"].lease
    path.write_text('[{"key": "2f61", "value": "ff00"}]')
    assert read_document(path, True)[b"/a"].value == b"\xff\x00"


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('{"key": 1}', "is not the output of get"),
        ("[1]", "is not the output of get"),
        ('[{"key": "/a", "value": 5}]', "is not the output of get"),
        ('[{"key": "/a", "value": "\udcfc"}]', "is not the output of get"),
        ("key: x", "is not the output of get"),
        (r'[{"key": "/a", "value": "\\xff"}]', "may contain binary data"),
    ],
)
def test_invalid_json_export_is_a_usage_error(
    tmp_path: Path, text: str, why: str
) -> None:
    path = tmp_path / "flags.json"
    path.write_bytes(text.encode("utf-8", "surrogateescape"))
    with pytest.raises(UsageError, match=why):
        read_document(path, False)


def test_json_export_cannot_be_combined_with_a_revision() -> None:
    """Otherwise, the values from the time of the export would be written."""
    with pytest.raises(UsageError, match="the keys from a single point in time"):
        call(run_of(EtcdctlFleet(ended(""))), snapshot="app.json", revision="5")


def test_directory_error_suggests_the_file_in_it(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """`inv backup /srv/x` creates a directory that contains the file."""
    path = snapshots.put(tmp_path / "a.db", snapshots.content("3.6.16"))
    monkeypatch.setattr(restore_keys, "KeyClient", lambda run: Cluster())
    run = run_of(EtcdctlFleet(ended("")))
    run.config = snapshots.config(tmp_path)
    with pytest.raises(UsageError, match="is a directory") as caught:
        call(run, "/", str(tmp_path))
    assert caught.value.hint == f"pass a file in it, such as {path}"


def test_empty_prefix_is_compared_with_every_key(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An empty key is not a valid start of a range."""
    cluster = Cluster()
    ranges: list[object] = []
    monkeypatch.setattr(cluster, "read", lambda *args: ranges.append(args) or [])
    restore(monkeypatch, cluster, [at("/a", "1")], prefix="", snapshot="latest")
    assert ranges == [(b"\0", b"\0")]


SOURCES = ("backup", "history", "export", "before the deletion")


@pytest.fixture
def parts(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Replace the sources and the writer. In each source, /a has the source's name."""
    backup, history, export, newer = ({b"/a": at("/a", name)} for name in SOURCES)
    parts = Mock()
    parts.KeyClient.return_value = parts.client
    parts.client.read.return_value = []
    parts.read_backup.return_value = ("nightly", backup, "try another")
    parts.read_history.return_value = history
    parts.read_document.return_value = export | {b"/b": at("/b", "not selected")}
    parts._read_default.return_value = ("revision 7", newer, "", AtRevision(7))
    parts.find.open_backups.return_value = nullcontext()
    for name in (
        *("KeyClient", "read_backup", "read_history", "read_document"),
        *("find", "_read_default", "objects_among", "with_current_owners"),
        *("KeyRestorer", "write_objects", "_restore"),
    ):
        monkeypatch.setattr(restore_keys, name, getattr(parts, name))
    return parts


AT_5 = AtRevision(5)


@pytest.mark.parametrize(
    ("flags", "empty", "value", "source", "hint"),
    [
        ({}, "", "before the deletion", "revision 7", (None, AtRevision(7))),
        ({"to": "/a"}, "", "backup", "nightly", ("nightly", None)),
        ({"snapshot": "old"}, "", "backup", "nightly", ("old", None)),
        ({"snapshot": "a.json"}, "", "export", "a.json", ("a.json", None)),
        ({"revision": "5"}, "", "history", "revision 5", (None, AT_5)),
        ({"revision": "5"}, "history", "backup", "nightly", (None, AT_5)),
        (
            {"revision": "5", "snapshot": "old"},
            "",
            "backup",
            "nightly",
            ("old", AtRevision(5, Backup("old"))),
        ),
    ],
)
@pytest.mark.parametrize("in_hex", [False, True])
def test_flags_select_the_source_of_the_written_values(
    parts: Mock, flags: dict, empty: str, value: str, source: str, hint, in_hex: bool
) -> None:
    """``empty`` is the source that the cluster's history does not cover."""
    if empty == "history":
        parts.read_history.return_value = None
    run, client = parts.run, parts.client
    prefix = "2f61" if in_hex else "/a"
    call(run, prefix, **flags | {"to": flags.get("to") and prefix}, in_hex=in_hex)
    restorer = parts.KeyRestorer.return_value
    restorer.plan.assert_called_once_with([at("/a", value, 0)])
    relations = parts.with_current_owners.return_value
    name = parts.KeyRestorer.call_args.args[3]
    assert name.startswith(source)
    hints = RestoreHints("2f61 --hex" if in_hex else "/a", *hint, False, in_hex)
    plan = restorer.plan.return_value
    for part, args in {
        parts.KeyClient: (run,),
        parts.read_history: (client, b"/a", 5),
        parts.read_document: (Path("a.json"), in_hex),
    }.items():
        assert part.call_args in (None, (args, {}))
    parts.KeyRestorer.assert_called_once_with(
        run, client, relations, name, hints, b"/a", "key"
    )
    parts.write_objects.refuse_without_namespace.assert_called_once_with(
        relations, plan
    )
    parts._restore.assert_called_once_with(restorer, plan, in_hex)
    assert [source in line.args[0] for line in run.ui.line.mock_calls][-1]


@pytest.mark.parametrize("overwrite", [False, True])
def test_default_source_is_in_the_store_of_the_running_cluster(parts, overwrite: bool):
    parts.find.open_backups.return_value = nullcontext(parts.backups)
    call(parts.run, "/a", overwrite=overwrite)
    selection = restore_keys.Selection(b"/a", b"/a", False, False)
    assert parts.find.open_backups.call_args.args == (
        parts.run,
        parts.client.cluster_id(),
    )
    assert parts._read_default.call_args.args == (
        parts.backups,
        parts.client,
        selection,
        overwrite,
    )


def test_leased_key_is_no_error_if_another_is_overwritten(parts: Mock) -> None:
    old = live_keys([at("/a", "old"), at("/b", "1", lease=7)])
    parts.read_backup.return_value = "nightly", old, ""
    parts.client.read.return_value = [at("/a", "new", 9)]
    call(parts.run, "/", "nightly", overwrite=True)
    (written,) = parts.KeyRestorer.return_value.plan.call_args.args
    assert [pair.value for pair in written] == [b"old"]


@pytest.mark.parametrize("raw", [False, True])
def test_backup_is_read_for_this_cluster_and_prefix(parts: Mock, raw: bool) -> None:
    call(parts.run, "/a", "/srv/a.db", **({"raw": True} if raw else {}))
    file = LocalFile("/srv/a.db", Path("/srv/a.db"), raw)
    parts.read_backup.assert_called_once_with(
        parts.run, parts.client.cluster_id(), file, b"/a"
    )


@pytest.mark.parametrize("to", [None, "/copy"])
def test_keys_are_kubernetes_objects_only_under_their_own_prefix(
    parts: Mock, to: str | None
) -> None:
    parts.objects_among.side_effect = lambda client, keys: (client, *keys)
    call(parts.run, "/a", "old", to=to)
    objects = {} if to else (parts.client, at("/a", "backup"))
    parts.with_current_owners.assert_called_once_with(parts.client, objects)


@pytest.mark.parametrize("overwrite", [False, True])
@pytest.mark.parametrize("current", ["backup", "changed"])
def test_changed_key_is_overwritten_or_reported_as_kept(
    parts: Mock, current: str, overwrite: bool
) -> None:
    parts.client.read.return_value = [at("/a", current, 9)]
    call(parts.run, "/a", "latest", overwrite=overwrite)
    restorer = parts.KeyRestorer.return_value
    differs = current != "backup"
    restorer.plan.assert_called_once_with(
        [at("/a", "backup", 9)] * (differs and overwrite)
    )
    assert restorer.report_kept.called is (differs and not overwrite)
    for (differences, plan, _, _), _ in restorer.report_kept.call_args_list:
        assert (len(differences.changed), plan) == (1, restorer.plan.return_value)
    assert ("try another" in parts.run.ui.line.call_args.args[0]) is not differs


def test_export_without_the_prefix_suggests_other_sources(parts: Mock) -> None:
    with pytest.raises(OpsError) as caught:
        call(parts.run, "/c", "a.json")
    assert caught.value.hint == restore_keys.OTHER_SOURCE_HINT


def test_address_of_a_json_file_is_not_reported_as_missing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with pytest.raises(OpsError, match="is a store's address"):
        restore(monkeypatch, Cluster(), [], snapshot="sftp://127.0.0.1/prod/a.json")


@pytest.mark.parametrize(
    ("given", "summary"),
    [
        ({}, "1 with a different value; the cluster also has 2 newer (kept)"),
        ({"exact": True}, "1 with a different value"),
        ({"to": "/ab"}, "1 with a different value"),
        ({"to": "/b"}, "1 missing; the cluster also has 1 newer (kept)"),
    ],
)
def test_newer_keys_in_the_selection_are_counted_and_kept(
    monkeypatch: pytest.MonkeyPatch, capsys: Any, given: dict[str, Any], summary: str
) -> None:
    cluster = Cluster(*(at(key, "new", 9) for key in ("/a", "/ab", "/ac", "/bc")))
    restore(monkeypatch, cluster, [at("/a", "1")], prefix="/a", overwrite=True, **given)
    assert f"latest has 1 key: {summary}\n" in capsys.readouterr().err
    assert cluster.keys[b"/ac"].value == cluster.keys[b"/bc"].value == b"new"
