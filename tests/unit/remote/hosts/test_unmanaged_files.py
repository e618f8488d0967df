"""Tests for distinguishing outdated managed files from unmanaged ones."""

from __future__ import annotations

import subprocess
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.settings import PkiSection
from etcdops.errors import UsageError
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.keystore import Keystore
from etcdops.remote.hosts import desired, unmanaged_files
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.resources import diff, facts_after
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.hosts.tls_stage import TlsStage
from tests.unit.build import TOKEN, config, serving
from tests.unit.keystore import make_ca, make_leaves

NOW = datetime.now(UTC)
YEAR = timedelta(days=365)
COMPANY = CA.create("Company", "ecdsa-p256", YEAR, NOW)
MEMBER = config().member("etcd01")


@pytest.fixture
def store(tmp_path: Path) -> Keystore:
    store = Keystore(tmp_path, PkiSection())
    make_ca(store, NOW - YEAR)
    make_leaves(store, [MEMBER], NOW)
    return store


def outcome(store: Keystore, path: str, pem: bytes, **changed: Any) -> str:
    """Return how this file is handled on a host that has no other changes."""
    pki = store.member_files(MEMBER, NOW)
    want = DesiredHost(config(), MEMBER, serving(), TOKEN, pki)
    facts = facts_after(diff(desired.distribute(want), serving()), serving())
    file = replace(facts.paths[path], sha256="other", **changed)
    kind = "ca_files" if path == paths.CLIENT_CA else "certificates"
    content = {kind: {path: pem.decode()}}
    want = replace(
        want, facts=replace(facts, paths={**facts.paths, path: file}, **content)
    )
    changes = diff(desired.distribute(want), want.facts)
    found = unmanaged_files.find_in_changes(want, changes, NOW)
    if unmanaged_files.without_unmanaged(changes, found):
        return "upkeep replaces"
    return "deploy asks" if found[0].locks_out else "deploy warns"


@pytest.mark.parametrize(
    ("is_ours", "result"),
    [(False, "deploy asks"), (None, "deploy asks"), (True, "deploy warns")],
)
def test_upkeep_removes_no_ca(
    store: Keystore, is_ours: bool | None, result: str
) -> None:
    both = store.certificate("ca").read_bytes() + COMPANY.certificate_pem
    assert outcome(store, paths.CLIENT_CA, both, is_ours=is_ours) == result


@pytest.mark.parametrize(
    ("ca", "names", "days_old", "is_ours", "result"),
    [
        (None, ("old.example",), 0, True, "upkeep replaces"),
        (None, (), 0, None, "upkeep replaces"),
        (None, (), 0, False, "deploy warns"),
        (None, (), 360, False, "upkeep replaces"),
        (None, ("lb.example",), 360, False, "deploy asks"),
        (None, ("lb.example",), 0, None, "deploy warns"),
        (COMPANY, (), 0, None, "deploy asks"),
    ],
)
def test_upkeep_replaces_a_certificate_only_if_that_is_safe(
    store: Keystore,
    ca: CA | None,
    names: tuple[str, ...],
    days_old: int,
    is_ours: bool | None,
    result: str,
) -> None:
    issuer = ca or store.load_ca("ca")
    request = LeafRequest("server", "etcd01", names)
    pair = issuer.issue(request, "ecdsa-p256", YEAR, NOW - timedelta(days=days_old))
    assert outcome(store, paths.SERVER, pair.certificate_pem, is_ours=is_ours) == result


def test_upkeep_keeps_a_symlink_but_replaces_an_empty_file(store: Keystore) -> None:
    assert outcome(store, paths.SERVER, b"", kind="link") == "deploy warns"
    assert outcome(store, paths.SERVER, b"", is_ours=False) == "upkeep replaces"


def test_extra_ca_is_trusted_for_clients_only_and_sent_without_key(
    store: Keystore,
) -> None:
    file = store.directory / "trusted/company.crt"
    file.parent.mkdir()
    file.write_bytes(COMPANY.key_pem + COMPANY.certificate_pem)
    pki = store.member_files(MEMBER, NOW)
    assert pki.client_ca == store.read("ca.pem") + COMPANY.certificate_pem
    assert pki.peer_ca == store.read("peer-ca.pem")
    file.write_bytes(COMPANY.certificate_pem[:200])
    with pytest.raises(UsageError, match=r"company\.crt: .* it is truncated"):
        store.member_files(MEMBER, NOW)


@pytest.mark.linux
def test_many_renewals_do_not_evict_digests_of_other_files(tmp_path: Path) -> None:
    renewals = [f"{number}  server.pem" for number in range(400)]
    (tmp_path / "digests").write_text("\n".join(["0  etcd.conf", *renewals, ""]))
    (tmp_path / "peer.pem.etcdops-new").touch()
    script = '. "$0"; written=digests; stage_digests peer.pem.etcdops-new'
    functions = paths.script("written-files.sh")
    subprocess.run(["sh", "-ec", script, functions], cwd=tmp_path, check=True)
    *kept, new = (tmp_path / "digests.etcdops-new").read_text().splitlines()
    assert kept == ["0  etcd.conf", *renewals[-20:]]
    assert new.endswith("  peer.pem")


@pytest.mark.parametrize(
    ("where", "stage", "sends_cas", "is_lost"),
    [
        ("ca_files", TlsStage.TLS, True, True),
        ("ca_files", TlsStage.TLS, False, False),
        ("replaced_ca_files", TlsStage.TLS, False, True),
        ("ca_files", TlsStage.PLAIN, True, False),
    ],
    ids=["deploy", "upgrade", "upgrade after distribute", "enable-tls"],
)
def test_an_added_ca_counts_only_for_a_restart_that_loses_it(
    store: Keystore, where: str, stage: TlsStage, sends_cas: bool, is_lost: bool
) -> None:
    pki = store.member_files(MEMBER, NOW)
    want = DesiredHost(config(), MEMBER, serving(), TOKEN, pki, stage=stage)
    running = parse_conf((desired.etcd_conf(want) + desired._trust_env(pki)).decode())
    both = {paths.CLIENT_CA: (pki.client_ca + COMPANY.certificate_pem).decode()}
    want = replace(want, facts=replace(want.facts, running=running, **{where: both}))
    assert bool(desired.restart_reason(want, sends_cas=sends_cas)) is is_lost
