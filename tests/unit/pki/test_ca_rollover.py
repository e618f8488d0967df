"""CA rotation: the PKI directory at each stage, and recovery from interruptions."""

from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial
from pathlib import Path

import pytest

from etcdops.config.settings import PkiSection
from etcdops.pki.ca import CA
from etcdops.pki.ca_rollover import (
    CA_STEMS,
    CaRollover,
    cas_created_after,
    is_generated_ca,
)
from etcdops.pki.keystore import MISSING, FileAction, Keystore, MemberPki
from etcdops.pki.read_certificate import inspect, to_pem
from etcdops.remote.hosts.facts import fingerprints
from tests.support.builders.certificates import IS_CA, certificate
from tests.support.builders.keystore import (
    DAY,
    NOW,
    ONE,
    YEAR,
    actions,
    files,
    killed,
    make_ca,
    make_leaves,
    plan_ca,
    plan_leaves,
)

LATER = NOW + timedelta(days=3)
RETIRED = f"retired-{LATER:%Y%m%dT%H%M%SZ}"
NAMES = {"ca": "etcd client CA", "peer-ca": "etcd peer CA"}


def own(directory: Path) -> Keystore:
    """Return a keystore with the two CAs from gen-ca and one member's leaves."""
    store = Keystore(directory, PkiSection())
    make_ca(store, NOW)
    make_leaves(store, ONE, NOW)
    return store


def brought(directory: Path) -> Keystore:
    """Return a keystore with one user-supplied CA that signs for both roles."""
    directory.mkdir()
    ca = CA.create("etcd ca", "ecdsa-p256", YEAR, NOW)
    (directory / "ca.pem").write_bytes(ca.certificate_pem)
    (directory / "ca-key.pem").write_bytes(ca.key_pem or b"")
    (directory / "ca-key.pem").chmod(0o600)
    store = Keystore(directory, PkiSection())
    make_leaves(store, ONE, NOW)
    return store


def without_keys(directory: Path, make: Callable[[Path], Keystore]) -> Keystore:
    """Return the keystore from ``make`` with its CA keys removed."""
    store = make(directory)
    for stem in CA_STEMS:
        (directory / f"{stem}-key.pem").unlink(missing_ok=True)
    return store


KINDS: dict[str, Callable[[Path], Keystore]] = {
    "ours": own,
    "brought": brought,
    "ours, keys elsewhere": lambda directory: without_keys(directory, own),
    "brought, key elsewhere": lambda directory: without_keys(directory, brought),
}
kinds = pytest.mark.parametrize("make", KINDS.values(), ids=KINDS.keys())


def ours(store: Keystore) -> MemberPki:
    return store.member_files(ONE[0], LATER)


def walk(store: Keystore, now: datetime = LATER) -> None:
    """Run the remaining stages as rotate-ca would, without touching any hosts."""
    rollover = CaRollover(store)
    if rollover.stage in {"", "trust"}:
        rollover.add_new_cas(now)
        rollover.issue_with_new_cas()
    if rollover.stage == "leaves":
        make_leaves(store, ONE, now)
        rollover.trust_only_new_cas()
    rollover.retire_old_cas(now)


def prints(*pems: bytes | None) -> frozenset[str]:
    return fingerprints(b"".join(pem or b"" for pem in pems).decode())


def test_rotation_removes_next_from_a_manually_created_pki_dir(
    tmp_path: Path,
) -> None:
    store = own(tmp_path / "pki")
    (store.directory / ".gitignore").unlink()
    walk(store)
    assert not (store.directory / "next").exists()


