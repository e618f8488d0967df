"""member-wals.sh, run on a fake host."""

import pytest

from etcdops import host_scripts

pytestmark = pytest.mark.linux

WAL = "/var/lib/etcd/member/wal"
ROOT = "/proc/7/root"


@pytest.mark.parametrize("volume", ["same path", "other path", "process has exited"])
def test_wal_of_a_container_is_reported_by_a_path_that_outlives_it(fake_hosts, volume):
    host = fake_hosts["etcd01"]
    host.put(f"{WAL}/0.wal")
    host.put("/srv/volume/0.wal")
    if volume != "process has exited":
        target = WAL if volume == "same path" else "/srv/volume"
        host.link(f"{ROOT}{host.path(WAL)}", target)
    find_member = f"find_member() {{ member_root={ROOT} wal={WAL}; "
    find_member += "member_wal=$member_root$wal; }"
    script = host_scripts.HostScript(("common", "member-wals")).after(find_member)
    report = fake_hosts.run().fleet["etcd01"].run(script).stdout
    assert f"directory={ROOT if volume == 'other path' else ''}{WAL}\t" in report
