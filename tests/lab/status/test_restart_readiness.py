"""A healthy status means that every member can restart and accept the next write."""

import pytest

from etcdops import paths
from tests.support.clients.writer import Writer
from tests.support.cluster.advice import follow, require_no_own_advice
from tests.support.cluster.alarms import fill
from tests.support.cluster.findings import findings, states
from tests.support.hosts import NAMES, NEW, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

OTHERS = ("etcd02", "etcd03")
PIDS = "systemctl show -P MainPID etcd"
FORCE = f"echo ETCD_FORCE_NEW_CLUSTER=true >>{paths.CONF}"
DELETE_LOG = f"rm {paths.WAL_DIR}/*.wal"
DISK_HANGS = phrase("etcd is waiting for its disk")
RESTARTS = (
    ("restart",),
    ("restart", "etcd03", "--dry-run"),
    ("reboot",),
    ("stop", "--yes"),
    ("upgrade", f"--to={NEW}", "--dry-run"),
    ("rotate-ca", "--yes"),
    ("disable-tls",),
)


def nothing_restarts(cluster: Project, kind: str) -> None:
    pids = cluster.hosts.each(PIDS)
    print(cluster.inv("status").failed(5, phrase("or restart it")).stderr)
    assert findings(cluster.inv("doctor", "--json").failed(5), "restart", "error")
    for task in RESTARTS:
        cluster.inv(*task).failed(3)
        assert kind in cluster.refusal_kinds(), task
    assert cluster.hosts.each(PIDS) == pids


def put(cluster: Project, name: str, prefix: str, count: int) -> None:
    for number in range(count):
        cluster.etcdctl(name, f"put {prefix}{number} it")


def test_leftover_force_new_cluster_is_detected_and_repaired(
    cluster: Project, hosts: Hosts
) -> None:
    hosts.sh("etcd01", FORCE)
    nothing_restarts(cluster, "dangerous-setting")
    # The host reboots anyway, and the other members accept writes in the meantime.
    hosts.sh("etcd01", "systemctl stop etcd")
    cluster.refuses(3, task=["start"], kind="dangerous-setting")
    put(cluster, "etcd02", "/only-there/", 5)
    hosts.each("systemctl stop etcd", OTHERS)
    hosts.sh("etcd01", "systemctl start etcd")
    put(cluster, "etcd01", "/since/", 8)  # hides the revision gap

    add = ["add-member", "etcd02", "--yes"]
    cluster.refuses(3, task=add, kind="dangerous-setting")
    hosts.sh("etcd01", f"sed -i /FORCE/d {paths.CONF}")
    for task in (add, ["remove-member", "etcd03", "--yes"]):
        print(cluster.refuses(3, task=task, kind="last-copy-of-writes").stderr)
    hosts.sh("etcd01", FORCE)
    on_host, task = follow(cluster)
    assert (on_host.partition(":")[0], task) == (
        "etcd01",
        "restore --from-member=etcd02",
    )
    assert cluster.inv("get", "/only-there/4").ok().stdout == "it"
    cluster.inv("restart").ok()
    cluster.adopt()


def test_deleted_wal_blocks_restarts_and_is_recoverable(
    cluster: Project, hosts: Hosts
) -> None:
    put(cluster, "etcd01", "/before/", 3)
    hosts.each(DELETE_LOG)
    nothing_restarts(cluster, "files-lost")
    assert follow(cluster) == ["backup", *(f"replace-member {name}" for name in NAMES)]

    put(cluster, "etcd01", "/after/", 3)
    hosts.each(f"{DELETE_LOG}; systemctl restart etcd || true")
    assert set(hosts.each(PIDS).values()) == {"0"}  # blocked by the start guard
    cluster.refuses(3, task=["start"], kind="wal-missing")
    assert follow(cluster) == ["recover"]
    for key in ("/before/2", "/after/2"):
        assert cluster.inv("get", key).ok().stdout == "it"
    cluster.adopt()


START_BLOCKERS = {
    "unreadable CA": f"chmod 600 {paths.PEER_CA}",
    "invalid setting": f"echo ETCD_HEARTBEAT_INTERVAL=soon >>{paths.CONF}",
    "foreign listen address": (
        f"echo ETCD_LISTEN_METRICS_URLS=http://198.18.40.9:2381 >>{paths.CONF}"
    ),
    "database owned by root": f"chown 0 {paths.DATA_DIR}/member/snap/db",
}


