"""Reasons to refuse a restore."""

from collections.abc import Collection
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.settings import PkiSection
from etcdops.errors import HostError, Refused, Unreachable
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.formats.etcd.runtime import KubeadmPods
from etcdops.formats.etcd.why_down import MOUNT_POINT_HINT
from etcdops.formats.etcd_files.verify import SnapshotInfo
from etcdops.host_results import HostResults
from etcdops.output import format_size
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.keystore import Keystore
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.restore import restore_preflight
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.support.builders import cluster_state
from tests.support.builders.cluster_state import (
    NAMES,
    cut_short,
    fresh,
    member,
    serving,
    three,
    view,
)
from tests.support.builders.wal_archives import at
from tests.support.fakes.fleet import FakeFleet
from tests.support.fakes.hosts import FakeHosts
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import info
from tests.unit.tasks.members.runs import run_of


def of(version: str, cluster: str = "etcd-cluster") -> Manifest:
    return snapshots.manifest(cluster=cluster, etcd_version=version)


def reasons(
    version: str,
    manifest: Manifest | None,
    of_cluster: str = "",
    snapshot: SnapshotInfo | None = None,
) -> list[str]:
    """Return the reasons, with hints, why a ``version`` cluster refuses a snapshot."""
    reasons = restore_preflight.incompatible_snapshot(
        cluster_state.config(version), snapshot or info(), manifest, of_cluster
    )
    return [f"{reason.message} ({reason.hint})" for reason in reasons]


@pytest.mark.parametrize(
    ("taken", "wanted"),
    [
        ("3.6.16", "3.6.16"),
        ("3.6.1", "3.6.16"),
        ("3.6.16", "3.6.1"),
        ("3.5.30", "3.6.16"),
        ("3.4.23", "3.5.30"),
    ],
)
def test_snapshot_of_the_same_or_previous_minor_is_accepted(
    taken: str, wanted: str
) -> None:
    assert reasons(wanted, of(taken)) == []


@pytest.mark.parametrize(
    ("taken", "wanted", "said", "hint"),
    [
        (
            "3.7.3",
            "3.6.16",
            "etcd 3.7.3, and the older etcd 3.6.16 may not be able to read it",
            "set cluster.version to a 3.7 release",
        ),
        (
            "3.6.16",
            "3.4.23",
            "etcd 3.6.16, and the older etcd 3.4.23 may not be able to read it",
            "set cluster.version to a 3.6 release",
        ),
        (
            "3.4.23",
            "3.6.16",
            "too old: etcd 3.6.16 requires data from 3.5 or newer",
            "set cluster.version to 3.5.x",
        ),
        (
            "3.5.30",
            "3.7.3",
            "too old: etcd 3.7.3 requires data from 3.6 or newer",
            "set cluster.version to 3.6.x",
        ),
    ],
)
def test_snapshot_of_another_minor_is_refused(
    taken: str, wanted: str, said: str, hint: str
) -> None:
    (reason,) = reasons(wanted, of(taken))
    assert said in reason
    assert hint in reason


def test_snapshot_of_another_cluster_needs_its_name() -> None:
    (reason,) = reasons("3.6.16", of("3.6.16", "prod"))
    assert "the snapshot is from cluster prod, not etcd-cluster" in reason
    assert "--of-cluster=prod" in reason
    assert reasons("3.6.16", of("3.6.16", "prod"), "prod") == []
    (reason,) = reasons("3.6.16", of("3.6.16"), "prod")
    assert "from cluster etcd-cluster, not prod" in reason
    assert len(reasons("3.4.23", of("3.6.16", "prod"))) == 2  # all are reported


@pytest.mark.parametrize(
    ("name", "agreed"),
    [("3.4.23", "3.4"), ("3.5.30", "3.5"), ("3.6.16", "3.6"), ("3.7.3", "3.7")],
)
def test_version_without_a_manifest_is_read_from_the_database(
    name: str, agreed: str
) -> None:
    assert restore_preflight.etcd_version(info(name), None).startswith(agreed)
    assert reasons(name, None, snapshot=info(name)) == []
    if name != "3.4.23":
        (reason,) = reasons("3.4.23", None, snapshot=info(name))
        assert f"the snapshot is from etcd {agreed}" in reason


