"""Following the commands that messages recommend leads to a healthy cluster."""

import itertools
import random
from typing import NamedTuple

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.advice import follow
from tests.support.cluster.certificates import end, old_authorities
from tests.support.cluster.members import FIVE, address
from tests.support.hosts import BARE, NAMES, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

DATA = "/var/lib/etcd/default.etcd"
DAMAGE = f"dd if=/dev/zero of={DATA}/member/snap/db bs=4096 count=4 conv=notrunc"
# Prints whether the first start has failed. A failed assertion in the unit leaves it in
# the state "dead".
ENDED = (
    "systemctl show etcd -P SubState | grep -q -e auto-restart -e dead && echo yes ||"
    " echo no"
)


class Situation(NamedTuple):
    """A fault in the data of stopped members, and the advice that repairs it.

    The script ``happen`` runs on the hosts ``where`` while etcd is stopped. ``typed``
    lists the commands that the messages are expected to recommend.
    """

    where: tuple[str, ...]
    happen: str
    typed: list[str]
    starts: bool = True  # whether etcd is started again, as at boot


SITUATIONS = {
    "one database is damaged": Situation(
        ("etcd02",), DAMAGE, ["replace-member etcd02"]
    ),
}
MORE = {
    "etcd is stopped": Situation(("etcd02",), "true", ["start"], starts=False),
    "two of three are damaged": Situation(("etcd01", "etcd02"), DAMAGE, ["recover"]),
    "two are damaged, and nobody has started them": Situation(
        ("etcd01", "etcd02"), DAMAGE, ["recover"], starts=False
    ),
    "the data of one is gone": Situation(
        ("etcd03",), f"rm -r {DATA}", ["replace-member etcd03"]
    ),
    "the data of two is gone": Situation(
        ("etcd01", "etcd03"), f"rm -r {DATA}", ["recover"]
    ),
    "a host was installed anew": Situation(
        ("etcd02",),
        "rm -rf /etc/etcd /etc/systemd/system/etcd.service /var/lib/etcd /opt/etcd &&"
        " systemctl daemon-reload",
        ["replace-member etcd02"],
        starts=False,
    ),
}


@pytest.mark.parametrize(
    "situation",
    [
        *SITUATIONS.values(),
        *(
            pytest.param(situation, marks=pytest.mark.slow)
            for situation in MORE.values()
        ),
    ],
    ids=[*SITUATIONS, *MORE],
)
def test_advice_leads_to_a_healthy_cluster(
    cluster: Project, hosts: Hosts, situation: Situation
) -> None:
    cluster.inv("put", "/before", "it").ok()
    hosts.each("systemctl stop etcd", situation.where)
    hosts.each(situation.happen, situation.where)
    if situation.starts:
        hosts.each("systemctl start --no-block etcd", situation.where)
        hosts.eventually(
            lambda: set(hosts.each(ENDED, situation.where).values()) == {"yes"}
        )
    assert follow(cluster) == situation.typed
    assert cluster.inv("get", "/before").ok().stdout == "it"
    cluster.adopt()


class HostFault(NamedTuple):
    """A missing or broken prerequisite on a host, and the advice that repairs it."""

    happen: str
    typed: list[str]


DROP_IN = "/etc/systemd/system/etcd.service.d/override.conf"
FLAG = f"""
mkdir -p {DROP_IN.rpartition("/")[0]}
printf '[Service]\\nExecStart=\\nExecStart=/usr/local/bin/etcd --name etcd02\\n' >{DROP_IN}
systemctl daemon-reload; systemctl restart etcd
"""
# The sleep gives etcd time to contact the leader with its stale data.
OLDER_DATA = f"""
systemctl stop etcd; cp -a {DATA} /root/older; systemctl start etcd
cd /etc/etcd/ssl
for n in 1 2 3 4 5 6 7 8; do ETCDCTL_API=3 /usr/local/bin/etcdctl --cacert=ca.pem --cert=client.pem \\
    --key=client-key.pem --endpoints=https://127.0.0.1:2379 put /$n it; done >/dev/null 2>&1
systemctl stop etcd; rm -r {DATA}; mv /root/older {DATA}
systemctl start --no-block etcd; sleep 2; systemctl stop etcd
"""
PROGRAM = "/opt/etcd/current/etcd"

