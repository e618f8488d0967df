"""What is under an SSH connection: a transport of paramiko's that keeps the greeting,
and a quicker socket."""

from __future__ import annotations

import socket
from typing import Any

from paramiko import Transport


class BannerTransport(Transport):
    """Keeps what the server says before the protocol begins.

    paramiko only logs it, but it may say why the server hangs up. It also keeps
    which algorithms the server offers.
    """

    pre_banner = ""
    _offered_algorithms = ""  # for the key exchange and for host keys

    @property
    def offers_ed25519(self) -> bool:
        """False in FIPS mode. An older OpenSSH announces all types of keys, also those
        that it rejects. But then it uses this curve for nothing else."""
        announced = self.server_extensions.get("server-sig-algs", b"ed25519")  # type: ignore[attr-defined]
        return b"ed25519" in announced and "25519" in self._offered_algorithms

    def _really_parse_kex_init(self, *args: Any, **options: Any) -> Any:
        lists = super()._really_parse_kex_init(*args, **options)  # type: ignore[misc]
        # the first message is the server's; later, paramiko may read its own again
        if not self._offered_algorithms:
            self._offered_algorithms = ",".join(
                lists["kex_algo_list"] + lists["server_key_algo_list"]
            )
        return lists

    def _log(self, level: int, message: object, *args: object) -> None:
        super()._log(level, message, *args)  # type: ignore[misc]
        if str(message).startswith("Banner: "):
            self.pre_banner += str(message)


class QuickAckSocket(socket.socket):
    """A socket that acknowledges at once what it receives.

    Until a command runs, sshd uses Nagle's algorithm and waits for our acknowledgement
    before it sends the next packet. Linux delays that by 40 ms.
    """

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        data = super().recv(size, flags)
        if hasattr(socket, "TCP_QUICKACK"):
            self.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        return data
