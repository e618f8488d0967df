"""Upgrades and downgrades between etcd 3.4 and 3.7 while clients write."""

import json
import re
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.held_commands import AT_RESTART, kill_at_restart
from tests.support.cluster.releases import (
    BREAK,
    MEND,
    RUNS,
    archives,
    goes,
    on,
    written,
)
from tests.support.cluster.restarts import PROCESS, leader, left
from tests.support.hosts import NAMES, NEW, OLD, PATCH, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.long_lived import LongLived

ONLY = NAMES[0]  # the member of a single-member cluster
# etcd 3.5 omits the second setting from its help.
OLD_SETTINGS = {
    "experimental-compaction-batch-limit": 500,
    "experimental-snapshot-catchup-entries": 4000,
}


@pytest.mark.slow
def test_upgrade_from_3_4_to_3_7_and_downgrade_to_3_5(
    project: NewProject, hosts: Hosts
) -> None:
    stops = ("3.4.23", "3.5.16", OLD, VERSION, NEW, "3.5.30")
    new = project(version="3.4.23", release=archives(hosts, *stops))
    new.config["cluster"]["settings"] = {"experimental-compaction-batch-limit": 500}
    new.write()
    new.inv("deploy").ok()
    for to in ("3.5.16", VERSION, NEW):
        goes(new, hosts, "upgrade", to)
    assert written(new)["cluster"]["settings"] == {"compaction-batch-limit": 500}
    for to in (VERSION, "3.5.30"):
        goes(new, hosts, "downgrade", to)
    assert written(new)["cluster"]["settings"] == {
        "experimental-compaction-batch-limit": 500
    }
    assert left(new) == (0, 0)
    assert len(list((new.directory / "backups").glob("*.db"))) == 6


def of_3_5(project: NewProject, hosts: Hosts, old: str) -> Project:
    """Deploy etcd 3.5 with settings that 3.6 has renamed."""
    new = project(version=old, release=archives(hosts, old, VERSION))
    new.config["cluster"]["settings"] = dict(OLD_SETTINGS)
    new.write()
    new.inv("deploy").ok()
    return new


def test_minor_upgrade_rolls_back_a_failed_member_and_resumes(
    project: NewProject, hosts: Hosts
) -> None:
    new = of_3_5(project, hosts, OLD)
    one_member_gets_the_old_release_again(new, hosts, OLD, VERSION)
    goes(new, hosts, "upgrade", VERSION)
    assert written(new)["cluster"]["settings"] == {
        "compaction-batch-limit": 500,
        "snapshot-catchup-entries": 4000,
    }
    assert left(new) == (0, 0)


@pytest.mark.slow
def test_impossible_upgrade_is_refused_before_any_restart(
    cluster: Project, hosts: Hosts
) -> None:
    before = hosts.each(PROCESS)
    cluster.inv("upgrade", "--to=soon").failed(2, "--to=soon")
    cluster.inv("upgrade", f"--to={OLD}").failed(2, f"inv downgrade --to={OLD}")
    cluster.inv("downgrade", f"--to={NEW}").failed(2, f"inv upgrade --to={NEW}")
    for task, release, kind in (
        ("downgrade", "3.4.23", "no-downgrade"),
        ("downgrade", "3.5.1", "bad-release"),
        ("upgrade", NEW, "one-archive"),
    ):
        cluster.inv(task, f"--to={release}").failed(3)
        assert kind in cluster.refusal_kinds()
    same = cluster.inv("upgrade", f"--to={VERSION}", "--no-canary", "--json")
    assert same.ok().json()["hops"] == []
    hosts.each(f"rm -rf /opt/etcd/{NEW}")  # Another test may have installed it.
    with cluster.changed("release", **archives(hosts, VERSION, NEW)):
        (hop,) = (
            cluster.inv("upgrade", f"--to={NEW}", "--plan", "--json")
            .ok()
            .json()["hops"]
        )
        assert (hop["from"], hop["to"], hop["way_back"]) == (
            VERSION,
            NEW,
            f"inv downgrade --to={VERSION}",
        )
        listed = cluster.inv("upgrade", f"--to={NEW}", "--dry-run").ok().lines
        assert any(line.startswith(f"etcd02  /opt/etcd/{NEW}/ ") for line in listed)
        restart = "etcd02  systemctl restart etcd"
        assert any(restart in line and f"{VERSION} -> {NEW}" in line for line in listed)
        with cluster.changed("cluster", settings={"listen-metrics-urls": "soon"}):
            # The real run installs the release, which lets the dry run query it too.
            for flag in ("--no-canary", "--dry-run"):
                cluster.inv("upgrade", f"--to={NEW}", flag).failed(
                    3, 'invalid value "soon" for ETCD_LISTEN_METRICS_URLS'
                )
                assert "config-rejected" in cluster.refusal_kinds()
    assert hosts.each(PROCESS) == before
    cluster.healthy()


