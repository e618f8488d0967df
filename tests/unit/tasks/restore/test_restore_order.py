"""The order of a restore's steps, where it decides who can reach the new cluster."""

from __future__ import annotations

from unittest.mock import MagicMock

import pytest

from etcdops.remote.runs.steps import Step
from etcdops.tasks.restore import restore


def test_revocations_and_firewall_rules_precede_the_new_cluster(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise, it would accept revoked certificates or start with closed ports."""
    done: list[str] = []

    def step(name: str) -> Step:
        return Step([name], lambda: done.append(name))

    backups, cutover, stale = MagicMock(), MagicMock(), MagicMock()
    backups.run.dry_run = False
    cutover.reasons_against.return_value = []
    stale.with_backup.return_value.revocation.return_value = step("revoke")
    firewall = MagicMock(add=step("add rules"), remove=step("remove old rules"))
    restoration = MagicMock(steps=lambda: [step("swap the data")])
    for name in ("restore_preflight", "show_summary", "check_take_over", "patroni"):
        monkeypatch.setattr(restore, name, MagicMock())
    monkeypatch.setattr(restore.ports, "for_restore", lambda *_: firewall)
    monkeypatch.setattr(restore, "Restoration", lambda *_: restoration)
    monkeypatch.setattr(restore.post_restore, "steps", lambda *_: [])

    restore._replace_data(backups, cutover, stale, "", is_member_source=False)
    assert sorted(done[:2]) == ["add rules", "revoke"]
    assert done[2:] == ["swap the data", "remove old rules"]
