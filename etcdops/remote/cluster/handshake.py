"""Connect to an etcd port to see which certificate it presents and which it accepts.

The files on the host cannot show this, because etcd reads its CAs only at startup and
may load its certificate from a different path. Connections are tunneled through SSH and
originate on the member's host, so only the SSH port needs to be open.
"""

import contextlib
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from etcdops.config.types import HostPort
from etcdops.errors import HostError, NoForwarding
from etcdops.remote.ssh import Host, Stream
from etcdops.tolerated import report_tolerated

TIMEOUT = 5.0  # seconds for one connection
# In every release the client port speaks HTTP/2, whereas HTTP/1 may be served on a
# separate port. The peer port speaks HTTP/1, and HTTP/2 only since 3.6. Neither of
# these requests needs a password.
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
HTTP1_REQUEST = b"GET /version HTTP/1.0\r\n\r\n"

# OpenSSL's X509_V_FLAG_NO_CHECK_TIME, which Python does not expose. The local clock may
# be wrong, and the expected certificate is known from pki.dir anyway.
IGNORE_DATES = 0x200000

CONNECTION_CLOSED = "it closed the connection"


@dataclass(frozen=True)
class HandshakeResult:
    """The outcome of a test connection. Fields that do not apply are empty.

    Attributes:
        certificate: The certificate that the port presented, in PEM format.
        trouble: Why the connection or the handshake failed.
        unseen: Why the port could not be tested at all.
        refusal: How etcd rejected our certificate.
    """

    certificate: str = ""
    trouble: str = ""
    unseen: str = ""
    refusal: str = ""


def check_access(
    host: Host, at: HostPort, pair: Path, trust: str = "", *, as_peer: bool = False
) -> HandshakeResult:
    """Fetch a port's certificate, and test whether etcd accepts ours.

    Args:
        pair: Our certificate and key (see ``client_context``).
        trust: CA certificates in PEM format. If given, the port's certificate must be
            signed by one of them and be valid for the host in ``at``.
        as_peer: Whether this is a peer port, which may not support HTTP/2.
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
    """Send an HTTP/1 request and return the start of the response, or b'' on failure.

    Use plain HTTP if ``pair`` is None; see ``client_context`` for ``pair`` and
    ``trust``. Raise ``NoForwarding`` if the host's sshd does not allow the connection.
    """
    context = client_context(pair, trust) if pair else None
    try:
        with open_stream(host, at) as stream:
            if context:
                return _Tls(stream, context, None).exchange(payload)
            stream.sendall(payload)
            # Do not read until EOF, because the peer port may take 5 s to close.
            return stream.recv(65536)
    except NoForwarding:
        raise
    except (HostError, EOFError, OSError) as error:
        report_tolerated(error)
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
    """Return a TLS client context that does not check the host name.

    Args:
        pair: The common prefix of our certificate (``PAIR.pem``) and key
            (``PAIR-key.pem``).
        trust: CA certificates in PEM format, one of which must have signed the port's
            certificate. None accepts any certificate.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # By default, accept even an invalid certificate so that it can be inspected.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    # etcd accepts RSA keys of 1024 bits, which OpenSSL's default level does not.
    context.set_ciphers("DEFAULT:@SECLEVEL=1")
    # The server's certificate can be inspected even if we have none to present.
    with contextlib.suppress(OSError):
        context.load_cert_chain(f"{pair}.pem", f"{pair}-key.pem")
    if trust is not None:
        # A user-supplied CA may be an intermediate, which etcd accepts as a root.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | IGNORE_DATES
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=trust)
    return context


def try_connection(
    host: Host, at: HostPort, context: ssl.SSLContext, hello: bytes = b""
) -> HandshakeResult:
    """Perform a TLS handshake with the port ``at`` and return the outcome.

    If ``hello`` is not empty, send it afterward and check that etcd responds.
    """
    certificate_pem = ""
    try:
        with open_stream(host, at) as stream:
            tls = _Tls(stream, context, at.host if context.check_hostname else None)
            certificate_pem = ssl.DER_cert_to_PEM_cert(
                tls.object.getpeercert(binary_form=True) or b""
            )
            # In TLS 1.3 the server verifies our certificate only after our side of the
            # handshake is done, and etcd closes the connection without an alert if a
            # peer's address is wrong. Only a response shows that we were accepted.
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
    """A TLS session over a stream that is not a socket.

    The constructor performs the handshake.
    """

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
        """Send ``payload`` and return the start of the response."""
        self._pump(lambda: self.object.write(payload))
        return self._pump(lambda: self.object.read(65536))

    def _pump[T](self, work: Callable[[], T]) -> T:
        """Retry ``work`` until it completes, moving bytes to and from the stream.

        Raise ``EOFError`` if the server closes the connection.
        """
        while True:
            try:
                result = work()
            except ssl.SSLWantReadError:
                self._stream.sendall(self._outgoing.read())
                chunk = self._stream.recv(65536)
                if not chunk:
                    raise EOFError(
                        f"{CONNECTION_CLOSED} during the TLS handshake"
                    ) from None
                self._incoming.write(chunk)
            else:
                self._stream.sendall(self._outgoing.read())
                return result
