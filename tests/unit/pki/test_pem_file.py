"""Handling of certificates, keys and CSRs that are mangled, misnamed or not PEM."""

import re
import subprocess
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    pkcs7,
    pkcs12,
)

from etcdops.config.settings import PkiSection
from etcdops.errors import UsageError
from etcdops.output.markup import plain
from etcdops.pki import signing_requests
from etcdops.pki.ca import CA
from etcdops.pki.keystore import Keystore
from etcdops.pki.pem_file import normalize_pem
from etcdops.pki.read_certificate import load_key, read_certificate
from tests.support.builders.keystore import NOW, ONE, make_ca, make_leaves, plan_ca

OWN = CA.create("Our CA", "ecdsa-p256", timedelta(days=9999), NOW)
CERT, KEY = OWN.certificate_pem, OWN.key_pem or b""
PARSED = read_certificate(CERT)
DER = PARSED.public_bytes(Encoding.DER)
KEY_DER = load_key(KEY).private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
PFX = pkcs12.serialize_key_and_certificates(
    b"ca", load_key(KEY), PARSED, None, NoEncryption()
)

READ: dict[str, Callable[[bytes], bytes]] = {
    "one line": lambda pem: pem.replace(b"\n", b""),
    "spaces for line breaks": lambda pem: pem.replace(b"\n", b" "),
    "old Mac": lambda pem: pem.replace(b"\n", b"\r"),
    "indented": lambda pem: b"".join(
        b"    " + line for line in pem.splitlines(keepends=True)
    ),
    "quoted in a mail": lambda pem: b"".join(
        b"> " + line for line in pem.splitlines(keepends=True)
    ),
    "empty lines": lambda pem: pem.replace(b"\n", b"\n\n"),
    "UTF-16": lambda pem: pem.decode().encode("utf-16"),
    "a string of JSON": lambda pem: b'"' + pem.replace(b"\n", b"\\n") + b'"',
    "long dashes": lambda pem: pem.replace(b"-----", "\u2014\u2013".encode()),
    "a byte-order mark": lambda pem: b"\xef\xbb\xbf" + pem,
}


@pytest.mark.parametrize("change", READ.values(), ids=READ.keys())
@pytest.mark.parametrize("pem", [CERT, KEY, CERT + CERT])
def test_mangled_pem_is_normalized(
    pem: bytes, change: Callable[[bytes], bytes]
) -> None:
    assert normalize_pem(change(pem)) == pem


def test_only_pem_that_needs_repair_is_changed() -> None:
    for pem in (
        CERT,
        b"Our CA:\n\n" + CERT.replace(b"\n", b"\r\n") + b"\n# end",
        CERT.strip(),
        b"",
        b"garbage",
    ):
        assert normalize_pem(pem) == pem
    assert normalize_pem(CERT.strip() + CERT) == CERT + CERT


# Each case holds the content of ca.pem, the expected diagnosis, and whether the hint is
# a command that fixes the file.
KINDS: dict[str, tuple[bytes, str, bool]] = {
    "empty": (b"\n", "it is empty", False),
    "DER": (DER, "it is DER", True),
    "PKCS#7": (
        pkcs7.serialize_certificates([PARSED], Encoding.PEM),
        "it is PKCS#7",
        True,
    ),
    "PKCS#7 in DER": (
        pkcs7.serialize_certificates([PARSED], Encoding.DER),
        "it is PKCS#7",
        True,
    ),
    "PKCS#12": (PFX, "it is PKCS#12", True),
    "cut off": (CERT[:200], "it is truncated", False),
    "TRUSTED": (
        CERT.replace(b" CERTIFICATE", b" TRUSTED CERTIFICATE"),
        "it is a TRUSTED CERTIFICATE",
        True,
    ),
    "a request": (
        CERT.replace(b" CERTIFICATE", b" CERTIFICATE REQUEST"),
        "it is a signing request",
        False,
    ),
}


@pytest.mark.parametrize(("content", "said", "helps"), KINDS.values(), ids=KINDS.keys())
def test_non_pem_formats_are_identified(
    content: bytes, said: str, helps: bool, tmp_path: Path
) -> None:
    store = Keystore(tmp_path / "a FILE", PkiSection())
    store.directory.mkdir()
    (store.directory / "ca.pem").write_bytes(content)
    with pytest.raises(UsageError) as caught:
        plan_ca(store, NOW)
    assert (
        caught.value.message
        == f"{store.directory}/ca.pem: is not a PEM certificate: {said}"
    )
    if helps:
        _follow(caught.value)
        assert plan_ca(store, NOW)[0].action == "keep"


def _follow(error: UsageError) -> None:
    """Run the commands in the hint of ``error``."""
    commands = re.sub("(-nokeys|-nocerts)", r"\1 -passin pass:", plain(error.hint))
    subprocess.run(["sh", "-ec", commands], check=True)


@pytest.mark.parametrize("content", [KEY_DER, PFX], ids=["DER", "PKCS#12"])
def test_the_hint_for_a_key_does_not_destroy_it(content: bytes, tmp_path: Path) -> None:
    """`openssl pkey` truncates its input file if that is also the output file."""
    store = Keystore(tmp_path, PkiSection())
    (tmp_path / "ca.pem").write_bytes(CERT)
    (tmp_path / "ca-key.pem").write_bytes(content)
    with pytest.raises(UsageError, match="is not a PEM private key") as caught:
        plan_ca(store, NOW)
    _follow(caught.value)
    assert plan_ca(store, NOW)[0].action == "keep"


