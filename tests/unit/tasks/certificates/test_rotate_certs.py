"""The plan of rotate-certs."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.config.settings import PkiSection
from etcdops.remote.cluster import tls_checks
from etcdops.remote.runs.run import Run
from etcdops.tasks.certificates import rotate_certs
from etcdops.tasks.deploy import phases
from tests.support.builders.cluster_state import config, serving, three
from tests.support.builders.keystore import make_ca, make_leaves
from tests.support.fakes.fleet import PresetFleet


def test_a_dry_run_names_every_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    facts, yesterday = three(serving), datetime.now(UTC) - timedelta(days=1)
    run = Run(Path("config.yaml"), dry_run=True)
    run.config = config().model_copy(update={"pki": PkiSection(dir=str(tmp_path))})
    run._fleet = PresetFleet(facts)
    make_ca(run.keystore, yesterday)
    make_leaves(run.keystore, run.config.members, yesterday)
    monkeypatch.setattr(phases, "inspect_and_check", lambda run: facts)
    monkeypatch.setattr(
        "etcdops.tasks.deploy.plan.require_matching_pki_dir",
        lambda wanted, restarts, sends_certificates: None,
    )
    monkeypatch.setattr(tls_checks, "hosts_without_forwarding", lambda run: [])
    rotate_certs.rotate_certs(run)
    renewed = [
        line
        for line in capsys.readouterr().out.splitlines()
        if line.startswith("here  renew ")
    ]
    assert len(renewed) == 10  # three for each member, and the operator's
