"""The certificate revocation list (CRL): its format, contents and deployment."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from etcdops import paths, tolerated
from etcdops.config.settings import Member, PkiSection
from etcdops.errors import UsageError
from etcdops.pki import revocation
from etcdops.pki.keystore import Keystore
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.preflight.tls import revocation_list_lost
from etcdops.remote.hosts.resources import File
from etcdops.tasks.clients import certificate
from etcdops.tasks.clients.application import Application, client_dir
from tests.support.builders.cluster_state import TOKEN, config, fresh, serving
from tests.support.builders.keystore import make_ca, make_leaves

NOW = datetime.now(UTC).replace(microsecond=0)
MEMBER = Member(name="etcd01", address="192.0.2.11")
SETTING_NAME = "ETCD_CLIENT_CRL_FILE"
SETTING = b'ETCD_CLIENT_CRL_FILE="/etc/etcd/ssl/revoked.crl"\n'


def test_crl_round_trips_as_der() -> None:
    der = revocation.build_crl({1, 2**150}, NOW)
    assert der.startswith(b"\x30")
    assert revocation.parse(der, "x") == {1, 2**150}
    with pytest.raises(UsageError, match="x: is not a revocation list in DER"):
        revocation.parse(b"-----BEGIN X509 CRL-----\n", "x")
    with pytest.raises(
        UsageError, match=r"revoked\.crl: is not a revocation list in DER"
    ):
        revocation.is_for_members(b"-----BEGIN X509 CRL-----\n")


def test_serials_are_added_even_if_one_is_already_listed(tmp_path: Path) -> None:
    for serials in ({1}, {1, 2}):
        revocation.add(tmp_path, serials, NOW, for_members=False)
    assert revocation.read(tmp_path) == {1, 2}


def test_renewed_certificates_are_revoked_too(tmp_path: Path) -> None:
    """Superseded certificates would otherwise keep working until they expire."""
    store = Keystore(tmp_path, PkiSection())
    make_ca(store, NOW)
    seen = set()
    for days in (0, 1, 2):
        now = NOW + timedelta(days=days)
        certificate.issue(
            replace(store, retiring=frozenset(seen)),
            Application(name="shop", prefix="/shop/"),
            now,
        )
        seen |= {
            *revocation.serials_of(
                (client_dir(store, "shop") / "client.pem").read_bytes()
            )
        }
    assert len(seen) == 3
    assert revocation.serials_in(client_dir(store, "shop")) == seen


@pytest.fixture
def store(tmp_path: Path) -> Keystore:
    """A keystore with all the files that a deploy creates."""
    store = Keystore(tmp_path, PkiSection())
    make_ca(store, NOW)
    make_leaves(store, [MEMBER], NOW)
    return store


def wanted(store: Keystore, facts: HostFacts, **cluster: Any) -> bytes | None:
    """Return the CRL that a host would get, checking that etcd.conf is consistent."""
    want = desired.DesiredHost(
        config(**cluster), MEMBER, facts, TOKEN, store.member_files(MEMBER, NOW)
    )
    files = {
        file.path: file.content
        for file in desired.distribute(want)
        if isinstance(file, File)
    }
    assert (SETTING in desired.etcd_conf(want)) == (paths.REVOKED in files)
    return files.get(paths.REVOKED)


def test_new_member_starts_with_an_empty_crl(store: Keystore) -> None:
    assert wanted(store, fresh("etcd01")) == revocation.empty()
    assert revocation.parse(revocation.empty(), "x") == frozenset()
    with_list = serving("etcd01", conf={"ETCD_CLIENT_CRL_FILE": paths.REVOKED})
    assert wanted(store, with_list) == revocation.empty()
    assert (
        wanted(store, fresh("etcd01"), settings={"client-crl-file": "/my.crl"}) is None
    )


@pytest.mark.parametrize("crl", [paths.REVOKED, "/my.crl"])
def test_our_crl_stays_if_only_the_running_process_has_it(
    store: Keystore, crl: str
) -> None:
    """disable-tls can be interrupted between writing etcd.conf and the restart."""
    facts = serving(
        "etcd01", conf={}, running=dict.fromkeys(desired.REVOCATION_SETTINGS, crl)
    )
    want = desired.DesiredHost(
        config(), MEMBER, facts, TOKEN, store.member_files(MEMBER, NOW)
    )
    expected = 2 if crl == paths.REVOKED else 0
    assert desired.etcd_conf(want).count(b"_CRL_FILE=") == expected


def test_existing_members_get_a_crl_at_the_first_revocation(
    store: Keystore,
) -> None:
    """Until then the hosts' files stay unchanged, so no member has to restart."""
    assert wanted(store, serving("etcd01")) is None
    listed = revocation.build_crl({1}, NOW)
    (store.directory / "revoked.crl").write_bytes(listed)
    assert wanted(store, serving("etcd01")) == wanted(store, fresh("etcd01")) == listed