@pytest.mark.parametrize("fault", START_BLOCKERS)
def test_restart_is_refused_if_a_member_would_not_start(
    cluster: Project, hosts: Hosts, fault: str
) -> None:
    assert states(cluster.inv("doctor", "--json"))["restart"] == "ok"
    pids = hosts.each(PIDS)
    hosts.sh("etcd02", START_BLOCKERS[fault])
    print(cluster.refuses(3, task=["restart"], kind="would-not-start").stderr)
    assert len(follow(cluster)) == 1
    assert hosts.each(PIDS) == pids


def test_old_start_guard_is_replaced_without_a_restart(
    cluster: Project, hosts: Hosts
) -> None:
    pids = hosts.each(PIDS)
    hosts.each(
        f"sed -i 's,Glob=\\(.*\\)/[*].wal,=\\1,' {paths.UNIT}; systemctl daemon-reload"
    )
    assert cluster.inv("deploy", "--json").ok().json()["changes"]
    assert hosts.each(PIDS) == pids


def test_advice_repairs_a_noexec_mount(cluster: Project, hosts: Hosts) -> None:
    name = "etcd02"
    no_exec = "mount --bind /opt/etcd /opt/etcd; mount -o remount,bind,noexec /opt/etcd"
    hosts.sh(name, f"{no_exec}; systemctl restart etcd || true")
    on_host, task = follow(cluster)
    assert ("remount,exec" in on_host, task) == (True, "start")
    hosts.sh(name, "umount -l /opt/etcd")


@pytest.mark.parametrize(
    ("line", "way_out"),
    [
        ("ExecStartPre=/bin/false", "runbook.md#"),
        ("NoExecPaths=/opt/etcd", phrase("security software")),
    ],
    ids=["unknown cause", "execution denied"],
)
def test_start_failure_without_a_remedy_gives_other_advice(
    cluster: Project, hosts: Hosts, line: str, way_out: str
) -> None:
    """An uninspected drop-in simulates an unknown cause, or security software."""
    name = "etcd02"
    rule = "/run/systemd/system/etcd.service.d/rule.conf"
    hosts.put(name, rule, f"[Service]\n{line}", 0o644)
    hosts.sh(name, "systemctl daemon-reload; systemctl stop etcd")
    try:
        started = cluster.inv("start").failed(4, way_out)
    finally:
        hosts.sh(name, f"rm -r {rule.rpartition('/')[0]}; systemctl daemon-reload")
    print(started.stderr)
    require_no_own_advice(started, ["start"])
    cluster.inv("start").ok()


def test_full_disk_frozen_disk_and_full_quota_are_reported(
    project: NewProject, hosts: Hosts, disks: None
) -> None:
    settings = {"quota-backend-bytes": 4 << 20}
    ours = project(cluster={"data_dir": "/disks/data", "settings": settings})
    ours.config["members"][2]["data_dir"] = paths.STATE_DIR  # a separate disk
    ours.write()
    ours.inv("deploy").ok()
    ours.inv("status").ok()

    name = "etcd02"
    nearly_all = "$(($(stat -f -c '%a * %S' /disks/data) - (8 << 20)))"
    hosts.sh(name, f"fallocate -l {nearly_all} /disks/data/filler")
    print(ours.inv("status").failed(5, f"{name}: ", phrase("or no free inodes")).stderr)
    ours.refuses(3, task=["restart"], kind="would-not-start")
    hosts.sh(name, "rm /disks/data/filler")

    ours.inv("move-leader", name).ok()
    with Writer(ours, patience=1) as writer:
        hosts.sh(name, "fsfreeze -f /disks/data")
        try:
            writer.goes_on(10)
            print(ours.inv("status").failed(5, f"{name}: ", DISK_HANGS).stdout)
            rows = ours.inv("status", "--json").json()["members"]
            (leader,) = [row["member"] for row in rows if row["role"] == "leader"]
            assert leader != name
            started = ours.inv("start").failed(5, DISK_HANGS)
            require_no_own_advice(started, ["start"])
            assert phrase("waiting: ") not in started.stderr
            assert "inv recover" not in ours.inv("doctor").failed(5).stdout
            ours.inv("replace-member", name, "--yes").failed(3)
            assert "disk-failed" in ours.refusal_kinds()
        finally:
            hosts.sh(name, "fsfreeze -u /disks/data")
        hosts.eventually(lambda: ours.inv("status").code == 0)
    assert writer.lost() == {}

    # etcd raises NOSPACE only when it rejects a write, so status must warn first.
    for number in range(20):
        assert fill(hosts, f"/{number}", count=1, size=400_000) == 1
        if said := ours.inv("status").stderr:
            break
    print(said)
    assert "inv space" in said
    assert ours.inv("alarms", "--json").ok().json() == []
