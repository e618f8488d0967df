"""Tests for the checks of a member's ports, with a local TLS server as etcd."""

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.settings import Member
from etcdops.pki.ca import CA, CertPair, LeafRequest
from etcdops.pki.keystore import MemberPki
from etcdops.pki.layout import CLIENT_CA, PEER_CA, PkiDir
from etcdops.remote.cluster import tls_checks
from etcdops.remote.hosts.tls_stage import TlsStage
from tests.support.builders.runs import build_run

NOW = datetime.now(UTC)
CA_1, CA_2 = (
    CA.create(name, "ecdsa-p256", timedelta(days=9), NOW) for name in ("one", "two")
)
EXPIRED = CA.create("expired", "ecdsa-p256", timedelta(days=1), NOW - timedelta(days=9))
MEMBER = Member.model_construct(name="etcd01", address="127.0.0.1")


def certificate(ca: CA) -> CertPair:
    return ca.issue(
        LeafRequest("peer", "etcd01", ("127.0.0.1",)),
        "ecdsa-p256",
        timedelta(days=1),
        NOW,
    )


SERVER = certificate(CA_1)


def write(stem: Path, pair: CertPair) -> None:
    stem.parent.mkdir(parents=True, exist_ok=True)
    stem.with_name(f"{stem.name}.pem").write_bytes(pair.certificate_pem)
    stem.with_name(f"{stem.name}-key.pem").write_bytes(pair.key_pem)


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[Any]:
    """A host whose ports present ``SERVER`` and accept certificates from ``CA_1``.

    Set its ``tls`` attribute to False to serve plain http instead.
    """
    write(tmp_path / "server" / "server", SERVER)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(
        tmp_path / "server" / "server.pem", tmp_path / "server" / "server-key.pem"
    )
    context.load_verify_locations(cadata=CA_1.certificate_pem.decode())
    context.verify_mode = ssl.CERT_REQUIRED
    listener = socket.create_server(("127.0.0.1", 0))
    host = SimpleNamespace(name="etcd01", member=MEMBER, tls=True)
    host.load = lambda stem: context.load_cert_chain(f"{stem}.pem", f"{stem}-key.pem")
    host.connect = lambda address, port, seconds: socket.create_connection(
        listener.getsockname(), seconds
    )

    def answer(connection: socket.socket) -> None:
        with suppress(OSError), connection:
            connection.settimeout(5)
            opened = (
                context.wrap_socket(connection, server_side=True)
                if host.tls
                else connection
            )
            if opened.recv(4096).startswith((b"GET", b"PRI")):
                opened.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
            opened.close()

    def serve() -> None:
        with suppress(OSError):
            while True:
                answer(listener.accept()[0])

    thread = threading.Thread(target=serve, daemon=True)
    thread.start()
    yield host
    listener.shutdown(socket.SHUT_RDWR)
    listener.close()
    thread.join(5)


def run_with(
    directory: Path, expected: CertPair = SERVER, *, peers: bytes = CA_1.certificate_pem
) -> Any:
    """Return a run whose pki.dir contains ``CA_1`` and client certificates from it.

    ``expected`` is the certificate that the member's ports should present, and
    ``peers`` contains the CAs that members trust for peer connections.
    """
    for stem in ("client", "members/etcd01/peer"):
        write(directory / stem, certificate(CA_1))
    pki = MemberPki(CA_1.certificate_pem, peers, expected, expected)
    (directory / "ca.pem").write_bytes(CA_1.certificate_pem)
    return build_run(
        keystore=SimpleNamespace(
            directory=directory,
            member_files=lambda member, now: pki,
            cas=PkiDir(directory).cas,
        )
    )


def test_ports_that_present_the_expected_certificate_pass(
    tmp_path: Path, etcd: Any
) -> None:
    assert list(tls_checks.certificate_errors(run_with(tmp_path), etcd)) == []


def test_control_machine_clock_does_not_affect_the_check(
    tmp_path: Path, etcd: Any
) -> None:
    """A certificate that is valid on the hosts may not be valid by the local clock."""
    write(
        tmp_path / "server/server",
        expired := CA_1.issue(
            LeafRequest("peer", "etcd01", ("127.0.0.1",)),
            "ecdsa-p256",
            timedelta(minutes=-1),
            NOW,
        ),
    )
    etcd.load(tmp_path / "server/server")
    assert list(tls_checks.certificate_errors(run_with(tmp_path, expired), etcd)) == []


def test_a_port_with_an_old_certificate_is_an_error(tmp_path: Path, etcd: Any) -> None:
    run = run_with(tmp_path, expected=certificate(CA_1))
    line = "does not present its certificate from pki.dir"
    assert list(tls_checks.certificate_errors(run, etcd)) == [
        f"etcd01: port {port} {line}" for port in (2379, 2380)
    ]


def test_certificate_from_a_different_ca_is_an_error(tmp_path: Path, etcd: Any) -> None:
    run = run_with(tmp_path, peers=CA_2.certificate_pem)
    (error,) = tls_checks.certificate_errors(run, etcd)
    assert error.startswith("etcd01: port 2380 presents no valid certificate: ")


def test_certificate_from_any_trusted_ca_is_accepted(tmp_path: Path, etcd: Any) -> None:
    """If the CA keys are stored elsewhere, the current issuer is unknown."""
    both = CA_2.certificate_pem + CA_1.certificate_pem
    assert not [*tls_checks.certificate_errors(run_with(tmp_path, peers=both), etcd)]


def test_ports_must_accept_the_new_ca_and_reject_the_old_one(
    tmp_path: Path, etcd: Any
) -> None:
    run = run_with(tmp_path)
    assert (
        list(tls_checks.new_ca_errors(run, etcd, {CLIENT_CA: CA_1, PEER_CA: CA_1}))
        == []
    )
    (error,) = tls_checks.new_ca_errors(run, etcd, {CLIENT_CA: CA_1, PEER_CA: CA_2})
    assert error.startswith(
        "etcd01: port 2380 does not accept a certificate from the new CA: "
    )
    assert (
        list(tls_checks.old_ca_errors(run, etcd, {CLIENT_CA: CA_2, PEER_CA: EXPIRED}))
        == []
    )
    (error,) = tls_checks.old_ca_errors(run, etcd, {CLIENT_CA: CA_1, PEER_CA: CA_2})
    assert error == "etcd01: port 2379 still accepts a certificate from the old CA"


@pytest.mark.parametrize(
    ("tls", "stage", "errors"),
    [
        (True, TlsStage.TLS, []),
        (False, TlsStage.PLAIN, []),
        (
            True,
            TlsStage.PLAIN,
            [
                "does not accept clients with plain http",
                "accepts clients with a certificate, but must not",
            ],
        ),
        (
            False,
            TlsStage.TLS,
            [
                "accepts clients with plain http, but must not",
                "does not accept clients with a certificate",
            ],
        ),
    ],
)
def test_ports_must_accept_only_the_schemes_of_the_tls_stage(
    tmp_path: Path, etcd: Any, tls: bool, stage: TlsStage, errors: list[str]
) -> None:
    etcd.tls = tls
    complaints = list(tls_checks.access_errors(run_with(tmp_path), etcd, stage))
    assert complaints == [
        f"etcd01: port {port} {error}"
        for port in (paths.CLIENT_PORT, paths.PEER_PORT)
        for error in errors
    ]
