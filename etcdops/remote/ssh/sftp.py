"""Read and write files on another host over SFTP. The login there may be allowed
nothing but SFTP.

Some requests are made here: paramiko's own files have no mode from the start, are not
synced, and need a thread to be read quickly.
"""

from __future__ import annotations

import contextlib
import hashlib
import shlex
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from paramiko import SFTPAttributes, SFTPClient, SFTPError, SFTPFile, SSHException, sftp
from paramiko.message import Message

from etcdops.config.settings import SshSection
from etcdops.errors import HostError, OpsError
from etcdops.remote.ssh.connect import Connector
from etcdops.remote.ssh.timeouts import timeout_for_size

CHUNK_SIZE = 32 << 10  # bytes: as many as paramiko reads with one request
READ_AHEAD = 256 * CHUNK_SIZE  # bytes that are requested at once
DISK_FULL_THRESHOLD = (
    2 << 20
)  # bytes: a disk with less free space has caused the failure


class NoPermission(HostError):
    """The login may not do this with this file."""


@dataclass(frozen=True)
class RemoteFile:
    """Size in bytes, and time of the last change in seconds since 1970, by the host's
    clock."""

    size: int
    written: float


class _Responses(dict[int, tuple[int, Message]]):
    """The answers to several requests, by the number of the request.

    They may arrive in any order.
    """

    def _async_response(self, kind: int, message: Message, number: int) -> None:
        """Called by paramiko for each answer."""
        self[number] = kind, message


