"""The exact findings of each `doctor` and `check` rule, as the operator sees them."""

import hashlib
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import timedelta
from itertools import permutations
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.settings import Config, NotifySection
from etcdops.errors import HostError, OpsError, Reason, UsageError
from etcdops.formats.etcd import runtime
from etcdops.formats.etcd.credentials import Denied
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.host_results import HostResults
from etcdops.output.markup import plain
from etcdops.pki.ca import CA
from etcdops.pki.keystore import FileAction, MemberPki
from etcdops.pki.read_certificate import inspect
from etcdops.recovery.lost_writes.rollback import ClusterRollback
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.repository.last_seen import MOUNT_HINT
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.remote.cluster.handshake import HandshakeResult
from etcdops.remote.hosts import backup_units
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.hosts.tls_stage import TlsStage
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.applications.kubernetes import Kubernetes
from etcdops.tasks.applications.patroni.postgres import PostgresCluster
from etcdops.tasks.deploy.unused_settings import UnusedSetting
from etcdops.tasks.doctor.check_hosts import CHECK_RULES
from etcdops.tasks.doctor.doctor import DOCTOR_RULES
from etcdops.tasks.doctor.etcd_metrics import Metrics
from etcdops.tasks.doctor.findings_table import apply
from etcdops.tasks.doctor.inspection import Connection, HostInspection, Inspection
from etcdops.tasks.doctor.rejections import REJECTIONS, Rejection
from etcdops.tasks.doctor.rules.applications import NO_API_SERVER_HINT, NO_NODE_HINT
from etcdops.tasks.doctor.rules.latency import TOO_FEW_SAMPLES
from etcdops.tasks.doctor.rules.rejected import NOT_A_MEMBER_HINT
from etcdops.tasks.doctor.rules.rule import Finding, NotKnownYet, Rule
from etcdops.tasks.status.unenforced import Limits
from tests.support.builders import wal_archives
from tests.support.builders.cluster_state import (
    ACTIVE,
    NAMES,
    TOKEN,
    VERSION,
    address,
    config,
    cut_short,
    examined,
    fresh,
    identity,
    interrupted,
    member,
    path,
    serving,
    silent,
    status,
    view,
    with_certificates,
)
from tests.support.builders.probes import answer_lines, asked
from tests.support.builders.tls_stages import settings
from tests.support.recordings import snapshots
from tests.unit.tasks.doctor.samples import DAY, FIGURES, GOOD, NOW, histogram, leaf

USUAL = config()
MIB = 1 << 20
GIB = 1 << 30
DATA = paths.DATA_DIR
RULES = DOCTOR_RULES | {f"check {name}": rule for name, rule in CHECK_RULES.items()}
AWAY = HostError(
    "192.0.2.13:22: no answer within 10 s", hint="is the host up?", host="etcd03"
)
SCRIPT = hashlib.sha256(backup_units.program().content or b"").hexdigest()
CURRENT = {paths.CURRENT: path("link", 0o777, target=VERSION)}


OF_KUBEADM = {
    "MANAGER": "kubeadm",
    "CERTIFICATE": "/etc/kubernetes/pki/etcd/server.crt",
    "ENDPOINT": "https://192.0.2.11:2379",
}
AUTHORITY = CA.create(
    "etcd client CA", "ecdsa-p256", 3650 * DAY, NOW - DAY
).certificate_pem.decode()
OTHER = CA.create("etcd client CA", "ecdsa-p256", 3650 * DAY, NOW - DAY).certificate_pem
OLD = CA.create(
    "etcd client CA", "ecdsa-p256", 3650 * DAY, NOW - 3500 * DAY
).certificate_pem.decode()


def without_last_backup():
    why = "the last backup is no longer in /mnt/nas"
    health = wal_archives.health()
    catalog = replace(
        health.catalog,
        listing=replace(health.catalog.listing, missing_backup_reason=why),
    )
    return replace(health, catalog=catalog, shortfall=Reason(why, MOUNT_HINT))


def host(facts: HostFacts, **known: Any) -> HostInspection:
    """Return a host without problems.

    If a member runs on it, the member serves its certificates and metrics.
    """
    name = facts.name
    usual: dict[str, Any] = {
        "hostname": name,
        "filesystem": "ext2/ext3",
        "connections": {
            (other, port): Connection("open")
            for other in NAMES
            if other != name
            for port in (2379, 2380)
        },
        "write_seconds": (0.001,) * 100,
    }
    if facts.is_running:
        facts = replace(
            facts,
            certificates=facts.certificates
            or {paths.SERVER: GOOD[name], paths.PEER: GOOD[name]},
        )
        usual |= {
            "served": {
                paths.SERVER: HandshakeResult(GOOD[name]),
                paths.PEER: HandshakeResult(GOOD[name]),
            },
            "metrics": FIGURES,
        }
    return examined(facts, **{**usual, **known})


def healthy(name: str, **known: Any) -> HostFacts:
    """Return a running member with all the facts that the rules inspect."""
    return serving(
        name, **{"paths": CURRENT, "ca_files": {paths.CLIENT_CA: AUTHORITY}, **known}
    )


def cluster(
    *others: HostInspection | HostFacts | HostError,
    config: Config = USUAL,
    **known: Any,
) -> Inspection:
    """Return three healthy members; ``others`` replace members by name."""
    states: dict[str, HostInspection | OpsError] = {
        name: host(healthy(name)) for name in NAMES
    }
    for other in others:
        if isinstance(other, HostError):
            states[other.host] = other
        else:
            checkup = other if isinstance(other, HostInspection) else host(other)
            states[checkup.name] = checkup
    backup = snapshots.manifest(taken=NOW - timedelta(hours=2))
    state = Inspection(
        config,
        HostResults(states),
        NOW,
        **{
            "newest_backup": backup,
            "store": "backups",
            "postgres": [],
            "limits": Limits(are_enforced=True),
            **known,
        },
    )
    return with_certificates(state)


def hosts(*others: HostInspection | HostFacts | HostError, **known: Any) -> Inspection:
    """Return three new hosts; ``others`` replace hosts by name."""
    return cluster(*(host(fresh(name)) for name in NAMES), *others, **known)


def on_all(change: Callable[[str], HostFacts]) -> list[HostInspection]:
    return [host(change(name)) for name in NAMES]


PLAIN_HTTP = Rejection(
    "10.0.0.7",
    "tls: first record does not look like a TLS handshake",
    1,
    NOW - timedelta(seconds=5),
)


def rejecting(rejection: Rejection) -> Callable[[str], HostFacts]:
    return lambda name: healthy(name, view=view(name, probed={REJECTIONS: [rejection]}))


def said(rule: str, seen: Inspection) -> list[str]:
    (result,) = apply({rule: RULES[rule]}, seen)
    return [
        plain(
            f"{finding.level} {finding.host or '-'}: {finding.message}; {finding.hint}"
        )
        for finding in result.findings
    ]


def test_nothing_is_found_on_healthy_members_and_new_hosts() -> None:
    for results, state in (
        (apply(DOCTOR_RULES, cluster()), "a healthy cluster"),
        (apply(CHECK_RULES, hosts()), "new hosts"),
    ):
        assert {
            result.rule: result.findings for result in results if result.findings
        } == {}, state
    assert all(
        result.summary
        for result in apply(DOCTOR_RULES, cluster())
        if result.rule not in {"config", "trust", "pki", "folder"}
    )


