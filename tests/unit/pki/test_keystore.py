"""The PKI directory: creating, keeping and renewing files, and handling failures."""

import errno
import os
import re
import shutil
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import NameOID

from etcdops import atomic_file
from etcdops.config.settings import Member, PkiSection
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.pki import revocation
from etcdops.pki.ca import CA, CertPair, LeafRequest
from etcdops.pki.keystore import FileAction, Keystore, MemberPki
from etcdops.pki.read_certificate import inspect, load_key, read_certificate
from etcdops.pki.renewal import renew_from
from etcdops.pki.serial_numbers import generation_of, next_serial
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
from tests.support.fakes.clock import FakeClock

ROLES = ("server", "peer", "client")  # each member has all three
THREE = [
    *ONE,
    Member(name="etcd02", address="198.18.40.12"),
    Member(name="etcd03", address="2001:db8::13"),
]
CAS = {"ca.pem", "ca-key.pem", "peer-ca.pem", "peer-ca-key.pem"}


@pytest.fixture
def store(tmp_path: Path) -> Keystore:
    """A keystore whose directory does not exist yet."""
    return Keystore(tmp_path / "pki", PkiSection())


@pytest.fixture
def full(store: Keystore) -> Keystore:
    """A keystore with all the files that one member needs."""
    make_ca(store, NOW)
    make_leaves(store, ONE, NOW)
    return store


@pytest.fixture(params=[0o000, 0o777], ids=["umask 0", "umask 777"])
def hostile_umask(request: pytest.FixtureRequest) -> Iterator[None]:
    before = os.umask(request.param)
    yield
    os.umask(before)


def stamps(store: Keystore) -> dict[str, tuple[int, int]]:
    """Return the inode and mtime of each file, which reveal even identical rewrites."""
    states = {path: path.stat() for path in store.directory.rglob("[!.]*")}
    return {
        str(path): (state.st_ino, state.st_mtime_ns) for path, state in states.items()
    }


def put(store: Keystore, **contents: bytes) -> None:
    """Write user-supplied files: ``ca`` to ca.pem, ``ca_key`` to ca-key.pem, etc."""
    store.directory.mkdir(exist_ok=True)
    for name, data in contents.items():
        path = store.directory / f"{name.replace('_', '-')}.pem"
        path.write_bytes(data)
        path.chmod(0o600)


def issuer_of(pair: CertPair) -> str:
    return read_certificate(pair.certificate_pem).issuer.rfc4514_string()


def own_ca(lifetime: timedelta = 10 * YEAR, now: datetime = NOW) -> CA:
    return CA.create("brought", "ecdsa-p256", lifetime, now)


def bring_ca(store: Keystore, ca: CA) -> None:
    put(store, ca=ca.certificate_pem, ca_key=ca.key_pem or b"")


# Creating and keeping files


def test_gen_ca_and_gen_server_cert_create_the_expected_files(store: Keystore) -> None:
    assert actions(plan_ca(store, NOW)) == {"ca.pem": "make", "peer-ca.pem": "make"}
    planned = plan_leaves(store, THREE, NOW)
    assert not store.directory.exists()  # planning writes nothing
    make_ca(store, NOW)
    assert files(store).keys() == CAS
    assert make_leaves(store, THREE, NOW) == planned
    members = {
        f"members/{m.name}/{role}{key}.pem"
        for m in THREE
        for role in ROLES
        for key in ("", "-key")
    }
    assert files(store).keys() == CAS | members | {"client.pem", "client-key.pem"}
    names = [item.path for item in planned]
    assert names[:3] == [f"members/etcd01/{role}.pem" for role in ROLES]
    assert names[-1] == "client.pem" and {item.action for item in planned} == {"make"}
    for name in ("client.pem", "members/etcd02/client.pem"):
        assert inspect(files(store)[name]).common_name == "root"
    cas = [inspect(files(store)[name]) for name in ("ca.pem", "peer-ca.pem")]
    assert len({ca.common_name for ca in cas}) == len({ca.serial for ca in cas}) == 2
    assert {ca.not_after for ca in cas} == {NOW + timedelta(hours=87600)}


def test_second_run_writes_nothing(full: Keystore) -> None:
    before, stamped = files(full), stamps(full)
    for items in (
        make_ca(full, NOW),
        make_leaves(full, ONE, NOW),
        plan_ca(full, NOW),
        plan_leaves(full, ONE, NOW),
    ):
        assert {item.action for item in items} == {"keep"}
        assert all(re.fullmatch(r"valid until .*: \d+", item.why) for item in items)
    assert (files(full), stamps(full)) == (before, stamped)


def with_names(
    store: Keystore,
    own: list[str] | None,
    shared: list[str] | None,
    member: Member = ONE[0],
) -> Any:
    """Update the member's certificates with these names in config.yaml.

    Return the action taken, followed by the resulting non-default SANs.
    """
    changed = Keystore(store.directory, PkiSection(names=shared))
    done = actions(
        make_leaves(changed, [member.model_copy(update={"names": own})], NOW)
    )
    outcomes = set()
    for path in ("members/etcd01/server.pem", "members/etcd01/peer.pem"):
        names = set(inspect(files(store)[path]).sans) - {
            "etcd01",
            "localhost",
            "127.0.0.1",
            "::1",
        }
        outcomes.add((done[path], *sorted(names)))
    assert len(outcomes) == 1
    return outcomes.pop()