@kinds
def test_each_stage_trusts_and_issues_with_the_right_cas(
    tmp_path: Path, make: Callable[[Path], Keystore]
) -> None:
    store = make(tmp_path / "pki")
    first, before = ours(store), files(store)
    rollover = CaRollover(store)
    assert rollover.stage == ""

    made = rollover.add_new_cas(LATER)
    assert made == [
        FileAction("next/ca.pem", "make", MISSING),
        FileAction("next/peer-ca.pem", "make", MISSING),
    ]
    assert rollover.stage == "trust"
    new = {stem: ca.certificate_pem for stem, ca in rollover.new_cas.items()}
    assert {stem: inspect(pem).common_name for stem, pem in new.items()} == {
        stem: f"{name} {LATER:%Y-%m-%d}" for stem, name in NAMES.items()
    }
    now = ours(store)
    assert prints(now.client_ca) == prints(first.client_ca, new["ca"])
    assert prints(now.peer_ca) == prints(first.peer_ca, new["peer-ca"])
    # The old CAs are still the issuers.
    assert (now.client_issuer, now.peer_issuer) == (
        first.client_issuer,
        first.peer_issuer,
    )
    assert (now.server, now.peer, now.client) == (
        first.server,
        first.peer,
        first.client,
    )
    assert {
        item.action for item in plan_ca(store, LATER) + plan_leaves(store, ONE, LATER)
    } == {"keep"}
    after = files(store)
    assert rollover.add_new_cas(LATER) == []
    assert files(store) == after

    rollover.issue_with_new_cas()
    assert rollover.stage == "leaves"
    now = ours(store)
    # The old and new CAs are both still trusted.
    assert (now.client_ca, now.peer_ca) == (after["ca.pem"], after["peer-ca.pem"])
    assert (prints(now.client_issuer), prints(now.peer_issuer)) == (
        prints(new["ca"]),
        prints(new["peer-ca"]),
    )
    assert set(actions(plan_leaves(store, ONE, LATER)).values()) == {"renew"}
    make_leaves(store, ONE, LATER)
    now = ours(store)
    for stem, pair in (("ca", now.server), ("ca", now.client), ("peer-ca", now.peer)):
        assert pair and CA.load(new[stem], None).has_signed(pair.certificate_pem)

    rollover.trust_only_new_cas()
    assert rollover.stage == "retire"
    now = ours(store)
    assert (now.client_ca, now.peer_ca) == (new["ca"], new["peer-ca"])
    assert {item.action for item in plan_leaves(store, ONE, LATER)} == {"keep"}
    assert {*rollover.old_cas} == ({*CA_STEMS} if "ca-key.pem" in before else set())

    assert rollover.retire_old_cas(LATER) == store.directory / RETIRED
    assert rollover.stage == ""
    left = files(store)
    assert left[f"{RETIRED}/ca.pem"] == before["ca.pem"]
    assert left.get(f"{RETIRED}/ca-key.pem") == before.get("ca-key.pem")
    assert not any(name.startswith(("next", "old")) for name in left)
    # A rotation always ends with two CAs, even if it started with one.
    assert [item.action for item in plan_ca(store, LATER)] == ["keep", "keep"]

    walk(store, LATER + timedelta(days=1))  # a second rotation
    assert [item.action for item in plan_ca(store, LATER + timedelta(days=1))] == [
        "keep",
        "keep",
    ]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "make",
    [own, KINDS["brought, key elsewhere"]],
    ids=["ours", "brought, key elsewhere"],
)
def test_killed_rotation_can_be_repeated(
    tmp_path: Path, make: Callable[[Path], Keystore]
) -> None:
    for at in range(1, 60):
        store = make(tmp_path / str(at))
        before = files(store)
        old = [
            data.strip()
            for name, data in before.items()
            if name.endswith(("ca.pem", "ca-key.pem"))
        ]
        if not killed(at, lambda store=store: walk(store), "replace"):  # type: ignore[misc]
            break
        held = b"".join(files(store).values())
        assert all(data in held for data in old), "nothing of an old CA is ever lost"
        # Other tasks must work at any stage.
        make_ca(store, LATER)
        make_leaves(store, ONE, LATER)
        pki = ours(store)
        assert pki.server and pki.peer and pki.client
        walk(store)
        names = set(files(store))
        assert not any(
            part.startswith(".") for name in names for part in name.split("/")
        )
        assert {
            "ca.pem",
            "ca-key.pem",
            "peer-ca.pem",
            "peer-ca-key.pem",
            f"{RETIRED}/ca.pem",
        } <= names
        assert not any(name.startswith(("next", "old")) for name in names)
        assert {
            item.action
            for item in plan_ca(store, LATER) + plan_leaves(store, ONE, LATER)
        } == {"keep"}
        assert not prints(ours(store).client_ca, ours(store).peer_ca) & prints(
            before["ca.pem"]
        )
    assert 20 < at < 59  # every kill point was exercised


@kinds
@pytest.mark.parametrize(
    "keys", [True, False], ids=["as the page says", "the certificates alone"]
)
def test_rotation_can_be_undone_in_its_first_stage(
    tmp_path: Path, make: Callable[[Path], Keystore], keys: bool
) -> None:
    """Follow the undo steps in docs/certificates.md, then rotate again.

    The steps move the files in ``old/`` back and move ``next/`` away.
    """
    store = make(tmp_path / "pki")
    first, before = ours(store), files(store)
    rollover = CaRollover(store)
    rollover.add_new_cas(LATER)
    old = store.directory / "old"
    for path in [*old.glob("*.pem")]:
        if keys or not path.name.endswith("-key.pem"):
            path.replace(store.directory / path.name)
    if keys:
        old.rmdir()
        assert before.items() <= files(store).items()
    (store.directory / "next").rename(tmp_path / "unused-cas")
    assert rollover.stage == ""
    now = ours(store)
    assert prints(now.client_ca, now.peer_ca) == prints(first.client_ca, first.peer_ca)
    assert {item.action for item in plan_leaves(store, ONE, LATER)} == {"keep"}
    walk(store)
    assert not prints(ours(store).client_ca, ours(store).peer_ca) & prints(
        before["ca.pem"]
    )


