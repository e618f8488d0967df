"""Connecting to a host: settings, keys, jump hosts and error messages."""

import logging
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from etcdops.config.settings import Member, SshSection
from etcdops.errors import ConnectionLost, HostError, Unreachable, UsageError
from etcdops.remote.ssh import Fleet
from etcdops.remote.ssh.proxy_command import ProxyProcess, proxy_command
from tests.support.macos import remove_what_is_missing

if TYPE_CHECKING:
    from tests.support.services.sshd import Sshd, SshSandbox

pytestmark = pytest.mark.sshd


def refused(fleet: Fleet, name: str = "m1") -> HostError:
    with fleet, pytest.raises(HostError) as caught:
        fleet[name].run("true")
    assert caught.value.host == name
    assert "\n" not in str(caught.value)
    assert caught.value.hint
    return caught.value


# Unreachable hosts and incompatible servers.


def test_refused_connection_is_reported(sandbox: SshSandbox) -> None:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        port = sock.getsockname()[1]
        error = refused(sandbox.fleet(port))
    assert error.message == f"127.0.0.1:{port}: connection refused"
    assert error.hint.endswith("that the port is correct")


def test_parallel_connections_share_no_settings(sandbox: SshSandbox) -> None:
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)  # seconds; switch threads as often as possible
    try:
        for _ in range(25):
            with sandbox.fleet(*[1] * 9) as fleet:  # nothing listens on port 1
                errors = fleet.try_all(lambda host: host.run("true")).errors
                assert [type(error) for error in errors.values()] == [Unreachable] * 9
    finally:
        sys.setswitchinterval(interval)


def test_connection_timeout_is_reported(sandbox: SshSandbox, silent_port: int) -> None:
    start = time.monotonic()
    error = refused(sandbox.fleet(silent_port, connect_timeout=0.4))
    assert error.message == f"127.0.0.1:{silent_port}: no answer within 0.4 s"
    assert time.monotonic() - start < 2


@pytest.mark.parametrize("has_gateway", [False, True])
def test_brief_wait_gives_up_on_a_silent_host(
    sandbox: SshSandbox, sshd: Sshd, silent_port: int, has_gateway: bool
) -> None:
    gateway = f"127.0.0.1:{sshd.port}" if has_gateway else ""
    ssh = sandbox.ssh(connect_timeout=30.0, gateway=gateway).with_brief_wait(1.0)
    member = Member(name="m1", address="192.0.2.1", ssh="127.0.0.1", port=silent_port)
    start = time.monotonic()
    assert refused(Fleet([member], ssh, Path, ask=None)).message.endswith("within 1 s")
    assert time.monotonic() - start < 15


def test_brief_wait_allows_a_slow_login_if_the_timeout_is_set(
    sandbox: SshSandbox, sshd: Sshd
) -> None:
    ssh = sandbox.ssh(connect_timeout=30.0).with_brief_wait(0.2)
    member = Member(name="m1", address="192.0.2.1", ssh="127.0.0.1", port=sshd.port)
    sshd.process.send_signal(signal.SIGSTOP)  # the kernel still accepts the connection
    resume = threading.Timer(1.5, sshd.process.send_signal, [signal.SIGCONT])
    resume.start()
    try:
        with Fleet([member], ssh, Path, ask=None) as fleet:
            assert fleet["m1"].run("echo in").stdout == "in\n"
    finally:
        resume.join()


@pytest.mark.parametrize(
    ("words", "hang_up", "message"),
    [
        (b"", False, "no SSH handshake within 0.4 s"),
        (b"", True, "the connection was closed before any SSH server responded"),
        (
            b"HTTP/1.0 400 Bad Request\r\n\r\n",
            True,
            "the service on that port is not an SSH server",
        ),
        (b"SSH-1.5-old\r\n", True, "Incompatible version (1.5 instead of 2.0)"),
        (b"SSH-2.0-mute\r\n", False, "no SSH handshake within 0.4 s"),
        (b"SSH-2.0-gone\r\n", True, "the host closed the connection"),
    ],
)
def test_failed_handshake_is_explained(
    sandbox: SshSandbox,
    speak: Callable[[bytes, bool], int],
    words: bytes,
    hang_up: bool,
    message: str,
) -> None:
    port = speak(words, hang_up)
    start = time.monotonic()
    assert (
        refused(sandbox.fleet(port, connect_timeout=0.4)).message
        == f"127.0.0.1:{port}: {message}"
    )
    assert time.monotonic() - start < 2