def lose_keys(store: Keystore) -> None:
    for path in (store.directory / "members/etcd01").glob("*-key.pem"):
        path.unlink()


def test_configured_names_are_in_the_certificates(full: Keystore) -> None:
    address, own, shared = "198.18.40.11", "etcd1.example.net", "lb.example.net"
    assert with_names(full, None, None) == ("keep", address)
    assert with_names(full, [own], [shared, "192.0.2.9"]) == (
        "renew",
        "192.0.2.9",
        address,
        own,
        shared,
    )
    assert with_names(full, [own], [shared]) == ("renew", address, own, shared)
    assert with_names(full, [own], [shared]) == ("keep", address, own, shared)
    assert with_names(full, None, None) == ("keep", address, own, shared)
    assert with_names(full, [], None) == ("renew", address)


def test_renewed_certificate_inherits_the_old_names(full: Keystore) -> None:
    with_names(full, ["etcd1.example.net", "192.0.2.9"], None)
    lose_keys(full)
    assert with_names(full, None, None) == (
        "renew",
        "192.0.2.9",
        "198.18.40.11",
        "etcd1.example.net",
    )
    lose_keys(full)
    moved = ONE[0].model_copy(update={"address": "198.18.40.12"})
    assert with_names(full, None, None, moved) == (
        "renew",
        "198.18.40.12",
        "etcd1.example.net",
    )


@pytest.mark.parametrize(
    "change", [{"address": "etcd1.example.net"}, {"listen": ["10.1.0.11"]}]
)
def test_unmoved_member_keeps_its_certificate_addresses(
    full: Keystore, change: dict[str, Any]
) -> None:
    with_names(full, ["192.0.2.9"], None)
    (new,) = change.values()
    names = {"192.0.2.9", "198.18.40.11", *([new] if isinstance(new, str) else new)}
    assert with_names(full, None, None, ONE[0].model_copy(update=change)) == (
        "renew",
        *sorted(names),
    )


def test_cas_use_the_configured_key_type(tmp_path: Path) -> None:
    store = Keystore(tmp_path / "pki", PkiSection(key="rsa-2048"))
    make_ca(store, NOW)
    for name in ("ca-key.pem", "peer-ca-key.pem"):
        key = load_pem_private_key(files(store)[name], None)
        assert isinstance(key, rsa.RSAPrivateKey)


def test_new_settings_keep_valid_certificates(full: Keystore) -> None:
    other = PkiSection.model_validate(
        {"key": "rsa-2048", "ca_lifetime": "48h", "leaf_lifetime": "1d"}
    )
    changed = Keystore(full.directory, other)
    assert {
        item.action for item in make_ca(changed, NOW) + make_leaves(changed, ONE, NOW)
    } == {"keep"}
    added = make_leaves(changed, THREE[:2], NOW)
    assert [item.path for item in added if item.action == "make"] == [
        "members/etcd02/server.pem",
        "members/etcd02/peer.pem",
        "members/etcd02/client.pem",
    ]
    made = files(full)
    assert inspect(made["members/etcd02/server.pem"]).not_after == NOW + DAY
    key = load_pem_private_key(made["members/etcd02/server-key.pem"], None)
    assert isinstance(key, rsa.RSAPrivateKey)


def test_each_role_is_signed_by_its_ca(full: Keystore) -> None:
    got = full.member_files(ONE[0], NOW)
    made = files(full)
    assert (got.client_ca, got.peer_ca) == (made["ca.pem"], made["peer-ca.pem"])
    request = LeafRequest("server", "etcd01")
    clients, peers = CA.load(got.client_ca, None), CA.load(got.peer_ca, None)
    assert (
        clients.why_unusable(got.server, request, NOW)
        == peers.why_unusable(got.peer, request, NOW)
        == ""
    )
    client = CertPair(made["client.pem"], made["client-key.pem"])
    operator = LeafRequest("client", "root")
    assert clients.why_unusable(client, operator, NOW) == ""
    assert (
        peers.why_unusable(client, operator, NOW)
        == peers.why_unusable(got.server, request, NOW)
        == "this CA did not sign it"
    )


def test_certificate_and_key_of_a_role_are_one_file(
    full: Keystore, tmp_path: Path
) -> None:
    leaf = full.directory / "members/etcd01/server.pem"
    leaf.write_bytes(leaf.read_bytes().rstrip())  # as an editor may leave it
    got = full.member_files(ONE[0], NOW)
    for pem in (got.server.pem, got.peer.pem):
        file = tmp_path / "one.pem"
        file.write_bytes(pem)
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(file, file)
    assert b"PRIVATE" not in got.client_ca + got.peer_ca
    assert "PRIVATE" not in repr(got)


