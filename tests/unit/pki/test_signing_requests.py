"""Certificates for keys that are elsewhere, and requests for a CA that is elsewhere."""

from __future__ import annotations

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509

from etcdops.config.settings import Member, PkiSection
from etcdops.errors import UsageError
from etcdops.pki import signing_requests
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.keystore import Keystore
from etcdops.pki.signing_requests import read_key
from etcdops.tasks.clients import certificate
from etcdops.tasks.clients.application import Application, client_dir
from tests.unit.keystore import make_ca, make_leaves, plan_leaves

NOW = datetime.now(UTC).replace(microsecond=0)
LATER = NOW + timedelta(days=360)
MEMBERS = [Member(name="etcd01", address="192.0.2.11")]
COMPANY = CA.create("company", "ecdsa-p256", timedelta(days=3650), NOW)
STEMS = [*(f"members/etcd01/{role}" for role in ("server", "peer", "client")), "client"]


def openssl(directory: Path, *words: str) -> bytes:
    """A request as somebody else makes it."""
    argv = [
        "openssl",
        "req",
        "-new",
        "-nodes",
        "-subj",
        "/CN=other",
        "-keyout",
        directory / "own-key.pem",
        *words,
    ]
    return subprocess.run(argv, check=True, capture_output=True).stdout


@pytest.mark.parametrize(
    "kind",
    [["rsa:2048"], ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"], ["ed25519"]],
    ids=str,
)
def test_the_key_of_an_application_stays_where_it_is(
    tmp_path: Path, kind: list[str]
) -> None:
    """The subject is ours, whatever the request says: it names the user in etcd."""
    store = Keystore(tmp_path / "pki", PkiSection())
    make_ca(store, NOW)
    csr = openssl(tmp_path, "-text", "-newkey", *kind)
    shop = Application(name="shop", prefix="/shop/")
    directory = client_dir(store, "shop")
    directory.mkdir(parents=True)
    (directory / certificate.CSR_FILE).write_bytes(csr)  # client.add does that
    certificate.issue(store, shop, NOW)
    issued = x509.load_pem_x509_certificate((directory / "client.pem").read_bytes())
    assert (issued.subject.rfc4514_string(), issued.public_key()) == (
        "CN=shop",
        read_key(csr, ""),
    )
    assert not (directory / "client-key.pem").exists()
    assert certificate.plan(store, shop, NOW) == []
    assert certificate.plan(store, shop, LATER)[0].action == "renew"
    certificate.issue(store, shop, LATER)
    assert not (directory / "client-key.pem").exists()


@pytest.mark.parametrize(
    ("words", "says"),
    [
        (["-newkey", "rsa:1024"], "unsupported key type or size"),
        (
            ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:secp256k1"],
            "unsupported key type or size",
        ),
    ],
    ids=["small", "curve"],
)
def test_a_key_that_etcd_cannot_use(
    tmp_path: Path, words: list[str], says: str
) -> None:
    with pytest.raises(UsageError, match=says):
        read_key(openssl(tmp_path, *words), "app.csr")


def test_a_file_that_is_no_request() -> None:
    with pytest.raises(UsageError, match=r"app\.csr: is not a signing request"):
        read_key(COMPANY.certificate_pem, "app.csr")


def answer(directory: Path, stem: str, now: datetime) -> None:
    """What the company's CA does: it signs the request as it is."""
    csr = x509.load_pem_x509_csr((directory / f"{stem}.csr").read_bytes())
    names = [
        extension.value
        for extension in csr.extensions
        if isinstance(extension.value, x509.SubjectAlternativeName)
    ]
    addresses = tuple(str(address.value) for name in names for address in name)
    name = csr.subject.rfc4514_string().removeprefix("CN=")
    request = LeafRequest(
        "server" if names else "client", name, addresses, key=csr.public_key()
    )
    (directory / f"{stem}.pem").write_bytes(
        COMPANY.issue(request, "ecdsa-p256", timedelta(days=365), now).certificate_pem
    )


def test_a_ca_whose_key_is_elsewhere(tmp_path: Path) -> None:
    """Requests are kept until they are answered, and the old key works until then."""
    store, directory = Keystore(tmp_path, PkiSection()), tmp_path
    (directory / "ca.pem").write_bytes(COMPANY.certificate_pem)
    with pytest.raises(UsageError, match="the CA's key is missing") as caught:
        make_leaves(store, MEMBERS, NOW)
    assert "gen-server-cert --requests" in caught.value.hint
    wanted = store.requests(MEMBERS)
    assert [item.path for item in signing_requests.update(store, wanted, NOW)] == [
        f"{stem}.csr" for stem in STEMS
    ]
    written = {stem: (directory / f"{stem}.csr").read_bytes() for stem in STEMS}
    assert {item.action for item in signing_requests.update(store, wanted, NOW)} == {
        "keep"
    }
    assert {stem: (directory / f"{stem}.csr").read_bytes() for stem in STEMS} == written
    for stem in STEMS:
        answer(directory, stem, NOW)
    assert {item.action for item in plan_leaves(store, MEMBERS, NOW)} == {"keep"}
    assert {item.action for item in make_leaves(store, MEMBERS, NOW)} == {"keep"}
    assert not [*directory.rglob("*.csr"), *directory.rglob("*requested*")]
    old = (directory / "client-key.pem").read_bytes()
    assert signing_requests.update(store, wanted, NOW) == []
    assert len(signing_requests.update(store, wanted, LATER)) == len(STEMS)
    assert (directory / "client-key.pem").read_bytes() == old
    assert plan_leaves(store, MEMBERS, LATER)[0].action == "keep"
    answer(directory, "client", LATER)
    make_leaves(store, MEMBERS, LATER)
    assert (directory / "client-key.pem").read_bytes() != old
