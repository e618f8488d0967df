"""rotate-ca: how the progress of a rotation is determined, and when it continues."""

import hashlib
import itertools
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.errors import (
    HostError,
    HostsFailed,
    NoForwarding,
    OpsError,
    Reason,
    Refused,
    Unreachable,
)
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.host_results import HostResults
from etcdops.pki import revocation
from etcdops.pki.ca import CA, CertPair, LeafRequest
from etcdops.pki.ca_rollover import STAGES, RolloverStage
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA, RESTART_APPLICATION
from etcdops.pki.keystore import Keystore, MemberPki
from etcdops.pki.layout import CaFiles
from etcdops.remote.cluster import compare_data, health_gate, host_changes, tls_checks
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.hosts.desired import DesiredHost, distribute
from etcdops.remote.hosts.facts import (
    CA_VARIABLES,
    Facts,
    HostFacts,
    fingerprints,
    read_facts,
)
from etcdops.remote.hosts.resources import Directory, File, Symlink
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import plan_lines, run_steps
from etcdops.tasks.certificates import rotate_ca
from etcdops.tasks.certificates.rotate_ca import CaRotation, Rotation, find_pending
from tests.support.builders.cluster_state import (
    NAMES,
    TOKEN,
    config,
    fresh,
    hanging,
    member,
    path,
    serving,
    silent,
    three,
    view,
)
from tests.support.builders.keystore import NOW, YEAR, make_ca, make_leaves
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import FakeFleet, PresetFleet
from tests.support.fakes.task_steps import given_run, two_members


def pem(*names: str) -> bytes:
    """Return a CA bundle with placeholder content."""
    return "".join(
        f"-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----\n"
        for name in names
    ).encode()


def pki(*cas: str, leaves: str = "old") -> MemberPki:
    """Return a member's files in pki.dir, with these CAs and leaf certificates."""
    pairs = {
        role: CertPair(f"{leaves} {role}\n".encode(), b"key")
        for role in ("server", "peer", "client")
    }
    bundles = [pem(*(f"{ca} {role}" for ca in cas)) for role in ("client", "peer")]
    return MemberPki(*bundles, pairs["server"], pairs["peer"], client=pairs["client"])


def host(files: MemberPki, loaded: MemberPki | None = None, **known: Any) -> HostFacts:
    """Return the facts of a host that has these ``files``.

    Its member has loaded the CAs of ``loaded``, which defaults to ``files``.
    """
    facts = serving("etcd01")
    on_disk = {}
    for resource in distribute(
        DesiredHost(config(), config().members[0], facts, TOKEN, files)
    ):
        match resource:
            case Directory(where, mode, owner):
                on_disk[where] = path("directory", mode, owner)
            case Symlink(where, target):
                on_disk[where] = path("link", target=target)
            case File(where, content, mode, owner):
                on_disk[where] = path(
                    "file",
                    mode,
                    owner,
                    sha256=hashlib.sha256(content or b"").hexdigest(),
                )
    cas = loaded or files
    bundles = {paths.CLIENT_CA: cas.client_ca, paths.PEER_CA: cas.peer_ca}
    running = {
        CA_VARIABLES[where]: ",".join(fingerprints((pem or b"").decode()))
        for where, pem in bundles.items()
    }
    return serving(
        **{
            "name": "etcd01",
            "paths": on_disk,
            "running": {**facts.running, **running},
            **known,
        }
    )


OLD, BOTH, NEW = pki("old"), pki("old", "new"), pki("new", leaves="new")
ISSUED = pki("old", "new", leaves="new")
STOPPED = {"running": {}, "unit": serving("etcd01").unit.__class__()}

