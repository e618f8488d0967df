"""Which certificates are in use, which of them expire, and how to renew them."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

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
from etcdops.remote.hosts.member_certificates import CERTIFICATES, MemberCertificates
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications.api_server import API_SERVER, ApiServer
from etcdops.tasks.clients import certificate
from etcdops.tasks.clients.application import Application
from etcdops.tasks.monitoring import expiry, prometheus_files
from tests.unit.build import config, view
from tests.unit.fleet import Fleet, ended, run_of
from tests.unit.keystore import DAY, NOW, YEAR, make_ca, make_leaves, plan_leaves
from tests.unit.probes import asked

OLD_CA = CA.create("old", "ecdsa-p256", YEAR, NOW - 2 * YEAR).certificate_pem
OF_CLIENTS = {
    "pki/clients/prometheus/client.pem": ["monitoring"],
    "pki/clients/shop/client.pem": ["client.renew"],
}
LEAVES = ("server", "peer", "client", "pki/client.pem")


def deployed(directory: Path, lifetime: timedelta = YEAR) -> Run:
    """Return a run whose pki.dir also has an application and Prometheus."""
    run = run_of(Fleet(ended("")))
    settings = run.config.pki.model_copy(update={"leaf_lifetime": lifetime})
    store = run.keystore = Keystore(directory, settings)
    make_ca(store, NOW)
    make_leaves(store, run.config.members, NOW)
    shop = Application(name="shop", prefix="/shop/")
    for client in (shop, prometheus_files.CLIENT):
        certificate.issue(store, client, NOW)
    (directory / "clients/shop/application.json").write_text(shop.model_dump_json())
    return run


def advice(
    run: Run,
    after: timedelta,
    runtime: Runtime = MANAGED_UNIT,
    api_server: ApiServer | None = None,
) -> dict[str, list[str]]:
    """Return the tasks recommended for each file; a host's files are named by role."""
    pki = run.keystore.directory
    paths = [*pki.glob("*ca.pem"), *pki.glob("members/etcd01/*.pem")]
    pems = {path.stem: path.read_bytes() for path in paths}
    files = MemberCertificates(runtime, {role: role for role in pems}, pems)
    member = view("etcd01", probed={CERTIFICATES: files, API_SERVER: api_server})
    found = expiry.in_use(run, HostResults({"etcd01": asked(member, *expiry.PROBES)}))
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
    due = advice(run, YEAR)
    assert due["server"] == due["pki/client.pem"] == ["deploy", "gen-server-cert"]
    assert due["peer"] == ["distribute"]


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