def test_undetermined_result_is_not_shown_as_ok() -> None:
    (result,) = apply({"disk": lambda _: iter([NotKnownYet("too early")])}, cluster())
    assert (result.state, result.summary) == ("unseen", "too early")
    assert not result.is_quiet


def test_latency_check_without_enough_samples_is_only_counted() -> None:
    summary = NotKnownYet(TOO_FEW_SAMPLES)
    (result,) = apply({"disk": lambda _: iter([summary])}, cluster())
    assert (result.state, result.is_quiet) == ("unseen", True)


def test_slow_response_is_not_mistaken_for_clock_skew() -> None:
    fast = [healthy(name, clock=(-0.1, 0.1)) for name in NAMES[1:]]
    checkup = cluster(healthy(NAMES[0], clock=(-1.0, 5.0)), *fast)
    (result,) = apply({"clock": DOCTOR_RULES["clock"]}, checkup)
    assert (result.state, result.summary) == ("ok", "at most 6000 ms apart")


def test_only_the_service_rule_fails_on_new_hosts() -> None:
    ill = {result.rule for result in apply(DOCTOR_RULES, hosts()) if result.findings}
    assert ill == {"service"}
    unseen = {
        result.rule
        for result in apply(DOCTOR_RULES, hosts())
        if not result.findings and not result.summary
    }
    assert {"leader", "lag", "alarms", "database", "disk", "peers", "backup"} <= unseen


@pytest.mark.parametrize("version", ["", "3.7.0-rc.1"])
def test_distribution_etcd_is_reported_without_spurious_findings(version: str) -> None:
    """Debian's package starts etcd on installation, with plain HTTP and defaults."""
    own = {
        "unit": replace(ACTIVE, fragment="/lib/systemd/system/etcd.service"),
        "executable": "/usr/bin/etcd",
    }
    answer = (
        view("etcd02", status=status("etcd02", version=version))
        if version
        else View(error="no answer")
    )
    running = fresh(
        "etcd02", running={"ETCD_DATA_DIR": "/var/lib/etcd/default"}, view=answer, **own
    )
    for rules in (CHECK_RULES, DOCTOR_RULES):
        findings = {
            result.rule: result.findings
            for result in apply(rules, hosts(host(running)))
        }
        assert (
            "runs an etcd that etcdops did not set up (/usr/bin/etcd, "
            in findings["machine"][0].message
        )
        assert findings["release"] == findings["pki"] == ()


def test_only_one_rule_reports_unreachable_hosts() -> None:
    away = [HostError("no route", hint="is it up?", host=name) for name in NAMES]
    for rules in (DOCTOR_RULES, CHECK_RULES):
        results = apply(rules, cluster(*away))
        assert [result.rule for result in results if result.findings] == ["hosts"]
        assert {
            result.summary
            for result in results
            if result.rule
            not in {
                "hosts",
                "release",
                "clients",
                "revoked",
                "backup",
                "upkeep",
            }
        } == {""}


def test_unit_drop_in_is_reported() -> None:
    path = "/etc/systemd/system/etcd.service.d/override.conf"
    fact = healthy("etcd02", unit=replace(ACTIVE, drop_ins=(path,)))
    results = {
        result.rule: result for result in apply(DOCTOR_RULES, cluster(host(fact)))
    }
    (finding,) = results["config"].findings
    assert finding.message.startswith(f"{path} overrides the etcd unit")
    assert f"mv {path} {path}.off" in finding.hint


def with_metrics(**known: Any) -> Inspection:
    """Return a cluster in which etcd02 has the given metrics."""
    return cluster(host(healthy("etcd02"), metrics=replace(FIGURES, **known)))


def stopped(name: str, **known: Any) -> HostFacts:
    unit = UnitFact(enabled="enabled", fragment=paths.UNIT)
    gone = silent()
    return cut_short(
        name, **{"identity": identity(name), "unit": unit, "view": gone, **known}
    )


def database(
    name: str = "etcd02", free: int = 8 * GIB, quota: int = 0, **known: int
) -> HostFacts:
    running = healthy(name).running | (
        {"ETCD_QUOTA_BACKEND_BYTES": str(quota)} if quota else {}
    )
    return healthy(
        name,
        view=view(name, status=status(name, **known)),
        free_space={DATA: free},
        running=running,
    )


def on_disk(pem: str, where: str = paths.PEER) -> Inspection:
    return cluster(healthy("etcd02", certificates={where: pem}))


def shown(served: HandshakeResult) -> Inspection:
    return cluster(host(healthy("etcd02"), served={paths.PEER: served}))


def linked(others: Mapping[tuple[str, str], Connection]) -> Inspection:
    """Return three members with 2 ms connections, except for those in ``others``."""
    usual = Connection("open", seconds=0.002)
    return cluster(
        *(
            host(
                healthy(name),
                connections={
                    (other, 2380): others.get((name, other), usual)
                    for other in NAMES
                    if other != name
                },
            )
            for name in NAMES
        )
    )


def connecting(port: int, *result: str) -> HostInspection:
    """Return a new host whose attempt to connect to etcd01 had ``result``."""
    return host(fresh("etcd02"), connections={("etcd01", port): Connection(*result)})


def wanting(pki: MemberPki | None = None, **known: Any) -> Inspection:
    """Return a cluster in which the desired state of etcd02 is known."""
    facts = healthy("etcd02", **known)
    want = DesiredHost(config(), config().member("etcd02"), facts, TOKEN, pki)
    return cluster(facts, desired={"etcd02": want})


def scheduled(name: str, armed: str = "active") -> HostFacts:
    """Return a member whose three-day-old schedule has not produced a backup."""
    head = f"now={int(NOW.timestamp())}\nsince={int((NOW - 3 * DAY).timestamp())}\nevery=21600\nfuture="
    text = f"{head}\ntimer={armed}\nservice=inactive"
    return healthy(
        name, view=asked(view(name), SCHEDULE, report=answer_lines(schedule=text))
    )


BOTH = frozenset({address("etcd01"), address("etcd02")})
RENEW = "to issue a new one: inv distribute; no restart is needed"
REPLACE = (
    "to replace the CA, after which every client needs new files and a restart:"
    " inv rotate-ca"
)
PUT_BACK = (
    "use the newest copy of this cluster's pki directory; if it is lost:"
    " docs/certificates.md#recover-a-lost-pki"
)
READ = "to make etcd read the file: inv restart; if etcd uses other files: inv deploy"
MAKE_ONE = "to take one now: inv backup; to take them regularly: inv snapshot.schedule"
AT_ONCE = "for the cause, on the hosts: journalctl -u etcdops-backup"
SYNCHRONISE = "synchronize the clocks (chrony, systemd-timesyncd)"
RESET = "; afterwards, to reset this figure: inv restart etcd02"
CHANGE_DISK = "docs/members.md#change-a-members-disk"
FASTER = f"etcd needs a fast disk that no other busy program uses: {CHANGE_DISK}{RESET}"
SSD = "etcd needs 10 ms or less, as on an SSD that no other busy program uses"
HEARTBEAT = (
    "raise heartbeat-interval and election-timeout in cluster.settings, then inv deploy"
    + RESET
)
SPACE = (
    "free some space, or set quota-backend-bytes in cluster.settings, then inv deploy"
)
WRONG_PEER = leaf("etcd02", at="192.0.2.99")
ENDED = leaf("etcd02", -300 * DAY, -DAY)
SOON = leaf("etcd02", -300 * DAY, 20 * DAY)
LATER = leaf("etcd02", DAY, 300 * DAY)
OTHER_PAIR = leaf("etcd02", -100 * DAY, 100 * DAY)

