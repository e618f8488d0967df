"""What a client certificate from the project directory is allowed to do."""

from tests.support.cluster.members import address
from tests.support.hosts import Project

HOST = "etcd01"
FILES = ("ca.pem", "client.pem", "client-key.pem")


def etcdctl_as(project: Project, name: str, command: str) -> str:
    """Run etcdctl with the certificate of ``name``; return its last line of output."""
    directory = project.directory / "pki/clients" / name
    script = f"mkdir -p /root/{name}; cd /root/{name}\n"
    for file in FILES:
        script += f"cat >{file} <<'END'\n{(directory / file).read_text()}END\n"
    options = "--cacert=ca.pem --cert=client.pem --key=client-key.pem"
    etcdctl = (
        f"/usr/local/bin/etcdctl {options} --endpoints=https://{address(HOST)}:2379"
    )
    return project.hosts.sh(HOST, f"{script}{etcdctl} {command} 2>&1 | tail -n 1")


def may(project: Project, name: str, command: str) -> bool:
    """Return whether etcd executes the command, or False if it denies access."""
    output = etcdctl_as(project, name, command)
    denials = ("permission denied", "user name not found", "user name is empty")
    if any(denial in output for denial in denials):
        return False
    assert "Error" not in output, output
    return True