def test_snapshot_of_an_unknown_release_needs_a_newer_etcdops() -> None:
    """config.yaml does not accept that release, so changing it would not help."""
    newer = replace(info(), storage_version="3.99.0")
    (reason,) = restore_preflight.incompatible_snapshot(
        cluster_state.config(), newer, None, ""
    )
    assert (reason.kind, reason.hint) == ("snapshot-too-new", "update etcdops")
    assert "3.99" in reason.message


def test_snapshot_of_an_unknown_version_is_accepted() -> None:
    silent = replace(info(), storage_version="", cluster_version="")
    assert reasons("3.4.23", None, snapshot=silent) == []


@pytest.mark.parametrize(
    ("size", "settings", "enough"),
    [
        (2 << 30, {}, "3221225472"),  # the default quota is 2 GiB
        (2 << 30, {"quota-backend-bytes": 0}, "3221225472"),
        (5 << 30, {"quota-backend-bytes": "4294967296"}, "7516192768"),
    ],
)
def test_snapshot_that_exceeds_the_quota_is_refused(
    size: int, settings: dict[str, object], enough: str
) -> None:
    """The members would start, but reject the first write."""
    config = cluster_state.config(settings=settings)
    large = replace(info(), size=size)
    (reason,) = restore_preflight.incompatible_snapshot(config, large, None, "")
    assert (
        f"the data takes up {format_size(size)}, so with a quota of " in reason.message
    )
    assert (
        reason.hint
        == "set quota-backend-bytes under cluster.settings in config.yaml, for example"
        f" to {enough}"
    )


@pytest.mark.parametrize(
    ("size", "quota"),
    [
        ((2 << 30) - 1, 0),
        (3 << 30, 4 << 30),
        (9 << 30, -1),
        (9 << 30, "what etcd refuses itself"),
    ],
)
def test_snapshot_within_the_quota_is_accepted(size: int, quota: object) -> None:
    config = cluster_state.config(settings={"quota-backend-bytes": quota})
    assert (
        list(
            restore_preflight.incompatible_snapshot(
                config, replace(info(), size=size), None, ""
            )
        )
        == []
    )


def test_data_directory_that_is_a_mount_point_is_refused() -> None:
    facts = three(cut_short, cut_short("etcd02", mounted=True))
    reasons = restore_preflight.data_cannot_be_replaced(
        run_of(*NAMES), OldCluster(facts)
    )
    assert [str(reason) for reason in reasons] == [
        "etcd02: /var/lib/etcd/default.etcd is a mount point and cannot be renamed"
    ]
    assert reasons[0].hint == MOUNT_POINT_HINT


AWAY = Unreachable("no answer")
NOW = datetime.now(UTC)
OTHER_CA = CA.create("Other", "ecdsa-p256", timedelta(days=9), NOW)


def run_in(
    directory: Path,
    running: Collection[str] = (),
    open_ports: Collection[tuple[str, int]] = (),
    **cluster: Any,
) -> Run:
    """Return a run with ``directory`` as pki.dir.

    ``running`` lists the "HOST URL QUERY" combinations for which etcdctl succeeds.
    """

    def host(name: str) -> SimpleNamespace:
        def etcdctl(script: str, query: str, *urls: str, check: bool) -> CommandResult:
            found = [url for url in urls if f"{name} {url} {query}" in running]
            rows = [f"responds\t{url}\tyes" for url in found]
            for port in open_ports:
                rows.append("reach\t{}\t{}\t0\t".format(*port))
            return CommandResult(0, "\n".join(rows), "", 0.0)

        return SimpleNamespace(run_with_credentials=etcdctl)

    run = run_of()
    run.config = cluster_state.config(**cluster)
    run.keystore = Keystore(directory, PkiSection())
    run._fleet = FakeFleet(host)
    return run


def kinds(
    run: Run,
    *hosts: HostFacts,
    snapshot: SnapshotInfo | None = None,
    manifest: Manifest | None = None,
    of_cluster: str = "",
) -> set[str]:
    """Return the kinds of refusal for a restore onto serving members and ``hosts``."""
    old = OldCluster(three(serving, *hosts))
    source = SimpleNamespace(info=snapshot or info(), manifest=manifest)
    try:
        restore_preflight.check(run, old, source, of_cluster)
    except Refused as refusal:
        return {reason.kind for reason in refusal.reasons}
    return set()


