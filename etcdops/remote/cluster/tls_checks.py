"""Test which certificates a member's client and peer ports present and accept.

A running etcd may still use older files than those on its host, so the tests open real
connections. They are tunneled through SSH and originate on the member's host.
"""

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
from etcdops.remote.cluster.handshake import HTTP1_REQUEST, HandshakeResult
from etcdops.remote.hosts.tls_stage import HTTP, HTTPS, TlsStage
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tolerated import report_tolerated

# Seconds to wait for a new certificate. etcd rereads the file at every handshake.
TIMEOUT = 10.0


@dataclass(frozen=True)
class MemberPort:
    """A member's client or peer port.

    ``pair`` is the certificate and key in pki.dir that the port must accept.
    """

    member: str
    at: HostPort
    pair: Path

    def __str__(self) -> str:
        return f"{self.member}: port {self.at.port}"


def _ports(run: Run, host: Host) -> tuple[MemberPort, MemberPort]:
    """Return the member's client port and peer port."""
    member = host.member
    directory = run.keystore.directory
    member_dir = directory / MEMBERS / member.name
    return (
        MemberPort(member.name, member.client_endpoint, directory / "client"),
        MemberPort(member.name, member.peer_endpoint, member_dir / "peer"),
    )


def wait_until_correct(
    run: Run,
    find_errors: Callable[[Host], Iterable[str]],
    *names: str,
    seconds: float = TIMEOUT,
) -> None:
    """Poll the members ``names`` (default: all) until ``find_errors`` yields nothing.

    Raise ``Unhealthy`` with the remaining errors after ``seconds``.
    """

    def poll() -> list[Reason]:
        errors = run.fleet.all(lambda host: list(find_errors(host)), names or None)
        return [Reason(line) for lines in errors.values() for line in lines]

    health_gate.wait_until(run, poll, lambda reasons: reasons, seconds=seconds)


def wait_for_certificates(run: Run, *names: str) -> None:
    """Wait until the members ``names`` (default: all) use the certificates in pki.dir.

    Each port must present its own certificate and accept ours.
    """
    wait_until_correct(run, lambda host: certificate_errors(run, host), *names)


def hosts_without_forwarding(run: Run) -> list[Refused]:
    """Return a refusal for each host whose sshd does not allow port forwarding.

    The ports of such a host cannot be tested.
    """

    def connect(host: Host) -> None:
        with handshake.open_stream(host, host.member.client_endpoint):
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
    """Yield an error for each port that does not use the certificates in pki.dir."""
    pki = run.keystore.member_files(host.member, run.now())
    client_endpoint, peer_endpoint = _ports(run, host)
    for port, ca, expected in (
        (client_endpoint, pki.client_ca, pki.server),
        (peer_endpoint, pki.peer_ca, pki.peer),
    ):
        trust = (ca or b"").decode()
        result = handshake.check_access(
            host, port.at, port.pair, trust, as_peer=port is peer_endpoint
        )
        if result.unseen:
            yield f"{port} cannot be tested: {result.unseen}; {NoForwarding.HINT}"
        elif result.trouble:
            yield f"{port} presents no valid certificate: {result.trouble}"
        elif result.refusal:
            yield f"{port} rejects our certificate: {result.refusal}"
        elif not expected or (
            inspect(result.certificate.encode()).serial
            != inspect(expected.certificate_pem).serial
        ):
            yield f"{port} does not present its certificate from pki.dir"


def new_ca_errors(run: Run, host: Host, cas: Mapping[str, CA]) -> Iterator[str]:
    """Yield an error for each port that does not accept certificates from ``cas``."""
    for port, result in _connect_with(run, host, cas):
        if reason := result.trouble or result.unseen or result.refusal:
            yield f"{port} does not accept a certificate from the new CA: {reason}"


def old_ca_errors(run: Run, host: Host, cas: Mapping[str, CA]) -> Iterator[str]:
    """Yield an error for each port that may still accept certificates from ``cas``."""
    for port, result in _connect_with(run, host, cas):
        if unknown := result.trouble or result.unseen:
            yield (
                f"{port} cannot be tested with a certificate from the old CA: {unknown}"
            )
        elif not result.refusal:
            yield f"{port} still accepts a certificate from the old CA"


def _connect_with(
    run: Run, host: Host, cas: Mapping[str, CA]
) -> Iterator[tuple[MemberPort, HandshakeResult]]:
    """For each CA, connect to its port with a throwaway certificate that it signed.

    An expired CA is skipped, since it cannot issue certificates and needs no test.
    """
    member = host.member
    client_endpoint, peer_endpoint = _ports(run, host)
    for stem, ca in cas.items():
        as_peer = stem == PEER_CA
        if as_peer:
            port = peer_endpoint
            request = LeafRequest("peer", member.name, member.own_addresses)
        else:
            port = client_endpoint
            request = LeafRequest("client", "nobody")
        try:
            leaf = ca.issue(request, "ecdsa-p256", timedelta(hours=1), run.now())
        except PemError as error:
            report_tolerated(error)
            continue
        # Only the current user can read this directory, so the key stays private.
        with tempfile.TemporaryDirectory(prefix="etcdops-") as directory:
            Path(directory, "test.pem").write_bytes(leaf.certificate_pem)
            Path(directory, "test-key.pem").write_bytes(leaf.key_pem)
            pair = Path(directory, "test")
            result = handshake.check_access(host, port.at, pair, as_peer=as_peer)
        yield port, result


def access_errors(run: Run, host: Host, stage: TlsStage) -> Iterator[str]:
    """Yield an error wherever a port's behavior does not match the TLS ``stage``.

    Each port is tried with plain HTTP, and with TLS both with and without a client
    certificate. Raise ``NoForwarding`` if sshd does not allow port forwarding.
    """
    cas = run.keystore.cas()
    no_certificate = run.keystore.directory / "none"
    client_endpoint, peer_endpoint = _ports(run, host)
    for port, schemes, ca in (
        (client_endpoint, stage.clients, cas[0].ca),
        (peer_endpoint, (stage.peers,), cas[-1].ca),
    ):
        attempts: list[tuple[str, Path | None, bool]] = [
            ("plain http", None, HTTP in schemes)
        ]
        trust = None
        if ca:  # without a CA, the cluster has never used TLS
            trust = ca.certificate_pem.decode()
            attempts += [
                ("a certificate", port.pair, HTTPS in schemes),
                ("TLS and no certificate", no_certificate, False),
            ]
        for kind, pair, should_accept in attempts:
            response = handshake.request(host, port.at, pair, trust, HTTP1_REQUEST)
            is_accepted = re.match(rb"HTTP/1\.\d 200 ", response)
            if is_accepted and not should_accept:
                yield f"{port} accepts clients with {kind}, but must not"
            if should_accept and not is_accepted:
                yield f"{port} does not accept clients with {kind}"
