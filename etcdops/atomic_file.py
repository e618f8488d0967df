"""Files on the control machine: written atomically, and keys are never readable for
others, not even for a moment."""

from __future__ import annotations

import errno
import fcntl
import os
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, BinaryIO

from etcdops.errors import DiskFull, OpsError, Refused

NO_PERMISSIONS_HINT = (
    "if it is yours, its file system has no permissions for files: move the project to"
    " one of this system, such as that of your home; or, for a drive of Windows in WSL,"
    ' set options = "metadata" under [automount] in /etc/wsl.conf and restart WSL'
)
NO_LOCKS_HINT = (
    "its file system has no locks, as some network shares: use a folder on a disk of"
    " the control machine"
)

IGNORE_ALL = b"*\n"  # for git
LOCK_TIMEOUT = 10.0  # seconds
CHUNK_SIZE = 1 << 20  # bytes; a large file takes no more memory than a small one


@dataclass(frozen=True)
class NewFile:
    """A file to write.

    The umask does not change ``mode``. ``owner`` is a user and a group, or None to keep
    ours.
    """

    path: Path
    data: bytes = field(repr=False)
    mode: int
    owner: tuple[int, int] | None = None


def temporary_path(path: Path) -> Path:
    """The file that gets the new content first and is then renamed to ``path``.

    A killed run may leave it.
    """
    return path.with_name(f".{path.name}.new")


def write(files: Sequence[NewFile]) -> None:
    """Write ``files``, in this order, each by one rename.

    All are on the disk before the first is renamed, so a full disk (``OpsError``)
    changes nothing. If the run is killed between two renames, the other files keep
    their temporary names. Callers must hold ``locked`` on the folder.
    """
    written: list[Path] = []
    try:
        for file in files:
            create_private_dir(file.path.parent)
            written.append(temporary_path(file.path))
            with file_errors(file.path):
                _write_temporary(file)
        _sync_dirs(files)
    except BaseException:  # also after Ctrl-C: these files may hold private keys
        for path in written:
            path.unlink(missing_ok=True)
        raise
    for file in files:
        with file_errors(file.path):
            temporary_path(file.path).replace(file.path)
    _sync_dirs(files)


def outdated(files: Iterable[NewFile]) -> list[NewFile]:
    """Those of ``files`` that are missing or have another content."""
    return [
        file
        for file in files
        if not file.path.exists() or file.path.read_bytes() != file.data
    ]


def move(path: Path, to: Path) -> None:
    """Rename ``path``, replace a file that has the new name, and wait until this is on
    the disk."""
    with file_errors(to):
        path.replace(to)
        sync(to.parent)
        sync(path.parent)


def remove(path: Path) -> None:
    """Delete ``path`` if it exists, and wait until this is on the disk."""
    with file_errors(path):
        path.unlink(missing_ok=True)
        sync(path.parent)


def create_private_dir(path: Path) -> None:
    """Create ``path`` and missing folders above it with mode 0700.

    Folders that exist keep their mode.
    """
    if path.is_dir():
        return
    create_private_dir(path.parent)
    with file_errors(path):
        path.mkdir(0o700, exist_ok=True)  # another run may have just made it
        try:
            path.chmod(0o700)
        except OSError:
            path.rmdir()
            raise
        sync(path.parent)


def create_secret_dir(path: Path) -> None:
    """Like ``create_private_dir``, and git ignores what is in it, unless the folder also
    has files of the project."""
    create_private_dir(path)
    ignore = path / ".gitignore"
    parent_ignore = path.parent / ".gitignore"
    if any((path / name).exists() for name in (ignore.name, ".git", "config.yaml")):
        return
    # who cannot write here gets an error with the first secret
    with suppress(OSError, OpsError):
        if not parent_ignore.exists() or parent_ignore.read_bytes() != IGNORE_ALL:
            write([NewFile(ignore, IGNORE_ALL, 0o644)])


def make_private(path: Path) -> None:
    """Make a file that somebody else wrote readable for its owner only."""
    with file_errors(path):
        path.chmod(0o600)


