"""What restore and recover report about a stopped etcd that another tool set up."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops import paths
from etcdops.formats.etcd.runtime import REPAIR_BEFORE_ADOPTING
from etcdops.host_results import HostResults
from etcdops.pki.keystore import MemberPki
from etcdops.remote.hosts.facts import HostFacts, read_facts
from etcdops.remote.hosts.preflight.trusted_cas import pki_of_other_cluster
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.other_installation import replacement_warnings, unread_data
from etcdops.tasks.restore.recover import no_data_to_recover
from tests.support.builders.cluster_state import config, fresh

CA = "-----BEGIN CERTIFICATE-----\nold\n-----END CERTIFICATE-----\n"
DATA = "/var/lib/etcd/member"
NO_CA = MemberPki(None, None, None, None)
KEPT = replace(NO_CA, client_issuer=CA.encode())
DIFFERENT = replace(NO_CA, client_issuer=CA.replace("old", "new").encode())
PLAIN = fresh("etcd01", other_data=(DATA,), other_units=("kv.service",))
TLS = replace(PLAIN, other_cas={"/etc/kv/ca.crt": CA})
STRAY = fresh("etcd01", stray_data=(DATA,))
OTHER_PORTS = dict.fromkeys(
    (DATA, "kv.service"),
    "listen-client-urls=https://kv:2479 listen-peer-urls=https://kv:2480",
)
REPLACES = "replaces another etcd installation, whose settings are not imported"
LOCKOUT = "the CA changes; to keep the old CA, first copy /etc/kv/ca.crt and its key"
CASES = {
    "empty host": (fresh("etcd01"), NO_CA, []),
    "unused package": (replace(PLAIN, other_data=()), NO_CA, []),
    "other ports": (replace(TLS, other_urls=OTHER_PORTS), NO_CA, []),
    "no CA": (TLS, NO_CA, [REPLACES, LOCKOUT]),
    "different CA": (TLS, DIFFERENT, [REPLACES, LOCKOUT]),
    "kept CA": (TLS, KEPT, [REPLACES]),
    "unreadable CA": (
        replace(TLS, other_cas={"/gone": ""}),
        KEPT,
        [REPLACES, "could not check"],
    ),
    "lost data": (replace(TLS, other_data=()), NO_CA, [REPLACES, LOCKOUT]),
    "stays plain": (PLAIN, None, [REPLACES]),
    "gets TLS": (PLAIN, NO_CA, [REPLACES, "cluster.tls to false"]),
    "loses TLS": (TLS, None, [REPLACES, "cluster.tls to true"]),
    "loses TLS without a client CA": (
        replace(PLAIN, other_urls={"kv.service": "listen-client-urls=https://kv:2379"}),
        None,
        [REPLACES, "which use TLS"],
    ),
    "plain with an unused CA": (
        replace(TLS, other_urls={"kv.service": "listen-client-urls=http://kv:2379"}),
        KEPT,
        [REPLACES, "which use plain HTTP"],
    ),
    "two CAs": (
        replace(TLS, other_cas={"/a.crt": CA, "/b.crt": CA}),
        NO_CA,
        [REPLACES, "copy /a.crt or /b.crt"],
    ),
    "stray data": (STRAY, NO_CA, ["any clients"]),
    "stray data and a CA": (STRAY, KEPT, []),
}


@pytest.mark.parametrize(("facts", "pki", "expected"), CASES.values(), ids=CASES)
def test_warnings_match_what_the_clients_lose(
    facts: HostFacts, pki: MemberPki | None, expected: list[str]
) -> None:
    warnings = replacement_warnings(config().member("etcd01"), facts, pki)
    for warning, text in zip(warnings, expected, strict=True):
        assert text in warning.text
        assert warning.host == "etcd01"
        assert warning.hint
        assert "first copy" not in warning.hint or "ca-key.pem" in warning.hint


@pytest.mark.parametrize(
    "settings",
    [
        'ETCD_TRUSTED_CA_FILE="/etc/kv.crt"\nETCD_PEER_TRUSTED_CA_FILE=/etc/peer.crt',
        "ARGS=--peer-trusted-ca-file /etc/peer.crt --trusted-ca-file /etc/kv.crt",
        "client-transport-security: {trusted-ca-file: /etc/kv.crt, auto-tls: false}",
    ],
)
def test_host_reports_the_client_ca_without_a_key(
    fake_hosts: Any, settings: str
) -> None:
    host = fake_hosts["etcd01"]
    host.put("/etc/kv.crt", f"{CA}a private key\n")
    host.put("/etc/kv.env", settings)
    unit = "ExecStart=/usr/bin/etcd\nEnvironmentFile=/etc/kv.env\n"
    host.put("/etc/systemd/system/kv.service", unit)
    facts = fake_hosts.run().fleet.on("etcd01", read_facts)
    assert facts.other_cas == {"/etc/kv.crt": CA}


@pytest.mark.parametrize("facts", [PLAIN, STRAY], ids=["installation", "stray"])
def test_recover_names_the_data_that_it_cannot_read(facts: HostFacts) -> None:
    (refusal,) = no_data_to_recover(OldCluster(HostResults({"etcd01": facts})))
    assert refusal.kind == "no-data"
    assert f"etcd01:{DATA}" in refusal.message
    assert "inv snapshot.rebuild" in refusal.hint


def test_installation_with_our_paths_is_read_once_its_ca_is_copied() -> None:
    facts = replace(
        TLS, data="wal", other_data=(paths.DATA_DIR,), ca_files={paths.CLIENT_CA: CA}
    )
    (refusal,) = pki_of_other_cluster(facts, NO_CA)
    assert "as ca.pem and ca-key.pem" in refusal.hint
    assert REPAIR_BEFORE_ADOPTING in refusal.hint
    assert not list(pki_of_other_cluster(facts, KEPT))
    assert not list(unread_data({"etcd01": facts}))


def test_unread_data_is_named_with_a_way_to_read_it() -> None:
    (warning,) = unread_data({"etcd01": replace(PLAIN, stray_data=("/srv/kv",))})
    assert warning.host == "etcd01"
    assert f"/srv/kv, {DATA}" in warning.message
    assert "inv snapshot.rebuild" in warning.hint
