"""A test restore notices damage that a backup shares with the member it came from."""

import pytest

from tests.support.cluster.adoption import unwrapped
from tests.support.hosts import Hosts
from tests.support.phrases import phrase
from tests.support.projects import NewProject

DATABASE = "/var/lib/etcd/default.etcd/member/snap/db"


@pytest.mark.slow
def test_backup_of_a_member_with_a_wrong_value_fails_its_test_restore(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    ours.inv("move-leader", "etcd03").ok()
    ours.etcdctl("etcd01", "put /a precious-value")
    ours.inv("backup").ok()
    drill = "snapshot.verify", "latest", "--drill", "--json"
    assert ours.inv(*drill).ok().json()["drill"]["hash_as_in_cluster"]

    # A backup comes from a follower, so leave only one, and change a byte there.
    hosts.sh("etcd02", "systemctl stop etcd")
    hosts.sh(
        "etcd01",
        f"for at in $(grep -abo precious-value {DATABASE} | cut -d: -f1); do"
        f" printf P | dd of={DATABASE} bs=1 seek=$at conv=notrunc; done",
    )
    ours.etcdctl("etcd01", "put /b 1")
    ours.inv("backup")
    assert ours.inv("get", "/a", "--snapshot=latest").ok().stdout == "Precious-value"
    differs = phrase("differs from the snapshot at revision")
    ours.inv(*drill).failed(5, "etcd03", differs)
    upkeep = ours.inv("upkeep").failed(5)
    assert differs in unwrapped(upkeep.stdout + upkeep.stderr)
