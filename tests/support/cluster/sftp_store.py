"""An SFTP store that one of the hosts serves."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.hosts import Hosts

SFTP_FOLDER = "/var/tmp/store"


@pytest.fixture
def sftp_folder(hosts: Hosts) -> Iterator[Path]:
    """Serve SFTP on etcd03, and yield the local path of the store's directory."""
    config = "/etc/ssh/sshd_config"
    internal = "-e '/^Subsystem/d' -e '1i Subsystem sftp internal-sftp'"
    hosts.sh("etcd03", f"sed -i.old {internal} {config}; systemctl restart ssh")
    yield Path(f"/proc/{hosts.pid('etcd03')}/root{SFTP_FOLDER}")
    hosts.sh("etcd03", f"rm -rf {SFTP_FOLDER}; mv {config}.old {config}")
    hosts.sh("etcd03", "systemctl restart ssh")
