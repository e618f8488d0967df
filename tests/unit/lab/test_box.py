"""Where lab.box refuses to build. tests/vagrant/ builds the box, and boots it."""

from __future__ import annotations

import platform
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import Refused
from etcdops.lab import box

NO_RUN: Any = None


@pytest.mark.parametrize(
    ("processor", "reason"), [("arm64", "for x86_64"), ("x86_64", "no Vagrantfile")]
)
def test_no_box_is_built_that_nobody_can_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, processor: str, reason: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(platform, "machine", lambda: processor)
    with pytest.raises(Refused, match=reason):
        box.box(NO_RUN)
