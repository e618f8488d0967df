"""Read and write remote files over SFTP, even with an SFTP-only account.

Some operations send raw SFTP requests, because paramiko's file objects cannot be
created with a mode, cannot be synced, need a thread for fast reads, and ignore the
errors of pipelined writes and of closing.
"""

import contextlib
import hashlib
import shlex
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from paramiko import SFTPAttributes, SFTPClient, SFTPError, SFTPFile, SSHException, sftp
from paramiko.message import Message

from etcdops.config.settings import SshSection
from etcdops.errors import HostError, OpsError
from etcdops.remote.ssh.background import Activity
from etcdops.remote.ssh.connect import Connector
from etcdops.remote.ssh.timeouts import timeout_for_size
from etcdops.tolerated import tolerate

CHUNK_SIZE = 32 << 10  # bytes; the same as paramiko's read request size
READ_AHEAD = 256 * CHUNK_SIZE  # bytes requested at once
MAX_PENDING_WRITES = 256  # requests of CHUNK_SIZE; enough to fill a distant link
# How many files to open at once, unless the server is OpenSSH. SFTPGo allows an account
# 20 by default, which all of its connections share.
MAX_OPEN_FILES = 8
# How many pages of a listing to request at once. OpenSSH returns 100 entries per page.
LISTING_PAGES = 32
# Below this size in bytes, reading a file takes fewer round trips than hashing it on
# the host.
MIN_REMOTE_HASH_SIZE = 256 << 10
# A failure is blamed on a full disk if fewer than this many bytes are free.
DISK_FULL_THRESHOLD = 2 << 20


class NoPermission(HostError):
    """The user is not allowed to perform this operation on the file."""


@dataclass(frozen=True)
class RemoteFile:
    """A file's size in bytes, and its mtime as a Unix time by the host's clock."""

    size: int
    written: float


class _Responses(dict[int, tuple[int, Message]]):
    """The responses to pipelined requests, keyed by request number.

    They may arrive in any order.
    """

    def _async_response(self, kind: int, message: Message, number: int) -> None:
        """Store a response. paramiko calls this for each one."""
        self[number] = kind, message


def _files_in(page: Message, also: tuple[str, ...]) -> Iterator[tuple[str, RemoteFile]]:
    """Yield the files in one page of a listing, with their names."""
    for _ in range(page.get_int()):
        name = page.get_string().decode(errors="replace")
        page.get_string()  # the entry as `ls -l` would print it
        entry = SFTPAttributes._from_msg(page)  # type: ignore[attr-defined]
        if name.endswith(also) or stat.S_ISREG(entry.st_mode):
            yield name, RemoteFile(entry.st_size, entry.st_mtime)


