"""When each upkeep job is due, and that it is not due again right after it ran."""

from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any, get_args
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.errors import NeedsAttention, OpsError, Reason, Unhealthy
from etcdops.host_results import HostResults
from etcdops.pki.ca import CA
from etcdops.pki.keystore import FileAction
from etcdops.pki.read_certificate import inspect
from etcdops.recovery.plan.catalog import Listing
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.repository.last_seen import FellBehind
from etcdops.recovery.repository.repository import Repository
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.certificates.rotate_ca import CaRotation
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rejections import REJECTIONS, Rejection
from etcdops.tasks.monitoring import expiry
from etcdops.tasks.space.space import STILL_FULL, StillFull
from etcdops.tasks.upkeep import due_jobs
from etcdops.tasks.upkeep.due_jobs import (
    JOBS,
    ROUTINE,
    UpkeepState,
    drill_due,
    expired_data_names,
)
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    examined,
    serving,
    status,
    view,
)
from tests.support.fakes.fleet import FakeFleet, run_of
from tests.support.recordings.snapshots import NOW, manifest
from tests.unit.tasks.upkeep.quiet_cluster import HOUR, MIB, at, look

RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
KEEP_TWO: dict[str, Any] = {"backup": {"keep": {"last": 2}}}


def sized(size: int, used: int) -> dict[str, Any]:
    """Return databases of the given sizes in MiB, with the default 2048 MiB quota."""
    of = {
        name: view(name, status=status(name, db_size=size * MIB, db_in_use=used * MIB))
        for name in NAMES
    }
    return {
        "hosts": HostResults(
            {name: examined(serving(name, view=of[name])) for name in NAMES}
        )
    }


EXAMPLES: dict[str, tuple[UpkeepState, dict[str, str]]] = {
    "nothing": (look(), {}),
    "a certificate expires": (
        look(
            cluster={
                "pki_items": [
                    FileAction(
                        "client.pem",
                        "renew",
                        "only valid until 2026-12-01, days left: 9",
                    )
                ]
            }
        ),
        {"certificates": "client.pem: only valid until 2026-12-01, days left: 9"},
    ),
    "a member is new in config.yaml": (
        look(
            cluster={
                "pki_items": [
                    FileAction("members/etcd04/peer.pem", "make", "there is none yet")
                ]
            }
        ),
        {},
    ),
    "the CAs are being replaced": (
        look(cluster={"ca_rotation": CaRotation("trust", {})}),
        {},
    ),
    "half empty": (
        look(cluster=sized(300, 140)),
        {"defrag": "etcd01: 300.0 MiB, 160.0 MiB of it unused, and 2 more"},
    ),
    "little to free": (look(cluster=sized(100, 10)), {}),
    "free pages fill the quota": (
        look(cluster=sized(1700, 1400)),
        {"defrag": "etcd01: 1.7 GiB, 300.0 MiB of it unused, and 2 more"},
    ),
    "data fills the quota": (
        look(cluster=sized(1800, 1740)),
        {"space": "etcd01 uses 85 % of its quota, and 2 more"},
    ),
    "data still fills the quota": (
        look(cluster=sized(1800, 1740), done={"space": NOW - HOUR, "drill": NOW}),
        {},
    ),
    "no backup": (look(backups=[]), {"backup": "there is no backup yet"}),
    "an old backup": (
        look(backups=[at(22)]),
        {"backup": "the newest backup is 22 h old"},
    ),
    "a backup that can wait for the next run": (look(backups=[at(20)]), {}),
    "a backup on a host": (
        look(
            backups=[at(1), at(30)],
            stored=[at(30).name],
            on_hosts={"etcd02": [at(1)]},
        ),
        {"collect": f"1 backup on the hosts, the newest {at(1).name}"},
    ),
    "backups on hosts, of which the store would keep one": (
        look(
            KEEP_TWO,
            backups=[at(1), at(2), at(3)],
            stored=[at(1).name],
            on_hosts={"etcd02": [at(2)], "etcd03": [at(3)]},
        ),
        {"collect": f"1 backup on the hosts, the newest {at(2).name}"},
    ),
    "too many backups": (
        look(KEEP_TWO, backups=[at(1), at(2), at(3)]),
        {"prune": at(3).name},
    ),
    "no drill for long": (
        look(done={"drill": NOW - 31 * 24 * HOUR}),
        {"drill": "the last test restore was 31 d ago"},
    ),
    "no drill without the secret key": (
        look({"backup": {"age": {"recipients": [RECIPIENT]}}}, done={}),
        {"drill-key": "upkeep has not run a test restore on this machine yet"},
    ),
    "old data without a retention period": (
        look(old_data={"x": NOW - 999 * 24 * HOUR}),
        {},
    ),
    "old data": (
        look(
            {"upkeep": {"delete_old_data": "30d"}},
            old_data={"x": NOW - 31 * 24 * HOUR, "y": NOW - HOUR},
        ),
        {"old-data": "x"},
    ),
}


