"""Write, lock and sync files on the control machine.

Files are replaced atomically: the new content goes to a temporary file, which is synced
and then renamed. The temporary file is created with mode 0600, so a private key is
never readable by other users, even briefly.
"""

import errno
import fcntl
import os
import shlex
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, BinaryIO

from etcdops import local_files
from etcdops.errors import DiskFull, OpsError, Refused
from etcdops.tolerated import tolerate

NO_PERMISSIONS_HINT = (
    "if you own it, its file system may not support Unix permissions: move the"
    " project to a native file system, such as your home directory; for a Windows"
    ' drive in WSL, you can instead set options = "metadata" under [automount] in'
    " /etc/wsl.conf and restart WSL"
)
NO_LOCKS_HINT = (
    "its file system may not support locks, as on some network shares: use a"
    " directory on a local disk"
)

IGNORE_ALL = b"*\n"  # a .gitignore that ignores everything
LOCK_TIMEOUT = 10.0  # seconds
CHUNK_SIZE = 1 << 20  # bytes; keeps memory use independent of the file size


@dataclass(frozen=True)
class NewFile:
    """A file to write.

    Attributes:
        mode: The exact permissions, regardless of the umask.
        owner: The user and group IDs, or None to use those of this process.
    """

    path: Path
    data: bytes = field(repr=False)
    mode: int
    owner: tuple[int, int] | None = None


def temporary_path(path: Path) -> Path:
    """Return the path where new content is written before it is renamed to ``path``.

    A killed run may leave this file behind.
    """
    return path.with_name(f".{path.name}.new")


def write(files: Sequence[NewFile]) -> None:
    """Write ``files``, renaming them into place in the given order.

    Every file is synced before the first rename, so a full disk raises ``OpsError``
    without replacing any file. If the run is killed between two renames, the remaining
    files keep their temporary names. The caller must hold the directory's lock (see
    ``locked``).
    """
    written: list[Path] = []
    try:
        for file in files:
            create_private_dir(file.path.parent)
            written.append(temporary_path(file.path))
            with file_errors(file.path):
                _write_temporary(file)
        _sync_dirs(files)
    except BaseException:  # includes Ctrl-C: these files may hold private keys
        for path in written:
            with suppress(OSError):  # a read-only mount fails even for a missing file
                path.unlink()
        raise
    for file in files:
        with file_errors(file.path):
            temporary_path(file.path).replace(file.path)
    _sync_dirs(files)


def outdated(files: Iterable[NewFile]) -> list[NewFile]:
    """Return the files that are missing on disk or whose content differs."""
    return [
        file
        for file in files
        if not local_files.exists(file.path) or file.path.read_bytes() != file.data
    ]


def move(path: Path, to: Path) -> None:
    """Rename ``path``, replacing any existing file, and sync both directories."""
    with file_errors(to):
        path.replace(to)
        sync(to.parent)
        sync(path.parent)


def remove(path: Path) -> None:
    """Delete ``path`` if it exists, and sync its directory."""
    with file_errors(path):
        path.unlink(missing_ok=True)
        sync(path.parent)


def create_private_dir(path: Path, *, needs_chmod: bool = True) -> None:
    """Create ``path`` and any missing parents with mode 0700.

    Existing directories keep their mode. Clear ``needs_chmod`` to accept a file system
    that rejects chmod(), such as a network share that has its own access control.
    """
    if local_files.is_dir(path):
        return
    create_private_dir(path.parent, needs_chmod=needs_chmod)
    with file_errors(path):
        path.mkdir(0o700, exist_ok=True)  # another run may have just created it
        try:
            path.chmod(0o700)
        except OSError:
            if needs_chmod:
                path.rmdir()
                raise
        sync(path.parent)


def create_secret_dir(path: Path, *, needs_chmod: bool = True) -> None:
    """Create a private directory with a .gitignore that ignores its contents.

    No .gitignore is added if the directory already has one, if it holds the project
    itself (.git or config.yaml), or if its parent already ignores everything.
    """
    create_private_dir(path, needs_chmod=needs_chmod)
    ignore = path / ".gitignore"
    parent_ignore = path.parent / ".gitignore"
    if any(
        local_files.exists(path / name) for name in (ignore.name, ".git", "config.yaml")
    ):
        return
    # If the directory is not writable, writing the first secret reports the error.
    with tolerate(OSError, OpsError):
        if (
            not local_files.exists(parent_ignore)
            or parent_ignore.read_bytes() != IGNORE_ALL
        ):
            write([NewFile(ignore, IGNORE_ALL, 0o644)])


def make_private(path: Path) -> None:
    """Restrict an existing file to its owner (mode 0600), and sync it."""
    with file_errors(path):
        path.chmod(0o600)
        with path.open("rb") as file:
            sync_file(file)