def listing(*members: ClusterMember) -> list[HostFacts]:
    """Return the facts of three serving members that have this member list."""
    return [serving(name, view=view(name, members=members)) for name in NAMES]


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ({"manifest": of("3.6.16")}, set()),
        ({"manifest": of("3.7.3")}, {"snapshot-too-new"}),
        ({"manifest": of("3.4.23")}, {"snapshot-too-old"}),
        ({"manifest": of("3.6.16", "prod")}, {"snapshot-of-other-cluster"}),
        ({"manifest": of("3.6.16", "prod"), "of_cluster": "prod"}, set()),
    ],
)
def test_check_refuses_an_incompatible_snapshot(tmp_path, source, expected) -> None:
    assert kinds(run_in(tmp_path), **source) == expected


@pytest.mark.parametrize(
    ("hosts", "kind"),
    [
        ([serving("etcd02", mounted=True)], "data-not-replaceable"),
        (
            [
                serving(
                    "etcd01",
                    ca_files={paths.CLIENT_CA: OTHER_CA.certificate_pem.decode()},
                )
            ],
            "pki-of-other-cluster",
        ),
        (
            listing(member("etcd03", id=9, peer_urls=("https://192.0.2.99:2380",))),
            "other-address",
        ),
        (listing(member("etcd04")), "not-in-config"),
    ],
)
def test_check_refuses_unsuitable_hosts(tmp_path, hosts, kind) -> None:
    run = run_in(tmp_path, ["etcd01 https://192.0.2.14:2379 status"])
    assert kinds(run, *hosts) == {kind}


@pytest.mark.parametrize(
    ("tls", "user", "is_enabled", "is_refused"),
    [
        (False, None, True, True),
        (False, None, False, False),
        (False, "root", True, False),
        (True, None, True, False),
    ],
)
def test_snapshot_with_authentication_requires_tls_or_a_user(
    tls: bool, user: str | None, is_enabled: bool, is_refused: bool
) -> None:
    config = cluster_state.config(tls=tls)
    auth = config.auth.model_copy(update={"user": user})
    snapshot = replace(info(), auth_enabled=is_enabled)
    refusals = restore_preflight.incompatible_snapshot(
        config.model_copy(update={"auth": auth}), snapshot, None, ""
    )
    assert [refusal.kind for refusal in refusals] == ["password-needed"] * is_refused


@pytest.mark.parametrize(
    ("running", "count"),
    [
        (["etcd01 http://c health"], 0),
        (["etcd03 http://c health"], 1),  # etcd02 may be cut off
        (["etcd02 http://a,http://b health"], 1),
        (["etcd02 http://a,http://b health", "etcd02 http://c health"], 2),
        (["etcd02 http://c health", "etcd03 http://c health"], 1),
    ],
)
def test_unlisted_members_are_probed_from_the_hosts_with_data(
    tmp_path: Path, running: list[str], count: int
) -> None:
    _, *with_data = listing(
        member("etcd04", client_urls=("http://a", "http://b")),
        member("etcd05", client_urls=("http://c",)),
    )
    refusals = restore_preflight.running_members_not_in_config(
        run_in(tmp_path, running), three(fresh, *with_data), "health"
    )
    assert len(refusals) == count


@pytest.mark.linux
@pytest.mark.parametrize(
    ("response", "is_refused"),
    [
        ("exit 0", True),
        ("echo 'is unhealthy: Active Alarm(s): NOSPACE' >&2; exit 1", True),
        ("echo 'is unhealthy: context deadline exceeded' >&2; exit 1", False),
    ],
)
def test_unreachable_member_is_refused_only_if_it_has_a_quorum(
    fake_hosts: FakeHosts, response: str, is_refused: bool
) -> None:
    fake_hosts["etcd03"].program("bash", "exit 1")  # every port is closed
    fake_hosts["etcd03"].program(
        "etcdctl",
        f"case $* in *=https://{cluster_state.address('etcd01')}:2379*health) {response} ;;"
        " *) exit 1 ;; esac",
    )
    facts = HostResults({"etcd01": AWAY, "etcd02": AWAY, "etcd03": cut_short("etcd03")})
    refusals = restore_preflight.serving_without_ssh(fake_hosts.run(), facts)
    assert [refusal.host for refusal in refusals] == ["etcd01"] * is_refused


