"""Which certificates status reports as having full access despite their limit."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import HostError, UsageError
from etcdops.formats.etcd.runtime import MANAGED_UNIT, Container
from etcdops.host_results import HostResults
from etcdops.pki.keystore import Keystore
from etcdops.remote.hosts.member_certificates import CERTIFICATES, MemberCertificates
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.clients import application
from etcdops.tasks.clients.application import Application
from etcdops.tasks.status.unenforced import Limits, read_limits
from tests.support.builders.cluster_state import config, silent, view
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet

IS_ON, IS_OFF = "on\tyes\n", ""


def project(directory: Path, *names: str, output=IS_OFF, tls: bool = True) -> Run:
    """Return a run with these clients, whose second member responds with ``output``."""
    for name in names:
        own = directory / "clients" / name
        own.mkdir(parents=True)
        (own / "client.pem").touch()
        if name != "prometheus":
            record = Application(name=name, prefix="/a/", program=name)
            (own / "application.json").write_text(record.model_dump_json())

    def host(name: str) -> SimpleNamespace:
        responds = name == "etcd02" and output is not None
        result = CommandResult(0, output, "", 0.0) if responds else HostError("down")
        return SimpleNamespace(run_with_credentials=Mock(side_effect=[result]))

    settings = config(tls=tls)
    keystore = Keystore(directory, settings.pki)
    return build_run(config=settings, keystore=keystore, fleet=FakeFleet(host))


def views(runtime=MANAGED_UNIT) -> HostResults:
    probed = {CERTIFICATES: MemberCertificates(runtime, {}, {})}
    return HostResults(
        {"etcd01": silent(), "etcd02": replace(view("etcd02"), probed=probed)}
    )


@pytest.mark.parametrize(
    ("names", "limited"),
    [
        ([], ""),
        (["shop"], "shop"),
        (["prometheus"], "prometheus"),
        (["patroni"], ""),
        (["patroni", "prometheus"], "prometheus"),
        (["patroni", "shop", "prometheus"], "patroni, shop, prometheus"),
        (["kubernetes"], ""),
        (["kubernetes", "shop"], "shop"),
    ],
)
def test_limited_certificates_are_reported_while_authentication_is_off(
    tmp_path: Path, names: list[str], limited: str
) -> None:
    limits = read_limits(project(tmp_path, *names), views())
    assert limits.are_enforced is (not limited)
    if limited:
        assert f"so {limited} can" in limits.reason.message
        assert "`inv auth-enable`" in limits.reason.hint


@pytest.mark.parametrize("options", [{"output": IS_ON}, {"tls": False}])
def test_nothing_is_reported_with_authentication_or_without_tls(tmp_path, options):
    limits = read_limits(project(tmp_path, "shop", **options), views())
    assert limits.are_enforced and not limits.reason


def test_container_is_not_offered_auth_enable(tmp_path: Path) -> None:
    limits = read_limits(project(tmp_path, "shop"), views(Container(manager="Docker")))
    assert limits.reason.hint and "auth-enable" not in limits.reason.hint


def test_limits_are_unknown_without_a_response(tmp_path: Path) -> None:
    run = project(tmp_path, "shop", output=None)
    assert read_limits(run, views()) == Limits(("shop",), are_enforced=None)
    assert read_limits(run, views().without(["etcd02"])) == Limits()
    assert not Limits(("shop",)).reason


@pytest.mark.parametrize("error", [UsageError("damaged"), PermissionError()])
def test_limits_are_unknown_if_the_records_cannot_be_read(tmp_path, monkeypatch, error):
    monkeypatch.setattr(application, "read_all", Mock(side_effect=error))
    assert read_limits(project(tmp_path, "shop"), views()) == Limits()
