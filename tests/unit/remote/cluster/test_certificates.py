"""Tests for how a task reports the certificates that it generates."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from etcdops.pki.keystore import MISSING, FileAction
from etcdops.remote.cluster import certificates
from etcdops.remote.runs.run import Run
from tests.support.builders.keystore import make_ca, make_leaves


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


@pytest.mark.parametrize(("days", "is_suggested"), [(3650, False), (200, True)])
def test_rotate_ca_is_suggested_only_if_the_ca_expires_within_a_year(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], days: int, is_suggested: bool
) -> None:
    run = Run(tmp_path / "config.yaml")
    run.path.write_text(
        "cluster: {name: prod, version: 3.6.16}\n"
        "members: [{name: etcd01, address: 192.0.2.1}]\n"
        f"pki: {{ca_lifetime: {days}d, leaf_lifetime: {days}d}}\n"
    )
    now = datetime.now(UTC)
    make_ca(run.keystore, now, is_new=True)
    make_leaves(run.keystore, run.config.members, now)
    certificates.show_expiry(run)
    output = capsys.readouterr().err
    assert "the certificates expire on" in output
    assert ("inv rotate-ca" in output) is is_suggested