# Simulate systemd retrying a failed etcd at the moment when its release is switched.
MV_THEN_START = """#!/bin/sh
/usr/bin/mv "$@" || exit
case "$*" in *" /opt/etcd/current")
    systemctl is-active --quiet etcd || { systemctl restart etcd && : >/run/retried; }
esac
"""


@pytest.mark.slow
def test_rollback_restarts_a_member_that_started_with_the_new_settings(
    project: NewProject, hosts: Hosts
) -> None:
    new = of_3_5(project, hosts, OLD)
    for name in NAMES:
        hosts.put(name, "/usr/local/sbin/mv", MV_THEN_START)
    try:
        one_member_gets_the_old_release_again(new, hosts, OLD, VERSION)
    finally:
        hosts.each("rm /usr/local/sbin/mv")
    assert any(hosts.each("rm -fv /run/retried").values())
    settings = "tr '\\0' '\\n' </proc/$(systemctl show -P MainPID etcd)/environ"
    assert set(hosts.each(f"{settings} | grep BATCH_LIMIT").values()) == {
        "ETCD_EXPERIMENTAL_COMPACTION_BATCH_LIMIT=500"
    }


def one_member_gets_the_old_release_again(
    project: Project, hosts: Hosts, old: str, new: str
) -> None:
    """Break ``new`` on the first member, and assert that it returns to ``old``."""
    first = sorted(set(NAMES) - {leader(project)})[0]
    program = f"/opt/etcd/{new}/etcd"
    held = hosts.hold(first, "timeout", when=AT_RESTART)
    with Writer(project) as writer:
        run = project.start("upgrade", f"--to={new}")
        held.reached(180)  # The upgrade starts with a backup.
        # The binary has already passed the configuration check.
        hosts.sh(first, BREAK.format(program))
        held.release()
        failed = run.end(300).failed(4, f"{first}: ", f"the program of etcd {new}")
    canary = failed.stderr.partition(phrase("canary: "))[2]
    assert " 0 " + phrase("failed") in canary
    assert writer.lost() == {}
    assert on(hosts) == {old}
    assert written(project)["cluster"]["version"] == old
    project.healthy()
    hosts.sh(first, MEND.format(program))


