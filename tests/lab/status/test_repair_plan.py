"""The steps from a single status end in a healthy cluster that has every write."""

import re
import signal
from collections.abc import Iterator
from functools import partial
from itertools import combinations_with_replacement, product

import pytest

from etcdops import paths
from etcdops.paths import ROOT
from tests.support.cluster import alarms, kept
from tests.support.cluster.advice import expected_route, printed_routes
from tests.support.cluster.archiver import hinted
from tests.support.cluster.certificates import end, expire, expire_cas, old_authorities
from tests.support.cluster.crashes import crash_with
from tests.support.cluster.members import FIVE, address
from tests.support.cluster.repair import FAULTS, FILLER, SMALL_DISK, Outage, screen
from tests.support.cluster.restores import killed
from tests.support.hosts import BARE, NAMES, OLD, VERSION, Project, members
from tests.support.local_etcd.damaged_files import damage
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.releases import and_newer

LOSSLESS = phrase("no writes are lost")
SCREEN_LINES = 24


@pytest.fixture
def outage(project: NewProject) -> Iterator[Outage]:
    outage = Outage(project())
    yield outage
    outage.reconnect(outage.names)


def deploy(project: Project, **sections) -> None:
    for name, section in sections.items():
        is_list = isinstance(section, list)
        project.config[name] = section if is_list else project.config[name] | section
    project.write()
    project.inv("deploy").ok()
    write(project)


def write(project: Project) -> None:
    project.inv("put", "/backed-up", "1").ok()
    project.inv("backup").ok()
    project.inv("put", "/later", "2").ok()


def assert_repaired(project: Project, keys=("/backed-up", "/later")) -> None:
    project.hosts.eventually(lambda: project.inv("status").code == 0)
    assert project.inv("keys", "/").ok().lines == [*keys]


def without_amounts(plan: dict[str, list[str]]) -> dict[str, list[str]]:
    """Hide the space to free, which drifts as tmpfs reclaims a database's pages."""
    return {
        heading: [re.sub(r"\d+ MiB", "N MiB", step) for step in steps]
        for heading, steps in plan.items()
    }


def test_one_status_is_enough_after_an_outage_and_after_a_total_loss(outage):
    project = outage.project
    deploy(project)
    outage.cause("damaged", "unreachable")
    plan = outage.plan()
    readme = (ROOT / "README.md").read_text().replace("./inv", "inv")
    assert plan == printed_routes(readme)
    _, steps = expected_route(plan)
    assert outage.follow(steps) == ["replace-member"]
    assert_repaired(project)

    project.hosts.each(f"rm -rf {paths.STATE_DIR}/aside-*")
    outage.cause("empty", "empty", "empty")
    heading, steps = expected_route(outage.plan())
    assert phrase("writes after ") in heading
    assert outage.follow(steps) == ["restore"]
    assert_repaired(project, ["/backed-up"])


@pytest.mark.slow
def test_writes_that_only_a_replaced_member_has_are_not_dropped(outage):
    project = outage.project
    deploy(project)
    outage.cause("damaged")
    assert outage.follow(expected_route(outage.plan())[1]) == ["replace-member"]
    outage.cause("empty", "empty", "empty")
    said = project.inv("restore", "latest", "--yes").failed(3).stderr
    project.inv(*hinted(said, "restore --from-set-aside"), "--yes").ok()
    assert_repaired(project)


@pytest.mark.slow
@pytest.mark.parametrize(
    "faults", [*combinations_with_replacement(FAULTS, 2)], ids=", ".join
)
def test_plan_repairs_every_pair_of_faults(outage, faults):
    project = outage.project
    deploy(project)
    outage.cause(*faults)
    plan = outage.plan()
    for task in ("health", "doctor"):
        other = printed_routes(project.inv(task).stderr)
        assert without_amounts(other) == without_amounts(plan)
    lines = screen(project, "status")
    print(len(lines), *lines, sep="\n")
    assert len(lines) <= SCREEN_LINES
    heading, steps = expected_route(plan)
    has_quorum_of_data = not {*faults} <= {"empty", "damaged"}
    assert (LOSSLESS in heading) == has_quorum_of_data
    process = project.hosts.sh("etcd03", "pgrep -x etcd")
    outage.follow(steps)
    assert_repaired(project)
    if has_quorum_of_data:
        assert project.hosts.sh("etcd03", "pgrep -x etcd") == process


