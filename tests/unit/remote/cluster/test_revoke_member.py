"""Tests for revoking the certificates of a member that has left the cluster.

They include the warnings for cases in which revocation does not remove its access.
"""

import hashlib
import shutil
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, PropertyMock

import pytest
from cryptography import x509

from etcdops import paths
from etcdops.errors import Refused
from etcdops.pki import inherited, revocation, serial_numbers
from etcdops.pki.ca import _key_pem
from etcdops.pki.ca_rollover import CaRollover
from etcdops.pki.keystore import Keystore
from etcdops.pki.read_certificate import to_pem
from etcdops.remote.cluster import certificates, host_changes, revoke_member
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.steps import plan_lines, run_steps
from tests.support.builders.certificates import IS_CA, KEY, certificate
from tests.support.builders.cluster_state import NAMES, config, fresh, path, serving
from tests.support.builders.keystore import DAY, make_ca, make_leaves
from tests.support.builders.runs import build_run

NOW = datetime.now(UTC)
LISTS = dict.fromkeys(
    ("ETCD_CLIENT_CRL_FILE", "ETCD_PEER_CRL_FILE"), "/etc/etcd/ssl/revoked.crl"
)


@pytest.fixture
def run(tmp_path: Path) -> Any:
    """A run for a cluster that has all its certificates; ``ui.said`` has warnings."""
    settings, said = config(), list[str]()
    store = Keystore(tmp_path / "pki", settings.pki)
    make_ca(store, NOW)
    make_leaves(store, settings.members, NOW)
    return build_run(
        config=settings, keystore=store, ui=SimpleNamespace(warn=said.append, said=said)
    )


def test_all_certificates_that_a_member_ever_had_are_revoked(run: Any) -> None:
    directory = run.keystore.directory / "members/etcd03"
    older = revocation.serials_in(directory)
    make_leaves(
        run.keystore.for_rotation(),
        run.config.members,
        NOW + timedelta(days=1),
    )
    own = revocation.serials_in(directory)
    assert (len(older), len(own)) == (3, 6)
    # docs/certificates.md#replace-the-cas can leave a copy of the CA here.
    (directory / "ca.pem").write_bytes((run.keystore.directory / "ca.pem").read_bytes())
    revoke_member.revoke(run, "etcd03")
    assert revocation.read(run.keystore.directory) == own
    assert revocation.is_for_members(
        (run.keystore.directory / "revoked.crl").read_bytes()
    )
    assert not directory.exists()
    revoke_member.revoke(run, "etcd03")  # as when a killed run is repeated
    assert run.ui.said == []
    (moved,) = (run.keystore.directory / "revoked").iterdir()
    assert revocation.serials_in(moved) == own


def test_a_certificate_that_others_use_is_never_revoked(run: Any) -> None:
    """An adopted cluster may use one certificate for all its members."""
    pki = run.keystore.directory
    shared = (pki / "members/etcd01/server.pem").read_bytes()
    (pki / "members/etcd03/server.pem").write_bytes(shared)
    (pki / "members/etcd03/client.pem").write_bytes((pki / "client.pem").read_bytes())
    revoke_member.revoke(run, "etcd03")
    assert len(revocation.read(pki)) == 1
    words = (
        "etcd03 had a certificate that etcdops did not issue for it and that others may"
        " use, so it is not revoked, and still grants access until it expires or its CA"
        " is replaced; only new CAs can revoke that access, after which every client"
        " needs new files and a restart: `inv rotate-ca`"
    )
    assert run.ui.said == [words]
    revoke_member.revoke(run, "etcd01")  # the last member that has it
    assert not revocation.is_revoked(pki, shared)


def adopt(run: Any, serials: Sequence[int]) -> None:
    """Recreate pki.dir as adopt and deploy of any release leave it."""
    pki = run.keystore.directory
    shutil.rmtree(pki)
    for name, serial in zip(NAMES, serials, strict=True):
        (pki / "members" / name).mkdir(parents=True)
        (pki / "members" / name / "serials").write_text(f"{serial:X}\n")
    ca = certificate("CN=etcd peer CA", IS_CA, start=NOW - DAY)  # named like ours
    (pki / "ca.pem").write_bytes(to_pem([ca]))
    (pki / "ca-key.pem").write_bytes(_key_pem(KEY))
    make_leaves(run.keystore, run.config.members, NOW)


