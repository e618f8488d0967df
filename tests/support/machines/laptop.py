"""A simulated laptop with a copy of the project and Podman or Docker.

The laptop is a set of namespaces with its own processes, users, /run and network, and
its user is unprivileged. It is isolated from any Podman or Docker on this machine, and
no packet leaves it.
"""

import contextlib
import hashlib
import os
import re
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from dev import go_modules
from etcdops.paths import ROOT
from etcdops.tasks.lab import containers, debian, image
from etcdops.tasks.lab.cache import create_once
from etcdops.tasks.lab.cgroup import ControlGroup
from etcdops.tasks.lab.process import run
from tests.support.hosts import VERSION, install, mirrors
from tests.support.process import Done, Process

PACKAGES = {
    "podman": ("podman", "crun", "netavark", "iptables", "slirp4netns", "uidmap"),
    "docker": ("docker.io",),
}
HOME = "/dev/shm/home"  # not in /run, which Podman hides from its helpers
ENVIRONMENT = {
    "PATH": "/usr/bin:/bin:/usr/sbin:/sbin",
    "HOME": HOME,
    "XDG_RUNTIME_DIR": f"{HOME}/run",
    "LANG": "C.UTF-8",
}
SECONDS = 800  # lab.demo builds the image

_START_DOCKER = """
mount --bind /dev/null /usr/bin/podman 2>/dev/null # the lab would prefer it
echo {} >/run/daemon.json
dockerd --config-file=/run/daemon.json --data-root=/run/docker-data \\
    --exec-opt=native.cgroupdriver=cgroupfs >/run/dockerd.log 2>&1 &
for try in $(seq 600); do
    docker version >/dev/null 2>&1 && exit
    sleep 0.2
done
cat /run/dockerd.log
exit 1
"""

# Creates an apt repository in the image, with {packages} and their dependencies.
_KEEP_PACKAGES = """
set -eu
mkdir -p "$1/opt/packages/partial"
cd "$1/opt/packages"
APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get -o Dir::Cache::archives="$PWD" \\
    install --yes --download-only --no-install-recommends {packages}
for file in *.deb; do
    sum=$(sha256sum <"$file" | cut -c -64)
    dpkg-deb --field "$file"
    printf 'Filename: %s.deb\\nSize: %s\\nSHA256: %s\\n\\n' $sum $(wc -c <"$file") $sum
    mv "$file" $sum.deb
done >Packages
"""


class Laptop:
    """A command runner for the namespaces of the process ``pid``."""

    def __init__(self, pid: int, group: ControlGroup) -> None:
        session = group.directory / "session/cgroup.procs"
        self._enter = [
            *("sh", "-c", 'echo 0 >"$0" && exec "$@"', str(session)),
            *("nsenter", f"--target={pid}", "--mount", "--net", "--cgroup"),
            f"--pid=/proc/{pid}/ns/pid_for_children",
        ]

    def as_root(self, script: str) -> Done:
        argv = [*self._enter, "sh", "-c", script]
        return Process(argv, {**ENVIRONMENT, "HOME": "/run"}, b"").end(SECONDS)

    def type(self, command: str, stdin: bytes = b"") -> Done:
        """Run a command as the user, in the project directory."""
        user = ("setpriv", "--reuid=laptop", "--regid=laptop", "--init-groups")
        argv = [*self._enter, *user, "sh", "-c", f"cd ~/etcdops && {command}"]
        return Process(argv, ENVIRONMENT, stdin).end(SECONDS)


@contextlib.contextmanager
def laptop_with(engine: str) -> Iterator[Laptop]:
    """Provide a laptop with ``engine``, a Debian image and an etcd archive."""
    install(["mmdebstrap", "iproute2", "openssh-client", *PACKAGES[engine]])
    with mirrors():
        base = _debian_image()
        archive = go_modules.obtain_etcd(VERSION, print)
    with _namespaces(archive) as laptop:
        if engine == "docker":
            laptop.as_root(_START_DOCKER).ok()
        name = f"docker.io/library/debian:{debian.FALLBACK_RELEASE}"
        laptop.as_root(f"install -m 644 {base} /run/debian.tar").ok()
        laptop.type(f"{engine} import /run/debian.tar {name}").ok()
        yield laptop


@contextlib.contextmanager
def _namespaces(archive: Path) -> Iterator[Laptop]:
    group = ControlGroup(f"etcdops-laptop-{os.getpid()}")
    group.create()
    python = Path(sys.executable).resolve()
    closed = [path for path in python.parents if not path.stat().st_mode & stat.S_IXOTH]
    argv = [
        *("sh", "-c", 'echo 0 >"$0" && exec "$@"', group.directory / "cgroup.procs"),
        *("unshare", "--mount", "--net", "--cgroup", "--pid", "--fork", "--mount-proc"),
        *("sh", Path(__file__).with_suffix(".sh"), ROOT, archive, *reversed(closed)),
    ]
    try:
        with subprocess.Popen(
            argv, env=ENVIRONMENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        ) as first:
            assert first.stdout.readline() == b"ready\n"
            yield Laptop(first.pid, group)
    finally:
        group.kill()
        group.remove()


def _debian_image() -> Path:
    """Return a tar file that stands in for the registry's Debian image.

    It is equally minimal, so the Containerfile really installs its packages. They come
    from a repository inside the image.
    """
    recipe = (containers.RECIPE / "Containerfile").read_text()
    [packages] = re.findall(r"--no-install-recommends \\\n(.*)\\\n", recipe)
    customize = _KEEP_PACKAGES.format(packages=packages.strip())
    digest = hashlib.sha256(customize.encode()).hexdigest()[:12]

    def build(work: Path) -> Path:
        root = image.bootstrap(debian.FALLBACK_RELEASE, "apt", customize, work)
        for sources in root.glob("etc/apt/sources.list.d/*"):
            sources.unlink()
        repository = "deb [trusted=yes] file:/opt/packages ./\n"
        (root / "etc/apt/sources.list").write_text(repository)
        packed = work / "debian.tar"
        run(["tar", "-cf", packed, "--exclude=./dev/*", "-C", root, "."], seconds=300)
        return packed

    path = image.IMAGES / f"debian-{debian.FALLBACK_RELEASE}-{digest}.tar"
    return create_once(path, image.BUILD_TIMEOUT, "Debian's image", build)
