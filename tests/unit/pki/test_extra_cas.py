"""Extra CAs: which files in pki.dir are trusted, and what the hosts receive."""

import hashlib
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from etcdops.errors import UsageError
from etcdops.pki import extra_cas
from etcdops.pki.ca import CA
from etcdops.pki.layout import PkiDir
from etcdops.pki.read_certificate import to_pem
from tests.support.builders.certificates import IS_CA, certificate

OWN, A, B, C = (certificate(f"CN={name}", IS_CA) for name in ("own", "a", "b", "c"))
CORRUPT = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
SECP256K1 = certificate(
    "CN=k1", IS_CA, public_key=ec.generate_private_key(ec.SECP256K1()).public_key()
)


def test_only_visible_pem_and_crt_files_are_trusted(tmp_path: Path) -> None:
    (tmp_path / "trusted").mkdir()
    for name, cas in {
        "2.crt": [C],
        "1.pem": [A, B],
        ".3.pem": [OWN],
        "4.pem.disabled": [OWN],
    }.items():
        (tmp_path / "trusted" / name).write_bytes(to_pem(cas))
    assert extra_cas.read_all(PkiDir(tmp_path), extra_cas.FOR_CLIENTS) == [A, B, C]
    assert extra_cas.read_all(PkiDir(tmp_path), extra_cas.FOR_PEERS) == []


@pytest.mark.parametrize(
    "content",
    [b"", b"text", to_pem([A]) + CORRUPT, to_pem([A, B])[:-40], to_pem([A, SECP256K1])],
    ids=["empty", "text", "corrupt", "truncated", "unsupported curve"],
)
def test_file_that_etcd_cannot_load_is_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "trusted").mkdir()
    (tmp_path / "trusted/company.pem").write_bytes(content)
    with pytest.raises(UsageError, match=r"company\.pem: "):
        extra_cas.read_all(PkiDir(tmp_path), extra_cas.FOR_CLIENTS)


@pytest.mark.parametrize(
    ("others", "added"), [([], []), ([OWN], []), ([B, OWN, A, B], [B, A])]
)
@pytest.mark.parametrize("end", [b"", b"\n\n"], ids=["no newline", "blank line"])
def test_bundle_adds_each_new_ca_once(others: list, added: list, end: bytes) -> None:
    own = b"\n" + to_pem([OWN]).rstrip()
    expected = own + b"\n" + to_pem(added) if added else own + end
    assert extra_cas.bundle(CA.load(own + end, None), others) == expected


def test_fingerprints_skip_unreadable_content() -> None:
    digest = hashlib.sha256(A.public_bytes(Encoding.DER)).digest()
    assert extra_cas.fingerprints_in(CORRUPT + to_pem([A])) == {digest.hex(":").upper()}
    assert extra_cas.fingerprints_in(None) == set()


@pytest.mark.parametrize(
    ("subject", "words"),
    [("CN=../Root 1,O=Example", "example-root-1"), (f"CN=a{'b' * 60}", "b" * 60)],
)
def test_file_name_is_safe_and_unique(subject: str, words: str) -> None:
    ca = certificate(subject, IS_CA)
    digest = hashlib.sha256(ca.public_bytes(Encoding.DER)).hexdigest()
    assert extra_cas.file_name(ca) == f"{words}-{digest[:8]}.pem"
