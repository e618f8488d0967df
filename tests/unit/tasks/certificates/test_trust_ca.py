"""trust-ca: which CAs are added to pki.dir, and for which port."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography import x509

from etcdops import paths
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.pki import extra_cas
from etcdops.pki.ca_rollover import CaRollover
from etcdops.pki.keystore import Keystore
from etcdops.pki.read_certificate import to_pem
from etcdops.remote.runs.run import Run
from etcdops.tasks.certificates import trust_ca
from tests.support.builders.certificates import IS_CA, NOT_CA, certificate
from tests.support.builders.cluster_state import config, serving
from tests.support.builders.keystore import NOW, make_ca
from tests.support.fakes.fleet import FakeFleet

A, B, C = (certificate(f"CN={name}", IS_CA) for name in "abc")


@pytest.fixture
def run(tmp_path: Path) -> Run:
    run = Run(tmp_path / "config.yaml")
    run.config = config()
    run.keystore = Keystore(tmp_path / "pki", run.config.pki)
    make_ca(run.keystore, NOW)
    return run


def trust_file(run: Run, *cas: x509.Certificate) -> None:
    path = run.path.with_name("company.pem")
    path.write_bytes(to_pem(cas))
    trust_ca.trust_ca(run, str(path))


def trust_member(run: Run, monkeypatch: pytest.MonkeyPatch, **facts: object) -> None:
    monkeypatch.setattr(
        trust_ca, "read_facts", lambda host: serving(host.name, **facts)
    )
    run._fleet = FakeFleet()
    trust_ca.trust_ca(run, "etcd02")


def trusted(run: Run) -> list[list[x509.Certificate]]:
    """Return the extra CAs for clients and for peers."""
    return [
        extra_cas.read_all(run.keystore, directory)
        for directory in ("trusted", "trusted-peers")
    ]


@pytest.mark.parametrize(
    "ca",
    [A, certificate("CN=middle", IS_CA, issuer="CN=root"), certificate("CN=v1")],
    ids=["root", "intermediate", "self-signed"],
)
def test_ca_from_a_file_is_trusted_for_clients_only(
    run: Run, ca: x509.Certificate
) -> None:
    trust_file(run, ca)
    assert trusted(run) == [[ca], []]
    path = run.keystore.directory / "trusted" / extra_cas.file_name(ca)
    assert path.stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize("extensions", [[], [NOT_CA]])
def test_file_with_a_leaf_certificate_adds_nothing(run: Run, extensions: list) -> None:
    with pytest.raises(UsageError, match="CN=leaf is not a CA"):
        trust_file(run, A, certificate("CN=leaf", *extensions, issuer="CN=a"))
    assert trusted(run) == [[], []]


@pytest.mark.parametrize("method", ["stat", "read_bytes"])
def test_unreadable_file_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    path = tmp_path / "company.pem"
    path.touch()
    with monkeypatch.context() as patched:
        patched.setattr(Path, method, Mock(side_effect=PermissionError))
        with pytest.raises(OpsError, match=r"company\.pem: cannot be read: "):
            trust_ca._cas_from_file(path)


def test_deploy_is_suggested_only_if_a_ca_was_added(run: Run) -> None:
    for is_new in (True, False):
        run.ui = Mock()
        trust_file(run, A)
        assert ("`inv deploy`" in run.ui.result.call_args.args[0]) is is_new
    assert run.ui.line.call_count == is_new  # the remark about root


def test_unknown_source_is_refused(run: Run) -> None:
    with pytest.raises(UsageError, match="etcd09 is neither"):
        trust_ca.trust_ca(run, "etcd09")


def test_invalid_file_is_named_in_the_error(run: Run) -> None:
    with pytest.raises(UsageError, match=r"company\.pem: "):
        trust_file(run)


def test_dry_run_lists_each_new_ca_once(run: Run) -> None:
    trust_file(run, A)
    run.record_plan = Mock()
    run.dry_run = True
    trust_file(run, A, B, B, *(ca.bundle[0] for _, ca in run.keystore.cas()))
    (line,) = run.record_plan.call_args.args[0]
    assert line.endswith(f"pki/trusted/{extra_cas.file_name(B)}")
    assert trusted(run) == [[A], []]


def test_cas_of_a_member_keep_their_port_unless_rotated_out(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    rollover = CaRollover(run.keystore)
    rollover.add_new_cas(NOW)
    clients, peers = (ca.certificate_pem for _, ca in run.keystore.cas())
    rollover.issue_with_new_cas()
    rollover.trust_only_new_cas()
    trust_member(
        run,
        monkeypatch,
        ca_files={
            paths.CLIENT_CA: (clients + to_pem([A])).decode(),
            paths.PEER_CA: (peers + to_pem([B])).decode(),
        },
        replaced_ca_files={paths.CLIENT_CA: to_pem([C]).decode()},
    )
    assert trusted(run) == [[A, C], [B]]


def test_member_of_a_different_cluster_is_refused(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(Refused) as caught:
        trust_member(run, monkeypatch, ca_files={paths.CLIENT_CA: to_pem([A]).decode()})
    assert [(reason.host, reason.kind) for reason in caught.value.reasons] == [
        ("etcd02", "pki-of-other-cluster")
    ]
    assert trusted(run) == [[], []]


def test_access_of_root_is_mentioned_only_for_a_new_ca(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    for expected in (1, 0):
        trust_file(run, A, B)
        assert capsys.readouterr().err.count("CN root will have full") == expected


def test_other_ca_in_a_copied_bundle_is_imported(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = run.keystore.certificate("ca")
    path.write_bytes(path.read_bytes() + to_pem([A, B]))
    trust_file(run, A)
    assert trusted(run) == [[A], []]
    trust_member(run, monkeypatch, ca_files={paths.CLIENT_CA: path.read_text()})
    assert trusted(run) == [[A, B], []]


def test_new_ca_of_a_rotation_is_not_imported(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    CaRollover(run.keystore).add_new_cas(NOW)
    both = run.keystore.certificate("ca").read_text()
    trust_member(run, monkeypatch, ca_files={paths.CLIENT_CA: both})
    assert trusted(run) == [[], []]


def test_access_of_root_is_mentioned_even_if_a_peer_ca_follows(
    run: Run, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    clients, peers = (ca.certificate_pem for _, ca in run.keystore.cas())
    files = {
        paths.CLIENT_CA: (clients + to_pem([A])).decode(),
        paths.PEER_CA: (peers + to_pem([B])).decode(),
    }
    trust_member(run, monkeypatch, ca_files=files)
    assert "CN root will have full" in capsys.readouterr().err


def test_parent_of_the_own_ca_is_imported_only_from_a_file(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = run.keystore.certificate("ca")
    path.write_bytes(to_pem([certificate("CN=ours", IS_CA, issuer="CN=a"), A]))
    path.with_name("ca-key.pem").unlink()
    monkeypatch.setattr(trust_ca, "_cas_from_member", lambda *_: {"trusted": [A]})
    trust_ca.trust_ca(run, "etcd02")
    assert trusted(run) == [[], []]
    trust_file(run, A)
    assert trusted(run) == [[A], []]
