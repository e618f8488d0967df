"""Tests of known_hosts that need OpenSSH or several processes."""

import fcntl
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from etcdops.errors import HostError
from etcdops.remote.ssh.known_hosts import HostKey, KnownHosts, parse

if TYPE_CHECKING:
    from tests.support.services.sshd import Sshd, SshSandbox

pytestmark = pytest.mark.sshd

A, B = HostKey("ssh-ed25519", b"key a"), HostKey("ssh-ed25519", b"key b")
LINE_A = "ssh-ed25519 a2V5IGE="


def test_names_hashed_by_openssh_are_matched(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    (tmp_path / "key").unlink(missing_ok=True)
    subprocess.run(
        ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"],
        check=True,
    )
    public = " ".join((tmp_path / "key.pub").read_text().split()[:2])
    file.write_text(f"host1 {public}\n[host2]:2222 {public}\n")
    subprocess.run(
        ["ssh-keygen", "-q", "-H", "-f", file], check=True, capture_output=True
    )
    one, two = parse(file.read_text(), file)
    assert one.names[0].startswith("|1|")
    assert (
        one.covers("host1"),
        one.covers("[host2]:2222"),
        two.covers("[host2]:2222"),
    ) == (True, False, True)
    printed = subprocess.run(
        ["ssh-keygen", "-l", "-f", tmp_path / "key"],
        check=True,
        capture_output=True,
        text=True,
    )
    assert one.key.fingerprint.split()[1] == printed.stdout.split()[1]


def test_full_disk_leaves_no_partial_key(tmp_path: Path) -> None:
    """A partial key would look like a changed key, which suggests impersonation."""
    file = tmp_path / "known_hosts"
    file.write_text(f"host1 {LINE_A}\n")
    code = (
        "import resource, signal, sys; from pathlib import Path; from"
        " etcdops.remote.ssh.known_hosts import *\nsignal.signal(signal.SIGXFSZ,"
        " signal.SIG_IGN); resource.setrlimit(resource.RLIMIT_FSIZE, (49, 49))\ntry:"
        " KnownHosts(Path(sys.argv[1]), accept_new=True).check('host2',"
        " HostKey('ssh-ed25519', b'key b'))\nexcept LoginFailed as error: print(error)"
    )
    command = [sys.executable, "-c", code, str(file)]
    done = subprocess.run(
        command,
        cwd=Path(__file__).parents[2],
        capture_output=True,
        text=True,
        check=True,
    )
    assert "could not add the host key of host2" in done.stdout
    assert file.read_text() == f"host1 {LINE_A}\n"
    KnownHosts(file, accept_new=True).check("host2", B)


def test_parallel_writers_add_whole_lines(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    code = (
        "import sys; from pathlib import Path; from etcdops.remote.ssh.known_hosts import *\n"
        "known = KnownHosts(Path(sys.argv[1]), accept_new=True)\n"
        "for n in range(40): known.check(f'host{n}', HostKey('ssh-ed25519', b'key a'))"
    )
    root = Path(__file__).parents[2]
    others = [
        subprocess.Popen([sys.executable, "-c", code, str(file)], cwd=root)
        for _ in range(2)
    ]

    def add() -> None:
        known = KnownHosts(file, accept_new=True)
        for n in range(40):
            known.check(f"host{n}", A)

    threads = [threading.Thread(target=add) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(30)
    assert [other.wait(30) for other in others] == [0, 0]
    lines = file.read_text().splitlines()
    assert sorted(lines) == sorted(f"host{n} {LINE_A}" for n in range(40))


def test_writer_waits_for_the_lock_and_rereads_the_file(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    with file.open("a") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        thread = threading.Thread(
            target=KnownHosts(file, accept_new=True).check,
            args=("host1", A),
            daemon=True,
        )
        thread.start()
        thread.join(0.2)
        assert thread.is_alive()
        held.write(f"host1 {LINE_A}\n")
    thread.join(10)
    assert file.read_text() == f"host1 {LINE_A}\n"


# Through a real sshd.


def test_a_new_host_is_accepted_once_and_then_known(
    sandbox: SshSandbox, sshd: Sshd
) -> None:
    for mode in ("accept-new", "strict"):
        with sandbox.fleet(sshd.port, sshd.port, sshd.port, host_keys=mode) as fleet:
            fleet.all(lambda host: host.run("true"))
        assert (
            sandbox.known_hosts.read_text()
            == f"[127.0.0.1]:{sshd.port} {sshd.public}\n"
        )


def test_strict_refuses_a_new_host(sandbox: SshSandbox, sshd: Sshd) -> None:
    with (
        sandbox.fleet(sshd.port, host_keys="strict") as fleet,
        pytest.raises(HostError) as caught,
    ):
        fleet["m1"].run("true")
    assert (
        f"of [127.0.0.1]:{sshd.port} is not in {sandbox.known_hosts}"
        in caught.value.message
    )
    assert (
        f"ssh-keyscan -p {sshd.port} 127.0.0.1 >> {sandbox.known_hosts}"
        in caught.value.hint
    )
    assert caught.value.host == "m1"
    assert not sandbox.known_hosts.exists()
    assert "userauth" not in sshd.log  # refused before anything of ours was said


@pytest.mark.parametrize("mode", ["accept-new", "strict"])
def test_a_changed_key_is_refused(sandbox: SshSandbox, sshd: Sshd, mode: str) -> None:
    other = Path(f"{sandbox.keygen('other')}.pub").read_text()
    sandbox.known_hosts.write_text(f"# mine\n[127.0.0.1]:{sshd.port} {other}")
    with (
        sandbox.fleet(sshd.port, host_keys=mode) as fleet,
        pytest.raises(HostError, match="has changed") as caught,
    ):
        fleet["m1"].run("true")
    assert f"{sandbox.known_hosts}:2 has a different key" in caught.value.message
    assert f"-R '[127.0.0.1]:{sshd.port}'" in caught.value.hint
    assert sandbox.known_hosts.read_text() == f"# mine\n[127.0.0.1]:{sshd.port} {other}"


def test_a_revoked_key_is_refused(sandbox: SshSandbox, sshd: Sshd) -> None:
    sandbox.known_hosts.write_text(f"@revoked * {sshd.public}\n")
    with (
        sandbox.fleet(sshd.port) as fleet,
        pytest.raises(HostError, match="is revoked"),
    ):
        fleet["m1"].run("true")


@pytest.mark.parametrize("kind", ["rsa", "ecdsa", "ed25519"])
def test_known_key_type_is_requested_from_the_host(
    sandbox: SshSandbox, kind: str
) -> None:
    keys = {
        kind: sandbox.keygen(f"host_{kind}", kind)
        for kind in ("rsa", "ecdsa", "ed25519")
    }
    server = sandbox.sshd(host_keys=tuple(keys.values()))
    public = Path(f"{keys[kind]}.pub").read_text()
    sandbox.known_hosts.write_text(f"[127.0.0.1]:{server.port} {public}")
    with sandbox.fleet(server.port, host_keys="strict") as fleet:
        assert fleet["m1"].run("echo ok").stdout == "ok\n"
