"""Output of `status`: the headline, member rows, certificates and backups."""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.formats.etcd import quota_and_defrag
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.pki import ca_rollover
from etcdops.pki.read_certificate import CertInfo
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.runs.time_args import show
from etcdops.tasks.monitoring import expiry
from etcdops.tasks.status import collect, status, verdict
from tests.support.builders.cluster_state import NAMES, config, silent, view
from tests.support.builders.probes import answer_lines, asked
from tests.support.builders.wal_archives import HOUR, base, health
from tests.support.fakes.fleet import EtcdctlFleet, ended, run_of
from tests.support.fakes.hosts import FakeHosts
from tests.support.recordings import snapshots

NOW = datetime.now(UTC)


@pytest.mark.parametrize(
    ("kind", "days", "is_outage"),
    [
        ("member", 1, False),
        ("member", -1, True),
        ("ca", 1, False),
        ("ca", -1, True),
        ("application", -1, False),
    ],
)
def test_only_an_expired_certificate_of_the_members_is_an_error(
    kind: expiry.Kind, days: int, is_outage: bool
) -> None:
    info = CertInfo("name", 1, NOW, NOW + timedelta(days=days), ())
    due = expiry.Certificate(kind, "a.pem", info, "renew it")
    situation: Any = SimpleNamespace(now=NOW, expiring=[due])
    assert [*verdict._expiring(situation, is_outage=is_outage)] == [due.reason(NOW)]
    assert not [*verdict._expiring(situation, is_outage=not is_outage)]


def test_unreadable_pki_directory_is_not_an_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def denied(directory: Path) -> str:
        raise PermissionError(13, "Permission denied", str(directory))

    monkeypatch.setattr(ca_rollover, "current_stage", denied)
    assert collect._ca_rotation(run_of(EtcdctlFleet(ended("")))) is None


@pytest.mark.parametrize(
    ("quota", "size", "shown"),
    [
        (2 << 30, 20480, "20 KiB (0 %)"),
        (2 << 30, 2040 << 20, "2.0 GiB (100 %)"),
        (0, 20480, "20 KiB"),
    ],
)
def test_database_size_is_shown_with_its_share_of_the_quota(
    quota: int, size: int, shown: str
) -> None:
    row = {
        "member": "etcd01",
        "role": "leader",
        "healthy": True,
        "errors": [],
        "db_size": size,
        "db_in_use": size,
    }
    assert status._status_cells(row, HostResults({}), quota)[4] == shown


@pytest.mark.parametrize(
    ("value", "quota"), [(None, 2 << 30), (8589934592, 8 << 30), (-1, 0), ("much", 0)]
)
def test_quota_is_read_from_the_settings(value: object, quota: int) -> None:
    assert (
        quota_and_defrag.quota_in_config(
            {} if value is None else {"quota-backend-bytes": value}
        )
        == quota
    )


def test_damaged_certificate_is_reported_in_the_members_row() -> None:
    report = answer_lines(listens="ETCD_LISTEN_CLIENT_URLS=https://192.0.2.11:2379")
    report += "line\tin_use\tserver:/server.pem\t-----BEGIN CERTIFICATE-----\n"
    cut = asked(view("etcd01"), *collect.PROBES, report=report)
    views = HostResults({"etcd01": cut})
    row = verdict._status_row(config().member("etcd01"), views, 0, NOW)
    assert row["errors"] == ["its certificate is damaged; `inv distribute`"]
    assert "certificate_days_left" not in row
    (reason,) = verdict.damaged_certificates(views, [row])
    assert reason.host == "etcd01"
    readable = row | {"certificate_days_left": 30}
    assert not list(verdict.damaged_certificates(views, [readable]))


def test_unreachable_host_has_a_row() -> None:
    views = HostResults({"etcd01": AWAY})
    row = verdict._status_row(config().member("etcd01"), views, 0, NOW)
    assert (row["role"], row["healthy"]) == ("unreachable", False)


AWAY = HostError("cannot be reached: no answer")
NO_QUORUM = View(healthy=False, error="context deadline exceeded")


