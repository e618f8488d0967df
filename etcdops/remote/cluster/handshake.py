"""Connects to a port of etcd with TLS, to see its certificate and whether it accepts
ours.

The files on the host do not tell: etcd reads its CAs only when it starts, and its
certificate may come from another path. The connection goes through SSH and starts on
the member's host, so that only port 22 must be open.
"""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from etcdops.config.types import HostPort
from etcdops.errors import HostError, NoForwarding
from etcdops.remote.ssh import Host, Stream

TIMEOUT = 5.0  # seconds for one connection
# The client port of every release answers HTTP/2, but HTTP/1 may have a port of its
# own. The peer port answers HTTP/1, but HTTP/2 only since 3.6. Neither asks for a
# password here.
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
HTTP1_REQUEST = b"GET /version HTTP/1.0\r\n\r\n"

# X509_V_FLAG_NO_CHECK_TIME of OpenSSL, which Python has no name for. The clock of this
# machine may be wrong, and what a port must show is known from pki.dir.
IGNORE_DATES = 0x200000

CONNECTION_CLOSED = "it closed the connection"

T = TypeVar("T")


@dataclass(frozen=True)
class HandshakeResult:
    """The certificate (PEM) of a port, or the ``trouble`` if it has none.

    ``unseen``: why the port could not be tested. ``refusal``: how etcd has rejected our
    certificate, or ''.
    """

    certificate: str = ""
    trouble: str = ""
    unseen: str = ""
    refusal: str = ""


def check_access(
    host: Host, at: HostPort, pair: Path, trust: str = "", *, as_peer: bool = False
) -> HandshakeResult:
    """The certificate of a port, and whether etcd accepts ours. ``pair``: as for
    ``client_context``.

    With ``trust``, CAs in PEM, its certificate must be signed by one of them and name
    the host of ``at``. ``as_peer``: the port is for the other members, which do not
    speak HTTP/2.
    """
    context = client_context(pair, trust or None)
    context.check_hostname = bool(trust)
    if not as_peer:
        context.set_alpn_protocols(["h2"])
    return try_connection(
        host, at, context, HTTP1_REQUEST if as_peer else HTTP2_PREFACE
    )


def request(
    host: Host, at: HostPort, pair: Path | None, trust: str | None, payload: bytes
) -> bytes:
    """The answer to ``payload``, an HTTP/1 request; b'' if there is none.

    In plain http without a ``pair``. ``trust``: as for ``client_context``.

    ``NoForwarding`` if the host's sshd does not allow the connection.
    """
    context = client_context(pair, trust) if pair else None
    try:
        with open_stream(host, at) as stream:
            if context:
                return _Tls(stream, context, None).exchange(payload)
            stream.sendall(payload)
            # one read is enough: the peer port may take 5 s to close
            return stream.recv(65536)
    except NoForwarding:
        raise
    except (HostError, EOFError, OSError):
        return b""


def open_stream(host: Host, at: HostPort) -> contextlib.closing[Stream]:
    return contextlib.closing(host.connect(at.host, at.port, TIMEOUT))


def describe_error(error: Exception) -> str:
    if isinstance(error, HostError):
        return error.message
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message
    return (
        f"no answer within {TIMEOUT:g} s"
        if isinstance(error, TimeoutError)
        else str(error)
    )


def client_context(pair: Path, trust: str | None = None) -> ssl.SSLContext:
    """``pair``: the path of our certificate and key, without their endings. ``trust``:
    CAs in PEM, one of which must have signed the port's certificate. None: any
    certificate will do."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # any certificate is to be seen
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with contextlib.suppress(OSError):  # without ours, the server's can still be seen
        context.load_cert_chain(f"{pair}.pem", f"{pair}-key.pem")
    if trust is not None:
        # The user's own CA may be an intermediate one, which etcd accepts as a root.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | IGNORE_DATES
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=trust)
    return context


def try_connection(
    host: Host, at: HostPort, context: ssl.SSLContext, hello: bytes = b""
) -> HandshakeResult:
    """``hello``: what to send after the handshake, to see whether etcd answers; b'' to
    send nothing."""
    certificate_pem = ""
    try:
        with open_stream(host, at) as stream:
            tls = _Tls(stream, context, at.host if context.check_hostname else None)
            certificate_pem = ssl.DER_cert_to_PEM_cert(
                tls.object.getpeercert(binary_form=True) or b""
            )
            # In TLS 1.3 the server checks our certificate only after our handshake. If
            # the address of a peer is wrong, etcd closes the connection without an
            # alert. So a request must be answered.
            if hello and not tls.exchange(hello):
                return HandshakeResult(certificate_pem, refusal=CONNECTION_CLOSED)
            return HandshakeResult(certificate_pem)
    except NoForwarding as error:
        return HandshakeResult(unseen=error.message)
    except ssl.SSLError as error:
        alert = (error.reason or "").partition("_ALERT_")[2]
        if alert:
            alert_text = alert.lower().replace("_", " ")
            return HandshakeResult(
                certificate_pem,
                "" if certificate_pem else f"it refused the connection: {alert_text}",
                refusal=alert_text,
            )
        return HandshakeResult(certificate_pem, describe_error(error))
    except (HostError, EOFError, OSError) as error:
        if certificate_pem and not isinstance(error, TimeoutError):
            return HandshakeResult(certificate_pem, refusal=CONNECTION_CLOSED)
        return HandshakeResult(certificate_pem, describe_error(error))


class _Tls:
    """TLS on a connection that is not a socket, with the handshake done."""

    def __init__(
        self, stream: Stream, context: ssl.SSLContext, name: str | None
    ) -> None:
        self._stream = stream
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self.object = context.wrap_bio(
            self._incoming, self._outgoing, server_hostname=name
        )
        self._pump(self.object.do_handshake)

    def exchange(self, payload: bytes) -> bytes:
        """Send ``payload``, and return the beginning of the answer."""
        self._pump(lambda: self.object.write(payload))
        return self._pump(lambda: self.object.read(65536))

    def _pump(self, work: Callable[[], T]) -> T:
        """Do ``work``, and exchange bytes until it is done; ``EOFError`` if the server
        closes the connection."""
        while True:
            try:
                result = work()
            except ssl.SSLWantReadError:
                self._stream.sendall(self._outgoing.read())
                chunk = self._stream.recv(65536)
                if not chunk:
                    raise EOFError(
                        f"{CONNECTION_CLOSED} in the TLS handshake"
                    ) from None
                self._incoming.write(chunk)
            else:
                self._stream.sendall(self._outgoing.read())
                return result
