"""Check the served certificates, TLS access control, and the keys on the hosts."""

import re
import ssl
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage
from testinfra.host import Host

from etcdops import paths
from etcdops.config.settings import Config, Member
from etcdops.config.types import HostPort
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.layout import CLIENTS, REVOKED
from etcdops.pki.read_certificate import (
    extension,
    inspect,
    read_certificate,
    validity_error,
)
from etcdops.remote import ssh
from etcdops.remote.cluster import handshake
from etcdops.tasks.doctor.inspection import http_get

Connect = Callable[..., handshake.HandshakeResult]
SSL = "/etc/etcd/ssl"
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
# The expected `find` output for the directory: mode, owner, name and link target.
FILES = {
    "-rw-r--r-- root:root ca.pem",
    "-rw-r--r-- root:root peer-ca.pem",
    "-rw-r--r-- root:root trust.env",
    "-rw------- etcd:etcd client.pem",
    "-rw------- etcd:etcd peer.pem",
    "-rw------- etcd:etcd server.pem",
    "lrwxrwxrwx root:root client-key.pem client.pem",
    "lrwxrwxrwx root:root peer-key.pem peer.pem",
    "lrwxrwxrwx root:root server-key.pem server.pem",
}
ROLES = ("server", "peer")
HEALTH = b"GET /health HTTP/1.0\r\n\r\n"


def endpoint(member: Member, role: str) -> HostPort:
    return member.peer_endpoint if role == "peer" else member.client_endpoint


def own_pair(pki: Path, member: Member, role: str) -> Path:
    """Return the path stem of a certificate and key that the ``role`` port accepts."""
    return pki / "members" / member.name / "peer" if role == "peer" else pki / "client"


def ca_pem(pki: Path, role: str) -> str:
    """Return the CA that signed the certificate of the ``role`` port."""
    path = pki / ("peer-ca.pem" if role == "peer" else "ca.pem")
    # Without peer-ca.pem, a single user-provided CA signs for both ports.
    return (path if path.exists() else pki / "ca.pem").read_text()


@pytest.fixture
def connect(shell: ssh.Host, member: Member, pki: Path, role: str) -> Connect:
    """Return a function that connects to the ``role`` port with a given key pair."""

    def connect(pair: Path, at: HostPort | None = None) -> handshake.HandshakeResult:
        return handshake.check_access(
            shell,
            at or endpoint(member, role),
            pair,
            ca_pem(pki, role),
            as_peer=role == "peer",
        )

    return connect