HOST_FAULTS = {
    "hangs": HostFault("kill -STOP $(pgrep -x etcd)", ["start"]),
    "drop-in with a flag": HostFault(
        FLAG,
        [f"etcd02: mv {DROP_IN} {DROP_IN}.off && systemctl daemon-reload", "start"],
    ),
    "no account": HostFault(
        # --force, because a timer may be running a process as this user.
        "systemctl stop etcd; userdel --force etcd; systemctl start etcd",
        ["deploy"],
    ),
}
MORE_HOST_FAULTS = {
    "files of root": HostFault(
        f"systemctl stop etcd; chown 0 {DATA}/member/snap/db; systemctl start etcd",
        ["start"],
    ),
    "program that may not run": HostFault(
        f"chmod 644 {PROGRAM}; systemctl restart etcd", ["deploy"]
    ),
    "overwritten program": HostFault(
        f"cp /usr/local/bin/etcdctl {PROGRAM}.new; mv {PROGRAM}.new {PROGRAM};"
        " systemctl restart etcd",
        ["deploy"],
    ),
    "killed": HostFault(
        "systemctl kill --signal=KILL etcd; systemctl stop etcd",
        ["etcd02: journalctl -k -g 'out of memory'", "start"],
    ),
    "older data": HostFault(OLDER_DATA, ["replace-member etcd02"]),
}


@pytest.mark.parametrize(
    "fault",
    [
        *HOST_FAULTS.values(),
        *(
            pytest.param(fault, marks=pytest.mark.slow)
            for fault in MORE_HOST_FAULTS.values()
        ),
    ],
    ids=[*HOST_FAULTS, *MORE_HOST_FAULTS],
)
def test_advice_repairs_a_host_fault(
    cluster: Project, hosts: Hosts, fault: HostFault
) -> None:
    # Many of the scripts end with a start of etcd that is meant to fail.
    hosts.sh("etcd02", fault.happen, check=False)
    assert follow(cluster) == fault.typed
    cluster.adopt()


# The sleep stands in for an etcd that never reports readiness.
FAILS_SLOWLY = f"""
mkdir -p {DROP_IN.rpartition("/")[0]}
printf '[Service]\\nRestartSec=0\\nExecStart=\\nExecStart=/bin/sleep 20\\n' >{DROP_IN}
systemctl daemon-reload; systemctl stop etcd; systemctl start --no-block etcd
"""


@pytest.mark.slow
def test_start_fails_if_etcd_never_becomes_ready(cluster, hosts):
    """The unit has a process, but it never becomes ready."""
    hosts.sh("etcd02", FAILS_SLOWLY)
    done = cluster.inv("start", "etcd02")
    hosts.sh("etcd02", f"rm {DROP_IN}; systemctl daemon-reload; systemctl stop etcd")
    cluster.inv("start").ok()
    cluster.adopt()
    done.failed(4, "etcd02")


@pytest.mark.slow
def test_start_restarts_two_hung_members_of_five(
    project: NewProject, five: Hosts
) -> None:
    """The members are restarted one at a time, and the cluster keeps serving."""
    five.each(BARE, FIVE[3:])
    new = project(members=[{"name": name, "address": address(name)} for name in FIVE])
    new.inv("deploy").ok()
    with Writer(new) as writer:
        five.each("kill -STOP $(pgrep -x etcd)", FIVE[3:])
        assert follow(new) == ["start"]
    assert writer.lost() == {}
    new.healthy()


@pytest.mark.slow
def test_hung_majority_needs_stop_then_start(cluster: Project, hosts: Hosts) -> None:
    hosts.each("kill -STOP $(pgrep -x etcd)", ["etcd02", "etcd03"])
    done = cluster.inv("start").failed(5)
    assert "inv status" in done.stderr
    assert phrase("waiting: ") not in done.stderr
    cluster.inv("stop", "--yes").ok()
    cluster.inv("start").ok()
    cluster.adopt()


# Each of these faults leaves etcd down on one member.
FAULTS = {
    **{
        name: f"{MORE_HOST_FAULTS[name].happen}; true"
        for name in ("files of root", "overwritten program", "program that may not run")
    },
    "no account": HOST_FAULTS["no account"].happen,
    "stopped": "systemctl stop etcd",
    "damaged": f"systemctl stop etcd; {DAMAGE}; systemctl start --no-block etcd",
    "wiped": f"systemctl stop etcd; rm -rf {DATA}; systemctl start --no-block etcd",
    "installed anew": (
        f"systemctl disable --now etcd; {MORE['a host was installed anew'].happen}"
    ),
    "without certificates": (
        "rm -f /etc/etcd/ssl/*.pem; systemctl restart --no-block etcd"
    ),
    "misconfigured": (
        "echo ETCD_HEARTBEAT_INTERVAL=soon >>/etc/etcd/etcd.conf; systemctl restart"
        " --no-block etcd"
    ),
    "without its release": "rm -rf /opt/etcd/*; systemctl restart --no-block etcd",
    "removed": (
        "systemctl stop etcd; rm /etc/systemd/system/etcd.service; systemctl"
        " daemon-reload"
    ),
}


