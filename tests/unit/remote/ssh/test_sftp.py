"""Tests for SFTP servers that respond in unusual ways."""

from __future__ import annotations

import random
from typing import Any, cast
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
    CMD_RENAME,
    CMD_STATUS,
    SFTP_BAD_MESSAGE,
    SFTP_FAILURE,
    SFTP_OK,
    SFTP_OP_UNSUPPORTED,
)

from etcdops.errors import HostError
from etcdops.remote.ssh.background import Activity
from etcdops.remote.ssh.sftp import READ_AHEAD, Sftp


class Server(SFTPClient):  # type: ignore[misc]
    """A client with a built-in fake server that responds in reverse order.

    Each read returns at most 20,000 bytes. ``fsync`` is the status code and text with
    which it responds to extensions.
    """

    def __init__(
        self, content: bytes = b"", fsync: tuple[int, str] = (SFTP_OK, "")
    ) -> None:
        self.fsync = fsync
        self.requests: list[int] = []
        self.content = content
        self.answers: list[tuple[int, bytes]] = []
        super().__init__(cast(Any, None))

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
        elif kind == CMD_FSTAT:
            attributes = SFTPAttributes()
            attributes.st_size = len(self.content)
            attributes._pack(answer)
        elif kind == CMD_READ:
            request.get_string()
            start, size = request.get_int64(), request.get_int()
            answer.add_string(self.content[start : start + min(size, 20_000)])
        else:
            code, text = self.fsync if kind == CMD_EXTENDED else (SFTP_OK, "")
            answer.add_int(code)
            answer.add_string(text)
        kinds = {
            CMD_OPEN: CMD_HANDLE,
            CMD_FSTAT: CMD_ATTRS,
            CMD_READ: CMD_DATA,
        }
        self.answers.append((kinds.get(kind, CMD_STATUS), answer.asbytes()))

    def _read_packet(self) -> tuple[int, bytes]:
        return self.answers.pop()


def connected_to(server: Server) -> Sftp:
    sftp = object.__new__(Sftp)
    sftp._client = server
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
