"""Reading and writing known_hosts, and verifying host keys."""

import base64
import errno
import hmac
import io
import os
import time
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from etcdops.errors import HostError, LoginFailed
from etcdops.remote.ssh import known_hosts
from etcdops.remote.ssh.host_certificate import authority_for
from etcdops.remote.ssh.known_hosts import HostKey, KnownHosts, known_hosts_name, parse

A, B = HostKey("ssh-ed25519", b"key a"), HostKey("ssh-ed25519", b"key b")
LINE_A, LINE_B = "ssh-ed25519 a2V5IGE=", "ssh-ed25519 a2V5IGI="
ODD = f"""\
# a comment
@cert-authority *.example.org {LINE_A}
@cert-authority
garbage
host1 ssh-ed25519 not*base64
host1 ssh-dss a2V5IGI=
host1 sk-ssh-ed25519@openssh.com a2V5IGI=
host1
|1|x|y {LINE_A}
\xff\x00 {LINE_A}
  host1\t{LINE_A} a comment behind
"""


def hashed(name: str) -> str:
    digest = hmac.digest(b"salt", name.encode(), "sha1")
    return f"|1|c2FsdA==|{base64.b64encode(digest).decode()}"


@pytest.mark.parametrize(
    ("names", "name", "covered"),
    [
        ("host1", "host1", True),
        ("HOST1", "host1", True),
        ("host1,192.0.2.1", "192.0.2.1", True),
        ("host1", "host11", False),
        ("host?", "host1", True),
        ("*.example.org", "a.example.org", True),
        ("*.example.org,!a.example.org", "a.example.org", False),
        ("!a.example.org", "b.example.org", False),
        ("[host1]:2222", "[host1]:2222", True),
        ("[host1]:2222", "host1", False),
        ("host1", "[host1]:2222", False),
        ("[*]:2222", "[fd00::1]:2222", True),
        ("host.", "hosta", False),
        (hashed("host1"), "host1", True),
        (hashed("host1"), "host2", False),
        (hashed("host1").replace("c2F", "c2*F"), "host1", False),
        (f"*,!{hashed('host1')}", "host1", False),
    ],
)
def test_host_patterns_match_as_in_openssh(
    names: str, name: str, covered: bool
) -> None:
    [entry] = parse(f"{names} {LINE_A}", Path())
    assert entry.covers(name) is covered


def test_system_known_hosts_is_consulted(tmp_path: Path) -> None:
    system, own = tmp_path / "ssh_known_hosts", tmp_path / "own"
    system.write_text(f"host1 {LINE_A}\n")
    known = KnownHosts(own, accept_new=True, system_paths=[system])
    known.check("host1", A)
    with pytest.raises(
        HostError, match=f"has changed: .* but {system}:1 has a different key"
    ):
        known.check("host1", B)
    assert not own.exists()
    own.write_text(f"@revoked * {LINE_A}\n")
    with pytest.raises(HostError, match="is revoked"):
        known.check("host1", A)


def test_unreadable_system_known_hosts_is_ignored(tmp_path: Path) -> None:
    # Use a directory, because root can read any file.
    KnownHosts(tmp_path / "own", accept_new=True, system_paths=[tmp_path]).check(
        "host1", A
    )


def test_unknown_host_error_includes_the_path(tmp_path: Path) -> None:
    with pytest.raises(HostError, match=r"is not in .*/wrong$") as caught:
        KnownHosts(tmp_path / "wrong", accept_new=False).check("host1", A)
    assert "ssh.known_hosts" in caught.value.hint


@pytest.mark.parametrize(
    ("host", "port", "name"),
    [("Host1", 22, "host1"), ("fd00::1", 2222, "[fd00::1]:2222")],
)
def test_known_hosts_name_is_lowercase_with_a_nondefault_port(
    host: str, port: int, name: str
) -> None:
    assert known_hosts_name(host, port) == name


@pytest.mark.parametrize(
    ("text", "key", "refusal"),
    [
        (f"host1 {LINE_A}", A, ""),
        (f"host1 {LINE_B}\nhost1 {LINE_A}", A, ""),
        (ODD, A, ""),
        (f"host1 {LINE_A}\n@revoked * {LINE_A}", A, "is revoked (FILE:2)"),
        (f"@revoked * {LINE_B}\nhost1 {LINE_A}", A, ""),
        (f"@revoked host1 {LINE_B}", A, "is not in FILE"),
        (f"@cert-authority host1 {LINE_B}", A, "is not in FILE"),
        (ODD, B, "but FILE:11 has a different key"),
        (
            f"host1 {LINE_A}\nhost2 {LINE_B}\nhost1 {LINE_A}",
            B,
            "but FILE:1, FILE:3 has a different key",
        ),
        (f"host1 ssh-rsa {LINE_A.split()[1]}", A, "but FILE:1 has a different key"),
        ("host1 ssh-dss a2V5IGE=", A, "is not in FILE"),
        ("host1 ssh-ed25519 a2V5*IGE=", A, "is not in FILE"),
        ("", A, "is not in FILE"),
        (None, A, "is not in FILE"),
    ],
)
def test_strict_mode_accepts_only_known_unrevoked_keys(
    tmp_path: Path, text: str | None, key: HostKey, refusal: str
) -> None:
    file = tmp_path / "known_hosts"
    if text is not None:
        file.write_text(text, encoding="latin-1")
    known = KnownHosts(file, accept_new=False)
    if not refusal:
        known.check("host1", key)
        return
    with pytest.raises(HostError) as caught:
        known.check("host1", key)
    assert refusal in caught.value.message.replace(str(file), "FILE")
    assert key.fingerprint in caught.value.message
    assert "\n" not in caught.value.message
    assert caught.value.hint
    assert file.exists() is (text is not None)


