"""Which pending changes result only from a newer etcdops."""

from __future__ import annotations

from dataclasses import replace

import pytest

from etcdops import paths
from etcdops.remote.hosts import tool_update
from etcdops.remote.hosts.facts import PathFact
from etcdops.remote.hosts.resources import Change, DaemonReload, File, diff
from tests.support.builders.cluster_state import ACTIVE, serving

OLD_UNIT = "[Service]\nType=notify\n"
NEW_UNIT = f"{OLD_UNIT}ExecStartPost={paths.DELETE_PREVIOUS_SETTINGS}\n".encode()
UNIT = File(paths.UNIT, NEW_UNIT)
SCRIPT = File(paths.TIMES, b"new")
UNEDITED = PathFact("file", 0o644, "root:root", "old", is_ours=True)


@pytest.mark.parametrize(
    ("files", "on_host", "expected"),
    [
        ([UNIT, SCRIPT, File(paths.BACKUP, b"new")], UNEDITED, True),
        ([], UNEDITED, False),
        ([SCRIPT], UNEDITED, False),
        ([UNIT, File(paths.CONF, b"")], UNEDITED, False),
        ([File(paths.UNIT, NEW_UNIT + b"Nice=1")], UNEDITED, False),
        ([UNIT], replace(UNEDITED, is_ours=False), False),
        ([UNIT], replace(UNEDITED, mode=0o666), False),
    ],
)
def test_update_explains_only_its_own_changes(files, on_host, expected):
    found = {file.path: on_host for file in files}
    facts = serving("etcd01", unit_text=OLD_UNIT, paths=found)
    assert tool_update.explains(diff(files, facts), facts) is expected


@pytest.mark.parametrize("was_due", [False, True])
def test_update_does_not_explain_a_reload_that_was_already_due(was_due):
    unit = replace(ACTIVE, needs_reload=was_due)
    facts = serving(unit=unit, unit_text=OLD_UNIT, paths={paths.UNIT: UNEDITED})
    changes = [Change(UNIT, ""), Change(DaemonReload(), "")]
    assert tool_update.explains(changes, facts) is not was_due
