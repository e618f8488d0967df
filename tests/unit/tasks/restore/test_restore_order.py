"""The order of a restore's steps, where it decides who can reach the new cluster."""

from functools import partial
from unittest.mock import MagicMock

import pytest

from etcdops.errors import HostsFailed, Unreachable
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.remote.runs.steps import Step, run_steps
from etcdops.tasks.restore import restore
from etcdops.tasks.restore.verdict import Overrides
from tests.support.builders.runs import build_run


def test_revocations_and_firewall_rules_precede_the_new_cluster(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise, it would accept revoked certificates or start with closed ports."""
    done: list[str] = []

    def step(name: str) -> Step:
        return Step([name], lambda: done.append(name))

    run = build_run(yes=True)
    request = MagicMock()
    request.inspect_store.return_value.with_backup().revocation = lambda: step("revoke")
    request.backups.run = run
    request.old.unfinished = ""
    firewall = MagicMock(add=step("add rules"), remove=step("remove old rules"))
    for name in (
        "inspect_cluster",
        "open_backups",
        "restore_preflight",
        "show_summary",
        "patroni",
    ):
        monkeypatch.setattr(restore, name, MagicMock())
    monkeypatch.setattr(restore.interrupted, "complete_swap", lambda *_: False)
    monkeypatch.setattr(restore, "RestoreRequest", lambda *_: request)
    monkeypatch.setattr(restore.ports, "for_restore", lambda *_: firewall)
    monkeypatch.setattr(restore.Restoration, "confirm", lambda _: None)
    monkeypatch.setattr(restore.Restoration, "replace_data", lambda _: step("swap"))
    monkeypatch.setattr(
        restore.post_restore, "steps", lambda *_: [step("applications")]
    )
    monkeypatch.setattr(restore, "can_wait", lambda old: False)

    restore.restore(run, Latest(), Overrides())
    assert sorted(done[:2]) == ["add rules", "revoke"]
    assert done[2:] == ["swap", "applications", "remove old rules"]


def test_host_lost_after_the_swap_does_not_prevent_the_new_backup(monkeypatch) -> None:
    done = []
    later = [Step([], partial(done.append, name)) for name in ("cutover", "backup")]
    monkeypatch.setattr(restore.post_restore, "steps", lambda *_: later)
    monkeypatch.setattr(restore, "can_wait", lambda old: True)
    run = build_run()
    restoration = restore.Restoration(MagicMock(run=run), *[MagicMock()] * 6)
    lost = HostsFailed([Unreachable("no route", host="etcd03")])
    restoration.store_old_data = MagicMock(side_effect=lost)
    run_steps(restoration.follow_up())
    assert done == ["cutover", "backup"]
    assert run.left_to_do == [restore.NOT_FINISHED]