@pytest.mark.slow
@pytest.mark.parametrize("step", ["patch", "minor"])
def test_upgrade_and_downgrade_by_one_step(
    project: NewProject, hosts: Hosts, step: str
) -> None:
    if step == "patch":
        old, target = VERSION, PATCH
        new = project(release=archives(hosts, old, target))
        new.inv("deploy").ok()
        one_member_gets_the_old_release_again(new, hosts, old, target)
    else:
        old, target = "3.5.30", VERSION
        new = of_3_5(project, hosts, old)
    goes(new, hosts, "upgrade", target)
    goes(new, hosts, "downgrade", old)
    if step == "minor":
        assert written(new)["cluster"]["settings"] == OLD_SETTINGS
        assert left(new) == (0, 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    "broken", [False, True], ids=["between two", "while one is down with the new one"]
)
def test_killed_upgrade_resumes(
    long_lived: LongLived, hosts: Hosts, broken: bool
) -> None:
    """The run is killed at a follower's restart, and a second run completes it.

    With ``broken``, that follower is left down with the new release. The checks before
    etcd 3.6 read the WAL and the removed members, so the cluster needs a history.
    """
    cluster = long_lived(OLD)
    new = cluster.project
    new.config["release"] = archives(hosts, OLD, VERSION)
    new.write()
    first, second = sorted(set(NAMES) - {leader(new)})
    name, program = (first, f"/opt/etcd/{VERSION}/etcd") if broken else (second, "")
    held = hosts.hold(name, "timeout", when=AT_RESTART)
    with Writer(new) as writer:
        run = new.start("upgrade", f"--to={VERSION}")
        held.reached(180)  # The upgrade starts with a backup.
        run.signal(signal.SIGKILL)
        run.end()
        if broken:
            hosts.sh(name, BREAK.format(program))
        held.release()
        if broken:
            hosts.eventually(
                lambda: (
                    "activating" in hosts.sh(name, "systemctl show etcd -P ActiveState")
                )
            )
            hosts.sh(name, MEND.format(program) + "; systemctl stop etcd")
        else:
            hosts.sh(name, "rm -f /usr/local/sbin/timeout")
            hosts.eventually(lambda: new.inv("health").code == 0)
    goes(new, hosts, "upgrade", VERSION)
    assert writer.lost() == {}
    cluster.assert_contents_survived()


