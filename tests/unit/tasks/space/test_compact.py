"""How long `inv compact` waits for the members."""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.formats.etcd.etcdctl_output import View
from etcdops.tasks.space import compact
from tests.unit.build import NAMES
from tests.unit.fleet import Answering


def test_compact_does_not_wait_for_unresponsive_members(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    waits: list[float] = []
    monkeypatch.setattr(compact.time, "sleep", waits.append)
    run: Any = SimpleNamespace(
        fleet=Answering({name: View() for name in NAMES}),
        ui=SimpleNamespace(line_after=lambda *_: nullcontext()),
    )
    compact._wait_until_compacted(run, [*NAMES], 600)
    assert len(waits) == 1