CASES: dict[str, tuple[RolloverStage, MemberPki, list[HostFacts], str]] = {
    "begun": (
        "trust",
        BOTH,
        [host(OLD)] * 3,
        (
            "CA rotation, stage 1 of 3: every member trusts both CAs, and the"
            " old ones still sign (etcd01: ca.pem peer-ca.pem not copied yet, etcd02:"
            " ca.pem peer-ca.pem not copied yet, etcd03: ca.pem peer-ca.pem not copied"
            " yet)"
        ),
    ),
    "one has restarted": (
        "trust",
        BOTH,
        [host(BOTH), host(BOTH, OLD), host(OLD)],
        (
            "CA rotation, stage 1 of 3: every member trusts both CAs, and the"
            " old ones still sign (etcd02: not restarted yet, etcd03: ca.pem"
            " peer-ca.pem not copied yet)"
        ),
    ),
    "a stopped member reads them when it starts": (
        "trust",
        BOTH,
        [host(BOTH), host(BOTH), host(BOTH, OLD, **STOPPED)],
        (
            "CA rotation, stage 1 of 3: every member trusts both CAs, and the"
            " old ones still sign (done on all members)"
        ),
    ),
    "one has its new certificates": (
        "leaves",
        ISSUED,
        [host(ISSUED), host(BOTH), host(BOTH)],
        (
            "CA rotation, stage 2 of 3: every member gets certificates from the"
            " new CAs (etcd02: server.pem client.pem peer.pem not copied yet, etcd03:"
            " server.pem client.pem peer.pem not copied yet)"
        ),
    ),
    "all have their new certificates": (
        "leaves",
        ISSUED,
        [host(ISSUED)] * 3,
        (
            "CA rotation, stage 2 of 3: every member gets certificates from the"
            " new CAs (done on all members)"
        ),
    ),
    "one has forgotten the old CAs": (
        "retire",
        NEW,
        [host(NEW), host(NEW, ISSUED), host(ISSUED)],
        (
            "CA rotation, stage 3 of 3: every member trusts only the new CAs"
            " (etcd02: not restarted yet, etcd03: ca.pem peer-ca.pem not copied yet)"
        ),
    ),
    "all have forgotten the old CAs": (
        "retire",
        NEW,
        [host(NEW)] * 3,
        (
            "CA rotation, stage 3 of 3: every member trusts only the new CAs"
            " (done on all members)"
        ),
    ),
}


@pytest.mark.parametrize(
    ("stage", "wanted", "hosts", "words"), CASES.values(), ids=CASES.keys()
)
def test_progress_names_the_stage_and_the_pending_members(
    stage: RolloverStage, wanted: MemberPki, hosts: list[HostFacts], words: str
) -> None:
    wants = {
        name: DesiredHost(config(), member, facts, TOKEN, wanted)
        for name, member, facts in zip(NAMES, config().members, hosts, strict=True)
    }
    progress = CaRotation(stage, find_pending(wants))
    assert str(progress) == words
    assert progress.document == {
        "stage": stage,
        "number": ("trust", "leaves", "retire").index(stage) + 1,
        "of": 3,
        "behind": dict(progress.missing),
    }


def rotation(
    stage: RolloverStage, pki: MemberPki, hosts: list[HostFacts], *, ended: bool = False
) -> Rotation:
    """Return a rotation at ``stage``, with the files of ``pki`` in pki.dir.

    If ``ended`` is set, the old CAs have expired.
    """
    run = Run(Path("config.yaml"), yes=True, command="inv rotate-ca")
    run._fleet = cast(
        Any,
        SimpleNamespace(
            all=lambda work: dict(zip(NAMES, hosts, strict=True)),
            try_all=lambda work: HostResults({}),
        ),
    )
    run.config = config()
    run.keystore = cast(
        Any,
        SimpleNamespace(
            directory=Path(),
            member_files=lambda member, now: pki,
            cas=lambda: [CaFiles("ca", None)],
        ),
    )
    task = Rotation(run)
    task.__dict__["files"] = SimpleNamespace(
        stage=stage, old_ca_expired=lambda now: ended
    )
    return task


@pytest.mark.parametrize(
    ("stage", "pki", "hosts", "ended", "expired"),
    [
        ("", OLD, [host(OLD)] * 3, True, True),
        ("", OLD, [host(OLD)] * 3, False, False),
        ("trust", BOTH, [host(BOTH)] * 3, True, True),
        ("leaves", ISSUED, [host(ISSUED)] * 3, True, False),
        ("leaves", ISSUED, [host(ISSUED), host(BOTH), host(ISSUED)], True, True),
        ("leaves", ISSUED, [host(ISSUED), host(ISSUED, OLD), host(ISSUED)], True, True),
        ("leaves", ISSUED, [host(BOTH)] * 3, False, False),
        ("retire", NEW, [host(ISSUED)] * 3, True, False),
    ],
    ids=[
        "old CAs",
        "valid",
        "both trusted",
        "stage 2 done",
        "an old certificate",
        "not restarted",
        "valid, stage 2",
        "stage 3",
    ],
)
def test_the_old_cas_count_as_expired_only_while_members_need_them(
    stage: RolloverStage,
    pki: MemberPki,
    hosts: list[HostFacts],
    ended: bool,
    expired: bool,
) -> None:
    task = rotation(stage, pki, hosts, ended=ended)
    assert task._is_expired(dict(zip(NAMES, hosts, strict=True))) is expired


