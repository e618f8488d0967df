"""Settings that decide who can connect: which are refused, and which are confirmed."""

from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from etcdops import paths, tolerated
from etcdops.config.settings import AuthSection, PkiSection
from etcdops.errors import HostError, Refused
from etcdops.formats.etcd.api_v2 import MOVE_CLIENTS_HINT
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.runtime import AdoptedUnit
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.keystore import MemberPki
from etcdops.remote.hosts.desired import DesiredHost, etcd_conf
from etcdops.remote.hosts.effective_settings import EffectiveSettings, read
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import client_access
from etcdops.tasks.deploy.access_changes import CLIENT_URLS, Harm, Transition
from tests.support.builders.cluster_state import (
    NAMES,
    TOKEN,
    client_url,
    config,
    fresh,
    serving,
)
from tests.support.builders.keystore import NOW
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet, PresetFleet
from tests.support.fakes.task_steps import given_run

ECDSA_128 = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
ECDSA_256 = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
RSA_128 = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
V2 = {"enable-v2": True}
EMULATED_V2 = {**V2, "experimental-enable-v2v3": "/v2"}


def change(
    old: dict[str, Any], new: dict[str, Any], **cluster: Any
) -> dict[str, DesiredHost]:
    """Return members that run with the settings ``old`` and are to get ``new``.

    Their certificates have yet to be issued.
    """
    before = config("3.5.30", settings=old, **cluster)
    after = config("3.5.30", settings=new, **cluster)
    wanted = {}
    for name in NAMES:
        pki = MemberPki(None, None, None, None, names=frozenset({name, "localhost"}))
        running = DesiredHost(before, before.member(name), serving(name), TOKEN, pki)
        settings = read([], parse_conf(etcd_conf(running).decode()), None)
        facts = serving(name, next_start=RestartState(running=settings))
        wanted[name] = replace(running, config=after, facts=facts)
    return wanted


def hints(wanted: dict[str, DesiredHost]) -> set[str]:
    return {refusal.hint for refusal in client_access.unworkable_settings(wanted)}


@pytest.mark.parametrize(
    ("flag", "value", "hint"),
    [
        ("cipher-suites", RSA_128, f"add {ECDSA_128} to it"),
        ("cipher-suites", ECDSA_256, f"add {ECDSA_128} to it"),
        ("cipher-suites", f"{ECDSA_256},{RSA_128}", ""),
        (
            "peer-cert-allowed-cn",
            "etcd01,etcd03",
            "remove it, because it rejects etcd02",
        ),
        ("peer-cert-allowed-cn", "{name}", "remove it"),
        ("peer-cert-allowed-cn", ",".join(NAMES), ""),
        ("peer-cert-allowed-hostname", "etcd01", paths.PEER),
        ("peer-cert-allowed-hostname", "LocalHost", ""),
        ("client-cert-allowed-hostname", "localhost", paths.CLIENT),
    ],
)
def test_setting_must_accept_the_members_certificates(
    flag: str, value: str, hint: str
) -> None:
    refusals = [*client_access.unworkable_settings(change({}, {flag: value}))]
    assert bool(refusals) == bool(hint)
    for refusal in refusals:
        assert hint in refusal.hint
        assert refusal.message.startswith(f"cluster.settings.{flag} ")
        assert refusal.kind == "config-rejected"


@pytest.mark.parametrize(
    ("suite", "expected"), [(RSA_128, set()), (ECDSA_128, {f"add {RSA_128} to it"})]
)
def test_certificates_to_be_issued_have_the_configured_key_type(
    suite: str, expected: set[str]
) -> None:
    host = change({}, {"cipher-suites": suite})["etcd02"]
    with_rsa = host.config.model_copy(update={"pki": PkiSection(key="rsa-2048")})
    assert hints({"etcd02": replace(host, config=with_rsa)}) == expected


@pytest.mark.parametrize("role", ["peer", "server"])
def test_allowed_common_name_applies_only_to_the_peer_certificate(role: str) -> None:
    ca = CA.create("company", "ecdsa-p256", timedelta(days=9), NOW)
    pair = ca.issue(LeafRequest("peer", "other"), "ecdsa-p256", timedelta(days=1), NOW)
    settings = {"peer-cert-allowed-cn": "etcd02"}
    host = change(settings, settings)["etcd02"]
    host = replace(host, pki=replace(host.pki, **{role: pair}))
    assert bool(hints({"etcd02": host})) == (role == "peer")
    installed = {paths.PEER: pair.certificate_pem.decode()}
    host = replace(host, facts=replace(host.facts, certificates=installed))
    assert not hints({"etcd02": host})


