"""A host on which an operator has a copy of the project."""

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Sequence
from copy import deepcopy
from pathlib import Path

from etcdops.paths import ROOT
from tests.support.hosts import VERSION, Hosts, Project

OPERATOR = "etcd04"
HOME = "/home/ops/100% of $HOME"  # the project's location on that host
INV = f"'{HOME}/etcdops/inv' -f '{HOME}/operator.yaml'"
PYTHON = f"python3.{sys.version_info.minor}"
PREFIX = "/opt/python"  # where that host gets a copy of our Python
PACKAGES = f".venv/lib/{PYTHON}/site-packages"
# If these cannot be loaded, their packages silently fall back to pure Python, and the
# tests would run different and much slower code than users do.
EXTENSIONS = "google_crc32c.cext, google._upb._message"
LIBRARIES = (
    r"""{ ldd "$1"; find "$2" "$3" -name '*.so' -exec ldd {} +; } |"""
    r" sed -n 's/.* => \(\/[^ ]*\) .*/\1/p' | sort -u"
)


def output(*argv: str | Path) -> list[str]:
    return subprocess.run(
        argv, capture_output=True, text=True, check=True, timeout=60
    ).stdout.splitlines()


def send(hosts: Hosts, directory: Path, names: Sequence[str | Path], to: str) -> None:
    """Copy files from this machine to the operator's host."""
    with subprocess.Popen(
        ["tar", "-C", directory, "-ch", "--", *names], stdout=subprocess.PIPE
    ) as tar:
        argv = [
            "nsenter",
            "--target",
            str(hosts.pid(OPERATOR)),
            "--all",
            "tar",
            "-C",
            to,
            "-x",
        ]
        subprocess.run(argv, stdin=tar.stdout, check=True, timeout=120)


def install_on_operators_host(new: Project) -> None:
    hosts = new.hosts
    archive = hosts.archive(VERSION)
    config = deepcopy(new.config)
    config["ssh"] |= {"key": "id_ed25519", "known_hosts": "known_hosts"}
    config["release"]["archive"] = archive.name
    (new.directory / "operator.yaml").write_text(json.dumps(config))
    install_program(hosts, f"{HOME}/etcdops")
    send(hosts, hosts.directory / "lab", ["id_ed25519", "known_hosts"], HOME)
    send(hosts, new.directory, ["pki", "operator.yaml"], HOME)
    send(hosts, archive.parent, [archive.name], HOME)
    hosts.sh(OPERATOR, f"chown -R ops '{HOME}'")


def install_program(hosts: Hosts, clone: str) -> None:
    """Install Python, and this project with its .venv in the directory ``clone``."""
    there = set(hosts.sh(OPERATOR, "find /lib/ /usr/lib -name '*.so*'").splitlines())
    prefix = Path(sys.base_prefix).resolve()
    python = [f"bin/{PYTHON}", f"lib/{PYTHON}"]
    paths = *(prefix / name for name in python), ROOT / PACKAGES
    needed = {*output("sh", "-c", LIBRARIES, "sh", *paths)} - there
    libraries = {Path(os.path.normpath(name)) for name in needed}
    # Python finds the libraries that it brings along relative to its executable.
    own = {path for path in libraries if path.parent == prefix / "lib"}
    hosts.sh(OPERATOR, f"mkdir -p {PREFIX}")
    send(hosts, prefix, [*python, *(path.relative_to(prefix) for path in own)], PREFIX)
    if libraries - own:
        send(hosts, Path("/"), [*libraries - own], "/")
    # The loader does not search the directory of a separately installed compiler.
    directories = shlex.join({str(path.parent) for path in libraries - own})
    hosts.sh(OPERATOR, f"ldconfig {directories}; mkdir -p '{clone}'")
    tracked = output(
        "git", "-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard"
    )
    send(
        hosts,
        ROOT,
        [*tracked, PACKAGES, ".venv/requirements.lock", ".venv/bin/inv"],
        clone,
    )
    hosts.sh(
        OPERATOR,
        f"cd '{clone}/.venv' && ln -s {PREFIX}/bin/{PYTHON} bin/python && : >pyvenv.cfg",
    )
    hosts.sh(OPERATOR, f"'{clone}/.venv/bin/python' -B -c 'import {EXTENSIONS}'")