@pytest.mark.slow
@pytest.mark.parametrize(
    "faults",
    [
        ("disabled", "empty"),
        ("damaged while stopped", "unreachable"),
        ("full while running", "damaged"),
        ("reinstalled", "reinstalled"),
        ("reinstalled", "stopped"),
        ("without certificates", "damaged"),
        ("damaged", "unreachable", "restarted"),
        ("damaged", "empty", "unreachable"),
        ("damaged", "empty", "frozen"),
        ("damaged", "empty", "full"),
        ("stopped", "frozen", "cut off"),
        ("unreachable", "unreachable", "unreachable"),
    ],
    ids=", ".join,
)
def test_plan_repairs_other_combinations(outage, faults):
    deploy(outage.project)
    outage.cause(*faults)
    assert "logs" not in outage.follow(expected_route(outage.plan())[1])
    assert_repaired(outage.project)


@pytest.mark.slow
def test_plan_recovers_from_the_wal_alone_if_there_is_no_backup(outage):
    project = outage.project
    project.inv("deploy").ok()
    project.inv("put", "/later", "2").ok()
    outage.cause("damaged", "damaged", "damaged")
    assert outage.follow(expected_route(outage.plan())[1]) == ["recover"]
    assert_repaired(project, ["/later"])


@pytest.mark.slow
def test_unmounted_disks_need_no_recovery(outage):
    deploy(outage.project)
    outage.cause("unmounted", "unmounted")
    first, _ = outage.plan().values()
    assert outage.follow(first) == ["start"]
    assert_repaired(outage.project)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "tasks"),
    [
        ("stopped", ["start", "replace-member"]),
        ("damaged", ["recover", "remove-member"]),
        ("unreachable", ["recover", "remove-member", "remove-member"]),
    ],
    ids=["stopped", "damaged", "unreachable"],
)
def test_last_route_works_without_the_unreachable_hosts(outage, five, fault, tasks):
    project = outage.project
    five.each(BARE, FIVE[3:])
    deploy(project)
    outage.cause(fault, "unreachable")
    *_, steps = outage.plan().values()
    assert outage.follow(steps) == tasks
    project.inv("add-member", address("etcd05")).ok()
    assert_repaired(project)


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.4.23", VERSION])
def test_plan_replaces_two_members_of_five(project, five, version):
    five.each(BARE, FIVE[3:])
    outage = Outage(project(version=version))
    deploy(outage.project, members=[{"name": n, "address": address(n)} for n in FIVE])
    outage.cause("damaged", "empty", "stopped")
    outage.follow(expected_route(outage.plan())[1])
    assert_repaired(outage.project)
    assert len(outage.project.inv("members", "--json").ok().json()) == len(FIVE)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 2])
def test_plan_recovers_a_small_cluster(outage, size):
    deploy(outage.project, members=members(*NAMES[:size]))
    outage.cause("damaged")
    assert outage.follow(expected_route(outage.plan())[1]) == ["recover"]
    assert_repaired(outage.project)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["stopped", "damaged"])
def test_plan_frees_a_full_database_last(outage, hosts, fault):
    deploy(outage.project, cluster={"settings": {"quota-backend-bytes": alarms.QUOTA}})
    alarms.fill(hosts, "filler", size=1_000_000)
    outage.cause("empty", fault)
    assert outage.follow(expected_route(outage.plan())[1])[-1] == "space"
    assert_repaired(outage.project)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["stopped", "damaged"])
def test_plan_renews_expired_certificates(outage, fault):
    old_authorities(outage.project.directory / "pki")
    deploy(outage.project)
    for name, role in product(NAMES, ("server", "peer")):
        end(outage.project, name, role)
    outage.cause("empty", fault)
    outage.follow(expected_route(outage.plan())[1])
    assert_repaired(outage.project)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faults", "last_task"),
    [
        (("damaged", "stopped"), "replace-member"),
        (("empty", "damaged"), "recover"),
    ],
    ids=["quorum", "no quorum"],
)
def test_plan_replaces_expired_cas_without_starting_lost_members(
    outage, faults, last_task
):
    project = outage.project
    deploy(project)
    expire(project, expire_cas(project))
    outage.cause(*faults)
    tasks = outage.follow(expected_route(outage.plan())[1])
    assert (tasks[0], tasks[-1]) == ("rotate-ca", last_task)
    assert_repaired(project)
    assert project.inv("status", "--json").json()["ca_rotation"] is None


@pytest.mark.slow
def test_plan_replaces_expired_cas_without_a_lost_host(outage, five):
    project = outage.project
    five.sh("etcd04", BARE)
    deploy(project)
    expire(project, expire_cas(project))
    outage.cause("unreachable")
    *_, steps = outage.plan().values()
    assert outage.follow(steps) == ["rotate-ca", "replace-member"]
    assert_repaired(project)