@pytest.mark.slow
def test_upgrade_resumes_after_a_lost_member_is_replaced(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(version=OLD, release=archives(hosts, OLD, VERSION))
    new.inv("deploy").ok()
    first, second = sorted(set(NAMES) - {leader(new)})
    with Writer(new) as writer:
        kill_at_restart(new, second, "upgrade", f"--to={VERSION}")
        upgraded = {name for name, path in hosts.each(RUNS).items() if VERSION in path}
        assert upgraded and upgraded != set(NAMES)
        # Leave one member of each release.
        lost = second if first in upgraded else first
        hosts.sh(
            lost,
            "systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf"
            " /var/lib/etcd/default.etcd",
        )
        new.inv("upgrade", f"--to={VERSION}").failed(3, "inv status")
        new.inv("status").failed(5, f"inv replace-member {lost}")
        new.inv("replace-member", lost, "--yes").ok()
        assert OLD in hosts.sh(lost, RUNS)
    goes(new, hosts, "upgrade", VERSION)
    assert writer.lost() == {}


@pytest.mark.slow
def test_upgrade_from_a_release_with_a_data_loss_bug_succeeds(
    project: NewProject, hosts: Hosts
) -> None:
    """etcdops never installs 3.5.1, but must be able to upgrade from it."""
    new = project(version="3.5.16", release=archives(hosts, "3.5.16", "3.5.30"))
    new.inv("deploy").ok()
    for name in NAMES:
        hosts.sh(name, "mkdir -p /opt/etcd/3.5.1")
        enter = ["nsenter", "--target", str(hosts.pid(name)), "--mount"]
        tar = [
            "tar",
            "-xz",
            "-C",
            "/opt/etcd/3.5.1",
            "--strip-components=1",
            "--no-same-owner",
        ]
        with hosts.archive("3.5.1").open("rb") as archive:
            subprocess.run([*enter, *tar], stdin=archive, check=True, timeout=60)
        hosts.sh(name, "sed -i /COMPACT_HASH/d /etc/etcd/etcd.conf")  # added in 3.5.5
        hosts.sh(name, "ln -sfn 3.5.1 /opt/etcd/current && systemctl restart etcd")
    hosts.eventually(lambda: new.inv("health").code == 0)
    assert on(hosts) == {"3.5.1"}
    goes(new, hosts, "upgrade", "3.5.30")


@pytest.mark.slow
def test_authentication_blocks_the_upgrade_from_3_4(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(version="3.4.23", release=archives(hosts, "3.4.23", OLD))
    new.inv("deploy").ok()
    new.inv("auth-enable", "--yes").ok()
    before = hosts.each(PROCESS)
    new.inv("upgrade", f"--to={OLD}", "--no-canary").failed(3, "inv restore latest")
    assert "auth-blocks-upgrade" in new.refusal_kinds()
    assert hosts.each(PROCESS) == before
    new.inv("auth-disable", "--yes").ok()
    goes(new, hosts, "upgrade", OLD)


@pytest.mark.slow
def test_advice_for_returning_to_3_4_works(project: NewProject, hosts: Hosts) -> None:
    new = project(version="3.4.23", release=archives(hosts, "3.4.23", OLD))
    new.inv("deploy").ok()
    new.inv("config", "cluster.version", OLD).ok()
    advice = new.inv("config", "cluster.version", "3.4.23").ok().stdout
    assert re.search(r"3\.4: \S*inv deploy;", advice)
    assert new.inv("deploy", "--json").ok().json()["changes"] == []

    new.inv("put", "/a", "before").ok()
    new.inv("upgrade", OLD, "--no-canary").ok()
    (backup,) = (new.directory / "backups").glob("*.db")
    new.inv("put", "/a", "after").ok()
    new.inv("downgrade", "3.4.23").failed(3, "cluster.version")
    advice = new.inv("config", "cluster.version", "3.4.23").ok().stdout
    assert "inv restore BACKUP" in advice
    new.inv("restore", backup.name, "--yes").ok()
    assert on(hosts) == {"3.4.23"}
    assert new.inv("get", "/a").ok().lines == ["before"]
    new.healthy()


@pytest.mark.slow
def test_members_recorded_as_removed_block_the_upgrade_to_3_6(
    project: NewProject, hosts: Hosts
) -> None:
    """etcd 3.5.35 records this on reading the 3.4 WAL after a manual upgrade."""
    new = project(version="3.4.23", release=archives(hosts, "3.4.23", OLD, VERSION))
    new.inv("deploy").ok()
    new.config["cluster"]["version"] = OLD
    new.write()
    new.inv("install").failed(3)
    assert "other-minor" in new.refusal_kinds()
    for name in NAMES:
        # Another test may have installed it.
        hosts.sh(name, f"rm -rf /opt/etcd/{OLD} && mkdir /opt/etcd/{OLD}")
        enter = ["nsenter", "--target", str(hosts.pid(name)), "--mount"]
        tar = [
            "tar",
            "-xz",
            "-C",
            f"/opt/etcd/{OLD}",
            "--strip-components=1",
            "--no-same-owner",
        ]
        with hosts.archive(OLD).open("rb") as archive:
            subprocess.run([*enter, *tar], stdin=archive, check=True, timeout=60)
        hosts.sh(name, f"ln -sfn {OLD} /opt/etcd/current && systemctl restart etcd")
    hosts.eventually(lambda: new.inv("deploy").code == 0)
    new.inv("upgrade", f"--to={VERSION}", "--no-canary").failed(3, "inv restore latest")
    assert "noted-as-removed" in new.refusal_kinds()
    new.inv("put", "/a", "1").ok()
    new.inv("backup").ok()
    new.inv("restore", "latest", "--yes").ok()
    goes(new, hosts, "upgrade", VERSION)


def call_v2(project: Project, method: str, path: str, **body: str) -> None:
    address = project.config["members"][0]["address"]
    request = urllib.request.Request(f"http://{address}:2379{path}", method=method)
    if body:
        request.data = json.dumps(body).encode()
    request.add_header("Authorization", "Basic cm9vdDpzZWNyZXQ=")  # root:secret
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    direct.open(request, timeout=10).close()


@contextmanager
def v2_enabled(project: Project, *flags: str) -> Iterator[None]:
    with project.changed("cluster", settings={"enable-v2": True}):
        project.inv("deploy").ok()
        yield
    project.inv("deploy", *flags).ok()


def upgrade_keeps_writes(project: Project, hosts: Hosts) -> None:
    """Upgrade to ``VERSION`` while a client writes, on any number of members."""
    names = [member["name"] for member in project.config["members"]]
    with Writer(project) as writer:
        planned = project.inv("upgrade", VERSION, "--dry-run", "--json").ok().json()
        project.start("upgrade", VERSION).end(600).ok()
        project.has_done(planned["plan"])
        writer.goes_on()
    assert writer.lost() == {}
    assert all(VERSION in path for path in hosts.each(RUNS, names).values())
    assert len(project.etcdctl(names[0], "member list").splitlines()) == len(names)
    status = "endpoint status --write-out=json"
    raised = '"storageVersion":"3.6.0"'
    hosts.eventually(lambda: raised in project.etcdctl(names[0], status))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "size"), [("3.5.30", 1), ("3.5.30", 3), (OLD, 1)], ids=str
)
def test_upgrade_to_3_6_succeeds_after_v2_health_checks(
    project: NewProject, hosts: Hosts, old: str, size: int
) -> None:
    release = archives(hosts, old, VERSION)
    new = project(
        version=old, tls=False, release=release, members=members(*NAMES[:size])
    )
    with v2_enabled(new):
        call_v2(new, "GET", "/health")
    upgrade_keeps_writes(new, hosts)