def test_file_modes_are_correct_under_any_umask(
    store: Keystore, hostile_umask: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    born = []
    fchmod = os.fchmod

    def look(handle: int, mode: int) -> None:
        born.append(os.fstat(handle).st_mode & 0o777)
        fchmod(handle, mode)

    monkeypatch.setattr(os, "fchmod", look)
    make_ca(store, NOW)
    make_leaves(store, ONE, NOW)
    assert len(born) == 13 and not any(mode & 0o077 for mode in born)
    for path in [store.directory, *store.directory.rglob("*")]:
        wanted = (
            0o700
            if path.is_dir()
            else 0o600
            if path.name.endswith("-key.pem")
            else 0o644
        )
        assert path.stat().st_mode & 0o777 == wanted, path


# Renewing


def lose(name: str) -> Callable[[Keystore], object]:
    return lambda store: (store.directory / name).unlink()


def overwrite(name: str, data: bytes) -> Callable[[Keystore], object]:
    return lambda store: (store.directory / name).write_bytes(data)


def copy(source: str, target: str) -> Callable[[Keystore], object]:
    return lambda store: (store.directory / target).write_bytes(
        (store.directory / source).read_bytes()
    )


SERVER, SERVER_KEY = "members/etcd01/server.pem", "members/etcd01/server-key.pem"


@pytest.mark.parametrize(
    ("damage", "item"),
    [
        (lose(SERVER), FileAction(SERVER, "make", "there is none yet")),
        (lose(SERVER_KEY), FileAction(SERVER, "renew", "its key is missing")),
        (
            overwrite(SERVER, b"x"),
            FileAction(SERVER, "renew", "it cannot be read as a certificate"),
        ),
        (
            overwrite(SERVER_KEY, b"x"),
            FileAction(SERVER, "renew", "its key is not a PEM private key"),
        ),
        (
            copy("members/etcd01/peer-key.pem", SERVER_KEY),
            FileAction(SERVER, "renew", "its key does not match the certificate"),
        ),
    ],
)
def test_only_the_damaged_certificate_is_replaced(
    full: Keystore, damage: Callable[[Keystore], object], item: FileAction
) -> None:
    damage(full)
    before = files(full)
    got = full.member_files(ONE[0], NOW)
    assert got.server is None and got.peer and got.client_ca
    assert plan_leaves(full, ONE, NOW)[0] == item
    assert files(full) == before
    assert make_leaves(full, ONE, NOW)[0] == item
    after = files(full)
    assert {name for name in after if after[name] != before.get(name)} == {
        SERVER,
        SERVER_KEY,
        "members/etcd01/serials",
    }
    assert {entry.action for entry in plan_leaves(full, ONE, NOW)} == {"keep"}
    full.member_files(ONE[0], NOW)


def test_new_address_needs_new_certificates(full: Keystore) -> None:
    moved = [Member(name="etcd01", address="198.18.40.99")]
    server, peer, client, operators = make_leaves(full, moved, NOW)
    assert (server.action, server.why) == ("renew", "it is not valid for 198.18.40.99")
    assert (peer.action, client.action, operators.action) == ("renew", "keep", "keep")
    got = full.member_files(ONE[0], NOW)
    assert (got.server, got.peer) == (None, None)


def test_new_ca_replaces_all_certificates(full: Keystore) -> None:
    for name in ("ca", "ca-key"):
        lose(f"{name}.pem")(full)
    # Until the CA is recreated, its leaves need renewal and cannot be deployed.
    assert actions(plan_leaves(full, ONE, NOW)) == {
        SERVER: "renew",
        "members/etcd01/peer.pem": "keep",
        "members/etcd01/client.pem": "renew",
        "client.pem": "renew",
    }
    got = full.member_files(ONE[0], NOW)
    assert (got.client_ca, got.server) == (None, None) and got.peer_ca and got.peer
    with pytest.raises(UsageError, match="there is no CA yet") as caught:
        make_leaves(full, ONE, NOW)
    assert "gen-ca" in caught.value.hint
    assert actions(make_ca(full, NOW)) == {"ca.pem": "make", "peer-ca.pem": "keep"}
    reasons = {
        item.path: item.why
        for item in make_leaves(full, ONE, NOW)
        if item.action != "keep"
    }
    assert reasons == dict.fromkeys(
        (SERVER, "members/etcd01/client.pem", "client.pem"), "this CA did not sign it"
    )


@pytest.mark.parametrize(
    ("later", "action", "why"),
    [
        (300 * DAY, "keep", "valid until"),
        (329 * DAY, "renew", "only valid until"),
        (366 * DAY, "renew", "it expired on"),
    ],
)
def test_certificate_is_renewed_near_or_after_expiry(
    full: Keystore, later: timedelta, action: str, why: str
) -> None:
    now = NOW + later
    for item in make_leaves(full, ONE, now):
        assert item.action == action and item.why.startswith(why)
    assert inspect(files(full)[SERVER]).not_after == NOW + YEAR + (
        later if action == "renew" else 0 * DAY
    )
    assert {item.action for item in make_leaves(full, ONE, now)} == {"keep"}


def test_a_revoked_certificate_is_replaced(full: Keystore) -> None:
    """This happens when a host's CRL is copied into a stale project directory."""
    (serial,) = revocation.serials_of(files(full)[SERVER])
    revocation.add(full.directory, {serial}, NOW, for_members=True)
    assert full.member_files(ONE[0], NOW).server is None
    items = {item.path: item for item in make_leaves(full, ONE, NOW)}
    assert (items[SERVER].action, items[SERVER].why) == ("renew", "it was revoked")
    assert [item.action for item in items.values()].count("renew") == 1
    assert full.member_files(ONE[0], NOW).server


def test_no_renewal_without_a_longer_validity(store: Keystore) -> None:
    bring_ca(store, own_ca(lifetime=100 * DAY))
    make_leaves(store, ONE, NOW)
    almost = NOW + 99 * DAY
    assert {item.action for item in plan_leaves(store, ONE, almost)} == {"keep"}


def test_renewal_starts_exactly_at_the_renewal_time(full: Keystore) -> None:
    due = renew_from(inspect(files(full)[SERVER]))
    assert plan_leaves(full, ONE, due - timedelta(seconds=1))[0].action == "keep"
    assert plan_leaves(full, ONE, due)[0].action == "renew"


@pytest.mark.parametrize(
    ("on_hosts", "generation"), [([], 1), ([next_serial([next_serial([])])], 2)]
)
def test_renewal_records_both_serials_and_increases_the_generation(
    full: Keystore, on_hosts: list[int], generation: int
) -> None:
    old = inspect(files(full)[SERVER]).serial
    lose(SERVER_KEY)(full)
    lose("client-key.pem")(full)
    full.update(NOW, full.requests(ONE), on_hosts=on_hosts)
    new = inspect(files(full)[SERVER]).serial
    assert generation_of(new) == generation
    lose(SERVER)(full)
    assert {old, new} <= revocation.issued_in(full.directory / "members/etcd01")
    assert "serials" not in files(full)


def test_certificate_for_a_key_kept_elsewhere_is_kept(full: Keystore) -> None:
    made = files(full)
    key = load_key(made["client-key.pem"]).public_key()
    request = LeafRequest("client", "root", key=key)
    lose("client-key.pem")(full)
    put(full, client=b"\xef\xbb\xbf" + made["client.pem"])
    assert full.check("client", request, NOW) == (CertPair(made["client.pem"], b""), "")
    (item,) = full.update(NOW, {"client": request})
    assert item.action == "keep"
    assert item.why.startswith("valid until") and "rewritten" in item.why
    assert files(full)["client.pem"] == made["client.pem"]


@pytest.mark.parametrize("is_signed", [True, False])
def test_requested_key_replaces_the_key_once_its_certificate_arrives(
    full: Keystore, is_signed: bool
) -> None:
    ca = full.load_ca("ca")
    new = ca.issue(LeafRequest("client", "root"), "ecdsa-p256", YEAR, NOW)
    put(full, client_requested_key=new.key_pem)
    full.request("client").write_bytes(b"request")
    expected = files(full)
    if is_signed:
        put(full, client=new.certificate_pem)
        expected["client.pem"] = new.certificate_pem
        expected["client-key.pem"] = expected.pop("client-requested-key.pem")
        del expected["client.csr"]
    make_leaves(full, ONE, NOW)
    assert files(full) == expected


def test_peer_names_include_those_of_the_existing_certificate(full: Keystore) -> None:
    with_names(full, ["etcd1.example.net"], None)
    names = set(inspect(files(full)["members/etcd01/peer.pem"]).sans)
    assert full.peer_names(ONE[0], NOW) == full.member_files(ONE[0], NOW).names == names


# Rotating all leaves


def rotate(store: Keystore, now: datetime) -> list[str]:
    """Start or resume a leaf rotation, and return the paths that were issued."""
    rotating = store.for_rotation()
    plan_leaves(rotating, ONE, now)  # raises errors first, as rotate-certs does
    rotating.start_rotation(now)
    return [item.path for item in make_leaves(store, ONE, now) if item.action != "keep"]


def test_rotation_replaces_each_certificate_once(full: Keystore) -> None:
    later = NOW + timedelta(hours=1)
    before = files(full)
    assert {item.action for item in plan_leaves(full.for_rotation(), ONE, later)} == {
        "renew"
    }
    assert files(full) == before
    assert len(rotate(full, later)) == 4
    after = files(full)
    assert {name for name in before if before[name] == after[name]} == CAS
    assert full.rotation().started == later
    again = later + timedelta(days=3)
    # A resumed rotation keeps the certificates that it has already issued.
    assert rotate(full, again) == []
    assert full.rotation().started == later
    full.for_rotation().finish_rotation()
    assert files(full) == {
        name: data for name, data in after.items() if name != "rotating"
    }
    assert full.rotation() is None
    assert len(rotate(full, again)) == 4  # a new rotation


@pytest.mark.parametrize("seconds", [0, 0.5, -60, 7200])
def test_rotation_replaces_everything_once_whatever_the_clock_shows(
    full: Keystore, seconds: float
) -> None:
    assert len(rotate(full, NOW + timedelta(seconds=seconds))) == 4
    assert (full.directory / "rotating").stat().st_mode & 0o777 == 0o644
    assert rotate(full, NOW + DAY) == []


def test_rotation_recorded_without_serial_numbers_starts_again(full: Keystore) -> None:
    """Release 0.7.0 recorded only the time."""
    (full.directory / "rotating").write_text("2026-01-02T03:04:05+00:00\n")
    assert len(rotate(full, NOW)) == 4
    assert rotate(full, NOW) == []
    assert f"{full.rotation().started:%F %T}" == "2026-01-02 03:04:05"


@pytest.mark.usefixtures("in_berlin")
def test_resumed_rotation_keeps_its_start_time_in_utc(tmp_path: Path) -> None:
    record = tmp_path / "rotating"
    record.write_text("2026-01-02T03:04:05+00:00\nA1\n")
    Keystore(tmp_path, PkiSection()).for_rotation().start_rotation(NOW)
    assert record.read_text() == "2026-01-02T03:04:05+00:00\nA1\n"


def test_any_run_continues_a_rotation(full: Keystore) -> None:
    later = NOW + timedelta(hours=1)
    full.for_rotation().start_rotation(later)
    assert full.member_files(ONE[0], later).server is None
    server, *_ = make_leaves(full, ONE, later)
    assert (server.action, server.why) == (
        "renew",
        "its replacement was requested",
    )
    assert full.member_files(ONE[0], later).server is not None


def test_rotation_with_a_future_start_renews_only_once(full: Keystore) -> None:
    # The control machine's clock was wrong.
    full.for_rotation().start_rotation(NOW + YEAR)
    assert len(rotate(full, NOW + DAY)) == 4
    assert rotate(full, NOW + DAY) == []


def test_rotation_needs_the_key_of_the_ca(full: Keystore) -> None:
    (full.directory / "ca-key.pem").unlink()
    before = files(full)
    with pytest.raises(
        UsageError,
        match=r"the CA's key is missing, but members/etcd01/server\.pem is needed",
    ):
        rotate(full, NOW + DAY)
    assert files(full) == before


def test_invalid_rotation_start_time_is_reported(full: Keystore) -> None:
    (full.directory / "rotating").write_bytes(b"soon\xff")
    with pytest.raises(UsageError, match="rotating: is not a date and time"):
        plan_leaves(full, ONE, NOW)


# User-supplied CAs


def openssl_ca(directory: Path) -> None:
    """Imitate the guide's `cfssl gencert -initca` with openssl.

    The CA has the guide's subject and a 2048-bit RSA key in PKCS#1 format.
    """
    key, certificate = directory / "ca-key.pem", directory / "ca.pem"
    made = rsa.generate_private_key(65537, 2048)
    key.write_bytes(
        made.private_bytes(
            Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()
        )
    )
    key.chmod(0o600)
    subject = ["-subj", "/C=CN/ST=Changsha/L=Hunan/CN=etcd ca", "-days", "1826"]
    extensions = ["-addext", "keyUsage=critical,keyCertSign,cRLSign"]
    command = [
        "openssl",
        "req",
        "-x509",
        "-new",
        "-key",
        str(key),
        "-out",
        str(certificate),
        *subject,
        *extensions,
    ]
    subprocess.run(command, check=True, capture_output=True)


def test_ca_of_the_guide_signs_for_both_roles(store: Keystore) -> None:
    store.directory.mkdir()
    openssl_ca(store.directory)
    before, now = files(store), datetime.now(UTC) + timedelta(minutes=1)
    (item,) = make_ca(store, now)
    assert (item.path, item.action) == ("ca.pem", "keep")
    assert item.why.startswith("valid until ") and item.why.endswith(
        ", signs for clients and peers"
    )
    make_leaves(store, ONE, now)
    after = files(store)
    assert after.items() >= before.items() and not after.keys() & {
        "peer-ca.pem",
        "peer-ca-key.pem",
    }
    got = store.member_files(ONE[0], now)
    assert got.client_ca == got.peer_ca == before["ca.pem"]
    assert {issuer_of(pair) for pair in (got.server, got.peer)} == {
        "CN=etcd ca,L=Hunan,ST=Changsha,C=CN"
    }


def test_new_cluster_gets_a_separate_peer_ca(store: Keystore) -> None:
    """A user-supplied CA may have issued certificates to anyone."""
    bring_ca(store, own_ca())
    made = {"ca.pem": "keep", "peer-ca.pem": "make"}
    assert store.ca_stems() == ["ca"]
    assert actions(plan_ca(store, NOW, is_new=True)) == made
    assert actions(make_ca(store, NOW, is_new=True)) == made
    make_leaves(store, ONE, NOW)
    got = store.member_files(ONE[0], NOW)
    assert got.server and issuer_of(got.server) == "CN=brought"
    assert got.peer and issuer_of(got.peer) == "CN=etcd peer CA"


def test_misnamed_peer_ca_is_refused_until_members_have_certificates(
    store: Keystore,
) -> None:
    bring_ca(store, own_ca())
    put(store, my_peer_ca=own_ca().certificate_pem)
    with pytest.raises(UsageError, match=r"my-peer-ca\.pem: "):
        store.cas()
    revocation.record_serials(store.directory / "members/etcd01", [1])
    assert store.ca_stems() == ["ca"]


def test_member_has_no_files_before_the_cas_exist(store: Keystore) -> None:
    assert store.member_files(ONE[0], NOW) == MemberPki(None, None, None, None)


def test_single_ca_is_kept_once_it_has_signed_for_members(store: Keystore) -> None:
    bring_ca(store, own_ca())
    make_leaves(store, ONE, NOW)
    (item,) = make_ca(store, NOW, is_new=True)
    assert (item.path, item.action) == ("ca.pem", "keep")
    assert item.why.startswith("valid until ")


def test_user_supplied_client_and_peer_cas_are_used(store: Keystore) -> None:
    bring_ca(store, own_ca())
    peers = own_ca()
    put(store, peer_ca=peers.certificate_pem, peer_ca_key=peers.key_pem or b"")
    assert set(actions(make_ca(store, NOW)).values()) == {"keep"}
    make_leaves(store, ONE, NOW)
    assert store.member_files(ONE[0], NOW).peer_ca == peers.certificate_pem


def test_peers_trust_the_client_ca_only_if_a_ca_is_shared(store: Keystore) -> None:
    clients, peers = own_ca().certificate_pem, own_ca().certificate_pem
    assert not store.peers_trust_client_ca
    put(store, ca=clients)
    assert store.peers_trust_client_ca
    put(store, peer_ca=peers)
    assert not store.peers_trust_client_ca
    put(store, peer_ca=peers + clients)
    assert store.peers_trust_client_ca


def test_members_trust_extra_cas_only_on_their_own_port(full: Keystore) -> None:
    clients, peers, old = (own_ca().certificate_pem for _ in range(3))
    for name, pem in {
        "trusted/a.pem": clients,
        "trusted-peers/b.pem": peers,
        "old/ca.pem": old,
    }.items():
        (full.directory / name).parent.mkdir()
        (full.directory / name).write_bytes(pem)
    got, made = full.member_files(ONE[0], NOW), files(full)
    assert got.client_ca == made["ca.pem"] + clients
    assert got.peer_ca == made["peer-ca.pem"] + peers
    assert (got.other_cas, got.replaced_cas) == (clients + peers, old)
    assert set(x509.load_pem_x509_certificates(got.known_cas)) == {
        read_certificate(pem) for pem in (made["ca.pem"], made["peer-ca.pem"], old)
    }


def test_members_get_the_whole_bundle(store: Keystore) -> None:
    old, new = own_ca(), own_ca()
    bundle = (
        b"# the old one\n"
        + old.certificate_pem
        + b"# the new one\n"
        + new.certificate_pem
    )
    put(store, ca=bundle, ca_key=old.key_pem or b"")
    make_leaves(store, ONE, NOW)
    assert store.member_files(ONE[0], NOW).client_ca == bundle
    put(store, ca_key=new.key_pem or b"")  # the second half of a rotation
    assert {item.why for item in make_leaves(store, ONE, NOW)} == {
        "this CA did not sign it"
    }


def test_permissions_of_keys_are_corrected(full: Keystore) -> None:
    for name in ("ca-key.pem", SERVER_KEY):
        (full.directory / name).chmod(0o644)
    ca = FileAction(
        "ca-key.pem", "tighten", "other users can access it, so mode 0644 becomes 0600"
    )
    leaf = FileAction(
        SERVER_KEY, "tighten", "other users can access it, so mode 0644 becomes 0600"
    )
    before = files(full)
    assert ca in plan_ca(full, NOW) and leaf in plan_leaves(full, ONE, NOW)
    assert (full.directory / "ca-key.pem").stat().st_mode & 0o777 == 0o644
    assert ca in make_ca(full, NOW) and leaf in make_leaves(full, ONE, NOW)
    for name in ("ca-key.pem", SERVER_KEY):
        assert (full.directory / name).stat().st_mode & 0o777 == 0o600
    assert files(full) == before
    assert {
        item.action for item in make_ca(full, NOW) + make_leaves(full, ONE, NOW)
    } == {"keep"}


# Offline CA keys


def test_ca_key_is_not_needed_while_certificates_are_valid(full: Keystore) -> None:
    lose("ca-key.pem")(full)
    lose("peer-ca-key.pem")(full)
    later = NOW + 329 * DAY  # due for renewal, but not expired
    items = (
        make_ca(full, NOW) + make_leaves(full, ONE, NOW) + make_leaves(full, ONE, later)
    )
    assert {item.action for item in items} == {"keep"}
    full.member_files(ONE[0], NOW)


@pytest.mark.parametrize(
    ("stem", "name"),
    [
        ("ca", "client"),
        ("ca", "members/etcd01/server"),
        ("peer-ca", "members/etcd01/peer"),
    ],
)
def test_missing_ca_key_is_an_error_when_issuing(
    full: Keystore, stem: str, name: str
) -> None:
    for path in (f"{name}.pem", f"{stem}-key.pem"):
        lose(path)(full)
    before = files(full)
    for act in (plan_leaves, make_leaves):
        with pytest.raises(UsageError) as caught:
            act(full, ONE, NOW)
        assert (
            str(caught.value)
            == f"{full.directory / stem}-key.pem: the CA's key is missing, but {name}.pem"
            " is needed: there is none yet"
        )
        assert caught.value.hint
    assert files(full) == before


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lose("client.pem"), "there is none yet"),
        (overwrite("client.pem", b"x"), "is not a PEM certificate"),
    ],
)
def test_pending_request_without_a_valid_certificate_is_reported(
    full: Keystore, damage: Callable[[Keystore], object], message: str
) -> None:
    lose("ca-key.pem")(full)
    damage(full)
    full.request("client").touch()
    with pytest.raises(UsageError, match=rf"/client\.pem: {message}"):
        plan_leaves(full, ONE, NOW)