class Sftp:
    """An SFTP client for one host.

    Every operation has a timeout. Failures raise a ``HostError`` that names the path,
    except that a missing path raises a plain ``OpsError``.
    """

    def __init__(
        self,
        ssh: SshSection,
        resolve: Callable[[str], Path],
        host: str,
        user: str,
        port: int,
        activity: Activity,
    ) -> None:
        """Connect and log in, and record the server's responses in ``activity``."""
        self._activity = activity
        self._timeout = ssh.command_timeout
        self._connector = Connector(ssh, resolve)
        try:
            self._connection = self._connector.connect_non_member(host, user, port)
            # Typed as Any, because the methods for raw requests are private.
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
                    " internal-sftp'; the startup files of the user's shell must not"
                    " print anything"
                ),
            ) from None
        activity.record()

    @property
    def is_alive(self) -> bool:
        return self._connection.is_alive and not self._client.get_channel().closed

    @property
    def max_open_files(self) -> int | None:
        """The most files to pass to ``read_many``, or None if there is no limit."""
        banner = self._client.get_channel().get_transport().remote_version
        return None if "OpenSSH" in banner else MAX_OPEN_FILES

    def close(self) -> None:
        self._connector.close()

    def listing(self, directory: str, *also: str) -> dict[str, RemoteFile]:
        """Return the regular files in ``directory``, or {} if it does not exist.

        Names that end in one of ``also`` are included whatever their file type.
        """
        with self._translate_errors(directory):
            try:
                _, opened = self._client._request(sftp.CMD_OPENDIR, directory)
            except FileNotFoundError:
                return {}
            handle = opened.get_binary()
            files: dict[str, RemoteFile] = {}
            is_complete = False
            while not is_complete:
                requests = [(sftp.CMD_READDIR, handle)] * LISTING_PAGES
                for kind, page in self._request_all(requests):
                    if kind != sftp.CMD_STATUS:
                        files.update(_files_in(page, also))
                    elif not is_complete:  # servers differ in what follows the end
                        with contextlib.suppress(EOFError):
                            self._client._convert_status(page)
                        is_complete = True
            self._close_handle(handle)
        return files

    def make_dir(self, directory: str) -> None:
        """Create ``directory`` and any missing parents with mode 0700.

        Existing directories keep their mode.
        """
        with self._translate_errors(directory):
            if not self.exists(directory):
                self.make_dir(str(PurePosixPath(directory).parent))
                self._client.mkdir(directory, 0o700)
                self._sync_parent(directory)

    def chunks(self, path: str) -> Iterator[bytes]:
        with self._translate_errors(path), self._client.open(path, "rb") as file:
            size = file.stat().st_size
            for start in range(0, size, READ_AHEAD):
                yield from self._read(file, start, min(start + READ_AHEAD, size))

    def read_many(self, sizes: Mapping[str, int]) -> dict[str, bytes]:
        """Read several small files in two round trips.

        ``sizes`` maps each path to its expected size. Files that cannot be read or that
        yield a different number of bytes are omitted from the result.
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
                # Read past the end, to notice a file that has grown since the listing.
                for offset in range(0, sizes[path] + 1, CHUNK_SIZE)
            ]
            responses = self._request_all(
                (sftp.CMD_READ, handles[path], sftp.int64(offset), CHUNK_SIZE)
                for path, offset in reads
            )
            for handle in handles.values():
                self._close_handle(handle)
        contents = {path: bytearray() for path in handles}
        for (path, _), (kind, message) in zip(reads, responses, strict=True):
            if kind == sftp.CMD_DATA:
                contents[path] += message.get_string()
        return {
            path: bytes(data)
            for path, data in contents.items()
            if len(data) == sizes[path]
        }

    def write(self, path: str, chunks: Iterable[bytes]) -> None:
        """Write ``chunks`` to a new file with mode 0600, and fsync it if supported.

        Raise ``HostError`` if ``path`` exists. If the write fails, remove the file.
        """
        with self._translate_errors(path):
            handle = self._create(path)
        close = sftp.CMD_CLOSE, handle
        try:
            size = self._write_chunks(path, handle, chunks)
            with self._translate_errors(path), self._extend_timeout_for_sync(size):
                fsync = sftp.CMD_EXTENDED, "fsync@openssh.com", handle
                (_, synced), (_, closed) = self._request_all([fsync, close])
                try:
                    self._client._convert_status(synced)
                # fsync is an OpenSSH extension, which other servers may not support.
                except OSError as error:
                    if error.errno is not None or "support" not in str(error).lower():
                        raise
                # A server backed by object storage knows the outcome and the size only
                # once the file is closed.
                self._client._convert_status(closed)
                if self.size(path) != size:
                    raise OSError("Failure")
        except BaseException:
            # A failed cleanup must not hide the original error.
            with tolerate(Exception):
                self._request_all([close])
                self.remove(path)
            raise

    def has_sha256(self, path: str, expected: str) -> bool:
        """Return whether the SHA-256 digest of ``path`` is ``expected``.

        For a large file, try sha256sum on the host first. If that is not possible or
        does not match, download the file and hash it locally.
        """
        with self._translate_errors(path):
            size = self._client.stat(path).st_size
        if size < MIN_REMOTE_HASH_SIZE and (small := self.read_many({path: size})):
            return hashlib.sha256(small[path]).hexdigest() == expected
        with tolerate(HostError):  # the server may allow only one session
            output = self._connection.execute(
                f"exec sha256sum < {shlex.quote(path)}",
                b"",
                self._timeout + timeout_for_size(size),
            ).stdout
            # The shell's startup files may print other text before the digest.
            if expected in output:
                # Only a match is conclusive. SFTP may be chrooted, in which case the
                # shell may have hashed a different file.
                return True
        digest = hashlib.sha256()
        for chunk in self.chunks(path):
            digest.update(chunk)
        return digest.hexdigest() == expected

    def rename(self, old: str, new: str) -> None:
        """Durably rename ``old``, or raise ``HostError`` if ``new`` exists."""
        with self._translate_errors(new):
            self._client.rename(old, new)
            self._sync_parent(new)

    def replace(self, old: str, new: str) -> None:
        """Rename ``old`` to ``new``, overwriting it.

        Not all servers support this. On failure, delete ``old`` and raise.
        """
        try:
            with self._translate_errors(new):
                self._client.posix_rename(old, new)
                self._sync_parent(new)
        except OpsError:
            self.remove(old)
            raise

    def remove(self, path: str) -> None:
        """Delete ``path`` if it exists."""
        with self._translate_errors(path), contextlib.suppress(FileNotFoundError):
            self._client.remove(path)

    def remove_many(self, paths: Sequence[str]) -> dict[str, OpsError]:
        """Delete files in one round trip, and return the errors by path."""
        with self._translate_errors(next(iter(paths), "")):
            responses = self._request_all((sftp.CMD_REMOVE, path) for path in paths)
        errors = {}
        for path, (_, status) in zip(paths, responses, strict=True):
            try:
                with (
                    self._translate_errors(path),
                    contextlib.suppress(FileNotFoundError),
                ):
                    self._client._convert_status(status)
            except OpsError as error:
                errors[path] = error
        return errors

    def exists(self, path: str) -> bool:
        with self._translate_errors(path), contextlib.suppress(FileNotFoundError):
            return bool(self._client.stat(path))
        return False

    def size(self, path: str) -> int | None:
        """Return the size of ``path`` in bytes, or None if it does not exist."""
        with self._translate_errors(path), contextlib.suppress(FileNotFoundError):
            return int(self._client.stat(path).st_size)
        return None

    def _request_all(
        self, requests: Iterable[tuple[object, ...]]
    ) -> list[tuple[int, Message]]:
        """Pipeline the requests, and return the type and message of each response."""
        responses = _Responses()
        numbers = [
            self._client._async_request(responses, *request) for request in requests
        ]
        while len(responses) < len(numbers):
            self._client._read_response()
            self._activity.record()
        return [responses[number] for number in numbers]

    def _write_chunks(self, path: str, handle: bytes, chunks: Iterable[bytes]) -> int:
        """Pipeline the writes, check every response, and return the total size.

        A refused write leaves a hole, which the size of the file does not reveal if a
        later write succeeds.
        """
        responses = _Responses()
        pending: set[int] = set()

        def wait_until_pending(limit: int) -> None:
            while len(pending) > limit:
                while not responses:
                    self._client._read_response()
                self._activity.record()
                number, (_, status) = responses.popitem()
                pending.remove(number)
                self._client._convert_status(status)

        size = 0
        # Iterate outside _translate_errors, so that errors from the iterable are not
        # blamed on the host.
        for chunk in chunks:
            with self._translate_errors(path):
                for start in range(0, len(chunk), CHUNK_SIZE):
                    data = chunk[start : start + CHUNK_SIZE]
                    request = sftp.CMD_WRITE, handle, sftp.int64(size), data
                    pending.add(self._client._async_request(responses, *request))
                    size += len(data)
                    wait_until_pending(MAX_PENDING_WRITES)
        with self._translate_errors(path):
            wait_until_pending(0)
        return size

    def _close_handle(self, handle: bytes) -> None:
        """Close a read-only handle without waiting for the response."""
        self._client._async_request(_Responses(), sftp.CMD_CLOSE, handle)

    def _sync_parent(self, path: str) -> None:
        """Flush the directory that contains ``path`` to disk, if the server can.

        Otherwise, a power cut undoes the changes of the last few seconds. Only OpenSSH
        is known to open a directory as a file and to sync it, so a refusal is not an
        error. A failed sync is, because older backups are deleted next.
        """
        directory = str(PurePosixPath(path).parent)
        request = sftp.CMD_OPEN, directory, sftp.SFTP_FLAG_READ, SFTPAttributes()
        [(kind, opened)] = self._request_all([request])
        if kind == sftp.CMD_HANDLE:
            handle = opened.get_binary()
            fsync = sftp.CMD_EXTENDED, "fsync@openssh.com", handle
            [(_, status)] = self._request_all([fsync])
            self._close_handle(handle)
            # OpenSSH reports an I/O error as SFTP_FAILURE, and a file system that
            # cannot sync directories as SFTP_BAD_MESSAGE. Other servers may use
            # SFTP_FAILURE for an unsupported extension.
            code = status.get_int()
            text = status.get_text()
            if code == sftp.SFTP_FAILURE and "support" not in text.lower():
                raise OSError(text)

    def _read(self, file: SFTPFile, start: int, end: int) -> Iterator[bytes]:
        """Yield the bytes from ``start`` to ``end``, using pipelined requests.

        This avoids paramiko's ``prefetch``, after which Ctrl-C prints a traceback.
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
            if missing > 0:  # a server may return fewer bytes than requested
                file.seek(offset + len(chunk))
                yield file.read(missing)

    def _create(self, path: str) -> bytes:
        """Create a file that has mode 0600 from the start, and return its handle.

        paramiko's ``open`` cannot set a mode.
        """
        attributes = SFTPAttributes()
        attributes.st_mode = 0o600
        flags = sftp.SFTP_FLAG_WRITE | sftp.SFTP_FLAG_CREATE | sftp.SFTP_FLAG_EXCL
        _, message = self._client._request(sftp.CMD_OPEN, path, flags, attributes)
        return bytes(message.get_binary())

    @contextmanager
    def _extend_timeout_for_sync(self, size: int) -> Iterator[None]:
        """Extend the timeout, as the server is silent while it syncs ``size`` bytes."""
        channel = self._client.get_channel()
        channel.settimeout(self._timeout + timeout_for_size(size))
        try:
            yield
        finally:
            channel.settimeout(self._timeout)

    @contextmanager
    def _translate_errors(self, path: str) -> Iterator[None]:
        """Convert exceptions into errors that name ``path`` and have a hint."""
        try:
            yield
        except OpsError:
            raise
        except KeyboardInterrupt:
            self.close()  # a packet may be half read
            raise
        except TimeoutError:
            self.close()  # a late response would confuse the next request
            raise HostError(
                f"{path}: no answer within {self._timeout:g} s",
                hint=(
                    "check whether the host is hung; ssh.command_timeout sets the limit"
                ),
            ) from None
        except FileNotFoundError:
            raise OpsError(
                f"{path}: does not exist",
                hint=(
                    "it may have been deleted in the meantime; run the same command"
                    " again"
                ),
            ) from None
        except PermissionError:
            raise NoPermission(
                f"{path}: permission denied for {self._connection.user}",
                hint="check the owner of the directory on the server",
            ) from None
        except (EOFError, OSError, SFTPError, SSHException) as error:
            if not self._connection.is_alive or isinstance(
                error, EOFError | SSHException
            ):
                # The connection may have outlived the channel, so close it. The caller
                # then sees that it must reconnect.
                self.close()
                raise HostError(
                    f"{path}: the connection was lost",
                    hint="check that the host is up, then run the same command again",
                ) from None
            raise self._request_error(path, error) from None

    def _request_error(self, path: str, error: Exception) -> HostError:
        """Return the error for a failed request.

        Servers report a full disk only as "Failure", so check the free space.
        """
        free = self._free_space(str(PurePosixPath(path).parent))
        if free is not None and free < DISK_FULL_THRESHOLD:
            return HostError(
                f"{path}: the server's disk is full",
                hint="free some space there, then run the same command again",
            )
        return HostError(
            f"{path}: the server reported '{error}'",
            hint="check the server for an exceeded quota or a read-only file system",
        )

    def _free_space(self, directory: str) -> int | None:
        """Return the free bytes on the disk, or None if the server cannot report them.

        The request is an OpenSSH extension.
        """
        with tolerate(Exception):
            _, message = self._client._request(
                sftp.CMD_EXTENDED, "statvfs@openssh.com", directory
            )
            _, unit, _, _, available = (message.get_int64() for _ in range(5))
            return int(unit * available)
        return None
