"""Every task that starts a member rolls back pending settings that it fails with."""

import signal

import pytest

from etcdops import paths
from tests.support.cluster.certificates import expire_cas
from tests.support.cluster.members import address
from tests.support.cluster.restarts import PROCESS
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

# Both pass etcd's validation.
BAD_FLAG = {"settings": {"auth-token": "jwt,priv-key=/etc/passwd,sign-method=RS256"}}
BAD_UNIT = {"unit": {"Service": {"ExecStartPre": "/bin/false"}}}
FILES = f"cat {paths.CONF} {paths.UNIT}"
DROP_CONNECTION_ONCE = """#!/bin/sh
rm "$0"
pid=$$
until [ "$pid" = 1 ] || grep -q ^sshd "/proc/$pid/comm"; do
    pid=$(cut -d ' ' -f 4 "/proc/$pid/stat") || exit
done
[ "$pid" = 1 ] || kill -KILL "$pid"
"""
ROLLED_BACK = phrase("; rolled back to ")
NEW_ONES_STAY = phrase(" new ones stay")


@pytest.fixture
def single(project: NewProject) -> Project:
    """Return a one-member cluster whose unit differs from the default."""
    cluster = {"start_timeout": 20, "unit": {"Service": {"LimitNOFILE": 10000}}}
    ours = project(members=members("etcd01"), cluster=cluster)
    ours.inv("deploy").ok()
    return ours


