"""PEM files as people save, copy and export them: written as etcd reads them, or named
by what they are."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

from etcdops import file_encoding

CERTIFICATE = "certificate"
KEY = "private key"
REQUEST = "signing request"

# Go finds a block only where a line begins and ends with its marks. `cryptography`
# wants no empty line in it.
_BLOCK = re.compile(
    rb"^-----BEGIN ([A-Z0-9 ]+)-----[ \t\r]*\n(?:[ \t]*[^\s-].*\n)+-----END \1-----["
    rb" \t\r]*$",
    re.MULTILINE,
)
_DASHES = "[-\u2010-\u2015\u2212]+"  # word processors make long ones
_ANY_BLOCK = re.compile(rf"BEGIN ([A-Z0-9 ]+?) *{_DASHES}([^:]*?){_DASHES} *END \1")
_DER = rb"\x30(?:[\x00-\x80]|\x81.|\x82..|\x83...)"  # how a sequence begins
# The pattern of a file, what we say of it, and what helps: see ``format_hint``. The file gets
# another name first: `openssl pkey` empties its input if that is its output, too.
_FILE_FORMATS = (
    (rb"\s*\Z", "it is empty", "put the right file here"),
    (
        _DER + rb"\x02\x01\x03",
        "it is PKCS#12",
        "`mv {file} {file}.old`; `openssl pkcs12 -in {file}.old -nokeys -out"
        " {stem}.pem`; `openssl pkcs12 -in {file}.old -nocerts -nodes -out"
        " {stem}-key.pem`",
    ),
    (
        _DER + rb"\x06\x09\x2a\x86\x48",
        "it is PKCS#7",
        "`mv {file} {file}.old`; `openssl pkcs7 -inform DER -print_certs -in"
        " {file}.old -out {file}`",
    ),
    (
        _DER,
        "it is DER",
        (
            "`mv {file} {file}.old`; `openssl {tool} -inform DER -in {file}.old -out"
            " {file}`"
        ),
    ),
    (
        rb".*BEGIN PKCS ?#?7",
        "it is PKCS#7",
        (
            "`mv {file} {file}.old`; `openssl pkcs7 -print_certs -in {file}.old -out"
            " {file}`"
        ),
    ),
    (
        rb".*BEGIN OPENSSH PRIVATE",
        "it is a private key in OpenSSH's format",
        "`cp -p {file} {file}.old`; `chmod 600 {file}`;"
        " `ssh-keygen -p -m PKCS8 -N '' -f {file}`",
    ),
    (
        rb".*BEGIN TRUSTED",
        "it is a TRUSTED CERTIFICATE",
        "`mv {file} {file}.old`; `openssl x509 -in {file}.old -out {file}`",
    ),
    (
        rb".*BEGIN ([\w ]+)-+\s+M(?!.*END \1-)",
        "it ends in the middle",
        "copy the whole file again",
    ),
    (
        rb".*BEGIN [\w ]*REQUEST-",
        "it is a signing request",
        "have your CA sign it, and put the answer here",
    ),
)
_TOOLS = {CERTIFICATE: "x509", KEY: "pkey", REQUEST: "req"}


def normalize_pem(data: bytes) -> bytes:
    """``data`` unchanged if etcd finds every block in it, else the blocks alone, with
    the line breaks that it needs."""
    data = data.replace(b"\xef\xbb\xbf-----BEGIN", b"-----BEGIN")
    if data.count(b"-----BEGIN ") == len(_BLOCK.findall(data)) > 0:
        return data
    text = re.sub(r"\\[rn]", "\n", file_encoding.decode(data))  # JSON has them so
    blocks = _ANY_BLOCK.findall(text)
    if len(blocks) != text.count("BEGIN "):
        return data
    return "".join(_format_block(kind, body) for kind, body in blocks).encode() or data


def _format_block(kind: str, body: str) -> str:
    """A block with the line breaks of PEM."""
    lines = re.findall(".{1,64}", re.sub("[^A-Za-z0-9+/=]", "", body))
    return "\n".join([f"-----BEGIN {kind}-----", *lines, f"-----END {kind}-----", ""])


def has_certificate(data: bytes) -> bool:
    """Whether there is a certificate in any form, or something that may be one."""
    any_form = rb"\x30[\x81-\x83]|.*BEGIN (PKCS7|[\w ]*CERTIFICATE)-+\s+M"
    return bool(re.match(any_form, normalize_pem(data), re.DOTALL))


def explain(data: bytes, wanted: str) -> tuple[str, str]:
    """Why there is no ``wanted`` in ``data``, such as a certificate, and what to do."""
    message = f"is not a {wanted}" if wanted == REQUEST else f"is not a PEM {wanted}"
    for pattern, kind, hint in _FILE_FORMATS:
        is_kind = re.match(pattern, normalize_pem(data), re.DOTALL)
        if is_kind and not kind.endswith(f" a {wanted}"):
            return f"{message}: {kind}", hint.replace("{tool}", _TOOLS[wanted])
    block = wanted.upper().replace("SIGNING", "CERTIFICATE")
    return message, f"it must contain a -----BEGIN {block}----- block"


def format_hint(hint: str, file: Path) -> str:
    """``hint`` with the path of the wrong file, and how the names of the certificate
    and the key begin to which it belongs."""
    stem = file.with_name(file.stem.removesuffix("-key"))
    return hint.format(
        file=shlex.quote(str(file)),
        stem=shlex.quote(str(stem)),
    )