@pytest.mark.linux
def test_host_reports_the_peer_ports_that_accept_connections(fake_hosts: FakeHosts):
    fake_hosts["etcd03"].program("etcdctl", "exit 1")
    # This bash stands in for the connection. Its last argument is the port.
    fake_hosts["etcd03"].program("bash", "case $4 in *80) ;; *) exit 1 ;; esac")
    facts = HostResults({"etcd01": AWAY, "etcd02": AWAY, "etcd03": cut_short("etcd03")})
    refusals = restore_preflight.serving_without_ssh(fake_hosts.run(), facts)
    assert [refusal.host for refusal in refusals] == ["etcd01", "etcd02"]


@pytest.mark.parametrize(("tls", "scheme"), [(True, "https"), (False, "http")])
def test_serving_and_shielded_members_are_refused_together(tmp_path, tls, scheme):
    shielded = ["etcd01", "etcd04", "etcd05"]
    run = run_in(
        tmp_path,
        [f"etcd03 {cluster_state.client_url('etcd02', scheme)} health"],
        [(cluster_state.address(name), paths.PEER_PORT) for name in shielded],
        members=(*NAMES, "etcd04", "etcd05"),
        tls=tls,
    )
    facts = dict.fromkeys(run.names, AWAY) | {"etcd03": cut_short("etcd03")}
    refusals = restore_preflight.serving_without_ssh(run, HostResults(facts))
    assert [refusal.host for refusal in refusals] == ["etcd02", *shielded]
    assert {refusal.kind for refusal in refusals} == {"lost-member-serves"}


def test_failed_probe_on_one_host_does_not_hide_what_another_found(tmp_path) -> None:
    run = run_in(tmp_path, [f"etcd03 {cluster_state.client_url('etcd02')} health"])

    def fail(*_: object, check: bool) -> CommandResult:
        if check:
            raise HostError("Input/output error")
        return CommandResult(1, "", "Input/output error", 0.0)

    hosts = {
        "etcd01": SimpleNamespace(run_with_credentials=fail),
        "etcd03": run.fleet["etcd03"],
    }
    run._fleet = FakeFleet(hosts.get)
    facts = HostResults({**three(cut_short), "etcd02": AWAY})
    (refusal,) = restore_preflight.serving_without_ssh(run, facts)
    assert refusal.host == "etcd02"


@pytest.mark.parametrize(("host", "count"), [("etcd02", 0), ("etcd04", 1)])
def test_former_member_at_the_address_of_a_current_one_is_not_running(
    tmp_path: Path, host: str, count: int
) -> None:
    former = replace(member(host), id=9, name="former")
    peer_port = cluster_state.address(host), cluster_state.layout(host).peer_port
    refusals = restore_preflight.running_members_not_in_config(
        run_in(tmp_path, open_ports=[peer_port]),
        three(serving, *listing(former)),
        "status",
    )
    assert len(refusals) == count


@pytest.mark.parametrize("is_in_config", [True, False])
@pytest.mark.parametrize(
    ("running", "ports", "responding", "refused"),
    [
        (["etcd01", "etcd02"], ["peer_port"], [], ["etcd01", "etcd02"]),
        (["etcd02"], ["peer_port"], [], []),
        # These reject the query, as they would for an expired certificate.
        (["etcd01", "etcd02"], ["client_port", "peer_port"], [], ["etcd01", "etcd02"]),
        (["etcd02"], ["client_port", "peer_port"], [], []),
        # One can be queried, and has not reported a quorum.
        (["etcd01", "etcd02"], ["client_port", "peer_port"], ["etcd02"], []),
    ],
)
def test_quorum_that_cannot_be_queried_is_refused(
    tmp_path: Path, running, ports, responding, refused, is_in_config: bool
) -> None:
    open_ports = [
        (cluster_state.address(name), getattr(cluster_state.layout(name), port))
        for name in running
        for port in ports
    ]
    answers = [f"etcd03 {cluster_state.client_url(name)} status" for name in responding]
    run = run_in(tmp_path, answers, open_ports)
    facts = HostResults({"etcd03": serving("etcd03")})
    if is_in_config:
        facts = HostResults({"etcd01": AWAY, "etcd02": AWAY, **facts})
    else:
        run.config = cluster_state.config(members=["etcd03"])
    refusals = restore_preflight.serving_without_ssh(run, facts)
    assert [refusal.host for refusal in refusals] == refused
    # A restore is refused even for a single member that would keep running.
    unlisted = restore_preflight.running_members_not_in_config(run, facts, "status")
    found = running if ports == ["peer_port"] else responding or refused
    assert len(unlisted) == (0 if is_in_config else len(found))


