"""Tests for the preflight checks, with each refusal as the operator sees it."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops import paths as layout
from etcdops.config.settings import Config
from etcdops.errors import Refused
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.output.markup import plain
from etcdops.pki.keystore import MemberPki
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import (
    CA_VARIABLES,
    HostFacts,
    Listener,
    UnitFact,
    fingerprints,
)
from tests.support.builders.cluster_state import (
    ACTIVE,
    NAMES,
    ROOM,
    TOKEN,
    address,
    client_url,
    config,
    cut_short,
    fresh,
    identity,
    interrupted,
    member,
    path,
    peer_url,
    prepared,
    serving,
    silent,
    status,
    three,
    unstarted,
    view,
)

BOTH = frozenset(address(name) for name in NAMES)  # one host with every address
NOT_RUNNING = UnitFact(fragment=layout.UNIT)
ASIDE = (
    "if its data is not needed: mv /var/lib/etcd/default.etcd"
    " /var/lib/etcd/default.etcd.old"
)
DATA = "/var/lib/etcd/default.etcd"
STARTING = UnitFact("activating", "start", pid=700)
PLAIN = {
    "ETCD_LISTEN_CLIENT_URLS": "http://192.0.2.12:2479",
    "ETCDOPS_STARTED_WITH": "0",
}
SYNCHRONISE = "synchronize the clocks (chrony, systemd-timesyncd)"


UNTOLD = (
    "has no data, and the cluster is down, so it is unknown whether this host was a"
    " member like {}; for the repair steps: inv status"
)


def down(name: str = "etcd01", **known: Any) -> HostFacts:
    """Return facts for a stopped member that has its data and identity file."""
    return cut_short(name, **{"identity": identity(name), "unit": NOT_RUNNING, **known})


def said(config: Config, facts: dict[str, HostFacts]) -> list[str]:
    return [
        plain(f"{reason}; {reason.hint}")
        for reason in preflight.for_deploy(config, facts)
    ]


def members(*others: Any) -> Any:
    """Return a view whose member list is ``others`` instead of the usual three."""
    return view("etcd01", members=others)


SAFE: dict[str, tuple[Config, dict[str, HostFacts]]] = {
    "new hosts": (config(), three(fresh)),
    "new hosts, plain http": (config(tls=False), three(fresh)),
    "prepared, not started": (config(), three(prepared)),
    "the third of a bootstrap never came up": (
        config(),
        three(
            lambda name: serving(
                name,
                view=view(
                    "etcd01",
                    members=(*map(member, NAMES[:2]), member("etcd03", client_urls=())),
                ),
            ),
            prepared("etcd03"),
        ),
    ),
    "one prepared, the others new": (config(), three(fresh, prepared("etcd02"))),
    "bootstrap cut short: all have data": (config(), three(cut_short)),
    "bootstrap cut short: some have data": (
        config(),
        three(prepared, cut_short("etcd02"), cut_short("etcd03")),
    ),
    "bootstrap cut short: two wait for each other": (
        config(),
        three(
            prepared,
            *(
                serving(name, identity={}, unit=STARTING, view=View(healthy=False))
                for name in NAMES[:2]
            ),
        ),
    ),
    "bootstrap cut short: formed, and not recorded yet": (
        config(),
        three(
            lambda name: serving(
                name, identity={}, conf={"ETCD_INITIAL_CLUSTER_TOKEN": TOKEN}
            )
        ),
    ),
    "recorded on one host only": (
        config(),
        three(cut_short, cut_short("etcd01", identity=identity("etcd01"))),
    ),
    "running": (config(), three(serving)),
    "running, plain http": (
        config(tls=False),
        three(
            lambda name: serving(
                name,
                running={
                    "ETCD_LISTEN_CLIENT_URLS": client_url(name, "http"),
                    "ETCDOPS_STARTED_WITH": "0",
                },
                view=view(
                    name,
                    members=tuple(
                        member(peer, peer_urls=(peer_url(peer, "http"),))
                        for peer in NAMES
                    ),
                ),
            )
        ),
    ),
    "all stopped": (
        config(),
        three(lambda name: cut_short(name, identity=identity(name), unit=NOT_RUNNING)),
    ),
    "one down": (
        config(),
        three(
            serving, cut_short("etcd03", identity=identity("etcd03"), unit=NOT_RUNNING)
        ),
    ),
    "one without quorum": (
        config(),
        three(serving, serving("etcd03", view=view("etcd03", healthy=False))),
    ),
    "another patch level": (config("3.6.17"), three(serving)),
    "bootstrap cut short: before any write-ahead log": (
        config(),
        three(prepared, prepared("etcd01", data="unfinished"), cut_short("etcd02")),
    ),
    "bootstrap cut short: before any record of it": (
        config(),
        three(fresh, fresh("etcd03", data="unfinished")),
    ),
    "in order to get away from a release that loses data": (
        config("3.5.16"),
        three(
            lambda name: serving(
                name, executable="/opt/etcd/3.5.1/etcd", releases={"3.5.16": "aa"}
            )
        ),
    ),
    "a release that loses data runs already": (
        config("3.5.1"),
        three(
            lambda name: serving(
                name, executable="/opt/etcd/3.5.1/etcd", releases={"3.5.1": "aa"}
            )
        ),
    ),
    "no room for data that is there already": (
        config(),
        three(
            serving,
            serving("etcd01", free_space={layout.DATA_DIR: 0, layout.RELEASES: 0}),
        ),
    ),
    "our own links in /usr/local/bin": (
        config(),
        three(
            fresh,
            fresh(
                "etcd01", paths={"/usr/local/bin/etcd": path("link", 0o777, target="x")}
            ),
        ),
    ),
    "a folder is read-only where nothing is missing": (
        config(),
        three(
            serving,
            serving(
                "etcd02",
                read_only={layout.UNIT: "/etc"},
                paths={
                    link: path("link")
                    for link in (
                        layout.CURRENT,
                        layout.CONF,
                        layout.UNIT,
                        "/usr/local/bin/etcd",
                    )
                },
            ),
        ),
    ),
    "useradd is missing, and the account is there": (
        config(),
        three(fresh, fresh("etcd02", has_user=True, missing_programs=("useradd",))),
    ),
    "arm64": (config(), three(lambda name: fresh(name, machine="aarch64"))),
    "IPv6": (
        config(members=({"name": "etcd01", "address": "2001:db8::1"},)),
        {"etcd01": fresh("etcd01", addresses=frozenset({"::1", "2001:db8::1"}))},
    ),
    "clocks that may agree": (
        config(),
        three(fresh, fresh("etcd02", clock=(0.9, 5.0))),
    ),
    "a member added by hand that has not started yet": (
        config(),
        three(
            lambda name: serving(
                name,
                view=members(member("etcd01"), member("etcd02"), unstarted("etcd03")),
            )
        ),
    ),
}


@pytest.mark.parametrize(("config", "facts"), SAFE.values(), ids=SAFE.keys())
def test_safe_state_is_not_refused(config: Config, facts: dict[str, HostFacts]) -> None:
    assert said(config, facts) == []
    preflight.refuse(preflight.for_deploy(config, facts))


def foreign(**running: str) -> HostFacts:
    return serving("etcd02", running=running, executable="/usr/bin/etcd", unit=ACTIVE)


FOUND: dict[str, tuple[Config, dict[str, HostFacts], list[str]]] = {
    # Individual hosts
    "architecture": (
        config(),
        three(fresh, fresh("etcd02", machine="riscv64")),
        [
            "etcd02: riscv64 has no supported etcd release; use an x86_64 or aarch64"
            " host"
        ],
    ),
    "no systemd": (
        config(),
        three(fresh, fresh("etcd02", systemd=0)),
        ["etcd02: systemd is not running; use a host with systemd"],
    ),
    "systemd without @system-service": (
        config(),
        three(fresh, fresh("etcd02", systemd=237)),
        [
            (
                "etcd02: systemd 237 is too old: 239 or later is required; use a host"
                " with a newer systemd"
            )
        ],
    ),
    "programs missing": (
        config(),
        three(
            fresh,
            fresh("etcd02", missing_programs=("tar",)),
            fresh("etcd03", missing_programs=("find", "stat")),
        ),
        [
            "etcd02: missing programs: tar; install tar",
            "etcd03: missing programs: find, stat; install findutils, coreutils",
        ],
    ),
    "read-only folders": (
        config(),
        three(
            fresh,
            fresh(
                "etcd02",
                read_only={
                    layout.CONF: "/etc",
                    layout.UNIT: "/etc",
                    "/usr/local/bin/etcd": "/usr/local/bin",
                    "/root": "/",
                },
            ),
        ),
        [
            (
                "etcd02: /usr/local/bin is read-only, but /usr/local/bin/etcd must be"
                " writable; if that is not intended, check the kernel log for disk errors"
            ),
            (
                "etcd02: /etc is read-only, but /etc/etcd/etcd.conf must be writable;"
                " if that is not intended, check the kernel log for disk errors"
            ),
        ],
    ),
    "wrong address": (
        config(),
        three(
            fresh,
            fresh(
                "etcd02",
                addresses=frozenset({"127.0.0.1", "::1", "192.0.2.77", "192.0.2.66"}),
            ),
        ),
        [
            "etcd02: 192.0.2.12 is not an address of this host, which has 192.0.2.66,"
            " 192.0.2.77; correct the address in config.yaml, or the 'ssh' setting of"
            " etcd02 if this is the wrong host"
            "; behind NAT, write: {name: etcd02, address: PRIVATE_ADDRESS, ssh:"
            " 192.0.2.12, names: [192.0.2.12]}"
        ],
    ),
    "no address at all": (
        config(),
        three(fresh, fresh("etcd02", addresses=frozenset({"127.0.0.1"}))),
        [
            "etcd02: 192.0.2.12 is not an address of this host, which has none;"
            " correct the address in config.yaml, or the 'ssh' setting of etcd02 if"
            " this is the wrong host"
            "; behind NAT, write: {name: etcd02, address: PRIVATE_ADDRESS, ssh:"
            " 192.0.2.12, names: [192.0.2.12]}"
        ],
    ),
    "no room": (
        config(),
        three(
            fresh,
            fresh(
                "etcd02",
                free_space={
                    **fresh().free_space,
                    layout.DATA_DIR: 511 << 20,
                    layout.RELEASES: 0,
                },
            ),
        ),
        [
            (f"etcd02: 511.0 MiB free for {DATA}, 512.0 MiB needed; free some space"),
            ("etcd02: 0 B free for /opt/etcd, 256.0 MiB needed; free some space"),
        ],
    ),
    "no room for another release": (
        config("3.6.17"),
        three(
            serving,
            serving("etcd02", free_space={layout.DATA_DIR: 0, layout.RELEASES: 0}),
        ),
        ["etcd02: 0 B free for /opt/etcd, 256.0 MiB needed; free some space"],
    ),
    "data in another folder than config.yaml says": (
        config(data_dir="/srv/etcd"),
        three(
            lambda name: serving(name, data_path="/srv/etcd"),
            serving(
                "etcd02",
                misplaced_data="/var/lib/etcd",
                free_space={**ROOM, DATA: 1 << 20},
            ),
        ),
        [
            (f"etcd02: 1.0 MiB free for {DATA}, 512.0 MiB needed; free some space"),
            (
                "etcd02: its data is in /var/lib/etcd, but belongs in /srv/etcd"
                " according to config.yaml; replace the affected members one at a time:"
                " inv replace-member etcd02; or change data_dir back"
            ),
        ],
    ),
    "the log in another folder than config.yaml says": (
        config(wal_dir="/wal"),
        three(
            lambda name: serving(name, wal_path="/wal"),
            serving("etcd02", wal_path="", free_space={**ROOM, "/wal": 1 << 20}),
        ),
        [
            ("etcd02: 1.0 MiB free for /wal, 512.0 MiB needed; free some space"),
            (
                "etcd02: its write-ahead log is in the data directory, but belongs in"
                " /wal according to config.yaml; replace the affected members one at a"
                " time: inv replace-member etcd02; or change wal_dir back"
            ),
        ],
    ),
    "a folder for the data that is in use": (
        config(data_dir="/srv"),
        three(
            fresh,
            fresh("etcd02", mount_obstacle="/srv/www"),
            fresh("etcd03", mount_obstacle="/var/lib/etcd"),
        ),
        [
            (
                "etcd02: /srv is not empty: /srv/www; the data needs its own"
                " directory, such as data_dir: /srv/etcd"
            ),
            (
                "etcd03: a disk is mounted at /var/lib/etcd, where /srv must be"
                " mounted; to keep the data on that disk, set data_dir: /var/lib/etcd"
                " for etcd03 in config.yaml; any other data_dir needs that mount point"
                " to be free, also at boot"
            ),
        ],
    ),
    "a symlink where systemd wants a folder": (
        config(
            members=(
                {
                    "name": "etcd01",
                    "address": address("etcd01"),
                    "data_dir": "/data/etcd",
                },
                *NAMES[1:],
            )
        ),
        three(
            lambda name: fresh(
                name,
                paths={
                    layout.STATE_DIR: path("link", 0o777, target="../../data/etcd/")
                },
            )
        ),
        [
            f"{name}: /var/lib/etcd is a symlink to ../../data/etcd/, but systemd"
            " needs a directory there; on that host: rm /var/lib/etcd; then set"
            " data_dir in config.yaml to the symlink's target"
            for name in NAMES
        ],
    ),
    "somebody else's program": (
        config(),
        three(
            fresh,
            fresh("etcd02", paths={"/usr/local/bin/etcdctl": path("file", 0o755)}),
        ),
        [
            "etcd02: /usr/local/bin/etcdctl was not installed by etcdops; move it"
            " out of the way: mv /usr/local/bin/etcdctl /usr/local/bin/etcdctl.old"
        ],
    ),
    "port taken": (
        config(),
        three(
            fresh,
            fresh(
                "etcd02", listeners=(Listener(2479, 88, "nginx"), Listener(2381, 0, ""))
            ),
        ),
        [
            (
                "etcd02: port 2479 is taken by nginx (pid 88); unless it serves an etcd"
                " that is in use, stop it permanently"
            ),
            (
                "etcd02: port 2381 is taken by a process that root cannot see; if it is"
                " not an etcd, stop it; in a container, root needs"
                " CAP_SYS_PTRACE to see it"
            ),
        ],
    ),
    "port taken for IPv4 and IPv6": (
        config(),
        three(
            fresh,
            fresh(
                "etcd02",
                listeners=(Listener(2479, 88, "nginx"), Listener(2479, 88, "nginx")),
            ),
        ),
        [
            "etcd02: port 2479 is taken by nginx (pid 88); unless it serves an etcd"
            " that is in use, stop it permanently"
        ],
    ),
    "port of the metrics of another etcd": (
        config(settings={"listen-metrics-urls": "http://127.0.0.1:12381"}),
        three(fresh, fresh("etcd02", listeners=(Listener(2381, 88, "etcd"),))),
        [],
    ),
    "port of a running member taken": (
        config(),
        three(
            serving,
            serving(
                "etcd02",
                listeners=(Listener(2479, 700, "etcd"), Listener(2381, 88, "nginx")),
            ),
        ),
        [
            "etcd02: port 2381 is taken by nginx (pid 88); unless it serves an etcd"
            " that is in use, stop it permanently"
        ],
    ),
    "etcd, started by hand": (
        config(),
        three(fresh, fresh("etcd02", listeners=(Listener(2479, 88, "etcd"),))),
        [
            "etcd02: runs an etcd that etcdops did not set up (pid 88, port 2479); if it"
            " belongs to this cluster, run inv adopt; otherwise, use a different host or"
            " different ports"
        ],
    ),
    # The running etcd
    "foreign etcd": (
        config(),
        three(fresh, foreign(ETCD_LISTEN_CLIENT_URLS="http://0.0.0.0:2379")),
        [
            "etcd02: runs an etcd that etcdops did not set up (/usr/bin/etcd,"
            " /etc/systemd/system/etcd.service); if it belongs to this cluster, run inv"
            " adopt; if no client needs it, see"
            " docs/members.md#retire-an-old-member"
        ],
    ),
    "TLS wanted, plain http runs": (
        config(),
        three(serving, serving("etcd02", running=PLAIN)),
        [
            "etcd02: runs with plain http, but config.yaml specifies TLS; to change"
            " that, one member at a time: inv enable-tls; or set cluster.tls: false,"
            " as it was"
        ],
    ),
    "plain http wanted, TLS runs: that says it all": (
        config(tls=False),
        three(serving),
        [
            f"{name}: runs with TLS, but config.yaml specifies plain http; to change"
            " that, one member at a time: inv disable-tls; or set cluster.tls: true,"
            " as it was"
            for name in NAMES
        ],
    ),
    "a member of another cluster has no say in who is a member": (
        config(),
        three(
            fresh,
            serving(
                "etcd01",
                identity=identity("etcd01") | {"cluster": "other"},
                view=view("etcd01", members=(member("etcd09"),)),
            ),
        ),
        [
            "etcd01: is a member of another cluster, other; correct the members'"
            " addresses or cluster.name in config.yaml; see"
            " docs/commands.md#the-cluster-check"
        ],
    ),
    "a release that may read the log of 3.4 amiss": (
        config("3.5.30"),
        three(
            lambda name: serving(
                name, executable="/opt/etcd/3.5.16/etcd", releases={"3.5.30": "aa"}
            )
        ),
        [
            f"{name}: etcd 3.5.30 can misread the WAL of etcd 3.5.16 or older, and"
            " treat current members as removed; set cluster.version back to 3.5.16,"
            " then upgrade, which starts new WALs first: inv upgrade --to=3.5.30"
            for name in NAMES
        ],
    ),
    "another minor": (
        config("3.7.3"),
        three(lambda name: serving(name, releases={"3.7.3": "aa"})),
        [
            f"{name}: runs etcd 3.6.16, but config.yaml specifies 3.7.3; if you want a"
            " newer release, run inv upgrade; for an older one, run inv downgrade;"
            " otherwise set cluster.version to a 3.6 release"
            for name in NAMES
        ],
    ),
    "a minor back": (
        config("3.5.30"),
        three(
            fresh,
            serving(
                "etcd02",
                identity={},
                releases={"3.5.30": "aa"},
                view=view("etcd01", members=None),
            ),
        ),
        [
            "etcd02: runs etcd 3.6.16, but config.yaml specifies 3.5.30; if you want a"
            " newer release, run inv upgrade; for an older one, run inv downgrade;"
            " otherwise set cluster.version to a 3.6 release"
        ],
    ),
    "most data is damaged": (
        config(),
        three(
            lambda name: down(name, view=silent(failure="invalid database")),
            serving("etcd03", view=view("etcd03", healthy=False, members=None)),
        ),
        [
            (
                f"{name}: its data is damaged (invalid database);"
                " for the repair steps: inv status"
            )
            for name in NAMES[:2]
        ],
    ),
    "emptied, the others serve": (
        config(),
        three(serving, fresh("etcd03")),
        [
            "etcd03: is a member of the running cluster, but has no data: it was"
            " probably lost with the disk or the host;"
            " do not start it without its data;"
            " for the repair steps: inv status"
        ],
    ),
    "emptied, the others are down": (
        config(),
        three(down, fresh("etcd03")),
        [f"etcd03: {UNTOLD.format('etcd01, etcd02')}"],
    ),
    "two emptied, the third is down": (
        config(),
        three(fresh, down("etcd02")),
        [f"{name}: {UNTOLD.format('etcd02')}" for name in ("etcd01", "etcd03")],
    ),
    "another minor, the cluster is down": (
        config("3.7.3"),
        three(
            lambda name: down(
                name,
                paths={layout.CURRENT: path("link", target="3.6.16")},
                releases={"3.7.3": "aa"},
            )
        ),
        [
            f"{name}: runs etcd 3.6.16, but config.yaml specifies 3.7.3; if you want a"
            " newer release, run inv upgrade; for an older one, run inv downgrade;"
            " otherwise set cluster.version to a 3.6 release"
            for name in NAMES
        ],
    ),
    "another transport, the cluster is down": (
        config(),
        three(
            lambda name: down(name, conf={**PLAIN, "ETCD_INITIAL_CLUSTER_TOKEN": TOKEN})
        ),
        [
            f"{name}: runs with plain http, but config.yaml specifies TLS; to change"
            " that, one member at a time: inv enable-tls; or set cluster.tls: false,"
            " as it was"
            for name in NAMES
        ],
    ),
    "other members, the cluster is down": (
        config(),
        three(
            lambda name: down(
                name,
                conf={
                    "ETCD_INITIAL_CLUSTER_TOKEN": TOKEN,
                    "ETCD_INITIAL_CLUSTER": ",".join(
                        f"{peer}={peer_url(peer)}" for peer in NAMES[:2]
                    ),
                },
            )
        ),
        [
            f"{name}: has data from a cluster whose members differ from config.yaml"
            " (etcd03=192.0.2.13:2580); put the old members back into config.yaml and"
            " start the cluster; change them while it runs"
            for name in NAMES
        ],
    ),
    "down to a bad release": (
        config("3.5.1"),
        three(
            lambda name: serving(
                name, executable="/opt/etcd/3.5.30/etcd", releases={"3.5.1": "aa"}
            )
        ),
        [
            f"{name}: etcd 3.5.1 loses data when a member is killed under load (etcd"
            " issue 13766, fixed in 3.5.3); set cluster.version to a newer release"
            for name in NAMES
        ],
    ),
    # Checks across hosts
    "one machine twice": (
        config(),
        three(
            fresh,
            fresh("etcd03", boot_id="boot-of-etcd01", addresses=BOTH),
            fresh("etcd01", addresses=BOTH),
        ),
        [
            "etcd03: is the same machine as etcd01; each member needs its own host:"
            " correct 'ssh'"
        ],
    ),
    "one machine for all": (
        config(),
        three(lambda name: fresh(name, boot_id="b", addresses=BOTH)),
        [
            (
                "etcd02: is the same machine as etcd01; each member needs its own host:"
                " correct 'ssh'"
            ),
            (
                "etcd03: is the same machine as etcd01; each member needs its own host:"
                " correct 'ssh'"
            ),
        ],
    ),
    "clock ahead": (
        config(),
        three(fresh, fresh("etcd02", clock=(3.02, 3.06))),
        [
            "etcd02: its clock differs by at least 3.0 s from that of etcd01;"
            f" {SYNCHRONISE}"
        ],
    ),
    "the first clock is wrong": (
        config(),
        three(fresh, fresh("etcd01", clock=(3.02, 3.06))),
        [
            "etcd01: its clock differs by at least 3.0 s from that of etcd02;"
            f" {SYNCHRONISE}"
        ],
    ),
    "clock behind": (
        config(members=NAMES[:2]),
        {"etcd01": fresh("etcd01"), "etcd02": fresh("etcd02", clock=(-61.0, -60.52))},
        [
            "etcd02: its clock differs by at least 60.5 s from that of etcd01;"
            f" {SYNCHRONISE}"
        ],
    ),
    # Releases and cluster identity
    "a release that loses data": (
        config("3.5.1"),
        three(fresh),
        [
            "etcd 3.5.1 loses data when a member is killed under load (etcd issue"
            " 13766, fixed in 3.5.3); set cluster.version to a newer release"
        ],
    ),
    "member of another cluster": (
        config(),
        three(
            fresh,
            cut_short("etcd02", identity=identity("etcd02") | {"cluster": "other"}),
        ),
        [
            "etcd02: is a member of another cluster, other; correct the members'"
            " addresses or cluster.name in config.yaml; see"
            " docs/commands.md#the-cluster-check"
        ],
    ),
    "another member's host": (
        config(),
        three(serving, cut_short("etcd02", identity=identity("etcd03"))),
        [
            "etcd02: already belongs to member etcd03 of this cluster; correct 'ssh'"
            " or 'name' in config.yaml"
        ],
    ),
    "emptied data directory": (
        config(),
        three(serving, prepared("etcd02", identity=identity("etcd02"))),
        [
            f"etcd02: was a member, but {DATA} is empty or not mounted;"
            " for the repair steps: inv status"
        ],
    ),
    **{
        f"log on a disk that is not mounted, data {data}": (
            config(),
            three(
                serving,
                prepared(
                    "etcd02", identity=identity("etcd02"), data=data, wal_path="/wal"
                ),
            ),
            [
                "etcd02: its write-ahead log in /wal is missing;"
                " for the repair steps: inv status"
            ],
        )
        for data in ("files", "unfinished")
    },
    "emptied, the others serve with their quota full": (
        config(),
        three(
            lambda name: serving(
                name, view=view(name, healthy=False, error="Active Alarm(s): NOSPACE")
            ),
            fresh("etcd03"),
        ),
        [
            "etcd03: is a member of the running cluster, but has no data: it was"
            " probably lost with the disk or the host;"
            " do not start it without its data;"
            " for the repair steps: inv status"
        ],
    ),
    "emptied data directory, and a start in it that was interrupted": (
        config(wal_dir=""),
        three(
            lambda name: serving(name, wal_path=""),
            prepared(
                "etcd02", wal_path="", identity=identity("etcd02"), data="unfinished"
            ),
        ),
        [
            f"etcd02: was a member, but {DATA} is empty or not mounted;"
            " for the repair steps: inv status"
        ],
    ),
    "lost disk, and a start on a new one that was interrupted": (
        config(),
        three(serving, fresh("etcd02", data="unfinished")),
        [
            "etcd02: is a member of the running cluster, but has no data: it was"
            " probably lost with the disk or the host;"
            " do not start it without its data;"
            " for the repair steps: inv status"
        ],
    ),
    "data directory without a log": (
        config(wal_dir=""),
        three(
            lambda name: serving(name, wal_path=""),
            prepared("etcd02", wal_path="", identity=identity("etcd02"), data="files"),
        ),
        [f"etcd02: {DATA} contains files that do not belong to etcd; {ASIDE}"],
    ),
    "something else in the data directory": (
        config(),
        three(fresh, fresh("etcd02", data="files")),
        [f"etcd02: {DATA} contains files that do not belong to etcd; {ASIDE}"],
    ),
    "data without etcd.conf": (
        config(),
        three(fresh, cut_short("etcd02", conf={})),
        [
            f"etcd02: {DATA} has data, but there is no /etc/etcd/etcd.conf to identify"
            f" its cluster; {ASIDE}"
        ],
    ),
    "data of two incarnations": (
        config(),
        three(
            cut_short, cut_short("etcd02", conf={"ETCD_INITIAL_CLUSTER_TOKEN": "old"})
        ),
        [
            f"the hosts hold data from different clusters (etcd01: {TOKEN}, etcd02:"
            f" old, etcd03: {TOKEN}); on the hosts with the wrong data: systemctl stop"
            f" etcd; then, {ASIDE}"
        ],
    ),
    "a host that was lost before the recovery is back": (
        config(),
        three(serving, cut_short("etcd02", conf={"ETCD_INITIAL_CLUSTER_TOKEN": "old"})),
        [
            f"the hosts hold data from different clusters (etcd01: {TOKEN}, etcd02:"
            f" old, etcd03: {TOKEN}); on the hosts with the wrong data: systemctl stop"
            f" etcd; then, {ASIDE}"
        ],
    ),
    "two running clusters": (
        config(),
        three(
            serving,
            serving(
                "etcd02", view=view("etcd02", status=status("etcd02", cluster_id=0xBAD))
            ),
        ),
        [
            "the hosts are separate clusters, each with its own writes (etcd01 and"
            " etcd03 at revision 41, etcd02 at revision 41), probably after a restore"
            " by hand; a restore saves each cluster's data, and creates one cluster"
            " from the data of etcd01: inv restore --from-member=etcd01; to keep another member's"
            " data: docs/restore.md#resolve-a-split-brain"
        ],
    ),
    # Membership
    "one member too many": (
        config(members=NAMES[:2]),
        {name: serving(name) for name in NAMES[:2]},
        [
            "member etcd03 (https://192.0.2.13:2580) is in the running cluster, but"
            " not in config.yaml; add it to config.yaml; or, to remove it"
            " permanently, leaving one less copy of the data: inv remove-member"
            " etcd03"
        ],
    ),
    "an unstarted member too many": (
        config(),
        three(
            lambda name: serving(
                name, view=members(*map(member, NAMES), unstarted("etcd04", id=0xABCD))
            )
        ),
        [
            "member without a name (https://192.0.2.14:2380) is in the running"
            " cluster, but not in config.yaml; to finish adding it: inv add-member"
            " NAME ADDRESS; or, to remove it permanently, leaving one less copy of"
            " the data: inv remove-member abcd"
        ],
    ),
    "one member too few": (
        config(members=(*NAMES, "etcd04")),
        three(serving) | {"etcd04": fresh("etcd04")},
        [
            "etcd04: is in config.yaml, but not a member of the running cluster; to"
            " add it: inv add-member etcd04; or remove it from config.yaml"
        ],
    ),
    "a member with another name": (
        config(),
        three(
            lambda name: serving(
                name,
                view=members(
                    *map(member, NAMES[:2]), replace(member("etcd03"), name="old")
                ),
            )
        ),
        [
            "member old (https://192.0.2.13:2580) is in the running cluster, but not"
            " in config.yaml; add it to config.yaml; or, to remove it permanently,"
            " leaving one less copy of the data: inv remove-member old"
        ],
    ),
    "a member at another address": (
        config(),
        three(
            lambda name: serving(
                name,
                view=members(
                    *map(member, NAMES[:2]),
                    member("etcd03", peer_urls=("https://192.0.2.99:2580",)),
                ),
            )
        ),
        [
            "etcd03: its address is https://192.0.2.99:2580 in the running cluster,"
            " but 192.0.2.13:2580 in config.yaml; put the old address back in"
            " config.yaml; or, to change it in the cluster: inv move-member etcd03"
            " --address=192.0.2.13"
        ],
    ),
    "dialled by https, listens with http": (
        config(tls=False),
        three(
            lambda name: serving(
                name,
                running=PLAIN,
                view=view(
                    name,
                    members=(
                        member("etcd01"),
                        *(
                            member(peer, peer_urls=(peer_url(peer, "http"),))
                            for peer in NAMES[1:]
                        ),
                    ),
                ),
            )
        ),
        [
            "etcd01: a change between http and TLS was interrupted: the member list has"
            " the wrong scheme in its peer URL; for TLS: inv enable-tls; for plain"
            " http: inv disable-tls; if another host is lost, both refuse: inv etcdctl"
            " member update 1 --peer-urls=http://192.0.2.11:2380"
        ],
    ),
    "a member without quorum has no say in it": (
        config(),
        three(
            serving,
            serving(
                "etcd01",
                view=view("etcd01", healthy=False, members=(member("etcd01"),)),
            ),
        ),
        [],
    ),
}


@pytest.mark.parametrize(
    ("config", "facts", "reasons"), FOUND.values(), ids=FOUND.keys()
)
def test_unsafe_state_is_refused_with_a_remedy(
    config: Config, facts: dict[str, HostFacts], reasons: list[str]
) -> None:
    assert said(config, facts) == reasons


@pytest.mark.parametrize(
    ("settings", "refused"),
    [
        ({}, False),
        ({"auto-compaction-retention": "1h"}, False),
        ({"auto-compaction-mode": "revision"}, True),  # with the default of 10h
        (
            {"auto-compaction-mode": "revision", "auto-compaction-retention": "10h"},
            True,
        ),
        (
            {"auto-compaction-mode": "revision", "auto-compaction-retention": 10000},
            False,
        ),
    ],
)
def test_duration_is_refused_as_revision_retention(
    settings: dict[str, Any], refused: bool
) -> None:
    facts = {name: fresh(name, boot_id=name) for name in NAMES}
    reasons = said(config(settings=settings), facts)
    assert [
        reason for reason in reasons if "not a number of revisions" in reason
    ] == reasons
    assert len(reasons) == refused


def test_one_error_has_all_reasons_host_by_host() -> None:
    facts = {
        "etcd01": fresh("etcd01", machine="i686", systemd=0, addresses=BOTH),
        "etcd02": fresh("etcd02", data="files", clock=(9.0, 9.1)),
        "etcd03": fresh(
            "etcd03",
            boot_id="boot-of-etcd01",
            addresses=BOTH,
            listeners=(Listener(2580, 9, "nc"),),
        ),
    }
    with pytest.raises(Refused) as caught:
        preflight.refuse(preflight.for_deploy(config("3.5.2"), facts))
    error = caught.value
    assert (error.message, error.exit_code) == ("nothing was changed", 3)
    assert [
        (reason.host if isinstance(reason, Refused) else None)
        for reason in error.reasons
    ] == [
        "etcd01",
        "etcd01",
        "etcd03",
        "etcd03",
        "etcd02",
        "",
        "etcd02",
    ]
    assert all(reason.hint for reason in error.reasons)


# The CA of a member that has data


def pem(*names: str) -> str:
    return "".join(
        f"-----BEGIN CERTIFICATE-----\n{name}\n{name}\n-----END CERTIFICATE-----\n"
        for name in names
    )


def trusting(client: str, peer: str, **known: Any) -> HostFacts:
    return serving(ca_files={layout.CLIENT_CA: client, layout.PEER_CA: peer}, **known)


STRANGERS: dict[str, tuple[HostFacts, list[str]]] = {
    "ours": (trusting(pem("client"), pem("peer")), []),
    "ours, wrapped otherwise": (
        trusting("# CA\n" + pem("client").replace("\n", "\r\n"), pem("peer") + "\n"),
        [],
    ),
    "a bundle with ours": (trusting(pem("old", "client"), pem("peer", "old")), []),
    "another client CA": (trusting(pem("x"), pem("peer")), [layout.CLIENT_CA]),
    "another peer CA": (trusting(pem("client"), pem("x")), [layout.PEER_CA]),
    "two other CAs": (trusting(pem("x"), pem("x")), [layout.CLIENT_CA, layout.PEER_CA]),
    "of a first start that failed": (
        trusting(pem("x"), pem("peer"), identity={}, view=View()),
        [layout.CLIENT_CA],
    ),
    "nothing there": (serving(), []),
    "no data yet: nobody is cut off": (trusting(pem("x"), pem("x"), data=""), []),
    "no certificate in it": (trusting("garbage", pem("peer")), [layout.CLIENT_CA]),
}


@pytest.mark.parametrize(("facts", "paths"), STRANGERS.values(), ids=STRANGERS.keys())
def test_pki_directory_of_a_different_cluster_is_refused(
    facts: HostFacts, paths: list[str]
) -> None:
    reasons = list(
        preflight.trusted_cas.pki_of_other_cluster(
            facts,
            MemberPki(
                b"", b"", None, None, pem("client").encode(), pem("peer").encode()
            ),
        )
    )
    assert [str(reason) for reason in reasons] == [
        f"etcd02: {path} does not contain the CA in pki.dir on the control machine"
        for path in paths
    ]
    assert all("pki directory" in reason.hint for reason in reasons)
    fresh = (
        "if the member's first start failed and the cluster has never run, run these"
        " commands on each host: `systemctl stop etcd`"
    )
    assert all((fresh in reason.hint) == (not facts.identity) for reason in reasons)


def test_hint_says_to_remove_a_peer_ca_unknown_to_the_cluster() -> None:
    """`inv gen-server-cert` creates such a CA if pki.dir has lost its certificates."""
    pki = MemberPki(b"", b"", None, None, pem("client").encode(), pem("peer").encode())
    (reason,) = preflight.trusted_cas.pki_of_other_cluster(
        trusting(pem("client"), pem("client")), pki
    )
    assert reason.hint.endswith(
        "move peer-ca.pem and peer-ca-key.pem out of the pki directory"
    )


def running_with(client: str, peer: str, **known: Any) -> HostFacts:
    """Return facts for a member that loaded the CAs ``client`` and ``peer``.

    Its CA files contain both the old and the current CAs, regardless of what it loaded.
    """
    told = {
        variable: ",".join(fingerprints(text))
        for variable, text in zip(CA_VARIABLES.values(), (client, peer), strict=True)
    }
    both = {layout.CLIENT_CA: pem("old", "client"), layout.PEER_CA: pem("old", "peer")}
    return serving(ca_files=both, running={**serving().running, **told}, **known)


@pytest.mark.parametrize(
    ("facts", "paths"),
    [
        (running_with(pem("old", "client"), pem("old", "peer")), []),
        (running_with(pem("old"), pem("old", "peer")), [layout.CLIENT_CA]),
        (running_with(pem("old", "client"), pem("old")), [layout.PEER_CA]),
        (running_with("", pem("old", "peer")), [layout.CLIENT_CA]),
        (running_with(pem("client"), pem("peer")), []),
        (
            trusting(
                pem("old", "client"), pem("old", "peer"), running={}, unit=UnitFact()
            ),
            [],
        ),
    ],
    ids=[
        "both",
        "old client CA",
        "old peer CA",
        "none",
        "ours alone",
        "stopped: the next start reads them",
    ],
)
def test_member_that_has_not_loaded_the_new_ca_is_refused(
    facts: HostFacts, paths: list[str]
) -> None:
    pki = MemberPki(b"", b"", None, None, pem("client").encode(), pem("peer").encode())
    assert not list(preflight.trusted_cas.pki_of_other_cluster(facts, pki))
    reasons = list(preflight.trusted_cas.new_ca_not_loaded(facts, pki))
    assert [str(reason) for reason in reasons] == [
        f"etcd02: etcd was started with an older {path}, without the CA in pki.dir on"
        " the control machine"
        for path in paths
    ]
    way = "to make it read the new file: `inv restart`"
    assert all(way in reason.hint for reason in reasons)


def speaking(clients: str, peers: str) -> HostFacts:
    """Return facts for a member that listens with the given URL schemes."""
    urls = ",".join(f"{scheme}://192.0.2.12:2479" for scheme in clients.split("+"))
    listens = {
        "ETCD_LISTEN_CLIENT_URLS": urls,
        "ETCD_LISTEN_PEER_URLS": f"{peers}://192.0.2.12:2480",
    }
    return serving(running={**serving().running, **listens})


@pytest.mark.parametrize(
    ("facts", "refused"),
    [
        (speaking("http", "http"), True),
        (speaking("http+https", "http"), True),
        (speaking("https+http", "https"), False),
        (speaking("https", "https"), False),
        (fresh(), False),
    ],
    ids=["plain", "both", "peers", "tls", "nothing there"],
)
def test_peer_port_without_tls_is_refused(facts: HostFacts, refused: bool) -> None:
    reasons = list(preflight.tls.peer_port_without_tls(facts))
    assert [reason.host for reason in reasons] == (["etcd02"] if refused else [])
    assert all(
        "`inv enable-tls`; or return to plain http" in reason.hint for reason in reasons
    )


@pytest.mark.parametrize(
    ("id_", "said", "ways"),
    [
        (
            "recover",
            "a recovery was interrupted on this host",
            ["continue with: `inv recover`"],
        ),
        (
            "20261122T1-77ab",
            "restore 20261122T1-77ab was interrupted on this host",
            ["restore-undo", "repeat: `inv recover`"],
        ),
    ],
)
def test_interrupted_restore_names_the_task_to_continue(
    id_: str, said: str, ways: list[str]
) -> None:
    (reason,) = preflight.host.interrupted_restore(interrupted(serving("etcd01"), id_))
    assert reason.message == said
    assert all(way in reason.hint for way in ways)
    assert ("inv restore" in reason.hint) == (id_ != "recover")


@pytest.mark.parametrize(
    ("facts", "refused"),
    [
        (three(fresh), True),
        (three(serving), True),  # running 3.6.16
        (
            three(
                lambda name: serving(
                    name, executable="/opt/etcd/3.5.1/etcd", releases={"3.5.1": "aa"}
                )
            ),
            False,
        ),
    ],
    ids=["fresh hosts", "another runs", "it runs already"],
)
def test_restore_refuses_a_known_bad_release(
    facts: dict[str, HostFacts], refused: bool
) -> None:
    reasons = [
        reason
        for reason in preflight.for_restore(config("3.5.1"), facts)
        if "etcd 3.5.1 " in reason.message
    ]
    assert bool(reasons) == refused


@pytest.mark.parametrize(
    ("names", "version", "refused"),
    [
        (NAMES, "3.6.16", True),
        (NAMES[:1], "3.6.16", True),
        (NAMES[:2], "3.6.16", False),
        (NAMES, "3.5.7", False),
    ],
    ids=[
        "three members",
        "one member",
        "two members",
        "a release that does not serve both",
    ],
)
def test_restore_changes_tls_only_where_nothing_else_can(
    names: tuple[str, ...], version: str, refused: bool
) -> None:
    """In those cases, `inv enable-tls` recommends a restore."""
    facts = {name: serving(name) for name in names}
    wanted = config(version, names, tls=False)
    assert bool([*preflight.tls.restore_changes_scheme(wanted, facts)]) == refused
    assert not [
        reason
        for reason in preflight.for_restore(wanted, facts)
        if "plain http" in reason.message
    ]


RECOVER = (
    "the hosts have new addresses; to recreate the cluster from the newest data on"
    " them, with a short outage: `inv recover`"
)


@pytest.mark.parametrize(
    ("names", "moved", "hint"),
    [
        (NAMES, NAMES, RECOVER),
        (
            NAMES,
            NAMES[2:],
            (
                "`inv start etcd01,etcd02`; then"
                " `inv move-member etcd03 --address=192.0.2.13`"
            ),
        ),
        (
            NAMES,
            NAMES[1:],
            (
                "`inv start etcd01`; then"
                " `inv move-member etcd02 --address=192.0.2.12`; then"
                " `inv move-member etcd03 --address=192.0.2.13`"
            ),
        ),
        (NAMES[:2], NAMES[:2], RECOVER),
        (NAMES[:1], NAMES[:1], "`inv move-member etcd01 --address=192.0.2.11`"),
        ((*NAMES, "etcd04", "etcd05"), (*NAMES[1:], "etcd04", "etcd05"), RECOVER),
    ],
)
def test_remedy_for_a_down_cluster_depends_on_how_many_hosts_moved(
    names: tuple[str, ...], moved: tuple[str, ...], hint: str
) -> None:
    old = {
        name: f"https://{'198.18.0.9' if name in moved else address(name)}:2380"
        for name in names
    }
    known = {
        "ETCD_INITIAL_CLUSTER_TOKEN": TOKEN,
        "ETCD_INITIAL_CLUSTER": ",".join(f"{n}={u}" for n, u in old.items()),
    }
    facts = {
        name: down(name, conf={**known, "ETCD_INITIAL_ADVERTISE_PEER_URLS": old[name]})
        for name in names
    }
    reasons = preflight.for_deploy(config(members=names), facts)
    assert {reason.hint for reason in reasons} == {hint}
    assert preflight.member_list.too_many_have_moved(config(members=names), facts) == (
        hint == RECOVER
    )


@pytest.mark.parametrize(
    ("moved", "unit", "words"),
    [
        # The units are active only briefly.
        (
            NAMES,
            ACTIVE,
            "even with etcd01, only 1 of 3 members would be running, but a quorum"
            f" needs 2; {RECOVER}",
        ),
        (
            NAMES,
            NOT_RUNNING,
            "even with etcd01, only 1 of 3 members would be running, but a quorum"
            f" needs 2; {RECOVER}",
        ),
        (
            NAMES[:1],
            NOT_RUNNING,
            (
                "even with etcd01, only 1 of 3 members would be running, but a quorum"
                " needs 2; start the others first; "
            ),
        ),
        (NAMES[:1], ACTIVE, ""),
    ],
)
def test_address_change_is_refused_without_a_quorum(
    moved: tuple[str, ...], unit: UnitFact, words: str
) -> None:
    url = {
        name: f"https://{'198.18.0.9' if name in moved else address(name)}:2380"
        for name in NAMES
    }
    facts = {
        name: down(
            name, unit=unit, conf={"ETCD_INITIAL_ADVERTISE_PEER_URLS": url[name]}
        )
        for name in NAMES
    }
    lines = [
        plain(f"{reason}; {reason.hint}")
        for reason in preflight.data.quorum_unreachable(config(), facts, "etcd01", 3)
    ]
    words = plain(words)
    assert [line[: len(words)] for line in lines] == ([words] if words else [])


@pytest.mark.parametrize(
    ("facts", "empty"),
    [
        (three(down, fresh("etcd03")), ["etcd03"]),
        (three(serving, fresh("etcd03")), []),
        (three(fresh, down("etcd02")), []),
        (three(down, fresh("etcd03", misplaced_data="/data")), []),
        (three(down, interrupted(fresh("etcd03"), "1")), []),
        (
            three(
                down,
                fresh(
                    "etcd03",
                    identity=identity("etcd03") | {"token": "of-the-recovered-cluster"},
                ),
            ),
            [],
        ),
        (
            three(
                lambda name: down(name, unit=UnitFact(enabled="disabled")),
                fresh("etcd03"),
            ),
            [],
        ),
        (
            three(
                down,
                fresh(
                    "etcd03",
                    identity=identity("etcd03"),
                    unit=UnitFact("active", pid=700),
                ),
            ),
            [],
        ),
    ],
    ids=[
        "the others are down",
        "they serve",
        "they have none either",
        "in another folder",
        "a restore was interrupted",
        "the others were given up by recover",
        "they may have been, as their etcd is disabled",
        "etcd runs, and its data was deleted",
    ],
)
def test_empty_hosts_are_those_the_cluster_can_start_without(
    facts: dict[str, HostFacts], empty: list[str]
) -> None:
    assert preflight.data.empty_hosts(config(), facts) == empty


@pytest.mark.parametrize("is_there", [True, False], ids=["its original", "alone"])
def test_cloned_host_may_join_only_if_its_original_exists(is_there: bool) -> None:
    """Joining sets the data aside; without the original, it may be the only copy."""
    new = {"name": "etcd04", "address": "192.0.2.14"}
    four = config(members=(*NAMES, new))
    copy = cut_short("etcd04", identity=identity("etcd03"))
    facts = {**three(serving), "etcd04": copy}
    if not is_there:
        del facts["etcd03"]
    reasons = preflight.for_new_member(four, "etcd04", facts, {1, 2, 3}, TOKEN)
    assert [str(reason) for reason in reasons] == (
        [] if is_there else ["etcd04: already belongs to member etcd03 of this cluster"]
    )


def test_path_that_another_unit_may_use_is_not_removed_unconditionally() -> None:
    """That unit's etcd may be running on other ports."""
    link = {layout.STATE_DIR: path("link", target="/data")}
    for units, start in ((("etcd3.service",), "if etcd3.service is in use"), ((), "")):
        facts = fresh("etcd01", other_units=units, paths=link, data="wal")
        refusals = [
            *preflight.host.state_dir_is_symlink(facts),
            *preflight.host.data_of_unknown_origin(config(), facts),
        ]
        assert ["inv adopt" in refusal.hint for refusal in refusals] == 2 * [
            bool(units)
        ]
        assert all(refusal.hint.startswith(start) for refusal in refusals)