FOUND: dict[str, tuple[str, Inspection, list[str]]] = {
    # hosts
    "unreachable host": (
        "hosts",
        cluster(AWAY),
        ["error etcd03: 192.0.2.13:22: no answer within 10 s; is the host up?"],
    ),
    "riscv": (
        "machine",
        cluster(healthy("etcd02", machine="riscv64")),
        [
            "error etcd02: riscv64 has no supported etcd release; use an"
            " x86_64 or aarch64 host"
        ],
    ),
    "old systemd": (
        "machine",
        hosts(fresh("etcd02", systemd=219)),
        [
            (
                "error etcd02: systemd 219 is too old: 239 or later is required; use a"
                " host with a newer systemd"
            ),
            (
                "note etcd02: systemd 219 ignores some of the unit's security"
                " settings; version 247 supports them all; etcd runs anyway; on the"
                " host, systemd-analyze security etcd.service lists them"
            ),
        ],
    ),
    "no systemd": (
        "machine",
        hosts(fresh("etcd02", systemd=0)),
        ["error etcd02: systemd is not running; use a host with systemd"],
    ),
    "one machine twice": (
        "machine",
        hosts(
            fresh("etcd02", boot_id="boot-of-etcd01", addresses=BOTH),
            fresh("etcd01", addresses=BOTH),
        ),
        [
            "error etcd02: is the same machine as etcd01; each member needs its own"
            " host: correct 'ssh'"
        ],
    ),
    "hosts mixed up": (
        "names",
        cluster(host(healthy("etcd02"), hostname="etcd03.example.org")),
        [
            "warning etcd02: its hostname is etcd03, the name of another member; if"
            " the hosts are mixed up, correct 'address' or 'ssh' in config.yaml"
        ],
    ),
    "any other name": ("names", cluster(host(healthy("etcd02"), hostname="db7")), []),
    "own name with a domain": (
        "names",
        cluster(host(healthy("etcd02"), hostname="etcd02.example.org")),
        [],
    ),
    "clocks apart": (
        "clock",
        cluster(healthy("etcd02", clock=(60, 60.1))),
        [
            "error etcd02: its clock differs by at least 60.0 s from that of etcd01;"
            f" {SYNCHRONISE}"
        ],
    ),
    "our clock is behind": (
        "clock",
        cluster(*(healthy(name, clock=(7200, 7200.1)) for name in NAMES)),
        [
            "warning -: the control machine's clock is 2 h behind the hosts' clocks;"
            " correct it, because client.renew and gen-ca use it to date certificates;"
            " in WSL: sudo hwclock --hctosys"
        ],
    ),
    "nearly full WAL disk": (
        "room",
        hosts(
            host(
                fresh("etcd02", wal_path="/srv/log", free_space={"/srv/log": 100 << 20})
            )
        ),
        [
            "warning etcd02: 100.0 MiB free for its WAL in /srv/log: a full disk stops"
            " the member; keep at least 256.0 MiB free there"
        ],
    ),
    "data in memory": (
        "room",
        hosts(host(fresh("etcd02"), filesystem="tmpfs")),
        [
            "error etcd02: /var/lib/etcd/default.etcd is in memory (tmpfs): a reboot"
            f" deletes the member's data; etcd needs a local disk: {CHANGE_DISK}"
        ],
    ),
    "data on NFS": (
        "room",
        hosts(host(fresh("etcd02"), filesystem="nfs")),
        [
            "warning etcd02: /var/lib/etcd/default.etcd is on a remote file system"
            f" (nfs); etcd needs a local disk: {CHANGE_DISK}"
        ],
    ),
    "firewall blocks the peer port": (
        "reach",
        hosts(connecting(2380, "blocked", "no response within 2 s")),
        [
            "error etcd02: cannot reach etcd01 on port 2380: no response within 2 s;"
            " open port 2380 of etcd01 to the other members in every firewall between"
            " them, with a permanent rule"
        ],
    ),
    "firewall blocks the client port": (
        "reach",
        hosts(connecting(2379, "blocked", "No route to host")),
        [
            "warning etcd02: cannot reach etcd01 on port 2379: No route to host; open"
            " port 2379 of etcd01 to the other members in every firewall between"
            " them, with a permanent rule"
        ],
    ),
    "only one direction is blocked": (
        "reach",
        linked({("etcd02", "etcd01"): Connection("blocked", "no response within 2 s")}),
        [
            "error etcd02: cannot reach etcd01 on port 2380: no response within 2 s;"
            " open port 2380 of etcd01 to the other members in every firewall between"
            " them, with a permanent rule; until then: inv move-leader etcd03"
        ],
    ),
    "large packets get lost": (
        "reach",
        linked(
            {
                ("etcd02", "etcd01"): Connection("lossy"),
                ("etcd01", "etcd03"): Connection("lossy"),
            }
        ),
        [
            "error -: large packets are dropped between etcd01 and etcd02, etcd01 and"
            " etcd03, although connections succeed; the entire path needs the same"
            " MTU, and every firewall must allow ICMP; until then: inv move-leader"
            " etcd02"
        ],
    ),
    "one host is slow": (
        "peers",
        linked(
            {
                ("etcd02", "etcd01"): Connection("open", seconds=0.4),
                ("etcd03", "etcd01"): Connection("open", seconds=0.5),
            }
        ),
        [
            "warning etcd01: takes at least 200 ms to respond to the other hosts,"
            " which respond to each other within 1 ms; check the network and the load"
            " of this host; until then: inv move-leader etcd02"
        ],
    ),
    "the whole network is slow": (
        "peers",
        linked(dict.fromkeys(permutations(NAMES, 2), Connection("open", seconds=0.4))),
        [],
    ),
    "an unreachable host is not blamed on a firewall": (
        "reach",
        cluster(
            host(
                healthy("etcd02"),
                connections={
                    ("etcd01", 2380): Connection("open"),
                    ("etcd03", 2380): Connection("blocked", "no response within 2 s"),
                },
            ),
            AWAY,
        ),
        [],
    ),
    "each member has its own peer port": (
        "reach",
        hosts(
            host(
                fresh("etcd02"),
                connections={("etcd03", 2580): Connection("blocked", "timeout")},
            )
        ),
        [
            "error etcd02: cannot reach etcd03 on port 2580: timeout; open port 2580 of"
            " etcd03 to the other members in every firewall between"
            " them, with a permanent rule"
        ],
    ),
    "nobody listens yet": ("reach", hosts(connecting(2380, "refused")), []),
    "a source address that the certificate does not name": (
        "reach",
        cluster(
            host(
                healthy("etcd02"),
                sources={("etcd03", port): "192.0.2.99" for port in (2579, 2580)},
            )
        ),
        [
            "error etcd02: connects to etcd03 from 192.0.2.99, which is not in its"
            " certificate, so etcd rejects it; add 192.0.2.99 to 'names' of etcd02 in"
            " config.yaml, then inv deploy"
        ],
    ),
    "its own address as the source": (
        "reach",
        cluster(host(healthy("etcd02"), sources={("etcd01", 2380): "192.0.2.12"})),
        [],
    ),
    "no bash": (
        "reach",
        hosts(host(fresh("etcd02"), connections={})),
        [
            "note etcd02: could not test its connections to the other hosts: it may be"
            " unable to resolve their names, be too slow, or have no bash with"
            " /dev/tcp; test ports 2379 and 2380 of the other hosts manually from this"
            " host"
        ],
    ),
    "bash without /dev/tcp": (
        "reach",
        hosts(connecting(2380, "unseen", "No such file or directory")),
        [
            "note etcd02: could not test its connections to the other hosts: it may be"
            " unable to resolve their names, be too slow, or have no bash with"
            " /dev/tcp; test ports 2379 and 2380 of the other hosts manually from this"
            " host"
        ],
    ),
    "a route that drops all packets": (
        "reach",
        hosts(connecting(2380, "blocked", "Invalid argument")),
        [
            "error etcd02: cannot reach etcd01 on port 2380: Invalid argument; open"
            " port 2380 of etcd01 to the other members in every firewall between"
            " them, with a permanent rule"
        ],
    ),
    "interrupted restore": (
        "data",
        cluster(interrupted(healthy("etcd02"), "20260820T1")),
        [
            "error etcd02: restore 20260820T1 was interrupted on this host; run the"
            " same restore again to continue; to put the old data back: inv"
            " restore-undo; if the restore was part of a recovery, or a host is"
            " permanently lost, repeat: inv recover"
        ],
    ),
    "emptied": (
        "data",
        cluster(stopped("etcd02", data="")),
        [
            "error etcd02: was a member, but /var/lib/etcd/default.etcd is empty or"
            " not mounted; for the repair steps: inv status"
        ],
    ),
    "a bad release is reported once": ("data", hosts(config=config("3.5.1")), []),
    "kubeadm reset": (
        "data",
        cluster(
            host(healthy("etcd02"), has_kubeadm=True),
            host(
                healthy("etcd03", runtime=runtime.parse(OF_KUBEADM)), has_kubeadm=True
            ),
        ),
        [
            "note etcd02: kubeadm reset on this host would delete everything in"
            " /var/lib/etcd; on that host, always use kubeadm reset"
            " --skip-phases=remove-etcd-member"
        ],
    ),
    "slow disk": (
        "check disk",
        hosts(host(fresh("etcd02"), write_seconds=(0.020,) * 99 + (0.5,))),
        [
            "warning etcd02: a typical write to its disk takes 20.0 ms, and the"
            f" slowest of 100 took 500.0 ms; {SSD}: docs/config.md#data-disks"
        ],
    ),
    "disk that is slow at times": (
        "check disk",
        hosts(host(fresh("etcd02"), write_seconds=(0.002,) * 98 + (0.030,) * 2)),
        [
            "note etcd02: most writes to its disk are fast enough, but the slowest of"
            f" 100 took 30.0 ms; {SSD}: docs/config.md#data-disks"
        ],
    ),
    "disk that was not measured": (
        "check disk",
        hosts(host(fresh("etcd02"), write_seconds=())),
        [
            "note etcd02: could not measure its disk latency; check that it has 1 MiB"
            " free"
        ],
    ),
    "account of a person": (
        "check account",
        hosts(host(fresh("etcd02"), account="etcd:x:1001:1001::/home/etcd:/bin/bash")),
        [
            "note etcd02: its user etcd has a login shell (/bin/bash), so whoever logs"
            " in with it can read etcd's data and keys; "
        ],
    ),
    "account for a service": (
        "check account",
        hosts(
            host(
                fresh("etcd02"),
                account="etcd:x:998:998::/nonexistent:/usr/sbin/nologin",
            )
        ),
        [],
    ),
    # members
    "etcd stopped": (
        "service",
        cluster(stopped("etcd02")),
        ["error etcd02: etcd is not running; for the repair steps: inv status"],
    ),
    "etcd without quorum": (
        "service",
        cluster(healthy("etcd02", view=View(False, error="context deadline exceeded"))),
        ["error etcd02: context deadline exceeded; for the repair steps: inv status"],
    ),
    "an alarm is not a service failure": (
        "service",
        cluster(
            healthy(
                "etcd02",
                view=view("etcd02", healthy=False, error="Active Alarm(s): NOSPACE"),
            )
        ),
        [],
    ),
    "authentication is on, but no user is set": (
        "service",
        cluster(
            host(
                healthy(
                    "etcd02", view=View(False, error="etcdserver: user name is empty")
                ),
                denied=Denied("authentication is on", hint="set auth.user"),
            )
        ),
        ["error etcd02: authentication is on; set auth.user"],
    ),
    "crash loop": (
        "service",
        cluster(host(healthy("etcd02"), restarts=7)),
        [
            "warning etcd02: etcd has stopped unexpectedly, and systemd has restarted"
            " it 7 times; for the cause, on the host: journalctl -u etcd; to reset"
            " this count: inv restart"
        ],
    ),
    "crashed once": ("service", cluster(host(healthy("etcd02"), restarts=1)), []),
    "WAL deleted under a running member": (
        "restart",
        cluster(
            healthy("etcd02", next_start=RestartState(data_dir=DATA, lost=("log",)))
        ),
        [
            "error etcd02: do not stop or restart it, or reboot its host: a start would"
            f" not find its write-ahead log in {DATA}, and only the running etcd has all"
            " its data; for the repair steps: inv status"
        ],
    ),
    "a leader that has missed the election": (
        "leader",
        cluster(
            healthy(
                "etcd02",
                view=View(False, status=status("etcd02", leader="etcd02", term=1)),
            )
        ),
        [],
    ),
    "unit disabled": (
        "boot",
        cluster(healthy("etcd02", unit=replace(ACTIVE, enabled="disabled"))),
        [
            "warning etcd02: etcd does not start at boot: its unit is disabled; inv"
            " start"
        ],
    ),
    "unit gone": (
        "boot",
        cluster(stopped("etcd02", unit=UnitFact())),
        ["warning etcd02: etcd does not start at boot: its unit is missing; inv start"],
    ),
    "no unit on new hosts": ("boot", hosts(), []),
    "lists differ": (
        "membership",
        cluster(
            healthy(
                "etcd02",
                view=view("etcd02", members=(member("etcd01"), member("etcd02"))),
            )
        ),
        [
            "error -: the members disagree about the member list; inv members; inv status"
        ],
    ),
    "learner": (
        "membership",
        cluster(
            *on_all(
                lambda name: healthy(
                    name,
                    view=view(
                        name,
                        members=(
                            member("etcd01"),
                            member("etcd02"),
                            member("etcd03", learner=True),
                        ),
                    ),
                )
            )
        ),
        ["error -: etcd03 is still a learner; inv add-member etcd03"],
    ),
    "clients are still to move": (
        "transport",
        cluster(
            *on_all(lambda name: healthy(name, running=settings(TlsStage.PEERS, name)))
        ),
        [
            "note -: clients can still use plain http on etcd01, etcd02, etcd03; "
            "when no client needs it: inv enable-tls --close-http"
        ],
    ),
    "a change between http and TLS was interrupted": (
        "transport",
        cluster(healthy("etcd02", running=settings(TlsStage.BOTH, "etcd02"))),
        [
            (
                "error etcd02: a change between http and TLS was interrupted: the member"
                " list has the wrong scheme in its peer URL; for TLS: inv enable-tls;"
                " for plain http: inv disable-tls; if another host is lost, both"
                " refuse: inv etcdctl member update 2"
                " --peer-urls=http://192.0.2.12:2480"
            ),
            (
                "warning -: the change to TLS is not finished: the other members still"
                " use plain http to reach etcd02; finish with: inv enable-tls; to"
                " return to plain http: inv disable-tls"
            ),
        ],
    ),
    "no leader": (
        "leader",
        cluster(
            *on_all(
                lambda name: healthy(
                    name, view=view(name, healthy=False, status=status(name, leader=""))
                )
            )
        ),
        ["error -: no leader; for the repair steps: inv status"],
    ),
    "another leader every minute": (
        "leader",
        with_metrics(leader_changes=21, uptime=1200.0),
        [
            "warning etcd02: has seen 21 leaders in 20 min; the disk or network may be"
            " slow; see the disk and peers checks, or raise election-timeout in"
            " config.yaml"
        ],
    ),
    "as many leaders in a month": (
        "leader",
        with_metrics(leader_changes=21, uptime=2.6e6),
        [],
    ),
    "four leaders at the start": (
        "leader",
        with_metrics(leader_changes=4, uptime=60.0),
        [],
    ),
    "behind": (
        "lag",
        cluster(
            healthy("etcd02", view=view("etcd02", status=status("etcd02", applied=10)))
        ),
        [
            "error etcd02: 4990 entries behind; its disk may be slow, or it may have"
            " just started; check again with inv status"
        ],
    ),
    "quota full": (
        "alarms",
        cluster(
            healthy(
                "etcd02",
                view=view(
                    "etcd02",
                    status=status(
                        "etcd02", errors=("alarm NOSPACE on etcd03", "alarm CORRUPT")
                    ),
                ),
            )
        ),
        [
            (
                "error -: alarm CORRUPT, raised; to find the member whose data"
                " differs: inv check-data"
            ),
            (
                "error -: alarm NOSPACE, raised by etcd03; to free space and clear the"
                " alarm: inv space"
            ),
        ],
    ),
    "another version is installed": (
        "version",
        cluster(
            healthy(
                "etcd02", paths={paths.CURRENT: path("link", 0o777, target="3.6.17")}
            )
        ),
        ["warning etcd02: runs etcd 3.6.16, but 3.6.17 is installed; inv restart"],
    ),
    "versions differ": (
        "version",
        cluster(
            healthy(
                "etcd02",
                view=view("etcd02", status=status("etcd02", version="3.6.17")),
                paths={paths.CURRENT: path("link", 0o777, target="3.6.17")},
            )
        ),
        [
            "warning -: the members run different releases (etcd01: 3.6.16, etcd02:"
            " 3.6.17, etcd03: 3.6.16); to finish an interrupted upgrade: inv upgrade"
            " --to=3.6.17; otherwise: inv deploy"
        ],
    ),
    "downgrade is not finished": (
        "version",
        cluster(
            healthy(
                "etcd02",
                view=view("etcd02", status=status("etcd02", downgrade="3.5.0")),
            )
        ),
        [
            "warning -: the downgrade to 3.5 is not finished; to finish it: inv"
            " downgrade --to=3.5.35; to cancel it: inv upgrade --to=3.6.16"
        ],
    ),
    "downgrade has reached a member": (
        "version",
        cluster(
            healthy(
                "etcd01",
                view=view("etcd01", status=status("etcd01", downgrade="3.5.0")),
            ),
            healthy(
                "etcd02",
                view=view("etcd02", status=status("etcd02", version="3.5.30")),
                paths={paths.CURRENT: path("link", 0o777, target="3.5.30")},
            ),
        ),
        [
            "warning -: the downgrade to 3.5 is not finished; to finish it: inv"
            " downgrade --to=3.5.30; to cancel it: inv upgrade --to=3.6.16"
        ],
    ),
    "release that loses data runs": (
        "release",
        cluster(
            *on_all(
                lambda name: healthy(
                    name, view=view(name, status=status(name, version="3.5.1"))
                )
            )
        ),
        [
            "error -: etcd 3.5.1 loses data when a member is killed under load (etcd"
            " issue 13766, fixed in 3.5.3); to upgrade to the newest release of 3.5:"
            " inv upgrade --to=RELEASE"
        ],
    ),
    "release with flaws": (
        "release",
        cluster(
            *on_all(
                lambda name: healthy(
                    name, view=view(name, status=status(name, version="3.5.22"))
                )
            )
        ),
        [
            (
                "warning -: etcd 3.5.22 can damage data when a member is defragmented"
                " while it receives a snapshot; it has vulnerabilities (GHSA-6vch:"
                " unbounded TLS handshakes; GHSA-xg4h: watches); it may fail to start"
                " after a power failure if it has just received a snapshot (etcd issue"
                " 22340); it can report a wrong hash of its data while it receives a"
                " snapshot; it lets any user disable authentication while the"
                " quota is full (etcd pull request 22386); to get the fix, which newer"
                " releases also have: inv upgrade 3.5.36"
            ),
        ],
    ),
    "release with flaws is wanted": (
        "check release",
        hosts(config=config("3.6.14")),
        [
            (
                "warning -: etcd 3.6.14 may fail to start after a power failure if it"
                " has just received a snapshot (etcd issue 22340); it can report a"
                " wrong hash of its data while it"
                " receives a snapshot; to get the fix, which newer releases also have:"
                " inv config cluster.version 3.6.16"
            ),
        ],
    ),
    "release that loses data is wanted": (
        "check release",
        hosts(config=config("3.5.0")),
        [
            "error -: etcd 3.5.0 loses data when a member is killed under load (etcd"
            " issue 13766, fixed in 3.5.3); set cluster.version to a newer release"
        ],
    ),
    "end of support": (
        "release",
        cluster(
            *on_all(
                lambda name: healthy(
                    name, view=view(name, status=status(name, version="3.4.45"))
                )
            )
        ),
        [
            "note -: 3.4 gets no more bug fixes (its support ended in June 2026); to"
            " see the upgrade path: inv upgrade --to=RELEASE --plan"
        ],
    ),
    "unavailable release": (
        "check release",
        hosts(
            release_errors=[
                UsageError("etcd.tar.gz: No such file", hint="correct release.archive")
            ]
        ),
        ["error -: etcd.tar.gz: No such file; correct release.archive"],
    ),
    "mostly empty": (
        "database",
        cluster(database(db_size=400 * MIB, db_in_use=100 * MIB)),
        [
            (
                "warning etcd02: 400.0 MiB, 300.0 MiB of it unused; to reclaim it: inv"
                " defrag"
            )
        ],
    ),
    "a little empty": (
        "database",
        cluster(database(db_size=150 * MIB, db_in_use=60 * MIB)),
        [],
    ),
    "nearly full": (
        "database",
        cluster(database(db_size=2000 * MIB, db_in_use=1999 * MIB)),
        [
            "error etcd02: uses 2.0 GiB of its 2.0 GiB quota; to free space, unless"
            " the keys themselves fill it: inv space"
        ],
    ),
    "own quota nearly full": (
        "database",
        cluster(database(quota=100 * MIB, db_size=97 * MIB, db_in_use=96 * MIB)),
        [
            "error etcd02: uses 97.0 MiB of its 100.0 MiB quota; to free space, unless"
            " the keys themselves fill it: inv space"
        ],
    ),
    "no quota": (
        "database",
        cluster(database(quota=-1, db_size=9 * GIB, db_in_use=9 * GIB, free=0)),
        [],
    ),
    "disk is full before the quota": (
        "database",
        cluster(database(free=GIB, db_size=48 * MIB, db_in_use=48 * MIB)),
        [
            "warning etcd02: 1.0 GiB free on the disk, but its database may grow by"
            " 2.0 GiB: a full disk stops the member, while a full quota only blocks"
            f" writes; {SPACE}"
        ],
    ),
    # metrics
    "slow WAL": (
        "disk",
        with_metrics(p99={"wal fsync": histogram(ms8=900, ms32=100)}),
        [
            "note etcd02: p99 of wal fsync is 30 ms since etcd started (recommended:"
            " at most 10 ms); " + FASTER
        ],
    ),
    "very slow WAL": (
        "disk",
        with_metrics(p99={"wal fsync": histogram(ms8=900, ms1024=100)}),
        [
            "warning etcd02: p99 of wal fsync is 922 ms since etcd started"
            " (recommended: at most 10 ms); " + FASTER
        ],
    ),
    "slow commits": (
        "disk",
        with_metrics(p99={"backend commit": histogram(ms8=900, ms64=100)}),
        [
            "note etcd02: p99 of backend commit is 58 ms since etcd started"
            " (recommended: at most 25 ms); " + FASTER
        ],
    ),
    "overloaded host": (
        "disk",
        cluster(
            host(
                healthy("etcd02"),
                metrics=replace(FIGURES, p99={"wal fsync": 0.6}),
                load=100.2,
                processors=2,
            )
        ),
        [
            "warning etcd02: p99 of wal fsync is 600 ms since etcd started"
            " (recommended: at most 10 ms); its host has a load of 100 on 2"
            " processors: it needs more processors, or less work from other"
            " programs" + RESET
        ],
    ),
    "a setting without effect": (
        "settings",
        cluster(
            unused_settings=[
                UnusedSetting("a", "b", "c", "etcd02", needs_attention=True)
            ]
        ),
        ["warning etcd02: a has no effect: b; c"],
    ),
    "a client that keeps retrying": (
        "rejected",
        cluster(*on_all(rejecting(PLAIN_HTTP))),
        [
            "warning -: rejected 3 connections from 10.0.0.7, the last 5 s ago: tls:"
            " first record does not look like a TLS handshake; that client needs"
            " https:// in its endpoints, and a certificate: `inv client.add NAME`"
        ],
    ),
    "a client that has not loaded the new CA": (
        "rejected",
        cluster(*on_all(rejecting(replace(PLAIN_HTTP, why="bad record MAC")))),
        [
            "warning -: rejected 3 connections from 10.0.0.7, the last 5 s ago: bad"
            " record MAC; that client does not accept the member's certificate: give it"
            " the current ca.pem, and restart the application, because most read their"
            " CA file only at startup; or extend pki.names with the name that it"
            " connects to, then `inv deploy`"
        ],
    ),
    "a client that was fixed": (
        "rejected",
        cluster(*on_all(rejecting(replace(PLAIN_HTTP, why="?", last=NOW - DAY / 144)))),
        [
            "note -: rejected 3 connections from 10.0.0.7, the last 10 min ago: ?; check"
            " that client's TLS settings: docs/etcd-errors.md#tls-fails"
        ],
    ),
    "too few samples": (
        "disk",
        with_metrics(p99={"wal fsync": histogram(ms1024=99)}),
        [],
    ),
    "no metrics": (
        "disk",
        cluster(host(healthy("etcd02"), metrics=None, metrics_error="x")),
        [
            "note etcd02: could not read its metrics: x; check AllowTcpForwarding in"
            " its sshd_config, and listen-metrics-urls in cluster.settings"
        ],
    ),
    "far peers": (
        "peers",
        with_metrics(p99={"round trip to its peers": histogram(ms128=900, ms256=100)}),
        [
            "warning etcd02: p99 of round trip to its peers is 243 ms since etcd"
            " started (recommended: at most 50 ms); " + HEARTBEAT
        ],
    ),
    "one client has most of the slow requests": (
        "requests",
        cluster(
            host(
                healthy("etcd02"),
                slow=Counter({("192.0.2.7", "/a/"): 90, ("192.0.2.8", "/a/"): 30}),
            )
        ),
        [
            "note -: 120 requests took more than 300 ms in the last hour, 90 of them"
            " from 192.0.2.7; to see the keys involved: inv who"
        ],
    ),
    "few slow requests": (
        "requests",
        cluster(host(healthy("etcd02"), slow=Counter({("192.0.2.7", "/a/"): 90}))),
        [],
    ),
    "files": (
        "peers",
        with_metrics(open_files=900, max_files=1000),
        [
            "warning etcd02: has 900 of 1000 files open; check which clients have so"
            " many connections open; or raise LimitNOFILE in cluster.unit, then inv"
            " deploy"
        ],
    ),
    # certificates
    "expired": (
        "certificates",
        on_disk(ENDED),
        [f"error etcd02: /etc/etcd/ssl/peer.pem expired on 2026-08-19; {RENEW}"],
    ),
    "expires soon": (
        "certificates",
        on_disk(SOON),
        [
            "warning etcd02: /etc/etcd/ssl/peer.pem expires on 2026-09-09, days left:"
            f" 20; {RENEW}"
        ],
    ),
    "expires soon, and kubeadm renews it": (
        "certificates",
        cluster(
            healthy(
                "etcd02",
                runtime=runtime.parse(OF_KUBEADM),
                certificates={paths.SERVER: SOON},
            )
        ),
        [
            "warning etcd02: /etc/kubernetes/pki/etcd/server.crt expires on 2026-09-09,"
            f" days left: 20; {runtime.KubeadmPods.change_hint}"
        ],
    ),
    "not valid yet": (
        "certificates",
        on_disk(LATER),
        [
            "error etcd02: /etc/etcd/ssl/peer.pem is not valid before 2026-08-21 11:55"
            " UTC; check the clocks of the hosts; to issue a new one: inv distribute;"
            " no restart is needed"
        ],
    ),
    "for another address": (
        "certificates",
        on_disk(WRONG_PEER, paths.SERVER),
        [
            "error etcd02: /etc/etcd/ssl/server.pem is not valid for 192.0.2.12 (it"
            f" covers {', '.join(inspect(WRONG_PEER.encode()).sans)}); {RENEW}"
        ],
    ),
    "the second one is for another address": (
        "certificates",
        cluster(
            healthy(
                "etcd02",
                certificates={paths.SERVER: GOOD["etcd02"], paths.PEER: WRONG_PEER},
            )
        ),
        [
            "error etcd02: /etc/etcd/ssl/peer.pem is not valid for 192.0.2.12 (it"
            f" covers {', '.join(inspect(WRONG_PEER.encode()).sans)}); {RENEW}"
        ],
    ),
    "no certificate": (
        "certificates",
        on_disk("rubbish"),
        [
            "error etcd02: /etc/etcd/ssl/peer.pem does not contain a certificate;"
            f" {RENEW}"
        ],
    ),
    "CA expires soon": (
        "certificates",
        cluster(healthy("etcd02", ca_files={paths.PEER_CA: OLD})),
        [
            "warning etcd02: /etc/etcd/ssl/peer-ca.pem expires on"
            " 2027-01-17, days left: 150; " + REPLACE
        ],
    ),
    "a different certificate is served": (
        "served",
        shown(HandshakeResult(OTHER_PAIR)),
        [
            "warning etcd02: port 2480 serves a different certificate from the one in"
            " /etc/etcd/ssl/peer.pem: valid from 2026-05-12 to 2026-11-28, days left:"
            " 100; " + READ
        ],
    ),
    "an expired certificate is served": (
        "served",
        shown(HandshakeResult(ENDED)),
        [
            "error etcd02: port 2480 serves a different certificate from the one in"
            " /etc/etcd/ssl/peer.pem: valid from 2025-10-24 to 2026-08-19, days left:"
            " -1; " + READ
        ],
    ),
    "none is served": (
        "served",
        shown(
            HandshakeResult(trouble="it closed the connection during the TLS handshake")
        ),
        [
            "warning etcd02: port 2480 did not present a certificate: it closed the"
            " connection during the TLS handshake; inv status"
        ],
    ),
    "ports that cannot be seen": (
        "served",
        shown(HandshakeResult(unseen="its sshd does not allow forwarding")),
        [
            "note etcd02: could not read the certificates on its ports: its sshd does"
            " not allow forwarding; set AllowTcpForwarding local in its sshd_config,"
            " and reload sshd"
        ],
    ),
    "another CA": (
        "trust",
        wanting(MemberPki(None, None, None, None, client_issuer=OTHER)),
        [
            "error etcd02: /etc/etcd/ssl/ca.pem does not contain the CA in pki.dir on"
            f" the control machine; {PUT_BACK}"
        ],
    ),
    "pki.dir cannot be read": (
        "pki",
        cluster(pki_error=UsageError("pki/ca.pem: is not a PEM certificate")),
        [
            "error -: pki/ca.pem: is not a PEM certificate; restore this cluster's pki"
            " directory"
        ],
    ),
    "pki.dir is gone": (
        "pki",
        cluster(
            pki_items=[
                FileAction(name, "make", "x")
                for name in ("ca.pem", "peer-ca.pem", "client.pem")
            ]
        ),
        [
            "error -: cannot issue certificates for this cluster without pki/ca.pem"
            f" and pki/peer-ca.pem; {PUT_BACK}"
        ],
    ),
    "pki.dir is empty, and no host answers": (
        "pki",
        cluster(
            *(HostError("no route", host=name) for name in NAMES),
            pki_items=[FileAction("ca.pem", "make", "x")],
        ),
        [
            "note -: files missing from pki: 1; if the cluster is new, create them:"
            f" inv deploy; otherwise, {PUT_BACK}"
        ],
    ),
    "operator's certificate is due": (
        "pki",
        cluster(
            pki_items=[
                FileAction(
                    "client.pem", "renew", "only valid until 2026-09-01, days left: 12"
                )
            ]
        ),
        [
            "warning -: pki/client.pem: only valid until 2026-09-01, days left: 12; to"
            " correct it: inv distribute"
        ],
    ),
    "a key that others can read": (
        "pki",
        cluster(
            pki_items=[
                FileAction(
                    "client-key.pem",
                    "tighten",
                    "other users can access it, so mode 0644 becomes 0600",
                )
            ]
        ),
        [
            "warning -: pki/client-key.pem: other users can access it, so mode 0644"
            " becomes 0600; to correct it: inv distribute"
        ],
    ),
    "certificates are missing before the takeover": (
        "pki",
        cluster(
            healthy("etcd02", runtime=runtime.AdoptedUnit()),
            pki_items=[FileAction("client.pem", "make", "there is none yet")],
        ),
        [],
    ),
    "an application certificate expires": (
        "clients",
        cluster(
            client_items={
                "shop": [
                    FileAction(
                        "clients/shop/client.pem",
                        "renew",
                        "only valid until 2026-09-01, days left: 12",
                    ),
                ]
            }
        ),
        [
            "warning -: pki/clients/shop/client.pem: only valid until 2026-09-01, days"
            " left: 12; inv client.renew shop; then copy its files to its host"
        ],
    ),
    "one CA for clients and members": (
        "trust",
        cluster(peers_accept_client_certificates=True),
        [
            "note -: clients and members share one CA, so the peer ports also accept"
            " client certificates; to create separate CAs, after which every client"
            " needs new files and a restart: inv rotate-ca"
        ],
    ),
    "a paused Patroni without a node": (
        "applications",
        cluster(
            postgres=[
                PostgresCluster(
                    "/a/b/", {"config": KeyValue(b"", b'{"pause":true}', 1)}
                )
            ]
        ),
        [
            (
                "error -: Patroni /a/b: no report from any node; it is paused;"
                " patronictl -c /etc/patroni/config.yml list b"
            ),
            "warning -: Patroni /a/b: restart Patroni on every node, which may have"
            " the newest commits; after that, or if a node is permanently lost, see"
            " the next steps: inv doctor; ",
        ],
    ),
    "Patroni without a node": (
        "applications",
        cluster(
            postgres=[PostgresCluster("/a/b/", {"config": KeyValue(b"", b"{}", 1)})]
        ),
        [f"error -: Patroni /a/b: no node is running; {NO_NODE_HINT}"],
    ),
    "limits without authentication": (
        "access",
        cluster(limits=Limits(("shop", "prometheus"), are_enforced=False)),
        [
            "warning -: authentication is off, so shop, prometheus can read and write"
            " all keys; to enforce the limits: `inv auth-enable`"
        ],
    ),
    "limits without authentication, in containers": (
        "access",
        cluster(limits=Limits(("shop",), are_enforced=False, can_enable=False)),
        [
            "note -: authentication is off, so shop can read and write all keys; keep"
            " these certificates as secret as those of the members"
        ],
    ),
    "Kubernetes without an API server": (
        "applications",
        cluster(postgres=[], kubernetes=Kubernetes("/registry/", ())),
        [
            "warning -: Kubernetes: no API server is renewing its lease in etcd;"
            f" {NO_API_SERVER_HINT}"
        ],
    ),
    "a member cannot read its own key": (
        "rejected",
        cluster(*on_all(rejecting(replace(PLAIN_HTTP, why="open /etc/etcd/ssl/a")))),
        [],
    ),
    "a replaced host connects to the peer port": (
        "rejected",
        cluster(rejecting(replace(PLAIN_HTTP, is_at_peer_port=True))("etcd01")),
        [
            "note -: rejected 1 connection from 10.0.0.7, the last 5 s ago:"
            f" {PLAIN_HTTP.why}; {NOT_A_MEMBER_HINT}"
        ],
    ),
    "a client leaks watchers": (
        "watchers",
        cluster(
            replace(
                host(healthy("etcd02")),
                metrics=Metrics(watchers=79090, memory=175 << 20),
            )
        ),
        [
            "warning etcd02: it has 79090 watchers and uses 175.0 MiB of memory; its"
            " clients are on its own host; restart the client that is leaking watches"
        ],
    ),
    "a member that has left": (
        "revoked",
        cluster(former_members=["etcd04"]),
        [
            "warning -: etcd04 is not a member, but its certificates in pki still"
            " grant access; to revoke them and set aside any data on its host: inv"
            " remove-member etcd04"
        ],
    ),
    "a lost revocation list": (
        "revoked",
        cluster(
            healthy("etcd01", running={"ETCD_CLIENT_CRL_FILE": paths.REVOKED}),
            desired={
                "etcd01": DesiredHost(
                    USUAL,
                    USUAL.members[0],
                    healthy("etcd01"),
                    TOKEN,
                    MemberPki(None, None, None, None, revoked=b"list"),
                )
            },
        ),
        [
            "error etcd01: /etc/etcd/ssl/revoked.crl is missing or differs from the"
            " list in pki.dir; without it, etcd rejects all clients; to restore it"
            " without a restart: inv distribute"
        ],
    ),
    "leaves are being replaced": (
        "pki",
        cluster(leaf_rotation_started=NOW - timedelta(hours=1)),
        [
            "warning -: a rotation of all certificates, started at"
            f" {NOW - timedelta(hours=1):%Y-%m-%d %H:%M} UTC, is not finished; to"
            " finish it: inv rotate-certs"
        ],
    ),
    "no certificates yet": (
        "pki",
        hosts(
            pki_items=[
                FileAction("ca.pem", "make", "x"),
                FileAction("client.pem", "make", "x"),
            ]
        ),
        [],
    ),
    # backups
    "no backup": (
        "backup",
        cluster(newest_backup=None),
        [f"warning -: there is no backup in backups; {MAKE_ONE}"],
    ),
    "old backup": (
        "backup",
        cluster(newest_backup=snapshots.manifest(taken=NOW - 3 * DAY)),
        ["warning -: the newest backup in backups is 3 d old; " + MAKE_ONE],
    ),
    "unreachable store": (
        "backup",
        cluster(store_error=HostError("no route", hint="is it up?")),
        ["warning -: could not read the backup store: no route; is it up?"],
    ),
    "schedule missed": (
        "backup",
        cluster(*on_all(scheduled), newest_backup=None),
        ["warning -: there is no backup, and one is due every 6 h; " + AT_ONCE],
    ),
    "timer stopped": (
        "backup",
        cluster(*on_all(lambda name: scheduled(name, "inactive")), newest_backup=None),
        [
            f"warning {name}: its backup timer is not active; inv snapshot.schedule"
            for name in NAMES
        ]
        + ["warning -: there is no backup, and one is due every 6 h; " + AT_ONCE],
    ),
    "script of another version": (
        "backup",
        cluster(
            healthy(
                "etcd02", paths={**CURRENT, paths.BACKUP: path(mode=0o755, sha256="aa")}
            )
        ),
        [
            "note etcd02: its scheduled backup script is from a different version of"
            " etcdops; to install the current one: inv snapshot.schedule"
        ],
    ),
    "backups without notifications": (
        "backup",
        cluster(
            healthy(
                "etcd02",
                paths={**CURRENT, paths.BACKUP: path(mode=0o755, sha256=SCRIPT)},
            ),
            config=USUAL.model_copy(
                update={"notify": NotifySection(command="mail ops")}
            ),
        ),
        [
            "warning etcd02: its scheduled backups do not use the current 'notify'"
            " settings in config.yaml yet; inv snapshot.schedule"
        ],
    ),
    "a URL for notices that is missing": (
        "backup",
        cluster(
            healthy(
                "etcd02",
                paths={**CURRENT, paths.BACKUP: path(mode=0o755, sha256=SCRIPT)},
            ),
            config=USUAL.model_copy(update={"notify": NotifySection(url="env:UNSET")}),
        ),
        [
            "warning -: notify.url: the variable UNSET has no value; docs/upkeep.md#notifications"
        ],
    ),
    "host without curl or wget": (
        "backup",
        cluster(
            host(
                healthy(
                    "etcd02",
                    paths={**CURRENT, paths.BACKUP: path(mode=0o755, sha256=SCRIPT)},
                ),
                has_http_client=False,
            ),
            config=USUAL.model_copy(
                update={"notify": NotifySection(url="https://h.example/ping")}
            ),
        ),
        [
            "warning etcd02: its scheduled backups cannot call notify.url; install curl"
            " or GNU wget on that host",
            "warning etcd02: its scheduled backups do not use the current 'notify'"
            " settings in config.yaml yet; inv snapshot.schedule",
        ],
    ),
    "upkeep that failed, and stopped": (
        "upkeep",
        cluster(
            last_upkeep=UpkeepRecord(
                began=NOW - 3 * DAY,
                ended=NOW - 3 * DAY,
                exit_code=4,
                next_by=NOW - DAY,
                failed={
                    "clients": "copy the new files",
                    "drill": "error: no room; free some space",
                },
            )
        ),
        [
            (
                "warning -: the upkeep job clients needs attention: copy the new"
                " files; then inv upkeep"
            ),
            (
                "warning -: the upkeep job drill needs attention: no room; free some"
                " space; then inv upkeep"
            ),
            (
                "warning -: upkeep has not run automatically for 3 d; to repair its"
                " timer: inv upkeep.schedule"
            ),
        ],
    ),
    "the last backup is gone": (
        "backup",
        cluster(store_health=without_last_backup()),
        [
            "error -: the last backup is no longer in /mnt/nas; mount its disk; or, if"
            " the backups were moved or deleted on purpose: inv backup --new-store"
        ],
    ),
    "old data has come back": (
        "data",
        cluster(
            rollback=ClusterRollback(
                106, HighWaterMark(1, 211, "data of etcd03"), "inv restore etcd03"
            )
        ),
        [
            "error -: writes are missing because the cluster has reverted to older"
            " data, for example after a VM snapshot rollback: the cluster is at"
            " revision 106, but had previously reached 211 (data of etcd03); inv"
            " restore etcd03"
        ],
    ),
    "include_folder is not set": (
        "folder",
        cluster(stored={"a backup": None}),
        [
            "note -: the backups do not include the project directory: if it is lost"
            " along with the hosts, all settings are lost, and every client needs a"
            " new certificate; set backup.age, then inv config backup.include_folder"
            " true; or set that to false, and copy the directory yourself after each"
            " change"
        ],
    ),
    "no backup without a cluster": ("backup", hosts(newest_backup=None), []),
}


