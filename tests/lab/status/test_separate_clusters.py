"""Split brain: it is the only finding reported, and resolving it loses no write."""

from collections.abc import Callable, Sequence

import pytest

from tests.support.cluster.advice import follow
from tests.support.cluster.archiver import ArchiverProcess, deployed
from tests.support.cluster.by_hand import force_new_cluster, restore_without_flags
from tests.support.hosts import NAMES, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

SEPARATE = phrase("the hosts are separate clusters")


def write_to_each(project: Project, names: Sequence[str] = NAMES) -> None:
    """Write a distinct value to each member, and one extra revision to etcd02."""
    for name in (*names, "etcd02"):
        project.etcdctl(name, f"put /own only-on-{name}")


def saved(project: Project) -> set[str]:
    """Return the members whose distinct value is in a rescue backup."""
    data = b"".join(
        path.read_bytes() for path in project.directory.rglob("*-rescue.db")
    )
    return {name for name in NAMES if f"only-on-{name}".encode() in data}


def test_manual_restore_on_every_host_is_detected_and_resolved(
    project: NewProject,
) -> None:
    new = project()
    new.inv("deploy").ok()
    new.inv("snapshot.schedule").ok()
    restore_without_flags(new)
    write_to_each(new)
    parts = zip(NAMES, (2, 3, 2), strict=True)
    revisions = ", ".join(
        phrase(f"{name} at revision {number}") for name, number in parts
    )
    for task in ("health", "backup", "upkeep", "status", "members", "check-data"):
        new.inv(task).failed(5, SEPARATE, revisions)
    assert not [*new.directory.rglob("*.db")]
    journal = new.hosts.sh(
        "etcd01",
        "systemctl start etcdops-backup || journalctl --sync;"
        " journalctl -t backup -t sh -t etcdops-backup -n 20; systemctl reset-failed",
    )
    assert "a cluster of its own" in journal
    for task in ("doctor", "check"):
        (finding,) = new.inv(task, "--json").json()["findings"]
        assert revisions in finding["found"]
    for task in ("deploy", "restart", "disable-tls", "add-member etcd02"):
        new.inv(*task.split(), "--yes").failed(3, "inv restore --from-member=etcd02")
        assert [*new.refusal_kinds()] == ["separate-clusters"]
    assert follow(new) == ["restore --from-member=etcd02"]
    assert new.etcdctl("etcd03", "get /own --print-value-only") == "only-on-etcd02"
    assert saved(new) == {*NAMES}
    listed = new.inv("snapshot.list").ok()
    assert listed.stdout.count("-rescue") == 3


@pytest.mark.parametrize(
    ("happen", "names", "task", "value"),
    [
        (restore_without_flags, NAMES, "recover", "only-on-etcd02"),
        (restore_without_flags, NAMES[:2], "restore latest", "backed-up"),
        (force_new_cluster, NAMES, "recover", "only-on-etcd02"),
    ],
    ids=["recover", "latest", "forced"],
)
def test_recover_and_restore_reunite_separate_clusters(
    project: NewProject,
    happen: Callable[[Project, Sequence[str]], None],
    names: Sequence[str],
    task: str,
    value: str,
) -> None:
    new = project()
    new.inv("deploy").ok()
    new.inv("put", "/own", "backed-up").ok()
    new.inv("backup").ok()
    happen(new, names)
    write_to_each(new, names)
    new.inv("health").failed(5, SEPARATE)
    new.as_planned(*task.split(), "--yes")
    assert new.etcdctl("etcd03", "get /own --print-value-only") == value
    assert saved(new) == {*names}
    assert len([*new.directory.rglob("*-rescue.db")]) == 3
    new.inv("status").ok()


def test_manually_restored_single_member_is_taken_over(project: NewProject) -> None:
    new = project(members=members("etcd01"))
    new.inv("deploy").ok()
    restore_without_flags(new, ["etcd01"])
    assert follow(new, "deploy") == ["restore --from-member=etcd01"]
    new.inv("deploy").ok()


def test_the_archiver_stops_until_there_is_one_cluster(project: NewProject) -> None:
    new = deployed(project)
    with ArchiverProcess(new) as archiver:
        archiver.catches_up()
        force_new_cluster(new)
        archiver.says(SEPARATE)
        write_to_each(new)
        new.inv("restore", "--from-member=etcd02", "--yes").ok()
        new.inv("put", "/after", "restore").ok()
        archiver.catches_up()
        new.inv("status").ok()
    new.inv("restore", "latest", "--yes").ok()
    values = new.etcdctl("etcd03", "get / --prefix --print-value-only")
    assert values.split() == ["restore", "only-on-etcd02"]
