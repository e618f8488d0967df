"""Join the launcher and the tree into one file."""

import hashlib
import io
import math
import re
import stat
from fnmatch import fnmatch
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZIP_STORED, ZipFile, ZipInfo

from .interpreter import STDLIB

LAUNCHER = Path(__file__).with_name("launcher.sh")
# What Python needs to read a compressed ZIP archive. These files are not compressed, so
# that the launcher can copy them out.
BOOTSTRAP = (
    "bin/python",
    "lib/libz.so.*",
    f"{STDLIB}/lib-dynload/_struct.*",
    f"{STDLIB}/lib-dynload/binascii.*",
    f"{STDLIB}/lib-dynload/zlib.*",
)
BLOCK = 4096  # bytes; a file occupies a multiple of this


def compress(tree: Path) -> bytes:
    """Return the payload, which is independent of the files' times and modes."""
    payload = io.BytesIO()
    with ZipFile(payload, "w") as archive:
        for path in sorted(path for path in tree.rglob("*") if path.is_file()):
            member = ZipInfo(str(path.relative_to(tree)))
            member.external_attr = (stat.S_IFREG | 0o644) << 16
            method = ZIP_STORED if _is_bootstrap(member) else ZIP_DEFLATED
            archive.writestr(member, path.read_bytes(), method)
    return payload.getvalue()


def with_launcher(payload: bytes, machine: str) -> bytes:
    """Return the executable: the launcher for ``payload``, followed by ``payload``."""
    members = ZipFile(io.BytesIO(payload)).infolist()
    sha256 = hashlib.sha256(payload).hexdigest()
    unpacked = sum(math.ceil(member.file_size / BLOCK) * BLOCK for member in members)
    copies = [
        f"copy {member.filename} {_data_offset(member)} {member.file_size}"
        for member in filter(_is_bootstrap, members)
    ]
    values = {
        "COPY_BOOTSTRAP_FILES": " && ".join(copies) + " || return",
        "MACHINE": machine,
        # The launcher copies the payload before it unpacks it.
        "MEGABYTES": math.ceil((len(payload) + unpacked) / 10_000_000) * 10,
        "PAYLOAD_LINE": LAUNCHER.read_text().count("\n") + 1,
        "SHA256": sha256,
        "STDLIB": STDLIB,
        "VERSION": sha256[:16],
    }
    launcher = re.sub(
        r"@([A-Z0-9_]+)@", lambda match: str(values[match[1]]), LAUNCHER.read_text()
    )
    return launcher.encode() + payload


def _is_bootstrap(member: ZipInfo) -> bool:
    return any(fnmatch(member.filename, pattern) for pattern in BOOTSTRAP)


def _data_offset(member: ZipInfo) -> int:
    return member.header_offset + len(member.FileHeader())
