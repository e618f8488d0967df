"""The certificates of an adopted cluster, which its applications may share."""

import shutil
from pathlib import Path

import pytest

from etcdops.pki.read_certificate import inspect
from tests.support.cluster.findings import states
from tests.support.hosts import NAMES, Hosts
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.shared_certificate import (
    build_and_adopt,
    write_to_each_member,
)

CFSSL_CA_DAYS = 5 * 365  # the guide's other certificate lasts ten years


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_shared_certificate_grants_access_until_the_cas_are_replaced(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    ours = project()
    pki = ours.directory / "pki"
    application = build_and_adopt(ours, tmp_path / "application")
    assert ours.config["pki"] == {"leaf_lifetime": "87600h"}
    rows = ours.inv("status", "--json").ok().json()["members"]
    assert {row["certificate_days_left"] for row in rows} == {CFSSL_CA_DAYS - 1}
    checks = states(ours.inv("doctor", "--json"))
    assert (checks["pki"], checks["certificates"]) == ("ok", "ok")

    end = inspect((pki / "ca.pem").read_bytes()).not_after
    assert f"{end:%Y-%m-%d}" in ours.inv("deploy").ok().stderr
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
    ours.inv("backup").ok()
    lost_host = shutil.copytree(pki / "members/etcd01", tmp_path / "lost")
    shutil.copy(pki / "ca.pem", lost_host)
    write_to_each_member(ours, lost_host)

    hosts.bare()
    restored = ours.inv("restore", "latest", "--yes").ok()
    assert restored.stderr.count(phrase("still grants access")) == len(NAMES)
    write_to_each_member(ours, application)
    with pytest.raises(OSError):  # a TLS alert, or a reset
        write_to_each_member(ours, lost_host)

    assert "inv rotate-ca" in restored.stderr
    ours.start("rotate-ca", "--yes").end(300).ok()
    shutil.copy(pki / "ca.pem", application)
    with pytest.raises(OSError):
        write_to_each_member(ours, application)