@contextmanager
def locked(directory: Path, seconds: float | None = None) -> Iterator[None]:
    """Hold an exclusive lock on ``directory`` during the block.

    Raise ``Refused`` if another run still holds the lock after ``seconds``. The default
    is ``LOCK_TIMEOUT`` rather than zero because most runs hold the lock only briefly,
    and that should not make a long run fail. The kernel releases the lock if the run is
    killed.
    """
    busy_error = Refused(
        f"{directory}: another run is writing here",
        hint="wait for it to finish, then run the same command again",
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
def file_lock(path: Path, seconds: float, busy_message: str) -> Iterator[None]:
    """Hold an exclusive lock on the file ``path`` during the block.

    Raise ``OpsError`` with ``busy_message`` if another process still holds the lock
    after ``seconds``.
    """
    busy_error = OpsError(
        busy_message,
        hint=f"stop that run; 'fuser {path}' shows its process ID",
    )
    with path.open("a") as file:
        _lock(file.fileno(), path, seconds, busy_error)
        yield


def _lock(fd: int, path: Path, seconds: float, busy_error: OpsError) -> None:
    """Lock the open file ``fd``, or raise ``busy_error`` after ``seconds``."""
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
        time.sleep(0.1)  # poll, because a blocking flock() has no timeout


def create_private(path: Path) -> BinaryIO:
    """Create and open a new file that is never readable by anyone but its owner."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    return os.fdopen(os.open(path, flags, 0o600), "wb")


def read_chunks(path: Path, size: int = CHUNK_SIZE) -> Iterator[bytes]:
    with file_errors(path, "read"), path.open("rb") as stream:
        while chunk := stream.read(size):
            yield chunk


@contextmanager
def file_errors(path: Path, participle: str = "written") -> Iterator[None]:
    """Convert an ``OSError`` in the block into an ``OpsError`` about ``path``.

    A full disk or an exceeded quota raises the subclass ``DiskFull``.

    Args:
        participle: The operation for the message, such as "read" or "removed".
    """
    try:
        yield
    except OSError as error:
        hint = "fix that, then run the same command again"
        if error.errno == errno.EPERM:  # typically from chmod()
            hint = NO_PERMISSIONS_HINT
        elif error.errno == errno.EACCES:
            hint = ownership_hint(path) or hint
        message = f"{path}: cannot be {participle}: {error.strerror or error}"
        error_class = (
            DiskFull if error.errno in (errno.ENOSPC, errno.EDQUOT) else OpsError
        )
        raise error_class(message, hint=hint) from None


def ownership_hint(path: Path) -> str:
    """Return a hint if ``path`` is blocked by what a run with sudo left behind, or ''.

    That is a file or directory of another user inside one of ours. Anything else, such
    as /etc, is not ours to take over. The command covers the whole project directory,
    since one run leaves files in several places.
    """
    user = os.geteuid()
    path = Path(os.path.realpath(path))
    # Unlike local_files.exists, this does not raise if a parent cannot be searched.
    places = list(filter(os.path.exists, (path, *path.parents)))
    own = [place for place in places if place.stat().st_uid == user]
    for place in places:
        above = [directory for directory in own if directory in place.parents]
        if above and place not in own:
            projects = (top for top in above if local_files.exists(top / "config.yaml"))
            owner = place.stat().st_uid
            chown = ["sudo", "chown", "-hR", str(user), str(next(projects, place))]
            return (
                f"{place} belongs to {f'user {owner}' if owner else 'root'}; if a run"
                f" with sudo created it: `{shlex.join(chown)}`"
            )
    return ""


def sync(directory: Path) -> None:
    """Flush the entries of ``directory`` to disk, making renames durable."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        _sync(fd)
    except OSError as error:
        # Some network file systems can sync files but not directories.
        if error.errno not in {errno.EINVAL, errno.ENOTSUP}:
            raise
    finally:
        os.close(fd)


def sync_file(stream: IO[bytes]) -> None:
    """Flush everything written to ``stream`` to disk."""
    stream.flush()
    _sync(stream.fileno())


def _sync(fd: int) -> None:
    # On macOS, fsync() does not flush the drive's write cache.
    if hasattr(fcntl, "F_FULLFSYNC"):
        with suppress(OSError):  # unsupported by some drives and by network shares
            fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
            return
    os.fsync(fd)


def _write_temporary(file: NewFile) -> None:
    path = temporary_path(file.path)
    path.unlink(missing_ok=True)  # left by a killed run
    with create_private(path) as stream:
        if file.owner:
            # Set the owner before the mode, because chown clears the set-ID bits.
            _set_owner(stream.fileno(), *file.owner)
        os.fchmod(stream.fileno(), file.mode)
        stream.write(file.data)
        sync_file(stream)


def _set_owner(fd: int, user: int, group: int) -> None:
    """Set the owner of an open file, tolerating a failure to set only the group.

    A user cannot assign a group that they do not belong to. They can still own files
    with such a group, because on macOS a new file inherits the group of its directory.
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
