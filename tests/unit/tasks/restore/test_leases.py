"""When a restore or recovery asks for a restart of the applications that hold locks."""

from __future__ import annotations

import gzip
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from etcdops.errors import DiskFull
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.host_results import HostResults
from etcdops.paths import ROOT
from etcdops.recovery.snapshots import create
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import interrupted, leases, post_restore, recover, restore
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.support.builders.cluster_state import NAMES, config, fresh, serving
from tests.support.recordings import snapshots

NO_LEASES = snapshots.content("3.6.16")
LEASES = gzip.decompress((ROOT / "tests/golden/kubernetes.db.gz").read_bytes())
RESTART = [leases.RESTART_LOCK_HOLDERS]
RESTART_OTHERS = [f"{leases.RESTART_LOCK_HOLDERS}, except Patroni"]


def cluster(host: Callable[[str], Any] = serving, **view: Any) -> OldCluster:
    facts = HostResults({name: host(name) for name in NAMES})
    return OldCluster(
        facts.map(lambda fact: replace(fact, view=replace(fact.view, **view)))
    )


def restart_hints(run: Run) -> list[str]:
    return [item.hint for item in run.left_to_do if item.message == leases.SHARED_LOCKS]


@pytest.fixture
def run(tmp_path: Path) -> Run:
    run = Run(tmp_path / "config.yaml", MagicMock())
    run.config = config()
    return run


@pytest.fixture
def hints_after_restore(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Callable[..., list[str]]:
    def restore_data(
        restored: bytes = NO_LEASES,
        replaced: bytes | Exception = NO_LEASES,
        old: OldCluster | None = None,
        *,
        is_copy: bool = False,
        has_patroni: bool = False,
    ) -> list[str]:
        def take_final_snapshot(run: Run, views: object, path: Path) -> None:
            if isinstance(replaced, Exception):
                raise replaced
            path.write_bytes(replaced)

        old = old or cluster()
        monkeypatch.setattr(create, "snapshot_best_effort", take_final_snapshot)
        monkeypatch.setattr(restore.old_cluster, "read", lambda run: old)
        for name in ("DataSwap", "swap_data", "patroni", "replace"):
            monkeypatch.setattr(restore, name, MagicMock())
        cutover = MagicMock(is_copy=is_copy, postgres=[Mock()] * has_patroni)
        cutover.refreshed.return_value = cutover
        cutover.snapshot.path = snapshots.put(tmp_path / "restored.db", restored)
        backups = Mock(run=run, work=tmp_path)
        restore.Restoration(backups, old, cutover, Mock(), Mock())._swap_data()
        return restart_hints(run)

    return restore_data


INTERRUPTED = cluster(restore=RestoreState(swapped=("ID",)))
RESTORES: dict[str, tuple[dict[str, Any], list[str]]] = {
    "no leases": ({}, []),
    "restored leases": ({"restored": LEASES}, RESTART),
    "replaced leases": ({"replaced": LEASES}, RESTART),
    "Patroni": ({"restored": LEASES, "has_patroni": True}, RESTART_OTHERS),
    "no final snapshot": ({"replaced": DiskFull("no space")}, RESTART),
    "unreadable final snapshot": ({"replaced": b"damaged"}, RESTART),
    "no quorum": ({"old": cluster(healthy=False)}, RESTART),
    "no member responds": ({"old": cluster(status=None)}, RESTART),
    "an interrupted restore has served": ({"old": INTERRUPTED}, RESTART),
    "the old hosts are lost": ({"old": cluster(fresh)}, RESTART),
    "a new copy": ({"restored": LEASES, "old": cluster(fresh), "is_copy": True}, []),
    "a copy in use": ({"replaced": LEASES, "is_copy": True}, RESTART),
}


@pytest.mark.parametrize("case", RESTORES)
def test_restore_asks_for_a_restart_unless_leases_are_ruled_out(
    hints_after_restore: Callable[..., list[str]], case: str
) -> None:
    arguments, hints = RESTORES[case]
    assert hints_after_restore(**arguments) == hints


@pytest.mark.parametrize(
    ("data", "warnings", "hints"),
    [(NO_LEASES, (), []), (LEASES, (), RESTART), (NO_LEASES, ("lost",), RESTART)],
    ids=["no leases", "leases", "later writes may be lost"],
)
def test_recover_asks_for_a_restart_unless_leases_are_ruled_out(
    run: Run,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    data: bytes,
    warnings: tuple[str, ...],
    hints: list[str],
) -> None:
    monkeypatch.setattr(recover.Recovery, "_start_new_cluster", Mock())
    recovery = recover.Recovery(run, run, cluster(), Mock())
    snapshot = Mock(path=snapshots.put(tmp_path / "saved.db", data))
    recovery.cutover = Mock(snapshot=snapshot, postgres=[])
    recovery._use(Mock(warnings=warnings), [])
    recovery._replace_or_restart([])
    assert restart_hints(run) == hints


@pytest.mark.parametrize(("blocked_by", "hints"), [("ID", []), ("", RESTART_OTHERS)])
def test_undo_asks_for_a_restart_only_if_the_restored_data_has_served(
    run: Run, monkeypatch: pytest.MonkeyPatch, blocked_by: str, hints: list[str]
) -> None:
    monkeypatch.setattr(interrupted, "_undo", lambda *_: (list(NAMES), None))
    state = RestoreState(swapped=("ID",), blocked_by=blocked_by)
    interrupted._undo_and_report(run, cluster(restore=state))
    assert restart_hints(run) == hints


def test_completing_an_interrupted_restore_asks_for_a_restart_once(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(post_restore, "steps", lambda *_, **__: [])
    monkeypatch.setattr(post_restore, "ports", Mock())
    for _ in range(2):
        post_restore.finish_interrupted(Mock(run=run), {})
    assert restart_hints(run) == RESTART_OTHERS