@pytest.mark.parametrize(("rule", "seen", "expected"), FOUND.values(), ids=FOUND.keys())
def test_rule_reports_exactly_the_expected_findings(
    rule: str, seen: Inspection, expected: list[str]
) -> None:
    assert said(rule, seen) == [plain(line) for line in expected]


def test_every_rule_has_a_case() -> None:
    tried = {
        rule.removeprefix("check ") for rule, _, expected in FOUND.values() if expected
    }
    assert tried | {"config"} >= {*DOCTOR_RULES, *CHECK_RULES}, (
        "add a case with a finding to FOUND"
    )


def test_every_doctor_rule_is_documented() -> None:
    page = (paths.ROOT / "docs/status.md").read_text()
    rows = page.partition("| Check | Looks for |")[2].partition("\n\n")[0]
    first_cells = "".join(row.split("|")[1] for row in rows.splitlines() if row)
    missing = [rule for rule in DOCTOR_RULES if f"`{rule}`" not in first_cells]
    assert not missing, "add the rule to the table of checks in docs/status.md"


def test_drift_from_config_yaml_is_reported() -> None:
    (line,) = said("config", wanting())
    assert line.startswith(
        "warning etcd02: differs from config.yaml: /opt/etcd/  (new), "
    )
    assert line.endswith(
        " more; inv deploy; to see all changes first: inv deploy --dry-run"
    )
    # A disabled unit is reported by the boot rule instead.
    assert said("config", wanting(unit=replace(ACTIVE, enabled="disabled"))) == [line]


def test_finding_shared_by_two_rules_is_shown_once() -> None:
    one = Finding("error", "x", "etcd01", "y")
    rules: dict[str, Rule] = {
        "first": lambda _: iter((one, one, "well")),
        "second": lambda _: iter((one, "well")),
    }
    assert [
        (result.rule, result.findings, result.summary)
        for result in apply(rules, cluster())
    ] == [
        ("first", (one,), ""),
        ("second", (), "well"),
    ]
