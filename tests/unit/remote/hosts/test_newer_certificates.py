"""Tests for which certificate a host keeps when two copies of pki.dir issued one."""

import shutil
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography import x509

from etcdops import paths
from etcdops.pki import revocation, serial_numbers
from etcdops.pki.keystore import Keystore
from etcdops.remote.hosts import newer_certificates
from tests.support.builders.cluster_state import config, path, serving
from tests.support.builders.keystore import DAY, NOW, YEAR, make_ca, make_leaves

OURS: Any = SimpleNamespace(is_ours=True)
MEMBER = config().member("etcd02")
SERVER = "members/etcd02/server.pem"


def renew(store: Keystore, now: datetime, on_hosts: list[int]) -> None:
    (store.directory / "members/etcd02/server-key.pem").unlink()
    store.update(now, store.requests([MEMBER]), on_hosts=on_hosts)


def stays(on_host: Keystore, here: Keystore) -> bool:
    """Return whether the host keeps its certificate from ``on_host``."""
    facts = serving(
        certificates={paths.SERVER: (on_host.directory / SERVER).read_text()},
        paths={paths.SERVER: OURS},
    )
    pki = here.member_files(MEMBER, NOW)
    return bool(newer_certificates.on_host(facts, pki, here.directory, NOW))


def copies(directory: Path) -> tuple[Keystore, Keystore]:
    first = Keystore(directory / "first", config().pki)
    make_ca(first, NOW - 9 * DAY)
    make_leaves(first, [MEMBER], NOW - 5 * DAY)
    shutil.copytree(first.directory, directory / "second")
    return first, Keystore(directory / "second", config().pki)


@pytest.mark.parametrize("later", [DAY, timedelta(), -timedelta(minutes=2), -2 * DAY])
def test_later_certificate_is_kept_regardless_of_the_clock(
    tmp_path: Path, later: timedelta
) -> None:
    new, old = copies(tmp_path)
    for _ in range(2):
        renew(new, NOW - 5 * DAY + later, [])
    assert stays(new, old) and not stays(old, new)

    seen = revocation.serials_of((new.directory / SERVER).read_bytes())
    renew(old, NOW - 8 * DAY, seen)
    assert stays(old, new) and not stays(new, old)


def test_deleting_a_member_directory_does_not_make_a_copy_stale(
    tmp_path: Path,
) -> None:
    here, on_host = copies(tmp_path)
    make_leaves(here.for_rotation(), [MEMBER], NOW - DAY)
    shutil.copytree(here.directory, on_host.directory, dirs_exist_ok=True)
    shutil.rmtree(here.directory / "members")
    make_leaves(here, [MEMBER], NOW)
    assert not stays(on_host, here)


def test_later_certificate_is_kept_with_legacy_random_serials(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        serial_numbers, "next_serial", lambda _: x509.random_serial_number()
    )
    new, old = copies(tmp_path)
    renew(new, NOW - 3 * DAY, [])
    assert stays(new, old) and not stays(old, new)
    monkeypatch.undo()
    renew(new, NOW - 8 * DAY, [])
    assert stays(new, old) and not stays(old, new)


@pytest.mark.parametrize("renewals", [0, 1])
def test_manually_added_certificate_replaces_the_issued_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renewals: int
) -> None:
    here, on_host = copies(tmp_path)
    for _ in range(renewals):
        renew(here, NOW - 4 * DAY, [])
    shutil.copytree(here.directory, on_host.directory, dirs_exist_ok=True)
    signer = Keystore(
        shutil.copytree(here.directory, tmp_path / "signer"), here.settings
    )
    monkeypatch.setattr(
        serial_numbers, "next_serial", lambda _: x509.random_serial_number()
    )
    renew(signer, NOW - DAY, [])
    for file in signer.directory.glob("members/etcd02/server*.pem"):
        shutil.copy(file, here.directory / "members/etcd02")
    assert not stays(on_host, here)


def test_newer_certificate_is_kept_only_if_it_is_a_valid_substitute(
    tmp_path: Path,
) -> None:
    new, old = copies(tmp_path)
    make_leaves(new.for_rotation(), [MEMBER], NOW - DAY)
    pki, newer = (copy.member_files(MEMBER, NOW) for copy in (old, new))
    pems = {
        paths.SERVER: newer.server.certificate_pem.decode(),
        paths.CLIENT: newer.client.certificate_pem.decode(),
        paths.PEER: newer.peer.certificate_pem.decode(),
    }
    facts = serving(certificates=pems, paths=dict.fromkeys(pems, OURS))

    def kept(facts=facts, pki=pki, directory=old.directory, now=NOW) -> frozenset[str]:
        return newer_certificates.on_host(facts, pki, directory, now)

    without_server = {paths.CLIENT, paths.PEER}
    assert kept() == {*pems}
    assert kept(replace(facts, data="")) == set()
    assert kept(replace(facts, paths={})) == set()
    assert kept(replace(facts, certificates={})) == set()
    assert kept(now=NOW + 99 * YEAR) == set()
    assert kept(directory=new.directory) == set()  # this copy issued them
    assert kept(pki=newer) == set()
    assert kept(pki=replace(pki, server=None)) == without_server
    assert kept(pki=replace(pki, peer_issuer=b"")) == {paths.SERVER, paths.CLIENT}
    edited = {**facts.paths, paths.SERVER: path(is_ours=False)}
    assert kept(replace(facts, paths=edited)) == without_server
    fewer_names = {**pems, paths.SERVER: pems[paths.CLIENT]}
    assert kept(replace(facts, certificates=fewer_names)) == without_server
    serials = revocation.serials_of(newer.server.certificate_pem)
    revocation.add(old.directory, serials, NOW, for_members=True)
    assert kept() == without_server


def test_legacy_certificate_of_the_same_age_is_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        serial_numbers, "next_serial", lambda _: x509.random_serial_number()
    )
    first, second = copies(tmp_path)
    for copy in (first, second):
        renew(copy, NOW - DAY, [])
    assert not stays(first, second)