@pytest.mark.parametrize(
    ("cluster", "peer", "certified", "is_refused"),
    [
        ("prod", "192.0.2.99", "192.0.2.99", True),
        ("prod", "192.0.2.99", "192.0.2.11", False),
        ("prod", "192.0.2.11", "192.0.2.11", False),  # the cluster was renamed
        ("etcd-cluster", "192.0.2.99", "192.0.2.99", False),  # it has new hosts
    ],
)
def test_copy_of_a_cluster_must_not_use_the_original_keys(
    tmp_path: Path, cluster: str, peer: str, certified: str, is_refused: bool
) -> None:
    request = LeafRequest("peer", "old", (certified,))
    pair = OTHER_CA.issue(request, "ecdsa-p256", timedelta(days=1), NOW)
    for name, pem in {"damaged": b"x", "old": pair.certificate_pem}.items():
        (tmp_path / "members" / name).mkdir(parents=True)
        (tmp_path / "members" / name / "peer.pem").write_bytes(pem)
    manifest = snapshots.manifest(cluster=cluster, members=at(peer))
    found = kinds(run_in(tmp_path), manifest=manifest, of_cluster=cluster)
    assert found == ({"pki-of-other-cluster"} if is_refused else set())
    without_tls = run_in(tmp_path, tls=False)
    assert not list(restore_preflight.keys_of_other_cluster(without_tls, manifest))


OTHER_ETCD = {"other_data": ("/srv/kv",), "other_units": (paths.SERVICE,)}
LISTENING = {"listen-client-urls": cluster_state.client_url("etcd03")}
NEXT_START = RestartState(running=EffectiveSettings(LISTENING))
PODS = KubeadmPods(manager="kubeadm", data_dir=paths.STATE_DIR)
REPLACED = "etcd02: this replaces another etcd installation"
NEEDS_TLS = "etcd02: this locks out the old installation's clients, which use plain"
NOT_READ = "etcd02: the etcd data in /srv/kv was not read"
RESTRICTED = "the change of tls-min-version locks out"
DRIFTED = f"etcd03: {paths.BACKUP_TIMER} was changed by hand"
STOPPED = "etcd03: systemd stops patroni.service"
EDITED_TIMER = {paths.BACKUP_TIMER: cluster_state.path(is_ours=False)}


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        ([], []),
        (
            [fresh("etcd02", **OTHER_ETCD), serving("etcd03", next_start=NEXT_START)],
            [REPLACED, NEEDS_TLS, NOT_READ, RESTRICTED],
        ),
        # A static pod keeps its own settings.
        ([serving("etcd03", next_start=NEXT_START, runtime=PODS)], []),
        ([serving("etcd03", paths=EDITED_TIMER)], [DRIFTED]),
        ([serving("etcd03", dependents={"patroni.service": "running"})], [STOPPED]),
    ],
)
def test_restore_warns_of_what_it_replaces_stops_and_locks_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hosts, expected: list[str]
) -> None:
    run = run_in(tmp_path, settings={"tls-min-version": "TLS1.3"})
    warnings: list[str] = []
    monkeypatch.setattr(run.ui, "warn", warnings.append)
    for host in hosts:
        run.dependents.observe(host)
    restore_preflight.warn_of_new_settings(run, OldCluster(three(fresh, *hosts)))
    for warning, start in zip(warnings, expected, strict=True):
        assert warning.startswith(start)