def single_member(project: NewProject, hosts: Hosts, old: str = OLD) -> Project:
    release = archives(hosts, old, VERSION)
    return project(version=old, tls=False, release=release, members=members(ONLY))


@pytest.mark.slow
@pytest.mark.parametrize("old", ["3.5.30", OLD])
def test_v2_keys_block_the_upgrade_until_they_are_deleted(
    project: NewProject, hosts: Hosts, old: str
) -> None:
    new = single_member(project, hosts, old)

    def is_blocked() -> None:
        done = new.inv("upgrade", VERSION)
        assert "v2-data" in new.refusal_kinds()
        # An older etcdutl finds the keys only after a restart.
        has_restarted = phrase("to start a new WAL") in done.stderr
        assert done.code == (1 if has_restarted else 3)
        assert (phrase("nothing was changed") in done.stderr) != has_restarted
        assert old in hosts.sh(ONLY, RUNS)

    with v2_enabled(new, "--yes"):
        call_v2(new, "PUT", "/v2/keys/app/a?value=1")
        call_v2(new, "PUT", "/v2/auth/users/root", user="root", password="secret")
        call_v2(new, "PUT", "/v2/auth/enable")
        new.inv("upgrade", VERSION).failed(3, phrase("first move the v2 clients"))
    is_blocked()
    with v2_enabled(new):
        call_v2(new, "DELETE", "/v2/keys/app?recursive=true")
    is_blocked()
    with v2_enabled(new):
        for path in ("enable", "users/root", "roles/guest"):
            call_v2(new, "DELETE", f"/v2/auth/{path}")
    upgrade_keeps_writes(new, hosts)


# The new release serves clients, but the task rejects it, as for an unknown setting.
SERVES_BUT_FAILS = (
    "mv {0} {0}.good && printf '#!/bin/sh\\nETCD_NO_SUCH_SETTING=1 exec {0}.good\\n'"
    " >{0} && chmod 755 {0}"
)


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", [BREAK, SERVES_BUT_FAILS], ids=["does not start", "accepts writes"]
)
def test_failed_single_member_is_rolled_back_with_its_writes(
    project: NewProject, hosts: Hosts, fault: str
) -> None:
    new = single_member(project, hosts)
    new.inv("deploy").ok()
    program = f"/opt/etcd/{VERSION}/etcd"
    held = hosts.hold(ONLY, "timeout", when=AT_RESTART)
    with Writer(new) as writer:
        run = new.start("upgrade", VERSION)
        held.reached(180)
        hosts.sh(ONLY, fault.format(program))
        held.release()
        run.end(300).failed(4, f"{ONLY}: ")
        writer.goes_on()
    assert writer.lost() == {}
    assert OLD in hosts.sh(ONLY, RUNS)
    assert len(new.etcdctl(ONLY, "member list").splitlines()) == 1
    hosts.sh(ONLY, MEND.format(program))
    upgrade_keeps_writes(new, hosts)