@pytest.mark.parametrize(
    ("text", "known"),
    [
        (f"host1 {LINE_A}", True),
        (f"host1 {LINE_B}", False),
        (f"host1 {LINE_A}\n@revoked host1 {LINE_A}", False),
        (f"host1 {LINE_A}\n[host1]:2222 {LINE_B}", False),
    ],
)
def test_a_line_without_a_port_counts_for_another_port(
    tmp_path: Path, text: str, known: bool
) -> None:
    (tmp_path / "known_hosts").write_text(f"{text}\n")
    hosts = KnownHosts(tmp_path / "known_hosts", accept_new=False)
    assert hosts.types("[host1]:2222") == ["ssh-ed25519"]
    if known:
        hosts.check("[host1]:2222", A)
        return
    with pytest.raises(HostError):
        hosts.check("[host1]:2222", A)


def test_accepted_key_is_recorded(tmp_path: Path) -> None:
    file = tmp_path / "deep" / "er" / "known_hosts"
    known = KnownHosts(file, accept_new=True)
    known.check("host1", A)
    known.check("host1", A)
    known.check("[host1]:2222", B)
    assert file.read_text() == f"host1 {LINE_A}\n[host1]:2222 {LINE_B}\n"
    assert file.stat().st_mode & 0o777 == 0o600
    assert file.parent.stat().st_mode & 0o777 == 0o700
    with pytest.raises(
        HostError, match=r"has changed.*known_hosts:1 has a different key"
    ) as caught:
        known.check("host1", B)
    assert f"ssh-keygen -f {file} -R 'host1'" in caught.value.hint


def test_new_key_gets_its_own_line_after_an_unfinished_one(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    file.write_text("host1 ssh-ed255")
    KnownHosts(file, accept_new=True).check("host2", A)
    assert file.read_text() == f"host1 ssh-ed255\nhost2 {LINE_A}\n"


@pytest.mark.parametrize("accept_new", [True, False])
def test_inaccessible_known_hosts_is_reported(tmp_path: Path, accept_new: bool) -> None:
    with pytest.raises(HostError, match="Is a directory") as caught:
        KnownHosts(tmp_path, accept_new=accept_new).check("host1", A)
    assert "ssh.known_hosts" in caught.value.hint


@pytest.mark.parametrize(
    ("text", "types"),
    [
        (f"[host1]:2222 ssh-rsa a2V5\nhost1 {LINE_A}", ["ssh-rsa"]),
        (f"@revoked * ssh-rsa a2V5\nhost1 {LINE_A}", ["ssh-ed25519"]),
        (f"host2 {LINE_A}", []),
    ],
)
def test_only_the_key_types_of_the_closest_entries_are_negotiated(
    tmp_path: Path, text: str, types: list[str]
) -> None:
    (tmp_path / "own").write_text(text)
    assert KnownHosts(tmp_path / "own", accept_new=False).types("[HOST1]:2222") == types


@pytest.mark.parametrize(
    "text", [f"host1 {LINE_B}", f"@revoked * {LINE_A}"], ids=["changed", "revoked"]
)
def test_accept_new_does_not_add_a_changed_or_revoked_key(
    tmp_path: Path, text: str
) -> None:
    (tmp_path / "own").write_text(text)
    with pytest.raises(HostError):
        KnownHosts(tmp_path / "own", accept_new=True).check("HOST1", A)
    assert (tmp_path / "own").read_text() == text


def test_key_that_another_process_adds_first_wins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "own"

    def flock(_, operation: int) -> None:
        assert operation == known_hosts.fcntl.LOCK_EX
        file.write_text(f"host1 {LINE_B}\n")

    monkeypatch.setattr(known_hosts.fcntl, "flock", flock)
    with pytest.raises(HostError, match="has changed"):
        KnownHosts(file, accept_new=True).check("host1", A)


def test_key_is_added_on_a_file_system_without_locks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def flock(*_) -> None:
        raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))

    monkeypatch.setattr(known_hosts.fcntl, "flock", flock)
    KnownHosts(tmp_path / "own", accept_new=True).check("host1", A)
    assert (tmp_path / "own").read_text() == f"host1 {LINE_A}\n"


