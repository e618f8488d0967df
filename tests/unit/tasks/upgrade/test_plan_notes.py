"""The notes that the upgrade plan shows for each step."""

from __future__ import annotations

from etcdops.formats.etcd.known_bugs import STOPS_AFTER_PROMOTION
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.tasks.upgrade import plan_notes
from tests.support.builders.cluster_state import config


def test_only_the_step_to_an_affected_release_names_a_bug_and_its_fix():
    path = [VersionStep("3.6.2", "3.6.3"), VersionStep("3.6.3", "3.6.4")]
    first, second = plan_notes.documents(config("3.6.2"), path)
    assert f"3.6.3 {STOPS_AFTER_PROMOTION}; this is fixed in 3.6.4" in first["notes"]
    assert not any(STOPS_AFTER_PROMOTION in note for note in second["notes"])