@pytest.mark.slow
def test_plan_knows_a_stopped_learner_and_the_space_for_recover(outage, hosts):
    """One of two voters is empty, and the other has a full disk."""
    project = outage.project
    deploy(project)
    hosts.change_disk("etcd01", SMALL_DISK)
    hosts.sh("etcd03", f"systemctl stop etcd; rm -r {paths.DATA_DIR}/member")
    hosts.sh("etcd03", f"rm {paths.IDENTITY}")
    old_id = project.etcdctl("etcd01", "member list | grep etcd03 | cut -d, -f1")
    add = f"member add etcd03 --learner --peer-urls=https://{address('etcd03')}:2380"
    for change in (f"member remove {old_id}", add):
        hosts.eventually(partial(project.etcdctl, "etcd01", f"{change} || :"))
    existing = "s/^\\(ETCD_INITIAL_CLUSTER_STATE=\\).*/\\1existing/"
    hosts.sh("etcd03", f"sed -i '{existing}' {paths.CONF}; systemctl start etcd")
    hosts.eventually(lambda: kept.status(project, "etcd03").get("isLearner"))
    outage.cause("stopped", "empty", "stopped")
    hosts.sh("etcd01", f"cat /dev/zero >{FILLER}; truncate -s -100M {FILLER}")

    project.refuses(3, task=("recover", "--dry-run"), kind="no-space")
    heading, steps = expected_route(outage.plan())
    assert LOSSLESS not in heading
    assert outage.follow(steps) == ["recover"]
    assert_repaired(project)


@pytest.mark.slow
def test_plan_removes_a_learner_before_a_replacement(outage, hosts):
    project = outage.project
    deploy(project)
    add = f"member add etcd04 --learner --peer-urls=https://{address('etcd04')}:2380"
    hosts.eventually(lambda: project.etcdctl("etcd01", f"{add} || :"))
    outage.cause("empty")
    tasks = outage.follow(expected_route(outage.plan())[1])
    assert tasks == ["remove-member", "replace-member"]
    assert_repaired(project)


@pytest.mark.slow
def test_member_that_cannot_check_a_password_is_not_called_hung(project):
    ours = project(tls=False, auth={"user": "root"})
    ours.env["ETCDOPS_ETCD_PASSWORD"] = "secret"
    deploy(ours)
    ours.etcdctl("etcd01", "user add root:secret")
    ours.etcdctl("etcd01", "auth enable")
    outage = Outage(ours)
    outage.cause("stopped", "stopped")
    assert [*outage.plan().values()] == [["inv start"]]


@pytest.mark.slow
def test_every_task_gives_a_short_answer_during_an_outage(outage):
    project = outage.project
    deploy(project)
    outage.cause("damaged", "unreachable")
    for task in ("status", "health", "doctor"):
        lines = screen(project, task)
        print(len(lines), *lines, sep="\n")
        assert len(lines) <= SCREEN_LINES
        assert max(map(len, lines)) <= 80
    for command in ("backup", "put /a 1", "compact", "replace-member etcd01 --yes"):
        said = project.inv(*command.split()).stderr
        print(said)
        errors = [
            line for line in said.splitlines() if line.startswith(("error", "ref"))
        ]
        assert [line.split(": ")[1] for line in errors[:-1]] == [*NAMES]
        assert errors[-1].endswith("inv status")
        assert "inv recover" not in said


@pytest.mark.slow
def test_crash_that_is_not_in_the_journal_is_not_taken_for_a_stop(outage, hosts):
    project = outage.project
    log = f"{paths.STATE_DIR}/etcd.log"
    deploy(project, cluster={"settings": {"log-outputs": log}})
    outage.cause("stopped")
    assert [*outage.plan().values()] == [["inv start"]]

    crash_with(hosts, "etcd01", partial(damage, what="newest WAL one byte changed"))
    project.inv("status").failed(5, phrase("the journal does not say why"))
    outage.cause("healthy", "healthy", "unreachable")
    project.inv("recover", "--yes").failed(3)
    assert [*project.refusal_kinds()] == ["data-may-be-good"]
    hosts.lab.on("etcd03")
    hosts.eventually(lambda: project.inv("get", "/later").code == 0)
    *_, steps = Outage(project).plan().values()
    assert outage.follow(steps) == ["replace-member"]
    assert_repaired(project)


