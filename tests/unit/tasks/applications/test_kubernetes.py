"""Which API servers tasks wait for, and which ones a new CA would lock out."""

from datetime import UTC, datetime, timedelta

import pytest

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.output import Reporter
from etcdops.pki.ca import CA, LeafRequest
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import state_keys
from etcdops.tasks.applications.api_server import ApiServer
from etcdops.tasks.applications.kubernetes import Kubernetes, ca_rotation_refusals
from tests.support.recordings import snapshots

NOW = datetime.now(UTC)
YEAR = timedelta(days=365)
OLD = CA.create("old", "ecdsa-p256", YEAR, NOW)
NEW = CA.create("new", "ecdsa-p256", YEAR, NOW)


def keys(**servers):
    """Return Kubernetes keys, given the revision of each API server's lease key."""
    changes = {f"masterleases/{name}": changed for name, changed in servers.items()}
    return {
        f"/k8s/{name}": KeyValue(b"", b"", changed)
        for name, changed in (changes | {"namespaces/kube-system": 1}).items()
    }


def test_restore_waits_for_the_current_api_servers():
    assert Kubernetes.after_restore_of(keys(a=1), keys(b=1)).servers == ["b"]
    assert Kubernetes.after_restore_of(keys(a=1), {}).servers == ["a"]
    assert Kubernetes.after_restore_of({}, keys(b=1)) is None


@pytest.mark.parametrize(
    ("directory", "expected"),
    [("/srv/pki", "/srv/pki"), ("/a';b", "/etc/kubernetes/pki")],
)
def test_kubeadm_command_uses_a_safe_certificate_directory(
    tmp_path, directory, expected
):
    text = f"apiServer: {{}}\ncertificatesDir: {directory}\netcd:\n  local: {{}}\n"
    config = KeyValue(b"", text.encode(), 1)
    restored = keys(a=1) | {"/k8s/configmaps/kube-system/kubeadm-config": config}
    run = Run(tmp_path, Reporter())
    run.config = snapshots.config(tmp_path)
    known = Kubernetes.after_restore_of(restored, keys(b=1))
    _, for_kubeadm = known.left_to_do(run, in_pods=False)
    assert f'"caFile": "{expected}/etcd/ca.crt"' in for_kubeadm.hint


@pytest.mark.parametrize(("written", "works"), [(9, False), (10, True)])
def test_api_server_is_up_only_after_it_rewrites_its_key(
    monkeypatch, tmp_path, written, works
):
    reading = state_keys.KeyReading(keys(a=10, b=written), 9)
    monkeypatch.setattr(state_keys, "read_prefixes", lambda run, directories: reading)
    (outcome,) = Kubernetes.find(keys(a=1, b=1)).wait(Run(tmp_path, Reporter()), 0)
    assert outcome.works is works


@pytest.mark.parametrize(
    ("cas", "issuer", "has_read", "refused"),
    [
        ([OLD], OLD, True, [True, True]),
        ([OLD, NEW], OLD, False, [True, True]),
        ([OLD, NEW], OLD, True, [False, True]),
        ([OLD, NEW], NEW, True, [False, False]),
    ],
)
def test_rotation_stage_is_refused_until_the_api_server_is_ready(
    cas, issuer, has_read, refused
):
    pair = issuer.issue(LeafRequest("client", "api"), "ecdsa-p256", YEAR, NOW)
    bundle = b"".join(ca.certificate_pem for ca in cas)
    server = ApiServer("own.crt", pair.certificate_pem, "ca.crt", bundle, "7", has_read)
    assert refused == [
        bool(list(ca_rotation_refusals({"etcd01": server}, NEW.issuers[0], stage)))
        for stage in (ClientImpact.NEW_CA_SIGNS, ClientImpact.OLD_CA_ENDS)
    ]


def test_api_server_with_damaged_files_trusts_no_ca():
    server = ApiServer("own.crt", b"damaged", "ca.crt", b"damaged")
    assert not server.trusts(NEW.issuers[0])
    assert not server.is_signed_by(NEW.issuers[0])
