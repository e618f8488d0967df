"""Run the commands of docs/rehearse.md while clients write to production.

The reader's SSH key gives access to the spare host and read access to the store, but no
access to production.
"""

import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pyrage
import pytest

from etcdops.paths import ROOT
from tests.support import tutorial
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess, hinted
from tests.support.cluster.members import address
from tests.support.hosts import Hosts, Project, members
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

PRODUCTION, SPARE, BACKUP_HOST = "etcd01", "etcd04", "etcd05"
STORE = "/srv/prod"
KEYS = "/root/.ssh/authorized_keys"


@dataclass
class Reader:
    """An operator on a new machine, with an SSH key and the age identity."""

    home: Path
    directory: Path

    def types(self, line: str) -> subprocess.CompletedProcess[str]:
        store = f"sftp://root@{address(BACKUP_HOST)}{STORE}"
        line = line.replace("sftp://etcd-backup@backup.example.net/prod", store)
        line = line.replace("10.0.9.11", address(SPARE))
        done = subprocess.run(
            ["bash", "-c", f"exec 2>&1; {line} && pwd >~/.folder"],
            cwd=self.directory,
            env={
                "HOME": str(self.home),
                "LANG": "C.UTF-8",
                "PATH": f"{self.home}:{os.environ['PATH']}",
            },
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=300,
        )
        print(f"$ {line}\n{done.stdout}", flush=True)
        self.directory = Path((self.home / ".folder").read_text().strip())
        return done

    def follows(self, *commands: tutorial.Command) -> None:
        for command in commands:
            done = self.types(command.typed)
            assert done.returncode == 0, command.typed
            assert command.shows(done.stdout), command.typed


def new_home(path: Path) -> Path:
    (path / ".ssh").mkdir(parents=True)
    return path


@pytest.fixture
def further_hosts(hosts: Hosts) -> Iterator[Hosts]:
    with hosts.more(5, kinds=["plain"]):
        yield hosts


@pytest.fixture
def production(project: NewProject, further_hosts: Hosts, tmp_path: Path) -> Project:
    """Deploy a cluster whose config.yaml leaves the SSH key to each operator."""
    hosts = further_hosts
    home = new_home(tmp_path / "owner")
    (home / ".ssh/id_ed25519").symlink_to(hosts.directory / "lab/id_ed25519")
    key = pyrage.x25519.Identity.generate()
    (home / "prod-age.txt").write_text(f"{key}\n")
    (home / "prod-age.txt").chmod(0o600)
    hosts.sh(BACKUP_HOST, f"mkdir -p {STORE}")
    new = project(
        members=members(PRODUCTION),
        cluster={"name": "prod", "settings": {"snapshot-count": 7000}},
        backup={
            "sftp": {"host": address(BACKUP_HOST), "user": "root", "path": STORE},
            "age": {"recipients": [str(key.to_public())], "identity": "~/prod-age.txt"},
            "include_folder": True,
            "continuous": CONTINUOUS,
        },
    )
    del new.config["ssh"]
    new.write()
    new.env["HOME"] = str(home)
    for task in ("deploy", "put /shop/colour blue", "backup"):
        new.inv(*task.split()).ok()
    return new


@pytest.fixture
def reader(production: Project, hosts: Hosts, tmp_path: Path) -> Reader:
    home = new_home(tmp_path / "reader")
    (home / "prod-age.txt").hardlink_to(tmp_path / "owner/prod-age.txt")
    (home / "etcdops").symlink_to(ROOT / "inv")
    key = home / ".ssh/id_ed25519"
    keygen = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key]
    subprocess.run(keygen, check=True, timeout=60)
    public = key.with_suffix(".pub").read_text().strip()
    hosts.sh(SPARE, f"echo '{public}' >>{KEYS}")
    hosts.sh(BACKUP_HOST, f"""echo 'command="internal-sftp -R" {public}' >>{KEYS}""")
    return Reader(home, home)


def test_rehearsal_restores_a_copy_and_leaves_production_unchanged(
    production: Project, reader: Reader, hosts: Hosts
) -> None:
    page = (ROOT / "docs/rehearse.md").read_text()
    mkdir, init, restore, get, *clean_up = tutorial.commands(page)
    store = Path(f"/proc/{hosts.pid(BACKUP_HOST)}/root{STORE}")
    before = hosts.listing([PRODUCTION])
    with Writer(production) as writer, ArchiverProcess(production, store) as archiver:
        then = archiver.catches_up()
        blue = kept.revision(production)
        archiver.catches_up()
        production.inv("put", "/shop/colour", "green").ok()
        acknowledged = {*writer.acknowledged}
        archiver.catches_up()
        timelines = sorted(store.glob("timelines/*"))

        reader.follows(mkdir, init)
        empty = reader.types("./inv restore latest --yes")
        assert hinted(empty.stdout, "restore")[-1] == "--of-cluster=prod"
        reader.follows(restore, get)
        assert acknowledged <= kept.keys(production, SPARE).keys()
        assert 'COUNT="7000"' in hosts.sh(SPARE, "cat /etc/etcd/etcd.conf")
        cas = hosts.each("cat /etc/etcd/ssl/ca.pem", [PRODUCTION, SPARE])
        assert cas[PRODUCTION] != cas[SPARE]

        for point in (f"--at={then:%FT%TZ}", f"--revision={blue}"):
            back = reader.types(f"./inv restore {point} --of-cluster=prod --yes")
            assert reader.types(get.typed).stdout.strip() == "blue"
        # The last restore printed the command that restores the later writes.
        forward = " ".join(hinted(back.stdout, "restore --of-cluster=prod"))
        reader.types(f"./inv {forward} --yes").check_returncode()
        reader.follows(get, *clean_up)

        archiver.catches_up()
        assert not writer.lost()
        assert sorted(store.glob("timelines/*")) == timelines
        assert not [*store.glob("staging*")]
        production.inv("status").ok()
    assert hosts.listing([PRODUCTION]) == before
