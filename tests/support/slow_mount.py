"""A FUSE mount of an empty directory, which responds slowly or not at all."""

import errno
import os
import select
import stat
import struct
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

# From linux/fuse.h
REQUEST = struct.Struct("<IIQ")  # length, operation, ID
RESPONSE = struct.Struct("<IiQ")  # length, error, ID
LOOKUP, GETATTR, STATFS, INIT, OPENDIR, READDIR, RELEASEDIR = 1, 3, 17, 26, 27, 28, 29
BODIES = {
    INIT: struct.pack("<IIIIHHI", 7, 22, 0, 0, 0, 0, 4096),
    GETATTR: struct.pack("<16xQ52xII20x", 1, stat.S_IFDIR | 0o755, 2),
    STATFS: bytes(80),
    OPENDIR: bytes(16),
    READDIR: b"",
    RELEASEDIR: b"",
}


@contextmanager
def slow_mount(
    directory: Path | str, delay: float | None, enter: Sequence[str] = ()
) -> Iterator[None]:
    """Cover ``directory`` with a mount that takes ``delay`` seconds for each request.

    With a delay of None it never responds. ``enter`` is a command prefix that enters
    the mount namespace of a host.
    """
    device = os.open("/dev/fuse", os.O_RDWR)
    options = f"fd={device},rootmode=40755,user_id=0,group_id=0,allow_other"
    mount = ["mount", "-i", "-t", "fuse", "-o", options, "slow", str(directory)]
    subprocess.run([*enter, *mount], check=True, pass_fds=[device], timeout=30)
    has_ended = threading.Event()
    server = threading.Thread(target=_serve, args=(device, delay, has_ended))
    server.start()
    try:
        yield
    finally:
        has_ended.set()
        server.join()
        os.close(device)  # which fails all pending requests
        unmount = ["umount", "--lazy", "--no-canonicalize", str(directory)]
        subprocess.run([*enter, *unmount], check=True, timeout=30)


def _serve(device: int, delay: float | None, has_ended: threading.Event) -> None:
    while not has_ended.is_set():
        if not select.select([device], [], [], 0.05)[0]:
            continue
        _, operation, id_ = REQUEST.unpack_from(os.read(device, 1 << 20))
        if operation != INIT:
            has_ended.wait(delay)
        body = BODIES.get(operation, b"")
        error = errno.ENOENT if operation == LOOKUP else errno.ENOSYS
        status = 0 if operation in BODIES else -error
        with suppress(OSError):  # some requests take no response
            header = RESPONSE.pack(RESPONSE.size + len(body), status, id_)
            os.write(device, header + body)
        if delay is None:
            return
