"""A cluster with the history that years in production leave behind.

A newly deployed cluster has a single WAL file that starts at the first entry, no Raft
snapshot, and its original members and ID. Code that depends on any of this works there
and fails on a real cluster. The ``long_lived`` fixture provides a cluster that has:

- been restored from a backup, and later had a member replaced;
- several WAL files on each member, of which etcd has purged the first;
- several Raft snapshots, and a compacted key history;
- leases with keys, and users with roles. Authentication is off.

Building it takes far longer than a deploy, so each pytest process builds it once per
etcd release, saves it on its hosts, and returns to the saved state for every test.
"""

import contextlib
import http.client
import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from etcdops.formats.etcd.releases import BUMP, can_bump_revision
from tests.chaos.states import State, commit
from tests.support.clients.writer import b64, context, post
from tests.support.cluster import kept
from tests.support.cluster.members import address, members
from tests.support.hosts import NAMES, Hosts, Project

MEMBER_DIR = "/var/lib/etcd/default.etcd/member"
REPLACED = "etcd02"
USERS = ("anna", "berta")  # each has a role of the same name
LEASE_SECONDS = (86_400, 172_800)  # longer than any test run

# etcd's defaults would need 320 MB of writes and 10,000 entries for the same effect.
MAX_WALS = 2
SETTINGS = {"max-wals": MAX_WALS, "snapshot-count": 25}

WAL_FILE_BYTES = 64_000_000  # etcd starts a new file once the current one is this large
# With zeros, the saved WAL files are sparse and take almost no memory.
FILLER = bytes(1_000_000)
PUTS_PER_COMPACTION = 8  # keeps the database near 10 MB
COMPACTIONS_PER_WAL_FILE = WAL_FILE_BYTES // (len(FILLER) * PUTS_PER_COMPACTION)


@dataclass(frozen=True)
class Contents:
    """The keys, leases, users and roles that the cluster received while it aged."""

    keys: list[dict[str, Any]]  # with their revisions, versions and TTLs
    users: dict[str, str]  # as etcdctl describes each user and its role

    @classmethod
    def of(cls, project: Project, name: str) -> Contents:
        """Read the contents from the member on host ``name``."""

        def query(words: str) -> Any:
            return json.loads(project.etcdctl(name, f"{words} --write-out=json"))

        keys = query("get --prefix /history/").get("kvs", [])
        return cls(
            kept.with_ttls(project, keys, name),
            {
                user: project.etcdctl(name, f"user get --detail {user}")
                for user in project.etcdctl(name, "user list").split()
            },
        )


@dataclass(frozen=True)
class History:
    """What happened to the cluster while it aged.

    Attributes:
        first_cluster_id: The cluster's ID before the restore.
        replaced_member_id: The ID that ``REPLACED`` had before its replacement.
        compacted_revision: The revision of the last compaction.
        backup: The newest backup. The WAL still reaches back to it, but has continued
            in a new file since.
    """

    first_cluster_id: int
    replaced_member_id: int
    compacted_revision: int
    backup: Path
    contents: Contents


@dataclass(frozen=True)
class LongLivedCluster:
    """A running cluster on the three hosts, and its history."""

    project: Project
    history: History

    def assert_contents_survived(self, *names: str) -> None:
        """Assert that these members still have the old keys, leases and users."""
        for name in names or NAMES:
            assert Contents.of(self.project, name) == self.history.contents, name

    def assert_is_long_lived(self) -> None:
        """Assert every property that the module's docstring promises."""
        project, history = self.project, self.history
        assert kept.cluster_id(project) != history.first_cluster_id
        if can_bump_revision(project.config["cluster"]["version"]):
            assert kept.revision(project) > BUMP
        assert members(project, NAMES[0])[REPLACED] != history.replaced_member_id
        # etcd keeps the IDs of removed members in its database.
        removed = f"{history.replaced_member_id:x}removed"
        project.hosts.each(f"grep -qa {removed} {MEMBER_DIR}/snap/db")

        for name, sequences in wal_sequences(project.hosts).items():
            assert len(sequences) > 1 and 0 not in sequences, (name, sequences)
        for name, files in project.hosts.each(f"ls {MEMBER_DIR}/snap/*.snap").items():
            assert len(files.split()) > 1, (name, files)
        read = f"get / --rev={history.compacted_revision - 1} 2>&1; true"
        assert "has been compacted" in project.etcdctl(NAMES[0], read)

        ttls = {key["lease"] for key in history.contents.keys if "lease" in key}
        assert ttls == {*LEASE_SECONDS}
        assert tuple(history.contents.users) == USERS
        self.assert_contents_survived(NAMES[0])


LongLived = Callable[..., LongLivedCluster]  # the type of the long_lived fixture


