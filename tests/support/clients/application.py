"""An application that uses the files written by client.add."""

from tests.support.hosts import Hosts, Project

FILES = ("ca.pem", "client.pem", "client-key.pem")
DENIED = "permission denied"


def shop(project: Project, hosts: Hosts, command: str, host: str = "etcd02") -> str:
    """Run etcdctl with the application's etcd.env; return the last line of output."""
    directory = project.directory / "pki/clients/shop"
    for name in (*FILES, "etcd.env"):
        hosts.put(host, f"/etc/shop/{name}", (directory / name).read_text(), 0o600)
    return hosts.sh(
        host,
        f"set -a; . /etc/shop/etcd.env; /usr/local/bin/etcdctl {command} 2>&1 | tail"
        " -n 1",
    )