def test_supplied_certificates_count_instead_of_the_default_ones() -> None:
    ca = CA.create("company", "ecdsa-p256", timedelta(days=9), NOW)
    request = LeafRequest("peer", "shared", ("*.example.net",))
    pair = ca.issue(request, "rsa-2048", timedelta(days=1), NOW)
    settings = {
        "cipher-suites": RSA_128,
        "peer-cert-allowed-cn": "shared",
        "client-cert-allowed-hostname": "app.example.net",
    }
    pki = MemberPki(None, None, pair, pair, client=pair)
    wanted = change({}, settings)
    assert len(hints(wanted)) == 3
    assert not hints({name: replace(host, pki=pki) for name, host in wanted.items()})


@pytest.mark.parametrize(
    ("installed", "is_refused"), [("rsa-2048", True), ("ecdsa-p256", False)]
)
def test_renewal_is_refused_only_if_it_creates_the_conflict(
    installed: Any, is_refused: bool
) -> None:
    ca = CA.create("company", "ecdsa-p256", timedelta(days=9), NOW)
    pair = ca.issue(LeafRequest("server", "a"), installed, timedelta(days=1), NOW)
    settings = {"cipher-suites": RSA_128}
    host = change(settings, settings)["etcd01"]
    certificates = {paths.SERVER: pair.certificate_pem.decode()}
    host = replace(host, facts=replace(host.facts, certificates=certificates))
    assert bool(hints({"etcd01": host})) == is_refused


def test_conflict_that_the_cluster_has_does_not_block_a_new_member() -> None:
    ca = CA.create("company", "ecdsa-p256", timedelta(days=9), NOW)
    pair = ca.issue(LeafRequest("server", "a"), "ecdsa-p256", timedelta(days=1), NOW)
    settings = {"cipher-suites": RSA_128}
    old, new, _ = change(settings, settings).values()
    certificates = {paths.SERVER: pair.certificate_pem.decode()}
    old = replace(old, facts=replace(old.facts, certificates=certificates))
    new = replace(new, facts=fresh("etcd02"))
    assert hints({"etcd02": new})
    assert not hints({"etcd01": old, "etcd02": new})


@pytest.mark.parametrize("damaged", NAMES)
def test_damaged_certificate_does_not_hide_an_existing_conflict(damaged: str) -> None:
    ca = CA.create("company", "ecdsa-p256", timedelta(days=9), NOW)
    pair = ca.issue(LeafRequest("server", "a"), "ecdsa-p256", timedelta(days=1), NOW)
    settings = {"client-cert-allowed-hostname": "app.example"}
    wanted = change(settings, settings)
    for name, host in wanted.items():
        pem = "damaged" if name == damaged else pair.certificate_pem.decode()
        facts = replace(host.facts, certificates={paths.SERVER: pem})
        wanted[name] = replace(host, facts=facts)
    assert not hints(wanted)


def asks(
    wanted: dict[str, DesiredHost],
    response: Any = "",
    *,
    terminal: bool = False,
    gateway_clients: tuple[str, ...] = (),
) -> bool:
    """Return whether a run asks for confirmation if every host sends ``response``."""
    run = Run(Path("config.yaml"))
    run.config = wanted["etcd01"].config
    run._fleet = PresetFleet(dict.fromkeys(NAMES, response))
    run.listener = mock.Mock(gateway_clients=given_run(run, lambda: gateway_clients))
    run.ui.ask = lambda question: "no"
    try:
        with mock.patch("sys.stdin", isatty=lambda: terminal):
            client_access.confirm_restrictions(run, wanted)
    except Refused as refusal:
        assert refusal.kind == ("not-confirmed" if terminal else "no-terminal")
        return True
    return False


