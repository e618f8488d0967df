"""adopt gives the true reason for a refusal, and advice that fits it."""

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

from etcdops.errors import HostsFailed, Unreachable
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.runtime import REPAIR_BEFORE_ADOPTING
from etcdops.pki import ca
from etcdops.remote.runs.run import Run
from etcdops.tasks.adopt import adopt, preflight
from etcdops.tasks.adopt.config_yaml import ExistingConfig
from etcdops.tasks.adopt.running_etcd import RunningMember
from tests.support.builders.cluster_state import NAMES, address
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import PresetFleet
from tests.unit.tasks.adopt.found_etcd import _CA, FILE, FILES, NOW, SSL, running

NO_CONNECTION = View(healthy=False, error="context deadline exceeded")
OTHER_CA = ca.CA.create("other", "ecdsa-p256", timedelta(days=9), NOW)
NO_PEER_FILES = dict.fromkeys(
    ("peer_cert_file", "peer_key_file", "peer_trusted_ca_file")
)


def hints(member: RunningMember) -> dict[str, str]:
    return {reason.kind: reason.hint for reason in preflight.member_refusals(member)}


@pytest.mark.parametrize(
    ("known", "kinds"),
    [
        ({"trusted_ca_file": None}, ["no-client-cert-auth"]),
        ({"cert_file": None, "auto_tls": "true"}, ["auto-tls"]),
        ({"key_file": "/gone"}, ["certificate-file-missing"]),
        (
            {"files": {**FILES, f"{SSL}/ca.pem": OTHER_CA.certificate_pem}},
            ["signed-by-other-ca"],
        ),
        ({"advertise_client_urls": "https://a:4001"}, ["advertises-other-port"]),
        # The remaining settings do not explain the failure.
        ({"force_new_cluster": "true"}, ["force-new-cluster", "unhealthy"]),
        ({"trusted_ca_file": None, "of": {"manager": "Docker"}}, ["unhealthy"]),
    ],
)
def test_settings_are_checked_before_the_health(
    known: dict[str, Any], kinds: list[str]
) -> None:
    assert [*hints(running(view=NO_CONNECTION, **known))] == kinds


def test_expired_certificate_is_reported_along_with_the_settings() -> None:
    expired = replace(NO_CONNECTION, error="x509: certificate has expired")
    found = hints(running(view=expired, trusted_ca_file=None))
    assert REPAIR_BEFORE_ADOPTING in found["unhealthy"]


def test_member_that_responds_is_also_reported_as_unhealthy() -> None:
    no_leader = replace(running().view, healthy=False, error="no leader")
    member = running(view=no_leader, trusted_ca_file=None)
    assert [*hints(member)] == ["no-client-cert-auth", "unhealthy"]


def test_server_only_certificate_explains_a_failed_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(ca.USAGES, "server", (ExtendedKeyUsageOID.SERVER_AUTH,))
    request = ca.LeafRequest("server", "etcd01", (address("etcd01"),))
    pair = _CA.issue(request, "ecdsa-p256", timedelta(days=9), NOW)
    files = {**FILES, f"{SSL}/server.pem": pair.certificate_pem}
    assert [*hints(running(files=files, view=NO_CONNECTION))] == [
        "unusable-certificate"
    ]
    assert hints(running(files=files)) == {}


def test_peers_on_http_are_refused_once_with_the_whole_procedure() -> None:
    member = running(view=running(scheme="http").view, **NO_PEER_FILES)
    assert hints(member) == {
        "mixed-schemes": (
            f"both must use TLS, or neither; see {preflight.MOVE_PEERS_TO_TLS}"
        )
    }


def test_auto_tls_is_blamed_only_if_it_is_set() -> None:
    (refusal,) = preflight.member_refusals(running(**NO_PEER_FILES))
    assert refusal.message == "advertises https to peers, but has no peer-cert-file"


@pytest.mark.parametrize("listed", [NAMES[:1], NAMES])
def test_ssh_aliases_are_suggested_only_for_a_discovered_host(
    monkeypatch: pytest.MonkeyPatch, listed: list[str]
) -> None:
    results = {address(name): running(name) for name in NAMES[:2]}
    results[address("etcd03")] = Unreachable("timed out")
    users = set()

    def with_config(run: Run, config: Any) -> Run:
        users.add(config.ssh.user)
        return build_run(
            fleet=PresetFleet({name: results[name] for name in config.names})
        )

    monkeypatch.setattr(Run, "with_config", with_config)
    logins = ",".join(f"ops@{address(name)}" for name in listed)
    config, _ = adopt._initial_config(ExistingConfig(FILE, ""), logins)
    with pytest.raises(HostsFailed) as failed:
        adopt._find_members(build_run(config=config))
    assert ("inv adopt HOST HOST" in failed.value.hint) == (listed != NAMES)
    assert REPAIR_BEFORE_ADOPTING in failed.value.hint
    assert users == {"ops"}
