"""Parsing of host reports and metrics for `doctor`, and its JSON fields."""

from pathlib import Path
from typing import Any

import pytest

from etcdops import paths
from etcdops.errors import OpsError, Unhealthy
from etcdops.formats.etcd.known_bugs import ACCEPTS_REVOKED, known_bugs
from etcdops.pki.keystore import Keystore
from etcdops.remote.cluster.handshake import HandshakeResult
from etcdops.remote.hosts.script_report import Report
from etcdops.tasks.doctor import check_hosts, doctor, etcd_metrics, inspection
from etcdops.tasks.doctor.etcd_metrics import MIN_SAMPLES
from etcdops.tasks.doctor.inspection import (
    WRITE_SECONDS,
    Connection,
    HostInspection,
    parse,
)
from etcdops.tasks.doctor.rules.rule import Finding
from etcdops.tasks.repair.plan import RepairPlan
from etcdops.tasks.status.slow_requests import SLOW_REQUESTS
from tests.support.builders.cluster_state import NAMES, config, examined, fresh, serving
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import PresetFleet
from tests.support.releases import UNSUPPORTED
from tests.unit.tasks.doctor.samples import FIGURES, GOOD

JSON = Path(__file__).resolve().parents[4] / "docs" / "json.md"


def answer(*rows: str) -> HostInspection:
    """Parse rows of space-separated fields; '_' stands for a space within a field."""
    return parse(
        Report("\n".join(row.replace(" ", "\t").replace("_", " ") for row in rows)),
        fresh("etcd01"),
    )


def test_host_report_is_parsed() -> None:
    host = answer(
        "hostname etcd01",
        "account etcd:x:9:9::/:/bin/sh",
        "restarts 3",
        "filesystem xfs",
    )
    assert (host.hostname, host.restarts, host.filesystem) == ("etcd01", 3, "xfs")
    assert host.account.startswith("etcd:x:9")
    assert WRITE_SECONDS.parse(Report("sync\t0.002\nsync\t4.2e-05\n")) == [
        0.002,
        0.000042,
    ]


def test_empty_report_fields_are_accepted() -> None:
    host = answer("hostname h", "account ", "restarts ", "filesystem ")
    assert host == HostInspection(**vars(fresh("etcd01")), hostname="h")


@pytest.mark.parametrize(
    ("code", "said", "reach"),
    [
        (0, "", Connection("open")),
        (
            1,
            "bash:_connect:_Connection_refused",
            Connection("refused", "Connection refused"),
        ),
        (
            1,
            "h:_line_1:_/dev/tcp/192.0.2.1/2380:_Connection_refused",
            Connection("refused", "Connection refused"),
        ),
        (124, "", Connection("blocked", "no response within 2 s")),
        (
            1,
            "bash:_connect:_No_route_to_host",
            Connection("blocked", "No route to host"),
        ),
        (
            1,
            "bash:_connect:_Network_is_unreachable",
            Connection("blocked", "Network is unreachable"),
        ),
        (
            1,
            "h:_/dev/tcp/a/1:_No_such_file_or_directory",
            Connection("unseen", "No such file or directory"),
        ),
        # A failed name lookup is not caused by a firewall.
        (
            1,
            "bash:_line_1:_etcd02.example:_Name_or_service_not_known",
            Connection("unseen", "Name or service not known"),
        ),
    ],
)
def test_connection_attempt_is_classified(
    code: int, said: str, reach: Connection
) -> None:
    assert answer(f"reach etcd02 2380 {code} {said}").connections == {
        ("etcd02", 2380): reach
    }


@pytest.mark.parametrize(
    ("exchange", "reach"),
    [
        ("2500", Connection("open", seconds=0.0025)),
        ("2500_lost", Connection("lossy", seconds=0.0025)),
        ("0", Connection("open")),  # bash 4 has no precise clock
        ("", Connection("open")),  # no response from etcd, or no bash
    ],
)
def test_large_packet_exchange_is_parsed(exchange: str, reach: Connection) -> None:
    tried = answer("reach etcd02 2380 0 ", f"exchange etcd02 2380 {exchange}")
    assert tried.connections == {("etcd02", 2380): reach}