@pytest.mark.parametrize(("state", "expected"), EXAMPLES.values(), ids=EXAMPLES)
def test_only_the_expected_jobs_are_due(
    state: UpkeepState, expected: dict[str, str]
) -> None:
    assert {
        job.name: why for job in JOBS if (why := job.due(state)) not in ("", ROUTINE)
    } == expected


def test_unreadable_store_is_reported_by_only_one_job() -> None:
    state, errors = (
        look(backups=[], stored=(), store_error=OpsError("no such bucket")),
        [],
    )
    for job in JOBS:
        try:
            assert not job.due(state)
        except OpsError as error:
            errors.append((job.name, str(error)))
    assert errors == [("backup", "no such bucket")]


def test_missing_secret_key_asks_for_a_manual_test_restore() -> None:
    state = look({"backup": {"age": {"recipients": [RECIPIENT]}}}, done={})
    (job,) = [job for job in JOBS if job.due(state) not in ("", ROUTINE)]
    with pytest.raises(NeedsAttention) as warning:
        job.do(None, state)
    assert "inv snapshot.verify latest --drill" in warning.value.hint


def test_backups_from_the_same_second_are_collected_only_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    twins = [
        manifest(cluster="etcd-cluster", cluster_id="c1", sha256=digit * 64)
        for digit in "ab"
    ]
    store = Listing(backups=twins[:1])
    hosts = HostResults({"etcd01": examined(serving("etcd01"))})
    state = Inspection(config(), hosts, NOW)
    monkeypatch.setattr(due_jobs.inspection, "collect", lambda *_: state)
    monkeypatch.setattr(Repository, "_read_listing", lambda _: store)
    monkeypatch.setattr(
        due_jobs,
        "manifests_by_host",
        lambda run: {"etcd01": twins[:1], "etcd02": twins[1:]},
    )
    seen = due_jobs.read_state(Repository(run_of(FakeFleet())))  # type: ignore[arg-type]
    assert (len(seen.backups), due_jobs.collect_due(seen)) == (1, "")


def test_expiry_that_upkeep_cannot_fix_is_reported() -> None:
    year = timedelta(days=365)
    old = CA.create(
        "old", "ecdsa-p256", year, NOW - 0.95 * year
    ).certificate_pem.decode()
    new = CA.create("new", "ecdsa-p256", year, NOW).certificate_pem.decode()
    for certificate, authority, path in (
        (new, old, paths.CLIENT_CA),
        (old, new, paths.SERVER),
    ):
        host = examined(
            serving(
                "etcd01",
                ca_files={paths.CLIENT_CA: authority},
                certificates={paths.SERVER: certificate},
            )
        )
        known = {"hosts": HostResults({"etcd01": host})}
        reminded = look(cluster=known, done={"expiring": NOW - HOUR})
        with pytest.raises(Unhealthy, match=f"etcd01: {path} expires on 2026-12-"):
            due_jobs.expiring_due(reminded)
        renewed = [FileAction("members/etcd01/server.pem", "renew", "days left: 18")]
        assert (
            due_jobs.expiring_due(look(cluster={**known, "pki_items": renewed})) == ""
        )