@pytest.mark.parametrize(
    ("flag", "wide", "narrow"),
    [
        ("cipher-suites", "", ECDSA_128),
        ("cipher-suites", f"{ECDSA_256},{ECDSA_128}", ECDSA_128),
        ("tls-min-version", "TLS1.2", "TLS1.3"),
        ("tls-max-version", "TLS1.3", "TLS1.2"),
        ("client-cert-allowed-hostname", "", "app"),
        ("client-crl-file", "", "/etc/etcd/company.crl"),
        ("auth-token", "jwt,priv-key=/a,sign-method=RS256", "jwt,pub-key=/a"),
        ("enable-grpc-gateway", True, False),
        ("host-whitelist", "*", "etcd.example.net"),
        ("cors", "https://a.example,https://b.example", "https://a.example"),
    ],
)
def test_new_restriction_warns_a_script_and_asks_an_operator(
    flag: str, wide: Any, narrow: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    assert not asks(change({flag: wide}, {flag: narrow}))
    assert capsys.readouterr().err.count(flag) == 1
    assert asks(change({flag: wide}, {flag: narrow}), terminal=True)
    assert not asks(change({flag: narrow}, {flag: narrow}), terminal=True)
    assert not asks(change({flag: narrow}, {flag: wide}), terminal=True)


def test_additional_token_option_is_a_restriction() -> None:
    old, new = ({"auth-token": f"jwt,pub-key=/a{more}"} for more in ("", ",ttl=1m"))
    assert asks(change(old, new), terminal=True)


def test_script_is_stopped_only_by_a_client_that_the_setting_locks_out() -> None:
    patroni = ("Patroni",)
    assert asks(change({}, {"enable-grpc-gateway": False}), gateway_clients=patroni)
    assert not asks(change({}, {"tls-min-version": "TLS1.3"}), gateway_clients=patroni)


def test_moving_the_http_api_needs_confirmation_in_both_directions() -> None:
    moved = {"listen-client-http-urls": "https://{address}:2382"}
    assert asks(change({}, moved), terminal=True)
    assert asks(change(moved, {}), terminal=True)


def test_tls_setting_of_a_plain_cluster_needs_no_confirmation() -> None:
    assert not asks(change({}, {"tls-min-version": "TLS1.3"}, tls=False), terminal=True)


def test_new_member_has_no_clients_to_lock_out() -> None:
    host, other, _ = change({}, {"tls-min-version": "TLS1.3"}).values()
    wanted = {"etcd01": replace(host, facts=replace(host.facts, data=""))}
    assert not asks(wanted, terminal=True)
    assert asks(wanted | {"etcd02": other}, terminal=True)


@pytest.mark.parametrize("name", NAMES[:2])
def test_restriction_on_one_member_needs_confirmation(name: str) -> None:
    restricted = {"tls-min-version": "TLS1.3"}
    wanted = change(restricted, restricted) | {name: change({}, restricted)[name]}
    assert asks(wanted, terminal=True)


@pytest.mark.parametrize(("old", "is_new"), [("TLS1.2", True), ("TLS1.3", False)])
def test_stopped_member_is_compared_with_the_settings_of_its_next_start(
    old: str, is_new: bool
) -> None:
    host = change({"tls-min-version": old}, {"tls-min-version": "TLS1.3"})["etcd01"]
    stopped = RestartState(settings=host.facts.next_start.running)
    host = replace(host, facts=replace(host.facts, next_start=stopped))
    assert asks({"etcd01": host}, terminal=True) == is_new


def lockouts(wanted: dict[str, DesiredHost], **methods: Any) -> list[Any]:
    """Return the lockouts on hosts with ``methods``, which take a name first."""

    def host(name: str) -> SimpleNamespace:
        bound = {key: partial(method, name) for key, method in methods.items()}
        return SimpleNamespace(name=name, **bound)

    run = build_run(config=wanted["etcd02"].config, fleet=FakeFleet(host))
    return client_access.find_lockouts(run, wanted)


@pytest.mark.parametrize(
    ("is_adopted", "is_running", "expected"),
    [
        (True, True, ["tls-min-version", "its unit blocks"]),
        # Only the endpoint of a stopped member with a wrapper script is known.
        (
            True,
            False,
            ["stops listening on http://", "starts listening", "unit blocks"],
        ),
        (False, True, ["tls-min-version"]),
        (False, False, []),
    ],
)
def test_takeover_is_compared_with_the_adopted_unit(
    is_adopted: bool, is_running: bool, expected: list[str]
) -> None:
    def access(name: str, script: Any, user: str, *places: str) -> SimpleNamespace:
        assert (user, script.variables) == ("kv", ("OLD_UNIT=kv.service",))
        return SimpleNamespace(stdout="address_filter\tyes")

    host = change({}, {"tls-min-version": "TLS1.3"})["etcd02"]
    facts = host.facts if is_running else replace(host.facts, next_start=RestartState())
    if is_adopted:
        endpoint = client_url("etcd02", "http")
        unit = AdoptedUnit("kv.service", user="kv", endpoint=endpoint)
        facts = replace(facts, runtime=unit)
    found = lockouts({"etcd02": replace(host, facts=facts)}, run=access)
    for phrase in expected:
        assert any(phrase in lockout.message for lockout in found)
    assert any("tls-min" in lockout.message for lockout in found) == is_running
    assert bool(found) == bool(expected)


@pytest.mark.parametrize(
    ("old", "new", "is_closed"),
    [
        (["0.0.0.0"], [], True),
        (["::1"], [], True),
        (["192.0.2.9"], [], False),
        ([], ["0.0.0.0"], False),
    ],
)
def test_closing_a_listen_address_needs_confirmation(
    old: list[str], new: list[str], is_closed: bool
) -> None:
    after = config("3.5.30", listen=new)
    host = change({}, {}, listen=old)["etcd01"]
    host = replace(host, config=after, member=after.member("etcd01"))
    assert asks({"etcd01": host}, terminal=True) == is_closed
    assert not asks({"etcd01": host}, "socket\t0100007F:0016\t0100007F:C000\t1")
    loopback6 = "00000000000000000000000001000000"
    connected = f"socket\t{loopback6}:094B\t{loopback6}:C000\t1"
    assert asks({"etcd01": host}, connected) == is_closed


@pytest.mark.parametrize(
    ("new", "keys", "needs_confirmation"),
    [
        ({}, "/service", True),
        ({"enable-v2": False}, "/service", True),
        (EMULATED_V2, "/service", True),
        ({}, HostError("connection refused"), True),
        ({}, "", False),
        (V2, "/service", False),
    ],
)
def test_turning_off_v2_needs_confirmation_unless_it_has_no_keys(
    new: dict[str, Any], keys: Any, needs_confirmation: bool
) -> None:
    assert asks(change(V2, new), keys) == needs_confirmation


def test_v2_emulation_needs_confirmation_only_if_it_changes() -> None:
    assert asks(change(EMULATED_V2, V2), "/service")
    assert not asks(change(EMULATED_V2, EMULATED_V2), "/service")


@pytest.mark.parametrize(
    ("keys", "state"),
    [("/service\n", "exist"), (None, "could not be listed, but may exist"), ("\n", "")],
)
def test_v2_keys_are_listed_on_the_members_that_lose_them(
    keys: str | None, state: str
) -> None:
    def list_keys(name: str, script: Any) -> SimpleNamespace:
        assert (name, script) == ("etcd02", client_access.LIST_V2_KEYS)
        if keys is None:
            raise HostError("connection refused")
        return SimpleNamespace(stdout=keys)

    wanted = change(V2, V2) | {"etcd02": change(V2, {"cors": "https://a"})["etcd02"]}
    cors, *v2 = lockouts(wanted, run_with_credentials=list_keys)
    assert "cors" in cors.message
    assert [
        (one.message.partition("v2 keys ")[2], one.hint, one.harm) for one in v2
    ] == ([(state, MOVE_CLIENTS_HINT, Harm.OBSERVED)] if state else [])


@pytest.mark.parametrize(
    ("flag", "user", "is_on", "is_lockout"),
    [
        ("", "root", True, True),
        ("false", "root", HostError("stopped"), True),
        ("True", "root", True, False),
        ("", "root", False, False),
        ("", "", HostError("stopped"), False),
    ],
)
def test_client_cert_auth_is_a_lockout_only_with_authentication(
    flag: str, user: str, is_on: Any, is_lockout: bool
) -> None:
    old, new = (
        EffectiveSettings({CLIENT_URLS: "https://[::1]:1", "client-cert-auth": value})
        for value in (flag, "true")
    )
    settings = config().model_copy(update={"auth": AuthSection(user=user)})
    run = build_run(config=settings, credentials=Credentials(user, "secret"))
    transitions = {"etcd02": Transition(config().member("etcd02"), old, new)}

    def query(run: Run) -> bool:
        assert [*run.config.names] == ["etcd02"]
        if isinstance(is_on, HostError):
            raise is_on
        return bool(is_on)

    echoed: list[str] = []
    with (
        mock.patch.object(client_access.auth_state, "is_on", query),
        tolerated.printing(echoed.append),
    ):
        found = client_access.compare(run, transitions)
    assert found == [client_access.CERTIFICATE_LOGINS] * is_lockout
    assert ("stopped" in "".join(echoed)) == (flag == "false")
