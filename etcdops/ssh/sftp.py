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
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from paramiko import SFTPAttributes, SFTPClient, SFTPError, SFTPFile, SSHException, sftp
from paramiko.message import Message

from etcdops.config.settings import SshSection
from etcdops.errors import HostError, OpsError
from etcdops.ssh.connect import Connector

PIECE = 32 << 10  # bytes: as many as paramiko reads with one request
AHEAD = 256 * PIECE  # bytes that are requested at once
FULL = 2 << 20  # bytes: a disk with less free space has caused the failure
SLOWEST_DISK = 10 << 20  # bytes a second, to limit the time for sha256sum


@dataclass(frozen=True)
class RemoteFile:
    """Size in bytes, and time of the last change in seconds since 1970, by the host's
    clock."""

    size: int
    written: float


class _Answers(dict[int, tuple[int, Message]]):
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
        """Connect and log in with ``Connector.connect_other``."""
        self._limit = ssh.command_timeout
        self._connector = Connector(ssh, resolve)
        try:
            self._link = self._connector.connect_other(host, user, port)
            # Any, because the methods for single requests are private.
            self._client: Any = SFTPClient(self._link.subsystem("sftp", self._limit))
        except BaseException as error:
            self._connector.close()
            if not isinstance(error, EOFError | OSError | SFTPError | SSHException):
                raise
            raise HostError(
                f"the server does not allow SFTP for {self._link.user}",
                hint=(
                    "its sshd_config needs a line such as 'Subsystem sftp"
                    " internal-sftp'; the start-up files of the user's shell must print"
                    " nothing"
                ),
            ) from None

    @property
    def alive(self) -> bool:
        return self._link.alive

    def close(self) -> None:
        self._connector.close()

    def listing(self, folder: str) -> dict[str, RemoteFile]:
        """The regular files in ``folder``; {} if it does not exist."""
        with self._doing(folder):
            try:
                entries = self._client.listdir_attr(folder)
            except FileNotFoundError:
                return {}
        return {
            entry.filename: RemoteFile(entry.st_size, entry.st_mtime)
            for entry in entries
            if stat.S_ISREG(entry.st_mode)
        }

    def make_folder(self, folder: str) -> None:
        """Create ``folder`` and missing folders above it with mode 0700.

        Folders that exist keep their mode.
        """
        with self._doing(folder):
            if not self.exists(folder):
                self.make_folder(str(PurePosixPath(folder).parent))
                self._client.mkdir(folder, 0o700)

    def chunks(self, path: str) -> Iterator[bytes]:
        with self._doing(path), self._client.open(path, "rb") as file:
            size = file.stat().st_size
            for start in range(0, size, AHEAD):
                yield from self._read(file, start, min(start + AHEAD, size))

    def write(self, path: str, chunks: Iterable[bytes]) -> None:
        """Write ``chunks`` to a new file with mode 0600, and wait until it is on the
        disk if the server supports that.

        ``HostError`` if ``path`` exists. If the write fails, the file is removed.
        """
        with self._doing(path):
            file = self._create(path)
        try:
            size = 0
            # outside of _doing, because an error of the iterable is not one of the host
            for chunk in chunks:
                with self._doing(path):
                    file.write(chunk)
                size += len(chunk)
            with self._doing(path), closing(file):
                # paramiko ignores the errors of the last requests
                if file.stat().st_size != size:
                    raise OSError("Failure")
                try:
                    self._client._request(
                        sftp.CMD_EXTENDED, "fsync@openssh.com", file.handle
                    )
                # an extension of OpenSSH, which other servers do not support
                except OSError as error:
                    if error.errno is not None or "support" not in str(error).lower():
                        raise
        except BaseException:
            with contextlib.suppress(Exception):
                file.close()
                self.remove(path)
            raise

    def is_sha256(self, path: str, expected: str) -> bool:
        """Whether this is the SHA-256 of ``path``.

        The host computes it if the login may run sha256sum, else we do.
        """
        with self._doing(path):
            size = self._client.stat(path).st_size
        with contextlib.suppress(HostError):  # the server may allow only one session
            said = self._link.execute(
                f"exec sha256sum < {shlex.quote(path)}",
                b"",
                self._limit + size / SLOWEST_DISK,
            ).stdout
            # a start-up file of the login shell may print something before it
            if expected in said:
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
        with self._doing(new):
            self._client.rename(old, new)

    def remove(self, path: str) -> None:
        """Delete ``path`` if it exists."""
        with self._doing(path), contextlib.suppress(FileNotFoundError):
            self._client.remove(path)

    def exists(self, path: str) -> bool:
        with self._doing(path), contextlib.suppress(FileNotFoundError):
            return bool(self._client.stat(path))
        return False

    def _read(self, file: SFTPFile, start: int, end: int) -> Iterator[bytes]:
        """Read pieces that are all requested at once.

        (After paramiko's ``prefetch``, Ctrl-C prints a traceback.)
        """
        client = self._client
        answers = _Answers()
        offsets = range(start, end, PIECE)
        requests = [
            client._async_request(
                answers, sftp.CMD_READ, file.handle, sftp.int64(offset), PIECE
            )
            for offset in offsets
        ]
        while len(answers) < len(requests):
            client._read_response()
        for offset, request in zip(offsets, requests, strict=True):
            kind, message = answers[request]
            if kind == sftp.CMD_STATUS:
                client._convert_status(message)
            piece = message.get_string()
            yield piece
            missing = min(PIECE, end - offset) - len(piece)
            if missing > 0:  # a server may return less than was asked for
                file.seek(offset + len(piece))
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
    def _doing(self, path: str) -> Iterator[None]:
        """Turn errors into ones that name ``path`` and say what to do."""
        try:
            yield
        except OpsError:
            raise
        except TimeoutError:
            self.close()  # late answers would confuse the next request
            raise HostError(
                f"{path}: no answer within {self._limit:g} s",
                hint="check whether the host hangs",
            ) from None
        except FileNotFoundError:
            raise OpsError(
                f"{path}: does not exist",
                hint="somebody may have deleted it; run the same command again",
            ) from None
        except PermissionError:
            raise HostError(
                f"{path}: {self._link.user} has no permission",
                hint="check the owner of the folder there",
            ) from None
        except (EOFError, OSError, SFTPError, SSHException) as error:
            if not self._link.alive or isinstance(error, EOFError | SSHException):
                # perhaps only the channel is lost. The next call connects again
                self.close()
                raise HostError(
                    f"{path}: the connection was lost",
                    hint="check that the host is up, then run the same command again",
                ) from None
            raise self._failed(path, error) from None

    def _failed(self, path: str, error: Exception) -> HostError:
        """The error for a failed request.

        If the disk is full, servers only answer "Failure".
        """
        free = self._free(str(PurePosixPath(path).parent))
        if free is not None and free < FULL:
            return HostError(
                f"{path}: the disk there is full",
                hint="free some space there, then run the same command again",
            )
        return HostError(
            f"{path}: the server says '{error}'",
            hint="check there for a quota and for a read-only file system",
        )

    def _free(self, folder: str) -> int | None:
        """Free bytes on the disk, None if the server cannot say (this is an extension
        of OpenSSH)."""
        with contextlib.suppress(Exception):
            _, message = self._client._request(
                sftp.CMD_EXTENDED, "statvfs@openssh.com", folder
            )
            _, unit, _, _, available = (message.get_int64() for _ in range(5))
            return int(unit * available)
        return None
