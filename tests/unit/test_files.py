"""Portability and consistency checks for the host scripts and templates."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from etcdops import paths
from tests.support.host_script_sources import ALL, SCRIPTS
from tests.support.hosts import install
from tests.support.programs import marks_for

PACKAGES = {"sh": "dash", "dash": "dash", "bash": "bash", "busybox": "busybox-static"}
SHELLS = [pytest.param(shell, marks=marks_for(shell)) for shell in PACKAGES]


def test_scripts_are_found() -> None:
    assert {"apply", "common", "etcd-status", "host-facts", "service"} <= set(SCRIPTS)


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("name", ALL)
def test_script_is_valid_in_every_shell(shell: str, name: str) -> None:
    if not shutil.which(shell):
        install([PACKAGES[shell]])
    argv = [shell, "sh", "-n"] if shell == "busybox" else [shell, "-n"]
    done = subprocess.run(
        argv, input=ALL[name].text, capture_output=True, text=True, timeout=60
    )
    assert (done.returncode, done.stderr) == (0, ""), "write POSIX sh"


# Features that dash, or a host with only coreutils, does not have. `sh -n` detects none
# of them.
BASHISMS = (
    r"\[\[|\bfunction\b|(?<!/)\blocal\b|<<<|<\(|\$'|\bdeclare\b|\bpipefail\b|&>|==|\becho"
    r" -[en]|\bsource\b|\bpython3?\b"
)


@pytest.mark.parametrize("name", SCRIPTS)
def test_posix_features_only(name: str) -> None:
    code = re.sub(r"(^|\s)#.*", "", SCRIPTS[name], flags=re.MULTILINE)
    assert re.findall(BASHISMS, code) == [], "write POSIX sh: hosts need not have bash"


@pytest.mark.parametrize("name", SCRIPTS)
def test_no_here_documents(name: str) -> None:
    """Before 5.1, bash writes here-documents to /tmp.

    That directory is read-only during a scheduled backup, and may be full on any host.
    """
    assert re.findall(r"<<-?\s*['\"\\]?[A-Za-z_]", SCRIPTS[name]) == [], (
        "pipe the text from printf instead"
    )


@pytest.mark.parametrize("name", SCRIPTS)
def test_no_long_options_that_busybox_lacks(name: str) -> None:
    code = re.sub(r"(^|\s)#.*", "", SCRIPTS[name], flags=re.MULTILINE)
    assert re.findall(r"\b(?:date|du|head|stat|tail) [^|;&)\n]*--[a-z]+", code) == [], (
        "use the short option"
    )


# Programs that are part of systemd, or that the scripts can work without.
OPTIONAL = {
    "busctl",  # firewall-cmd is the fallback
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
    "userdel",  # installed with useradd
    "wget",
}
# Shell builtins and variable names that the regular expression below mistakes for
# programs.
NO_PROGRAMS = {
    "print",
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


def test_required_programs_are_checked_on_each_host() -> None:
    """host-facts.sh reports missing programs, so a deploy is refused up front."""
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
    ), "use a command from docs/hosts.md, or add this one there and to host-facts.sh"


@pytest.mark.parametrize(
    "name",
    [name for name in SCRIPTS if re.search(r"\$\(mktemp|/run/\S*\$\$", SCRIPTS[name])],
)
def test_temporary_files_are_deleted_after_a_signal(name: str) -> None:
    """A shell that is killed by a signal does not run its EXIT trap."""
    # The backup script runs without an SSH connection, so it need not trap SIGPIPE.
    signals = "HUP INT TERM" if name == "backup" else "HUP INT TERM PIPE"
    text = SCRIPTS["temporary-etcd" if name == "replay" else name]
    assert re.search(rf"trap 'exit \d+' {signals}$", text, flags=re.MULTILINE), (
        "add a trap that exits on signals, so that the EXIT trap runs"
    )


# config.yaml.j2, inv.j2 and the subdirectories are used only on the control machine.
ON_HOSTS = [
    path
    for path in sorted(paths.TEMPLATES.glob("*"))
    if path.is_file() and path.name not in {"config.yaml.j2", "inv.j2"}
]


@pytest.mark.parametrize("path", ON_HOSTS, ids=lambda path: path.name)
def test_templates_directory_contains_only_templates(path: Path) -> None:
    """This catches editor backups and other stray files."""
    assert path.suffix == ".j2"
    assert path.read_text(encoding="utf-8").startswith("# Written by etcdops")