def test_restart_after_configure_reverts_every_host(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    files, processes = hosts.each(FILES), hosts.each(PROCESS)
    with ours.changed("cluster", **BAD_FLAG):
        ours.inv("configure", "--yes").ok()
        ours.inv("restart").failed(4, "auth-token", ROLLED_BACK, "inv configure")
    assert hosts.each(FILES) == files
    assert len(hosts.each(PROCESS).items() & processes.items()) == 2
    ours.healthy()
    with ours.changed("cluster", settings={"max-txn-ops": 256}):
        ours.inv("configure").ok()
        ours.inv("restart").ok()
        assert ours.inv("deploy", "--json").ok().json()["changes"] == []
    hosts.each(f"test ! -e {paths.PREVIOUS_SETTINGS}")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_pending_unit_is_rolled_back(single: Project, hosts: Hosts) -> None:
    files = hosts.sh("etcd01", FILES)
    for *steps, last in (
        ("configure", "restart"),
        ("configure", "deploy"),
        ("configure", "stop --yes", "start etcd01"),
        ("stop --yes", "configure", "start"),
        ("configure", "reboot"),
        ("configure", "rotate-ca --yes --no-canary"),
    ):
        with single.changed("cluster", **BAD_UNIT):
            for step in steps:
                single.inv(*step.split()).ok()
            single.inv(*last.split()).failed(4, "ExecStartPre", ROLLED_BACK)
        assert hosts.sh("etcd01", FILES) == files
        single.inv("health").ok()
    single.inv("rotate-ca", "--yes", "--no-canary").ok()


@pytest.mark.slow
def test_failed_restore_rolls_back_pending_settings(single: Project) -> None:
    single.inv("backup").ok()
    with single.changed("cluster", **BAD_UNIT):
        single.inv("configure").ok()
        single.inv("restore", "latest", "--yes").failed(4, ROLLED_BACK)
    single.inv("health").ok()


@pytest.mark.slow
def test_restore_undo_rolls_back_pending_settings(
    single: Project, hosts: Hosts
) -> None:
    single.inv("backup").ok()
    with single.changed("cluster", **BAD_UNIT):
        single.inv("configure").ok()
        held = hosts.hold("etcd01", "systemctl", '[ "$1" = stop ]')
        process = single.start("restore", "latest", "--yes")
        held.reached()
        process.signal(signal.SIGKILL)
        held.release()
        process.end()
        assert ROLLED_BACK in single.inv("restore-undo", "--yes").stderr
    single.inv("health").ok()


@pytest.mark.slow
def test_settings_that_survived_a_reboot_are_kept(
    single: Project, hosts: Hosts
) -> None:
    with single.changed("cluster", settings={"max-txn-ops": 256}):
        for task in ("configure", "reboot", "stop --yes"):
            single.inv(*task.split()).ok()
        hosts.sh("etcd01", f"echo damaged >{paths.DATA_DIR}/member/snap/db")
        assert single.inv("start").code != 0
    assert "MAX_TXN_OPS" in hosts.sh("etcd01", FILES)


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_unrelated_outage_keeps_the_new_settings(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(cluster={"start_timeout": 10})
    ours.inv("deploy").ok()
    loaded = "grep -zc MAX_TXN_OPS=256 /proc/$(pidof etcd)/environ"
    with ours.changed("cluster", settings={"max-txn-ops": 256}):
        ours.inv("configure").ok()
        files = hosts.each(FILES)
        hosts.sh("etcd03", "systemctl restart etcd")
        for name, has_served in (("etcd03", True), ("etcd02", False)):
            peers = " ".join(address(other) for other in NAMES if other != name)
            routes = f"for peer in {peers}; do ip route {{}} blackhole $peer; done"
            hosts.sh(name, f"{routes.format('add')}; systemctl stop etcd")
            try:
                output = ours.inv("start").failed(4).stderr
            finally:
                hosts.sh(name, routes.format("del"))
            assert (NEW_ONES_STAY in output) != has_served
            assert phrase("did not start with ") not in output
            assert hosts.each(FILES) == files
            hosts.eventually(lambda: ours.inv("health").code == 0)
            hosts.sh(name, loaded)


@pytest.mark.slow
def test_replacing_expired_cas_rolls_back_pending_settings(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project().deployed()
    files = hosts.each(FILES)
    with ours.changed("cluster", **BAD_UNIT):
        ours.inv("configure").ok()
        expire_cas(ours)
        ours.inv("rotate-ca", "--yes").failed(4, "ExecStartPre", ROLLED_BACK)
    assert hosts.each(FILES) == files
    ours.inv("rotate-ca", "--yes", "--no-canary").ok()
    ours.healthy()


@pytest.mark.slow
def test_interrupted_recovery_rolls_back_pending_settings(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project().deployed()
    files = hosts.sh("etcd01", FILES)
    with ours.changed("cluster", **BAD_UNIT):
        ours.inv("configure").ok()
        hosts.each(f"systemctl stop etcd; rm -r {paths.DATA_DIR}", NAMES[1:])
        held = hosts.hold("etcd01", "systemctl", '[ "$1" = stop ]')
        process = ours.start("recover", "--yes")
        held.reached()
        process.signal(signal.SIGINT)
        held.release()
        assert ROLLED_BACK in process.end().stderr
    assert hosts.sh("etcd01", FILES) == files
    hosts.sh("etcd01", "pidof etcd")


@pytest.mark.slow
def test_manual_edit_and_move_are_rolled_back(single: Project, hosts: Hosts) -> None:
    edit = f"sed -i '/^ExecStart=/i ExecStartPre=/bin/false' {paths.UNIT}"
    hosts.sh("etcd01", f"{edit}; systemctl daemon-reload")
    single.inv("restart").failed(4, ROLLED_BACK)
    hosts.sh("etcd01", f"grep /bin/false {paths.UNIT}.before-*")
    with single.changed("cluster", **BAD_FLAG):
        single.inv("move-member", "etcd01", "--yes").failed(4, ROLLED_BACK)
    single.inv("health").ok()


@pytest.mark.slow
def test_rollback_survives_ctrl_c_and_a_dropped_connection(
    single: Project, hosts: Hosts
) -> None:
    single.inv("stop", "--yes").ok()
    held = hosts.hold("etcd01", "systemctl", '[ "$1" = start ]')
    # The rollback calls rmdir to remove an upgrade's leftovers before it restarts.
    hosts.put("etcd01", "/usr/local/sbin/rmdir", DROP_CONNECTION_ONCE)
    with single.changed("cluster", **BAD_UNIT):
        process = single.start("deploy")
        held.reached()
        hosts.sh("etcd01", "touch /run/etcdops-log.env")
        process.signal(signal.SIGINT)
        held.release()
        process.end().failed(4, ROLLED_BACK)
    hosts.sh("etcd01", "test ! -e /usr/local/sbin/rmdir")
    single.inv("health").ok()


@pytest.mark.slow
def test_start_without_a_quorum_is_rolled_back(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    ours.inv("stop", "--yes").ok()
    files = hosts.each(FILES)
    with ours.changed("cluster", **BAD_UNIT):
        ours.inv("configure").ok()
        ours.inv("start", "etcd01").failed(4, ROLLED_BACK)
    assert hosts.each(FILES) == files
    ours.inv("start").ok()


@pytest.mark.slow
def test_failed_rollback_without_a_quorum_is_reported(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project().deployed()
    ours.inv("stop", "--yes").ok()
    drop_in = f"{paths.UNIT}.d/mine.conf"
    hosts.put("etcd01", drop_in, "[Service]\nExecStartPre=/bin/false\n", 0o644)
    with ours.changed("cluster", **BAD_UNIT):
        ours.inv("configure").ok()
        files = hosts.each(FILES)
        ours.inv("start", "etcd01").failed(4, NEW_ONES_STAY)
        assert hosts.each(FILES) == files
        hosts.sh("etcd01", f"rm {drop_in}; systemctl daemon-reload")
        ours.inv("start", "etcd01").failed(4, ROLLED_BACK)


@pytest.mark.slow
def test_failed_start_names_a_drop_in(single: Project, hosts: Hosts) -> None:
    drop_in = f"{paths.UNIT}.d/mine.conf"
    hosts.sh("etcd01", f"mkdir -p {paths.UNIT}.d")
    hosts.put("etcd01", drop_in, "[Service]\nExecStartPre=/bin/false\n", 0o644)
    hosts.sh("etcd01", "systemctl daemon-reload")
    single.inv("restart").failed(4, drop_in)
    single.inv("start", "etcd01").failed(4, drop_in)


def test_record_may_disappear_while_it_is_read(single: Project, hosts: Hosts) -> None:
    """The unit deletes it when a booting member becomes ready."""

    def before_it_is_read(command: str) -> None:
        case = f'case "$*" in *{paths.PREVIOUS_SETTINGS}*) {command} ;; esac'
        awk = f'#!/bin/sh\n{case}\nexec /usr/bin/awk "$@"'
        hosts.put("etcd01", "/usr/local/sbin/awk", awk)

    with single.changed("cluster", settings={"max-txn-ops": 256}):
        single.inv("configure").ok()
        before_it_is_read("echo Input/output error >&2; exit 2")
        single.inv("start").failed(4, "Input/output error")
        before_it_is_read(f"rm {paths.PREVIOUS_SETTINGS}")
        single.inv("start").ok()
    hosts.sh("etcd01", f"test ! -e {paths.PREVIOUS_SETTINGS}")
