"""Locate the database and WAL files in a data directory or an archive of one."""

import fcntl
import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

from etcdops import local_files
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.formats.etcd_files.damaged_database import is_database
from etcdops.formats.etcd_files.file_damage import DamagedFile
from etcdops.formats.etcd_files.verify import UnsupportedCompression, refuse_other_files
from etcdops.recovery.plan.member_wal import FILE_NAME
from etcdops.recovery.snapshots.snapshot_file import require_unchanged
from etcdops.recovery.store import unpack

EXAMPLES = "such as /var/lib/etcd or /var/lib/rancher/k3s/server/db/etcd"
BROKEN = ".broken"  # suffix of the original that etcd keeps when it repairs a WAL file
# A database that the leader has sent, named after its last entry. etcd renames it to
# `db` when it applies it.
RECEIVED_SNAPSHOT = re.compile(r"([0-9a-f]{16})\.snap\.db")


@dataclass(frozen=True)
class MemberFiles:
    """The files of a member.

    Attributes:
        database: The database, or None if it is missing.
        wal_files: The WAL files, oldest first.
        received: The names of snapshots from the leader, keyed by their last entry.
    """

    database: Path | None
    wal_files: list[Path]
    received: dict[int, str] = field(default_factory=dict)

    @classmethod
    def of_member(cls, member: Path) -> MemberFiles:
        database = member / "snap/db"
        wal = member / "wal"
        files = sorted(wal.iterdir()) if local_files.is_dir(wal) else []
        snapshots = (
            RECEIVED_SNAPSHOT.fullmatch(file.name) for file in member.glob("snap/*")
        )
        return cls(
            database if local_files.is_file(database) else None,
            [file for file in files if FILE_NAME.fullmatch(file.name)],
            {int(match[1], 16): match[0] for match in snapshots if match},
        )

    @property
    def files(self) -> list[Path]:
        return [*filter(None, [self.database]), *self.wal_files]


def find_member_dirs(directory: Path) -> list[Path]:
    """Return the directories with a database or a WAL, which etcd names `member`."""
    candidates = [directory, directory / "member", *sorted(directory.glob("*/member"))]
    return [
        candidate for candidate in candidates if MemberFiles.of_member(candidate).files
    ]


def has_wal(archive: Path) -> bool:
    """Return whether ``archive`` contains WAL files rather than just a snapshot."""
    names = unpack.names_in(archive) if unpack.is_compressed(archive) else []
    return any(FILE_NAME.fullmatch(PurePosixPath(name).name) for name in names)


def member_directory(path: Path) -> Path:
    """Return the member directory that ``path`` is part of, or else ``path``."""
    resolved = path.resolve()
    if resolved.parts[-2:] == ("snap", "db") or (
        resolved.parent.name == "wal" and FILE_NAME.fullmatch(resolved.name)
    ):
        return resolved.parent.parent
    if resolved.name in ("snap", "wal") and not find_member_dirs(path):
        return resolved.parent
    return path


@contextmanager
def open_data_dir(path: Path, work: Path) -> Iterator[MemberFiles]:
    """Yield the member's files at ``path``, extracting an archive into ``work``.

    Raise ``Refused`` if a running etcd has locked the files. On exit, verify that none
    of them has changed.
    """
    directory = _find_files(path, work)
    if any(map(_is_locked, directory.files)):
        raise Refused(
            f"{path}: a running etcd is using this directory",
            hint=(
                "stop etcd first, or take a snapshot instead:"
                " `etcdctl snapshot save FILE`"
            ),
            kind="folder-in-use",
        )
    with ExitStack() as checks:
        for file in directory.files:
            checks.enter_context(require_unchanged(file))
        yield directory


def _find_files(path: Path, work: Path) -> MemberFiles:
    if not local_files.exists(path):
        raise UsageError(f"{path}: No such file or directory")
    directory = member_directory(path)
    if local_files.is_dir(directory):
        members = find_member_dirs(directory)
    elif local_files.is_file(path) and unpack.is_compressed(path):
        members = _unpack(path, work)
    else:
        members = []
    if len(members) > 1:
        raise _multiple_dirs_error(path, *members)
    if members:
        return MemberFiles.of_member(members[0])
    database = path / "db" if local_files.is_dir(path) else path
    if local_files.is_file(database) and is_database(database):
        return MemberFiles(database, [])
    # The search skips unreadable subdirectories, such as lost+found. Since it found
    # nothing, raise the error for such a directory, which may hold the data.
    local_files.glob(directory, "*/member")
    hint = f"pass etcd's data directory, {EXAMPLES}, or a tar, tar.gz or zip file of it"
    if local_files.is_file(path):
        try:
            refuse_other_files(path)
        except DamagedFile as other:
            is_compressed = isinstance(other, UnsupportedCompression)
            raise UsageError(
                other.message, hint=other.hint if is_compressed else hint
            ) from None
    raise UsageError(
        f"{path}: found neither member/snap/db nor any WAL files in member/wal",
        hint=hint,
    )


def _unpack(archive: Path, work: Path) -> list[Path]:
    member = work / "member"
    origins: list[PurePosixPath] = []
    linked_targets: dict[str, Path] = {}  # by the name that holds their content

    def target_of(name: str) -> Path | None:
        path = PurePosixPath(name)
        if path.parts[-2:] == ("snap", "db") or RECEIVED_SNAPSHOT.fullmatch(path.name):
            target = member / "snap" / path.name
        elif path.parent.name == "wal" and FILE_NAME.fullmatch(
            path.name.removesuffix(BROKEN)
        ):
            target = member / "wal" / path.name
        else:
            return None
        origins.append(path.parent.parent)
        if origins[-1] != origins[0]:
            raise _multiple_dirs_error(archive, origins[0], origins[-1])
        target.parent.mkdir(parents=True, exist_ok=True)
        return target

    def note_hard_link(name: str, first_name: str) -> None:
        target = target_of(name)
        if target and not local_files.exists(target):
            linked_targets[first_name] = target

    unpack.extract(archive, work, lambda name, _: target_of(name), note_hard_link)
    # On our hosts, each WAL file has a hard link in old-wal/, which tar may have read
    # first. Its content has already gone by when the link appears, so read it again.
    if linked_targets:
        unpack.extract(archive, work, lambda name, _: linked_targets.pop(name, None))
    return [member] if origins else []


def _multiple_dirs_error(path: Path, *members: os.PathLike[str]) -> OpsError:
    first, second, *_ = map(os.fspath, members)
    return UsageError(
        f"{path}: contains several data directories, such as {first!r} and {second!r}",
        hint="pass only one of them; if this is an archive, extract it first",
    )


def _is_locked(file: Path) -> bool:
    """Return whether another process holds a lock on ``file``.

    etcd locks its database with flock and, on Linux, its WAL with fcntl.
    """
    with file.open("rb") as stream:
        for lock in (fcntl.flock, fcntl.lockf):
            try:
                lock(stream, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError, PermissionError:
                return True
            except OSError:  # etcd cannot run on a file system without locks
                return False
    return False
