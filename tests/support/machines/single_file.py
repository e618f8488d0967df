"""Build the single-file executable, and run it in a shell on a host."""

import functools
import io
import shlex
from dataclasses import dataclass
from pathlib import Path
from zipfile import ZipFile

from ruamel.yaml import YAML

from dev.bundle import archive
from etcdops import __version__
from etcdops.paths import ROOT
from tests.support.hosts import Hosts, install
from tests.support.machines.newcomer import Newcomer, copy_project
from tests.support.process import Done, Process

NAME = "etcdops-linux-x86_64"
VERSION_LINE = f"etcdops {__version__}\n"


@functools.cache
def build(temporary: Path) -> Path:
    """Run the commands of the release workflow in a new copy, and return its dist/."""
    install(["binutils"])  # GitHub's runner has it
    workflow = YAML(typ="safe").load(ROOT / ".github/workflows/release.yml")
    builder = Newcomer(copy_project(temporary / "release"))
    builder.environment["GITHUB_REF_NAME"] = f"v{__version__}"
    for step in workflow["jobs"]["build"]["steps"]:
        if "run" in step:
            builder.types(step["run"]).ok()
    return builder.home / "dist"


def payload_of(executable: Path) -> io.BytesIO:
    data = executable.read_bytes()
    return io.BytesIO(data[data.index(b"PK\x03\x04") :])


def other_version(executable: Path, label: str) -> bytes:
    """Return an executable that differs from this one only in its checksum."""
    payload = payload_of(executable)
    with ZipFile(payload, "a") as contents:
        contents.comment = label.encode()
    return archive.with_launcher(payload.getvalue(), "x86_64")


@dataclass(frozen=True)
class Node:
    """A host on which a user runs commands."""

    hosts: Hosts
    name: str

    def path(self, path: str) -> Path:
        """Return the path at which this machine sees ``path`` on the host."""
        return Path(f"/proc/{self.hosts.pid(self.name)}/root{path}")

    def copy(self, source: Path | bytes, path: str) -> None:
        """Copy through the host's own ``cat``, so that the file belongs to its root."""
        data = source if isinstance(source, bytes) else source.read_bytes()
        target = shlex.quote(path)
        script = f'mkdir -p "$(dirname {target})"; cat >{target}; chmod 755 {target}'
        self.start(script, stdin=data).end().ok()

    def start(self, script: str, user: str = "root", stdin: bytes = b"") -> Process:
        home = "/root" if user == "root" else f"/home/{user}"
        argv = [
            *("nsenter", "--target", str(self.hosts.pid(self.name)), "--all"),
            *("setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"),
            *("env", "-C", home, f"HOME={home}", "sh", "-ec", f"umask 022; {script}"),
        ]
        environment = {
            "PATH": "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        return Process(argv, environment, stdin)

    def types(self, script: str, user: str = "root") -> Done:
        """Run a script with `sh -e` in the home directory of ``user``."""
        return self.start(script, user).end(300)
