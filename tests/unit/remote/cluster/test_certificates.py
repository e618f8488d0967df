"""Tests for how a task reports the certificates that it generates."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdops.pki.keystore import MISSING, FileAction
from etcdops.remote.cluster import certificates
from etcdops.remote.runs.run import Run


def test_the_certificates_of_a_new_cluster_are_counted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = Run(tmp_path / "config.yaml")
    items = [FileAction(f"{number}.pem", "make", MISSING) for number in range(12)]
    certificates.show_progress(run, items)
    assert capsys.readouterr().err == "    12 certificates\n"
    run.ui.details = True
    certificates.show_progress(run, items)
    assert len(capsys.readouterr().err.splitlines()) == 12
