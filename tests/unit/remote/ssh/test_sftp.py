"""Tests for SFTP servers that respond in unusual ways."""

import random
from itertools import accumulate
from pathlib import Path
from unittest.mock import Mock

import pytest
from paramiko import Message, SFTPAttributes, SFTPClient
from paramiko.sftp import (
    CMD_ATTRS,
    CMD_CLOSE,
    CMD_DATA,
    CMD_EXTENDED,
    CMD_FSTAT,
    CMD_HANDLE,
    CMD_OPEN,
    CMD_READ,
    CMD_REMOVE,
    CMD_RENAME,
    CMD_STAT,
    CMD_STATUS,
    CMD_WRITE,
    SFTP_BAD_MESSAGE,
    SFTP_FAILURE,
    SFTP_OK,
    SFTP_OP_UNSUPPORTED,
)

from etcdops.config.settings import SftpSection, SshSection
from etcdops.errors import HostError
from etcdops.recovery.store.sftp import SftpStore
from etcdops.remote.ssh.background import Activity
from etcdops.remote.ssh.sftp import (
    CHUNK_SIZE,
    MAX_OPEN_FILES,
    MAX_PENDING_WRITES,
    READ_AHEAD,
    Sftp,
)


class Server(SFTPClient):  # type: ignore[misc]
    """A client with a built-in fake server that responds in reverse order.

    Each read returns at most 20,000 bytes. ``fsync`` is the status code and text with
    which it responds to extensions. ``refuses`` is the type and the ordinal number of
    one request that fails.
    """

    def __init__(
        self, content: bytes = b"", fsync: tuple[int, str] = (SFTP_OK, "")
    ) -> None:
        self.fsync = fsync
        self.refuses = (0, 0)
        self.requests: list[int] = []
        self.content = content
        self.answers: list[tuple[int, bytes]] = []
        super().__init__(Mock(closed=False))

    def _log(self, *_: object) -> None:
        pass

    def _send_version(self) -> int:
        return 3

    def _send_packet(self, kind: int, packet: Message) -> None:
        request, answer = Message(packet.asbytes()), Message()
        answer.add_int(request.get_int())
        self.requests.append(kind)
        if kind == CMD_OPEN:
            answer.add_string("handle")
        elif kind in (CMD_FSTAT, CMD_STAT):
            attributes = SFTPAttributes()
            attributes.st_size = len(self.content)
            attributes._pack(answer)
        elif kind == CMD_READ:
            request.get_string()
            start, size = request.get_int64(), request.get_int()
            answer.add_string(self.content[start : start + min(size, 20_000)])
        else:
            code, text = self.fsync if kind == CMD_EXTENDED else (SFTP_OK, "")
            if (kind, self.requests.count(kind)) == self.refuses:
                code, text = SFTP_FAILURE, "Failure"
            answer.add_int(code)
            answer.add_string(text)
        kinds = {
            CMD_OPEN: CMD_HANDLE,
            CMD_FSTAT: CMD_ATTRS,
            CMD_STAT: CMD_ATTRS,
            CMD_READ: CMD_DATA,
        }
        self.answers.append((kinds.get(kind, CMD_STATUS), answer.asbytes()))

    def _read_packet(self) -> tuple[int, bytes]:
        return self.answers.pop()


def connected_to(server: Server) -> Sftp:
    sftp = object.__new__(Sftp)
    sftp._client = server
    sftp._timeout = 1
    sftp._activity = Activity()
    sftp._connection = Mock(is_alive=True)
    return sftp


def test_download_handles_reordered_responses_and_short_reads() -> None:
    content = random.Random(0).randbytes(READ_AHEAD // 16 + 5)
    assert b"".join(connected_to(Server(content)).chunks("file")) == content


def test_rename_fails_if_the_directory_sync_fails() -> None:
    sftp = connected_to(Server(fsync=(SFTP_FAILURE, "Failure")))
    with pytest.raises(HostError, match="store/new: "):
        sftp.rename("store/old", "store/new")


@pytest.mark.parametrize(
    "status",
    [
        (SFTP_OP_UNSUPPORTED, "Operation unsupported"),
        (SFTP_BAD_MESSAGE, "Bad message"),
        (SFTP_FAILURE, "Extension not supported"),
    ],
)
def test_rename_accepts_a_server_that_cannot_sync_directories(
    status: tuple[int, str],
) -> None:
    server = Server(fsync=status)
    connected_to(server).rename("store/old", "store/new")
    assert server.requests == [CMD_RENAME, CMD_OPEN, CMD_EXTENDED, CMD_CLOSE]


WRITES = MAX_PENDING_WRITES + 10


def test_upload_handles_reordered_responses() -> None:
    server = Server(bytes(WRITES * CHUNK_SIZE))
    connected_to(server).write("file", [server.content])
    assert server.requests.count(CMD_WRITE) == WRITES
    assert CMD_REMOVE not in server.requests


@pytest.mark.parametrize(
    "refused", [(CMD_WRITE, 1), (CMD_WRITE, WRITES - 1), (CMD_CLOSE, 1)]
)
def test_one_refused_request_fails_the_upload(refused: tuple[int, int]) -> None:
    server = Server(bytes(WRITES * CHUNK_SIZE))
    server.refuses = refused
    with pytest.raises(HostError, match="file: "):
        connected_to(server).write("file", [server.content])
    assert server.requests[-1] == CMD_REMOVE


@pytest.mark.parametrize(
    ("banner", "most"),
    [("SSH-2.0-OpenSSH_9.2p1", 30), ("SSH-2.0-SFTPGo_2.7.5", MAX_OPEN_FILES)],
)
def test_only_openssh_gets_many_open_files(banner: str, most: int) -> None:
    server = Server(b"abc")
    server.sock.get_transport().remote_version = banner
    store = SftpStore(SftpSection(host="127.0.0.1", path="x"), SshSection(), Path)
    store._sftp = connected_to(server)
    sizes = {str(number): 3 for number in range(30)}
    assert store.prefetch(sizes) == dict.fromkeys(sizes, b"abc")
    changes = ({CMD_OPEN: 1, CMD_CLOSE: -1}.get(kind, 0) for kind in server.requests)
    assert max(accumulate(changes)) == most
