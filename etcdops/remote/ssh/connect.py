"""Connect to the hosts over SSH.

Fabric supports ~/.ssh/config, the agent and jump hosts. This module adds what it lacks:
it checks host keys (Fabric accepts any), limits every wait, turns Nagle's algorithm off
(it makes each command four times slower), and notices when the network is gone.
"""

from __future__ import annotations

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
from etcdops.errors import HostError, Unreachable, UsageError
from etcdops.remote.ssh.connection import SshConnection, close
from etcdops.remote.ssh.known_hosts import HostKey, KnownHosts, known_hosts_name
from etcdops.remote.ssh.login import KeyAuthStrategy, agent_socket
from etcdops.remote.ssh.openssh import Address, member_address, split_address
from etcdops.remote.ssh.ssh_config import (
    UserConfig,
    describe_proxy_failure,
    expand,
    expand_path,
    proxy_command,
    tokens,
)
from etcdops.remote.ssh.transport import BannerTransport, QuickAckSocket

KEEPALIVE = 15  # seconds without data until a keep-alive message is sent
REKEY_AFTER = 32 << 30  # bytes: see Connector._transport
# `ufw limit` bans a machine at its sixth connection in 30 s, and each further try
# renews the ban. So we wait for so many seconds between the tries at a busy sshd, and
# after any other failure that the host may have seen.
BUSY_RETRY_DELAYS = (0.4, 1.2, 4.0, 12.0, 24.0)
RETRY_DELAY = 10.0
# seconds without an acknowledgement until the kernel closes the connection
DEAD_PEER_TIMEOUT = 45
# the option for that on macOS, in seconds; Python has no name for it
TCP_RXT_CONNDROPTIME = 0x80

# Without a handler, logging prints paramiko's log to stderr.
logging.getLogger("paramiko").addHandler(logging.NullHandler())


