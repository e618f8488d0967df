"""Reasons to refuse a restore."""

from __future__ import annotations

from dataclasses import replace

import pytest

from etcdops.formats.etcd_files.verify import SnapshotInfo
from etcdops.output import format_size
from etcdops.recovery.store.manifest import Manifest
from etcdops.tasks.restore import restore_preflight
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.unit import build, snapshots
from tests.unit.build import NAMES, cut_short, three
from tests.unit.snapshots import info
from tests.unit.tasks.members.runs import run_of


def of(version: str, cluster: str = "etcd-cluster") -> Manifest:
    return snapshots.manifest(cluster=cluster, etcd_version=version)


def reasons(
    version: str,
    manifest: Manifest | None,
    of_cluster: str = "",
    snapshot: SnapshotInfo | None = None,
) -> list[str]:
    """Return the reasons, with hints, why a ``version`` cluster refuses a snapshot."""
    reasons = restore_preflight.incompatible_snapshot(
        build.config(version), snapshot or info(), manifest, of_cluster
    )
    return [f"{reason.message} ({reason.hint})" for reason in reasons]


@pytest.mark.parametrize(
    ("taken", "wanted"),
    [
        ("3.6.16", "3.6.16"),
        ("3.6.1", "3.6.16"),
        ("3.6.16", "3.6.1"),
        ("3.5.30", "3.6.16"),
        ("3.4.23", "3.5.30"),
    ],
)
def test_snapshot_of_the_same_or_previous_minor_is_accepted(
    taken: str, wanted: str
) -> None:
    assert reasons(wanted, of(taken)) == []


@pytest.mark.parametrize(
    ("taken", "wanted", "said", "hint"),
    [
        (
            "3.7.3",
            "3.6.16",
            "etcd 3.7.3, and the older etcd 3.6.16 may not be able to read it",
            "set cluster.version to a 3.7 release",
        ),
        (
            "3.6.16",
            "3.4.23",
            "etcd 3.6.16, and the older etcd 3.4.23 may not be able to read it",
            "set cluster.version to a 3.6 release",
        ),
        (
            "3.4.23",
            "3.6.16",
            "too old: etcd 3.6.16 requires data from 3.5 or newer",
            "set cluster.version to 3.5.x",
        ),
        (
            "3.5.30",
            "3.7.3",
            "too old: etcd 3.7.3 requires data from 3.6 or newer",
            "set cluster.version to 3.6.x",
        ),
    ],
)
def test_snapshot_of_another_minor_is_refused(
    taken: str, wanted: str, said: str, hint: str
) -> None:
    (reason,) = reasons(wanted, of(taken))
    assert said in reason
    assert hint in reason


def test_snapshot_of_another_cluster_needs_its_name() -> None:
    (reason,) = reasons("3.6.16", of("3.6.16", "prod"))
    assert "the snapshot is from cluster prod, not etcd-cluster" in reason
    assert "--of-cluster=prod" in reason
    assert reasons("3.6.16", of("3.6.16", "prod"), "prod") == []
    (reason,) = reasons("3.6.16", of("3.6.16"), "prod")
    assert "from cluster etcd-cluster, not prod" in reason
    assert len(reasons("3.4.23", of("3.6.16", "prod"))) == 2  # all are reported


@pytest.mark.parametrize(
    ("name", "agreed"),
    [("3.4.23", "3.4"), ("3.5.30", "3.5"), ("3.6.16", "3.6"), ("3.7.3", "3.7")],
)
def test_version_without_a_manifest_is_read_from_the_database(
    name: str, agreed: str
) -> None:
    assert restore_preflight.etcd_version(info(name), None).startswith(agreed)
    assert reasons(name, None, snapshot=info(name)) == []
    if name != "3.4.23":
        (reason,) = reasons("3.4.23", None, snapshot=info(name))
        assert f"the snapshot is from etcd {agreed}" in reason


def test_snapshot_of_an_unknown_release_needs_a_newer_etcdops() -> None:
    """config.yaml does not accept that release, so changing it would not help."""
    newer = replace(info(), storage_version="3.99.0")
    (reason,) = restore_preflight.incompatible_snapshot(build.config(), newer, None, "")
    assert (reason.kind, reason.hint) == ("snapshot-too-new", "update etcdops")


def test_snapshot_of_an_unknown_version_is_accepted() -> None:
    silent = replace(info(), storage_version="", cluster_version="")
    assert reasons("3.4.23", None, snapshot=silent) == []


@pytest.mark.parametrize(
    ("size", "settings", "enough"),
    [
        (2 << 30, {}, "3221225472"),  # the default quota is 2 GiB
        (2 << 30, {"quota-backend-bytes": 0}, "3221225472"),
        (5 << 30, {"quota-backend-bytes": "4294967296"}, "7516192768"),
    ],
)
def test_snapshot_that_exceeds_the_quota_is_refused(
    size: int, settings: dict[str, object], enough: str
) -> None:
    """The members would start, but reject the first write."""
    config = build.config(settings=settings)
    large = replace(info(), size=size)
    (reason,) = restore_preflight.incompatible_snapshot(config, large, None, "")
    assert (
        f"the data takes up {format_size(size)}, so with a quota of " in reason.message
    )
    assert (
        reason.hint
        == "set quota-backend-bytes under cluster.settings in config.yaml, for example"
        f" to {enough}"
    )


@pytest.mark.parametrize(
    ("size", "quota"),
    [
        ((2 << 30) - 1, 0),
        (3 << 30, 4 << 30),
        (9 << 30, -1),
        (9 << 30, "what etcd refuses itself"),
    ],
)
def test_snapshot_within_the_quota_is_accepted(size: int, quota: object) -> None:
    config = build.config(settings={"quota-backend-bytes": quota})
    assert (
        list(
            restore_preflight.incompatible_snapshot(
                config, replace(info(), size=size), None, ""
            )
        )
        == []
    )


def test_data_directory_that_is_a_mount_point_is_refused() -> None:
    facts = three(cut_short, cut_short("etcd02", mounted=True))
    reasons = restore_preflight.data_cannot_be_replaced(
        run_of(*NAMES), OldCluster(facts)
    )
    assert [str(reason) for reason in reasons] == [
        "etcd02: /var/lib/etcd/default.etcd is a mount point and cannot be renamed"
    ]