# Invalid files


@pytest.mark.parametrize(
    ("damage", "file", "message"),
    [
        (lose("ca.pem"), "ca-key.pem", "its certificate ca.pem is missing"),
        (
            lose("peer-ca.pem"),
            "peer-ca-key.pem",
            "its certificate peer-ca.pem is missing",
        ),
        (
            copy("peer-ca-key.pem", "ca-key.pem"),
            "ca-key.pem",
            "does not match the certificate",
        ),
        (
            copy("client.pem", "ca.pem"),
            "ca-key.pem",
            "does not match the certificate",
        ),
        (overwrite("ca.pem", b"garbage"), "ca.pem", "is not a PEM certificate"),
        (overwrite("ca.pem", b""), "ca.pem", "is not a PEM certificate"),
        (
            overwrite("peer-ca-key.pem", b""),
            "peer-ca-key.pem",
            "is not a PEM private key",
        ),
    ],
)
def test_error_identifies_the_invalid_file(
    full: Keystore, damage: Callable[[Keystore], object], file: str, message: str
) -> None:
    damage(full)
    before = files(full)
    attempts: list[Callable[[], object]] = [
        lambda: plan_ca(full, NOW),
        lambda: make_ca(full, NOW),
        lambda: plan_leaves(full, ONE, NOW),
        lambda: make_leaves(full, ONE, NOW),
        lambda: full.member_files(ONE[0], NOW),
    ]
    for act in attempts:
        with pytest.raises(UsageError) as caught:
            act()
        assert str(caught.value).startswith(f"{full.directory / file}: {message}")
        assert (
            caught.value.exit_code == 2
            and caught.value.hint
            and "\n" not in str(caught.value)
        )
    assert files(full) == before