@pytest.mark.parametrize(
    ("answers", "age", "line"),
    [
        (
            [view(name) for name in NAMES],
            timedelta(hours=2),
            "prod is healthy: 3 of 3 members, etcd 3.7.4, last backup 2 h ago",
        ),
        (
            [view("etcd01"), view("etcd02"), AWAY],
            None,
            (
                "prod is serving but unhealthy: 2 of 3 members, etcd 3.7.4, no backup"
                " yet"
            ),
        ),
        (
            [NO_QUORUM] * 3,
            None,
            "prod is down and cannot accept writes: 0 of 3 members, no backup yet",
        ),
        (
            [View(healthy=False, error="Active Alarm(s): NOSPACE")] * 3,
            timedelta(hours=2),
            "prod rejects all writes because its quota is full: 0 of 3 members, last"
            " backup 2 h ago",
        ),
        ([AWAY] * 3, None, "prod is not responding: 0 of 3 members, no backup yet"),
        (
            [silent(is_new=True), silent(), silent()],
            None,
            "prod is down and cannot accept writes: 0 of 3 members, no backup yet",
        ),
        (
            [silent(is_new=True)] * 3,
            None,
            "prod is not deployed on these hosts: 0 of 3 members, no backup yet",
        ),
    ],
)
def test_headline_summarizes_the_cluster_state(
    answers: Sequence[View | OpsError], age: timedelta | None, line: str
) -> None:
    healthy = sum(
        isinstance(answer, View) and bool(answer.healthy) for answer in answers
    )
    rows = [{"healthy": True, "version": "3.7.4"}] * healthy
    rows += [{"healthy": False}] * (3 - healthy)
    document = {"cluster": "prod", "healthy": healthy == 3, "members": rows}
    views = HostResults(dict(zip(NAMES, answers, strict=True)))
    store = health([], [base(5, age / HOUR)] if age else [])
    assert status.headline(document, views, status._last_backup(store, None)) == line


def test_last_backup_ignores_a_replaced_timeline() -> None:
    store = health([], [base(5, 1)])
    store.catalog.history.chosen = ["c2"]
    assert status._last_backup(store, None) == "no backup yet"


def test_host_that_fails_the_first_query_stays_unreachable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        collect.preflight.member_list,
        "hosts_in_old_cluster",
        lambda facts: ["etcd02", "etcd03"],
    )
    silent_host = HostError("no route to host")
    views = HostResults(
        {"etcd01": view("etcd01"), "etcd02": view("etcd01"), "etcd03": silent_host}
    )
    marked = collect._with_older_clusters(views, {})
    assert [marked[name].error for name in marked] == ["", collect.IN_OLD_CLUSTER]
    assert marked.errors == {"etcd03": silent_host}


def test_new_project_directory_finds_the_last_backup_in_the_store(
    tmp_path: Path, fake_hosts: FakeHosts, capsys: pytest.CaptureFixture[str]
) -> None:
    data = snapshots.content("3.6.16")
    backup = snapshots.manifest(data, taken=datetime.now(UTC) - timedelta(hours=5))
    source = snapshots.put(tmp_path / "source", data)
    LocalStore(tmp_path / "backups").add(source, backup, lambda *bar: None)
    with pytest.raises(OpsError) as raised:  # nothing is deployed
        status.status(fake_hosts.run(snapshots.config(tmp_path)))
    shown = capsys.readouterr().out
    assert "last backup 5 h ago" in shown
    (heading, steps), _ = raised.value.procedures.items()
    assert f"writes after {show(backup.taken)} are lost" in heading
    assert steps == ["`inv restore latest`"]
    assert "would be lost" not in shown
    assert "init --from" not in shown  # the store is local


@pytest.mark.parametrize(("version", "is_named"), [("3.7.9", False), ("3.99.0", True)])
def test_backup_from_an_unknown_minor_suggests_an_update(
    tmp_path: Path, fake_hosts: FakeHosts, version: str, is_named: bool
) -> None:
    data = snapshots.content("3.6.16")
    backup = snapshots.manifest(data, etcd_version=version)
    source = snapshots.put(tmp_path / "source", data)
    LocalStore(tmp_path / "backups").add(source, backup, lambda *bar: None)
    situation = collect.collect_situation(fake_hosts.run(snapshots.config(tmp_path)))
    hints = [reason.hint for reason in verdict.evaluate(situation).backup_reasons]
    assert hints == ["update etcdops"] * is_named
