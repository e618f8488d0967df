"""Repair and diagnose user-supplied PEM files.

Editors, copy and paste, and JSON exports often mangle PEM files. ``normalize_pem``
restores the form that etcd reads. If a file is in a different format altogether,
``explain`` identifies the format and suggests a conversion.
"""

import re
import shlex
import ssl
from collections.abc import Iterator
from pathlib import Path

from etcdops import file_encoding

CERTIFICATE = "certificate"
KEY = "private key"
REQUEST = "signing request"

# Matches a block that both parsers accept. Go requires each marker to be on a line of
# its own, and `cryptography` rejects empty lines inside a block.
_BLOCK = re.compile(
    rb"^-----BEGIN ([A-Z0-9 ]+)-----[ \t\r]*\n(?:[ \t]*[^\s-].*\n)+-----END \1-----["
    rb" \t\r]*$",
    re.MULTILINE,
)
_DASHES = "[-\u2010-\u2015\u2212]+"  # word processors substitute long dashes
_ANY_BLOCK = re.compile(rf"BEGIN ([A-Z0-9 ]+?) *{_DASHES}([^:]*?){_DASHES} *END \1")
_DER = rb"\x30(?:[\x00-\x80]|\x81.|\x82..|\x83...)"  # the start of an ASN.1 SEQUENCE
_TOOLS = {CERTIFICATE: "x509", KEY: "pkey", REQUEST: "req"}


def normalize_pem(data: bytes) -> bytes:
    """Return ``data`` in a form in which etcd finds every PEM block.

    Well-formed data is returned as is, apart from byte order marks, and so is data that
    cannot be repaired. Otherwise the result has only the blocks, with correct line
    breaks.
    """
    data = data.replace(b"\xef\xbb\xbf-----BEGIN", b"-----BEGIN")
    if data.count(b"-----BEGIN ") == len(_BLOCK.findall(data)) > 0:
        return data
    # Text copied from JSON has escaped line breaks.
    text = re.sub(r"\\[rn]", "\n", file_encoding.decode(data))
    blocks = _ANY_BLOCK.findall(text)
    if len(blocks) != text.count("BEGIN "):
        return data
    return "".join(_format_block(kind, body) for kind, body in blocks).encode() or data


def _format_block(kind: str, body: str) -> str:
    """Return a PEM block with its body wrapped at 64 columns."""
    lines = re.findall(".{1,64}", re.sub("[^A-Za-z0-9+/=]", "", body))
    return "\n".join([f"-----BEGIN {kind}-----", *lines, f"-----END {kind}-----", ""])


def has_certificate(data: bytes) -> bool:
    """Return whether ``data`` appears to contain a certificate in any format."""
    any_form = rb"\x30[\x81-\x83]|.*BEGIN (PKCS7|[\w ]*CERTIFICATE)-+\s+M"
    return bool(re.match(any_form, normalize_pem(data), re.DOTALL))


def explain(data: bytes, wanted: str) -> tuple[str, str]:
    """Return a message and a hint for ``data`` that is not a valid ``wanted``.

    ``wanted`` is ``CERTIFICATE``, ``KEY`` or ``REQUEST``. The message is phrased to
    follow a file name. Pass the hint to ``format_hint``.
    """
    message = f"is not a {wanted}" if wanted == REQUEST else f"is not a PEM {wanted}"
    for pattern, diagnosis, hint in _file_formats(wanted):
        if re.match(pattern, normalize_pem(data), re.DOTALL):
            return f"{message}: {diagnosis}", hint
    if wanted == CERTIFICATE and _is_read_by_openssl(data):
        return (
            "has a certificate that is not encoded as RFC 5280 requires",
            "have it reissued with a current tool",
        )
    block = wanted.upper().replace("SIGNING", "CERTIFICATE")
    return message, f"it must contain a -----BEGIN {block}----- block"


def _is_read_by_openssl(data: bytes) -> bool:
    """Return whether OpenSSL, which is more lenient, can read ``data``."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(cadata=normalize_pem(data).decode("ascii"))
    except ValueError, ssl.SSLError:
        return False
    return True


def _file_formats(wanted: str) -> Iterator[tuple[bytes, str, str]]:
    """Yield (pattern, diagnosis, hint) for each format that is mistaken for ``wanted``.

    The first match counts. Each hint is a template for ``format_hint``. The commands
    rename the file first, because `openssl pkey` truncates its input if the output is
    the same file.
    """
    rename = "`mv {file} {file}.old`"
    convert = "-in {file}.old -out {file}"
    yield rb"\s*\Z", "it is empty", "put the right file here"
    yield (
        _DER + rb"\x02\x01\x03",
        "it is PKCS#12",
        rename + "; `openssl pkcs12 -in {file}.old -nokeys -out {stem}.pem`;"
        " `openssl pkcs12 -in {file}.old -nocerts -nodes -out {stem}-key.pem`",
    )
    yield (
        _DER + rb"\x06\x09\x2a\x86\x48",
        "it is PKCS#7",
        f"{rename}; `openssl pkcs7 -inform DER -print_certs {convert}`",
    )
    yield (
        _DER,
        "it is DER",
        f"{rename}; `openssl {_TOOLS[wanted]} -inform DER {convert}`",
    )
    yield (
        rb".*BEGIN PKCS ?#?7",
        "it is PKCS#7",
        f"{rename}; `openssl pkcs7 -print_certs {convert}`",
    )
    yield (
        rb".*BEGIN OPENSSH PRIVATE",
        "it is a private key in OpenSSH's format",
        "`cp -p {file} {file}.old`; `chmod 600 {file}`;"
        " `ssh-keygen -p -m PKCS8 -N '' -f {file}`",
    )
    yield (
        rb".*BEGIN TRUSTED",
        "it is a TRUSTED CERTIFICATE",
        f"{rename}; `openssl x509 {convert}`",
    )
    yield (
        rb".*BEGIN ([\w ]+)-+\s+M(?!.*END \1-)",
        "it is truncated",
        "copy the whole file again",
    )
    if wanted != REQUEST:
        yield (
            rb".*BEGIN [\w ]*REQUEST-",
            "it is a signing request",
            "have your CA sign it, and put the certificate here",
        )


def format_hint(hint: str, file: Path) -> str:
    """Fill in the ``{file}`` and ``{stem}`` placeholders of a hint.

    The stem is the path of ``file`` without its extension and any "-key" suffix.
    """
    stem = file.with_name(file.stem.removesuffix("-key"))
    return hint.format(
        file=shlex.quote(str(file)),
        stem=shlex.quote(str(stem)),
    )
