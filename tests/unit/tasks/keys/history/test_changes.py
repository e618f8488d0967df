"""snapshot.changes: its text and JSON output, and the commands that it suggests."""

import json
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import UsageError
from etcdops.formats.etcd.key_format import KeyValue, as_argument
from etcdops.formats.etcd_files.change_groups import ChangeGroup, group
from etcdops.output.terminal import TerminalInfo
from etcdops.recovery.plan.recovery_target import AtRevision
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.changes import (
    changes,
    describe,
    describe_span,
    largest_changes,
    older_backup_hint,
)
from etcdops.tasks.keys.history.collect_changes import ChangeLog
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings import snapshots


def show(
    directory: Path,
    capsys: Any,
    *,
    since: str = "",
    prefix: str = "",
    as_json: bool = False,
) -> Any:
    run = Run(directory / "config.yaml", json=as_json)
    run.config = snapshots.config(directory)
    run._fleet = PresetFleet({})  # no WAL identifies the writers
    path = snapshots.put(directory / "a.db", snapshots.content("3.6.16"))
    taken = datetime.fromisoformat("2026-11-22T14:40:00").astimezone()
    times = [
        f"{(taken - timedelta(minutes=8)).isoformat()} 34",
        f"{(taken - timedelta(minutes=7)).isoformat()} 35",
    ]
    manifest = snapshots.manifest(path.read_bytes(), taken=taken, times=times)
    path.with_suffix(".json").write_bytes(manifest.dump())
    changes(run, str(path), prefix, since)
    said = capsys.readouterr().out
    return json.loads(said) if as_json else said.replace(str(path), "a.db").splitlines()


def test_output_ends_with_the_commands_that_undo_the_change(
    tmp_path: Path, capsys: Any
) -> None:
    assert show(tmp_path, capsys) == [
        "by 2026-11-22 14:40  revision 36  deleted /registry/pods/default/pod-29",
        "2026-11-22 14:32     revision 35  changed /registry/pods/default/pod-30",
        "by 2026-11-22 14:32  revision 34  added /after",
        "to go back to before revision 36:",
        (
            "    inv restore-keys /registry/pods/default/pod-29 --snapshot=a.db"
            " --revision=35 --exact"
        ),
        "or, to roll back the entire cluster, losing all later writes:",
        "    inv restore a.db --revision=35",
    ]


def test_the_general_form_comes_after_the_ready_commands(
    tmp_path: Path, capsys: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_a_changed_object(*arguments: Any) -> list[ChangeGroup]:
        deleted, changed, added = largest_changes(*arguments)
        return [deleted, replace(changed, changes_objects=True), added]

    monkeypatch.setattr(f"{changes.__module__}.largest_changes", with_a_changed_object)
    lines = show(tmp_path, capsys)
    *ready, general = [line for line in lines if line.startswith("    inv ")]
    assert "--at=TIME" in general
    assert "--revision=" in ready[-1]


def test_narrow_terminal_shows_whole_cells_and_colored_commands(
    tmp_path: Path, capsys: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        TerminalInfo, "of", lambda stream: TerminalInfo(60, has_colors=True)
    )
    lines = show(tmp_path, capsys)
    assert lines[:2] == [
        "by 2026-11-22 14:40  deleted /registry/pods/default/pod-29",
        "2026-11-22 14:32     changed /registry/pods/default/pod-30",
    ]
    assert lines[-1] == "    \x1b[36minv restore a.db --revision=35\x1b[0m"


@pytest.mark.parametrize(
    ("since", "revisions"),
    [("35", [36, 35]), ("2026-11-22 14:33:30", [36]), ("37", [])],
)
def test_since_accepts_a_revision_or_a_time(
    tmp_path: Path, capsys: Any, since: str, revisions: list[int]
) -> None:
    document = show(tmp_path, capsys, since=since, as_json=True)
    assert [change["first_revision"] for change in document["changes"]] == revisions
    assert document["revision_before"] == (35 if revisions else None)


@pytest.mark.parametrize(
    ("since", "message"),
    [
        ("2026-11-22 15:00", "a.db ends at 2026-11-22 14:40:00 .*, before that time"),
        ("38", "a.db has only reached revision 36, not 38"),
        ("1798259417", "a.db has only reached revision 36, not 1798259417"),
    ],
)
def test_since_after_the_end_of_the_backup_is_a_usage_error(
    tmp_path: Path, capsys: Any, since: str, message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        show(tmp_path, capsys, since=since)


def test_hint_suggests_a_backup_from_before_the_restore() -> None:
    begin = datetime.fromisoformat("2026-11-22T14:40:00").astimezone()
    backups = [
        snapshots.manifest(b"", taken=begin + timedelta(minutes=minutes))
        for minutes in (-9, -1, 5)
    ]
    seen = ChangeLog(
        "", "", 50, 60, group([]), [RevisionTime(begin, 50)], has_writers=False
    )
    assert older_backup_hint(seen, backups).endswith(
        f"`inv snapshot.changes {backups[1].name}`"
    )
    assert older_backup_hint(seen, backups[2:]) == ""
    assert older_backup_hint(replace(seen, after=0), backups) == ""
    looked = "examined all changes after revision 50"
    assert describe_span(seen, AtRevision(51), "more") == looked
    said = describe_span(seen, AtRevision(40), "more")
    assert said.startswith(f"{looked}, since 2026-11-22 14:40:00 ")
    assert said.endswith("; more")
    # The first recorded time can be later than the first writes.
    everything = describe_span(replace(seen, after=0), None, "")
    assert everything == "examined the entire history"


def test_invalid_since_is_a_usage_error(tmp_path: Path, capsys: Any) -> None:
    with pytest.raises(UsageError, match="--since must be a time, not 'noon'"):
        show(tmp_path, capsys, since="noon")


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        (["/a/1"], "deleted /a/1"),
        (["/a/1", "/a/b/2"], "deleted 2 keys below /a/"),
        (["a", "b"], "deleted 2 keys"),
        (["/a\x1b[2J\n"], r"deleted /a\x1b[2J\n"),
    ],
)
def test_deletion_is_described_by_its_key_or_common_prefix(
    keys: list[str], text: str
) -> None:
    (deletion,) = group([KeyValue(key.encode(), b"", 5, version=0) for key in keys]).all
    assert describe(deletion, in_hex=False) == text


@pytest.mark.parametrize(
    ("key", "argument"),
    [
        (b"/a/", "/a/"),
        (b"/it's", """'/it'"'"'s'"""),
        (b"", "''"),
        (b"-a", "2d61 --hex"),
        (b"/\xff", "2fff --hex"),
    ],
)
def test_key_is_quoted_or_hex_encoded_as_an_argument(key: bytes, argument: str) -> None:
    assert as_argument(key) == argument
