"""Record every file opened under some mounts, and by whom, using fanotify(7).

Each open blocks until the watcher allows it (FAN_OPEN_PERM), so nothing is missed. A
file is seen with the mode it was created with, whatever its name. A command is seen
with its initial arguments and environment, because its loader opens libc.

The watcher is a separate process that runs this file. It must not open anything under
the watched mounts, or it would deadlock. It exits when its standard input is closed,
and therefore with its parent.
"""

import ctypes
import json
import os
import re
import select
import signal
import stat
import struct
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

CLASS_CONTENT, CLOEXEC, UNLIMITED_QUEUE = 0x4, 0x1, 0x10
ADD, MOUNT, FILESYSTEM = 0x1, 0x10, 0x100
OPEN_PERM, CLOSE_WRITE, ALLOW = 0x10000, 0x8, 0x1
# fanotify_event_metadata: length, version, -, -, mask, descriptor, pid
EVENT = struct.Struct("=IBBHQii")
ANSWER = struct.Struct("=iI")
HEAD = 1 << 16  # bytes searched for a key at the start of each file
KEY = re.compile(rb"-----BEGIN [A-Z ]*PRIVATE KEY-----\s+[A-Za-z0-9+/=]{40}")
# The watcher's maximum lifetime in seconds, so that a hang cannot block the watched
# processes forever.
LONGEST = 1200


@dataclass(frozen=True)
class Seen:
    """A file at the time of an open, or of a close after writing.

    ``secret`` is true if the file contained a private key.
    """

    path: str
    mode: int
    owner: int
    secret: bool


class Watch:
    """A context manager that records file accesses.

    After the block, ``files``, ``commands`` and ``environments`` hold the results; the
    last two are NUL-separated bytes.

    Args:
        hosts: The PIDs of the hosts' init processes. Each host's root file system is
            watched in all mount namespaces, as are its tmpfs mounts.
        folders: Directories on this machine. Their mounts are watched in the current
            mount namespace.
    """

    def __init__(
        self, hosts: Iterable[int] = (), directories: Iterable[Path] = ()
    ) -> None:
        self._marks = [mark for pid in hosts for mark in _marks(pid)]
        self._marks += [f"{MOUNT}:{directory}" for directory in directories]
        self.files: set[Seen] = set()
        self.commands: set[bytes] = set()
        self.environments: set[bytes] = set()

    def __enter__(self) -> Self:
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(
            [sys.executable, "-S", __file__, *self._marks], stdin=pipe, stdout=pipe
        )
        assert self._process.stdout
        assert self._process.stdout.readline() == b"watching\n"
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        _: TracebackType | None,
    ) -> None:
        out, _ = self._process.communicate(timeout=60)
        assert self._process.returncode == 0
        seen = json.loads(out)
        self.files = {Seen(*fields) for fields in seen["files"]}
        self.commands = {command.encode("latin-1") for command in seen["commands"]}
        self.environments = {
            environment.encode("latin-1") for environment in seen["environments"]
        }

    def secrets(self) -> dict[str, set[int]]:
        """Return each file that ever held a private key, with all its observed modes.

        This includes modes that the file had while it was still empty.
        """
        paths = {file.path for file in self.files if file.secret}
        return {
            path: {file.mode for file in self.files if file.path == path}
            for path in sorted(paths)
        }


def _marks(pid: int) -> list[str]:
    """Return fanotify marks for a host's root file system and its tmpfs mounts.

    Never mark a disk of this machine, although some are mounted in the host. Every
    process on the machine would wait for the watcher, including the watcher itself,
    because an overlay opens the underlying file.
    """
    lines = Path(f"/proc/{pid}/mountinfo").read_text().splitlines()
    mounts = [(line.split()[4], line.split(" - ")[1].split()[0]) for line in lines]
    assert ("/", "overlay") in mounts
    memory = [
        f"{MOUNT}:/proc/{pid}/root{place}" for place, kind in mounts if kind == "tmpfs"
    ]
    return [f"{FILESYSTEM}:/proc/{pid}/root/", *memory]


def main(marks: list[str]) -> None:
    signal.alarm(LONGEST)
    libc = ctypes.CDLL(None, use_errno=True)
    libc.fanotify_mark.argtypes = [
        ctypes.c_int,
        ctypes.c_uint,
        ctypes.c_uint64,
        ctypes.c_int,
        ctypes.c_char_p,
    ]
    group = libc.fanotify_init(
        CLASS_CONTENT | CLOEXEC | UNLIMITED_QUEUE,
        os.O_RDONLY | os.O_CLOEXEC | os.O_LARGEFILE,
    )
    for mark in marks:
        kind, _, path = mark.partition(":")
        if libc.fanotify_mark(
            group, ADD | int(kind), OPEN_PERM | CLOSE_WRITE, -100, path.encode()
        ):
            raise OSError(ctypes.get_errno(), path)
    os.write(1, b"watching\n")
    files: set[tuple[str, int, int, bool]] = set()
    commands: set[str] = set()
    environments: set[str] = set()
    while True:
        ready = select.select([group, 0], [], [])[0]
        if group not in ready:
            break
        events = os.read(group, 1 << 16)
        at = 0
        while at < len(events):
            length, _, _, _, mask, handle, pid = EVENT.unpack_from(events, at)
            at += length
            status = os.fstat(handle)
            if stat.S_ISREG(status.st_mode):
                path = os.readlink(f"/proc/self/fd/{handle}")
                secret = KEY.search(os.pread(handle, HEAD, 0)) is not None
                files.add((path, stat.S_IMODE(status.st_mode), status.st_uid, secret))
            commands.add(_read(f"/proc/{pid}/cmdline"))
            environments.add(_read(f"/proc/{pid}/environ"))
            if mask & OPEN_PERM:
                os.write(group, ANSWER.pack(handle, ALLOW))
            os.close(handle)
    json.dump(
        {
            "files": list(files),
            "commands": list(commands),
            "environments": list(environments),
        },
        sys.stdout,
    )


def _read(path: str) -> str:
    try:
        handle = os.open(path, os.O_RDONLY)
    except OSError:  # the process has exited
        return ""
    try:
        parts = []
        while part := os.read(handle, 1 << 16):
            parts.append(part)
        return b"".join(parts).decode("latin-1")
    except OSError:  # the process has exited
        return ""
    finally:
        os.close(handle)


if __name__ == "__main__":
    main(sys.argv[1:])
