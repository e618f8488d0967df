"""Write test keys to a cluster, and compare its state with an earlier one."""

import base64
import json
from dataclasses import dataclass
from typing import Any

from tests.support.hosts import NAMES, Project

PREFIX = "/kept/"


def fill(project: Project, mark: str, count: int = 30, name: str = NAMES[0]) -> None:
    """Write ``count`` keys in one revision, then three more in one revision each."""
    puts = "".join(f"put {PREFIX}{mark}/{n:03d} {mark}{n}\n" for n in range(count))
    project.etcdctl(name, f"txn >/dev/null <<'END'\n\n{puts}\n\nEND")
    for n in range(3):
        project.etcdctl(name, f"put {PREFIX}{mark}/more{n} {mark}")


def wipe(project: Project, name: str = NAMES[0]) -> None:
    """Delete all keys under /."""
    project.etcdctl(name, "del --prefix / >/dev/null")


def keys(project: Project, name: str = NAMES[0]) -> dict[str, str]:
    """Return all keys and values, using a linearizable read on one member."""
    answer = json.loads(project.etcdctl(name, "get --prefix '' --write-out=json"))
    return {
        _text(entry["key"]): _text(entry.get("value", ""))
        for entry in answer.get("kvs", ())
    }


def _text(value: str) -> str:
    """Decode base64. Other tests may have left keys or values that are not UTF-8."""
    return base64.b64decode(value).decode(errors="surrogateescape")


def status(project: Project, name: str = NAMES[0]) -> dict[str, Any]:
    """Return the `endpoint status` of one member."""
    fields: dict[str, Any] = json.loads(
        project.etcdctl(name, "endpoint status --write-out=json")
    )[0]["Status"]
    return fields


def revision(project: Project, name: str = NAMES[0]) -> int:
    """Return the current revision."""
    return int(status(project, name)["header"]["revision"])


def cluster_id(project: Project, name: str = NAMES[0]) -> int:
    """Return the cluster ID, which changes with each restore."""
    return int(status(project, name)["header"]["cluster_id"])


@dataclass(frozen=True)
class Moment:
    """A cluster's identity and contents at one point in time."""

    cluster: int
    keys: dict[str, str]
    revision: int
    data: dict[str, str]  # inode of each host's data directory

    @classmethod
    def of(cls, project: Project) -> Moment:
        """Capture the current state."""
        names = [member["name"] for member in project.config["members"]]
        return cls(
            cluster_id(project),
            keys(project),
            revision(project),
            project.hosts.each("stat -c %i /var/lib/etcd/default.etcd", names),
        )


def with_ttls(
    project: Project, pairs: list[dict[str, Any]], name: str = NAMES[0]
) -> list[dict[str, Any]]:
    """Replace each key's lease ID, which a restore may change, with its granted TTL."""

    def ttl(lease: int) -> Any:
        query = f"lease timetolive {lease:x} --write-out=json"
        return json.loads(project.etcdctl(name, query))["granted-ttl"]

    return [
        {**pair, "lease": ttl(pair["lease"])} if "lease" in pair else pair
        for pair in pairs
    ]
