"""Damage one value in a running member's database, as a failing disk would."""

from tests.support.cluster.crashes import member_dir
from tests.support.hosts import Hosts
from tests.support.local_etcd import dead_folder

RIGHT, WRONG = "balance-1000", "balance-9000"


def change_byte(hosts: Hosts, name: str, old: str = RIGHT, new: str = WRONG) -> None:
    """Change the value in place, so that a running etcd serves the wrong one."""
    database = member_dir(hosts, name) / "snap/db"
    # Otherwise, etcd could reuse a free page between the search and the write.
    pid = int(hosts.sh(name, "systemctl show etcd -P MainPID"))
    hosts.sh(name, f"kill -STOP {pid}")
    content = database.read_bytes()
    offset = -1
    while (offset := content.find(old.encode(), offset + 1)) >= 0:
        dead_folder.overwrite(database, offset, new.encode())
    hosts.sh(name, f"kill -CONT {pid}")
