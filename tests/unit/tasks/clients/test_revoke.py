"""client.revoke: what is revoked, which members restart, and when it is refused."""

import hashlib
from collections.abc import Collection, Sequence
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, Refused, Unhealthy, UsageError
from etcdops.pki import revocation
from etcdops.pki.keystore import Keystore
from etcdops.remote.cluster import (
    handshake,
    host_changes,
    revoked_connections,
    tls_checks,
)
from etcdops.remote.hosts import backup_units, revision_times
from etcdops.remote.hosts.resources import Change, DaemonReload, File, Resource
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.runs.client_impact import ClientImpact, Revoked
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.tasks.clients import certificate, revoke, users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access
from etcdops.tasks.deploy import deploy, phases
from etcdops.tasks.deploy.plan import DeployPlan
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    fresh,
    path,
    serving,
    three,
)
from tests.support.builders.keystore import make_ca
from tests.support.builders.runs import build_run
from tests.support.fakes.task_steps import given_run, two_members

NOW = datetime.now(UTC)
SHOP = Application(name="shop", prefix="/shop/")
UNSENT = {"etcd02": "client-crl-file", "etcd03": "client-crl-file"}


def planned(
    directory: Path,
    monkeypatch: pytest.MonkeyPatch,
    restarts: dict[str, str],
    *,
    certified: bool = True,
    listed: bool = False,
    using: Collection[str] = (),
    name: str = "shop",
    missing: Sequence[Resource] = (),
    stopped: Collection[str] = (),
) -> list[str]:
    """Return the names of the members that a dry run would restart.

    ``restarts`` is what ``inv deploy`` would restart, and ``listed`` is whether shop is
    already revoked. ``using`` names the members that use a revocation list, ``missing``
    the resources that are missing from the hosts, and ``stopped`` the members that are
    not running.
    """
    settings, lines, announced = config(), [], []
    store = Keystore(directory, settings.pki)
    make_ca(store, NOW)
    if certified:
        certificate.issue(store, SHOP, NOW)
    (directory / "clients/shop").mkdir(parents=True, exist_ok=True)
    (directory / "clients/shop/application.json").write_text(SHOP.model_dump_json())
    if listed:
        (directory / "revoked.crl").write_bytes(
            revocation.build_crl(
                revocation.serials_in(directory / "clients/shop") | {1}, NOW
            )
        )
    facts = three(
        lambda member: fresh(member, conf=CLIENT_CRL if member in using else {})
    )
    changes = {
        member: [Change(resource, "missing") for resource in missing]
        for member in NAMES
    }
    start = dict.fromkeys(stopped, "start")
    monkeypatch.setattr(
        users_and_roles, "read", lambda run, names: ("etcd01", Access())
    )
    monkeypatch.setattr(tls_checks, "hosts_without_forwarding", lambda run: [])
    monkeypatch.setattr(phases, "inspect_and_check", lambda run: {})
    monkeypatch.setattr(
        revoke,
        "plan_deploy",
        lambda *known: DeployPlan(facts, "", [], changes, {}, start, restarts),
    )

    run = build_run(
        config=settings,
        keystore=store,
        dry_run=True,
        record_plan=lambda planned, document: lines.extend(planned),
        announce=lambda *effects: announced.extend(effects),
        confirm=pytest.fail,
    )
    revoke.revoke(run, name)
    restarted = [line.split()[0] for line in lines if "systemctl restart" in line]
    assert announced.count(ClientImpact.RESTARTS) == bool(restarted)
    revoked = [effect.name for effect in announced if isinstance(effect, Revoked)]
    assert revoked == ([] if name == "prometheus" else [name])
    return restarted


@pytest.mark.parametrize(
    ("using", "restarted"),
    [(NAMES, []), (["etcd02"], ["etcd01", "etcd03"]), ([], [*NAMES])],
)
def test_only_members_without_a_revocation_list_restart(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    using: Collection[str],
    restarted: list[str],
) -> None:
    assert planned(tmp_path, monkeypatch, {}, using=using) == restarted


