"""How long `inv compact` waits for the members."""

from unittest.mock import Mock, call

import pytest

from etcdops.errors import HostsFailed, OpsError, Unreachable, UsageError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.tasks.space import compact
from tests.support.builders.cluster_state import NAMES, status, view
from tests.support.builders.runs import build_run
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import PresetFleet, run_of


def test_compact_does_not_wait_for_unresponsive_members(clock: FakeClock) -> None:
    run = build_run(fleet=PresetFleet({name: View() for name in NAMES}))
    compact._wait_until_compacted(run, [*NAMES], 600)
    assert len(clock.sleeps) == 1


@pytest.mark.parametrize(
    ("keep", "has_history", "dry_run", "probed", "compacted"),
    [
        (0, True, False, [50], [50]),
        (10, True, False, [40], [40]),
        (48, True, False, [2], [2]),
        (49, True, False, [], []),
        (10, False, False, [40], []),
        (10, True, True, [40], []),
    ],
)
def test_compaction_keeps_the_requested_revisions_of_the_newest_voter(
    monkeypatch: pytest.MonkeyPatch,
    keep: int,
    has_history: bool,
    dry_run: bool,
    probed: list[int],
    compacted: list[int],
) -> None:
    revisions = dict(zip(NAMES, [41, 50, 45], strict=True))
    views = {
        n: view(n, status=status(n, revision=revisions[n], db_size=8 << 30))
        for n in NAMES
    }
    run = run_of(PresetFleet(views))
    run.dry_run = dry_run
    scripts, wait, announce = Mock(return_value=has_history), Mock(), Mock()
    monkeypatch.setattr(compact, "_run_unless_compacted", scripts)
    monkeypatch.setattr(compact, "_wait_until_compacted", wait)
    monkeypatch.setattr(run, "announce", announce)
    plan: list[str] = []
    monkeypatch.setattr(run, "record_plan", lambda lines, _: plan.extend(lines))
    compact.compact(run, keep)
    seconds = compact.COMPACT_TIMEOUT + compact.timeout_for_size(8 << 30)
    assert scripts.mock_calls == [
        *(call(run, "etcd02", compact.READ_OLD_REVISION, one) for one in probed),
        *(call(run, "etcd02", compact.COMPACT, one, seconds) for one in compacted),
    ]
    assert wait.mock_calls == [call(run, [*NAMES], seconds) for _ in compacted]
    assert announce.called == bool(probed and has_history)
    assert plan == [
        f"etcd02  etcdctl compact {one}  (current revision: 50)"
        for one in probed
        if has_history
    ]


def test_negative_keep_is_a_usage_error() -> None:
    with pytest.raises(UsageError):
        compact.compact(run_of(PresetFleet({})), -1)


def test_nothing_is_compacted_without_a_quorum() -> None:
    with pytest.raises(OpsError, match="no member can commit"):
        compact.compact(run_of(PresetFleet(dict.fromkeys(NAMES, View()))), 0)


def test_compact_reports_the_hosts_if_none_is_reachable() -> None:
    with pytest.raises(HostsFailed):
        compact.compact(run_of(PresetFleet(dict.fromkeys(NAMES, Unreachable("")))), 0)
