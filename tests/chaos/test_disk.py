"""Lost or corrupted data, and full disks."""

import re

from tests.support.clients.writer import Writer
from tests.support.cluster.deployment import settled
from tests.support.cluster.members import is_whole
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

DATA = "/var/lib/etcd/default.etcd"
OTHERS = ("etcd01", "etcd03")
DB = f"{DATA}/member/snap/db"


def test_recover_is_required_after_two_of_three_members_are_wiped(
    project: NewProject, hosts: Hosts
) -> None:
    """Fault 6: nothing happens automatically; recover uses the survivor's data."""
    new = project()
    new.inv("deploy").ok()
    with Writer(new) as writer:
        writer.goes_on(50)
    hosts.eventually(lambda: writer.lost() == {})  # the survivor has them all
    hosts.each(
        f"systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf {DATA}", OTHERS
    )
    for task in ("start", "deploy"):
        new.inv(task).failed(3, DATA)
        assert sorted(new.refusal_kinds()["data-gone"]) == [*OTHERS]
    state = hosts.each(
        "systemctl start etcd 2>/dev/null; systemctl is-active etcd; true", OTHERS
    )
    # The state is "failed" if systemd noticed the kill before the stop.
    assert set(state.values()) <= {"inactive", "failed"}
    new.inv("restart").failed(3)
    assert "unhealthy" in new.refusal_kinds()
    for task in ("replace-member", "remove-member"):
        new.inv(task, "etcd01", "--yes").failed(3, "inv status")
        assert "no-quorum" in new.refusal_kinds()
    new.inv("backup").failed(5, phrase("no member can commit"), "inv status")
    new.inv("recover").failed(3, "etcd02")
    assert "no-terminal" in new.refusal_kinds()
    new.inv("recover", "--yes").ok()
    new.healthy()
    assert writer.lost() == {}
    settled(new)


def test_cluster_keeps_serving_while_one_disk_is_full(
    project: NewProject, hosts: Hosts
) -> None:
    """Fault 21: the others keep serving, and the member starts once space is freed."""
    new = project()
    hosts.sh(
        "etcd02",
        "mkdir -p /var/lib/etcd && mount -t tmpfs -o size=700m,mode=755 tmpfs"
        " /var/lib/etcd",
    )
    try:
        new.inv("deploy").ok()
        with Writer(new) as writer:
            writer.goes_on()
            hosts.sh("etcd02", "cat /dev/zero >/var/lib/etcd/filler", check=False)
            big = "head -c 1000000 /dev/zero | tr '\\0' x"
            for n in range(40):
                new.etcdctl("etcd01", f"put /big/{n} >/dev/null <<END\n$({big})\nEND")
            hosts.eventually(
                lambda: hosts.sh("etcd02", "systemctl show etcd -P NRestarts") != "0"
            )
            writer.goes_on()
            new.inv("health").failed(5, "error: etcd02: ")
            done = new.inv("start").failed(4, "error: etcd02: ")
            # The error reports how much space is left.
            assert re.search(r"/var/lib/etcd .*\d \w*B\b", done.stderr), done
            new.inv("restart").failed(3, "etcd02: ")
            assert "unhealthy" in new.refusal_kinds()
            new.inv("defrag", "--force").failed(3, "etcd02: ")
            assert "unhealthy" in new.refusal_kinds()
            assert new.inv("backup", "--json").ok().json()["member"] != "etcd02"
            hosts.sh("etcd02", "rm /var/lib/etcd/filler")
            new.inv("start").ok()
            writer.goes_on()
        assert writer.lost() == {}
        assert new.inv("check-data", "--json").ok().json()["same"]
        settled(new)
    finally:
        hosts.sh("etcd02", "systemctl stop etcd; umount -l /var/lib/etcd")


FLIP = (
    "systemctl stop etcd && for at in $(grep -abo the-truth-and {db} | cut -d: -f1); do"
    " printf T | dd of={db} bs=1 seek=$at conv=notrunc status=none; done && systemctl"
    " start etcd"
)


def test_corrupted_member_is_detected_and_replaced(ours: Project, five: Hosts) -> None:
    """Fault 22: check-data and restart both detect the different hash."""
    with ours.changed(
        "cluster", settings={"feature-gates": "InitialCorruptCheck=false"}
    ):
        ours.inv("deploy").ok()
        ours.etcdctl("etcd01", "put /value the-truth-and-nothing-else")
        five.sh("etcd02", FLIP.format(db=DB))
        five.eventually(lambda: ours.inv("health").code == 0)
        with Writer(ours) as writer:
            writer.goes_on()
            done = ours.inv("check-data", "--json")
            done.failed(5, "docs/runbook.md#check-data-consistency")
            assert done.json()["minority"] == ["etcd02"]
            ours.inv("restart").failed(
                5, phrase("different data from the majority"), "etcd01, etcd03"
            )
            five.sh("etcd02", "systemctl stop etcd")
            assert ours.inv("backup", "--json").ok().json()["member"] != "etcd02"
            ours.inv("replace-member", "etcd02", "--yes").ok()
            assert ours.inv("check-data", "--json").ok().json()["same"]
        assert writer.lost() == {}
        assert (
            ours.etcdctl("etcd02", "get /value --print-value-only")
            == "the-truth-and-nothing-else"
        )
    ours.inv("deploy").ok()
    is_whole(ours, five, *NAMES)