def test_prometheus_can_be_revoked_like_an_application(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This requires that `inv monitoring` has recorded its certificate."""
    with pytest.raises(UsageError, match="no application named 'prometheus'") as error:
        planned(tmp_path, monkeypatch, {}, name="prometheus")
    assert "`inv rotate-ca`" in error.value.hint
    revocation.record_serials(tmp_path / "clients/prometheus", [5])
    assert planned(tmp_path, monkeypatch, {}, name="prometheus") == [*NAMES]


def test_resumed_run_restarts_only_the_remaining_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert planned(
        tmp_path, monkeypatch, UNSENT, listed=True, using=["etcd01"]
    ) == list(UNSENT)


def test_without_a_certificate_the_hosts_are_compared_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(Refused) as caught:
        planned(tmp_path, monkeypatch, UNSENT, certified=False)
    assert "the hosts differ from config.yaml" in str(caught.value.reasons[0])


def test_revoke_is_refused_while_a_member_is_stopped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That holds only if members must restart to use the list."""
    with pytest.raises(Refused) as caught:
        planned(tmp_path, monkeypatch, {}, stopped=["etcd02"])
    (reason,) = caught.value.reasons
    assert (str(reason), reason.hint) == (
        "etcd02: etcd is not running, or is still starting",
        "`inv start`",
    )
    assert planned(tmp_path, monkeypatch, {}, using=NAMES, stopped=["etcd02"]) == []


def test_missing_revision_time_units_do_not_block_a_revocation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Revoking access must not have to wait for a deploy after an etcdops update.

    The operator has to review any other changes first.
    """
    times = [
        *revision_times.resources(config()),
        backup_units.program(),
        DaemonReload(),
    ]
    assert planned(tmp_path, monkeypatch, {}, missing=times) == [*NAMES]
    edited = [File("/etc/etcd/ssl/ca.pem", b"")]
    with pytest.raises(Refused):
        planned(tmp_path, monkeypatch, {}, missing=edited)
    # If the members already use a list, nothing else is sent.
    assert planned(tmp_path, monkeypatch, {}, using=NAMES, missing=edited) == []


BOTH_CRLS = {"ETCD_CLIENT_CRL_FILE": "x", "ETCD_PEER_CRL_FILE": "x"}
CLIENT_CRL = {"ETCD_CLIENT_CRL_FILE": "x"}


class Cluster:
    """A fake cluster in which shop has a user, a role and the serial numbers 1 and 2.

    Attributes:
        accepted: The directories whose client certificates the members accept.
        log: The questions and changes, in order.
        tested: The members whose ports were tested.
        closing: The options with which the closing of connections was planned.
    """

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.pki, self.shop = directory, directory / "clients/shop"
        self.run = run = Run(directory / "config.yaml", yes=True)
        run.config = config()
        run.keystore = Keystore(directory, run.config.pki)
        make_ca(run.keystore, NOW)
        revocation.record_serials(self.shop, [1, 2])
        (self.shop / "application.json").write_text(SHOP.model_dump_json())
        (self.shop / "client-key.pem").touch()
        self.facts = three(lambda name: serving(name, conf=BOTH_CRLS))
        self.plan = DeployPlan(self.facts, "", [], {}, {}, {}, {})
        self.access = Access(users={"shop": [], "web": []}, roles={"shop": []})
        self.accepted = {directory}
        self.no_forwarding: list[Refused] = []
        self.log: list[object] = []
        self.effects: list[object] = []
        self.tested: Sequence[str] = ()
        self.closing: dict[str, Any] = {}
        run.confirm = lambda question: self.log.append("confirm")
        run.announce = lambda *effects: self.effects.extend(effects)
        for module, name, fake in (
            (users_and_roles, "read", self.read_access),
            (users_and_roles, "change", self.change_access),
            (phases, "inspect_and_check", lambda: self.facts),
            (revoke, "plan_deploy", lambda facts: replace(self.plan, facts=facts)),
            (deploy, "deploy", self.deploy),
            (host_changes, "push", lambda changes: self.deploy()),
            (revoked_connections, "plan", self.plan_closing),
            (tls_checks, "hosts_without_forwarding", lambda: self.no_forwarding),
            (tls_checks, "wait_until_correct", self.check_members),
        ):
            monkeypatch.setattr(module, name, given_run(run, fake))
        monkeypatch.setattr(handshake, "check_access", self.check_access)

    def read_access(self, names: Sequence[str]) -> tuple[str, Access]:
        users = {name: [] for name in names if name in self.access.users}
        others = frozenset(self.access.users).difference(users)
        return "etcd02", replace(self.access, users=users, other_users=others)

    def change_access(self, member: str, commands: Sequence[Any], _: str) -> None:
        self.log += [" ".join([member, *command]) for command in commands]

    def deploy(self) -> None:
        self.log.append(revocation.read(self.pki))

    def plan_closing(self, facts: Any, **options: Any) -> revoked_connections.Closing:
        self.closing = options
        return revoked_connections.Closing(self.run, {})

    def check_members(self, find_errors: Any, *names: str) -> None:
        self.tested = names
        member = self.run.config.members[0]
        if errors := [*find_errors(SimpleNamespace(name=member.name, member=member))]:
            raise Unhealthy(str(errors))

    def check_access(self, host: Any, at: object, pair: Path) -> SimpleNamespace:
        assert (at, pair.name) == (host.member.client_endpoint, "client")
        return SimpleNamespace(refusal="" if pair.parent in self.accepted else "no")

    def refusals(self) -> list[str]:
        """Try to revoke shop, and return the refusal kinds."""
        with pytest.raises(Refused) as caught:
            revoke.revoke(self.run, "shop")
        assert not self.log
        return [reason.kind for reason in caught.value.reasons or [caught.value]]


@pytest.fixture
def fake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    return Cluster(tmp_path, monkeypatch)


@pytest.mark.parametrize("listed", [[], [1, 2]], ids=["first run", "resumed"])
def test_revoke_deletes_the_user_sends_the_crl_and_sets_the_files_aside(
    fake: Cluster, listed: list[int]
) -> None:
    revocation.add(fake.pki, listed, fake.run.now(), for_members=False)
    revoke.revoke(fake.run, "shop")
    assert fake.log == [
        "confirm",
        "etcd02 user delete shop",
        "etcd02 role delete shop",
        {1, 2},
    ]
    assert fake.effects == [Revoked("shop", "/shop/")]
    assert not fake.shop.exists()
    assert any(fake.pki.glob("revoked/shop-*/client-key.pem"))


def test_revoke_covers_other_copies_but_spares_certificates_in_use(
    fake: Cluster,
) -> None:
    fake.access = Access()
    fake.run.sync.issued = {1: "shop", 3: "shop", 4: "shop-eu", 5: "shop"}
    revocation.record_serials(fake.pki / "members/etcd01", [2, 5])
    revoke.revoke(fake.run, "shop")
    assert fake.log == ["confirm", {1, 3}]


@pytest.mark.parametrize("is_shared", [True, False])
def test_peer_port_needs_the_crl_only_if_it_trusts_the_client_ca(
    fake: Cluster, is_shared: bool
) -> None:
    fake.facts = three(fake.facts.get, serving("etcd02", conf=CLIENT_CRL))
    for file in fake.pki.glob("peer-ca*") if is_shared else ():
        file.unlink()
    revoke.revoke(fake.run, "shop")
    assert (ClientImpact.RESTARTS in fake.effects) is is_shared
    crl = (fake.pki / "revoked.crl").read_bytes()
    assert revocation.is_for_members(crl) is is_shared
    assert fake.log[-1] == {1, 2}
    assert fake.closing == {
        "revokes": True,
        "restarting": {"etcd02": "revocation list"} if is_shared else {},
        "for_members": is_shared,
    }


@pytest.mark.parametrize(
    ("accepted", "has_key", "is_done"),
    [
        ([".", "clients/shop"], True, False),
        ([".", "clients/shop"], False, True),
        ([], True, False),
        ([], False, False),
    ],
    ids=["still accepted", "cannot be tested", "all rejected", "operator rejected"],
)
def test_files_stay_until_the_revocation_is_verified(
    fake: Cluster, accepted: list[str], has_key: bool, is_done: bool
) -> None:
    fake.accepted = {fake.pki / name for name in accepted}
    if not has_key:
        (fake.shop / "client-key.pem").unlink()
    with nullcontext() if is_done else pytest.raises(Unhealthy):
        revoke.revoke(fake.run, "shop")
    assert fake.shop.exists() is not is_done


@pytest.mark.parametrize(
    ("plan", "kind"),
    [
        ({"restart": {"etcd01": "quota"}}, "other-changes"),
        ({"certificates": ["renew client.pem"]}, "other-changes"),
        ({"start": {"etcd01": "start"}}, "member-down"),
    ],
)
def test_partly_listed_application_does_not_count_as_resumed(
    fake: Cluster, plan: dict[str, Any], kind: str
) -> None:
    revocation.add(fake.pki, {1}, NOW, for_members=False)
    fake.facts = three(serving)
    fake.plan = replace(fake.plan, **plan)
    assert fake.refusals() == [kind]


def test_resumed_revoke_keeps_the_restarts_of_the_interrupted_deploy(
    fake: Cluster,
) -> None:
    revocation.add(fake.pki, {1, 2}, NOW, for_members=False)
    fake.facts = three(fake.facts.get, serving("etcd03"))
    fake.plan = replace(fake.plan, restart={"etcd02": "client-crl-file"})
    fake.run.record_plan, fake.run.confirm = Mock(), Mock()
    revoke.revoke(fake.run, "shop")
    assert fake.run.record_plan.call_args.args[0][-3:] == [
        "etcd02  systemctl restart etcd  (client-crl-file)",
        "etcd03  systemctl restart etcd  (revocation list)",
        "here  move pki/clients/shop to pki/revoked",
    ]
    (question,) = fake.run.confirm.call_args.args
    assert "shop" in question and "etcd02, etcd03" in question


@pytest.mark.parametrize(
    ("issued", "conf", "notes"),
    [({}, BOTH_CRLS, []), (None, {}, ["inv rotate-ca"])],
)
def test_result_names_the_access_that_may_remain(
    fake: Cluster, issued: dict | None, conf: dict[str, str], notes: list[str]
) -> None:
    fake.run.sync.issued, fake.run.ui = issued, Mock()
    fake.facts = three(lambda name: serving(name, conf=conf))
    revoke.revoke(fake.run, "shop")
    result, *others = (call.args[0] for call in fake.run.ui.result.call_args_list)
    assert ", ".join(NAMES) in result
    assert [text.split("`")[-2] for text in others] == notes


def test_revoke_is_refused_with_a_custom_crl(fake: Cluster) -> None:
    fake.run.config = config(settings={"client-crl-file": "/my.crl"})
    assert fake.refusals() == ["own-revocation-list"]


def test_revoke_is_refused_if_the_ports_cannot_be_tested(fake: Cluster) -> None:
    fake.no_forwarding = [Refused("untestable", kind="no-forwarding")]
    assert fake.refusals() == ["no-forwarding"]


def test_revoke_is_refused_only_if_the_deploy_cannot_make_a_restart_safe(
    fake: Cluster,
) -> None:
    fake.facts = three(
        serving, serving("etcd01", next_start=RestartState(is_masked=True))
    )
    assert fake.refusals() == ["would-not-start"]
    repairable = RestartState(kind="own", missing=("/etc/etcd/etcd.conf",))
    fake.facts = three(serving, serving("etcd01", next_start=repairable))
    revoke.revoke(fake.run, "shop")


def test_dry_run_refuses_to_restart_one_of_two_members(fake: Cluster) -> None:
    fake.run.config = config(members=NAMES[:2])
    fake.run.dry_run = True
    fake.facts = two_members(serving)
    assert fake.refusals() == ["would-lose-quorum"]


@pytest.mark.parametrize(
    ("name", "is_reachable", "error"),
    [
        ("web", True, "etcd has a user web"),
        ("web", False, "no application named"),
        ("typo", True, "no application named"),
    ],
)
def test_name_without_files_is_not_revoked(
    fake: Cluster,
    monkeypatch: pytest.MonkeyPatch,
    name: str,
    is_reachable: bool,
    error: str,
) -> None:
    if not is_reachable:
        failures = [HostError("down"), HostsFailed([])]
        monkeypatch.setattr(users_and_roles, "read", Mock(side_effect=failures))
    for _ in range(2):
        with pytest.raises(UsageError, match=error):
            revoke.revoke(fake.run, name)
    assert not fake.log


@pytest.mark.parametrize(
    ("listed", "in_use", "revokes"),
    [([9], [], True), ([1, 2], [], False), ([9], [1, 2], False)],
    ids=["first run", "resumed", "nothing to revoke"],
)
def test_host_with_the_current_crl_is_affected_only_if_the_crl_grows(
    fake: Cluster, listed: list[int], in_use: list[int], revokes: bool
) -> None:
    revocation.add(fake.pki, listed, NOW, for_members=False)
    revocation.record_serials(fake.pki / "members/etcd01", in_use)
    digest = hashlib.sha256((fake.pki / "revoked.crl").read_bytes()).hexdigest()
    files = {paths.SSL_DIR: path("directory"), paths.REVOKED: path(sha256=digest)}
    fake.facts = three(fake.facts.get, serving("etcd02", conf=BOTH_CRLS, paths=files))
    fake.run.dry_run, fake.run.record_plan = True, Mock()
    revoke.revoke(fake.run, "shop")
    lines = fake.run.record_plan.call_args.args[0]
    assert (f"etcd02  {paths.REVOKED}" in lines) is revokes
    assert fake.closing["revokes"] is revokes


def test_stopped_member_is_not_tested(fake: Cluster) -> None:
    fake.plan = replace(fake.plan, start={"etcd02": "start"})
    revoke.revoke(fake.run, "shop")
    assert fake.tested == ("etcd01", "etcd03")


def test_open_connections_fail_the_run_after_the_revocation_is_complete(
    fake: Cluster,
) -> None:
    error = revoked_connections.ConnectionsStayOpen("etcd02 was not restarted")
    closing = Step(["etcd02  close connections"], Mock(side_effect=error))
    fake.run.ui = Mock()
    with pytest.raises(revoked_connections.ConnectionsStayOpen):
        revoke._enforcement_step(fake.run, "shop", [closing], NAMES).do()
    assert not fake.shop.exists()
    assert "no longer has access" not in str(fake.run.ui.result.mock_calls)