def test_short_write_leaves_no_partial_key(tmp_path: Path) -> None:
    class FullDisk(io.FileIO):
        def write(self, data: bytes) -> int:
            return super().write(data[:-5])

    class PathOnFullDisk(type(tmp_path)):
        def open(self, mode="r", buffering=-1, *args, **options):
            if mode != "ab":
                return super().open(mode, buffering, *args, **options)
            assert buffering == 0  # a buffer would hide the short write
            return FullDisk(self, mode)

    file = PathOnFullDisk(tmp_path / "own")
    file.write_text(f"host1 {LINE_A}\n")
    with pytest.raises(HostError, match=os.strerror(errno.ENOSPC)):
        KnownHosts(file, accept_new=True).check("host2", B)
    assert file.read_text() == f"host1 {LINE_A}\n"


@pytest.mark.parametrize("is_forged", [False, True])
def test_host_certificate_needs_the_signature_of_its_ca(is_forged: bool) -> None:
    ca, key = Ed25519PrivateKey.generate(), Ed25519PrivateKey.generate()
    builder = serialization.SSHCertificateBuilder().public_key(key.public_key())
    builder = builder.type(serialization.SSHCertificateType.HOST)
    builder = builder.valid_principals([b"host1"]).valid_after(0).valid_before(2)
    kind, encoded = builder.sign(ca).public_bytes().split()
    name = b"host2" if is_forged else b"host1"
    encoded = base64.b64encode(base64.b64decode(encoded).replace(b"host1", name))
    authority = authority_for(kind + b" " + encoded, name.decode(), 1)
    assert (authority is None) == is_forged


def public_line(key: Ed25519PrivateKey) -> str:
    encoding, format_ = serialization.Encoding, serialization.PublicFormat
    return key.public_key().public_bytes(encoding.OpenSSH, format_.OpenSSH).decode()


TRUSTED = "@cert-authority host2 {ca}"
# The known_hosts file, the name in the certificate of [host2]:2222, the seconds until
# it expires, and whether the host is accepted.
CERTIFIED = {
    "CA for the host": (TRUSTED, "host2", 3600, True),
    "CA for the port": ("@cert-authority [host2]:2222 {ca}", "host2", 3600, True),
    "CA for another port": ("@cert-authority [host2]:23 {ca}", "host2", 3600, False),
    "CA for another host": ("@cert-authority host1 {ca}", "host2", 3600, False),
    "different CA": ("@cert-authority host2 {other}", "host2", 3600, False),
    "CA listed as a host key": ("host2 {ca}", "host2", 3600, False),
    "certificate of another host": (TRUSTED, "host1", 3600, False),
    "expired": (TRUSTED, "host2", -3600, False),
    "expired, but the key is known": (TRUSTED + "\nhost2 {own}", "host2", -3600, True),
    "revoked CA": (TRUSTED + "\n@revoked * {ca}", "host2", 3600, False),
    "revoked CA, but the key is known": (
        "@revoked * {ca}\nhost2 {own}",
        "host2",
        3600,
        False,
    ),
    "non-ASCII key": ("host1 ssh-ed25519 AAAA…\n" + TRUSTED, "host2", 3600, True),
    "revoked key": (TRUSTED + "\n@revoked * {own}", "host2", 3600, False),
    "different revoked key": (TRUSTED + "\n@revoked * {other}", "host2", 3600, True),
}


@pytest.mark.parametrize("case", CERTIFIED)
def test_strict_mode_accepts_a_valid_certificate_from_a_trusted_ca(
    tmp_path: Path, case: str
) -> None:
    text, principal, seconds_left, is_accepted = CERTIFIED[case]
    ca, own = Ed25519PrivateKey.generate(), Ed25519PrivateKey.generate()
    builder = serialization.SSHCertificateBuilder().public_key(own.public_key())
    builder = builder.type(serialization.SSHCertificateType.HOST)
    builder = builder.valid_principals([principal.encode()]).valid_after(0)
    builder = builder.valid_before(int(time.time()) + seconds_left)
    certificate = builder.sign(ca).public_bytes()
    kind, encoded = public_line(own).split()
    key = HostKey(kind, base64.b64decode(encoded))
    file = tmp_path / "known_hosts"
    file.write_text(text.format(ca=public_line(ca), own=public_line(own), other=LINE_B))
    known = KnownHosts(file, accept_new=False)
    if is_accepted:
        known.check("[HOST2]:2222", key, certificate)
    else:
        with pytest.raises(LoginFailed):
            known.check("[HOST2]:2222", key, certificate)
    if case.startswith("revoked"):
        with pytest.raises(LoginFailed, match="is revoked"):
            KnownHosts(file, accept_new=True).check("[host2]:2222", key, certificate)


@pytest.mark.parametrize(
    ("names", "has_authority"),
    [
        ("@cert-authority host2", True),
        ("@cert-authority [host2]:2222", True),
        ("@cert-authority host1", False),
        ("@revoked host2", False),
        ("host2", False),
    ],
)
def test_certificate_is_negotiated_only_if_a_ca_covers_the_host(
    tmp_path: Path, names: str, has_authority: bool
) -> None:
    (tmp_path / "own").write_text(f"{names} {LINE_A}")
    known = KnownHosts(tmp_path / "own", accept_new=False)
    assert known.has_authority("[HOST2]:2222") is has_authority