def kill_upgrade_at_restart(project: Project, hosts: Hosts) -> None:
    """Leave the only member running ``VERSION``, with the version still pinned."""
    project.inv("deploy").ok()
    held = hosts.hold(ONLY, "timeout", when=AT_RESTART)
    run = project.start("upgrade", VERSION)
    held.reached(180)
    run.signal(signal.SIGKILL)
    run.end()
    held.release()
    hosts.sh(ONLY, "rm -f /usr/local/sbin/timeout")
    hosts.eventually(lambda: VERSION in hosts.sh(ONLY, RUNS, check=False))
    hosts.eventually(lambda: project.inv("put", "/new", "kept").code == 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stops", "task", "release"),
    [(True, "downgrade", OLD), (True, "upgrade", VERSION), (False, "upgrade", VERSION)],
)
def test_interrupted_single_member_upgrade_resumes_or_rolls_back(
    project: NewProject, hosts: Hosts, stops: bool, task: str, release: str
) -> None:
    new = single_member(project, hosts)
    kill_upgrade_at_restart(new, hosts)
    assert f"inv upgrade --to={VERSION}" in new.inv("status").stdout
    if stops:
        hosts.sh(ONLY, "systemctl stop etcd")
    new.inv(task, release).ok()
    assert release in hosts.sh(ONLY, RUNS)
    assert written(new)["cluster"]["version"] == release
    assert new.etcdctl(ONLY, "get /new --print-value-only") == "kept"
    assert len(new.etcdctl(ONLY, "member list").splitlines()) == 1


@pytest.mark.slow
def test_single_member_rollback_fails_after_cluster_version_rises(
    project: NewProject, hosts: Hosts
) -> None:
    new = single_member(project, hosts)
    new.inv("deploy").ok()
    upgrade_keeps_writes(new, hosts)
    new.inv("put", "/new", "kept").ok()
    new.write()  # the old version, as if the run had been killed before its last step
    hosts.sh(ONLY, "systemctl stop etcd")
    new.inv("downgrade", OLD).failed(4, phrase("the cluster version is already"))
    hosts.sh(ONLY, "systemctl restart etcd")
    assert new.etcdctl(ONLY, "get /new --print-value-only") == "kept"


@pytest.mark.slow
def test_upgrade_repairs_a_member_stopped_by_v2_requests_in_its_wal(
    project: NewProject, hosts: Hosts
) -> None:
    """Earlier releases of etcdops left a member in this state, without a pin."""
    new = single_member(project, hosts, "3.5.30")
    with v2_enabled(new):
        call_v2(new, "GET", "/health")
    new.inv("put", "/old", "kept").ok()
    hosts.sh(ONLY, f"rm -rf /opt/etcd/{VERSION} && mkdir /opt/etcd/{VERSION}")
    enter = ["nsenter", "--target", str(hosts.pid(ONLY)), "--mount"]
    tar = ["tar", "-xz", "-C", f"/opt/etcd/{VERSION}", "--strip-components=1"]
    with hosts.archive(VERSION).open("rb") as archive:
        subprocess.run([*enter, *tar], stdin=archive, check=True, timeout=60)
    hosts.sh(ONLY, f"ln -sfn {VERSION} /opt/etcd/current")
    hosts.sh(ONLY, "systemctl restart --no-block etcd")

    def status_advises_the_upgrade() -> bool:
        status = new.inv("status")
        return phrase("write a Raft snapshot and") in status.stdout + status.stderr

    hosts.eventually(status_advises_the_upgrade)
    new.inv("upgrade", VERSION).ok()
    assert VERSION in hosts.sh(ONLY, RUNS)
    assert new.etcdctl(ONLY, "get /old --print-value-only") == "kept"


@pytest.mark.slow
@pytest.mark.parametrize(("old", "target"), [("3.4.23", OLD), (VERSION, NEW)])
def test_single_member_with_tls_reaches_the_next_minor(
    project: NewProject, hosts: Hosts, old: str, target: str
) -> None:
    release = archives(hosts, old, target)
    new = project(version=old, release=release, members=members(ONLY))
    new.inv("deploy").ok()
    if old == VERSION:  # with 3.4, authentication blocks the upgrade
        new.inv("auth-enable", "--yes").ok()
    new.inv("put", "/old", "kept").ok()
    new.start("upgrade", target).end(600).ok()
    assert target in hosts.sh(ONLY, RUNS)
    assert len(new.etcdctl(ONLY, "member list").splitlines()) == 1
    assert new.etcdctl(ONLY, "get /old --print-value-only") == "kept"