@pytest.mark.parametrize("kind", get_args(expiry.Kind))
@pytest.mark.parametrize("days_left", [600, 91, 89, 3])
def test_only_the_last_90_days_fail_a_job(kind: expiry.Kind, days_left: int) -> None:
    lifetime = timedelta(days=7300)
    issued = NOW - lifetime + timedelta(days=days_left)
    info = inspect(CA.create("a", "ecdsa-p256", lifetime, issued).certificate_pem)
    state = replace(look(), certificates=[expiry.Certificate(kind, "a.pem", info, "")])
    is_due = days_left < 90
    assert bool(state.expiring(kind)) == (is_due or kind in {"ca", "extra ca"})
    with pytest.raises(Unhealthy, match="expires on") if is_due else nullcontext():
        for job in due_jobs.CLUSTER_JOBS:
            job.due(state)


def full(
    size: int, used: int, tried: timedelta, left: str, *, quota: int = 2048
) -> UpkeepState:
    """Return a state with a NOSPACE alarm and a database of the given sizes in MiB.

    The last attempt to free space was ``tried`` ago and failed with the error ``left``.
    """
    alarm = status(
        "etcd01",
        db_size=size * MIB,
        db_in_use=used * MIB,
        errors=("alarm NOSPACE on etcd01",),
    )
    running = {"ETCD_QUOTA_BACKEND_BYTES": str(quota * MIB)}
    hosts = HostResults(
        {
            "etcd01": examined(
                serving("etcd01", view=view("etcd01", status=alarm), running=running)
            )
        }
    )
    last = UpkeepRecord(
        began=NOW, ended=NOW, exit_code=5, failed={"space": f"error: {left}"}
    )
    return look(
        cluster={"hosts": hosts, "last_upkeep": last},
        done={"space": NOW - tried, "drill": NOW},
    )


# Records from 0.3.0 and earlier have only this text.
KEYS_FILL_IT = "there is still not enough space, so the NOSPACE alarm remains"


def test_space_is_not_retried_while_the_keys_fill_the_quota() -> None:
    with pytest.raises(StillFull) as caught:
        due_jobs.space_due(full(2047, 2040, HOUR, KEYS_FILL_IT))
    assert str(caught.value).startswith(f"{STILL_FULL}: etcd01 ")
    assert "`inv snapshot.sizes latest`" in caught.value.hint


@pytest.mark.parametrize(
    "state",
    [
        full(2047, 2040, 25 * HOUR, KEYS_FILL_IT),
        full(2047, 1700, HOUR, KEYS_FILL_IT),  # keys have since been deleted
        full(2047, 2040, HOUR, KEYS_FILL_IT, quota=4096),
        full(2047, 2040, HOUR, "etcd02: no answer within 10 s"),
    ],
    ids=["a day later", "some are deleted", "the quota is larger", "another error"],
)
def test_space_is_retried_if_it_may_help(state: UpkeepState) -> None:
    assert due_jobs.space_due(state) == "active alarm: NOSPACE"


def test_backup_that_has_lost_writes_is_collected(tmp_path, monkeypatch):
    """Otherwise, the host would delete it after a few more backups."""
    monkeypatch.setattr(FellBehind, "path", lambda *_: tmp_path / "behind.json")
    good = manifest(taken=NOW - 3 * HOUR, revision=200, cluster_id="c1")
    later = manifest(taken=NOW - HOUR, revision=400, cluster_id="c1")
    state = look(
        backups=[later, good], stored=[later.name], on_hosts={"etcd02": [good]}
    )
    assert due_jobs.backups_to_collect(state) == []
    lost = HighWaterMark(
        0xC1, 200, "a backup", behind_since=NOW - 2 * HOUR, fell_to=100
    )
    FellBehind(furthest=lost).write(state.config)
    assert due_jobs.backups_to_collect(state) == [("etcd02", good)]


def test_future_timestamp_does_not_postpone_a_job() -> None:
    state = look(done={"drill": NOW + timedelta(days=365)})
    assert not state.was_done("drill", within=HOUR)
    assert drill_due(state, "drill") == "the last test restore is dated in the future"


