"""Open SSH connections to the hosts.

Fabric provides support for ~/.ssh/config, the agent and jump hosts. This module adds
host key checking (Fabric accepts any key), a timeout for every wait, and detection of a
dead network. It also disables Nagle's algorithm, which would otherwise make each
command four times slower.
"""

import base64
import copy
import errno
import logging
import re
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import paramiko
from fabric.config import Config
from fabric.connection import Connection
from paramiko.ssh_exception import NoValidConnectionsError

from etcdops.config.settings import Member, SshSection
from etcdops.errors import HostError, LoginFailed, Unreachable, UsageError
from etcdops.remote.ssh.connection import SshConnection, close
from etcdops.remote.ssh.host_certificate import CERTIFICATE_SUFFIX
from etcdops.remote.ssh.known_hosts import (
    HostKey,
    KnownHosts,
    known_hosts_for,
    known_hosts_name,
)
from etcdops.remote.ssh.login import KeyAuthStrategy, agent_socket
from etcdops.remote.ssh.openssh import Address, member_address, split_address
from etcdops.remote.ssh.proxy_command import ProxyConnection, proxy_command
from etcdops.remote.ssh.ssh_config import UserConfig, expand, expand_path, tokens
from etcdops.remote.ssh.transport import BannerTransport, QuickAckSocket

KEEPALIVE = 15  # idle seconds before a keepalive is sent
REKEY_AFTER = 32 << 30  # bytes: see Connector._transport
# `ufw limit` bans a machine at its sixth connection within 30 s, and every further
# attempt renews the ban. To avoid that, wait BUSY_RETRY_DELAYS seconds between attempts
# on a busy sshd, and RETRY_DELAY after any other failure that may have reached the
# host.
BUSY_RETRY_DELAYS = (0.4, 1.2, 4.0, 12.0, 24.0)
RETRY_DELAY = 10.0
# Seconds without a TCP acknowledgment before the kernel closes the connection.
DEAD_PEER_TIMEOUT = 45
# The macOS socket option for that timeout, in seconds. Python does not expose it.
TCP_RXT_CONNDROPTIME = 0x80

# Without a handler, logging prints paramiko's log to stderr.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