def without_serial_marks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Issue random serial numbers, as etcdops 0.1.0 and external CAs do."""
    monkeypatch.setattr(
        serial_numbers, "next_serial", lambda replaced: x509.random_serial_number()
    )


@pytest.mark.parametrize("release", ["0.1.0", "later"])
@pytest.mark.parametrize("serials", [(7, 7, 7), (0, 1, 2)], ids=["shared", "separate"])
def test_inherited_certificates_outlive_all_members(
    run: Any, monkeypatch: pytest.MonkeyPatch, serials: Sequence[int], release: str
) -> None:
    if release == "0.1.0":
        without_serial_marks(monkeypatch)
    adopt(run, serials)
    revoke_lost_hosts(run, [fresh(name) for name in NAMES])
    revoked = revocation.read(run.keystore.directory)
    assert len(revoked) == 3 * len(NAMES) and revoked.isdisjoint(serials)
    assert [warning.split()[0] for warning in run.ui.said] == [*NAMES]


def test_plan_states_that_inherited_certificates_are_not_revoked(run: Any) -> None:
    (usual,) = revoke_member.revocation_step(run, ["etcd03"]).lines
    adopt(run, (1, 2, 3))
    (line,) = revoke_member.revocation_step(run, ["etcd03"]).lines
    assert line == f"{usual}  (revokes only those that etcdops issued)"


@pytest.mark.parametrize("is_still_trusted", [False, True])
def test_inherited_certificate_is_reported_only_while_its_ca_is_trusted(
    run: Any, is_still_trusted: bool
) -> None:
    adopt(run, (1, 2, 3))
    pki = run.keystore.directory
    rollover = CaRollover(run.keystore)
    rollover.add_new_cas(NOW)
    rollover.issue_with_new_cas()
    rollover.trust_only_new_cas()
    retired = rollover.retire_old_cas(NOW)
    if is_still_trusted:
        (pki / "trusted").mkdir()
        shutil.copy(retired / "ca.pem", pki / "trusted")
    revoke_member.revoke(run, "etcd03")
    assert 3 not in revocation.read(pki)
    assert bool(run.ui.said) == is_still_trusted


@pytest.mark.parametrize("missing", ["ca-key.pem", "ca*.pem"])
def test_our_profile_proves_nothing_without_the_ca_key(
    run: Any, monkeypatch: pytest.MonkeyPatch, missing: str
) -> None:
    without_serial_marks(monkeypatch)
    adopt(run, (1, 2, 3))
    pki = run.keystore
    for file in pki.directory.glob(missing):
        file.unlink()
    member = pki.directory / "members/etcd03"
    assert inherited.serials_in(pki, member) == revocation.serials_in(member)
    assert inherited.may_be_trusted(pki) == (missing == "ca-key.pem")


def test_certificate_with_unreadable_extensions_is_not_ours() -> None:
    damaged = Mock()
    type(damaged).extensions = PropertyMock(side_effect=ValueError)
    assert not inherited._has_our_profile(damaged)


def test_certificate_that_someone_put_on_the_host_is_not_revoked(run: Any) -> None:
    pem = to_pem([certificate("CN=shared")])
    own = serving("etcd03", certificates={paths.SERVER: pem.decode()})
    revoke_member.revocation_step(run, ["etcd03"], own).do()
    assert not revocation.is_revoked(run.keystore.directory, pem)
    assert len(run.ui.said) == 1


def test_replaced_certificates_without_a_mark_are_revoked_if_never_adopted(
    run: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    without_serial_marks(monkeypatch)
    for later in (NOW + DAY, NOW + 2 * DAY):
        make_leaves(run.keystore.for_rotation(), run.config.members, later)
    revoke_member.revoke(run, "etcd03")
    assert len(revocation.read(run.keystore.directory)) == 3 * 3
    assert run.ui.said == []


def test_revoking_a_member_without_certificates_only_warns(run: Any) -> None:
    revoke_member.revoke(run, "etcd09")
    (said,) = run.ui.said
    assert said.startswith("pki/members/etcd09 is missing") and "inv rotate-ca" in said
    assert not (run.keystore.directory / "revoked.crl").exists()


def test_warning_names_a_release_that_ignores_the_crl(run: Any) -> None:
    run.config = config(
        version="3.6.12", settings={"listen-client-http-urls": "https://0.0.0.0:2382"}
    )
    revoke_member.revoke(run, "etcd03")
    revoke_member.warn_of_ignored_crl(run, "etcd03")
    (said,) = run.ui.said
    assert (
        "the certificates of etcd03 still grant access; to fix that, upgrade to this"
        " release or later: `inv upgrade --to=3.6.13`"
    ) in said


def revoke_lost_hosts(run: Any, facts: list[HostFacts]) -> None:
    revoke_member.revocation_step(run, revoke_member.lost_hosts(run, facts)).do()


def test_a_new_host_does_not_get_the_keys_of_a_lost_one(run: Any) -> None:
    """A restore revokes them first, unless the CA key is stored elsewhere."""
    pki = run.keystore.directory
    facts = [
        serving(name, paths={"/etc/etcd/ssl/client.pem": None}) for name in NAMES[:2]
    ]
    revoke_lost_hosts(run, [*facts, fresh("etcd03")])
    assert {directory.name for directory in (pki / "members").iterdir()} == {*NAMES[:2]}
    (pki / "ca-key.pem").unlink()
    revoke_lost_hosts(run, [facts[0], fresh("etcd02")])
    assert (pki / "members/etcd02").exists()


def test_a_plan_for_a_new_cluster_says_whose_keys_are_replaced(run: Any) -> None:
    has_keys = {"/etc/etcd/ssl/client.pem": None}
    facts = [serving(name, paths=has_keys) for name in NAMES[:2]]
    steps = certificates.for_new_cluster(run, [*facts, fresh("etcd03")])
    pki = run.config.pki.dir
    assert plan_lines(steps) == [
        f"here  revoke the certificates in {pki}/members/etcd03, and move them to"
        f" {pki}/revoked",
        *(
            f"here  make {pki}/members/etcd03/{role}.pem  (there is none yet)"
            for role in ("server", "peer", "client")
        ),
    ]


def test_abandoned_hosts_lose_their_access(run: Any) -> None:
    """`inv recover` creates a new cluster on the hosts that respond."""
    pki = run.keystore.directory
    lost = revocation.serials_in(pki / "members/etcd03")
    facts = [serving(name, paths={paths.CLIENT: None}) for name in NAMES[:2]]
    revoke_lost_hosts(run, facts)
    assert revocation.read(pki) == lost
    assert {directory.name for directory in (pki / "members").iterdir()} == {*NAMES[:2]}


def host(name: str, copy: Keystore) -> HostFacts:
    """Return facts for a host whose certificate came from ``copy``."""
    pem = (copy.directory / "members" / name / "client.pem").read_text()
    return serving(name, certificates={paths.CLIENT: pem})


@pytest.fixture
def renewed(run: Any, tmp_path: Path) -> Keystore:
    """A second copy of the pki directory, in which all certificates were renewed."""
    shutil.copytree(run.keystore.directory, tmp_path / "copy")
    store = Keystore(tmp_path / "copy", run.config.pki)
    later = NOW + timedelta(hours=1)
    make_leaves(store.for_rotation(), run.config.members, later)
    return store


def test_certificate_renewed_by_another_copy_is_also_revoked(
    run: Any, renewed: Keystore
) -> None:
    revoke_member.record_other_copies(run, [host("etcd03", renewed)])
    revoke_member.revoke(run, "etcd03")
    client = (renewed.directory / "members/etcd03/client.pem").read_bytes()
    assert revocation.is_revoked(run.keystore.directory, client)
    assert len(revocation.read(run.keystore.directory)) == 4


def test_warning_if_another_copy_may_have_renewed_certificates(
    run: Any, renewed: Keystore
) -> None:
    others = {"etcd01": host("etcd01", renewed), "etcd02": host("etcd02", run.keystore)}
    revoke_member.warn_of_other_copy(run, "etcd03", host("etcd03", renewed), others)
    assert run.ui.said == []  # the member's own host reports its certificates
    revoke_member.warn_of_other_copy(run, "etcd03", None, {"etcd02": others["etcd02"]})
    assert run.ui.said == []  # no other copy has renewed any
    revoke_member.warn_of_other_copy(run, "etcd03", fresh("etcd03"), others)
    (said,) = run.ui.said
    assert "has renewed the certificates of etcd01, and possibly of etcd03" in said
    assert "inv rotate-ca" in said


def test_stale_crl_is_refused(run: Any) -> None:
    hosts = {
        "etcd01": serving("etcd01", revocation_list=revocation.build_crl({5}, NOW))
    }
    with pytest.raises(Refused):
        revoke_member.refuse_stale_crl(run, hosts)
    revocation.add(run.keystore.directory, {5, 6}, NOW, for_members=True)
    revoke_member.refuse_stale_crl(run, hosts)


WITH_KEYS = {paths.SSL_DIR: path("directory")}


@pytest.fixture
def pushed(run: Any, monkeypatch: pytest.MonkeyPatch) -> dict[str, frozenset[int]]:
    """The serial numbers on the CRL that each host has received."""
    received = {}

    def push(pushing_run, changes) -> None:
        assert pushing_run is run
        for name, (change,) in changes.items():
            assert change.resource.path == paths.REVOKED
            received[name] = revocation.parse(change.resource.content, name)

    monkeypatch.setattr(host_changes, "push", push)
    return received


def with_crl(name: str, crl: bytes) -> HostFacts:
    file = path(sha256=hashlib.sha256(crl).hexdigest())
    return serving(name, paths={**WITH_KEYS, paths.REVOKED: file})


@pytest.mark.parametrize(
    ("name", "planned", "receivers"),
    [
        ("etcd03", ["here", "etcd01", "etcd02"], ["etcd01", "etcd02"]),
        ("etcd09", ["etcd02"], ["etcd02"]),
    ],
    ids=["new revocation", "already revoked"],
)
def test_crl_is_pushed_to_each_host_that_needs_it(
    run: Any, pushed, name: str, planned: list[str], receivers: list[str]
) -> None:
    pki = run.keystore.directory
    revocation.add(pki, {5}, NOW, for_members=True)
    revoked = {5} | revocation.serials_in(pki / "members" / name)
    others = {
        "etcd01": with_crl("etcd01", (pki / "revoked.crl").read_bytes()),
        "etcd02": with_crl("etcd02", revocation.empty()),
        "etcd04": fresh("etcd04"),
    }
    steps = revoke_member.steps(run, name, others)
    assert [line.split()[0] for line in plan_lines(steps)] == planned
    run_steps(steps)
    assert pushed == dict.fromkeys(receivers, revoked)


@pytest.mark.parametrize(("name", "lines"), [("etcd03", 2), ("etcd09", 0)])
def test_first_crl_is_pushed_only_if_something_is_revoked(
    run: Any, pushed, name: str, lines: int
) -> None:
    steps = revoke_member.steps(
        run, name, {"etcd01": serving("etcd01", paths=WITH_KEYS)}
    )
    assert len(plan_lines(steps)) == lines
    run_steps(steps)
    assert bool(pushed) == bool(lines)


def test_certificate_that_only_the_host_has_is_revoked(
    run: Any, renewed: Keystore, pushed
) -> None:
    pki = run.keystore.directory
    own = host("etcd03", renewed)
    shutil.rmtree(pki / "members/etcd03")
    assert not revoke_member.has_keys(run, "etcd03", fresh("etcd03"))
    steps = revoke_member.steps(run, "etcd03", {}, own)
    assert plan_lines(steps)
    run_steps(steps)
    assert revocation.is_revoked(pki, own.certificates[paths.CLIENT].encode())
    assert not revoke_member.has_keys(run, "etcd03", own)


def test_nothing_is_revoked_or_refused_without_tls(run: Any, renewed: Keystore) -> None:
    run.config = config(tls=False)
    own = replace(
        host("etcd03", renewed), revocation_list=revocation.build_crl({5}, NOW)
    )
    others = {"etcd03": own}
    assert not revoke_member.has_keys(run, "etcd03")
    assert revoke_member.steps(run, "etcd03", others) == []
    revoke_member.refuse_stale_crl(run, others)
    revoke_member.warn_of_other_copy(run, "etcd01", None, others)
    assert run.ui.said == []


@pytest.mark.parametrize("setting", ["client-crl-file", "peer-crl-file"])
def test_warning_names_a_custom_crl(run: Any, setting: str) -> None:
    run.config = config(settings={setting: "/srv/own.crl"})
    revoke_member.warn_of_ignored_crl(run, "etcd03")
    assert run.ui.said == []  # nothing was revoked
    revoke_member.revoke(run, "etcd03")
    revoke_member.warn_of_ignored_crl(run, "etcd03")
    (warning,) = run.ui.said
    assert setting in warning


def test_temporary_files_of_a_killed_run_are_not_set_aside(tmp_path: Path) -> None:
    directory = tmp_path / "members/etcd01"
    directory.mkdir(parents=True)
    for name in ("serials", "notes.new", ".server-key.pem.new"):
        (directory / name).touch()
    revoke_member.set_aside(tmp_path, directory, NOW)
    kept = {path.name for path in tmp_path.glob("revoked/*/*")}
    assert kept == {"serials", "notes.new"}