@contextmanager
def locked(directory: Path, seconds: float | None = None) -> Iterator[None]:
    """Lock ``directory``. ``Refused`` if another run still has the lock after ``seconds``.
    A killed run loses its lock.

    Most runs write for a moment only, and a long run must not fail because of that. So
    the usual limit is not zero.
    """
    busy_error = Refused(
        f"{directory}: another run is writing here",
        hint="wait until it has ended, then run the same command again",
        kind="folder-locked",
    )
    with file_errors(directory):
        fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _lock(fd, directory, LOCK_TIMEOUT if seconds is None else seconds, busy_error)
        yield
    finally:
        os.close(fd)


@contextmanager
def file_lock(path: Path, seconds: float, holder: str) -> Iterator[None]:
    """Lock the file ``path``; ``OpsError`` beginning with ``holder`` if another process
    has it for ``seconds``."""
    busy_error = OpsError(
        f"{holder} for {seconds:.0f} s",
        hint=f"end that run; 'fuser {path}' shows its process id",
    )
    with path.open("a") as file:
        _lock(file.fileno(), path, seconds, busy_error)
        yield


def _lock(fd: int, path: Path, seconds: float, busy_error: OpsError) -> None:
    """Lock ``path``, which is open as ``fd``; ``busy_error`` if another process still has
    the lock after ``seconds``."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() >= deadline:
                raise busy_error from None
        except OSError as error:
            raise OpsError(
                f"{path}: cannot be locked: {error.strerror}", hint=NO_LOCKS_HINT
            ) from None
        time.sleep(0.1)  # waiting in flock itself would have no limit


def create_private(path: Path) -> BinaryIO:
    """Create a file that only its owner can read, from the first moment."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    return os.fdopen(os.open(path, flags, 0o600), "wb")


def read_chunks(path: Path, size: int = CHUNK_SIZE) -> Iterator[bytes]:
    with file_errors(path, "read"), path.open("rb") as stream:
        while chunk := stream.read(size):
            yield chunk


@contextmanager
def file_errors(path: Path, participle: str = "written") -> Iterator[None]:
    """Turn an ``OSError`` into an ``OpsError``: ``path`` could not be ``participle``, which
    is read, written or removed."""
    try:
        yield
    except OSError as error:
        hint = "correct that, then run the same command again"
        if error.errno == errno.EPERM:  # of chmod
            hint = NO_PERMISSIONS_HINT
        message = f"{path}: cannot be {participle}: {error.strerror or error}"
        error_class = (
            DiskFull if error.errno in (errno.ENOSPC, errno.EDQUOT) else OpsError
        )
        raise error_class(message, hint=hint) from None


def sync(directory: Path) -> None:
    """Wait until changes of the names in ``directory`` are on the disk."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _sync(fd)
    except OSError as error:
        # some shares can sync files only
        if error.errno not in {errno.EINVAL, errno.ENOTSUP}:
            raise
    finally:
        os.close(fd)


def sync_file(stream: IO[bytes]) -> None:
    """Wait until everything that was written to ``stream`` is on the disk."""
    stream.flush()
    _sync(stream.fileno())


def _sync(fd: int) -> None:
    # on macOS, fsync leaves the data in the cache of the disk
    if hasattr(fcntl, "F_FULLFSYNC"):
        with suppress(OSError):  # some disks and all shares refuse this
            fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
            return
    os.fsync(fd)


def _write_temporary(file: NewFile) -> None:
    path = temporary_path(file.path)
    path.unlink(missing_ok=True)  # left by a killed run
    with create_private(path) as stream:
        if file.owner:
            # before the mode, because chown removes set-ID bits
            _set_owner(stream.fileno(), *file.owner)
        os.fchmod(stream.fileno(), file.mode)
        stream.write(file.data)
        sync_file(stream)


def _set_owner(fd: int, user: int, group: int) -> None:
    """Set the owner of an open file. If only the group cannot be set, it stays as it
    is.

    A user who is not in a group cannot give it to a file. But on macOS new files have
    the group of their folder, so users have files of such groups.
    """
    try:
        os.fchown(fd, user, group)
    except PermissionError:
        if os.fstat(fd).st_uid != user:
            raise


def _sync_dirs(files: Sequence[NewFile]) -> None:
    for directory, path in {file.path.parent: file.path for file in files}.items():
        with file_errors(path):
            sync(directory)