def test_host_with_too_many_logins_is_retried(sandbox: SshSandbox) -> None:
    server = sandbox.sshd("MaxStartups 1")
    time.sleep(0.2)  # let sshd release the fixture's connection
    with socket.create_connection(("127.0.0.1", server.port)) as other:
        assert other.recv(4) == b"SSH-"
        error = refused(sandbox.fleet(server.port, connect_timeout=0.5))
        assert (
            error.message
            == f"127.0.0.1:{server.port}: its sshd has too many concurrent logins"
        )
        assert "MaxStartups" in error.hint
        threading.Timer(0.5, lambda: other.shutdown(socket.SHUT_RDWR)).start()
        with sandbox.fleet(server.port) as fleet:
            assert fleet["m1"].run("echo in").stdout == "in\n"


def test_unresolvable_name_is_reported(sandbox: SshSandbox) -> None:
    members = [Member(name="m1", address="192.0.2.1", ssh="no-such-host.invalid")]
    error = refused(Fleet(members, sandbox.ssh(), Path, ask=None))
    assert error.message.startswith(
        "no-such-host.invalid:22: could not resolve the name"
    )


def test_incompatible_key_exchange_is_reported(sandbox: SshSandbox) -> None:
    server = sandbox.sshd("KexAlgorithms sntrup761x25519-sha512@openssh.com")
    assert "Incompatible ssh peer" in refused(sandbox.fleet(server.port)).message


# Logging in.


def test_missing_key_file_is_reported(sandbox: SshSandbox, sshd: Sshd) -> None:
    error = refused(sandbox.fleet(sshd.port, key="/nowhere/key"))
    tried = "tried /nowhere/key (does not exist); there is no SSH agent"
    assert error.message == f"login as root refused, {tried}"
    assert "ssh.key" in error.hint


def test_invalid_key_file_is_reported(sandbox: SshSandbox, sshd: Sshd) -> None:
    (sandbox.directory / "junk").write_text("junk")
    error = refused(sandbox.fleet(sshd.port, key=str(sandbox.directory / "junk")))
    tried = f"{sandbox.directory}/junk (is not a valid private key)"
    assert (
        error.message == f"login as root refused, tried {tried}; there is no SSH agent"
    )


def test_rejected_key_is_reported(sandbox: SshSandbox, sshd: Sshd) -> None:
    key = sandbox.keygen("home/other")
    error = refused(sandbox.fleet(sshd.port, key=str(key), user="nobody"))
    assert (
        error.message == "login as nobody refused, tried ~/other; there is no SSH agent"
    )
    assert "ssh-copy-id" in error.hint


def test_fips_host_gets_a_hint_about_ed25519(sandbox: SshSandbox) -> None:
    host_key = sandbox.directory / "ecdsa_host_key"
    argv = ["ssh-keygen", "-q", "-t", "ecdsa", "-N", "", "-f", host_key]
    subprocess.run(argv, check=True, timeout=60)
    sshd = sandbox.sshd(
        "KexAlgorithms ecdh-sha2-nistp256",
        "PubkeyAcceptedAlgorithms ecdsa-sha2-nistp256,rsa-sha2-256",
        host_keys=(host_key,),
    )
    assert "does not offer Ed25519" in refused(sandbox.fleet(sshd.port)).hint


def test_absence_of_any_key_is_reported(sandbox: SshSandbox, sshd: Sshd) -> None:
    error = refused(Fleet(one(sshd), no_key(sandbox), Path, ask=None))
    reason = "tried no key, because there is none in ~/.ssh; there is no SSH agent"
    assert error.message == f"login as root refused, {reason}"


def test_public_key_in_place_of_the_private_key_is_named(sandbox, sshd):
    ssh = no_key(sandbox, key=f"{sandbox.key}.pub")
    error = refused(Fleet(one(sshd), ssh, Path, ask=None))
    assert f"tried {sandbox.key}.pub (is a public key);" in error.message


def test_too_many_agent_keys_get_a_max_auth_tries_hint(
    sandbox: SshSandbox, agent: Callable[[Path], None]
) -> None:
    server = sandbox.sshd("MaxAuthTries 2")
    for name in ("a", "b", "c"):
        agent(sandbox.keygen(name))
    error = refused(Fleet(one(server), no_key(sandbox), Path, ask=None))
    tried = "the agent's a, the agent's b"
    assert (
        error.message
        == f"login as root refused, tried {tried}; then the host closed the connection"
    )
    assert "MaxAuthTries" in error.hint