TEXT = """\
# HELP etcd_disk_wal_fsync_duration_seconds The latency distributions of fsync called by WAL.
# TYPE etcd_disk_wal_fsync_duration_seconds histogram
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.001"} 90
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.002"} 190
etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} 200
etcd_disk_wal_fsync_duration_seconds_sum 0.3
etcd_disk_wal_fsync_duration_seconds_count 200
etcd_network_peer_round_trip_time_seconds_bucket{To="a",le="0.0001"} 60
etcd_network_peer_round_trip_time_seconds_bucket{To="a",le="+Inf"} 60
etcd_network_peer_round_trip_time_seconds_bucket{To="b",le="0.0001"} 40
etcd_network_peer_round_trip_time_seconds_bucket{To="b",le="+Inf"} 60
etcd_server_leader_changes_seen_total 3
process_open_fds 25
process_max_fds 65536
process_start_time_seconds 1.7953e+09
"""


def test_metrics_are_parsed() -> None:
    metrics = etcd_metrics.parse_metrics(TEXT, 1_795_300_060.0)
    # The round trips to both peers add up to enough samples.
    assert metrics.p99 == {"wal fsync": 0.002, "round trip to its peers": 0.0001}
    assert (metrics.leader_changes, metrics.uptime) == (3, 60)
    assert (metrics.open_files, metrics.max_files) == (25, 65536)
    assert etcd_metrics.parse_metrics("", 0) == etcd_metrics.Metrics()
    assert (
        etcd_metrics.parse_metrics("<html>\nnot metrics {at} all\n", 0)
        == etcd_metrics.Metrics()
    )


@pytest.mark.parametrize(
    ("buckets", "value"),
    [
        (((1.0, 50), (2.0, 100), (float("inf"), 100)), 1.98),
        (((1.0, 100), (2.0, 100), (float("inf"), 100)), 0.99),
        (((1.0, 50), (float("inf"), 100)), 1.0),  # the last bucket has no bound
        (((1.0, MIN_SAMPLES - 1), (float("inf"), MIN_SAMPLES - 1)), None),
        ((), None),
    ],
)
def test_p99_is_interpolated_from_histogram_buckets(
    buckets: Any, value: float | None
) -> None:
    expected = value if value is None else pytest.approx(value)
    assert etcd_metrics.percentile_99(buckets) == expected


@pytest.mark.parametrize(
    ("version", "fixed"),
    [
        ("3.4.21", ["3.4.22", "3.4.38", "3.4.44"]),
        ("3.4.42", ["3.4.43", "3.4.44"]),
        ("3.4.43", ["3.4.44"]),
        ("3.4.45", []),
        ("3.5.1", ["3.5.20", "3.5.23", "3.5.33", "3.5.35", "3.5.35", "3.5.36"]),
        (
            "3.5.5",
            ["3.5.6", "3.5.20", "3.5.23", "3.5.33", "3.5.35", "3.5.35", "3.5.36"],
        ),
        ("3.5.28", ["3.5.29", "3.5.33", "3.5.35", "3.5.35", "3.5.36"]),
        ("3.5.33", ["3.5.35", "3.5.35", "3.5.36"]),
        ("3.5.35", ["3.5.36"]),
        ("3.6.3", ["3.6.4", "3.6.5", "3.6.14", "3.6.15", "3.6.16"]),
        ("3.6.14", ["3.6.15", "3.6.16"]),
        ("3.6.15", ["3.6.16"]),
        ("3.6.16", []),
        ("3.7.0", ["3.7.1", "3.7.2", "3.7.3", "3.7.3"]),
        ("3.7.1", ["3.7.2", "3.7.3", "3.7.3"]),
        ("3.7.2", ["3.7.3", "3.7.3"]),
        ("3.7.3", []),
        (UNSUPPORTED, []),
        (f"{UNSUPPORTED}-alpha.0", []),
    ],
)
def test_known_bugs_name_the_release_with_the_fix(
    version: str, fixed: list[str]
) -> None:
    assert [flaw.fixed_in for flaw in known_bugs(version)] == fixed


