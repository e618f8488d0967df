"""Prevent paramiko from sending on a channel that it has already closed.

paramiko builds a message and sends it in two separate steps. On a busy machine, one
thread's data can therefore be sent after another thread's close message
(paramiko#1115). sshd then either drops the entire connection or passes the data to the
next command.
"""

import threading
from typing import Any

from paramiko.channel import Channel
from paramiko.common import cMSG_CHANNEL_CLOSE
from paramiko.message import Message


def guard_against_late_sends(channel: Channel) -> Channel:
    transport: Any = _CloseGuardTransport(channel.transport)
    channel.transport = transport
    return channel


class _CloseGuardTransport:
    """A proxy for one channel's transport that drops messages after the close."""

    def __init__(self, transport: Any) -> None:
        self._transport = transport
        self._send_lock = threading.Lock()
        self._is_closed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def _send_user_message(self, message: Message) -> None:
        with self._send_lock:
            if not self._is_closed:
                self._is_closed = message.asbytes().startswith(cMSG_CHANNEL_CLOSE)
                self._transport._send_user_message(message)