def test_leaf_certificate_is_refused_as_a_ca(store: Keystore) -> None:
    leaf = own_ca().issue(LeafRequest("client", "root"), "ecdsa-p256", YEAR, NOW)
    put(store, ca=leaf.certificate_pem, ca_key=leaf.key_pem)
    with pytest.raises(UsageError, match=r"ca\.pem: is not a CA certificate"):
        make_ca(store, NOW)


@pytest.mark.parametrize("stem", ["ca", "peer-ca"])
def test_ca_with_kubeadm_file_names_must_be_renamed(store: Keystore, stem: str) -> None:
    ca = own_ca()
    store.directory.mkdir()
    (store.directory / f"{stem}.crt").write_bytes(ca.certificate_pem)
    (store.directory / f"{stem}.key").write_bytes(ca.key_pem or b"")
    before = files(store)
    for act in (plan_ca, make_ca, lambda store, now: make_leaves(store, ONE, now)):
        names = (
            rf"/{stem}\.crt: the CA must be named {stem}\.pem, and its key"
            rf" {stem}-key\.pem"
        )
        with pytest.raises(UsageError, match=names):
            act(store, NOW)
        assert files(store) == before
    (store.directory / f"{stem}.crt").rename(store.directory / f"{stem}.pem")
    (store.directory / f"{stem}.key").rename(store.directory / f"{stem}-key.pem")
    assert files(store) == {
        f"{stem}.pem": ca.certificate_pem,
        f"{stem}-key.pem": ca.key_pem,
    }
    assert actions(make_ca(store, NOW))[f"{stem}.pem"] == "keep"