@pytest.mark.parametrize(
    ("version", "accepts"), [("3.5.31", True), ("3.5.32", False), ("3.6.13", False)]
)
def test_setting_specific_bug_applies_only_with_that_setting(
    version: str, accepts: bool
) -> None:
    bugs = {bug.what for bug in known_bugs(version, {"listen-client-http-urls": ""})}
    assert (ACCEPTS_REVOKED in bugs) is accepts
    assert ACCEPTS_REVOKED not in {bug.what for bug in known_bugs(version)}


def documented(section: str) -> str:
    return JSON.read_text().partition(f"## `{section}`\n")[2].partition("\n## ")[0]


@pytest.mark.parametrize(
    "step", [doctor.doctor, check_hosts.check], ids=["doctor", "check"]
)
def test_every_json_field_is_documented(
    step: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    facts = serving("etcd01")
    connections = {("etcd02", 2380): Connection("open")}
    exams = {
        "etcd01": examined(
            facts,
            connections=connections,
            write_seconds=(0.1,),
            metrics=FIGURES,
            served={paths.SERVER: HandshakeResult(GOOD["etcd01"])},
        ),
        "etcd02": examined(fresh("etcd02")),
        "etcd03": OpsError("away"),
    }
    unasked = SLOW_REQUESTS if step is check_hosts.check else WRITE_SECONDS
    for name in ("etcd01", "etcd02"):
        del exams[name].view.probed[unasked]
    seen: list[Any] = []
    run = build_run(
        config=config(tls=False),
        keystore=Keystore(Path("/nonexistent"), config().pki),
        fleet=PresetFleet(exams),
        emit=lambda value, show: seen.append(value),
    )
    monkeypatch.setattr(doctor, "_repair_plan", lambda run, cluster: RepairPlan())
    monkeypatch.setattr(inspection, "with_newest_backup", lambda run, cluster: cluster)
    monkeypatch.setattr(inspection, "with_applications", lambda run, cluster: cluster)
    monkeypatch.setattr(inspection, "with_release_errors", lambda run, cluster: cluster)
    with pytest.raises(OpsError):
        step(run)
    (document,) = seen
    names = {*document} | {
        key
        for part in ("checks", "findings", "members")
        for row in document[part]
        for key in row
    }
    text = documented("doctor") + documented("check")
    assert "served_days_left_2379" in names or step is check_hosts.check
    assert [name for name in sorted(names) if f"`{name}`" not in text] == []


def test_summary_counts_each_failed_check_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A single row reports that nothing is deployed on three hosts."""
    fleet = PresetFleet({name: examined(fresh(name)) for name in NAMES})
    run = build_run(
        config=config(tls=False), fleet=fleet, emit=lambda value, show: None
    )
    monkeypatch.setattr(doctor, "_repair_plan", lambda run, cluster: RepairPlan())
    monkeypatch.setattr(inspection, "with_newest_backup", lambda run, cluster: cluster)
    with pytest.raises(
        Unhealthy, match=r"^1 check needs attention: service$"
    ) as raised:
        doctor.doctor(run)
    assert raised.value.label == "error"

    warns = {"disk": lambda cluster: iter([Finding("warning", "slow")])}
    monkeypatch.setattr(doctor, "DOCTOR_RULES", warns)
    with pytest.raises(Unhealthy, match=r"^1 check needs attention: disk$") as raised:
        doctor.doctor(run)
    assert (raised.value.label, raised.value.exit_code) == ("warning", 5)
