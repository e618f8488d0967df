"""PEM files as people save, copy and export them: written as etcd reads them, or named
by what they are."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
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
    for pattern, diagnosis, hint in _file_formats(wanted):
        if re.match(pattern, normalize_pem(data), re.DOTALL):
            return f"{message}: {diagnosis}", hint
    block = wanted.upper().replace("SIGNING", "CERTIFICATE")
    return message, f"it must contain a -----BEGIN {block}----- block"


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
        "it ends in the middle",
        "copy the whole file again",
    )
    if wanted != REQUEST:
        yield (
            rb".*BEGIN [\w ]*REQUEST-",
            "it is a signing request",
            "have your CA sign it, and put the answer here",
        )


def format_hint(hint: str, file: Path) -> str:
    """``hint`` with the path of the wrong file, and how the names of the certificate
    and the key begin to which it belongs."""
    stem = file.with_name(file.stem.removesuffix("-key"))
    return hint.format(
        file=shlex.quote(str(file)),
        stem=shlex.quote(str(stem)),
    )