def test_ca_that_forbids_member_names_is_refused(store: Keystore) -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "company CA")])

    def bring(*domains: str) -> None:
        builder = x509.CertificateBuilder(
            name, name, key.public_key(), 1, NOW - DAY, NOW + YEAR
        )
        builder = builder.add_extension(
            x509.BasicConstraints(True, None), critical=True
        )
        limits = x509.NameConstraints(
            [x509.DNSName(domain) for domain in domains], None
        )
        certificate = builder.add_extension(limits, critical=True).sign(
            key, hashes.SHA256()
        )
        pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        put(store, ca=certificate.public_bytes(Encoding.PEM), ca_key=pem)

    bring("example.org")
    with pytest.raises(
        UsageError, match=r"/ca\.pem: the CA's name constraints forbid localhost, which"
    ) as caught:
        make_ca(store, NOW)
    assert "gen-ca" in caught.value.hint
    bring("localhost", "etcd01")
    make_ca(store, NOW)
    make_leaves(store, ONE, NOW)
    before = files(store)
    with pytest.raises(
        UsageError, match=r"/ca\.pem: the CA's name constraints forbid etcd02, which"
    ):
        make_leaves(store, THREE, NOW)
    assert files(store) == before


def test_expired_ca_is_not_replaced(full: Keystore) -> None:
    later, before = NOW + 11 * YEAR, files(full)
    attempts: list[Callable[[], object]] = [
        lambda: make_ca(full, later),
        lambda: plan_leaves(full, ONE, later),
        lambda: make_leaves(full, ONE, later),
        lambda: full.member_files(ONE[0], later),
    ]
    for act in attempts:
        with pytest.raises(UsageError, match=r"/ca\.pem: the CA expired on "):
            act()
    assert files(full) == before


