"""Host keys are checked as ~/.ssh/config says, unless config.yaml overrides it."""

import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from etcdops.config.settings import Member, SshSection
from etcdops.errors import HostError
from etcdops.remote.ssh import Fleet
from etcdops.remote.ssh.ssh_config import UserConfig
from etcdops.tasks.status.ssh_task import ssh_command
from tests.support.builders.cluster_state import config
from tests.support.services.sshd import Sshd, SshSandbox

pytestmark = pytest.mark.sshd

MEMBER = Member(name="m1", address="192.0.2.1", ssh="db1")
DEFAULT = ".ssh/known_hosts"
STRICT = "StrictHostKeyChecking yes\n"
TWO_FILES = 'UserKnownHostsFile ~/.ssh/first "~/.ssh/my hosts"\n'
NO_FILE = "UserKnownHostsFile /dev/null\n"


def task_logs_in(ssh: SshSection, member: Member = MEMBER) -> bool:
    with Fleet([member], ssh, resolve, ask=None) as fleet:
        try:
            return fleet["m1"].run("echo in").stdout == "in\n"
        except HostError as error:
            assert "host key" in error.message
            return False


def ssh_task_logs_in(ssh: SshSection, member: Member = MEMBER) -> bool:
    settings = config().model_copy(update={"ssh": ssh})
    argv = [*ssh_command(settings, member, UserConfig().lookup), "echo in"]
    done = subprocess.run(
        argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=30
    )
    assert done.returncode == 0 or b"Host key verification failed" in done.stderr
    return done.stdout == b"in\n"


def resolve(name: str) -> Path:
    return Path(name).expanduser()


@pytest.mark.parametrize("logs_in", [task_logs_in, ssh_task_logs_in])
@pytest.mark.parametrize(
    ("lines", "ssh", "listed_in", "is_accepted", "saved_in"),
    [
        ("", {}, "", True, DEFAULT),
        ("StrictHostKeyChecking ask", {}, "", True, DEFAULT),
        (STRICT, {}, "", False, ""),
        (STRICT, {}, DEFAULT, True, ""),
        (f"Host other\n{STRICT}", {}, "", True, DEFAULT),
        (STRICT, {"host_keys": "accept-new"}, "", True, DEFAULT),
        ("StrictHostKeyChecking no", {"host_keys": "strict"}, "", False, ""),
        (TWO_FILES, {}, "", True, ".ssh/first"),
        (STRICT + TWO_FILES, {}, ".ssh/my hosts", True, ""),
        (STRICT + TWO_FILES, {}, DEFAULT, False, ""),
        (TWO_FILES, {"known_hosts": "~/own"}, ".ssh/first", True, "own"),
        (STRICT + "GlobalKnownHostsFile HOME/global", {}, "global", True, ""),
        (NO_FILE + "StrictHostKeyChecking no", {}, "", True, ""),  # as Vagrant has it
        (NO_FILE, {}, "", True, DEFAULT),
    ],
)
def test_unknown_host_is_accepted_and_saved_as_configured(
    sandbox: SshSandbox,
    sshd: Sshd,
    user_config: Callable[[str], None],
    logs_in: Callable[[SshSection], bool],
    lines: str,
    ssh: dict[str, Any],
    listed_in: str,
    is_accepted: bool,
    saved_in: str,
) -> None:
    home = Path.home()
    host = f"Host db1\nHostName 127.0.0.1\nPort {sshd.port}\nIdentityFile KEY\n"
    user_config(host + lines.replace("HOME", str(home)))
    if listed_in:
        (home / listed_in).write_text(f"[127.0.0.1]:{sshd.port} {sshd.public}\n")
    assert logs_in(SshSection(**ssh)) == is_accepted
    key = sshd.public.split()[1]
    files = (path for path in home.rglob("*") if path.is_file())
    with_key = {
        str(path.relative_to(home)) for path in files if key in path.read_text()
    }
    assert with_key == {listed_in, saved_in} - {""}


def test_changed_key_in_the_users_file_is_rejected(
    sandbox: SshSandbox, sshd: Sshd, user_config: Callable[[str], None]
) -> None:
    user_config(
        f"HostName 127.0.0.1\nPort {sshd.port}\nIdentityFile KEY\n{TWO_FILES}"
        "StrictHostKeyChecking no\n"
    )
    other = Path(f"{sandbox.keygen('other')}.pub").read_text()
    (Path.home() / ".ssh/my hosts").write_text(f"[127.0.0.1]:{sshd.port} {other}")
    assert not task_logs_in(SshSection())


@pytest.mark.parametrize(
    ("kind", "options", "lines", "is_accepted"),
    [
        ("ed25519", "-h -n 127.0.0.1", "@cert-authority * CA", True),
        ("rsa", "-h -n other,127.0.0.1", "@cert-authority 127.0.0.* CA", True),
        ("ecdsa", "-h -n 127.0.0.1 -V -1d:+1d", "@cert-authority [127.0.0.1]:* CA", True),
        ("ed25519", "-h -n other", "@cert-authority * CA", False),
        ("ed25519", "-h -n other", "@cert-authority * CA\n* OWN", True),
        ("ed25519", "-n 127.0.0.1", "@cert-authority * CA", False),
        ("ed25519", "-h -n 127.0.0.1 -V -2d:-1d", "@cert-authority * CA", False),
        ("ed25519", "-h -n 127.0.0.1 -V +1d:+2d", "@cert-authority * CA", False),
        ("ed25519", "-h -n 127.0.0.1", "@cert-authority other CA", False),
        ("ed25519", "-h -n 127.0.0.1", "@cert-authority * OWN", False),
        ("ed25519", "-h -n 127.0.0.1", "@cert-authority * CA\n@revoked * CA", False),
        ("ed25519", "-h -n 127.0.0.1", "@cert-authority * CA\n@revoked * CA\n* OWN", False),
        ("ed25519", "-h -n 127.0.0.1", "@cert-authority * CA\n@revoked * OWN", False),
        ("ed25519", "-h -n 127.0.0.1", "other ssh-ed25519 AAAA…\n* OWN", True),
    ],
)  # fmt: skip
def test_host_certificate_is_accepted_as_by_ssh(
    sandbox: SshSandbox, kind: str, options: str, lines: str, is_accepted: bool
) -> None:
    ca, key = sandbox.keygen("ca", kind), sandbox.keygen("host", kind)
    sign = ["ssh-keygen", "-q", "-s", ca, "-I", "test", *options.split(), f"{key}.pub"]
    subprocess.run(sign, check=True)
    sshd = sandbox.sshd(f"HostCertificate {key}-cert.pub", host_keys=(key,))
    keys = {"CA": Path(f"{ca}.pub").read_text().strip(), "OWN": sshd.public}
    sandbox.known_hosts.write_text(re.sub("CA|OWN", lambda word: keys[word[0]], lines))
    ssh = sandbox.ssh(host_keys="strict", port=sshd.port)
    member = MEMBER.model_copy(update={"ssh": "127.0.0.1"})
    assert ssh_task_logs_in(ssh, member) is is_accepted
    assert task_logs_in(ssh, member) is is_accepted