@pytest.mark.parametrize(
    ("certificate", "key"),
    [
        ("ca.pem.txt", "ca-key.pem.txt"),
        ("CA.pem", "CA-key.pem"),
        ("rootCA.pem", "rootCA.key"),
        ("ca (1).pem", "ca-key (1).pem"),
        ("our company", "secret"),
    ],
)
def test_a_ca_with_another_name_is_not_ignored(
    certificate: str, key: str, tmp_path: Path
) -> None:
    store = Keystore(tmp_path, PkiSection())
    (tmp_path / "README.md").write_bytes(CERT)
    (tmp_path / "notes.txt").write_text(
        "the file with -----BEGIN CERTIFICATE----- is on its way"
    )
    assert plan_ca(store, NOW)[0].action == "make"
    (tmp_path / certificate).write_bytes(CERT)
    (tmp_path / key).write_bytes(KEY)
    with pytest.raises(UsageError) as caught:
        plan_ca(store, NOW)
    assert f"/{certificate}: the CA must be named ca.pem" in caught.value.message
    assert caught.value.hint.startswith("rename the files")
    (tmp_path / certificate).rename(tmp_path / "ca.pem")
    (tmp_path / key).rename(tmp_path / "ca-key.pem")
    assert plan_ca(store, NOW)[0].action == "keep"


def test_dangling_pki_symlink_is_reported(tmp_path: Path) -> None:
    (tmp_path / "pki").symlink_to("/mnt/no-such-disk")
    with pytest.raises(
        UsageError, match="pki: is a link to /mnt/no-such-disk, which does not exist"
    ):
        plan_ca(Keystore(tmp_path / "pki", PkiSection()), NOW)


def test_file_in_place_of_the_pki_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "pki").write_text("/mnt/usb/pki")
    with pytest.raises(UsageError, match="pki: Not a directory"):
        plan_ca(Keystore(tmp_path / "pki", PkiSection()), NOW)


def test_symlink_is_preserved_when_its_certificate_is_renewed(tmp_path: Path) -> None:
    store = Keystore(tmp_path / "pki", PkiSection())
    make_ca(store, NOW)
    (tmp_path / "mine.pem").write_text("old")
    link = store.directory / "client.pem"
    link.symlink_to("../mine.pem")
    make_leaves(store, ONE, NOW)
    assert link.is_symlink() and read_certificate((tmp_path / "mine.pem").read_bytes())


def test_certificates_from_an_external_ca_are_checked(tmp_path: Path) -> None:
    store = Keystore(tmp_path, PkiSection())
    (tmp_path / "ca.pem").write_bytes(CERT)
    wanted = store.requests(ONE)
    signing_requests.update(store, wanted, NOW)
    server, directory = "members/etcd01/server", tmp_path / "members/etcd01"

    def refusal() -> str:
        with pytest.raises(UsageError) as caught:
            make_leaves(store, ONE, NOW)
        return str(caught.value).removeprefix(f"{tmp_path}/") + "; " + caught.value.hint

    assert (
        refusal() == f"{server}.pem: there is none yet; have your CA sign"
        f" {directory}/server.csr, and save the result as that .pem"
    )
    answers = {}
    for stem, request in wanted.items():
        key = x509.load_pem_x509_csr(
            (tmp_path / f"{stem}.csr").read_bytes()
        ).public_key()
        asked = replace(request, key=key)
        answer = OWN.issue(asked, "ecdsa-p256", timedelta(days=99), NOW)
        answers[stem] = answer.certificate_pem
        (tmp_path / f"{stem}.pem").write_bytes(answers[stem])
    (directory / "server.pem").rename(directory / "server.crt")
    assert refusal().startswith(
        f"{server}.crt: the certificate must be named server.pem"
    )
    (directory / "server.crt").rename(directory / "server.pem")
    (directory / "server.pem").write_bytes(
        read_certificate(answers[server]).public_bytes(Encoding.DER)
    )
    assert refusal().startswith(
        f"{server}.pem: is not a PEM certificate: it is DER; `mv "
    )
    (directory / "server.pem").write_bytes(CERT.strip() + answers[server])
    assert "rewritten" in next(
        item.why
        for item in make_leaves(store, ONE, NOW)
        if item.path == f"{server}.pem"
    )
    assert (directory / "server.pem").read_bytes() == answers[server] + CERT
    assert (directory / "server-key.pem").exists()


@pytest.mark.sshd
def test_openssh_key_is_identified_and_can_be_converted(tmp_path: Path) -> None:
    key = serialization.load_der_private_key(KEY_DER, None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.OpenSSH,
        serialization.NoEncryption(),
    )
    store = Keystore(tmp_path, PkiSection())
    (tmp_path / "ca.pem").write_bytes(CERT)
    (tmp_path / "ca-key.pem").write_bytes(key)
    with pytest.raises(UsageError, match="OpenSSH's format") as caught:
        plan_ca(store, NOW)
    _follow(caught.value)
    assert plan_ca(store, NOW)[0].action == "keep"