def test_next_stage_fails_if_a_host_changed_during_the_prompt() -> None:
    hosts = [host(BOTH), host(OLD), host(BOTH)]
    task = rotation("trust", BOTH, hosts)
    with pytest.raises(HostError, match=r"^etcd02: ca.pem peer-ca.pem"):
        task._confirm_stage("leaves", "every client has to trust both")
    hosts[1] = host(BOTH)
    task._confirm_stage("leaves", "every client has to trust both")


def test_read_only_directory_is_refused_before_any_change() -> None:
    hosts = [
        host(OLD),
        host(OLD, name="etcd02", read_only={paths.SERVER: "/etc/etcd/ssl"}),
        host(OLD),
    ]
    with pytest.raises(Refused, match="nothing was changed") as refused:
        rotation("", OLD, hosts).check(dict(zip(NAMES, hosts, strict=True)))
    assert [str(reason) for reason in refused.value.reasons] == [
        "etcd02: /etc/etcd/ssl is read-only, but /etc/etcd/ssl/server.pem must be"
        " writable"
    ]


@pytest.mark.parametrize("file", ["client_ca", "peer_ca"])
def test_member_is_pending_until_it_has_loaded_both_ca_files(file: str) -> None:
    facts = host(BOTH, replace(BOTH, **{file: getattr(OLD, file)}))
    wanted = DesiredHost(config(), config().members[0], facts, TOKEN, BOTH)
    assert [*find_pending({"etcd01": wanted})] == ["etcd01"]


MASKED = RestartState(is_masked=True)
CHECKS = {
    "healthy": ({}, False, []),
    "stopped": ({**STOPPED, "view": silent()}, False, []),
    "unhealthy": ({"view": hanging()}, False, ["unhealthy"]),
    "unhealthy, expired": ({"view": hanging()}, True, []),
    "masked": ({"next_start": MASKED}, True, ["would-not-start"] * 3),
    "other cluster": (
        {"ca_files": {paths.CLIENT_CA: pem("other").decode()}},
        False,
        ["pki-of-other-cluster"] * 3,
    ),
}


def refusals(task: Rotation, facts: Any) -> list[str]:
    try:
        task.check(facts)
    except Refused as refused:
        return [reason.kind for reason in refused.reasons or [refused]]
    return []


@pytest.mark.parametrize(("known", "ended", "kinds"), CHECKS.values(), ids=CHECKS)
def test_rotation_needs_a_healthy_stopped_or_expired_cluster(
    known: dict[str, Any], ended: bool, kinds: list[str]
) -> None:
    facts = three(lambda name: serving(name, **known))
    task = rotation("leaves", OLD, [*facts.values()], ended=ended)
    assert refusals(task, facts) == kinds


def test_expired_cas_need_not_be_usable_to_be_replaced() -> None:
    facts = three(lambda name: serving(name, view=hanging()))
    task = rotation("", OLD, [*facts.values()], ended=True)
    task.run.keystore.member_files = Mock(side_effect=OpsError("the CA expired"))
    assert refusals(task, facts) == []


def test_refusal_of_an_unhealthy_cluster_refers_to_status() -> None:
    facts = three(lambda name: serving(name, view=hanging()))
    with pytest.raises(Refused) as caught:
        rotation("leaves", OLD, [*facts.values()]).check(facts)
    assert "`inv status`" in caught.value.hint


def test_rotation_is_refused_if_the_ports_cannot_be_tested() -> None:
    task = rotation("", OLD, [])
    task.run._fleet = PresetFleet(dict.fromkeys(NAMES, NoForwarding("refused")))
    assert refusals(task, three(serving)) == ["no-forwarding"] * 3


def test_dry_run_refuses_to_restart_one_of_two_members() -> None:
    task = rotation("", OLD, [])
    task.run.config = config(members=NAMES[:2])
    task.run.dry_run = True
    assert refusals(task, two_members(serving)) == ["would-lose-quorum"]


