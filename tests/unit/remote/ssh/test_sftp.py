"""Tests for SFTP downloads from servers that respond in unusual ways."""

from __future__ import annotations

import random
from typing import Any, cast

from paramiko import Message, SFTPAttributes, SFTPClient
from paramiko.sftp import (
    CMD_ATTRS,
    CMD_CLOSE,
    CMD_DATA,
    CMD_FSTAT,
    CMD_HANDLE,
    CMD_OPEN,
    CMD_READ,
    CMD_STATUS,
)

from etcdops.remote.ssh.background import Activity
from etcdops.remote.ssh.sftp import READ_AHEAD, Sftp


class Server(SFTPClient):  # type: ignore[misc]
    """A client with a built-in fake server that responds in reverse order.

    Each read returns at most 20,000 bytes.
    """

    def __init__(self, content: bytes) -> None:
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
        elif kind == CMD_CLOSE:
            answer.add_int(0)
            answer.add_string("")
        kinds = {
            CMD_OPEN: CMD_HANDLE,
            CMD_FSTAT: CMD_ATTRS,
            CMD_READ: CMD_DATA,
            CMD_CLOSE: CMD_STATUS,
        }
        self.answers.append((kinds[kind], answer.asbytes()))

    def _read_packet(self) -> tuple[int, bytes]:
        return self.answers.pop()


def test_download_handles_reordered_responses_and_short_reads() -> None:
    content = random.Random(0).randbytes(READ_AHEAD // 16 + 5)
    sftp = object.__new__(Sftp)
    sftp._client = Server(content)
    sftp._activity = Activity()
    assert b"".join(sftp.chunks("file")) == content
