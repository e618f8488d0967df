"""The repair plan for an etcd that another tool runs, before and after its adoption."""

import re
import shutil
from dataclasses import replace
from functools import partial

import pytest
from ruamel.yaml import YAML

from etcdops.formats.etcd.runtime import MANUAL_REJOIN, REPAIR_BEFORE_ADOPTING
from tests.support.cluster.adoption import skeleton
from tests.support.cluster.advice import expected_route, printed_routes
from tests.support.cluster.repair import Outage
from tests.support.hosts import NAMES, VERSION, Project
from tests.support.kubernetes import kubeadm
from tests.support.phrases import phrase
from tests.support.scenarios import guide
from tests.support.scenarios.installations import CLUSTER, KUBESPRAY, built

pytestmark = pytest.mark.slow
KIND = replace(KUBESPRAY, settings=CLUSTER)
DATA = "/var/lib/etcd"
FOREIGN = phrase("etcd that etcdops did not set up")


def repair(outage: Outage, faults) -> None:
    project = outage.project
    outage.cause(*faults)
    plan = outage.plan()
    assert printed_routes(project.inv("doctor").stderr) == plan
    outage.follow(expected_route(plan)[1])
    project.hosts.eventually(lambda: project.inv("health").code == 0)
    assert project.inv("keys").ok().lines == ["/before"]


def rejoin(project: Project, names: list[str]) -> None:
    """Follow the manual's steps for a member whose data is lost."""
    (name,) = names
    hosts = project.hosts
    hosts.sh(name, f"systemctl stop etcd; rm -rf {DATA}/member")

    def etcdctl(words: str) -> str:
        # etcd rejects member changes in the first seconds of a quorum.
        command = f"{KIND.etcdctl('etcd03')} {words} && exit"
        return hosts.sh("etcd03", f"for n in $(seq 20); do {command}; sleep 1; done")

    id_ = re.search(rf"(\w+), started, {name}", etcdctl("member list"))[1]
    etcdctl(f"member remove {id_}")
    added = etcdctl(f"member add {name} --peer-urls=https://{guide.ADDRESS[name]}:2380")
    settings = "\n".join(re.findall("ETCD_INITIAL_CLUSTER.*", added))
    hosts.sh(name, f"echo '{settings}' >>/etc/etcd.env; systemctl start etcd")
    project.inv("adopt").ok()


def rebuild(project: Project, _: list[str]) -> None:
    """Follow the manual's steps for a dead cluster."""
    hosts = project.hosts
    hosts.each("systemctl disable --now etcd; rm /usr/local/bin/etcd*")
    data, snapshot = project.directory / "member", project.directory / "rebuilt.db"
    shutil.copytree(f"{guide.root(hosts, 'etcd03')}{DATA}/member", data)
    etcd = f"--etcd={hosts.archive(KIND.version)}"
    project.inv("snapshot.rebuild", f"--data={data}", f"--to={snapshot}", etcd).ok()
    project.inv("restore", str(snapshot), "--yes").ok()


@pytest.mark.parametrize(
    "faults",
    [
        ("stopped", "frozen"),
        ("empty", "stopped"),
        ("damaged", "unreachable"),
        ("damaged", "empty"),
    ],
    ids=", ".join,
)
def test_plan_repairs_an_adopted_cluster(project, bare, faults):
    ours = built(project, bare, KIND, NAMES)
    ours.inv("adopt", guide.ALL[0]).ok()
    manual = {
        MANUAL_REJOIN: partial(rejoin, ours),
        REPAIR_BEFORE_ADOPTING: partial(rebuild, ours),
    }
    repair(Outage(ours, DATA, manual=manual), faults)


@pytest.fixture
def pods(project, hosts):
    """A project for three kubeadm hosts that are not adopted yet."""
    kubeadm.build(hosts, VERSION)
    hosts.eventually(lambda: all(hosts.each("ss -Hlt sport 2379").values()))
    yield project()
    hosts.each(kubeadm.CLEAN)


@pytest.mark.parametrize(
    "faults",
    [("stopped", "frozen"), ("damaged", "damaged"), ("damaged",) * 3],
    ids=", ".join,
)
def test_plan_repairs_a_kubeadm_cluster(pods, hosts, faults):
    skeleton(pods)
    hosts.eventually(lambda: pods.inv("adopt", guide.ALL[0]).code == 0)
    pods.inv("put", "/before", "1").ok()
    pods.inv("backup").ok()
    stop = "systemctl stop kubelet cri-containerd-etcd.yaml.scope"
    start = "systemctl start kubelet"
    restart = partial(hosts.each, f"{stop}; {start}")
    manual = {phrase("restart etcd's container"): restart}
    repair(Outage(pods, DATA, stop, start, manual), faults)


def assert_only_adopt_is_advised(project: Project) -> None:
    # adopt can edit only YAML in block style, as init writes it.
    YAML().dump(project.config, project.directory / "config.yaml")
    for task in ("status", "health", "doctor"):
        done = project.inv(task).failed(5, FOREIGN)
        print(done.stdout, done.stderr)
        assert re.findall(r"\binv (\w+)", done.stderr) == ["adopt"]
        assert done.stderr.count("error: ") == 1


def test_unit_of_another_tool_is_not_taken_for_a_damaged_member(project, bare):
    KIND.build(bare, NAMES)
    ours = project(version=KIND.version)
    assert_only_adopt_is_advised(ours)
    bare.sh("etcd01", f"{KIND.etcdctl('etcd01')} put /before 1")
    bare.each("systemctl stop etcd")
    assert_only_adopt_is_advised(ours)
    bare.each("systemctl start etcd")
    ours.inv("adopt").ok()
    ours.inv("status").ok()


def test_pod_is_not_taken_for_an_empty_host(pods):
    assert_only_adopt_is_advised(pods)
    pods.inv("adopt").ok()
