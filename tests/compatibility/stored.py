"""Save and restore tar archives of a release's project directory and host files."""

import json
import lzma
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tests.support.hosts import NAMES, Hosts, Project

HERE = Path(__file__).resolve().parent
SAMPLES = HERE / "samples"
# The files that deploy, snapshot.schedule and etcd create on a host. The etcd binaries
# are omitted because of their size.
ON_HOSTS = (
    "/etc/etcd /etc/systemd/system/etcd* /etc/systemd/system/*.wants/etcd*"
    " /opt/etcd/current /usr/local/bin /usr/local/lib/etcdops /var/lib/etcd"
    " /var/lib/etcdops /var/backups/etcd"
)
# Create the account and binaries as commit 353b953 did, since later releases must
# accept them. $1 is the version.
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
    """Parametrize a test with each ``sample`` of this kind."""
    directories = sorted(SAMPLES.glob(f"{kind}-*"))
    assert directories, kind
    commits = [directory.name.partition("-")[2] for directory in directories]
    return pytest.mark.parametrize("sample", directories, ids=commits)


def moments_of(sample: Path) -> dict[str, Any]:
    """Return moments by name, each with time, cluster_id, revision and keys."""
    return dict(json.loads((sample / "moments.json").read_text()))


def keep(hosts: Hosts, project: Project, directory: Path) -> None:
    """Archive the project and its hosts in ``directory``. etcd must be stopped."""
    directory.mkdir(exist_ok=True)
    for name in NAMES:
        keep_host(hosts, name, directory)
    keep_project(project, directory)


def keep_host(hosts: Hosts, name: str, directory: Path, paths: str = ON_HOSTS) -> None:
    # A WAL file is 64 MB, almost all of it zeros.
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
    """Extract the stored project directory, preserving file modes."""
    tar = lzma.decompress((stored / "project.tar.xz").read_bytes())
    subprocess.run(
        ["tar", "--no-same-owner", "-xpf", "-", "-C", directory], input=tar, check=True
    )


def put_cluster(stored: Path, project: Project) -> None:
    """Install a release's project directory and hosts, without starting anything."""
    put_project(stored, project.directory)
    furnish(project)
    put_hosts(stored, project)


def put_hosts(stored: Path, project: Project) -> None:
    """Extract each host's files onto a bare host, without starting anything."""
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
    """Link the machine-specific files that config.yaml refers to into the project."""
    for name, path in beside(project).items():
        (project.directory / name).symlink_to(path)


def beside(project: Project) -> dict[str, Path]:
    """Return the paths of the SSH key, known_hosts and the etcd release archive."""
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
    """Return the etcd version in config.yaml."""
    return re.findall(
        r"^  version: (\S+)$",
        (project.directory / "config.yaml").read_text(),
        re.MULTILINE,
    )[0]


def run(hosts: Hosts, name: str, script: str, *words: str, stdin: bytes = b"") -> bytes:
    """Run a script as root on a host, with binary input and output."""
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


def start_cluster(release: Path, project: Project) -> None:
    """Put a release's stored cluster on bare hosts, and start it as a boot would."""
    put_cluster(release, project)
    timers = "$(cd /etc/systemd/system/timers.target.wants && echo etcdops-*)"
    project.hosts.each(f"systemctl daemon-reload && systemctl start {timers}")
    project.inv("start").ok()
