"""config answers a guess with commands that work."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest


@pytest.mark.parametrize(
    ("guess", "value", "meant"),
    [
        ("backup.retention", "7", "backup.keep.last"),
        ("notify.webhook", "https://h.example/a?b=1&c=2", "notify.url"),
    ],
)
def test_the_first_command(inv, config: Path, guess, value, meant) -> None:
    before = config.read_text()
    done = inv("config", guess, value, config=config)
    assert (done.returncode, config.read_text()) == (2, before)
    _, *words = shlex.split(done.stderr.splitlines()[1], comments=True)
    assert inv(*words, config=config).returncode == 0
    assert inv("config", meant, config=config).stdout == f"{value}\n"
