"""Make a member skip writes, as etcd 3.5.0 to 3.5.2 can after a crash."""

import json
import re
from collections.abc import Callable

from etcdops.paths import DATA_DIR
from tests.support.hosts import Hosts
from tests.support.scenarios.guide import root

SKIPPED = ["/skipped/1", "/skipped/2", "/skipped/3"]


def skip_writes(hosts: Hosts, name: str, etcdctl: Callable[[str], str]) -> None:
    """Write ``SKIPPED`` to all members but ``name``, through another's ``etcdctl``."""
    hosts.sh(name, "systemctl stop etcd")
    for key in SKIPPED:
        etcdctl(f"put {key} 1")
    (status,) = json.loads(etcdctl("endpoint status --write-out=json"))
    record = b"consistent_index" + status["Status"]["raftIndex"].to_bytes(8)
    database = root(hosts, name) / DATA_DIR.lstrip("/") / "member/snap/db"
    content = database.read_bytes()
    database.write_bytes(
        re.sub(rb"(?s)consistent_index.{8}", lambda _: record, content)
    )
    hosts.sh(name, "systemctl start etcd")
