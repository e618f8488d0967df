"""Test the two ports of a member by new connections: which certificate they show, and
whom they let in.

The files on a host prove little, because a running etcd may still use older ones. The
connections are made by the member's own host, through SSH.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

from etcdops.config.types import HostPort
from etcdops.errors import NoForwarding, Reason, Refused
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.layout import MEMBERS, PEER_CA
from etcdops.pki.read_certificate import PemError, inspect
from etcdops.remote.cluster import handshake, health_gate
from etcdops.remote.cluster.handshake import HTTP1_REQUEST, Served
from etcdops.remote.hosts.tls_stage import HTTP, HTTPS, TlsStage
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

# seconds to wait for a new certificate: etcd reads the file again at each handshake
TIMEOUT = 10.0


@dataclass(frozen=True)
class MemberPort:
    """``pair``: the certificate and key in pki.dir that this port must accept."""

    member: str
    at: HostPort
    pair: Path

    def __str__(self) -> str:
        return f"{self.member}: port {self.at.port}"


def _ports(run: Run, host: Host) -> tuple[MemberPort, MemberPort]:
    """The client port and the peer port."""
    member = host.member
    folder = run.keystore.folder
    own_folder = folder / MEMBERS / member.name
    return (
        MemberPort(member.name, member.for_clients, folder / "client"),
        MemberPort(member.name, member.for_peers, own_folder / "peer"),
    )


def wait_until_correct(
    run: Run,
    find_errors: Callable[[Host], Iterable[str]],
    *names: str,
    seconds: float = TIMEOUT,
) -> None:
    """Test these members, or all, until ``find_errors`` finds none; ``Unhealthy`` with
    the errors after so many ``seconds``."""

    def look() -> list[Reason]:
        errors = run.fleet.all(lambda host: list(find_errors(host)), names or None)
        return [Reason(line) for lines in errors.values() for line in lines]

    health_gate.wait_until(run, look, lambda reasons: reasons, seconds=seconds)


def wait_for_certificates(run: Run, *names: str) -> None:
    """Wait until each port of these members, or of all, shows the certificate in
    pki.dir, and lets in a client that has one from there."""
    wait_until_correct(run, lambda host: certificate_errors(run, host), *names)


def hosts_without_forwarding(run: Run) -> list[Refused]:
    """The hosts whose ports cannot be tested, because sshd there does not forward
    connections."""

    def connect(host: Host) -> None:
        with handshake.open_stream(host, host.member.for_clients):
            pass

    return [
        Refused(
            f"its ports cannot be tested: {error.message}",
            host=name,
            hint=NoForwarding.HINT,
            kind="no-forwarding",
        )
        for name, error in run.fleet.try_all(connect).errors.items()
        if isinstance(error, NoForwarding)
    ]


def certificate_errors(run: Run, host: Host) -> Iterator[str]:
    """Each port that does not show the certificate in pki.dir, or does not let in a
    client that has one from there."""
    pki = run.keystore.member_files(host.member, run.now())
    for_clients, for_peers = _ports(run, host)
    for port, ca, expected in (
        (for_clients, pki.client_ca, pki.server),
        (for_peers, pki.peer_ca, pki.peer),
    ):
        trust = (ca or b"").decode()
        served = handshake.check_access(
            host, port.at, port.pair, trust, as_peer=port is for_peers
        )
        if served.unseen:
            yield f"{port} cannot be tested: {served.unseen}; {NoForwarding.HINT}"
        elif served.trouble:
            yield f"{port} shows no valid certificate: {served.trouble}"
        elif served.refusal:
            yield f"{port} rejects our certificate: {served.refusal}"
        elif not expected or (
            inspect(served.certificate.encode()).serial
            != inspect(expected.certificate_pem).serial
        ):
            yield f"{port} does not show the certificate that pki.dir has for it"


def new_ca_errors(run: Run, host: Host, cas: Mapping[str, CA]) -> Iterator[str]:
    """Each port that does not let in a client with a certificate of these new
    ``cas``."""
    for port, served in _connect_with(run, host, cas):
        if why := served.trouble or served.unseen or served.refusal:
            yield f"{port} does not accept a certificate of the new CA: {why}"


def old_ca_errors(run: Run, host: Host, cas: Mapping[str, CA]) -> Iterator[str]:
    """Each port that still lets in a client with a certificate of these old ``cas``."""
    for port, served in _connect_with(run, host, cas):
        if unknown := served.trouble or served.unseen:
            yield f"{port} cannot be tested with a certificate of the old CA: {unknown}"
        elif not served.refusal:
            yield f"{port} still accepts a certificate of the old CA"


def _connect_with(
    run: Run, host: Host, cas: Mapping[str, CA]
) -> Iterator[tuple[MemberPort, Served]]:
    """What each port says to a client with a certificate of these ``cas``, which is
    made for this. One that has expired cannot issue any, and needs no test."""
    member = host.member
    for_clients, for_peers = _ports(run, host)
    for stem, ca in cas.items():
        as_peer = stem == PEER_CA
        if as_peer:
            port = for_peers
            request = LeafRequest("peer", member.name, member.own_addresses)
        else:
            port = for_clients
            request = LeafRequest("client", "nobody")
        try:
            leaf = ca.issue(request, "ecdsa-p256", timedelta(hours=1), run.now())
        except PemError:
            continue
        # No other user may open this folder.
        with tempfile.TemporaryDirectory(prefix="etcdops-") as folder:
            Path(folder, "test.pem").write_bytes(leaf.certificate_pem)
            Path(folder, "test-key.pem").write_bytes(leaf.key_pem)
            pair = Path(folder, "test")
            served = handshake.check_access(host, port.at, pair, as_peer=as_peer)
        yield port, served


def access_errors(run: Run, host: Host, stage: TlsStage) -> Iterator[str]:
    """Each kind of client that a port lets in and should not, or the other way round,
    for a member at ``stage``.

    Tried: plain http, TLS with a certificate, and TLS without. ``NoForwarding`` if sshd
    does not forward connections.
    """
    cas = run.keystore.cas()
    no_certificate = run.keystore.folder / "none"
    for_clients, for_peers = _ports(run, host)
    for port, schemes, ca in (
        (for_clients, stage.clients, cas[0].ca),
        (for_peers, (stage.peers,), cas[-1].ca),
    ):
        tried: list[tuple[str, Path | None, bool]] = [
            ("plain http", None, HTTP in schemes)
        ]
        trust = None
        if ca:  # else the cluster has never used https
            trust = ca.certificate_pem.decode()
            tried += [
                ("a certificate", port.pair, HTTPS in schemes),
                ("TLS and no certificate", no_certificate, False),
            ]
        for kind, pair, should_be in tried:
            answer = handshake.request(host, port.at, pair, trust, HTTP1_REQUEST)
            is_let_in = re.match(rb"HTTP/1\.\d 200 ", answer)
            if is_let_in and not should_be:
                yield f"{port} accepts clients with {kind}, but must not"
            if should_be and not is_let_in:
                yield f"{port} does not accept clients with {kind}"
