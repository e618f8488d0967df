"""A new project directory whose host is known only to the user's SSH configuration."""

import subprocess

import pytest

from tests.support.cluster.members import address
from tests.support.hosts import VERSION, Hosts
from tests.support.projects import NewProject


@pytest.mark.slow
def test_alias_is_deployed_as_ssh_logs_in_and_git_stages_no_secret(
    project: NewProject, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> None:
    new = project()
    (new.directory / "config.yaml").unlink()
    home = tmp_path_factory.mktemp("home")
    new.env["HOME"] = str(home)
    known_hosts = home / ".ssh/lab_hosts"
    known_hosts.parent.mkdir()
    (home / ".ssh/config").write_text(
        f"Host db1\n HostName {address('etcd01')}\n StrictHostKeyChecking yes\n"
        f" IdentityFile {hosts.directory}/lab/id_ed25519\n"
        f" UserKnownHostsFile {known_hosts}\n"
    )
    new.inv("init", "db1").ok()
    new.inv("config", "cluster.version", VERSION).ok()
    new.inv("config", "release.archive", str(hosts.archive(VERSION))).ok()
    new.inv("deploy").failed(4, str(known_hosts))
    assert [path.name for path in known_hosts.parent.iterdir()] == ["config"]

    known_hosts.write_bytes((hosts.directory / "lab/known_hosts").read_bytes())
    new.inv("deploy").ok()
    assert f"https://{address('etcd01')}:2380" in new.etcdctl("etcd01", "member list")

    # A clock that has gone back does not prevent a rotation.
    served = hosts.sh("etcd01", "cat /etc/etcd/ssl/server.pem")
    with new.wrong_clock(-120):
        new.inv("rotate-certs").ok()
    assert hosts.sh("etcd01", "cat /etc/etcd/ssl/server.pem") != served

    new.inv("backup", str(new.directory / "copy.snap")).ok()
    new.inv("snapshot.verify", "latest", f"--to={new.directory}/snapshot.db").ok()
    script = "git init -q && git add . && git ls-files"
    staged = subprocess.check_output(
        ["sh", "-c", script], cwd=new.directory, env=new.environment, text=True
    )
    assert staged.split() == [".gitignore", "config.yaml", "inv"]
