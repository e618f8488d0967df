"""Hand-built clusters that the operator must repair before the first deploy."""

import re
import shutil
from collections.abc import Iterator
from functools import partial

import pytest

from etcdops.formats.etcd.flags import variable_for_flag
from etcdops.formats.etcd.runtime import MANUAL_REJOIN
from etcdops.paths import DATA_DIR
from tests.support.cluster.adoption import reread, skeleton
from tests.support.cluster.manual_steps import commands_in, survives_restarts
from tests.support.cluster.skipped_writes import SKIPPED, skip_writes
from tests.support.hosts import NAMES, Hosts, Project, install
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios import guide
from tests.support.scenarios.installations import CLUSTER, Installation, built

VERSION = "3.5.30"
CONF = "/etc/etcd/etcd.conf"
PEER_URL = f"https://{guide.ADDRESS['etcd01']}:2380"
MAY_BE_SPLIT = phrase("the cluster may be split")


@pytest.fixture
def unstarted(project: NewProject, hosts: Hosts) -> Iterator[Project]:
    """A project to adopt into, and hosts that have the guide's files."""
    install(["golang-cfssl"])
    hosts.each(guide.CLEAN)
    guide.programs(hosts, VERSION)
    guide.certificates(hosts)
    guide.configuration(hosts)
    ours = project(version=VERSION)
    skeleton(ours)
    yield ours
    hosts.bare()
    hosts.each(guide.CLEAN)


def etcdctl(hosts: Hosts, name: str, words: str) -> str:
    return hosts.sh(
        name,
        f"cd /etc/etcd/ssl; etcdctl --endpoints=https://{guide.ADDRESS[name]}:2379"
        f" --cacert=ca.pem --cert=server.pem --key=server-key.pem {words}",
    )


def rejoin_etcd01(hosts: Hosts) -> None:
    """Follow steps 2 to 4 of ``MANUAL_REJOIN``."""
    intact = partial(etcdctl, hosts, "etcd02")
    hosts.sh("etcd01", f"systemctl stop etcd; mv {DATA_DIR}/member {DATA_DIR}/old")
    id_ = intact(f"member list | grep {PEER_URL} | cut -d, -f1")
    intact(f"member remove {id_}")
    printed = intact(f"member add etcd01 --peer-urls={PEER_URL} | grep INITIAL_CLUSTER")
    hosts.sh("etcd01", f"echo '{printed}' >>{CONF}; systemctl start etcd")


@pytest.mark.slow
def test_split_is_named_from_any_host_and_the_advice_repairs_it(
    unstarted: Project, hosts: Hosts
) -> None:
    ours = unstarted
    hosts.sh("etcd01", f"echo ETCD_INITIAL_CLUSTER=etcd01={PEER_URL} >>{CONF}")
    guide.start(hosts)
    etcdctl(hosts, "etcd01", "put /minority 1")
    etcdctl(hosts, "etcd02", "put /majority 1")
    # Until the file is corrected, only its log shows that etcd01 should have peers.
    assert MAY_BE_SPLIT in ours.inv("adopt", guide.ALL[0]).ok().stderr
    skeleton(ours)
    guide.configuration(hosts)
    hosts.sh("etcd01", "systemctl restart etcd")

    for addresses in (guide.ALL[:1], guide.ALL[1:2], guide.ALL):
        refused = ours.inv("adopt", *addresses)
        refused.failed(3, "(etcd02, etcd03) and (etcd01)", MANUAL_REJOIN)
    save = re.search(r"on (\w+): ([^;]* snapshot save /([^;]*));", refused.stderr)
    assert save, refused
    name, command, file = save.groups()
    hosts.sh(name, command)
    saved = shutil.copy(guide.root(hosts, name) / file, ours.directory)
    hosts.sh(name, f"rm /{file}")
    rejoin_etcd01(hosts)

    assert MAY_BE_SPLIT not in ours.inv("adopt", guide.ALL[0]).ok().stderr
    assert len(reread(ours)["members"]) == len(NAMES)
    ours.inv("restore-keys", "/", f"--snapshot={saved}", "--yes").ok()
    ours.inv("deploy").ok()
    ours.inv("check-data").ok()
    assert ours.inv("keys").ok().lines == ["/majority", "/minority"]


@pytest.mark.slow
def test_member_that_skipped_writes_is_repaired_before_the_takeover(
    unstarted: Project, hosts: Hosts
) -> None:
    ours = unstarted
    guide.start(hosts)
    skip_writes(hosts, "etcd01", partial(etcdctl, hosts, "etcd02"))
    etcdctl(hosts, "etcd02", "put /then 1")
    ours.inv("adopt", guide.ALL[0]).ok()

    differs = f"etcd01 holds {phrase('different data from the majority')}"
    ours.inv("status").failed(5, differs)
    assert differs in ours.inv("backup").ok().stderr
    assert ours.inv("keys", "--snapshot=latest").ok().lines == [*SKIPPED, "/then"]
    ours.inv("deploy").failed(5, differs)
    ours.inv("replace-member", "etcd01", "--yes").failed(3, MANUAL_REJOIN)
    rejoin_etcd01(hosts)

    ours.inv("adopt").ok()
    ours.inv("status").ok()
    ours.inv("deploy").ok()
    ours.inv("check-data").ok()


@pytest.mark.slow
def test_member_with_a_separate_wal_rejoins(project: NewProject, bare: Hosts) -> None:
    """Its settings are flags in the unit, so the edit also needs a reload."""
    places = {"member/": "/var/lib/etcd/member", "wal-dir": "/var/lib/etcd/log"}
    kind = Installation(VERSION, {**CLUSTER, "wal-dir": places["wal-dir"]})
    ours = built(project, bare, kind, NAMES)
    commands = commands_in(MANUAL_REJOIN)

    def on_intact(command: str) -> str:
        """Run ``command``; etcd rejects member changes in its first seconds."""
        command = command.replace("etcdctl", kind.etcdctl("etcd02"))
        retried = f"for n in $(seq 15); do {command} && exit; sleep 1; done; false"
        return bare.sh("etcd02", retried)

    bare.sh("etcd01", "systemctl stop etcd")
    for name in places.keys() & commands:
        bare.sh("etcd01", f"mv {places[name]} {places[name]}.old")
    id_ = on_intact("etcdctl member list | grep etcd01 | cut -d, -f1")
    on_intact(commands.starting("etcdctl member remove").replace("ID", id_))
    add = commands.starting("etcdctl member add").replace("NAME", "etcd01")
    printed = on_intact(add.replace("URL", f"http://{guide.ALL[0]}:2380"))
    for name in ("initial-cluster", "initial-cluster-state"):
        (value,) = re.findall(f'{variable_for_flag(name)}="(.*)"', printed)
        bare.sh("etcd01", f"sed -i 's|--{name}=[^ ]*|--{name}={value}|' {kind.unit}")
    bare.sh("etcd01", commands.starting("systemctl"))

    survives_restarts(bare, kind)
    ours.inv("adopt", guide.ALL[0]).ok()