@pytest.fixture(scope="session")
def unknown_client(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create a client certificate like the operator's, but from an untrusted CA."""
    now = datetime.now(UTC)
    day = timedelta(days=1)
    ca = CA.create("etcd client CA", "ecdsa-p256", day, now)
    pair = ca.issue(LeafRequest("client", "root"), "ecdsa-p256", day, now).pem
    directory = tmp_path_factory.mktemp("unknown_client")
    for name in ("client.pem", "client-key.pem"):
        (directory / name).write_bytes(pair)
    return directory / "client"


def test_folder(host: Host) -> None:
    listing = host.check_output(f"find {SSL} -printf '%M %u:%g %P %l\n'")
    expected = set(FILES)
    # Older members are not configured with a revocation list.
    if host.file("/etc/etcd/etcd.conf").contains(f"{SSL}/{REVOKED}"):
        expected.add(f"-rw-r--r-- root:root {REVOKED}")
    entries = {line.strip() for line in listing.splitlines()}
    # An adopted cluster keeps the directory's permissions and its old files.
    if host.file(paths.GUARD).exists:
        assert expected <= entries
    else:
        assert entries == {"drwxr-x--- root:etcd", *expected}


# The peer port does not listen on loopback.
@pytest.mark.parametrize(
    ("role", "local"), [("server", False), ("server", True), ("peer", False)]
)
def test_served_certificate(
    connect: Connect,
    config: Config,
    pki: Path,
    member: Member,
    host: Host,
    role: str,
    local: bool,
) -> None:
    """Check the served certificate against the files, the CA and the expected names."""
    at = member.loopback_endpoint if local else None
    # The handshake verifies the certificate chain and the address.
    response = connect(own_pair(pki, member, role), at)
    assert response == handshake.HandshakeResult(response.certificate)
    served = read_certificate(response.certificate.encode())
    issued = pki / "members" / member.name / f"{role}.pem"
    assert served == read_certificate(host.file(f"{SSL}/{role}.pem").content)
    assert served == read_certificate(issued.read_bytes())
    assert validity_error(served, datetime.now(UTC)) == ""
    assert served.subject.rfc4514_string() == f"CN={member.name}"
    configured = set(config.pki.names_for(member))
    names = set(inspect(response.certificate.encode()).sans)
    assert {member.name.lower(), "localhost", "127.0.0.1", "::1", *configured} <= names
    others = {other.address for other in config.members} - configured
    assert not names & others
    usages = extension(served, x509.ExtendedKeyUsage)
    assert set(usages or ()) == {Usage.SERVER_AUTH, Usage.CLIENT_AUTH}
    constraints = extension(served, x509.BasicConstraints)
    assert constraints and not constraints.ca


def test_operator_gets_in(shell: ssh.Host, member: Member, pki: Path) -> None:
    response = handshake.request(
        shell, member.client_endpoint, pki / "client", ca_pem(pki, "server"), HEALTH
    )
    assert response.startswith(b"HTTP/1.0 200 ")
    assert b'"health":"true"' in response


# When built with Go 1.20 or earlier, etcd sends "bad certificate" for both an unknown
# CA and a missing certificate.
UNKNOWN_CA_ALERTS = {"unknown ca", "bad certificate"}
NO_CERTIFICATE_ALERTS = {"certificate required", "bad certificate"}


@pytest.mark.parametrize("role", ROLES)
def test_others_are_refused(
    connect: Connect, unknown_client: Path, member: Member, pki: Path, role: str
) -> None:
    """Check that each port rejects a missing or untrusted certificate.

    If the ports have separate CAs, the peer port must also reject the member's server
    certificate, and the client port must reject its peer certificate.
    """
    assert connect(pki / "none").refusal in NO_CERTIFICATE_ALERTS
    assert connect(unknown_client).refusal in UNKNOWN_CA_ALERTS
    # Without peer-ca.pem, a single user-provided CA signs for both ports.
    if (pki / "peer-ca.pem").exists():
        other = "server" if role == "peer" else "peer"
        assert connect(own_pair(pki, member, other)).refusal in UNKNOWN_CA_ALERTS


@pytest.mark.parametrize("role", ROLES)
def test_plain_http_is_refused(shell: ssh.Host, member: Member, role: str) -> None:
    assert http_get(shell, endpoint(member, role).url("http"), "/version") == ""


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion:DeprecationWarning")
@pytest.mark.parametrize("role", ROLES)
def test_old_tls_is_refused(
    shell: ssh.Host, member: Member, pki: Path, role: str
) -> None:
    context = handshake.client_context(own_pair(pki, member, role))
    context.set_ciphers("ALL:@SECLEVEL=0")
    context.minimum_version = ssl.TLSVersion.TLSv1
    context.maximum_version = ssl.TLSVersion.TLSv1_1
    response = handshake.try_connection(shell, endpoint(member, role), context)
    assert response.refusal == "protocol version"


KEY = re.compile(rb"-----BEGIN ([A-Z ]*PRIVATE KEY)-----.+?-----END \1-----", re.DOTALL)


def public_key_of(pem: bytes) -> bytes | None:
    """Return the public half of a private key, for comparing keys.

    Return None if the key is encrypted, invalid or of an unsupported type.
    """
    try:
        key = serialization.load_pem_private_key(pem, None)
    except TypeError, ValueError, UnsupportedAlgorithm:
        return None
    return key.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def is_same_directory(local: Path, host: Host) -> bool:
    """Return whether ``local`` is the same directory here and on ``host``.

    This is the case if the host is the control machine, but not if it merely has a copy
    at the same path.
    """
    if not BOOT_ID.exists():  # macOS
        return False
    status = local.stat()
    here = [BOOT_ID.read_text().strip(), f"{status.st_dev}:{status.st_ino}"]
    there = host.run("cat %s; stat -c %%d:%%i %s", str(BOOT_ID), str(local))
    return bool(there.stdout.split() == here)


def test_host_holds_its_own_keys_and_no_others(
    pki: Path, member: Member, host: Host
) -> None:
    """Check that the host has no private key of a CA, the operator or another member.

    Application keys are allowed, because applications may run on the host. If the host
    is the control machine, pki.dir is exempt.
    """
    places = "/etc /opt /root /home /srv /tmp /var/tmp /usr/local /var/lib/etcd"
    files = host.check_output(
        f"find {places} -xdev -type f -size -64k -exec grep -lI 'BEGIN .*PRIVATE KEY'"
        " {} + 2>/dev/null; true"
    ).splitlines()
    assert {f"{SSL}/server.pem", f"{SSL}/peer.pem"} <= set(files)
    if is_same_directory(pki.resolve(), host):
        files = [path for path in files if not Path(path).is_relative_to(pki.resolve())]
    allowed = {pki / "members" / member.name, *(pki / CLIENTS).glob("*")}
    keys = [path for path in pki.rglob("*-key.pem") if path.parent not in allowed]
    forbidden = {public_key_of(path.read_bytes()) for path in keys} - {None}
    for path in files:
        for key in KEY.finditer(host.file(path).content):
            assert public_key_of(key[0]) not in forbidden, path