class Sftp:
    """The files on one host.

    ``HostError`` names the path that failed, ``OpsError`` a path that does not exist.
    Every wait has a limit.
    """

    def __init__(
        self,
        ssh: SshSection,
        resolve: Callable[[str], Path],
        host: str,
        user: str,
        port: int,
    ) -> None:
        """Connect and log in with ``Connector.connect_non_member``."""
        self._timeout = ssh.command_timeout
        self._connector = Connector(ssh, resolve)
        try:
            self._connection = self._connector.connect_non_member(host, user, port)
            # Any, because the methods for single requests are private.
            self._client: Any = SFTPClient(
                self._connection.subsystem("sftp", self._timeout)
            )
        except BaseException as error:
            self._connector.close()
            if not isinstance(error, EOFError | OSError | SFTPError | SSHException):
                raise
            raise HostError(
                f"the server does not allow SFTP for {self._connection.user}",
                hint=(
                    "its sshd_config needs a line such as 'Subsystem sftp"
                    " internal-sftp'; the start-up files of the user's shell must print"
                    " nothing"
                ),
            ) from None

    @property
    def is_alive(self) -> bool:
        return self._connection.is_alive

    def close(self) -> None:
        self._connector.close()

    def listing(self, directory: str) -> dict[str, RemoteFile]:
        """The regular files in ``directory``; {} if it does not exist."""
        with self._translate_errors(directory):
            try:
                entries = self._client.listdir_attr(directory)
            except FileNotFoundError:
                return {}
        return {
            entry.filename: RemoteFile(entry.st_size, entry.st_mtime)
            for entry in entries
            if stat.S_ISREG(entry.st_mode)
        }

    def make_dir(self, directory: str) -> None:
        """Create ``directory`` and missing folders above it with mode 0700.

        Folders that exist keep their mode.
        """
        with self._translate_errors(directory):
            if not self.exists(directory):
                self.make_dir(str(PurePosixPath(directory).parent))
                self._client.mkdir(directory, 0o700)

    def chunks(self, path: str) -> Iterator[bytes]:
        with self._translate_errors(path), self._client.open(path, "rb") as file:
            size = file.stat().st_size
            for start in range(0, size, READ_AHEAD):
                yield from self._read(file, start, min(start + READ_AHEAD, size))

    def read_many(self, sizes: Mapping[str, int]) -> dict[str, bytes]:
        """Read small files in three round trips, however many they are.

        Those that do not arrive with their size are left out.
        """
        with self._translate_errors(next(iter(sizes), "")):
            opened = self._request_all(
                (sftp.CMD_OPEN, path, sftp.SFTP_FLAG_READ, SFTPAttributes())
                for path in sizes
            )
            handles = {
                path: message.get_binary()
                for path, (kind, message) in zip(sizes, opened, strict=True)
                if kind == sftp.CMD_HANDLE
            }
            reads = [
                (path, offset)
                for path in handles
                for offset in range(0, sizes[path], CHUNK_SIZE)
            ]
            responses = self._request_all(
                (sftp.CMD_READ, handles[path], sftp.int64(offset), CHUNK_SIZE)
                for path, offset in reads
            )
            self._request_all((sftp.CMD_CLOSE, handle) for handle in handles.values())
        contents = dict.fromkeys(handles, b"")
        for (path, _), (kind, message) in zip(reads, responses, strict=True):
            if kind == sftp.CMD_DATA:
                contents[path] += message.get_string()
        return {
            path: data for path, data in contents.items() if len(data) == sizes[path]
        }

    def write(self, path: str, chunks: Iterable[bytes]) -> None:
        """Write ``chunks`` to a new file with mode 0600, and wait until it is on the
        disk if the server supports that.

        ``HostError`` if ``path`` exists. If the write fails, the file is removed.
        """
        with self._translate_errors(path):
            file = self._create(path)
        try:
            size = 0
            # outside of _doing, because an error of the iterable is not one of the host
            for chunk in chunks:
                with self._translate_errors(path):
                    file.write(chunk)
                size += len(chunk)
            with (
                self._translate_errors(path),
                self._extend_timeout_for_sync(size),
                closing(file),
            ):
                file.flush()
                try:
                    self._client._request(
                        sftp.CMD_EXTENDED, "fsync@openssh.com", file.handle
                    )
                # an extension of OpenSSH, which other servers do not support
                except OSError as error:
                    if error.errno is not None or "support" not in str(error).lower():
                        raise
            # paramiko ignores the errors of the last requests. A server that keeps its
            # files in a bucket knows the size only of those that are closed.
            with self._translate_errors(path):
                if self.size(path) != size:
                    raise OSError("Failure")
        except BaseException:
            with contextlib.suppress(Exception):
                file.close()
                self.remove(path)
            raise

    def has_sha256(self, path: str, expected: str) -> bool:
        """Whether this is the SHA-256 of ``path``.

        The host computes it if the login may run sha256sum, else we do.
        """
        with self._translate_errors(path):
            size = self._client.stat(path).st_size
        with contextlib.suppress(HostError):  # the server may allow only one session
            output = self._connection.execute(
                f"exec sha256sum < {shlex.quote(path)}",
                b"",
                self._timeout + timeout_for_size(size),
            ).stdout
            # a start-up file of the login shell may print something before it
            if expected in output:
                # another sum may be of a different file: SFTP can have its own root
                # folder
                return True
        digest = hashlib.sha256()
        for chunk in self.chunks(path):
            digest.update(chunk)
        return digest.hexdigest() == expected

    def rename(self, old: str, new: str) -> None:
        """Rename ``old`` to ``new``; ``HostError`` if there is a file with that
        name."""
        with self._translate_errors(new):
            self._client.rename(old, new)

    def replace(self, old: str, new: str) -> None:
        """Rename ``old`` to ``new``, which exists. Not all servers can; ``old`` is
        deleted then."""
        try:
            with self._translate_errors(new):
                self._client.posix_rename(old, new)
        except OpsError:
            self.remove(old)
            raise

    def remove(self, path: str) -> None:
        """Delete ``path`` if it exists."""
        with self._translate_errors(path), contextlib.suppress(FileNotFoundError):
            self._client.remove(path)

    def exists(self, path: str) -> bool:
        with self._translate_errors(path), contextlib.suppress(FileNotFoundError):
            return bool(self._client.stat(path))
        return False

    def size(self, path: str) -> int | None:
        """In bytes; None if there is no such file."""
        with self._translate_errors(path), contextlib.suppress(FileNotFoundError):
            return int(self._client.stat(path).st_size)
        return None

    def _request_all(
        self, requests: Iterable[tuple[object, ...]]
    ) -> list[tuple[int, Message]]:
        """Send all requests, and then wait for the kind and the content of each
        answer."""
        responses = _Responses()
        numbers = [
            self._client._async_request(responses, *request) for request in requests
        ]
        while len(responses) < len(numbers):
            self._client._read_response()
        return [responses[number] for number in numbers]

    def _read(self, file: SFTPFile, start: int, end: int) -> Iterator[bytes]:
        """Read chunks that are all requested at once.

        (After paramiko's ``prefetch``, Ctrl-C prints a traceback.)
        """
        offsets = range(start, end, CHUNK_SIZE)
        responses = self._request_all(
            (sftp.CMD_READ, file.handle, sftp.int64(offset), CHUNK_SIZE)
            for offset in offsets
        )
        for offset, (kind, message) in zip(offsets, responses, strict=True):
            if kind == sftp.CMD_STATUS:
                self._client._convert_status(message)
            chunk = message.get_string()
            yield chunk
            missing = min(CHUNK_SIZE, end - offset) - len(chunk)
            if missing > 0:  # a server may return less than was asked for
                file.seek(offset + len(chunk))
                yield file.read(missing)

    def _create(self, path: str) -> SFTPFile:
        """Open a new file that only its owner can read, from the first moment;
        paramiko's ``open`` sets no mode."""
        attributes = SFTPAttributes()
        attributes.st_mode = 0o600
        flags = sftp.SFTP_FLAG_WRITE | sftp.SFTP_FLAG_CREATE | sftp.SFTP_FLAG_EXCL
        _, message = self._client._request(sftp.CMD_OPEN, path, flags, attributes)
        file = SFTPFile(self._client, message.get_binary(), "wb")
        file.set_pipelined(True)
        return file

    @contextmanager
    def _extend_timeout_for_sync(self, size: int) -> Iterator[None]:
        """The server is silent while it writes ``size`` bytes to its disk."""
        channel = self._client.get_channel()
        channel.settimeout(self._timeout + timeout_for_size(size))
        try:
            yield
        finally:
            channel.settimeout(self._timeout)

    @contextmanager
    def _translate_errors(self, path: str) -> Iterator[None]:
        """Turn errors into ones that name ``path`` and say what to do."""
        try:
            yield
        except OpsError:
            raise
        except TimeoutError:
            self.close()  # late answers would confuse the next request
            raise HostError(
                f"{path}: no answer within {self._timeout:g} s",
                hint="check whether the host hangs; ssh.command_timeout sets the limit",
            ) from None
        except FileNotFoundError:
            raise OpsError(
                f"{path}: does not exist",
                hint="somebody may have deleted it; run the same command again",
            ) from None
        except PermissionError:
            raise NoPermission(
                f"{path}: {self._connection.user} has no permission",
                hint="check the owner of the folder there",
            ) from None
        except (EOFError, OSError, SFTPError, SSHException) as error:
            if not self._connection.is_alive or isinstance(
                error, EOFError | SSHException
            ):
                # perhaps only the channel is lost. The next call connects again
                self.close()
                raise HostError(
                    f"{path}: the connection was lost",
                    hint="check that the host is up, then run the same command again",
                ) from None
            raise self._request_error(path, error) from None

    def _request_error(self, path: str, error: Exception) -> HostError:
        """The error for a failed request.

        If the disk is full, servers only answer "Failure".
        """
        free = self._free_space(str(PurePosixPath(path).parent))
        if free is not None and free < DISK_FULL_THRESHOLD:
            return HostError(
                f"{path}: the disk there is full",
                hint="free some space there, then run the same command again",
            )
        return HostError(
            f"{path}: the server says '{error}'",
            hint="check there for a quota and for a read-only file system",
        )

    def _free_space(self, directory: str) -> int | None:
        """Free bytes on the disk, None if the server cannot say (this is an extension
        of OpenSSH)."""
        with contextlib.suppress(Exception):
            _, message = self._client._request(
                sftp.CMD_EXTENDED, "statvfs@openssh.com", directory
            )
            _, unit, _, _, available = (message.get_int64() for _ in range(5))
            return int(unit * available)
        return None