class Connector:
    """A factory for SSH connections, which can also close them all at once.

    Explicit settings in config.yaml take precedence over ~/.ssh/config, which takes
    precedence over the defaults of config.yaml. The supported ssh_config keywords are
    CertificateFile, GlobalKnownHostsFile, HostName, HostKeyAlias, IdentitiesOnly,
    IdentityAgent, IdentityFile, Port, ProxyCommand, ProxyJump, StrictHostKeyChecking,
    User and UserKnownHostsFile.

    Host keys are checked for jump hosts too. All members behind a jump host share one
    connection to it, whose user defaults to ssh.user.
    """

    def __init__(self, ssh: SshSection, resolve: Callable[[str], Path]) -> None:
        self._ssh = ssh
        self._keys = [resolve(ssh.key)] if ssh.key else []
        self._resolve = resolve
        self._user_config = UserConfig()
        self._jump_hosts: dict[tuple[str, str, int], JumpHost] = {}
        self._lock = threading.Lock()
        self._transports: list[paramiko.Transport] = []
        self._closed = False

    def connect(self, member: Member) -> SshConnection:
        """Connect to a member and log in, or raise ``HostError``."""
        return SshConnection(lambda: self._open_and_return(self.connection_to(member)))

    def connection_to(self, member: Member) -> Connection:
        """Return a Fabric connection to ``member`` that is not open yet."""
        address = member.ssh or member.address
        with _address_errors(address, "the member's 'ssh' setting, ssh.gateway"):
            return self._connection(member_address(member, self._ssh), self._gateway())

    def connect_non_member(self, host: str, user: str, port: int) -> SshConnection:
        """Connect to a host that is not a member, and log in.

        Pass '' for ``user`` or 0 for ``port`` to use the default. For such a host,
        ~/.ssh/config overrides ssh.user, and ssh.port and ssh.gateway are ignored
        because they apply only to members.
        """

        def connect() -> Connection:
            with _address_errors(host, "the host's name in config.yaml"):
                connection = self._connection(Address(user, host, port))
            return self._open_and_return(connection)

        return SshConnection(connect)

    def close(self) -> None:
        """Close all connections, even those still opening, and allow no new ones."""
        with self._lock:
            self._closed = True
        # Jump hosts come first in the list, so that closing a tunneled connection
        # cannot block on its jump host.
        for transport in self._transports:
            close(transport)

    def _open_and_return(self, connection: Connection) -> Connection:
        self._open(connection)
        return connection

    def _gateway(self) -> Connection | bool | None:
        """Return the jump host from config.yaml.

        None means that ~/.ssh/config decides, and False that no jump host is used.
        """
        if self._ssh.gateway.lower() == "none":
            return False
        if not self._ssh.gateway:
            return None
        gateway = self._connection(split_address(self._ssh.gateway))
        return self._shared_jump_host(gateway).connection

    def _connection(
        self, address: Address, gateway: Connection | bool | None = None
    ) -> Connection:
        """Return an unopened connection. See ``_gateway`` for ``gateway``."""
        # Each connection needs its own Config, because several threads connect at once
        # and reading a Config mutates it. ``lazy`` skips /etc/fabric.yaml,
        # ~/.fabric.yaml and the environment, which are meant for other tools.
        config = Config(
            lazy=True, ssh_config=self._user_config, overrides={"user": self._ssh.user}
        )
        # connect_kwargs is only a placeholder until _prepare replaces it. If it were
        # empty, Fabric would use a dictionary that all connections share.
        connection = ProxyConnection(
            address.host,
            user=address.user or None,
            port=address.port or None,
            config=config,
            connect_kwargs={"compress": False},
            gateway=False,
        )
        connection.gateway = self._proxy(connection) if gateway is None else gateway
        return self._prepare(connection)

    def _proxy(self, connection: Connection) -> Connection | str | None:
        """Return the jump host or the ProxyCommand from ~/.ssh/config.

        Fabric's own implementation would visit multiple jump hosts in reverse order.
        """
        gateway: Connection | None = None
        hops = expand(connection.ssh_config.get("proxyjump", ""), tokens(connection))
        for hop in hops.split(",") if hops else ():
            address = split_address(hop)
            if address.host in {connection.host, connection.original_host}:
                return None  # "Host *" also matches the jump host itself
            gateway = self._shared_jump_host(
                self._connection(address, gateway)
            ).connection
        command = connection.ssh_config.get("proxycommand")
        return gateway or (command and proxy_command(command, tokens(connection)))

    def _prepare(self, connection: Connection) -> Connection:
        options = connection.ssh_config
        token_values = tokens(connection)
        alias = options.get("hostkeyalias")
        name = alias or known_hosts_name(connection.host, connection.port)

        def paths(keyword: str) -> list[Path]:
            return [
                expand_path(name, token_values) for name in options.get(keyword, [])
            ]

        known_hosts = known_hosts_for(
            self._ssh, self._resolve, options, partial(expand_path, tokens=token_values)
        )
        limit = self._ssh.connect_timeout
        # Set directly, because Fabric's argument accepts only whole seconds.
        connection.connect_timeout = self._ssh.tcp_timeout
        connection.client.set_missing_host_key_policy(HostKeyCheck(known_hosts, name))
        connection.connect_kwargs = {
            "banner_timeout": limit,
            "auth_timeout": limit,
            "channel_timeout": limit,
            "transport_factory": partial(self._transport, known_hosts, name),
            "auth_strategy": KeyAuthStrategy(
                connection.user,
                [*self._keys, *paths("identityfile")],
                paths("certificatefile"),
                identities_only=options.get("identitiesonly", "").lower() == "yes",
                agent=agent_socket(options.get("identityagent", ""), token_values),
            ),
        }
        return connection

    def _shared_jump_host(self, connection: Connection) -> JumpHost:
        # Each of its channels is a TCP connection to another host.
        connection.connect_kwargs["channel_timeout"] = self._ssh.tcp_timeout
        key = (connection.host, connection.user, connection.port)
        with self._lock:
            return self._jump_hosts.setdefault(key, JumpHost(connection))

    def _transport(
        self, known_hosts: KnownHosts, name: str, sock: Any, **options: Any
    ) -> paramiko.Transport:
        """Create a transport that detects a dead network.

        It prefers fast ciphers, and the host key types already known for ``name``.
        """
        if isinstance(sock, socket.socket):
            sock = QuickAckSocket(fileno=sock.detach())
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if hasattr(socket, "TCP_USER_TIMEOUT"):
                sock.setsockopt(
                    socket.IPPROTO_TCP,
                    socket.TCP_USER_TIMEOUT,
                    DEAD_PEER_TIMEOUT * 1000,
                )
            elif sys.platform == "darwin":
                sock.setsockopt(
                    socket.IPPROTO_TCP, TCP_RXT_CONNDROPTIME, DEAD_PEER_TIMEOUT
                )
        transport = BannerTransport(sock, **options)
        # paramiko 5.1 rekeys after 512 MiB, and deadlocks if a command exits meanwhile.
        # RFC 4344, section 3.2, allows 64 GiB per AES key. OpenSSH rekeys at that size,
        # and paramiko does not deadlock when the server initiates.
        transport.packetizer.REKEY_BYTES = REKEY_AFTER
        security = transport.get_security_options()
        security.ciphers = sorted(
            security.ciphers, key=lambda cipher: "gcm" not in cipher
        )
        known = known_hosts.types(name)
        # rsa-sha2-512 and similar names are signature algorithms for ssh-rsa keys.
        security.key_types = sorted(
            security.key_types,
            key=lambda kind: re.sub("^rsa-.*", "ssh-rsa", kind) not in known,
        )
        if known_hosts.has_authority(name):
            certified = [kind + CERTIFICATE_SUFFIX for kind in security.key_types]
            security.key_types = [*certified, *security.key_types]
        with self._lock:
            if self._closed:
                raise HostError("the run has ended")
            self._transports.append(transport)
        return transport

    def _open(self, connection: Connection) -> None:
        if isinstance(connection.gateway, Connection):
            self._shared_jump_host(connection.gateway).open(self._open)
        start = time.monotonic()
        limit = self._ssh.connect_timeout
        delays = iter(BUSY_RETRY_DELAYS)
        while True:
            try:
                connection.open()
                connection.transport.set_keepalive(KEEPALIVE)
                return
            except BaseException as error:
                pre_banner = ""
                timeout = self._ssh.tcp_timeout
                if transport := connection.client.get_transport():
                    pre_banner = transport.pre_banner
                    timeout = limit
                    close(transport)
                endpoint = f"{connection.host}:{connection.port}"
                seconds = time.monotonic() - start
                host_error = explain(error, endpoint, seconds, timeout, pre_banner)
                if host_error is None:
                    raise
                delay = next(delays, limit)
                if not isinstance(host_error, SshdBusy) or seconds + delay > limit:
                    if _may_have_reached_host(error):
                        host_error.retry_after = RETRY_DELAY
                    raise host_error from None
            time.sleep(delay)


