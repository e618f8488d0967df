"""Which certificates are in use, which of them expire, and how to renew them."""

from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.errors import Reason, UsageError
from etcdops.formats.etcd.runtime import (
    MANAGED_UNIT,
    AdoptedUnit,
    KubeadmPods,
    Runtime,
)
from etcdops.host_results import HostResults
from etcdops.output.markup import recommended_tasks
from etcdops.pki import revocation
from etcdops.pki.ca import CA
from etcdops.pki.keystore import Keystore
from etcdops.pki.read_certificate import inspect
from etcdops.remote.hosts.member_certificates import CERTIFICATES, MemberCertificates
from etcdops.remote.hosts.tls_stage import STAGE, TlsStage
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications.api_server import API_SERVER, ApiServer
from etcdops.tasks.clients import certificate
from etcdops.tasks.clients.application import Application
from etcdops.tasks.monitoring import expiry, prometheus_files
from tests.support.builders.cluster_state import config, view
from tests.support.builders.keystore import (
    DAY,
    NOW,
    YEAR,
    make_ca,
    make_leaves,
    plan_leaves,
)
from tests.support.builders.probes import asked
from tests.support.fakes.fleet import EtcdctlFleet, ended, run_of

OLD_CA = CA.create("old", "ecdsa-p256", YEAR, NOW - 2 * YEAR).certificate_pem
OF_CLIENTS = {
    "pki/clients/prometheus/client.pem": ["monitoring"],
    "pki/clients/shop/client.pem": ["client.renew"],
}
LEAVES = ("server", "peer", "client", "pki/client.pem")


def deployed(directory: Path, lifetime: timedelta = YEAR) -> Run:
    """Return a run whose pki.dir also has an application and Prometheus."""
    run = run_of(EtcdctlFleet(ended("")))
    settings = run.config.pki.model_copy(update={"leaf_lifetime": lifetime})
    store = run.keystore = Keystore(directory, settings)
    make_ca(store, NOW)
    make_leaves(store, run.config.members, NOW)
    shop = Application(name="shop", prefix="/shop/")
    for client in (shop, prometheus_files.CLIENT):
        certificate.issue(store, client, NOW)
    (directory / "clients/shop/application.json").write_text(shop.model_dump_json())
    return run


def in_use(
    run: Run,
    runtime: Runtime = MANAGED_UNIT,
    api_server: ApiServer | None = None,
    stage: TlsStage | None = None,
) -> list[expiry.Certificate]:
    """Return the certificates of pki.dir and etcd01, whose files are named by role."""
    pki = run.keystore.directory
    paths = [*pki.glob("*ca.pem"), *pki.glob("members/etcd01/*.pem")]
    pems = {path.stem: path.read_bytes() for path in paths}
    files = MemberCertificates(runtime, {role: role for role in pems}, pems)
    member = view(
        "etcd01", probed={CERTIFICATES: files, API_SERVER: api_server, STAGE: stage}
    )
    return expiry.in_use(run, HostResults({"etcd01": asked(member, *expiry.PROBES)}))


def advice(run: Run, after: timedelta, *args, **known) -> dict[str, list[str]]:
    """Return the tasks recommended for each file that is due."""
    found = in_use(run, *args, **known)
    return {
        due.file: sorted(recommended_tasks(due.hint))
        for due in expiry.expiring(found, NOW + after)
    }


def test_every_certificate_is_due_in_the_last_tenth_of_its_life(tmp_path: Path) -> None:
    run = deployed(tmp_path)
    assert advice(run, 328 * DAY) == {}
    expected = {file: ["distribute"] for file in LEAVES} | OF_CLIENTS
    assert advice(run, 329 * DAY) == advice(run, 2 * YEAR) == expected


@pytest.mark.parametrize(
    ("lifetime", "age"),
    [(10 * YEAR, 9.5 * YEAR), (YEAR, 11 * YEAR)],
    ids=["capped by the CAs", "expired CAs"],
)
def test_only_the_cas_are_reported_if_renewing_cannot_help(
    tmp_path: Path, lifetime: timedelta, age: timedelta
) -> None:
    run = deployed(tmp_path, lifetime)
    assert advice(run, age) == {"ca": ["rotate-ca"], "peer-ca": ["rotate-ca"]}


@pytest.mark.parametrize(
    ("runtime", "has_key", "files"),
    [
        (MANAGED_UNIT, True, ["server", "peer", "client"]),
        (MANAGED_UNIT, False, ["server", "client"]),
        (KubeadmPods(manager="kubeadm"), True, []),
    ],
    ids=["ours", "external peer CA", "kubeadm"],
)
def test_distribute_renews_only_what_we_issue(tmp_path, runtime, has_key, files):
    run = deployed(tmp_path)
    if not has_key:
        (tmp_path / "peer-ca-key.pem").unlink()
        run.keystore = Keystore(tmp_path, run.config.pki)
    assert [item.file for item in in_use(run, runtime) if item.is_renewable] == files


