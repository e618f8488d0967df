"""What a release has stored: the project's folder here, and the files of each host, as
archives of tar."""

from __future__ import annotations

import json
import lzma
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tests.hosts import NAMES, Hosts, Project

HERE = Path(__file__).resolve().parent
SAMPLES = HERE / "samples"
# What deploy, snapshot.schedule and etcd leave on a host. The programs of etcd are not
# in it, for their size.
ON_HOSTS = (
    "/etc/etcd /etc/systemd/system/etcd* /etc/systemd/system/*.wants/etcd*"
    " /opt/etcd/current /usr/local/bin /usr/local/lib/etcdops /var/lib/etcd"
    " /var/lib/etcdops /var/backups/etcd"
)
# The account and the programs as 353b953 made them: a later release must take what it
# finds. $1 is the version.
RELEASE = r"""
useradd --system --user-group --no-create-home --home-dir /var/lib/etcd --shell /usr/sbin/nologin etcd
install -d -m 755 /opt/etcd "/opt/etcd/$1"
cd "/opt/etcd/$1"
cat >archive
tar -xzf archive --strip-components=1 --no-same-owner --wildcards '*/etcd' '*/etcdctl' '*/etcdutl'
chmod 755 etcd etcdctl etcdutl
sha256sum <archive | cut -d' ' -f1 >archive.sha256
rm archive
"""


def each_sample(kind: str) -> pytest.MarkDecorator:
    """Runs a test with each ``sample`` of this kind."""
    directories = sorted(SAMPLES.glob(f"{kind}-*"))
    assert directories, kind
    commits = [directory.name.partition("-")[2] for directory in directories]
    return pytest.mark.parametrize("sample", directories, ids=commits)


def moments_of(sample: Path) -> dict[str, Any]:
    """By name, each with ``time``, ``cluster_id``, ``revision`` and ``keys``."""
    return dict(json.loads((sample / "moments.json").read_text()))


def keep(hosts: Hosts, project: Project, directory: Path) -> None:
    """Write what is in the project and on its hosts, where etcd must not run, into
    ``directory``."""
    directory.mkdir(exist_ok=True)
    for name in NAMES:
        keep_host(hosts, name, directory)
    keep_project(project, directory)


def keep_host(hosts: Hosts, name: str, directory: Path, paths: str = ON_HOSTS) -> None:
    # the log of etcd is 64 MB, and nearly all of it zeros
    options = "--sparse --hole-detection=raw --absolute-names --ignore-failed-read"
    tar = run(hosts, name, f"tar {options} -cf - {paths}")
    (directory / f"{name}.tar.xz").write_bytes(lzma.compress(tar))


def keep_project(project: Project, directory: Path) -> None:
    own = sorted(
        {path.name for path in project.directory.iterdir()} - beside(project).keys()
    )
    argv = [
        "tar",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "-cf",
        "-",
        "-C",
        project.directory,
        *own,
    ]
    tar = subprocess.run(argv, stdout=subprocess.PIPE, check=True).stdout
    (directory / "project.tar.xz").write_bytes(lzma.compress(tar))


def put_project(stored: Path, directory: Path) -> None:
    """The project's folder as it was, with the modes of its files."""
    tar = lzma.decompress((stored / "project.tar.xz").read_bytes())
    subprocess.run(
        ["tar", "--no-same-owner", "-xpf", "-", "-C", directory], input=tar, check=True
    )


def put_hosts(stored: Path, project: Project) -> None:
    """The files of each host where they were, on bare ones; nothing runs yet."""
    archive = project.hosts.archive(version(project)).read_bytes()

    def put(name: str) -> None:
        run(project.hosts, name, RELEASE, version(project), stdin=archive)
        put_host(stored, project.hosts, name)

    names = [name for name in NAMES if (stored / f"{name}.tar.xz").exists()]
    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(put, names))


def put_host(stored: Path, hosts: Hosts, name: str) -> None:
    tar = lzma.decompress((stored / f"{name}.tar.xz").read_bytes())
    run(hosts, name, "tar --absolute-names -xpf -", stdin=tar)


def furnish(project: Project) -> None:
    """Put beside config.yaml what it names and what each machine has of its own."""
    for name, path in beside(project).items():
        (project.directory / name).symlink_to(path)


def beside(project: Project) -> dict[str, Path]:
    """The key and the host keys of the tests' hosts, and the archive of etcd."""
    archive, lab = (
        project.hosts.archive(version(project)),
        project.hosts.directory / "lab",
    )
    return {
        "id_ed25519": lab / "id_ed25519",
        "known_hosts": lab / "known_hosts",
        archive.name: archive,
    }


def version(project: Project) -> str:
    """The release of etcd that config.yaml names."""
    return re.findall(
        r"^  version: (\S+)$",
        (project.directory / "config.yaml").read_text(),
        re.MULTILINE,
    )[0]


def run(hosts: Hosts, name: str, script: str, *words: str, stdin: bytes = b"") -> bytes:
    """A script on a host as root, which takes and gives bytes."""
    path = "PATH=/usr/sbin:/usr/bin:/sbin:/bin"
    argv = [
        "nsenter",
        "--target",
        str(hosts.pid(name)),
        "--all",
        "env",
        "-i",
        "-C",
        "/",
        path,
        "sh",
        "-euc",
        script,
    ]
    done = subprocess.run(
        [*argv, "sh", *words], input=stdin, capture_output=True, timeout=60
    )
    assert done.returncode == 0, (name, script, done.stderr)
    return done.stdout