@pytest.mark.parametrize("name", ["ca.pem", "members/etcd01/server-key.pem"])
def test_unreadable_file_is_reported(full: Keystore, name: str) -> None:
    path = full.directory / name
    path.unlink()
    path.mkdir()
    with pytest.raises(UsageError) as caught:
        plan_leaves(full, ONE, NOW)
    assert str(caught.value) == f"{path}: Is a directory" and caught.value.hint


def test_file_in_place_of_the_pki_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "pki").write_text("")
    store = Keystore(tmp_path / "pki", PkiSection())
    for act in (plan_ca, make_ca):
        with pytest.raises(UsageError, match="Not a directory"):
            act(store, NOW)


# Crashes, disk failures and concurrent runs


@pytest.mark.exhaustive
def test_killed_run_can_be_repeated(tmp_path: Path) -> None:
    def make(store: Keystore) -> None:
        make_ca(store, NOW)
        make_leaves(store, ONE, NOW)

    for at in range(1, 150):
        store = Keystore(tmp_path / str(at), PkiSection())
        if not killed(at, lambda store=store: make(store)):  # type: ignore[misc]
            break
        cas = {name: data for name, data in files(store).items() if name in CAS}
        done = actions(plan_ca(store, NOW)) if store.directory.exists() else {}
        made = make_ca(store, NOW)
        if done:
            assert actions(made) == done  # the plan was accurate
        for name, data in cas.items():
            assert files(store)[name] == data, (
                "a key or CA that was in place is never lost"
            )
        make_leaves(store, ONE, NOW)
        members = {
            f"members/etcd01/{role}{key}.pem" for role in ROLES for key in ("", "-key")
        }
        made = files(store).keys() - {"members/etcd01/serials"}
        assert made == CAS | members | {"client.pem", "client-key.pem"}
        got = store.member_files(ONE[0], NOW)
        assert got.client_ca != got.peer_ca
        assert {
            item.action for item in make_ca(store, NOW) + make_leaves(store, ONE, NOW)
        } == {"keep"}
    assert 30 < at < 149  # every kill point was exercised


