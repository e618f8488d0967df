"""Parsing of the source arguments of `inv restore`."""

from datetime import UTC, datetime
from inspect import unwrap
from pathlib import Path

import pytest

from etcdops.cli.tasks import ns
from etcdops.errors import UsageError
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime
from etcdops.recovery.snapshots.snapshot_ref import Backup, Latest, LocalFile
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore.source import (
    MemberSource,
    Source,
    parse_host_source,
    parse_source,
)
from tests.support.builders.cluster_state import config
from tests.support.fakes.fleet import PresetFleet

NOW = datetime(2026, 12, 20, 13, 45, tzinfo=UTC)
EARLIER = datetime(2026, 12, 20, 13, 35, tzinfo=UTC)


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Return a run in an empty directory."""
    monkeypatch.chdir(tmp_path)
    run = Run(Path("config.yaml"), _fleet=PresetFleet({}))
    run.config = config()
    monkeypatch.setattr(run, "now", lambda: NOW)
    return run


@pytest.mark.parametrize(
    ("word", "at", "revision", "source"),
    [
        ("/tmp/a.db", None, None, LocalFile("/tmp/a.db", Path("/tmp/a.db"))),
        ("a.db", None, None, Backup("a.db")),
        ("latest", None, None, Latest()),
        ("10m", None, None, AtTime(EARLIER, None, "10m")),
        (None, "10m", None, AtTime(EARLIER, None, "10m")),
        ("latest", "10m", None, AtTime(EARLIER, None, "10m")),
        (None, None, "7", AtRevision(7)),
        ("etcd02", None, "7", AtRevision(7, Backup("etcd02"))),
    ],
)
def test_every_kind_of_source_is_parsed(
    run: Run, word: str | None, at: str | None, revision: str | None, source: Source
) -> None:
    assert parse_source(run, word, at, revision) == source


@pytest.mark.parametrize(
    ("word", "flag"),
    [
        ("etcd02", "--from-member"),
        ("192.0.2.12", "--from-member"),
        ("20261128T160450Z-0badcafe", "--from-set-aside"),
    ],
)
def test_member_or_set_aside_data_needs_its_own_flag(run, word, flag):
    with pytest.raises(UsageError) as caught:
        parse_source(run, word, None, None)
    assert f"`inv restore {flag}={word}`" in caught.value.hint
    assert "inv replace-member" in caught.value.hint


def test_member_is_selected_by_name_or_address(run):
    assert parse_host_source(run, "192.0.2.12", None) == MemberSource("etcd02")
    assert parse_host_source(run, None, None) is None
    for unknown in ("etcd09", ""):
        with pytest.raises(UsageError):
            parse_host_source(run, unknown, None)


@pytest.mark.parametrize(
    "flags",
    [
        {"from_member": "etcd02", "snapshot": "latest"},
        {"from_member": "etcd02", "from_set_aside": "x"},
        {"from_set_aside": "x", "revision": "5"},
        {"from_set_aside": "x", "of_cluster": "other"},
        {"snapshot": "latest", "trust_copy": "etcd02"},
    ],
)
def test_conflicting_sources_are_rejected(run, flags):
    with pytest.raises(UsageError, match="--from-member"):
        unwrap(ns["restore"].body)(run, **flags)


@pytest.mark.parametrize("word", ["a.db", "etcd02", "10m"])
def test_existing_file_takes_precedence(run: Run, word: str) -> None:
    Path(word).touch()
    assert parse_source(run, word, None, None) == LocalFile(word, Path(word))


def test_latest_is_never_a_file(run: Run) -> None:
    Path("latest").touch()
    assert parse_source(run, "latest", None, None) == Latest()


@pytest.mark.parametrize(
    ("word", "revision", "message"),
    [
        ("", None, "'' is not a backup name"),
        ("", "7", "'' is not a backup name"),
        ("10m", "7", "are mutually exclusive"),
        ("~nobody-of-this-name/a.db", None, "is not a valid file name"),
    ],
)
def test_invalid_source_is_a_usage_error(
    run: Run, word: str | None, revision: str | None, message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        parse_source(run, word, None, revision)