def test_no_certificate_is_due_with_more_than_90_days_left(tmp_path: Path) -> None:
    run = deployed(tmp_path, 5 * YEAR)
    for days_left, is_due in ((91, False), (89, True)):
        age = 5 * YEAR - days_left * DAY
        assert advice(run, age).keys() == ({*LEAVES, *OF_CLIENTS} if is_due else set())
        items = plan_leaves(run.keystore, run.config.members, NOW + age)
        assert any(item.action == "renew" for item in items) == is_due
        assert bool(certificate.plan_all(run.keystore, NOW + age)["shop"]) == is_due


def test_ca_that_is_due_does_not_hide_an_earlier_expiry(tmp_path: Path) -> None:
    due = advice(deployed(tmp_path), 9.5 * YEAR)
    assert due.keys() == {"ca", "peer-ca", *LEAVES, *OF_CLIENTS}


@pytest.mark.parametrize("age", [DAY, 9.5 * YEAR, 10 * YEAR - DAY / 24])
def test_certificate_capped_by_its_ca_is_not_reissued(
    tmp_path: Path, age: timedelta
) -> None:
    run = deployed(tmp_path, 20 * YEAR)
    items = plan_leaves(run.keystore, run.config.members, NOW + age)
    assert {item.action for item in items} == {"keep"}


def test_unused_certificates_are_not_reported(tmp_path: Path) -> None:
    run = deployed(tmp_path)
    run.config = config(settings={"listen-metrics-urls": "http://0.0.0.0:2381"})
    serials = revocation.serials_in(tmp_path / "clients/shop")
    revocation.add(tmp_path, serials, NOW, for_members=False)
    (tmp_path / "ca.pem").write_bytes(OLD_CA + (tmp_path / "ca.pem").read_bytes())
    assert advice(run, YEAR).keys() == {*LEAVES}
    run.config = config(tls=False)
    assert advice(run, YEAR) == {}


def test_extra_cas_and_api_servers_are_included(tmp_path: Path) -> None:
    run = deployed(tmp_path)
    (tmp_path / "trusted").mkdir()
    (tmp_path / "trusted/company.pem").write_bytes(OLD_CA)
    server = ApiServer("/client.crt", OLD_CA, "/ca.crt", b"")
    assert advice(run, DAY, api_server=server) == {
        server.description: ["client.add"],
        "pki/trusted/company.pem": ["deploy", "trust-ca"],
    }
    unreadable = replace(server, certificate=b"")
    assert server.description not in advice(run, DAY, api_server=unreadable)


def test_advice_depends_on_who_can_renew(tmp_path: Path) -> None:
    run = deployed(tmp_path)
    assert advice(run, YEAR, AdoptedUnit())["server"] == ["deploy", "distribute"]
    assert "pki/client.pem" not in advice(run, YEAR, KubeadmPods())
    (tmp_path / "ca-key.pem").unlink()
    assert in_use(run, KubeadmPods())[0].hint == KubeadmPods().change_hint
    due = advice(run, YEAR)
    assert due["server"] == due["pki/client.pem"] == ["deploy", "gen-server-cert"]
    assert due["peer"] == ["distribute"]
    for file in tmp_path.glob("peer-ca*.pem"):
        file.unlink()
    assert advice(run, YEAR)["peer"] == due["server"]


@pytest.mark.parametrize("error", [PermissionError(), UsageError("is unreadable")])
def test_unreadable_pki_dir_does_not_hide_the_members(tmp_path, monkeypatch, error):
    run = deployed(tmp_path)
    monkeypatch.setattr(Keystore, "cas", Mock(side_effect=error))
    monkeypatch.setattr(expiry.extra_cas, "files_in", Mock(side_effect=error))
    assert advice(run, YEAR)["server"] == ["distribute"]


@pytest.mark.parametrize(
    "file", ["ca-key.pem", "revoked.crl", "client.pem", "clients/shop/application.json"]
)
def test_damaged_file_does_not_hide_the_members(tmp_path: Path, file: str) -> None:
    run = deployed(tmp_path)
    (tmp_path / file).write_text("damaged")
    assert advice(run, YEAR)["server"] == ["distribute"]


def test_every_ca_in_a_bundle_is_inspected(tmp_path: Path) -> None:
    run = deployed(tmp_path)
    (tmp_path / "trusted").mkdir()
    bundle = (tmp_path / "ca.pem").read_bytes() + OLD_CA
    (tmp_path / "trusted/company.pem").write_bytes(bundle)
    assert [*advice(run, DAY)] == ["pki/trusted/company.pem (old)"]