def test_hanging_login_times_out(sandbox: SshSandbox) -> None:
    banner = sandbox.directory / "banner"
    os.mkfifo(banner)  # sshd blocks on it until LoginGraceTime expires
    server = sandbox.sshd(f"Banner {banner}", "LoginGraceTime 20")
    error = refused(sandbox.fleet(server.port, connect_timeout=0.8))
    assert error.message == f"login as root with {sandbox.key}: no answer within 0.8 s"


@pytest.mark.parametrize("kind", ["ed25519", "ecdsa", "rsa"])
def test_key_with_a_passphrase_requires_the_agent(
    sandbox: SshSandbox, agent: Callable[[Path], None], kind: str
) -> None:
    sandbox.key = sandbox.keygen("locked", kind, passphrase="secret")
    server = sandbox.sshd()
    error = refused(sandbox.fleet(server.port))
    empty = f"the agent at {sandbox.directory}/agent has no keys"
    assert (
        error.message
        == f"login as root refused, tried {sandbox.key} (has a passphrase); {empty}"
    )
    assert error.hint == f"unlock the key for this session: `ssh-add {sandbox.key}`"
    agent(sandbox.key)
    with sandbox.fleet(server.port) as fleet:
        assert fleet["m1"].run("echo in").stdout == "in\n"


@pytest.mark.parametrize("kind", ["ed25519", "ecdsa", "rsa"])
def test_every_key_type_works_explicitly_and_by_default(
    sandbox: SshSandbox, kind: str
) -> None:
    sandbox.key = sandbox.keygen("home/mine", kind)
    server = sandbox.sshd()
    with sandbox.fleet(server.port) as fleet:
        assert fleet["m1"].run("echo in").stdout == "in\n"
    (sandbox.directory / "home/.ssh").mkdir()
    for name in ("mine", "mine.pub"):
        (sandbox.directory / "home" / name).rename(
            sandbox.directory / "home/.ssh" / name.replace("mine", f"id_{kind}")
        )
    with Fleet(one(server), no_key(sandbox), Path, ask=None) as fleet:
        assert fleet["m1"].run("echo in by default").stdout == "in by default\n"


@pytest.mark.parametrize("trusted", [True, False])
@pytest.mark.parametrize("held", [True, False])
def test_a_certificate_does_not_hide_its_key(
    sandbox: SshSandbox, agent: Callable[[Path], None], trusted: bool, held: bool
) -> None:
    authority = sandbox.keygen("authority")
    sign = [
        "ssh-keygen",
        "-q",
        "-s",
        str(authority),
        "-I",
        "me",
        "-n",
        "root",
        f"{sandbox.key}.pub",
    ]
    subprocess.run(sign, check=True)
    server = sandbox.sshd(*[f"TrustedUserCAKeys {authority}.pub"] * trusted)
    if trusted:
        (server.directory / "authorized_keys").write_text("")
    if held:
        agent(sandbox.key)
        sandbox.key.rename(sandbox.directory / "moved")
    with Fleet(
        one(server),
        no_key(sandbox, **({} if held else {"key": str(sandbox.key)})),
        Path,
        ask=None,
    ) as fleet:
        assert fleet["m1"].run("echo in").stdout == "in\n"


@pytest.mark.parametrize("held", [True, False])
def test_certificate_file_from_ssh_config_is_used(
    sandbox: SshSandbox,
    agent: Callable[[Path], None],
    user_config: Callable[[str], None],
    held: bool,
) -> None:
    authority = sandbox.keygen("authority")
    # Enough for two keys and the certificate, which is offered only with its own key.
    server = sandbox.sshd(f"TrustedUserCAKeys {authority}.pub", "MaxAuthTries 3")
    (server.directory / "authorized_keys").write_text("")
    sign = ["ssh-keygen", "-q", "-s", authority, "-I", "me", "-n", "root", sandbox.key]
    subprocess.run(sign, check=True)
    signed = sandbox.directory / "signed.pub"
    Path(f"{sandbox.key}-cert.pub").rename(signed)
    keys = (sandbox.keygen("other"), sandbox.key)
    if held:
        for key in keys:
            agent(key)
    files = "" if held else "".join(f"IdentityFile {key}\n" for key in keys)
    user_config(f"CertificateFile {signed}\n{files}")
    with Fleet(one(server), no_key(sandbox), Path, ask=None) as fleet:
        assert fleet["m1"].run("echo in").stdout == "in\n"