def test_member_gets_a_crl_when_it_starts_to_use_tls(store: Keystore) -> None:
    plain = serving(running={"ETCD_LISTEN_CLIENT_URLS": "http://127.0.0.1:2379"})
    assert wanted(store, plain) == revocation.empty()


@pytest.mark.parametrize(
    "running", [{}, {"ETCD_CLIENT_CRL_FILE": paths.REVOKED}], ids=["no list", "clients"]
)
def test_peer_port_gets_the_crl_once_a_member_is_revoked(
    store: Keystore, running: dict[str, str]
) -> None:
    """Adding the CRL sooner would needlessly restart members of existing clusters."""

    def has_list(facts: HostFacts) -> bool:
        want = desired.DesiredHost(
            config(), MEMBER, facts, TOKEN, store.member_files(MEMBER, NOW)
        )
        return b"ETCD_PEER_CRL_FILE" in desired.etcd_conf(want)

    old, new = (
        serving("etcd01", conf=running),
        serving(
            "etcd01",
            conf={**running, "ETCD_PEER_CRL_FILE": paths.REVOKED, SETTING_NAME: "x"},
        ),
    )
    assert (has_list(fresh("etcd01")), has_list(old), has_list(new)) == (
        True,
        False,
        True,
    )
    # An application's certificate, which the peer port rejects anyway.
    revocation.add(store.directory, {1}, NOW, for_members=False)
    assert not has_list(old)
    revocation.add(store.directory, {2}, NOW, for_members=True)
    revocation.add(store.directory, {3}, NOW, for_members=False)
    assert has_list(old)
    assert revocation.read(store.directory) == {1, 2, 3}


ONE, TWO = revocation.build_crl({1}, NOW), revocation.build_crl({1, 2}, NOW)


@pytest.mark.parametrize(
    ("on_host", "here", "refused"),
    [
        (b"", None, False),
        (b"", revocation.empty(), False),
        (revocation.empty(), None, False),
        (revocation.empty(), ONE, False),
        (ONE, TWO, False),
        (b"damaged", None, False),
        (ONE, None, True),
        (TWO, ONE, True),
    ],
)
def test_crl_that_would_undo_a_revocation_is_refused(
    on_host: bytes, here: bytes | None, refused: bool
) -> None:
    reasons = list(revocation_list_lost(fresh("etcd01", revocation_list=on_host), here))
    assert ["lists revoked certificates" in str(reason) for reason in reasons] == [
        True
    ] * refused
    assert all(reason.kind == "revocation-list-lost" for reason in reasons)


