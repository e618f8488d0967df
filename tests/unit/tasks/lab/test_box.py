"""Refusals of lab.box. tests/vagrant/ builds and boots the box."""

import platform
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import Refused
from etcdops.tasks.lab import box

NO_RUN: Any = None


@pytest.mark.parametrize(
    ("processor", "file", "reason"),
    [
        ("arm64", "Vagrantfile", "requires x86_64"),
        ("x86_64", "README.md", "no Vagrantfile"),
        ("x86_64", "Vagrantfile", "only Debian and Ubuntu"),
    ],
)
def test_box_is_refused_if_a_requirement_is_missing(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    processor: str,
    file: str,
    reason: str,
) -> None:
    (tmp_path / file).touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(platform, "machine", lambda: processor)
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: {"ID": "fedora"})
    with pytest.raises(Refused, match=reason):
        box.box(NO_RUN)
