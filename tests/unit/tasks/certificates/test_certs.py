"""`certs` lists valid certificates by their expiry."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.pki import revocation
from etcdops.pki.ca import CA, LeafRequest
from etcdops.remote.runs.run import Run
from etcdops.tasks.certificates.certs import certs


def test_certificates_are_sorted_and_revoked_ones_only_counted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    config = tmp_path / "config.yaml"
    config.write_text(
        "cluster: {name: a, version: 3.6.14}\n"
        "members: [{name: a, address: 192.0.2.1}]\n"
    )
    pki = tmp_path / "pki"
    pki.mkdir()
    now = datetime.now(UTC)
    ca = CA.create("test", "ecdsa-p256", timedelta(days=99), now)
    for name, days in {"a": 30, "b": 10, "c": 20}.items():
        leaf = ca.issue(LeafRequest("client", name), "ecdsa-p256", timedelta(days), now)
        (pki / f"{name}.pem").write_bytes(leaf.pem)
    revoked = revocation.serials_of((pki / "c.pem").read_bytes())
    monkeypatch.setattr(revocation, "read", lambda directory: frozenset(revoked))
    certs(Run(config))
    out, err = capsys.readouterr()
    assert [word for word in out.split() if word.endswith(".pem")] == ["b.pem", "a.pem"]
    assert "not shown: 1 revoked certificate" in err