class Connector:
    """Connects to the hosts, with the settings of config.yaml, then of ~/.ssh/config,
    then the defaults of config.yaml.

    Host keys are checked, also those of jump hosts. All members behind a jump host
    share one connection to it. Its user is ssh.user if it has no other. These settings
    of ~/.ssh/config are used: CertificateFile, HostName, HostKeyAlias, IdentitiesOnly,
    IdentityAgent, IdentityFile, Port, ProxyCommand, ProxyJump and User.
    """

    def __init__(self, ssh: SshSection, resolve: Callable[[str], Path]) -> None:
        self._ssh = ssh
        self._keys = [resolve(ssh.key)] if ssh.key else []
        self._known_hosts = KnownHosts(
            resolve(ssh.known_hosts), accept_new=ssh.host_keys == "accept-new"
        )
        self._user_config = UserConfig()
        self._jump_hosts: dict[tuple[str, str, int], JumpHost] = {}
        self._lock = threading.Lock()
        self._transports: list[paramiko.Transport] = []
        self._closed = False

    def connect(self, member: Member) -> SshConnection:
        """Connect to a member and log in.

        ``HostError`` says why that is not possible.
        """
        return SshConnection(lambda: self._open_and_return(self.connection_to(member)))

    def connection_to(self, member: Member) -> Connection:
        """Return a Fabric connection to ``member`` that is not open yet."""
        address = member.ssh or member.address
        with _address_errors(address, "'ssh' of the member, ssh.gateway"):
            return self._connection(member_address(member, self._ssh), self._gateway())

    def connect_non_member(self, host: str, user: str, port: int) -> SshConnection:
        """Connect to a host that is not a member, and log in. ``user`` may be '', and
        ``port`` 0.

        Here ~/.ssh/config overrides ssh.user. ssh.port and ssh.gateway are not used,
        because they are for members.
        """

        def connect() -> Connection:
            with _address_errors(host, "the host's name in config.yaml"):
                connection = self._connection(Address(user, host, port))
            return self._open_and_return(connection)

        return SshConnection(connect)

    def close(self) -> None:
        """Close all connections at once, even while they are being opened, and refuse
        to open others."""
        with self._lock:
            self._closed = True
        # Jump hosts come first. Once they are closed, no other waits for them.
        for transport in self._transports:
            close(transport)

    def _open_and_return(self, connection: Connection) -> Connection:
        self._open(connection)
        return connection

    def _gateway(self) -> Connection | bool | None:
        """The jump host of config.yaml.

        None: that of ~/.ssh/config. False: none at all.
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
        """``gateway``: the jump host. None: what ~/.ssh/config says. False: none at
        all."""
        # Each connection has its own Config, because several threads connect at once
        # and reading a Config changes it. ``lazy`` ignores /etc/fabric.yaml,
        # ~/.fabric.yaml and the environment, which are for other tools.
        config = Config(
            lazy=True, ssh_config=self._user_config, overrides={"user": self._ssh.user}
        )
        # _prepare replaces connect_kwargs. If it were empty, Fabric would take a
        # dictionary that all connections share.
        connection = Connection(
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
        """The jump host or the ProxyCommand of ~/.ssh/config.

        Fabric would visit several jump hosts in reverse.
        """
        gateway: Connection | None = None
        hops = expand(connection.ssh_config.get("proxyjump", ""), tokens(connection))
        for hop in hops.split(",") if hops else ():
            address = split_address(hop)
            if address.host in {connection.host, connection.original_host}:
                return None  # "Host *" sets the jump host for itself, too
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

        limit = self._ssh.connect_timeout
        # Fabric's own argument only takes whole seconds
        connection.connect_timeout = limit
        connection.client.set_missing_host_key_policy(
            HostKeyCheck(self._known_hosts, name)
        )
        connection.connect_kwargs = {
            "banner_timeout": limit,
            "auth_timeout": limit,
            "channel_timeout": limit,
            "transport_factory": partial(self._transport, name),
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
        key = (connection.host, connection.user, connection.port)
        with self._lock:
            return self._jump_hosts.setdefault(key, JumpHost(connection))

    def _transport(self, name: str, sock: Any, **options: Any) -> paramiko.Transport:
        """A transport that prefers fast ciphers and the known types of host keys, and
        that notices a dead network."""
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
        # paramiko 5.1 asks for new keys after 512 MiB, and deadlocks if a command ends
        # meanwhile. RFC 4344, 3.2, allows 64 GiB for one AES key. OpenSSH asks for new
        # keys at that size, and then paramiko does not deadlock.
        transport.packetizer.REKEY_BYTES = REKEY_AFTER
        security = transport.get_security_options()
        security.ciphers = sorted(
            security.ciphers, key=lambda cipher: "gcm" not in cipher
        )
        known = self._known_hosts.types(name)
        # rsa-sha2-512 and its like are signatures with a key of the type ssh-rsa.
        security.key_types = sorted(
            security.key_types,
            key=lambda kind: re.sub("^rsa-.*", "ssh-rsa", kind) not in known,
        )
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
                if transport := connection.client.get_transport():
                    pre_banner = transport.pre_banner
                    close(transport)
                endpoint = f"{connection.host}:{connection.port}"
                seconds = time.monotonic() - start
                host_error = explain(error, endpoint, seconds, limit, pre_banner)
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
    """Report an invalid ``address``; ``keys`` are its sources in config.yaml."""
    try:
        yield
    except (ValueError, RecursionError) as error:
        reason = f"is not a valid address for SSH: {error}"
        if isinstance(error, RecursionError):
            reason = "its jump hosts lead to each other"
        raise UsageError(
            f"{address}: {reason}", hint=f"check {keys} and ~/.ssh/config"
        ) from None


class JumpHost:
    """A jump host that members share.

    It is opened once. If that fails, all who waited for it get the same error.
    """

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._lock = threading.Lock()
        # when and why the last attempt has failed
        self._last_failure: tuple[float, HostError] = (0.0, HostError(""))

    def open(self, connect: Callable[[Connection], None]) -> None:
        """Open it with ``connect`` if it is not open.

        ``HostError`` names the jump host.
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
    """Checks every host key against ``KnownHosts``.

    paramiko gets no list of known hosts, so it asks for each one.
    """

    def __init__(self, known: KnownHosts, name: str) -> None:
        self._known_hosts = known
        self._name = name

    def missing_host_key(
        self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey
    ) -> None:
        """Called by paramiko before the login. It raises if the key is refused."""
        self._known_hosts.check(self._name, HostKey(key.get_name(), key.asbytes()))