@pytest.mark.parametrize(
    ("stage", "expired", "asks"),
    [("", False, True), ("trust", False, False), ("trust", True, True)],
)
def test_only_a_resumed_rotation_starts_without_confirmation(
    stage: RolloverStage, expired: bool, asks: bool
) -> None:
    task = rotation(stage, OLD, [])
    task.expired = expired
    task.run.confirm = Mock()
    task.ask()
    questions = [call.args[0] for call in task.run.confirm.call_args_list]
    assert ["etcd-cluster" in question for question in questions] == [True] * asks


class Hosts:
    """A fake cluster with the members ``names``.

    ``push`` copies the files from pki.dir to them, and a restart makes etcd load them.
    """

    def __init__(
        self, directory: Path, monkeypatch: pytest.MonkeyPatch, names: tuple[str, ...]
    ) -> None:
        self.run = run = Run(directory / "config.yaml", yes=True)
        run.config = config(members=names)
        run.keystore = Keystore(directory, run.config.pki)
        make_ca(run.keystore, datetime.now(UTC))
        make_leaves(run.keystore, run.config.members, datetime.now(UTC))
        self.log: list[object] = []
        self.on_canary = lambda: None
        self.stopped: set[str] = set()
        self.new: set[str] = set()  # nothing has ever been deployed on these hosts
        self.start_options: dict[str, bool] = {}
        self.files = {name: self.current(name) for name in names}
        self.loaded = dict(self.files)
        run._fleet = FakeFleet()
        run._fleet.all = lambda work: {read_facts: self.facts}[work]()
        run._fleet.try_all = lambda work, names=(): HostResults({})
        monkeypatch.setattr(health_gate, "SETTLE", 0)
        run.confirm = lambda what, **options: self.log.append("confirm")
        run.announce = lambda *effects: self.log.extend(effects)
        # This step gets a derived run.
        monkeypatch.setattr(rotate_ca, "inspect_cluster", lambda run: self.facts())
        for module, name, fake in (
            (rotate_ca, "running_canary", self.canary),
            (rotate_ca, "send_certificates", self.send_certificates),
            (rotate_ca, "start_members", self.start),
            (rotate_ca, "restart_all", self.restart_all),
            (host_changes, "push", self.push),
            (health_gate, "wait_healthy", lambda: "healthy"),
            (compare_data, "require_same_data", self.log.append),
            (tls_checks, "wait_for_certificates", self.test_certificates),
            (tls_checks, "wait_until_correct", lambda errors: [*errors("host")]),
            (tls_checks, "new_ca_errors", partial(self.test_cas, "accept")),
            (tls_checks, "old_ca_errors", partial(self.test_cas, "reject")),
        ):
            monkeypatch.setattr(module, name, given_run(run, fake))

    def current(self, name: str) -> MemberPki:
        return self.run.keystore.member_files(
            self.run.config.member(name), datetime.now(UTC)
        )

    def facts(self) -> HostResults[HostFacts]:
        members = tuple(map(member, self.files))
        return HostResults(
            {
                name: host(
                    self.files[name],
                    self.loaded[name],
                    view=silent(is_new=True)
                    if name in self.new
                    else view(name, members=members),
                    **(STOPPED if name in self.stopped else {}),
                )
                for name in self.files
            }
        )

    def canary(self) -> nullcontext[None]:
        self.log.append("canary")
        self.on_canary()
        return nullcontext()

    def push(self, changes: Changes) -> None:
        for change in itertools.chain(*changes.values()):
            assert change.resource.path != paths.CONF, "only certificates are rotated"
        self.files |= {name: self.current(name) for name in changes if changes[name]}

    def send_certificates(self, facts: Facts, changes: Changes) -> None:
        self.push(changes)
        self.log.append(f"certificates {' '.join(facts)}")

    def start(self, facts: Facts, verbs: dict[str, str], **options: bool) -> None:
        assert facts.keys() >= verbs.keys()
        self.start_options = options
        self.loaded |= {name: self.files[name] for name in verbs}
        self.stopped -= verbs.keys()
        self.log.append(verbs)

    def restart_all(
        self, facts: Facts, reasons: dict[str, str], changes: Changes
    ) -> None:
        assert facts.keys() >= reasons.keys()
        for name in reasons:
            assert reasons[name] in {"both CAs", "only the new CAs"}
            self.push({name: changes[name]})
            self.loaded[name] = self.files[name]
            self.log.append(f"restart {name}")

    def test_certificates(self, *names: str) -> None:
        self.log.append(" ".join(["test", *names]))

    def test_cas(self, outcome: str, host: str, cas: dict[str, CA]) -> list[str]:
        assert host == "host" and cas.keys() == {"ca", "peer-ca"}
        is_new = cas["ca"].bundle[0].subject.rfc4514_string() != "CN=etcd client CA"
        self.log.append(f"{outcome} {'new' if is_new else 'old'} CAs")
        return []


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Hosts:
    return Hosts(tmp_path, monkeypatch, NAMES)