def pair(seed: int) -> list[tuple[str, str]]:
    """Return two faults in order, each with its member, which may be the same one."""
    chance = random.Random(seed)
    return [(fault, chance.choice(NAMES)) for fault in chance.sample(sorted(FAULTS), 2)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "faults",
    [pair(seed) for seed in range(20)],
    ids=lambda faults: ", ".join(map(" ".join, faults)),
)
def test_advice_repairs_two_faults(
    cluster: Project, hosts: Hosts, faults: list[tuple[str, str]]
) -> None:
    cluster.inv("put", "/before", "it").ok()
    for fault, name in faults:
        # The script may fail to start etcd, or find files already deleted.
        hosts.sh(name, FAULTS[fault], check=False)
    where = {name for _, name in faults}
    hosts.eventually(lambda: set(hosts.each(ENDED, tuple(where)).values()) == {"yes"})
    print(follow(cluster))
    assert cluster.inv("get", "/before").ok().stdout == "it"
    cluster.adopt()


WRITE = """
export ETCDCTL_API=3 ETCDCTL_CACERT=ca.pem ETCDCTL_CERT=client.pem ETCDCTL_KEY=client-key.pem
cd /etc/etcd/ssl
for n in $(seq 150); do /usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 put /$n it >/dev/null; done
"""


@pytest.mark.slow
def test_advice_recovers_two_databases_older_than_their_wal(
    project: NewProject, hosts: Hosts
) -> None:
    """After a power cut, etcd may be missing the snapshot at which its WAL starts."""
    new = project(cluster={"settings": {"snapshot-count": 100}})
    new.inv("deploy").ok()
    database, where = f"{DATA}/member/snap/db", ("etcd01", "etcd02")
    for name in where:
        hosts.sh(
            name,
            f"systemctl stop etcd; cp -p {database} /root/db.old; systemctl start etcd",
        )
    hosts.sh("etcd03", WRITE)
    hosts.each("systemctl stop etcd")
    hosts.each(f"mv /root/db.old {database}", where)
    hosts.each("systemctl start --no-block etcd")
    hosts.eventually(lambda: set(hosts.each(ENDED, where).values()) == {"yes"})
    assert follow(new) == ["recover"]
    assert new.inv("get", "/150").ok().stdout == "it"


@pytest.mark.slow
def test_advice_renews_expired_certificates(project: NewProject) -> None:
    new = project()
    old_authorities(new.directory / "pki")
    new.inv("deploy").ok()
    for name, role in itertools.product(NAMES, ("server", "peer")):
        end(new, name, role)
    assert follow(new) == ["distribute"]


@pytest.mark.slow
def test_advice_grows_one_member_to_three(project: NewProject) -> None:
    new = project(members=members("etcd01"))
    new.inv("deploy").ok()
    new.config["members"] = members()
    new.write()
    assert follow(new) == ["add-member etcd02", "add-member etcd03"]
    new.healthy()


@pytest.mark.slow
def test_restart_is_refused_if_a_member_lost_its_data(
    cluster: Project, hosts: Hosts
) -> None:
    """The member serves for as long as it runs, so it must not be restarted."""
    # etcd purges old files every 30 s after it starts, and exits if the directory is
    # gone. The restart resets that interval.
    hosts.sh("etcd03", "systemctl restart etcd")
    cluster.healthy()
    hosts.sh("etcd03", f"mv {DATA} {DATA}.moved")
    cluster.inv("restart").failed(3, DATA)
    assert cluster.refusal_kinds()["data-gone"] == ["etcd03"]
    assert hosts.sh("etcd03", "systemctl is-active etcd") == "active"
    assert follow(cluster, "restart") == ["replace-member etcd03"]
    hosts.sh("etcd03", f"rm -r {DATA}.moved; test -d {DATA}/member/wal")
    cluster.adopt()