@pytest.mark.parametrize("suffix", ["", ".pub"])
def test_identities_only_withholds_other_agent_keys(
    sandbox: SshSandbox,
    sshd: Sshd,
    agent: Callable[[Path], None],
    user_config: Callable[[str], None],
    suffix: str,
) -> None:
    agent(sandbox.keygen("stranger"))
    agent(sandbox.key)
    user_config(f"IdentitiesOnly yes\nIdentityFile KEY{suffix}\n")
    # KEY.pub remains, and identifies which of the agent's keys to use.
    sandbox.key.rename(sandbox.directory / "moved")
    with Fleet(one(sshd), no_key(sandbox), Path, ask=None) as fleet:
        fleet["m1"].run("true")
    assert sshd.log.count("publickey test") == 1


def test_identity_agent_from_ssh_config_is_used(
    sandbox: SshSandbox,
    sshd: Sshd,
    agent: Callable[..., None],
    user_config: Callable[[str], None],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    agent(sandbox.key)
    monkeypatch.delenv("SSH_AUTH_SOCK")
    (sandbox.directory / "agent").rename(
        sandbox.directory / "home/1Password agent.sock"
    )
    user_config('IdentityAgent "~/1Password agent.sock"')
    with Fleet(one(sshd), no_key(sandbox), Path, ask=None) as fleet:
        fleet["m1"].run("true")
    user_config("IdentityAgent ~/gone")
    message = refused(Fleet(one(sshd), no_key(sandbox), Path, ask=None)).message
    assert message.endswith(
        f"the agent at {sandbox.directory}/home/gone does not respond (No such file or"
        " directory)"
    )
    user_config("IdentityAgent none")
    assert refused(Fleet(one(sshd), no_key(sandbox), Path, ask=None)).message.endswith(
        "; there is no SSH agent"
    )


def test_agent_may_confirm_slowly_and_only_the_accepted_key(
    sandbox: SshSandbox, sshd: Sshd, agent: Callable[..., None]
) -> None:
    agent(sandbox.keygen("stranger"), "-c")
    agent(sandbox.key, "-c")
    (sandbox.directory / "confirm").write_text("sleep 1.5")
    with Fleet(
        one(sshd), no_key(sandbox, connect_timeout=0.8), Path, ask=None
    ) as fleet:
        fleet["m1"].run("true")
    assert (sandbox.directory / "asked").read_text().count("Allow use of key") == 1


def test_agent_that_does_not_sign_is_reported(
    sandbox: SshSandbox,
    sshd: Sshd,
    agent: Callable[..., None],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    agent(sandbox.key, "-c")
    (sandbox.directory / "confirm").write_text("exit 1")
    message = refused(Fleet(one(sshd), no_key(sandbox), Path, ask=None)).message
    assert (
        message
        == "login as root refused, tried the agent's key (the agent refused to sign)"
    )
    (sandbox.directory / "confirm").write_text("sleep 3")
    monkeypatch.setattr("etcdops.remote.ssh.login.AGENT_SIGN_TIMEOUT", 0.5)
    message = refused(
        Fleet(one(sshd), no_key(sandbox, connect_timeout=0.5), Path, ask=None)
    ).message
    assert message.startswith(
        f"login as root with the agent's key: the agent at {sandbox.directory}/agent did"
        " not sign"
    )


# Precedence of settings.


def one(server: Sshd, **settings: Any) -> list[Member]:
    return [
        Member(
            name="m1",
            **{
                "address": "192.0.2.1",
                "ssh": "127.0.0.1",
                "port": server.port,
                **settings,
            },
        )
    ]


def no_key(sandbox: SshSandbox, **settings: Any) -> SshSection:
    return SshSection(
        **{"known_hosts": str(sandbox.known_hosts), "connect_timeout": 5.0, **settings}
    )


ALIAS = "Host box\n  HostName 127.0.0.1\n  Port PORT\n  User toor\n  IdentityFile KEY\n"


@pytest.mark.parametrize(
    ("member", "section", "config", "user"),
    [
        ({"ssh": "box", "port": 0}, {}, ALIAS, "toor"),
        ({"ssh": "box", "port": 0}, {}, f"Include conf.d/*\n# {ALIAS}", "toor"),
        ({"ssh": "box", "port": 0}, {"user": "root"}, ALIAS, "root"),
        (
            {"ssh": "toor@box", "port": 0},
            {"user": "root"},
            ALIAS.replace("toor", "nobody"),
            "toor",
        ),
        ({"ssh": "box", "port": 0}, {}, ALIAS.replace("  User toor\n", ""), "root"),
        ({"ssh": "box"}, {}, ALIAS.replace("PORT", "1"), "toor"),
        (
            {"ssh": "box", "port": 0},
            {"port": "PORT"},
            ALIAS.replace("PORT", "1"),
            "toor",
        ),
        ({"ssh": "box"}, {"port": 1}, ALIAS.replace("PORT", "1"), "toor"),
        ({"ssh": "127.0.0.1:PORT", "port": 0}, {"port": 1}, "IdentityFile KEY", "root"),
        (
            {"ssh": "", "address": "192.0.2.7"},
            {},
            ALIAS.replace("box", "192.0.2.7"),
            "toor",
        ),
    ],
)
def test_config_yaml_overrides_ssh_config_where_set(
    sandbox: SshSandbox,
    sshd: Sshd,
    user_config: Callable[[str], None],
    member: dict[str, Any],
    section: dict[str, Any],
    config: str,
    user: str,
) -> None:
    port = str(sshd.port)
    user_config(config.replace("PORT", port).replace("# Host", "Host off\nHost"))
    if "Include" in config:
        user_config("Include conf.d/*\n")
        (sandbox.directory / "home/.ssh/conf.d").mkdir()
        text = ALIAS.replace("PORT", port).replace("KEY", str(sandbox.key))
        (sandbox.directory / "home/.ssh/conf.d/lab").write_text(text)
    member = {
        key: value.replace("PORT", port) if isinstance(value, str) else value
        for key, value in member.items()
    }
    section = {
        key: sshd.port if value == "PORT" else value for key, value in section.items()
    }
    with Fleet(
        one(sshd, **member), no_key(sandbox, **section), Path, ask=None
    ) as fleet:
        fleet["m1"].run("true")
    assert f"Accepted publickey for {user} " in sshd.log


@pytest.mark.parametrize("alias", ["cluster-host", "Cluster-Host"])
def test_host_key_alias_is_used_in_known_hosts(
    sandbox: SshSandbox, sshd: Sshd, user_config: Callable[[str], None], alias: str
) -> None:
    user_config(f"HostKeyAlias {alias}")
    with sandbox.fleet(sshd.port) as fleet:
        fleet["m1"].run("true")
    assert sandbox.known_hosts.read_text().startswith("cluster-host ssh-ed25519 ")
    other = Path(f"{sandbox.keygen('other')}.pub").read_text()
    sandbox.known_hosts.write_text(f"{alias} {other}")
    assert refused(sandbox.fleet(sshd.port)).message.startswith(
        "the host key of cluster-host has changed"
    )


def test_four_identity_files_are_not_mistaken_for_defaults(
    sandbox: SshSandbox, sshd: Sshd, user_config: Callable[[str], None]
) -> None:
    names = ("id_home", "id_github", "id_work", "id_prod")
    user_config("".join(f"IdentityFile ~/.ssh/{name}\n" for name in names))
    sandbox.key.rename(sandbox.directory / "home/.ssh/id_prod")
    with Fleet(one(sshd), no_key(sandbox), Path, ask=None) as fleet:
        fleet["m1"].run("true")


def test_tokens_in_identity_file_are_expanded(
    sandbox: SshSandbox, sshd: Sshd, gateway: Sshd, user_config: Callable[[str], None]
) -> None:
    user_config(
        f"Host 127.0.0.1\n Port {gateway.port}\n IdentityFile KEY\n"
        "Host localhost\n HostKeyAlias db\n ProxyJump 127.0.0.1\n"
        " IdentityFile ~/.ssh/%k-on-%p\n"
    )
    shutil.copy(sandbox.key, sandbox.directory / f"home/.ssh/db-on-{sshd.port}")
    with Fleet(one(sshd, ssh="localhost"), no_key(sandbox), Path, ask=None) as fleet:
        fleet["m1"].run("true")


def test_settings_that_fabric_cannot_read_are_ignored(
    sandbox: SshSandbox, sshd: Sshd, user_config: Callable[[str], None]
) -> None:
    user_config("ForwardAgent $SSH_AUTH_SOCK\nConnectTimeout none\n")
    with sandbox.fleet(sshd.port) as fleet:
        fleet["m1"].run("true")


def test_invalid_address_is_refused(sandbox: SshSandbox, sshd: Sshd) -> None:
    fleet = Fleet(one(sshd, ssh="127.0.0.1:first"), sandbox.ssh(), Path, ask=None)
    with (
        fleet,
        pytest.raises(UsageError, match=r"^127.0.0.1:first: not a valid SSH address"),
    ):
        fleet["m1"].run("true")


def test_invalid_ssh_config_is_refused(
    sandbox: SshSandbox, sshd: Sshd, user_config: Callable[[str], None]
) -> None:
    user_config("nonsense\n")
    with (
        sandbox.fleet(sshd.port) as fleet,
        pytest.raises(UsageError, match=r"/.ssh/config.*: .*nonsense"),
    ):
        fleet["m1"].run("true")


def test_connection_has_the_socket_options(sandbox: SshSandbox, sshd: Sshd) -> None:
    with sandbox.fleet(sshd.port) as fleet:
        fleet["m1"].run("true")
        opened = fleet["m1"]._open
        assert opened is not None
        transport: Any = opened.link._transports[0]
        assert transport.sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
        assert (
            transport.sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)
            == 45_000
        )
        assert "gcm" in transport.remote_cipher
        assert transport.packetizer._Packetizer__keepalive_interval == 15


def test_connection_works_without_linux_only_features(
    sandbox: SshSandbox, sshd: Sshd, monkeypatch: pytest.MonkeyPatch
) -> None:
    remove_what_is_missing(monkeypatch)
    with sandbox.fleet(sshd.port) as fleet:
        assert fleet["m1"].run("cat", stdin=b"data" * 99_999).stdout == "data" * 99_999


def test_paramiko_does_not_write_to_stderr(
    sandbox: SshSandbox,
    speak: Callable[[bytes, bool], int],
    capfd: pytest.CaptureFixture[str],
) -> None:
    logger = logging.getLogger("paramiko")
    logger.propagate = False  # pytest's own handlers would hide the missing one
    try:
        refused(sandbox.fleet(speak(b"nonsense\r\n", True), connect_timeout=0.4))
    finally:
        logger.propagate = True
    assert capfd.readouterr().err == ""


# Jump hosts.


@pytest.fixture
def gateway(sandbox: SshSandbox) -> Sshd:
    return sandbox.sshd()


def test_a_jump_host_is_opened_once_and_checked(
    sandbox: SshSandbox, sshd: Sshd, gateway: Sshd
) -> None:
    with sandbox.fleet(
        sshd.port, sshd.port, sshd.port, gateway=f"127.0.0.1:{gateway.port}"
    ) as fleet:
        assert fleet.all(lambda host: host.run("echo in").stdout) == {
            "m1": "in\n",
            "m2": "in\n",
            "m3": "in\n",
        }
        assert fleet["m1"].run("wc -c", stdin=b"x" * 5_000_000).stdout == "5000000\n"
    assert gateway.log.count("Accepted publickey") == 1
    assert (
        gateway.log.count("connect_to_host 127.0.0.1")
        or gateway.log.count("direct-tcpip") >= 3
    )
    assert sshd.log.count("Accepted publickey") == 3
    names = sorted(
        line.split()[0] for line in sandbox.known_hosts.read_text().splitlines()
    )
    assert names == sorted(f"[127.0.0.1]:{server.port}" for server in (sshd, gateway))


@pytest.mark.parametrize("hops", [1, 2])
def test_proxy_jump_from_ssh_config_is_used(
    sandbox: SshSandbox,
    sshd: Sshd,
    gateway: Sshd,
    user_config: Callable[[str], None],
    hops: int,
) -> None:
    second = sandbox.sshd()
    jump = {1: "gw1", 2: "gw1,gw2"}[hops]
    user_config(
        f"Host gw1\n HostName 127.0.0.1\n Port {gateway.port}\nHost gw2\n HostName"
        f" 127.0.0.1\n Port {second.port}\nHost 127.0.0.1\n ProxyJump {jump}\n"
    )
    with sandbox.fleet(sshd.port, sshd.port) as fleet:
        fleet.all(lambda host: host.run("true"))
    assert gateway.log.count("Accepted publickey") == 1
    assert second.log.count("Accepted publickey") == hops - 1
    assert len(sandbox.known_hosts.read_text().splitlines()) == hops + 1


@pytest.mark.parametrize(
    "jump", ["127.0.0.1", "%r@127.0.0.1", "%r@127.0.0.1:PORT", "%r@[127.0.0.1]"]
)
def test_a_jump_host_may_be_an_address_and_have_tokens(
    sandbox: SshSandbox,
    sshd: Sshd,
    gateway: Sshd,
    user_config: Callable[[str], None],
    jump: str,
) -> None:
    jump = jump.replace("PORT", str(gateway.port))
    user_config(
        f"Host 127.0.0.1\n Port {gateway.port}\n"
        f"Host localhost\n User toor\n ProxyJump {jump}\n"
    )
    key = str(sandbox.key)
    with Fleet(
        one(sshd, ssh="localhost"), no_key(sandbox, key=key), Path, ask=None
    ) as fleet:
        fleet["m1"].run("true")
    user = "toor" if "%r" in jump else "root"
    assert f"Accepted publickey for {user} " in gateway.log


def test_wildcard_jump_host_does_not_jump_through_itself(
    sandbox: SshSandbox, sshd: Sshd, gateway: Sshd, user_config: Callable[[str], None]
) -> None:
    user_config(
        f"Host gw\n HostName 127.0.0.1\n Port {gateway.port}\nHost *\n ProxyJump gw\n"
    )
    with sandbox.fleet(sshd.port) as fleet:
        fleet["m1"].run("true")
    assert "Accepted publickey" in gateway.log


def test_jump_hosts_are_traversed_in_openssh_order(
    sandbox: SshSandbox, sshd: Sshd, gateway: Sshd, user_config: Callable[[str], None]
) -> None:
    second = sandbox.sshd(f"PermitOpen 127.0.0.1:{sshd.port}")
    user_config(
        f"Host gw1\n HostName 127.0.0.1\n Port {gateway.port}\nHost gw2\n HostName"
        f" 127.0.0.1\n Port {second.port}\nHost 127.0.0.1\n ProxyJump gw1,gw2\n"
    )
    with sandbox.fleet(sshd.port) as fleet:
        fleet["m1"].run("true")


def test_jump_host_loop_is_rejected(
    sandbox: SshSandbox, sshd: Sshd, user_config: Callable[[str], None]
) -> None:
    user_config(
        "Host a\n ProxyJump b\nHost b\n ProxyJump a\nHost 127.0.0.1\n ProxyJump a"
    )
    with (
        sandbox.fleet(sshd.port) as fleet,
        pytest.raises(UsageError, match="its jump hosts form a loop"),
    ):
        fleet["m1"].run("true")


def test_gateway_none_overrides_ssh_config(
    sandbox: SshSandbox, sshd: Sshd, user_config: Callable[[str], None]
) -> None:
    user_config("Host *\n ProxyJump nowhere.invalid\n")
    with sandbox.fleet(sshd.port, gateway="none") as fleet:
        assert fleet["m1"].run("echo in").stdout == "in\n"


@pytest.fixture
def pipe(tmp_path: Path) -> str:
    """A proxy command like nc, which writes its PID to ``tmp_path / "pid"``."""
    script = tmp_path / "pipe.py"
    script.write_text(
        "import socket, sys, threading, os\n"
        f"open({str(tmp_path / 'pid')!r}, 'w').write(str(os.getpid()))\n"
        "sys.stderr.write('debug: more than a pipe can hold\\n' * 10_000)\n"
        "sock = socket.create_connection((sys.argv[1], int(sys.argv[2])))\n"
        "def up():\n"
        "    while data := os.read(0, 65536): sock.sendall(data)\n"
        "threading.Thread(target=up, daemon=True).start()\n"
        "while data := sock.recv(65536): os.write(1, data)\n"
    )
    return f"{sys.executable} {script} %h %p"


def test_proxy_command_is_used_and_survives_terminal_signals(
    sandbox: SshSandbox,
    sshd: Sshd,
    user_config: Callable[[str], None],
    tmp_path: Path,
    pipe: str,
) -> None:
    user_config(f"Host *\n Port {sshd.port}\n ProxyCommand {pipe} 2>{tmp_path}/log\n")
    with sandbox.fleet(sshd.port) as fleet:
        assert fleet["m1"].run("wc -c", stdin=b"x" * 100_000).stdout == "100000\n"
        assert (tmp_path / "log").exists()  # it runs in a shell, as with ssh
        # The terminal also sends these signals to the proxy command.
        for number in (signal.SIGINT, signal.SIGHUP):
            os.kill(int((tmp_path / "pid").read_text()), number)
        assert fleet["m1"].run("wc -c", stdin=b"x" * 100_000).stdout == "100000\n"


def test_proxy_command_that_dies_ends_the_running_command(
    sandbox, sshd, user_config, tmp_path, pipe
):
    user_config(f"Host *\n Port {sshd.port}\n ProxyCommand {pipe}\n")
    with sandbox.fleet(sshd.port) as fleet:
        fleet["m1"].run("true")
        proxy = int((tmp_path / "pid").read_text())
        threading.Timer(0.2, os.kill, (proxy, signal.SIGKILL)).start()
        with pytest.raises(ConnectionLost):
            fleet["m1"].run("sleep 5")


def test_shell_metacharacters_in_proxy_tokens_are_rejected() -> None:
    good = {"h": "db1.example.net", "n": "db1", "r": "me", "p": "22"}
    assert proxy_command("/nowhere/nc %h %p", good) == "/nowhere/nc db1.example.net 22"
    with pytest.raises(UsageError, match=r"^a;b: .* unsafe in ProxyCommand"):
        proxy_command("nc %h %p", {**good, "r": "a;b"})


@pytest.mark.parametrize(
    ("command", "ending"),
    [
        ("/nowhere/nc %h %p", "/nowhere/nc: (not found|No such file or directory)"),
        ("false", "ProxyCommand closed the connection"),
        # It exits after it has read the client's banner, so no write fails.
        ("sh -c 'read line; echo token expired >&2'", "connection: token expired"),
        ("sh -c 'exec >&-; sleep 0.1; echo denied >&2'", "connection: denied"),
    ],
    ids=["missing", "silent", "after-the-banner", "late-reason"],
)
def test_failed_proxy_command_is_reported(sandbox, sshd, user_config, command, ending):
    user_config(f"Host *\n Port {sshd.port}\n ProxyCommand {command}\n")
    assert re.search(f"{ending}$", refused(sandbox.fleet(sshd.port)).message)


def test_closed_proxy_command_keeps_no_files_open():
    """A task may reconnect hundreds of times while it waits for a reboot."""
    before = len(list(Path("/dev/fd").iterdir()))
    proxies = [ProxyProcess("cat") for _ in range(20)]
    for proxy in proxies:
        assert not proxy._closed  # paramiko polls this while it closes a connection
        proxy.close()
        assert proxy._closed
    assert len(list(Path("/dev/fd").iterdir())) < before + len(proxies)
    assert proxies[0].recv(1) == b""


def test_a_jump_host_that_fails_is_named_and_tried_once(
    sandbox: SshSandbox, sshd: Sshd, silent_port: int
) -> None:
    start = time.monotonic()
    fleet = sandbox.fleet(
        sshd.port,
        sshd.port,
        sshd.port,
        gateway=f"127.0.0.1:{silent_port}",
        connect_timeout=0.5,
    )
    with fleet:
        errors = fleet.try_all(lambda host: host.run("true")).errors
    seconds = time.monotonic() - start
    message = f"jump host 127.0.0.1: 127.0.0.1:{silent_port}: no answer within 0.5 s"
    assert [str(error) for error in errors.values()] == [
        f"m{n}: {message}" for n in (1, 2, 3)
    ]
    assert seconds < 1.4


def test_host_key_of_a_jump_host_is_verified(
    sandbox: SshSandbox, sshd: Sshd, gateway: Sshd
) -> None:
    other = Path(f"{sandbox.keygen('other')}.pub").read_text()
    sandbox.known_hosts.write_text(f"[127.0.0.1]:{gateway.port} {other}")
    error = refused(sandbox.fleet(sshd.port, gateway=f"127.0.0.1:{gateway.port}"))
    assert error.message.startswith(
        f"jump host 127.0.0.1: the host key of [127.0.0.1]:{gateway.port} has changed"
    )
    assert "userauth" not in gateway.log


def test_refused_connection_behind_a_jump_host_is_reported(
    sandbox: SshSandbox, gateway: Sshd
) -> None:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        port = sock.getsockname()[1]
        error = refused(sandbox.fleet(port, gateway=f"127.0.0.1:{gateway.port}"))
    assert (
        error.message
        == f"127.0.0.1:{port}: the jump host cannot reach it (Connect failed)"
    )


def test_timeout_behind_a_jump_host_is_reported(
    sandbox: SshSandbox, gateway: Sshd, silent_port: int
) -> None:
    start = time.monotonic()
    error = refused(
        sandbox.fleet(
            silent_port, gateway=f"127.0.0.1:{gateway.port}", connect_timeout=1.0
        )
    )
    assert (
        error.message
        == f"127.0.0.1:{silent_port}: the jump host got no answer from it within 1 s"
    )
    assert time.monotonic() - start < 4


def test_a_jump_host_that_was_lost_is_opened_again(
    sandbox: SshSandbox, sshd: Sshd, gateway: Sshd
) -> None:
    with sandbox.fleet(sshd.port, gateway=f"127.0.0.1:{gateway.port}") as fleet:
        fleet["m1"].run("true")
        host_transport: Any = fleet["m1"]._open.link._transports[0]  # type: ignore[union-attr]
        host_transport.sock.transport.close()
        try:
            fleet["m1"].run("true")
        except HostError as error:  # no error if it has already reconnected
            assert "lost" in error.message
        assert fleet["m1"].run("echo again").stdout == "again\n"
    assert gateway.log.count("Accepted publickey") == 2
