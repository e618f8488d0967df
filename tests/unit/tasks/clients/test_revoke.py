"""The plan of client.revoke: which members restart, and when it is refused."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import Refused, UsageError
from etcdops.pki import revocation
from etcdops.pki.keystore import Keystore
from etcdops.remote.cluster import tls_checks
from etcdops.remote.hosts import backup_units, revision_times
from etcdops.remote.hosts.resources import Change, DaemonReload, File, Resource
from etcdops.remote.runs.client_impact import ClientImpact, Revoked
from etcdops.remote.runs.sync_state import SyncState
from etcdops.remote.ssh import Clock
from etcdops.tasks.clients import certificate, revoke, users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access
from etcdops.tasks.deploy import deploy
from etcdops.tasks.deploy.deploy import DeployPlan
from tests.unit.build import NAMES, config, fresh
from tests.unit.keystore import make_ca

NOW = datetime.now(UTC)
SHOP = Application(name="shop", prefix="/shop/")
UNSENT = {"etcd02": "client-crl-file", "etcd03": "client-crl-file"}


def planned(
    directory: Path,
    monkeypatch: pytest.MonkeyPatch,
    restarts: dict[str, str],
    *,
    certified: bool = True,
    listed: bool = False,
    using: Collection[str] = (),
    name: str = "shop",
    missing: Sequence[Resource] = (),
    stopped: Collection[str] = (),
) -> list[str]:
    """Return the names of the members that a dry run would restart.

    ``restarts`` is what ``inv deploy`` would restart, and ``listed`` is whether shop is
    already revoked. ``using`` names the members that use a revocation list, ``missing``
    the resources that are missing from the hosts, and ``stopped`` the members that are
    not running.
    """
    settings, lines, announced = config(), [], []
    store = Keystore(directory, settings.pki)
    make_ca(store, NOW)
    if certified:
        certificate.issue(replace(store, since=NOW), SHOP, NOW)
    (directory / "clients/shop").mkdir(parents=True, exist_ok=True)
    (directory / "clients/shop/application.json").write_text(SHOP.model_dump_json())
    if listed:
        (directory / "revoked.crl").write_bytes(
            revocation.build_crl(
                revocation.serials_in(directory / "clients/shop") | {1}, NOW
            )
        )
    facts = {
        member: fresh(
            member, conf={"ETCD_CLIENT_CRL_FILE": "x"} if member in using else {}
        )
        for member in NAMES
    }
    changes = {
        member: [Change(resource, "missing") for resource in missing]
        for member in NAMES
    }
    start = dict.fromkeys(stopped, "start")
    monkeypatch.setattr(
        users_and_roles, "read", lambda run, names: ("etcd01", Access())
    )
    monkeypatch.setattr(tls_checks, "hosts_without_forwarding", lambda run: [])
    monkeypatch.setattr(deploy, "inspect_and_check", lambda run: {})
    monkeypatch.setattr(
        deploy,
        "plan_deploy",
        lambda *known: DeployPlan(facts, "", [], changes, {}, start, restarts),
    )

    run: Any = SimpleNamespace(
        now=Clock().now,
        config=settings,
        keystore=store,
        names=NAMES,
        dry_run=True,
        sync=SyncState(),
        record_plan=lambda planned, document: lines.extend(planned),
        announce=lambda *effects: announced.extend(effects),
        confirm=pytest.fail,
    )
    revoke.revoke(run, name)
    restarted = [line.split()[0] for line in lines if "systemctl restart" in line]
    assert announced.count(ClientImpact.RESTARTS) == bool(restarted)
    revoked = [effect.name for effect in announced if isinstance(effect, Revoked)]
    assert revoked == ([] if name == "prometheus" else [name])
    return restarted


@pytest.mark.parametrize(
    ("using", "restarted"),
    [(NAMES, []), (["etcd02"], ["etcd01", "etcd03"]), ([], [*NAMES])],
)
def test_only_members_without_a_revocation_list_restart(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    using: Collection[str],
    restarted: list[str],
) -> None:
    assert planned(tmp_path, monkeypatch, {}, using=using) == restarted


def test_prometheus_can_be_revoked_like_an_application(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This requires that `inv monitoring` has recorded its certificate."""
    with pytest.raises(UsageError, match="no application named 'prometheus'"):
        planned(tmp_path, monkeypatch, {}, name="prometheus")
    revocation.record_serials(tmp_path / "clients/prometheus", [5])
    assert planned(tmp_path, monkeypatch, {}, name="prometheus") == [*NAMES]


def test_resumed_run_restarts_only_the_remaining_members(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert planned(
        tmp_path, monkeypatch, UNSENT, listed=True, using=["etcd01"]
    ) == list(UNSENT)


def test_without_a_certificate_the_hosts_are_compared_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(Refused) as caught:
        planned(tmp_path, monkeypatch, UNSENT, certified=False)
    assert "the hosts differ from config.yaml" in str(caught.value.reasons[0])


def test_revoke_is_refused_while_a_member_is_stopped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An interrupted revocation is resumed despite a stopped member."""
    with pytest.raises(Refused) as caught:
        planned(tmp_path, monkeypatch, {}, stopped=["etcd02"])
    (reason,) = caught.value.reasons
    assert (str(reason), reason.hint) == (
        "etcd02: etcd is not running, or is still starting",
        "`inv start`",
    )
    assert (
        planned(tmp_path, monkeypatch, {}, using=NAMES, listed=True, stopped=["etcd02"])
        == []
    )


def test_missing_revision_time_units_do_not_block_a_revocation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Revoking access must not have to wait for a deploy after an etcdops update.

    The operator has to review any other changes first.
    """
    times = [
        *revision_times.resources(config()),
        backup_units.program(),
        DaemonReload(),
    ]
    assert planned(tmp_path, monkeypatch, {}, using=NAMES, missing=times) == []
    with pytest.raises(Refused):
        planned(
            tmp_path,
            monkeypatch,
            {},
            using=NAMES,
            missing=[*times, File("/etc/etcd/etcd.conf", b"")],
        )
