"""Formatting and following of journal lines."""

import subprocess
import time
from pathlib import Path

import pytest

from etcdops.tasks.status.logs import FOLLOW, format_line, line_splitter

pytestmark = pytest.mark.linux

START = "2026-12-22T05:17:38+0000 "


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (
            'etcd[9]: {"level":"warn","ts":"2026-12-22T05:17:38.1Z","caller":"a.go:1",'
            '"msg":"slow fdatasync","took":"1.2s","expected-duration":"1s"}',
            "warn  slow fdatasync  took=1.2s expected-duration=1s",
        ),
        ('etcd[9]: {"level":"info","msg":"ready"}', "info  ready"),
        ("systemd[1]: Started etcd.", "systemd[1]: Started etcd."),
        ("etcd[9]: {cut", "etcd[9]: {cut"),
        ("etcd[9]: [1]", "etcd[9]: [1]"),
        ("etcd[9]: 5", "etcd[9]: 5"),
    ],
)
def test_json_log_line_is_shown_as_plain_text(text: str, shown: str) -> None:
    assert (
        format_line(START + text, "etcd01") == f"2026-12-22T05:17:38Z  etcd01  {shown}"
    )


def test_chunked_output_is_split_into_lines() -> None:
    lines: list[str] = []
    take = line_splitter(lines.append)
    for piece in (b"on", b"e\ntw", b"o\n", b"\nrest"):
        take(piece)
    assert lines == ["one", "two", ""]


def test_journalctl_exits_when_the_connection_closes(tmp_path: Path) -> None:
    program = tmp_path / "journalctl"
    program.write_text('#!/bin/sh\necho "$$"\nexec sleep 60\n')
    program.chmod(0o755)
    with subprocess.Popen(
        ["sh", "-c", FOLLOW.text, "sh", "etcd.service", "--lines=1"],
        env={"PATH": f"{tmp_path}:/usr/bin:/bin"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    ) as shell:
        assert shell.stdin and shell.stdout
        pid = shell.stdout.readline().strip()
        shell.stdin.close()
        shell.wait(timeout=10)
        deadline = time.monotonic() + 5
        while Path(f"/proc/{pid}/cmdline").exists() and time.monotonic() < deadline:
            time.sleep(0.05)
        assert not Path(f"/proc/{pid}/cmdline").exists()
