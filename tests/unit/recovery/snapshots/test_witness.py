"""Which members are hashed to confirm a snapshot, and what their hashes show."""

from dataclasses import replace

import pytest

from etcdops.errors import HostError
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_state.hashkv import hash_of_file
from etcdops.host_results import HostResults
from etcdops.recovery.snapshots import witness
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData
from tests.support.builders.cluster_state import NAMES, status, view
from tests.support.fakes.fleet import FakeFleet, run_of
from tests.support.recordings import snapshots

LEADER, SOURCE, FOLLOWER = NAMES
FILE, OTHER, NONE = "as the file", "different", "no hash"
COMPACTED, EMPTY, FAILS = "as the file, compacted since", "no keys", "query fails"
OLD = {"version": "3.5.13"}


def views_with(**changes):
    """Return healthy views, with these errors or changes to a member's status."""

    def changed(name):
        change = changes.get(name, {})
        if isinstance(change, HostError):
            return change
        return view(name, status=status(name, **change))

    return HostResults({name: changed(name) for name in NAMES})


def manifest(**known):
    return snapshots.manifest(member=SOURCE, member_id="2", cluster_id="c1", **known)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, [FOLLOWER, LEADER]),
        ({FOLLOWER: HostError("no answer")}, [LEADER]),
        ({FOLLOWER: {"revision": 38}}, [LEADER, FOLLOWER]),
        ({FOLLOWER: {"learner": True}}, [LEADER]),
        ({LEADER: {"cluster_id": 7}, FOLLOWER: {"cluster_id": 7}}, []),
    ],
)
def test_witness_is_another_voter_of_the_same_cluster(changes, expected) -> None:
    assert witness.candidates(views_with(**changes), manifest()) == expected


@pytest.mark.parametrize(
    ("hashes", "changes", "good", "bad"),
    [
        ({FOLLOWER: FILE}, {}, (SOURCE, FOLLOWER), ()),
        ({FOLLOWER: OTHER, SOURCE: FILE, LEADER: OTHER}, {}, (LEADER, FOLLOWER), (SOURCE,)),
        ({FOLLOWER: OTHER, SOURCE: FILE, LEADER: FILE}, {}, (LEADER, SOURCE), (FOLLOWER,)),
        ({FOLLOWER: NONE, SOURCE: FILE, LEADER: FILE}, {}, (LEADER, SOURCE), ()),
        ({FOLLOWER: NONE, SOURCE: NONE, LEADER: NONE}, {}, (), ()),
        ({FOLLOWER: FAILS, SOURCE: FILE, LEADER: FILE}, {}, (LEADER, SOURCE), ()),
        ({FOLLOWER: OTHER, SOURCE: FAILS, LEADER: OTHER}, {}, (LEADER, FOLLOWER), ()),
        ({FOLLOWER: COMPACTED}, {}, (SOURCE, FOLLOWER), ()),
        # The file cannot be compared with the hash of a member without keys.
        ({FOLLOWER: EMPTY, LEADER: EMPTY}, {SOURCE: HostError("no answer")}, (LEADER, FOLLOWER), ()),
        # After a rollback, all members have other writes at that revision.
        ({FOLLOWER: OTHER, SOURCE: OTHER}, {}, (SOURCE, FOLLOWER), ()),
        # The file cannot be compared with the hash of an old release.
        ({FOLLOWER: FILE, SOURCE: FILE}, {FOLLOWER: OLD}, (SOURCE, FOLLOWER), ()),
        # A member that has replaced the source knows nothing about the file.
        ({FOLLOWER: OTHER, LEADER: OTHER}, {SOURCE: {"member_id": 9}}, (LEADER, FOLLOWER), (SOURCE,)),
        ({FOLLOWER: OTHER, LEADER: OTHER}, {SOURCE: HostError("no answer")}, (LEADER, FOLLOWER), (SOURCE,)),
    ],
)  # fmt: skip
def test_members_are_hashed_until_the_snapshot_is_settled(
    tmp_path, monkeypatch, hashes, changes, good, bad
) -> None:
    """``hashes`` has the members that must be hashed, in that order."""
    path = snapshots.put(tmp_path / "db", snapshots.content("3.6.16"))
    revision = verify_snapshot(path).revision
    own = hash_of_file(path, revision)
    intact = MemberData(41, 9, own, -1)
    data = {FILE: intact, OTHER: replace(intact, hash=own + 1), NONE: MemberData(41)}
    data[COMPACTED] = MemberData(41, 9, hash_of_file(path, revision, 36), 36)
    data[EMPTY] = replace(data[OTHER], keys=0)
    hashed = []

    def query(host, at, _):
        assert at == revision
        hashed.append(host.name)
        if hashes[host.name] == FAILS:
            raise HostError("connection lost")
        return data[hashes[host.name]]

    monkeypatch.setattr(compare_data, "query_member_data", query)
    by_member = witness.query(
        run_of(FakeFleet()), views_with(**changes), manifest(revision=revision), path
    )
    result = compare_data.compare(by_member, revision)
    assert (hashed, result.good, result.bad) == ([*hashes], good, bad)
