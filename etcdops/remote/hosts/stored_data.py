"""Read the disks of members that cannot report their member list and size."""

import struct
from base64 import b64decode
from collections.abc import Mapping
from dataclasses import replace

from etcdops import host_scripts
from etcdops.errors import DamagedData
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files.remote_database import RemoteDatabase
from etcdops.formats.etcd_files.stored_data import StoredData
from etcdops.formats.etcd_files.verify import members_in
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Fleet, Host
from etcdops.tolerated import tolerate

TIMEOUT = 20  # seconds; a repair can be planned without this


def read_unless_serving(
    fleet: Fleet, views: Mapping[str, View]
) -> Mapping[str, StoredData]:
    """Return the data of each member that is not serving, if its disk can be read."""
    names = [
        name
        for name, view in views.items()
        if view.service and not (view.has_quorum or view.waits_for_disk)
    ]
    return fleet.try_all(read_stored_data, names) if names else {}


def read_stored_data(host: Host) -> StoredData:
    def query(block: int, directory: str = "") -> Report:
        arguments = str(block), directory
        result = host.run(host_scripts.STORED_DATA, *arguments, timeout=TIMEOUT)
        return Report(result.stdout)

    first = query(0, host.member.data_path)
    leftovers = sum(int(size) << 10 for (size,) in first.of_kind("leftover"))
    stored = StoredData(int(first["free"]) + leftovers, int(first["files"] or 0) << 10)
    database = RemoteDatabase(
        f"{host.name}:db",
        int(first["size"] or 0),
        lambda block: b64decode((query(block) if block else first)["block"]),
    )
    with tolerate(DamagedData, struct.error):  # the latter if a block cannot be read
        index = dict(database.bucket(b"meta")).get(b"consistent_index", b"")
        return replace(
            stored,
            database_size=database.meta.size,
            last_entry=int.from_bytes(index),
            members=members_in(database),
        )
    return stored
