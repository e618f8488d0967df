"""A store in a directory on a remote host, which needs only SFTP access."""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from etcdops.atomic_file import read_chunks
from etcdops.config.settings import SftpSection, SshSection
from etcdops.errors import HostError, OpsError
from etcdops.output import Progress
from etcdops.recovery.store import protection
from etcdops.recovery.store.manifest import FILE_NAME, Manifest
from etcdops.recovery.store.store import (
    DeletionRefused,
    Store,
    batches,
    sha256,
    unique_part_name,
    verified_chunks,
)
from etcdops.tolerated import tolerate

if TYPE_CHECKING:
    from etcdops.remote.ssh.sftp import Sftp

# The age in seconds at which a partial file is assumed to be from a killed run. It is
# long enough to allow for clock skew.
ABANDONED_AFTER = 24 * 3600.0


class SftpStore(Store):
    """A store on an SFTP server, in a directory created readable only by its owner.

    Both files of a backup are written as NAME.part and verified before either is
    renamed. The manifest is renamed last.
    """

    def __init__(
        self, section: SftpSection, ssh: SshSection, resolve: Callable[[str], Path]
    ) -> None:
        super().__init__(f"sftp://{section.host}/{section.path.lstrip('/')}")
        self._section = section
        self._ssh = ssh
        self._resolve = resolve
        self._sftp: Sftp | None = None

    def files(self, directory: str = "") -> dict[str, int]:
        with self._open() as sftp:
            files = sftp.listing(self._path(directory), protection.SUFFIX)
        return {name: file.size for name, file in files.items()}

    def exists(self) -> bool:
        with self._open() as sftp:
            return sftp.exists(self._section.path)

    def read(self, name: str) -> Iterator[bytes]:
        with self._open() as sftp:
            yield from sftp.chunks(self._path(name))

    def prefetch(self, files: Mapping[str, int]) -> dict[str, bytes]:
        sizes = [(self._path(name), size) for name, size in files.items()]
        contents: dict[str, bytes] = {}
        with self._open() as sftp:
            for batch in batches(sizes, sftp.max_open_files or self.batch_size):
                contents |= sftp.read_many(dict(batch))
        return {
            name: content
            for name in files
            if (content := contents.get(self._path(name))) is not None
        }

    def put(self, name: str, content: bytes) -> None:
        path = self._path(name)
        part = unique_part_name(path)
        with self._open() as sftp:
            if sftp.size(path) == len(content):
                return
            directory = str(PurePosixPath(path).parent)
            if not sftp.exists(directory):
                self._require_backup()
                sftp.make_dir(directory)
            sftp.write(part, [content])
            if sftp.exists(path):
                sftp.replace(part, path)
            else:
                sftp.rename(part, path)

    def try_delete(self, names: Sequence[str]) -> dict[str, OpsError]:
        from etcdops.remote.ssh.sftp import NoPermission

        with self._open() as sftp:
            failed = sftp.remove_many([*map(self._path, names)])
        errors = {
            name: failed[path] for name in names if (path := self._path(name)) in failed
        }
        for name, error in errors.items():
            if isinstance(error, NoPermission):
                message = f"the store refused to delete a file: {error}"
                errors[name] = DeletionRefused(message, hint=error.hint)
        return errors

    def add(self, source: Path, manifest: Manifest, progress: Progress) -> Manifest:
        with self._open() as sftp:
            files = sftp.listing(self._section.path)
            if not files:
                sftp.make_dir(self._section.path)
        self._require_new(manifest, {name: file.size for name, file in files.items()})
        own = [f"{manifest.file}.part", f"{manifest.document}.part"]
        # A damaged backup of this name stays until its replacement is complete.
        is_repair = manifest.document in files
        leftovers = own if is_repair else [manifest.file, *own]
        unfinished = [
            name
            for name, file in files.items()
            if name.endswith(".part")
            and FILE_NAME.fullmatch(name.removesuffix(".part"))
            and file.written < time.time() - ABANDONED_AFTER
        ]
        with tolerate(DeletionRefused):  # they are not in the way of this backup
            self.delete(*unfinished)
        # A scheduled backup keeps its name when it is uploaded again, so remove any
        # files that a killed run left under that name.
        self.delete(*(name for name in leftovers if name in files))
        document = manifest.dump()
        try:
            chunks = verified_chunks(read_chunks(source), manifest, progress)
            self._write_part(manifest.file, chunks, manifest.stored_sha256)
            self._write_part(manifest.document, [document], sha256([document]))
            self._rename_part(manifest.file, replaces=is_repair)
            # Until the rename has succeeded, these names may belong to another run.
            if not is_repair:
                own = [manifest.document, manifest.file, *own]
            self._rename_part(manifest.document, replaces=is_repair)
        except BaseException:  # leave no partial backup, even after Ctrl-C
            with tolerate(OpsError):  # report the original error
                self.delete(*own)
            raise
        return manifest

    def close(self) -> None:
        if self._sftp is not None:
            self._sftp.close()

    @contextmanager
    def _open(self) -> Iterator[Sftp]:
        """Yield the connection, connecting or reconnecting if necessary.

        A ``HostError`` that names no host gets the host name and a hint about
        backup.sftp.
        """
        from etcdops.remote.ssh.sftp import Sftp

        section = self._section
        try:
            if self._sftp is None or not self._sftp.is_alive:
                self._sftp = Sftp(
                    self._ssh,
                    self._resolve,
                    section.host,
                    section.user,
                    section.port,
                    self.activity,
                )
            yield self._sftp
        except HostError as error:
            if error.host:
                raise
            hint = "check the host, port, user and path in backup.sftp or --from"
            if error.hint:
                hint = f"{error.hint}; {hint}"
            # The error is printed after its host, so shorten "HOST:22" to "port 22".
            message = re.sub(
                rf"^{re.escape(section.host)}:(?=\d)", "port ", error.message
            )
            raise type(error)(message, hint=hint, host=section.host) from None

    def _write_part(self, name: str, chunks: Iterable[bytes], expected: str) -> None:
        """Write NAME.part, and check that its SHA-256 is ``expected``."""
        path = self._path(name)
        with self._open() as sftp:
            sftp.write(f"{path}.part", chunks)
            if not sftp.has_sha256(f"{path}.part", expected):
                raise HostError(
                    f"{path}: the data read back differs from what was written",
                    hint="check that host's disk",
                )

    def _rename_part(self, name: str, *, replaces: bool) -> None:
        path = self._path(name)
        with self._open() as sftp:
            rename = sftp.replace if replaces else sftp.rename
            rename(f"{path}.part", path)

    def _path(self, name: str) -> str:
        return str(PurePosixPath(self._section.path) / name)
