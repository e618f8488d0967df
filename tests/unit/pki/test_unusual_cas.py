"""CAs that etcd accepts, although they are old or not strictly valid."""

import ssl
from datetime import UTC, datetime, timedelta

import pytest

from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.read_certificate import PemError
from etcdops.pki.renewal import issuers_of
from tests.support.builders.unusual_cas import (
    CA_TRUE,
    EMPTY_NAMES,
    SEQUENCE,
    der,
    extension,
    unusual_ca,
)

ONLY_SIGNATURES = extension("551d0f", der(3, b"\x07\x80"))  # a key usage
PRIVATE = extension("2b0601040182371509", der(5), critical=True)


@pytest.mark.parametrize(
    ("extensions", "version"), [((), 1), ((CA_TRUE, EMPTY_NAMES), 3)]
)
def test_ca_issues_certificates(extensions: tuple[bytes, ...], version: int) -> None:
    ca = CA.load(*unusual_ca(*extensions, version=version))
    now = datetime.now(UTC)
    request = LeafRequest("server", "etcd01")
    pair = ca.issue(request, "ecdsa-p256", timedelta(days=1), now)
    assert ca.why_unusable(pair, request, now) == ""
    assert len(issuers_of(pair.certificate_pem, ca.certificate_pem)) == 1


@pytest.mark.parametrize(
    ("extensions", "version", "message"),
    [
        ((), 3, "is not a CA certificate"),
        ((EMPTY_NAMES,), 3, "is not a CA certificate"),
        ((CA_TRUE, EMPTY_NAMES, ONLY_SIGNATURES), 3, "is not a CA certificate"),
        ((CA_TRUE, EMPTY_NAMES, PRIVATE), 3, "support: 1.3.6.1.4.1.311.21.9"),
        ((CA_TRUE, extension("551d1e", der(SEQUENCE, der(5)))), 3, "certificate"),
        ((CA_TRUE, CA_TRUE), 3, "certificate"),
        ((), 2, "is not encoded as RFC 5280 requires"),
    ],
)
def test_unusable_ca_is_refused(extensions, version: int, message: str) -> None:
    with pytest.raises(PemError, match=message):
        CA.load(*unusual_ca(*extensions, version=version, bits=1024))


def test_bundle_may_contain_a_ca_with_an_unknown_key_type() -> None:
    own, key = unusual_ca(CA_TRUE)
    rsa, unknown = bytes.fromhex("f70d010101"), bytes.fromhex("f70d01017f")
    other = ssl.PEM_cert_to_DER_cert(unusual_ca(CA_TRUE, bits=1024)[0].decode())
    bundle = ssl.DER_cert_to_PEM_cert(other.replace(rsa, unknown)).encode() + own
    for key_pem in (key, None):
        assert CA.load(bundle, key_pem).issuers == CA.load(own, None).issuers
