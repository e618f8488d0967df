"""Identifying the client that wrote a revision, and the ambiguous cases."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_files.wal_entries import Request, last_entry_in
from etcdops.host_results import HostResults
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.keys.history.writers import (
    UNKNOWN,
    Writer,
    find_writer,
    find_writers,
    followers_first,
    member_names,
)
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    NAMES,
    config,
    member,
    status,
    view,
)
from tests.support.fakes.fleet import FakeFleet
from tests.support.recordings import snapshots
from tests.support.recordings.wal_files import CLIENTS, log, snapshot

MEMBERS = {1: "etcd01", 2: "etcd02"}


@pytest.mark.parametrize(
    ("kind", "client", "expected"),
    [
        ("put", "shop", Writer("application", "shop", "etcd02")),
        ("put", "root", Writer("operator", "root", "etcd02")),
        ("put", "etcd02", Writer("gateway", "etcd02", "etcd02")),
        ("put", "", Writer("unknown", "", "etcd02")),
        ("lease revoke", "", Writer("lease", "", "etcd02")),
        ("lease revoke", "root", Writer("lease", "root", "etcd02")),
        ("lease revoke", "shop", Writer("application", "shop", "etcd02")),
    ],
)
def test_writer_is_classified_by_client_and_request(
    kind: str, client: str, expected: Writer
) -> None:
    request = Request(kind, client, 2, b"")
    assert find_writer([request], MEMBERS, config()) == expected


def test_writer_is_unknown_with_several_clients_or_none() -> None:
    shop, blog = (Request("put", client, 1, b"") for client in ("shop", "blog"))
    assert find_writer([shop, blog, shop], MEMBERS, config()) == UNKNOWN
    assert find_writer([], MEMBERS, config()) == UNKNOWN


def test_writer_has_no_member_if_several_are_possible() -> None:
    requests = [Request("put", "shop", member, b"") for member in (1, 2)]
    expected = Writer("application", "shop", "")
    assert find_writer(requests, MEMBERS, config()) == expected


def test_writer_is_described_in_words() -> None:
    assert str(Writer("application", "shop", "etcd02")) == "shop via etcd02"
    assert (
        str(Writer("gateway", "etcd01", ""))
        == "a client with the certificate of etcd01"
    )
    assert str(Writer("lease", "", "etcd02")) == "a lease ending"
    assert str(UNKNOWN) == "an unknown client"


def test_members_with_the_same_id_suffix_are_not_named() -> None:
    members = (
        member("etcd01", id=0x10001),
        member("etcd02", id=0x20002),
        member("etcd03", id=0x30001),
    )
    assert member_names({"etcd01": view("etcd01", members=members)}) == {2: "etcd02"}


def test_wal_is_read_from_followers_with_a_leader_first() -> None:
    """A member without a leader may have entries that no other member has."""
    views = HostResults({name: view(name) for name in NAMES})
    cut_off = view("etcd02", status=status("etcd02", leader=""))
    assert followers_first(views) == ["etcd02", "etcd03", "etcd01"]
    assert followers_first(HostResults({**views, "etcd02": cut_off})) == [
        "etcd03",
        "etcd01",
    ]


@pytest.mark.parametrize("missing", [0, 1000])
def test_wal_that_does_not_reach_the_backup_gives_no_writers(
    missing: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The last ``missing`` bytes are cut from the WAL, as on a lagging member."""
    name = CLIENTS[-1]
    applied = last_entry_in(snapshot(tmp_path, f"{name}-before"))

    def send_log(*_: Any, relay: Any, **__: Any) -> CommandResult:
        data = log(name)[: len(log(name)) - missing]
        relay[0](b"plain %d\n%s" % (len(data), data))
        relay[1](f"start\t2 {applied}\n".encode())
        return CommandResult(0, "", "", 0.1)

    run = Run(tmp_path / "config.yaml")
    run.config = config()
    run._fleet = FakeFleet(lambda name: SimpleNamespace(name=name, run=send_log))
    monkeypatch.setattr(
        "etcdops.remote.cluster.query_members.query_member",
        lambda host, *_: view(host.name),
    )
    path = snapshot(tmp_path, f"{name}-after")
    manifest = snapshots.manifest(cluster_id=f"{CLUSTER_ID:x}")
    backup = Snapshot("a", path, verify_snapshot(path), manifest)
    writers = find_writers(run, backup, 2, tmp_path)
    assert sorted(writers) == ([] if missing else list(range(3, 11)))
