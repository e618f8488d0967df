"""gen-server-cert, if the user has brought a CA."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.cluster import certificates
from etcdops.errors import UsageError
from etcdops.pki.keystore import MISSING, FileAction, Keystore
from etcdops.runs.run import Run
from etcdops.ssh import Clock
from tests.unit.build import config
from tests.unit.keystore import make_ca


@pytest.mark.parametrize("has_key", [True, False])
def test_requests_are_refused_before_anything_is_made(
    tmp_path: Path, has_key: bool
) -> None:
    settings = config()
    store = Keystore(tmp_path, settings.pki)
    make_ca(store, datetime.now(UTC))
    for name in (
        "peer-ca.pem",
        "peer-ca-key.pem",
        *(() if has_key else ("ca-key.pem",)),
    ):
        (tmp_path / name).unlink()
    said: list[str] = []
    run: Any = SimpleNamespace(
        config=settings,
        now=Clock().now,
        keystore=store,
        dry_run=False,
        ui=SimpleNamespace(result=said.append),
    )
    if has_key:
        with pytest.raises(UsageError, match="the key of the CA is here"):
            certificates.gen_server_cert(run, only_requests=True)
    else:
        certificates.gen_server_cert(run, only_requests=True)
        assert (tmp_path / "members/etcd01/server.csr").exists()
        assert not (tmp_path / "members/etcd01/peer.csr").exists()
    assert (tmp_path / "peer-ca.pem").exists() != has_key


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
