"""The notes that the upgrade plan shows for each step."""

from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.tasks.upgrade import plan_notes
from tests.support.builders.cluster_state import config


def test_known_problems_take_one_note_of_the_step_to_an_affected_release():
    path = [VersionStep("3.6.2", "3.6.3"), VersionStep("3.6.3", "3.6.16")]
    first, second = plan_notes.documents(config("3.6.2"), path)
    assert [note for note in first["notes"] if note not in second["notes"]][:-1] == [
        "3.6.3 has known problems, which 3.6.16 fixes; see docs/etcd.md#known-problems"
    ]
    assert not any("known problems" in note for note in second["notes"])