@pytest.mark.slow
def test_member_that_was_killed_once_is_only_started(outage, hosts):
    deploy(outage.project)
    hosts.sh("etcd01", f"chmod 755 {paths.DATA_DIR}; systemctl restart etcd")
    hosts.sh("etcd01", "systemctl kill --signal=KILL etcd; systemctl stop etcd")
    (steps,) = outage.plan().values()
    assert steps[-1] == "inv start"


@pytest.mark.slow
@pytest.mark.parametrize("version", and_newer("3.4.23", OLD, VERSION))
def test_recover_does_not_count_a_learner(outage, hosts, version):
    project = outage.project
    release = {"archive": str(hosts.archive(version))}
    deploy(project, cluster={"version": version}, release=release)
    outage.cause("empty")
    held = hosts.hold("etcd01", "du")  # runs while the learner catches up
    run = project.start("replace-member", "etcd01", "--yes")
    held.reached()
    run.signal(signal.SIGKILL)
    held.release()
    run.end()
    hosts.eventually(lambda: kept.status(project, "etcd01").get("isLearner"))
    outage.cause("healthy", "damaged")
    assert outage.follow(expected_route(outage.plan())[1]) == ["recover"]
    assert_repaired(project)


@pytest.mark.slow
@pytest.mark.parametrize("tls", [True, False])
def test_hosts_without_ssh_are_not_abandoned_while_they_serve(project, hosts, tls):
    ours = project(tls=tls, ssh={"connect_timeout": 1})
    deploy(ours)
    hosts.sh("etcd03", "systemctl stop etcd")
    blocked = NAMES[:2]
    try:
        for name in blocked:
            hosts.firewall(name, "tcp dport 22 drop")
        ours.inv("status").failed(4, phrase("or restore SSH access"))
        for flag in ("--dry-run", "--yes"):
            ours.inv("recover", flag).failed(3)
            assert ours.refusal_kinds() == {"lost-member-serves": [*blocked]}
        if tls:  # the client port rejects a certificate from the peer CA
            hosts.sh("etcd03", f"ln -f {paths.PEER} {paths.CLIENT}")
            hosts.sh("etcd03", f"ln -f {paths.PEER_KEY} {paths.CLIENT_KEY}")
            ours.inv("recover", "--yes").failed(3)
            assert ours.refusal_kinds() == {"lost-member-serves": [*blocked]}
        for name in blocked:
            hosts.firewall(name, 'iif != "lo" tcp dport { 22, 2379 } drop')
        ours.inv("recover", "--yes").failed(3)
        assert ours.refusal_kinds() == {"lost-member-serves": [*blocked]}
        hosts.sh("etcd01", "systemctl stop etcd")  # etcd02 alone accepts no writes
        ours.inv("recover", "--dry-run").ok()
    finally:
        for name in blocked:
            hosts.firewall(name, "")


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["damaged while stopped", "empty", "removed"])
def test_read_only_disk_is_remounted_before_its_member_rejoins(outage, hosts, fault):
    project = outage.project
    deploy(project)
    hosts.change_disk("etcd01", SMALL_DISK)
    outage.cause("damaged while stopped" if fault == "removed" else fault)
    hosts.sh("etcd01", f"mount -o remount,ro {paths.STATE_DIR}")
    if fault == "removed":
        project.inv("replace-member", "etcd01", "--yes").failed(4)
    project.inv("status").failed(5, phrase("is read-only"))
    outage.follow(expected_route(outage.plan())[1])
    assert_repaired(project)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("moment", "keys"),
    [("new data coming", ["/backed-up", "/later"]), ("check", ["/backed-up"])],
    ids=["undone", "kept"],
)
def test_recover_starts_an_intact_quorum_after_an_interrupted_restore(
    outage, hosts, moment, keys
):
    project = outage.project
    deploy(project)
    killed(project, "latest", moment)
    hosts.each("systemctl stop etcd")
    hosts.lab.off("etcd03")
    project.inv("status").failed(4, "inv recover")
    project.inv("recover", "--yes").ok()
    for name in NAMES[:2]:
        assert [*kept.keys(project, name)] == keys
    project.inv("backup").ok()


@pytest.mark.slow
def test_lost_database_is_recovered_with_console_logs(project, hosts):
    settings = {"log-format": "console", "snapshot-count": 2}
    ours = project(members=members("etcd01"))
    deploy(ours, cluster={"settings": settings})
    assert "bootstrap" in ours.inv("logs", "--lines=500").ok().stdout
    assert " info " not in ours.inv("logs", "--errors").ok().stdout
    crash_with(hosts, "etcd01", lambda member: (member / "snap/db").write_bytes(b""))
    ours.inv("recover", "--yes").ok()
    assert ours.inv("get", "/later").ok().stdout.strip() == "2"
