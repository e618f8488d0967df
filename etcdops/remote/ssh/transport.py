"""Subclasses of paramiko's transport and of the socket beneath it."""

import socket
from typing import Any

from paramiko import Transport


class BannerTransport(Transport):
    """A transport that keeps the text that the server sends before the protocol starts.

    paramiko only logs this text, but it can explain why the server disconnects. The
    transport also records which algorithms the server offers.
    """

    pre_banner = ""
    _offered_algorithms = ""  # for the key exchange and for host keys

    @property
    def offers_ed25519(self) -> bool:
        """Whether the server supports Ed25519 keys, which it does not in FIPS mode.

        Older OpenSSH versions announce all key types, even those they reject. In FIPS
        mode they do not offer Curve25519 for anything else either, so check that too.
        """
        announced = self.server_extensions.get("server-sig-algs", b"ed25519")  # type: ignore[attr-defined]
        return b"ed25519" in announced and "25519" in self._offered_algorithms

    def start_client(self, event: Any = None, timeout: float | None = None) -> None:
        """Start the handshake, ignoring the TCP timeout that paramiko passes."""
        super().start_client(event, self.banner_timeout)

    def _really_parse_kex_init(self, *args: Any, **options: Any) -> Any:
        lists = super()._really_parse_kex_init(*args, **options)  # type: ignore[misc]
        # The first message is the server's. Later, paramiko may parse its own.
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
    """A socket that acknowledges received data immediately.

    Until a command is running, sshd uses Nagle's algorithm and waits for our ACK before
    it sends the next packet. By default, Linux delays that ACK by 40 ms.
    """

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        data = super().recv(size, flags)
        if hasattr(socket, "TCP_QUICKACK"):
            self.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        return data