def test_interrupted_renewal_still_records_the_new_serial(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = Keystore(tmp_path, PkiSection())
    make_ca(store, NOW)
    shop = Application(name="shop", prefix="/shop/")
    certificate.issue(store, shop, NOW)
    rename = Path.replace

    def rename_and_die(path: Path, target: Path) -> None:
        rename(path, target)
        if target.name == "client.pem":
            raise KeyboardInterrupt

    monkeypatch.setattr(Path, "replace", rename_and_die)
    later = NOW + timedelta(days=1)
    directory = client_dir(store, "shop")
    renewing = replace(store, retiring=revocation.serials_in(directory))
    with pytest.raises(KeyboardInterrupt):
        certificate.issue(renewing, shop, later)
    (directory / "client.pem").unlink()  # moved to the application's host
    assert len(revocation.serials_in(directory)) == 2


def test_empty_crl_has_a_fixed_date() -> None:
    """Any change to its bytes would be deployed as a new list."""
    revocation.empty.cache_clear()
    crl = x509.load_der_x509_crl(revocation.empty())
    assert crl.last_update_utc == datetime(2025, 12, 31, 23, 55, tzinfo=UTC)
    assert crl.next_update_utc == datetime(2125, 12, 8, tzinfo=UTC)
    assert not revocation.is_for_members(revocation.empty())


# A CRL's serial numbers, and whether it also applies to the peer port.
Contents = tuple[set[int], bool]

MERGES = pytest.mark.parametrize(
    ("listed", "added", "expected"),
    [
        (None, ({1}, False), ({1}, False)),
        (({1}, False), ({2}, False), ({1, 2}, False)),
        (({1}, False), ({1, 2}, False), ({1, 2}, False)),
        (({1}, True), ({2}, False), ({1, 2}, True)),
        (({1}, False), ({2}, True), ({1, 2}, True)),
        (({1, 2}, False), ({1}, True), ({1, 2}, True)),
        (({1, 2}, False), ({1}, False), ({1, 2}, False)),
        (({1, 2}, True), ({1}, False), ({1, 2}, True)),
        (({1, 2}, True), ({1}, True), ({1, 2}, True)),
    ],
)


def crl_of(contents: Contents) -> bytes:
    serials, for_members = contents
    return revocation.build_crl(serials, NOW - timedelta(1), for_members=for_members)


def contents_of(der: bytes) -> Contents:
    return {*revocation.parse(der, "x")}, revocation.is_for_members(der)


@MERGES
def test_adding_keeps_all_revocations_and_rewrites_only_if_needed(
    tmp_path: Path, listed: Contents | None, added: Contents, expected: Contents
) -> None:
    path = tmp_path / "revoked.crl"
    if listed:
        path.write_bytes(crl_of(listed))
        path.chmod(0o644)
    revocation.add(tmp_path, added[0], NOW, for_members=added[1])
    assert contents_of(path.read_bytes()) == expected
    assert (path.read_bytes() == crl_of(expected)) == (listed == expected)
    assert path.stat().st_mode & 0o777 == 0o644


@MERGES
def test_union_keeps_the_revocations_of_both_lists(
    listed: Contents | None, added: Contents, expected: Contents
) -> None:
    merged = revocation.union(listed and crl_of(listed), crl_of(added))
    assert contents_of(merged) == expected
    assert (merged == crl_of(expected)) == (expected in (listed, added))


def test_corrupt_host_crl_counts_as_empty_and_is_echoed() -> None:
    echoed: list[str] = []
    with tolerated.printing(echoed.append):
        assert revocation.revoked_only_on_host(b"corrupt", ONE) == frozenset()
    (line,) = echoed
    assert "the host's list: is not a revocation list" in line


def test_corrupt_certificate_has_no_serial_and_is_echoed() -> None:
    echoed: list[str] = []
    with tolerated.printing(echoed.append):
        assert revocation.serials_of(b"corrupt") == []
    (line,) = echoed
    assert line.startswith("tolerated in etcdops.pki.revocation:")


def test_corrupt_local_crl_is_reported_and_kept(tmp_path: Path) -> None:
    (tmp_path / "revoked.crl").write_bytes(b"corrupt")
    for act in (
        lambda: revocation.add(tmp_path, {1}, NOW, for_members=False),
        lambda: revocation.revoked_only_on_host(ONE, b"corrupt"),
        lambda: revocation.union(b"corrupt", ONE),
        lambda: revocation.union(ONE, b"corrupt"),
    ):
        with pytest.raises(UsageError, match=r"revoked\.crl: "):
            act()
    assert (tmp_path / "revoked.crl").read_bytes() == b"corrupt"


def test_recorded_serials_accumulate_by_origin(tmp_path: Path) -> None:
    for serial in (0x1B, 0xA):
        revocation.record_serials(tmp_path, [serial])
        revocation.record_other_serials(tmp_path, [serial + 1])
    assert {
        path.name: (path.read_bytes(), path.stat().st_mode & 0o777)
        for path in tmp_path.iterdir()
    } == {"serials": (b"A\n1B\n", 0o644), "other-serials": (b"B\n1C\n", 0o644)}
    assert revocation.issued_in(tmp_path) == {0xA, 0x1B}
    assert revocation.serials_in(tmp_path) == {0xA, 0xB, 0x1B, 0x1C}


@pytest.mark.parametrize(
    ("options", "in_use"), [({}, {1, 2, 3, 4}), ({"without": "etcd01"}, {1, 3, 4})]
)
def test_serials_in_use_belong_to_the_operator_and_the_members(
    tmp_path: Path, options: dict[str, str], in_use: set[int]
) -> None:
    for directory, serials in {
        ".": [1],
        "members/etcd01": [2, 3],
        "members/etcd010": [3, 4],
        "clients/shop": [5],
    }.items():
        revocation.record_serials(tmp_path / directory, serials)
    assert revocation.in_use(tmp_path, **options) == in_use
