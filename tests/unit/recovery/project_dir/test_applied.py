"""When a member shows that the settings in config.yaml work."""

from types import SimpleNamespace

import pytest

from etcdops.recovery.project_dir import applied
from tests.support.builders.cluster_state import config, serving, silent


@pytest.mark.parametrize(
    ("settings", "facts", "restart_reason", "expected"),
    [
        (config(), serving(), "", True),
        (config(), serving(), "new settings", False),
        (config(), serving(view=silent()), "", False),
        (config("3.7.3"), serving(), "", False),
        (config(), serving(misplaced_data="/srv/etcd"), "", False),
    ],
)
def test_member_must_serve_with_all_of_the_settings(
    monkeypatch, settings, facts, restart_reason, expected
) -> None:
    target = SimpleNamespace(config=settings, facts=facts, reason=restart_reason)
    monkeypatch.setattr(applied.desired, "restart_reason", lambda host: host.reason)
    assert applied._matches(target) is expected