def test_local_cas_are_inspected_if_no_host_reports_one(tmp_path: Path) -> None:
    found = expiry.in_use(deployed(tmp_path), HostResults({}))
    assert expiry.expiring(found, NOW) == []
    due = expiry.expiring(found, NOW + 11 * YEAR)
    assert [item.file for item in due] == ["pki/ca.pem", "pki/peer-ca.pem"]
    assert {item.hint for item in due} == {expiry.CA_HINT}


def test_each_certificate_has_its_kind_and_host(tmp_path: Path) -> None:
    run = deployed(tmp_path)
    (tmp_path / "trusted").mkdir()
    (tmp_path / "trusted/a-damaged.pem").touch()
    (tmp_path / "trusted/company.pem").write_bytes(OLD_CA)
    found = in_use(run, api_server=ApiServer("/client.crt", OLD_CA, "/ca.crt", b""))
    assert {(item.kind, item.host, item.is_needed_by_members) for item in found} == {
        ("member", "etcd01", True),
        ("ca", "etcd01", True),
        ("api server", "etcd01", False),
        ("prometheus", "", False),
        ("application", "", False),
        ("extra ca", "", False),
        ("operator", "", False),
    }
    assert any("inv client.renew shop" in item.hint for item in found)


@pytest.mark.parametrize(
    ("tls", "stage"), [(True, TlsStage.PLAIN), (False, TlsStage.BOTH)]
)
def test_running_member_overrules_cluster_tls(tmp_path: Path, tls, stage) -> None:
    run = deployed(tmp_path)
    run.config = config(tls=tls)
    assert any(item.host for item in in_use(run, stage=stage)) != tls


def test_revoked_client_does_not_hide_the_next_one(tmp_path: Path) -> None:
    run = deployed(tmp_path)
    serials = revocation.serials_in(tmp_path / "clients/prometheus")
    revocation.add(tmp_path, serials, NOW, for_members=False)
    assert advice(run, YEAR).keys() == {*LEAVES, "pki/clients/shop/client.pem"}


@pytest.mark.parametrize(
    ("contents", "files"),
    [
        ({"server": ["leaf"]}, ["server"]),
        ({"server": ["leaf", "issuer"]}, ["server", "server"]),
        ({"server": ["leaf"], "ca": ["unrelated"]}, ["server", "ca"]),
    ],
)
def test_ca_comes_from_the_chain_or_the_trusted_file(tmp_path, contents, files) -> None:
    run = deployed(tmp_path)
    parts = {
        "leaf": (tmp_path / "members/etcd01/server.pem").read_bytes(),
        "issuer": (tmp_path / "ca.pem").read_bytes(),
        "unrelated": OLD_CA,
    }
    pems = {role: b"".join(map(parts.get, names)) for role, names in contents.items()}
    on_host = MemberCertificates(MANAGED_UNIT, {role: role for role in pems}, pems)
    member = asked(view("etcd01", probed={CERTIFICATES: on_host}), *expiry.PROBES)
    found = expiry.in_use(run, HostResults({"etcd01": member}))
    assert [item.file for item in found if item.host] == files
    assert any(item.kind == "ca" for item in found)


def ending(kind: expiry.Kind, days: int) -> expiry.Certificate:
    """Return a ten-year certificate that has ``days`` left."""
    end = NOW + days * DAY
    info = replace(inspect(OLD_CA), not_before=end - 10 * YEAR, not_after=end)
    return expiry.Certificate(kind, "a.pem", info, "renew it", "etcd01")


@pytest.mark.parametrize(
    ("days_left", "due"),
    [
        ({"member": 90}, ["member"]),
        ({"member": 200, "extra ca": 200}, ["extra ca"]),
        ({"ca": 1, "member": -1}, ["ca", "member"]),
        ({"ca": 0, "member": -1, "extra ca": 5}, ["ca", "extra ca"]),
    ],
)
def test_warnings_start_and_end_on_time(days_left, due) -> None:
    found = [ending(kind, days) for kind, days in days_left.items()]
    assert [item.kind for item in expiry.expiring(found, NOW)] == due


@pytest.mark.parametrize(
    ("days", "text"), [(0, "expired on {}"), (2, "expires on {}, days left: 2")]
)
def test_reason_has_the_date_hint_and_host(days: int, text: str) -> None:
    message = f"a.pem {text.format((NOW + days * DAY).date())}"
    assert ending("member", days).reason(NOW) == Reason(message, "renew it", "etcd01")