@contextmanager
def _address_errors(address: str, keys: str) -> Iterator[None]:
    """Raise ``UsageError`` if the block fails because ``address`` is invalid.

    ``keys`` names the settings in config.yaml that the address came from.
    """
    try:
        yield
    except (ValueError, RecursionError) as error:
        reason = f"not a valid SSH address: {error}"
        if isinstance(error, RecursionError):
            reason = "its jump hosts form a loop"
        raise UsageError(
            f"{address}: {reason}", hint=f"check {keys} and ~/.ssh/config"
        ) from None


class JumpHost:
    """A connection to a jump host that several members share.

    Only one thread opens it. If that fails, all waiting threads get the same error.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._lock = threading.Lock()
        # The time and the error of the last failed attempt.
        self._last_failure: tuple[float, HostError] = (0.0, HostError(""))

    def open(self, connect: Callable[[Connection], None]) -> None:
        """Open the connection with ``connect`` unless it is already open.

        On failure, raise a ``HostError`` that names the jump host.
        """
        requested_at = time.monotonic()
        with self._lock:
            if self.connection.is_connected:
                return
            if self._last_failure[0] < requested_at:
                try:
                    connect(self.connection)
                    return
                except HostError as error:
                    name = self.connection.original_host
                    error.message = f"jump host {name}: {error.message}"
                    self._last_failure = time.monotonic(), error
            raise copy.copy(self._last_failure[1])


class HostKeyCheck(paramiko.MissingHostKeyPolicy):
    """A paramiko policy that checks every host key against ``KnownHosts``.

    paramiko is given no known hosts of its own, so it treats every key as missing.
    """

    def __init__(self, known: KnownHosts, name: str) -> None:
        self._known_hosts = known
        self._name = name

    def missing_host_key(
        self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey
    ) -> None:
        """Raise if the key is not acceptable. paramiko calls this before the login."""
        certificate = b""
        if blob := key.public_blob:
            certificate = b"%s %s" % (
                blob.key_type.encode(),
                base64.b64encode(blob.key_blob),
            )
        host_key = HostKey(key.get_name(), key.asbytes())
        self._known_hosts.check(self._name, host_key, certificate)


class SshdBusy(LoginFailed):
    """Raised when sshd is running but temporarily rejects new logins."""


def _may_have_reached_host(error: BaseException) -> bool:
    """Return False for errors such as timeouts and routing or DNS failures."""
    if isinstance(error, NoValidConnectionsError):
        error = next(iter(error.errors.values()))
    return isinstance(error, ConnectionError) or not isinstance(error, OSError)


def explain(
    error: BaseException,
    endpoint: str,
    seconds: float,
    limit: float,
    pre_banner: str = "",
) -> HostError | None:
    """Translate a connection failure into a ``HostError``, or None if it is unexpected.

    ``pre_banner`` is the text that the server sent before it disconnected.
    """
    if isinstance(error, HostError):
        return error
    if "MaxStartups" in pre_banner:
        return SshdBusy(
            f"{endpoint}: its sshd has too many concurrent logins",
            hint="try again in a minute; the limit is MaxStartups in its sshd_config",
        )
    # OpenSSH 9.8+ sends this for both MaxStartups and PerSourcePenalties.
    if "Not allowed at this time" in pre_banner:
        return SshdBusy(
            f"{endpoint}: its sshd has too many concurrent logins, or has banned this"
            " machine after failed logins",
            hint=(
                "try again in a minute; if this machine is banned, the ban usually"
                " expires within 10 min; see MaxStartups and PerSourcePenalties in the"
                " host's sshd_config"
            ),
        )
    if isinstance(error, NoValidConnectionsError):
        error = next(iter(error.errors.values()))
    reason = _reason(error, seconds, limit, pre_banner)
    if not reason:
        return None
    message, hint = reason
    return Unreachable(f"{endpoint}: {message}", hint=hint)


def _reason(
    error: BaseException, seconds: float, limit: float, pre_banner: str
) -> tuple[str, str] | None:
    """Return the message and the hint for ``error``, or None if it is unexpected.

    The hints name no setting for the address or port, which may belong to a member, a
    jump host or the store, or come from the command line.
    """
    match error:
        case ConnectionRefusedError():
            return (
                "connection refused",
                "check that sshd is running there, and that the port is correct",
            )
        # UnicodeError means that a DNS label is empty or longer than 63 characters.
        case socket.gaierror() | UnicodeError():
            return (
                "could not resolve the name"
                f" ({getattr(error, 'strerror', None) or error})",
                "check its spelling, and ~/.ssh/config",
            )
        case TimeoutError():
            return (
                f"no answer within {limit:g} s",
                "check that the host is up and that no firewall blocks the port",
            )
        case paramiko.ChannelException():
            return (
                f"the jump host cannot reach it ({error.text})",
                "check the address, and firewalls behind the jump host",
            )
        case paramiko.ProxyCommandFailure():
            return error.error, "check ProxyCommand in ~/.ssh/config"
        case EOFError() | paramiko.SSHException():
            reason = str(error).rstrip(".") or "the host closed the connection"
            no_handshake = "banner" in reason or "No existing session" in reason
            if reason == "Timeout opening channel":
                reason = f"the jump host got no answer from it within {limit:g} s"
            elif seconds >= limit * 0.9 and no_handshake:
                reason = f"no SSH handshake within {limit:g} s"
            elif "banner" in reason and not pre_banner:
                # Podman and Docker accept a connection before contacting the container.
                return (
                    "the connection was closed before any SSH server responded",
                    "if this port is forwarded, for example to a container, check that"
                    " the host behind it is up and has a network connection; otherwise"
                    " check the port",
                )
            elif "banner" in reason or "protocol version" in reason:
                reason = "the service on that port is not an SSH server"
            return reason, "'ssh -v' to this host shows more details"
        case OSError():
            hint = "check that the host is up, and that the address is correct"
            if sys.platform == "darwin" and error.errno == errno.EHOSTUNREACH:
                hint += (
                    "; macOS also reports this if the terminal is not permitted to use"
                    " the local network: allow it in System Settings > Privacy &"
                    " Security > Local Network"
                )
            return error.strerror or str(error), hint
    return None