def test_killed_run_still_records_the_serials_of_a_new_member(full: Keystore) -> None:
    directory = full.directory / "members/etcd01"
    for at in range(1, 100):
        shutil.rmtree(directory)
        if not killed(at, lambda: make_leaves(full, ONE, NOW)):
            break
        make_leaves(full, ONE, NOW)
        issued = revocation.serials_text(revocation.issued_in(directory))
        assert (directory / "serials").read_bytes() == issued
        assert not list(directory.glob(".*"))
    assert 10 < at < 99  # every kill point was exercised


def test_ca_whose_write_was_interrupted_is_completed(store: Keystore) -> None:
    make_ca(store, NOW)
    before = files(store)
    path = store.certificate("ca")
    path.rename(atomic_file.temporary_path(path))
    make_ca(store, NOW)
    assert files(store) == before


def test_full_disk_changes_nothing(
    full: Keystore, monkeypatch: pytest.MonkeyPatch
) -> None:
    fsync = os.fsync
    make_leaves(full, THREE[:2], NOW)
    before = files(full)
    new = {f"members/etcd03/{role}{key}.pem" for role in ROLES for key in ("", "-key")}
    new.add("members/etcd03/serials")
    for good in range(9):
        left = good

        def failing(handle: int) -> None:
            nonlocal left
            left -= 1
            if left < 0:
                raise OSError(errno.ENOSPC, "No space left on device")
            fsync(handle)

        with monkeypatch.context() as patched:
            patched.setattr(os, "fsync", failing)
            with pytest.raises(
                OpsError, match=r"cannot be written: No space left on device"
            ) as caught:
                make_leaves(full, THREE, NOW)
        assert caught.value.exit_code == 1 and caught.value.hint
        # Seven files and their directory are synced first; by the next sync, all files
        # are in place.
        assert files(full).items() >= before.items()
        assert files(full).keys() - before.keys() == (new if good == 8 else set())
    assert {item.action for item in make_leaves(full, THREE, NOW)} == {"keep"}


def test_run_waits_for_a_concurrent_writer(full: Keystore, clock: FakeClock) -> None:
    """A client.renew run from cron must not abort rotate-ca between two members."""
    with ExitStack() as other:
        other.enter_context(atomic_file.locked(full.directory))
        clock.on_sleep = lambda seconds: other.close()
        assert make_leaves(full, ONE, NOW)


def test_concurrent_run_is_refused_after_the_lock_timeout(
    full: Keystore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(atomic_file, "LOCK_TIMEOUT", 0)
    with atomic_file.locked(full.directory):
        attempts: list[Callable[[], object]] = [
            lambda: make_ca(full, NOW),
            lambda: make_leaves(full, ONE, NOW),
        ]
        for act in attempts:
            with pytest.raises(Refused, match="another run is writing here"):
                act()
        assert {item.action for item in plan_ca(full, NOW)} == {"keep"}
    make_ca(full, NOW)


def test_ca_key_is_made_private_even_if_issuing_fails(full):
    (full.directory / "ca-key.pem").chmod(0o644)
    (full.directory / "peer-ca-key.pem").unlink()
    with pytest.raises(UsageError, match="the CA's key is missing"):
        full.update(NOW, full.requests(THREE), cas=full.ca_stems())
    assert (full.directory / "ca-key.pem").stat().st_mode & 0o777 == 0o600


def test_nothing_is_written_if_the_ca_has_expired(store):
    bring_ca(store, own_ca(DAY, NOW - 2 * DAY))
    with pytest.raises(UsageError, match="the CA expired"):
        make_ca(store, NOW)
    assert {path.name for path in store.directory.iterdir()} == {"ca.pem", "ca-key.pem"}
