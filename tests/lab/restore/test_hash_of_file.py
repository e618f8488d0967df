"""Our HashKV of a database file is the one that etcd computes."""

import json
import random
from pathlib import Path

import pytest

from etcdops.formats.etcd_state.hashkv import hash_of_file
from tests.support.cluster.releases import unpack
from tests.support.hosts import OLD, VERSION
from tests.support.local_etcd.plain_etcd import Member


@pytest.mark.parametrize(
    "version", [pytest.param(OLD, marks=pytest.mark.slow), VERSION]
)
def test_hash_matches_at_every_revision(
    tmp_path: Path, version: str, seed: int
) -> None:
    choices = random.Random(seed)
    member = Member(unpack(version, tmp_path), tmp_path / "member").start().ready()

    def write(times: int) -> int:
        for _ in range(times):
            key = f"key{choices.randrange(6)}"
            member.ctl(
                *choices.choice([("put", key, "a"), ("put", key, "b"), ("del", key)])
            )
        reply = member.ctl("put", "last", "c", "--write-out=json")
        return json.loads(reply)["header"]["revision"]

    try:
        member.ctl("put", "unchanged", "value")
        compacted = 1
        for _ in range(3):
            revision = write(10)
            member.ctl("snapshot", "save", str(tmp_path / "copy"))
            for at in range(compacted + 1, revision + 1):
                reply = member.ctl(
                    "endpoint", "hashkv", f"--rev={at}", "--write-out=json"
                )
                expected = json.loads(reply)[0]["HashKV"]["hash"]
                assert hash_of_file(tmp_path / "copy", at) == expected, at
            compacted = revision - choices.randrange(3)
            member.ctl("compact", "--physical", str(compacted))
            # The copy predates this compaction.
            reply = member.ctl("endpoint", "hashkv", "--write-out=json")
            expected = json.loads(reply)[0]["HashKV"]["hash"]
            assert hash_of_file(tmp_path / "copy", revision, compacted) == expected
    finally:
        member.stop()
