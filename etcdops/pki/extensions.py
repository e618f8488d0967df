"""Read a certificate's extensions one at a time.

`cryptography` parses all of them or none, and rejects some that etcd accepts, such as
the empty list of names that OpenSSL writes for ``issuerAltName = issuer:copy``.
"""

from functools import cache

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

EXTENSION_ERRORS = (ValueError, x509.UnsupportedGeneralNameType)
EXTENSIONS_TAG = 0xA3


@cache
def extensions_of(
    certificate: x509.Certificate,
) -> list[x509.Extension[x509.ExtensionType]]:
    """Return all extensions, with an ``UnrecognizedExtension`` for each corrupt one."""
    try:
        return list(certificate.extensions)
    except EXTENSION_ERRORS:
        [(_, fields)] = _split_der(certificate.tbs_certificate_bytes)
        [(_, extensions)] = _split_der(dict(_split_der(fields))[EXTENSIONS_TAG])
        return [_parse(content) for _, content in _split_der(extensions)]


def _parse(der: bytes) -> x509.Extension[x509.ExtensionType]:
    """Parse one extension by putting it alone into a signing request."""
    oid, *critical, value = (content for _, content in _split_der(der))
    raw = x509.UnrecognizedExtension(_parse_oid(oid), value)
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(x509.Name([]))
        .add_extension(raw, bool(critical))
        .sign(Ed25519PrivateKey.generate(), None)
    )
    try:
        parsed = request.extensions[0].value
    except EXTENSION_ERRORS:
        parsed = raw
    return x509.Extension(raw.oid, bool(critical), parsed)


def _split_der(data: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and content of each element in ``data``, which is valid DER."""
    elements = []
    while data:
        start = 2
        length = data[1]
        if length & 0x80:  # the other bits count the bytes that hold the length
            start += length & 0x7F
            length = int.from_bytes(data[2:start])
        elements.append((data[0], data[start : start + length]))
        data = data[start + length :]
    return elements


def _parse_oid(data: bytes) -> x509.ObjectIdentifier:
    """Decode numbers in base 128, the first of which combines two arcs."""
    numbers = []
    number = 0
    for byte in data:
        number = number << 7 | byte & 0x7F
        if not byte & 0x80:
            numbers.append(number)
            number = 0
    root = min(numbers[0] // 40, 2)
    arcs = [root, numbers[0] - 40 * root, *numbers[1:]]
    return x509.ObjectIdentifier(".".join(map(str, arcs)))
