"""Requirements for exporting metrics, and certificate parsing in metrics.sh.

The script reads the validity dates without openssl.
"""

import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import Refused
from etcdops.pki.ca import CA
from etcdops.pki.read_certificate import inspect
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.steps import Step
from etcdops.tasks.monitoring import export_metrics
from etcdops.tasks.monitoring.export_metrics import install_refusals, parse
from tests.support.builders.cluster_state import config, serving
from tests.support.builders.runs import build_run

pytestmark = pytest.mark.linux

FOLDER = "textfiles\t/srv/metrics"
CASES = {
    "exporter\tprometheus-node\nexists\tyes\n" + FOLDER: "",
    "exists\tyes\n" + FOLDER: "",  # containerized; set in config.yaml
    "exporter\tnode_exporter\n" + FOLDER: "/srv/metrics does not exist",
    "exporter\tnode_exporter\ntextfiles\t": "node-exporter is not running, or has no textfile directory",
    "textfiles\t": "node-exporter is not running, or has no textfile directory",
    "exporter\tnode_exporter\ntextfiles\t/srv/50%n": (
        "node-exporter reads '/srv/50%n', which etcdops cannot use in a systemd unit"
    ),
}


@pytest.mark.parametrize(
    ("report", "reason"),
    CASES.items(),
    ids=[reason or "ready" for reason in CASES.values()],
)
def test_install_requires_a_usable_textfile_directory(report: str, reason: str) -> None:
    facts = serving(
        "etcd01",
        paths=dict.fromkeys(
            (paths.CURRENT, paths.CONF, paths.UNIT, paths.SERVER, paths.PEER)
        ),
    )
    host = parse(Report(report), facts)
    assert [reason.message for reason in install_refusals(config(), host)] == (
        [reason] if reason else []
    )


def test_deploy_is_not_refused_for_files_that_it_will_write(monkeypatch) -> None:
    run = build_run()

    def update(report: str) -> Step:
        hosts = {"etcd01": parse(Report(report), serving("etcd01", paths={}))}
        monkeypatch.setattr(export_metrics, "_read_hosts", lambda run, names: hosts)
        return export_metrics.update(run, ["etcd01"])

    assert paths.METRICS_SERVICE in " ".join(update(f"exists\tyes\n{FOLDER}").lines)
    with pytest.raises(Refused) as caught:
        update(FOLDER)
    assert [reason.kind for reason in caught.value.reasons] == ["no-textfile-folder"]


# The uutils version of `date` rejects the last days of the year 9999.
DATE = """
date() {
    case "$*" in *9999-12-31*) echo 'invalid date' >&2 && return 1 ;; esac
    command date "$@"
}
"""


@pytest.mark.parametrize(
    "days",
    [3, 30_000, 9_999_999],
    ids=["two digits for the year", "four digits", "no expiry"],
)
def test_script_reads_certificate_validity_dates(tmp_path: Path, days: int) -> None:
    ca = CA.create(
        "test",
        "rsa-2048",
        timedelta(days=days),
        datetime(2026, 8, 9, 1, 2, 3, tzinfo=UTC),
    )
    (tmp_path / "ca.pem").write_bytes(
        ca.certificate_pem
        + CA.create(
            "other", "rsa-2048", timedelta(1), datetime.now(UTC)
        ).certificate_pem
    )
    functions = host_scripts.METRICS.text.partition("\ncertificates() {")[0]
    done = subprocess.run(
        ["sh", "-c", f'{functions}{DATE}dates "$1"', "sh", tmp_path / "ca.pem"],
        capture_output=True,
        text=True,
        timeout=60,
    )
    info = inspect(ca.certificate_pem)
    assert done.stdout.split() == [
        str(int(date.timestamp())) for date in (info.not_before, info.not_after)
    ], done