def test_empty_old_directory_is_not_a_rotation(tmp_path: Path) -> None:
    store = own(tmp_path / "pki")
    (store.directory / "old").mkdir()
    assert CaRollover(store).stage == ""


def test_given_ca_becomes_the_client_ca_only(tmp_path: Path) -> None:
    store = brought(tmp_path / "pki")
    given = CA.create("company", "ecdsa-p256", YEAR, NOW)
    rollover = CaRollover(store)
    inode = store.key("ca").stat().st_ino
    rollover.add_new_cas(LATER, given)
    assert store.key("ca").stat().st_ino == inode  # the old key is not rewritten
    (store.directory / "next/.ca.pem.new").touch()  # left by a killed run
    for stem in CA_STEMS:
        assert store.certificate(stem).stat().st_mode & 0o777 == 0o644
        assert store.key(stem).stat().st_mode & 0o777 == 0o600
    for advance in (rollover.issue_with_new_cas, rollover.trust_only_new_cas):
        assert rollover.new_issuer(LATER) == given.bundle[0]
        advance()
    assert rollover.new_issuer(LATER) == given.bundle[0]
    clients, peers = (ca for _, ca in store.cas())
    assert clients == given
    assert peers and peers.bundle != given.bundle


@pytest.mark.parametrize("end", [b"", b"\n\n"], ids=["no newline", "blank line"])
def test_new_ca_is_appended_to_the_old_one(tmp_path: Path, end: bytes) -> None:
    store = Keystore(tmp_path, PkiSection())
    old = to_pem([certificate("CN=old", IS_CA)])
    store.certificate("ca").write_bytes(old.rstrip() + end)
    CaRollover(store).add_new_cas(LATER)
    assert store.read("ca.pem") == old + store.read("next/ca.pem")


@pytest.mark.parametrize(
    ("client_days", "peer_days", "expired"),
    [([2], [2], False), ([1], [2], True), ([2], [1], True), ([1, 2], [2], False)],
)
def test_old_ca_is_expired_if_none_of_its_certificates_is_valid(
    tmp_path: Path, client_days: list[int], peer_days: list[int], expired: bool
) -> None:
    store = Keystore(tmp_path, PkiSection())
    rollover = CaRollover(store)
    assert not rollover.old_ca_expired(NOW)
    for stem, days_left in (("ca", client_days), ("peer-ca", peer_days)):
        starts = [NOW + days * DAY - YEAR for days in days_left]
        cas = [certificate("CN=old", IS_CA, start=start) for start in starts]
        store.certificate(stem).write_bytes(to_pem(cas))
    assert rollover.old_ca_expired(NOW + DAY) is expired
    rollover.add_new_cas(NOW)
    assert rollover.old_ca_expired(NOW + DAY) is expired


@pytest.mark.parametrize(
    ("name", "days", "is_generated", "is_newer"),
    [
        ("etcd client CA 2026-01-01", 2, True, True),
        ("etcd peer CA 2026-01-01", 2, False, True),
        ("etcd client CA 2026-01-01", 1, True, False),
        ("etcd client CA", 2, True, False),
        ("company", 2, False, False),
    ],
)
def test_cas_of_a_later_rotation_are_recognized_by_name_and_date(
    name: str, days: int, is_generated: bool, is_newer: bool
) -> None:
    issuers = [
        to_pem([certificate("CN=ca", start=start)]) for start in (NOW, NOW + DAY)
    ]
    ca = certificate(f"CN={name}", start=NOW + days * DAY)
    assert is_generated_ca(ca) is is_generated
    assert cas_created_after(issuers, to_pem([ca])) == to_pem([ca] * is_newer)
    assert cas_created_after(issuers, b"corrupt") == b""


def test_copy_of_an_old_ca_has_its_key_once_it_has_its_certificate(
    tmp_path: Path,
) -> None:
    """A repeated run skips a copy with a certificate, and then replaces the key."""
    for at in range(1, 30):
        store = own(tmp_path / str(at))
        was_killed = killed(
            at, partial(CaRollover(store).add_new_cas, LATER), "replace"
        )
        for stem in CA_STEMS:
            if f"old/{stem}.pem" in files(store):
                assert f"old/{stem}-key.pem" in files(store)
        if "old/ca.pem" in files(store):  # alone, it looks like a user-supplied CA
            assert "old/peer-ca.pem" in files(store)
        if not was_killed:
            break
    assert not was_killed
    assert "old/ca.pem" in files(store)