class SavedCluster:
    """A long-lived cluster that is built once, and to which tests can return."""

    def __init__(self, hosts: Hosts, directory: Path, version: str) -> None:
        self._hosts, self._directory, self._version = hosts, directory, version
        project = self._bare_project()
        self._history = _age(project)
        self._state = State.save(project, directory.name, NAMES)

    def is_kept(self) -> bool:
        return self._state.is_kept(self._hosts)

    def start(self) -> LongLivedCluster:
        """Replace whatever is on the hosts with the saved cluster."""
        project = self._bare_project()
        self._state.come_back(project)
        cluster = LongLivedCluster(project, self._history)
        cluster.assert_is_long_lived()
        return cluster

    def _bare_project(self) -> Project:
        # The directory is always the same, because local records name the store's path.
        self._hosts.bare()
        return Project(
            self._hosts,
            self._directory,
            version=self._version,
            cluster={"settings": dict(SETTINGS)},
            backup={"dir": str(self._directory / "backups")},
            ssh={"connect_timeout": 1},
        )


def wal_sequences(hosts: Hosts) -> dict[str, list[int]]:
    """Return the sequence numbers of each member's WAL files, which start at 0."""
    return {
        name: [int(file.partition("-")[0], 16) for file in files.split()]
        for name, files in hosts.each(f"cd {MEMBER_DIR}/wal && echo *.wal").items()
    }


def _age(project: Project) -> History:
    """Deploy a cluster and put it through its history."""
    project.inv("deploy").ok()
    first_cluster_id = kept.cluster_id(project)
    _add_application(project, USERS[0], LEASE_SECONDS[0])
    project.inv("backup").ok()
    project.inv("restore", "latest", "--yes").ok()

    replaced_member_id = members(project, NAMES[0])[REPLACED]
    project.hosts.sh(REPLACED, "systemctl stop etcd; rm -r /var/lib/etcd/default.etcd")
    project.inv("replace-member", REPLACED, "--yes").ok()
    # Each of these directories holds a preallocated WAL file.
    project.hosts.each("rm -rf /var/lib/etcd/aside-*")

    for _ in range(MAX_WALS - 1):
        _fill_wal_file(project)
    backup = project.inv("backup", "--json").ok().json()["name"]
    _add_application(project, USERS[1], LEASE_SECONDS[1])
    compacted_revision = _fill_wal_file(project)
    _write_until_raft_snapshot(project)

    # etcd purges WAL files when it starts, and otherwise only every 30 seconds.
    project.hosts.each("systemctl restart --no-block etcd")
    project.hosts.eventually(
        lambda: all(0 not in each for each in wal_sequences(project.hosts).values())
    )
    commit(project, NAMES)
    return History(
        first_cluster_id,
        replaced_member_id,
        compacted_revision,
        project.directory / f"backups/{backup}.db",
        Contents.of(project, NAMES[0]),
    )


def _add_application(project: Project, user: str, lease_seconds: int) -> None:
    """Add a user and a role, with an updated key, a deleted key and a leased key."""
    prefix = f"/history/{user}/"
    lease = project.etcdctl(NAMES[0], f"lease grant {lease_seconds}").split()[1]
    for words in (
        f"user add {user}:a-password",
        f"role add {user}",
        f"role grant-permission {user} --prefix readwrite {prefix}",
        f"user grant-role {user} {user}",
        f"put {prefix}updated 1",
        f"put {prefix}updated 2",
        f"put {prefix}deleted 1",
        f"del {prefix}deleted",
        f"put {prefix}leased 1 --lease={lease}",
    ):
        project.etcdctl(NAMES[0], words)


def _fill_wal_file(project: Project) -> int:
    """Write one WAL file's worth of data, and return the last compacted revision."""
    key = {"key": b64(b"/filler")}
    put = {**key, "value": b64(FILLER)}
    with _connect(project) as connection:
        for _ in range(COMPACTIONS_PER_WAL_FILE):
            for _ in range(PUTS_PER_COMPACTION):
                post(connection, "/v3/kv/put", put)
            revision = post(connection, "/v3/kv/deleterange", key)["header"]["revision"]
            compaction = {"revision": revision, "physical": True}
            post(connection, "/v3/kv/compaction", compaction)
    return int(revision)


def _write_until_raft_snapshot(project: Project) -> None:
    """Cause a Raft snapshot, without which etcd cannot purge the earlier WAL files."""
    with _connect(project) as connection:
        for number in range(SETTINGS["snapshot-count"] + 1):
            key = f"/history/small/{number:02d}".encode()
            post(connection, "/v3/kv/put", {"key": b64(key), "value": b64(b"x")})


def _connect(project: Project) -> contextlib.closing[http.client.HTTPSConnection]:
    tls = context(project.directory / "pki")
    return contextlib.closing(
        http.client.HTTPSConnection(address(NAMES[0]), 2379, timeout=60, context=tls)
    )