class SshdBusy(HostError):
    """sshd runs, and takes no login for a while."""


def _may_have_reached_host(error: BaseException) -> bool:
    """False if the host was silent, or if there is no way to it."""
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
    """The error to show for a failed connection; None if ``error`` is not an expected
    one.

    ``pre_banner``: what the server said before it hung up.
    """
    if isinstance(error, HostError):
        return error
    if "MaxStartups" in pre_banner:
        return SshdBusy(
            f"{endpoint}: its sshd has too many logins at the same time",
            hint="try again in a minute, or raise MaxStartups in its sshd_config",
        )
    if "Not allowed at this time" in pre_banner:  # OpenSSH from 9.8 on, in both cases
        return SshdBusy(
            f"{endpoint}: its sshd has too many logins at the same time, or has banned"
            " this machine after failed logins",
            hint="try again in a minute: a ban ends by itself, usually within 10 min;"
            " see MaxStartups and PerSourcePenalties in its sshd_config",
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
    """What went wrong, and what to do."""
    match error:
        case ConnectionRefusedError():
            return (
                "connection refused",
                "check that sshd runs there, and that ssh.port in config.yaml is right",
            )
        # UnicodeError: a part is empty or over 63 letters long
        case socket.gaierror() | UnicodeError():
            return (
                "the name cannot be resolved"
                f" ({getattr(error, 'strerror', None) or error})",
                "check the name in config.yaml ('ssh' and 'address' of a member), and"
                " ~/.ssh/config",
            )
        case TimeoutError():
            return (
                f"no answer within {limit:g} s",
                "check that the host is up and that no firewall blocks the port;"
                " ssh.connect_timeout sets the limit",
            )
        case paramiko.ChannelException():
            return (
                f"the jump host cannot reach it ({error.text})",
                "check the address, and firewalls behind the jump host",
            )
        case paramiko.ProxyCommandFailure():
            return describe_proxy_failure(error), "check ProxyCommand in ~/.ssh/config"
        case EOFError() | paramiko.SSHException():
            reason = str(error).rstrip(".") or "the host closed the connection"
            no_handshake = "banner" in reason or "No existing session" in reason
            if reason == "Timeout opening channel":
                reason = f"the jump host got no answer from it within {limit:g} s"
            elif seconds >= limit * 0.9 and no_handshake:
                reason = f"no SSH handshake within {limit:g} s"
            elif "banner" in reason and not pre_banner:
                # Podman and Docker accept a connection before they ask the container.
                return (
                    "the connection was closed before any SSH server answered",
                    "if this port is forwarded, as to a container, check that the host"
                    " behind it is up and has its network; otherwise check the port",
                )
            elif "banner" in reason or "protocol version" in reason:
                reason = "the program that answers there is not an SSH server"
            return reason, "'ssh -v' to this host shows more"
        case OSError():
            hint = (
                "check that the host is up, and that its address in config.yaml is"
                " right"
            )
            if sys.platform == "darwin" and error.errno == errno.EHOSTUNREACH:
                hint += (
                    "; macOS says this, too, if the terminal may not use the local"
                    " network: allow it in System Settings > Privacy & Security > Local"
                    " Network"
                )
            return error.strerror or str(error), hint
    return None
