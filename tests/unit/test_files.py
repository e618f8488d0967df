"""The shell scripts that run on the hosts: any POSIX shell must be able to read
them."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from etcdops import paths
from tests.hosts import install
from tests.unit.shell import ALL, SCRIPTS

PACKAGES = {"sh": "dash", "dash": "dash", "bash": "bash", "busybox": "busybox-static"}
# Only root can install a missing shell.
SHELLS = [
    pytest.param(shell, marks=() if shutil.which(shell) else pytest.mark.root)
    for shell in PACKAGES
]


def test_scripts_are_found() -> None:
    assert {"apply", "common", "etcd-status", "host-facts", "service"} <= set(SCRIPTS)


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("name", ALL)
def test_syntax(shell: str, name: str) -> None:
    if not shutil.which(shell):
        install([PACKAGES[shell]])
    argv = [shell, "sh", "-n"] if shell == "busybox" else [shell, "-n"]
    done = subprocess.run(
        argv, input=ALL[name].text, capture_output=True, text=True, timeout=60
    )
    assert (done.returncode, done.stderr) == (0, "")


# What dash, or a host without more than coreutils, does not have; `sh -n` sees none of
# it.
BASHISMS = (
    r"\[\[|\bfunction\b|(?<!/)\blocal\b|<<<|<\(|\$'|\bdeclare\b|\bpipefail\b|&>|==|\becho"
    r" -[en]|\bsource\b|\bpython3?\b"
)


@pytest.mark.parametrize("name", SCRIPTS)
def test_posix_features_only(name: str) -> None:
    code = re.sub(r"(^|\s)#.*", "", SCRIPTS[name], flags=re.MULTILINE)
    assert re.findall(BASHISMS, code) == []


@pytest.mark.parametrize("name", SCRIPTS)
def test_no_here_documents(name: str) -> None:
    """bash before 5.1 writes them to /tmp, which is read-only for a scheduled backup,
    and may be full on any host."""
    assert re.findall(r"<<-?\s*['\"\\]?[A-Za-z_]", SCRIPTS[name]) == []


@pytest.mark.parametrize("name", SCRIPTS)
def test_no_long_options_that_busybox_lacks(name: str) -> None:
    code = re.sub(r"(^|\s)#.*", "", SCRIPTS[name], flags=re.MULTILINE)
    assert re.findall(r"\b(?:date|du|head|stat|tail) [^|;&)\n]*--[a-z]+", code) == []


# They belong to systemd, or the scripts do without them.
OPTIONAL = {
    "busctl",  # without it, firewall-cmd answers
    "findmnt",
    "awk",
    "bash",
    "curl",
    "fallocate",
    "ip",
    "journalctl",
    "logger",
    "openssl",
    "setpriv",
    "systemctl",
    "userdel",  # it comes with useradd
    "wget",
}
# What the expression below takes for a program: what every shell has itself, and names
# of variables.
NO_PROGRAMS = {
    "dir",
    "echo",
    "file",
    "free",
    "inv",
    "kill",
    "last",
    "nice",
    "printf",
    "service",
    "sh",
    "size",
    "sum",
}


def test_programs_of_the_scripts_are_looked_for_on_each_host() -> None:
    """host-facts.sh reports those that are missing, and a deploy is refused before
    anything is changed."""
    (listed,) = re.findall(
        r"^for each in (base64 .*?); do",
        SCRIPTS["host-facts"],
        re.DOTALL | re.MULTILINE,
    )
    code = re.sub(
        r"(^|\s)#.*|'[^'\n]*'",
        "",
        "\n".join(SCRIPTS.values()),
        flags=re.MULTILINE,
    )
    before = r"(?:^\s*|[|&;({!]\s*|\b(?:if|then|else|do|exec|timeout \S+) )"
    called = set(
        re.findall(before + r"([a-z][a-z0-9-]+)\b(?![=)(])", code, re.MULTILINE)
    )
    installed = {name for name in called if f"/{name}" in (shutil.which(name) or "")}
    assert (
        installed - OPTIONAL - NO_PROGRAMS - set(listed.replace("\\", "").split())
        == set()
    )


@pytest.mark.parametrize(
    "name",
    [name for name in SCRIPTS if re.search(r"\$\(mktemp|/run/\S*\$\$", SCRIPTS[name])],
)
def test_temporary_files_are_deleted_after_a_signal(name: str) -> None:
    """A shell that dies of a signal runs no trap for EXIT."""
    # that one runs without a line
    signals = "HUP INT TERM" if name == "backup" else "HUP INT TERM PIPE"
    text = SCRIPTS["temporary-etcd" if name == "replay" else name]
    assert re.search(rf"trap 'exit \d+' {signals}$", text, flags=re.MULTILINE)


# config.yaml.j2, inv.j2 and the folders stay on this machine.
ON_HOSTS = [
    path
    for path in sorted(paths.TEMPLATES.glob("*"))
    if path.is_file() and path.name not in {"config.yaml.j2", "inv.j2"}
]


@pytest.mark.parametrize("path", ON_HOSTS, ids=lambda path: path.name)
def test_templates_folder_has_only_templates(path: Path) -> None:
    """No editor's backup or other leftover lies among them."""
    assert path.suffix == ".j2"
    assert path.read_text(encoding="utf-8").startswith("# Written by etcdops")
