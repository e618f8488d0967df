"""rotate-ca: how the progress of a rotation is determined, and when it continues."""

from __future__ import annotations

import hashlib
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from etcdops import paths
from etcdops.errors import HostError, Refused
from etcdops.host_results import HostResults
from etcdops.pki.ca import CertPair
from etcdops.pki.ca_rollover import RolloverStage
from etcdops.pki.keystore import Keystore, MemberPki
from etcdops.pki.layout import CaFiles
from etcdops.remote.cluster import host_changes, rolling_restart
from etcdops.remote.hosts.desired import DesiredHost, distribute
from etcdops.remote.hosts.facts import CA_VARIABLES, HostFacts, fingerprints
from etcdops.remote.hosts.resources import Directory, File, Symlink
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import run_steps
from etcdops.tasks.certificates import rotate_ca
from etcdops.tasks.certificates.rotate_ca import CaRotation, Rotation, find_pending
from tests.unit.build import NAMES, TOKEN, config, path, serving, view
from tests.unit.keystore import make_ca, make_leaves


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
    facts = serving()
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
        **{"paths": on_disk, "running": {**facts.running, **running}, **known}
    )


OLD, BOTH, NEW = pki("old"), pki("old", "new"), pki("new", leaves="new")
ISSUED = pki("old", "new", leaves="new")
STOPPED = {"running": {}, "unit": serving().unit.__class__()}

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
        Any, SimpleNamespace(all=lambda work: dict(zip(NAMES, hosts, strict=True)))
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


class Hosts:
    """Three fake members.

    ``push`` copies the files from pki.dir to them, and a restart makes etcd load them.
    """

    def __init__(self, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
        self.run = run
        self.log: list[str] = []
        self.files = {name: self.current(name) for name in NAMES}
        self.loaded = dict(self.files)
        run._fleet = cast(
            Any, SimpleNamespace(all=self.facts, try_all=lambda work: HostResults({}))
        )
        monkeypatch.setattr(
            host_changes, "push", lambda run, changes: self.push(*changes)
        )
        monkeypatch.setattr(
            rotate_ca,
            "send_certificates",
            lambda run, facts, changes: (self.push(*changes), self.log.append("test")),
        )
        monkeypatch.setattr(
            rotate_ca,
            "start_members",
            lambda run, start, with_data: self.restart(*start),
        )
        monkeypatch.setattr(
            rolling_restart,
            "one_by_one",
            lambda run, names: (
                (name, ()) for name in sorted(names, key="etcd01".__eq__)
            ),
        )
        monkeypatch.setattr(
            rolling_restart,
            "restart_member",
            lambda run, name, rest, prepare, way_back: (prepare(), self.restart(name)),
        )
        monkeypatch.setattr(rotate_ca.health_gate, "wait_healthy", lambda run: {})
        monkeypatch.setattr(
            rotate_ca.compare_data, "require_same_data", lambda run, views: None
        )
        monkeypatch.setattr(
            rotate_ca.tls_checks,
            "wait_until_correct",
            lambda run, find_errors: self.log.append("test"),
        )

    def current(self, name: str) -> MemberPki:
        return self.run.keystore.member_files(
            self.run.config.member(name), datetime.now(UTC)
        )

    def facts(self, work: Any, names: Any = None) -> dict[str, HostFacts]:
        return {
            name: host(self.files[name], self.loaded[name], view=view(name))
            for name in NAMES
        }

    def push(self, *names: str) -> None:
        self.files |= {name: self.current(name) for name in names}
        self.log.append(f"push {' '.join(names)}")

    def restart(self, *names: str) -> None:
        self.loaded |= {name: self.files[name] for name in names}
        self.log.append(f"restart {' '.join(names)}")


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Hosts:
    """The members of a cluster whose CAs and certificates are in pki.dir."""
    run = Run(tmp_path / "config.yaml", yes=True, command="inv rotate-ca")
    run.config = config()
    run.keystore = Keystore(tmp_path, run.config.pki)
    make_ca(run.keystore, datetime.now(UTC))
    make_leaves(run.keystore, run.config.members, datetime.now(UTC))
    return Hosts(run, monkeypatch)


RESTARTS = [
    f"{what} {name}"
    for name in ("etcd02", "etcd03", "etcd01")
    for what in ("push", "restart")
]


def test_rotation_runs_all_three_stages_in_order(hosts: Hosts, tmp_path: Path) -> None:
    old = (tmp_path / "ca.pem").read_bytes()
    rotation = Rotation(hosts.run)
    run_steps(rotation.steps(hosts.facts(None)))
    assert [step["stage"] for step in rotation.done] == ["trust", "leaves", "retire"]
    all_ = " ".join(NAMES)
    assert hosts.log == [
        *RESTARTS,
        "test",
        f"push {all_}",
        "test",
        *RESTARTS,
        "test",
        "test",
    ]
    assert (rotation.retired / "ca.pem").read_bytes() == old
    assert (tmp_path / "ca.pem").read_bytes().count(b"BEGIN") == 1
    assert old not in (tmp_path / "ca.pem").read_bytes()
    assert hosts.loaded == {name: hosts.current(name) for name in NAMES}


def test_with_expired_cas_all_members_restart_together(hosts: Hosts) -> None:
    rotation = Rotation(hosts.run, expired=True)
    run_steps(rotation.steps(hosts.facts(None)))
    all_ = " ".join(NAMES)
    assert hosts.log[:3] == [f"push {all_}", f"restart {all_}", "test"]
    assert [step["stage"] for step in rotation.done] == ["retire"]
    assert hosts.loaded == {name: hosts.current(name) for name in NAMES}