def test_clock_jump_does_not_delete_recent_old_data() -> None:
    now = datetime.now(UTC)
    state = look(
        {"upkeep": {"delete_old_data": "7d"}},
        {"now": now + timedelta(days=365)},
        old_data={"recent": now - HOUR, "old": now - timedelta(days=8)},
    )
    assert expired_data_names(state) == ["old"]


def test_upkeep_failure_is_not_reported_twice() -> None:
    failed = {
        "scrub": "error: a.db is damaged; delete it; then inv upkeep",
        "follower": (
            "error: backup --follow is not archiving: the newest archived WAL is 70 s"
            " old; start it"
        ),
    }
    last = UpkeepRecord(began=NOW, ended=NOW, exit_code=5, failed=failed)
    behind = Reason("the newest archived WAL is 3 min old")
    (left,) = last.reasons(NOW, [behind])
    assert left.text == (
        "the upkeep job scrub needs attention: a.db is damaged; delete it; then `inv"
        " upkeep`"
    )
    assert not [*last.reasons(NOW, [behind, Reason("a.db is damaged")])]


def test_only_a_client_with_an_expired_certificate_fails_the_clients_job() -> None:
    def rejecting(why: str) -> UpkeepState:
        probed = {REJECTIONS: [Rejection("10.0.0.7", why, 9, NOW)]}
        host = examined(serving("etcd01", view=view("etcd01", probed=probed)))
        return look(cluster={"hosts": HostResults({"etcd01": host})})

    assert due_jobs.clients_due(rejecting("tls: bad record MAC")) == ""
    with pytest.raises(Unhealthy, match=r"10\.0\.0\.7"):
        due_jobs.clients_due(rejecting("x509: certificate has expired or is not valid"))


def test_certificates_to_copy_manually_are_reported_on_every_run() -> None:
    old = FileAction("clients/shop/client.pem", "renew", "days left: 9")
    known = {"client_items": {"shop": [old]}, "prometheus_expiry": "a.pem: ends"}
    state = look(cluster=known, done={"clients": NOW, "prometheus": NOW})
    with pytest.raises(Unhealthy, match=r"inv client\.renew shop`; then copy"):
        due_jobs.clients_due(state)
    with pytest.raises(Unhealthy, match="`inv monitoring`; then copy"):
        due_jobs.prometheus_due(state)


@pytest.mark.parametrize(
    ("upkeep", "dropped"), [({}, []), ({"delete_old_data": "7d"}, ["older"])]
)
def test_set_aside_data_is_deleted_only_past_the_configured_age(
    monkeypatch: pytest.MonkeyPatch, upkeep: dict[str, str], dropped: list[str]
) -> None:
    limit = NOW - timedelta(days=7)
    state = look({"upkeep": upkeep}, old_data={"at": limit, "older": limit - HOUR})
    done: list[object] = []
    run = run_of(FakeFleet())
    monkeypatch.setattr(due_jobs, "datetime", Mock(now={UTC: NOW}.get))
    monkeypatch.setattr(run.sync, "require_current", lambda: done.append("current"))
    monkeypatch.setattr(
        due_jobs.set_aside, "drop", lambda run, name: done.append((name, run.yes))
    )
    due_jobs._delete_old_data(run, state)
    assert done == ["current", *((name, True) for name in dropped)]


@pytest.mark.parametrize("doubt", ["is_corrupt", "needs_timeline_choice"])
def test_backups_are_not_pruned_while_the_current_data_is_in_doubt(
    monkeypatch: pytest.MonkeyPatch, doubt: str
) -> None:
    state = look(KEEP_TWO, backups=[at(1), at(2), at(3)])
    owner = due_jobs if doubt == "is_corrupt" else UpkeepState
    monkeypatch.setattr(owner, doubt, lambda views: True)
    assert due_jobs.prune_due(state) == ""


def test_prune_is_not_due_for_backups_that_the_policy_keeps() -> None:
    backups = [at(1), at(2), at(3)]
    assert not due_jobs.prune_due(
        look({"backup": {"keep": {"last": 3}}}, backups=backups)
    )