@pytest.fixture
def single(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Hosts:
    """A one-member cluster, which is faster."""
    return Hosts(tmp_path, monkeypatch, NAMES[:1])


def test_rotation_runs_all_three_stages_in_order(
    single: Hosts, tmp_path: Path, clock: FakeClock
) -> None:
    single.on_canary = lambda: clock.sleep(1.23)  # once in each stage
    old = (tmp_path / "ca.pem").read_bytes()
    single.run.emit = Mock()
    rotate_ca.rotate_ca(single.run)
    assert single.log == [
        *(ClientImpact.NEW_CA, ClientImpact.RESTARTS, "confirm"),
        *("canary", "restart etcd01", "accept new CAs"),
        *("confirm", ClientImpact.NEW_CA_SIGNS),
        *("canary", "certificates etcd01"),
        *("confirm", ClientImpact.OLD_CA_ENDS),
        *("canary", "restart etcd01", "test", "reject old CAs", "healthy"),
    ]
    document = single.run.emit.call_args.args[0]
    assert document["stages"] == [
        {"stage": stage, "seconds": 1.2, "canary": None} for stage in STAGES
    ]
    assert document["seconds"] == 3.7
    assert Path(document["retired"], "ca.pem").read_bytes() == old
    assert (tmp_path / "ca.pem").read_bytes().count(b"BEGIN") == 1
    assert old not in (tmp_path / "ca.pem").read_bytes()
    assert single.loaded == {"etcd01": single.current("etcd01")}


def test_resumed_stage_restarts_only_pending_members(hosts: Hosts) -> None:
    rotation = Rotation(hosts.run)
    rotation.files.add_new_cas(hosts.run.now())
    hosts.files["etcd02"] = hosts.loaded["etcd02"] = hosts.current("etcd02")
    first, second, *_ = rotation.steps(hosts.facts())
    assert [line.split()[0] for line in first.lines[1:]] == ["etcd03", "etcd01"]
    assert [line.split()[0] for line in second.lines[1:]] == [
        *("here", "etcd02", "etcd03", "etcd01")
    ]
    hosts.stopped = {"etcd03"}
    first.do()
    assert hosts.log == [
        *("canary", {"etcd03": "start"}, "restart etcd01", "accept new CAs")
    ]


def test_stopped_cluster_is_started_without_a_canary(single: Hosts) -> None:
    single.stopped = {"etcd01"}
    Rotation(single.run).steps(single.facts())[0].do()
    assert single.log == [{"etcd01": "start"}, "accept new CAs"]
    assert single.start_options == {"can_serve": True}


def test_stage_fails_if_a_member_did_not_load_the_cas(
    single: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rotate_ca, "restart_all", Mock())
    with pytest.raises(HostError):
        Rotation(single.run).steps(single.facts())[0].do()


COMPANY = CA.create("company", "ecdsa-p256", YEAR, NOW)


def test_with_expired_cas_all_members_restart_together(hosts: Hosts) -> None:
    rotation = Rotation(hosts.run, COMPANY, expired=True)
    run_steps(rotation.steps(hosts.facts()))
    assert hosts.log == [
        *(dict.fromkeys(NAMES, "restart"), "test", "canary"),
        *(f"restart {name}" for name in NAMES),
        *("test", "reject old CAs", "healthy"),
    ]
    assert hosts.start_options == {"can_serve": False}
    assert [step["stage"] for step in rotation.done] == ["retire"]
    assert hosts.loaded == {name: hosts.current(name) for name in NAMES}
    assert hosts.run.keystore.load_ca("ca") == COMPANY


SEND_CAS = f"etcd01  {paths.CLIENT_CA}, {paths.PEER_CA}"
LEAVES = f"{paths.SERVER}, {paths.PEER}, {paths.CLIENT}"
RESTART = "; systemctl restart etcd"
LAST_LINES = [SEND_CAS + RESTART, "here  set the old CAs aside in pki"]


@pytest.mark.parametrize(
    ("external", "line"),
    [
        (None, "create pki/next/ca.pem, and add it to ca.pem alongside the old CA"),
        (COMPANY, "copy your CA to pki/next, and add it to ca.pem"),
    ],
    ids=["generated", "external"],
)
def test_plan_lists_every_file_that_is_replaced(external: CA | None, line: str) -> None:
    task = rotation("", OLD, [])
    task.external = external
    facts = HostResults({"etcd01": serving("etcd01")})
    changes = [text for text in plan_lines(task.steps(facts)) if "  " in text]
    assert changes == [
        "here  create pki/next/peer-ca.pem, and add it to peer-ca.pem alongside the"
        " old CA",
        f"here  {line}",
        SEND_CAS + RESTART,
        "here  issue all certificates in pki with the new CAs",
        f"etcd01  {LEAVES}",
        "here  remove the old CA from pki/peer-ca.pem",
        "here  remove the old CA from pki/ca.pem",
        *LAST_LINES,
    ]
    task.expired = True
    changes = [text for text in plan_lines(task.steps(facts)) if "  " in text]
    assert changes == [
        "here  replace the CAs and all certificates in pki",
        f"{SEND_CAS}, {LEAVES}{RESTART}",
        *LAST_LINES,
    ]


def test_declined_stage_changes_nothing(single: Hosts) -> None:
    rotation, keystore = Rotation(single.run), single.run.keystore
    rotation.files.add_new_cas(single.run.now())
    single.run.confirm = Mock(side_effect=Refused("declined", kind="not-confirmed"))
    with pytest.raises(Refused):
        rotation._run_stage("leaves")
    assert rotation.files.stage == "trust"
    (question,), options = single.run.confirm.call_args
    assert str(keystore.certificate("ca")) in question
    assert rotate_ca.RENEW_HINT in question
    assert "1 of 3" in options["otherwise"]


def test_every_prompt_says_to_restart_the_applications(single: Hosts) -> None:
    single.run.confirm = Mock()
    rotate_ca.rotate_ca(single.run)
    questions = [call.args[0] for call in single.run.confirm.mock_calls]
    assert [RESTART_APPLICATION in question for question in questions] == [True] * 3


def test_expired_cas_are_reported_to_need_a_restart_even_with_yes(
    single: Hosts,
) -> None:
    single.run.ui = Mock()
    run_steps(Rotation(single.run, expired=True).steps(single.facts()))
    lines = [call.args[0] for call in single.run.ui.line.mock_calls]
    assert any(CLIENTS_NEED_NEW_CA in line for line in lines)


def test_certificates_from_another_copy_are_recorded_before_they_are_replaced(
    single: Hosts,
) -> None:
    """They could otherwise not be revoked while the old CAs are still trusted."""
    other = COMPANY.issue(LeafRequest("client", "root"), "ecdsa-p256", YEAR, NOW)
    facts = serving(
        "etcd01", certificates={paths.CLIENT: other.certificate_pem.decode()}
    )
    single.facts = lambda: HostResults({"etcd01": facts})
    Rotation(single.run)._refresh_changes()
    (serial,) = revocation.serials_of(other.certificate_pem)
    assert serial in revocation.in_use(single.run.keystore.directory)


@pytest.mark.parametrize(("stage", "warns"), [("", True), ("trust", False)])
def test_replacing_a_user_supplied_ca_warns_at_the_start(
    stage: RolloverStage, warns: bool
) -> None:
    task = rotation(stage, OLD, [])
    task.run.keystore.cas, task.run.ui = lambda: [CaFiles("ca", COMPANY)], Mock()
    task.check(three(serving))
    assert task.run.ui.warn.called is warns


def test_external_ca_is_read_from_the_given_files(
    single: Hosts, tmp_path: Path
) -> None:
    certificate, key = tmp_path / "company.crt", tmp_path / "company.key"
    certificate.write_bytes(COMPANY.certificate_pem)
    key.write_bytes(COMPANY.key_pem)
    rotate_ca.rotate_ca(single.run, str(certificate), str(key))
    assert single.run.keystore.load_ca("ca") == COMPANY


def test_external_ca_must_be_new_and_match_a_rotation_in_progress(
    single: Hosts,
) -> None:
    run, facts = single.run, single.facts()
    own = run.keystore.load_ca("peer-ca")
    assert refusals(Rotation(run, own), facts) == ["ca-is-not-new"]
    Rotation(run).files.add_new_cas(run.now(), COMPANY)
    assert refusals(Rotation(run, COMPANY), facts) == []
    assert refusals(Rotation(run, own), facts) == ["rotation-under-way"]


def test_rotation_asks_before_it_drops_a_manually_added_ca(
    single: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    edited = SimpleNamespace(path=paths.CLIENT_CA, locks_out=True)
    find = given_run(single.run, lambda facts: [edited for _ in facts])
    monkeypatch.setattr(host_changes, "find_unmanaged_files", find)
    monkeypatch.setattr(host_changes, "warn_of_drift", Mock())
    single.run.dry_run, single.run.emit = True, Mock()
    rotate_ca.rotate_ca(single.run)
    assert single.run.emit.call_args.args[0].keys() == {"stage", "plan"}
    host_changes.warn_of_drift.assert_called_once_with(single.run, {}, [edited])
    assert single.log == ["confirm", ClientImpact.NEW_CA, ClientImpact.RESTARTS]


@pytest.mark.parametrize(("stage", "warns"), [("", True), ("trust", False)])
def test_other_ca_in_the_bundle_is_reported_before_a_rotation_starts(
    single: Hosts, stage: RolloverStage, warns: bool
) -> None:
    run = single.run
    bundle = run.keystore.certificate("ca")
    bundle.write_bytes(bundle.read_bytes() + COMPANY.certificate_pem)
    if stage:
        Rotation(run).files.add_new_cas(run.now())
    run.dry_run, run.ui = True, Mock()
    rotate_ca.rotate_ca(run)
    assert ("stop trusting CN=company" in str(run.ui.warn.mock_calls)) is warns


@pytest.mark.parametrize(
    ("stage", "kinds"), [("leaves", ["would-not-start"]), ("retire", [])]
)
def test_settings_must_accept_new_certificates_until_the_last_stage(
    monkeypatch: pytest.MonkeyPatch, stage: RolloverStage, kinds: list[str]
) -> None:
    refusal = Refused("rejects new certificates", kind="would-not-start")
    monkeypatch.setattr(
        rotate_ca.client_access, "unworkable_settings", lambda _: [refusal]
    )
    assert refusals(rotation(stage, OLD, []), three(serving)) == kinds


EMPTY = {"data": fresh().data}
DAMAGED = {"view": silent(lost_data=True)}
DOWN = {"view": silent()}


def inspected(
    monkeypatch: pytest.MonkeyPatch,
    stage: RolloverStage,
    facts: Facts,
    without: str = "",
) -> Rotation:
    """Return a rotation with expired CAs, after it has inspected hosts with ``facts``.

    A host whose machine is "unsuitable" fails the preflight checks.
    """
    task = rotation(stage, ISSUED, [], ended=True)
    run = task.run
    run.without = without
    run._fleet.try_all = {read_facts: facts}.get

    def for_deploy(settings: object, facts: Facts) -> list[Refused]:
        assert settings is run.config
        return [
            Refused("unsuitable", host=name, kind="would-not-start")
            for name in facts
            if facts[name].machine == "unsuitable"
        ]

    def inspect_cluster(derived: Run) -> Facts:
        assert (derived.config, derived.without) == (run.config, None)
        assert not task.lost
        return usual

    usual = three(serving)
    monkeypatch.setattr(rotate_ca.preflight, "for_deploy", for_deploy)
    monkeypatch.setattr(rotate_ca, "inspect_cluster", inspect_cluster)
    assert task.inspect() is (facts if task.lost else usual)
    return task


def with_third(others: dict[str, Any], third: dict[str, Any]) -> Facts:
    """Return three hosts in stage 2, with separate overrides for etcd03."""
    return three(
        lambda name: host(ISSUED, name=name, **(third if name == "etcd03" else others))
    )


LOST_MEMBERS = {
    "empty": ("", {}, EMPTY, ["etcd03"]),
    "damaged": ("", DOWN, DAMAGED, ["etcd03"]),
    "unsuitable too": ("", {}, EMPTY | {"machine": "unsuitable"}, ["etcd03"]),
    "only stopped": ("", DOWN, DOWN, []),
    "no cluster": ("", EMPTY, EMPTY, []),
    "serving with new certificates": ("leaves", {}, EMPTY, []),
    "no quorum in the last stage": ("retire", DOWN, DAMAGED, ["etcd03"]),
}


@pytest.mark.parametrize(
    ("stage", "others", "third", "lost"), LOST_MEMBERS.values(), ids=LOST_MEMBERS
)
def test_member_without_data_is_skipped_only_while_the_cluster_is_down(
    monkeypatch: pytest.MonkeyPatch, stage, others, third, lost
) -> None:
    facts = with_third(others, third)
    task = inspected(monkeypatch, stage, facts)
    assert [*task.lost] == lost
    if lost:
        task.check(facts)
        assert task.expired


def test_remaining_hosts_are_checked_if_a_member_is_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with pytest.raises(Refused) as refused:
        inspected(monkeypatch, "", with_third({"machine": "unsuitable"}, EMPTY))
    assert [reason.host for reason in refused.value.reasons] == ["etcd01", "etcd02"]


def test_unreachable_host_is_lost_only_if_it_is_excluded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    facts = HostResults({**three(serving), "etcd02": Unreachable("timed out")})
    with pytest.raises(HostsFailed) as failed:
        inspected(monkeypatch, "", facts)
    assert "--without=etcd02" in failed.value.hint
    others = facts.without(["etcd02"])
    assert inspected(monkeypatch, "", others, "etcd02").lost == ["etcd02"]
    with pytest.raises(Refused, match="--without works only") as refused:
        inspected(monkeypatch, "retire", others, "etcd02")
    assert refused.value.kind == "all-hosts-needed"


def test_plan_restarts_no_lost_member() -> None:
    task = rotation("", OLD, [])
    task.expired, task.lost = True, ["etcd02"]
    files = f"{paths.CLIENT_CA}, {paths.PEER_CA}, {LEAVES}"
    assert plan_lines(task.steps(three(serving))) == [
        "here  replace the CAs and all certificates in pki",
        f"etcd01  {files}{RESTART}",
        f"etcd02  {files}",
        f"etcd03  {files}{RESTART}",
        "here  set the old CAs aside in pki",
    ]


def test_intact_members_restart_once_with_only_the_new_cas(hosts: Hosts) -> None:
    old = dict(hosts.loaded)
    rotation = Rotation(hosts.run, COMPANY, expired=True, lost=["etcd02"])
    run_steps(rotation.steps(hosts.facts()))
    assert hosts.log == [
        {"etcd01": "restart", "etcd03": "restart"},
        "test etcd01 etcd03",
    ]
    assert hosts.start_options == {"can_serve": False, "waits": True}
    assert hosts.files == {name: hosts.current(name) for name in NAMES}
    assert hosts.loaded == hosts.files | {"etcd02": old["etcd02"]}
    assert hosts.loaded["etcd03"].client_ca == COMPANY.certificate_pem
    assert hosts.run.left_to_do == [Reason("not started: etcd02", STATUS_HINT)]


def test_resumed_replacement_does_not_wait_for_members_without_a_quorum(
    hosts: Hosts,
) -> None:
    old = dict(hosts.files)
    rotation = Rotation(hosts.run, expired=True, lost=["etcd01", "etcd03"])
    rotation.files.add_new_cas(hosts.run.now())
    rotation.files.issue_with_new_cas()
    rotation.files.trust_only_new_cas()
    hosts.new, hosts.run.ui = {"etcd03"}, Mock()
    run_steps(rotation.steps(hosts.facts()))
    assert "Generate new CAs" not in str(hosts.run.ui.step.mock_calls)
    assert hosts.log == [{"etcd02": "restart"}]
    assert hosts.start_options == {"can_serve": False, "waits": False}
    assert [name for name in NAMES if hosts.files[name] == old[name]] == ["etcd03"]
