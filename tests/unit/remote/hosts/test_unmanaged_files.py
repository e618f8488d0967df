"""Tests for distinguishing outdated managed files from unmanaged ones."""

import subprocess
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.settings import PkiSection
from etcdops.errors import Reason, UsageError
from etcdops.formats.etcd.runtime import AdoptedUnit
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.extra_cas import certificates_in
from etcdops.pki.keystore import Keystore, MemberPki
from etcdops.pki.read_certificate import inspect
from etcdops.pki.renewal import renew_from
from etcdops.remote.hosts import desired, unmanaged_files
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import CA_VARIABLES, fingerprints
from etcdops.remote.hosts.resources import Change, File, diff, facts_after
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.hosts.tls_stage import TlsStage
from tests.support.builders.cluster_state import TOKEN, config, serving
from tests.support.builders.cluster_state import path as path_fact
from tests.support.builders.keystore import make_ca, make_leaves

NOW = datetime.now(UTC)
YEAR = timedelta(days=365)
COMPANY = CA.create("Company", "ecdsa-p256", YEAR, NOW)
MEMBER = config().member("etcd02")


def create_store(directory: Path) -> Keystore:
    store = Keystore(directory, PkiSection())
    make_ca(store, NOW - YEAR)
    make_leaves(store, [MEMBER], NOW)
    return store


@pytest.fixture
def store(tmp_path: Path) -> Keystore:
    return create_store(tmp_path)


@cache
def issued() -> tuple[CA, MemberPki]:
    """Return the client CA and the member's files, for tests that change neither."""
    with TemporaryDirectory() as directory:
        store = create_store(Path(directory))
        return store.load_ca("ca"), store.member_files(MEMBER, NOW)


def outcome(path: str, pem: bytes, **changed: Any) -> str:
    """Return how this file is handled on a host that has no other changes."""
    pki = issued()[1]
    want = DesiredHost(config(), MEMBER, serving(), TOKEN, pki)
    facts = facts_after(diff(desired.distribute(want), serving()), serving())
    file = replace(facts.paths[path], sha256="other", **changed)
    kind = "ca_files" if path == paths.CLIENT_CA else "certificates"
    content = {kind: {path: pem.decode()}}
    want = replace(
        want, facts=replace(facts, paths={**facts.paths, path: file}, **content)
    )
    changes = diff(desired.distribute(want), want.facts)
    found = unmanaged_files.find_in_changes(want, changes, NOW)
    if unmanaged_files.without_unmanaged(changes, found):
        return "upkeep replaces"
    return "deploy asks" if found[0].locks_out else "deploy warns"


@pytest.mark.parametrize(
    ("is_ours", "result"),
    [(False, "deploy asks"), (None, "deploy asks"), (True, "deploy warns")],
)
def test_upkeep_removes_no_ca(is_ours: bool | None, result: str) -> None:
    both = issued()[0].certificate_pem + COMPANY.certificate_pem
    assert outcome(paths.CLIENT_CA, both, is_ours=is_ours) == result


@pytest.mark.parametrize(
    ("ca", "names", "days_old", "is_ours", "result"),
    [
        (None, ("old.example",), 0, True, "upkeep replaces"),
        (None, (), 0, None, "upkeep replaces"),
        (None, (), 0, False, "deploy warns"),
        (None, (), 360, False, "upkeep replaces"),
        (None, ("lb.example",), 360, False, "deploy asks"),
        (None, ("lb.example",), 0, None, "deploy warns"),
        (COMPANY, (), 0, None, "deploy asks"),
    ],
)
def test_upkeep_replaces_a_certificate_only_if_that_is_safe(
    ca: CA | None,
    names: tuple[str, ...],
    days_old: int,
    is_ours: bool | None,
    result: str,
) -> None:
    issuer = ca or issued()[0]
    request = LeafRequest("server", "etcd02", names)
    pair = issuer.issue(request, "ecdsa-p256", YEAR, NOW - timedelta(days=days_old))
    assert outcome(paths.SERVER, pair.certificate_pem, is_ours=is_ours) == result


def test_upkeep_keeps_a_symlink_but_replaces_an_empty_file() -> None:
    assert outcome(paths.SERVER, b"", kind="link") == "deploy warns"
    assert outcome(paths.SERVER, b"", is_ours=False) == "upkeep replaces"


@cache
def deployed() -> DesiredHost:
    """Return a host that needs no changes."""
    target = DesiredHost(config(), MEMBER, serving(), TOKEN, issued()[1])
    changes = diff(desired.resources(target), serving())
    return replace(target, facts=facts_after(changes, serving()))


def with_facts(target: DesiredHost, **known: Any) -> DesiredHost:
    return replace(target, facts=replace(target.facts, **known))


def with_path(target: DesiredHost, name: str, /, **changed: Any) -> DesiredHost:
    fact = replace(target.facts.paths.get(name, path_fact()), **changed)
    return with_facts(target, paths={**target.facts.paths, name: fact})


def found_on(target: DesiredHost, now: datetime = NOW) -> list[tuple[str, bool]]:
    """Return the path of each unmanaged file, and whether replacing it locks out."""
    found = unmanaged_files.find(target, now)
    for file in found:
        assert file.reason.host == "etcd02"
        assert file.path in file.reason.message
        assert file.reason.hint
    return [(file.path, file.locks_out) for file in found]


EDITED = {"sha256": "other", "is_ours": False}
ETCDCTL = f"{paths.BIN_DIR}/etcdctl"


@pytest.mark.parametrize(
    ("name", "changed", "count"),
    [
        (paths.CONF, EDITED, 1),
        (paths.CONF, {"sha256": "other", "is_ours": True}, 0),
        (paths.CONF, {"sha256": "other", "is_ours": None}, 0),
        (paths.CONF, {"kind": "link", "mode": 0o777}, 1),
        (paths.CONF, {"mode": 0o666}, 1),
        (paths.SERVER, {"owner": "root:app"}, 1),
        (paths.UNIT, {"mode": 0o666}, 0),
        (paths.UNIT, EDITED, 1),
        (paths.CLIENT_CA, EDITED, 0),  # it contains no CA
        (paths.BACKUP_TIMER, EDITED, 1),
        (paths.BACKUP_TIMER, {"is_ours": True}, 0),
        (paths.CURRENT, {"target": "3.5.30"}, 0),
        (ETCDCTL, {"kind": "link", "target": "/usr/bin/etcdctl"}, 1),
    ],
)
def test_only_a_manual_change_makes_a_file_unmanaged(name, changed, count):
    target = with_path(deployed(), name, **changed)
    assert found_on(target) == [(name, False)] * count


@pytest.mark.parametrize(
    ("name", "mode", "owner", "locks_out"),
    [
        (paths.SERVER, 0o640, "etcd:app", True),
        (paths.CLIENT, 0o604, "root:root", True),
        (paths.PEER, 0o600, "app:app", True),
        (paths.SERVER, 0o400, "etcd:etcd", False),
        (paths.SERVER, 0o711, "root:root", False),
        (paths.CONF, 0o666, "app:app", False),
    ],
)
def test_resetting_a_shared_key_locks_out_only_in_an_adopted_cluster(
    name: str, mode: int, owner: str, locks_out: bool
) -> None:
    target = with_path(deployed(), name, mode=mode, owner=owner)
    assert found_on(replace(target, was_adopted=True)) == [(name, locks_out)]
    assert found_on(target) == [(name, False)]


@pytest.mark.parametrize(
    ("name", "task"), [(paths.UNIT, "deploy"), (paths.BACKUP, "snapshot.schedule")]
)
def test_hint_names_the_task_that_replaces_the_file(name: str, task: str) -> None:
    (file,) = unmanaged_files.find(with_path(deployed(), name, **EDITED), NOW)
    assert file.reason.hint.split()[0] == task


def test_ca_that_has_yet_to_be_generated_is_not_compared() -> None:
    target = replace(deployed(), pki=replace(deployed().pki, client_ca=None))
    assert found_on(target) == []


def test_edited_revocation_list_is_replaced() -> None:
    target = with_path(deployed(), paths.REVOKED, **EDITED)
    changes = diff([File(paths.REVOKED, b"list")], target.facts)
    assert unmanaged_files.find_in_changes(target, changes, NOW) == []


def test_added_setting_is_reported_instead_of_its_file() -> None:
    target = with_path(deployed(), paths.CONF, **EDITED)
    conf = {**target.facts.conf, "GOGC": "50"}
    (file,) = unmanaged_files.find(with_facts(target, conf=conf), NOW)
    assert (file.path, "GOGC=50" in file.reason.message) == (paths.CONF, True)


@pytest.mark.parametrize(
    "known",
    [
        {"identity": {}},
        {"runtime": AdoptedUnit()},
        {"ca_files": {paths.CLIENT_CA: COMPANY.certificate_pem.decode()}},
    ],
    ids=["not a member", "adopted", "other pki.dir"],
)
def test_host_that_was_not_deployed_from_here_has_no_unmanaged_files(known):
    target = with_path(deployed(), paths.CONF, **EDITED)
    assert found_on(with_facts(target, **known)) == []


@pytest.mark.parametrize("name", [paths.CLIENT_CA, paths.PEER_CA])
@pytest.mark.parametrize(
    ("where", "origin", "locks_out"),
    [
        ("ca_files", "added by hand", True),
        ("ca_files", "loaded from a deploy", False),
        ("ca_files", "being replaced", False),
        ("replaced_ca_files", "added by hand", False),
    ],
)
def test_removing_a_ca_locks_out_only_if_it_was_added_by_hand(
    name: str, where: str, origin: str, locks_out: bool
) -> None:
    target = with_path(deployed(), name, **EDITED)
    pki = target.pki
    own = {paths.CLIENT_CA: pki.client_ca.decode(), paths.PEER_CA: pki.peer_ca.decode()}
    both = own[name] + COMPANY.certificate_pem.decode()
    target = with_facts(target, **{"ca_files": own, where: {**own, name: both}})
    if origin == "loaded from a deploy":
        running = {CA_VARIABLES[name]: ",".join(fingerprints(both))}
        target = with_facts(target, running=running)
    if origin == "being replaced":
        target = replace(target, pki=replace(pki, replaced_cas=COMPANY.certificate_pem))
    assert found_on(target) == [(name, locks_out)]
    if origin != "being replaced":
        (file,) = unmanaged_files.find(target, NOW)
        who = "clients" if name == paths.CLIENT_CA else "members"
        verb = "has" if where == "ca_files" else "no longer has"
        assert file.reason.message.startswith(f"{name} {verb} the CA CN=Company")
        assert f" the {who} of " in file.reason.message


@pytest.mark.parametrize(
    ("name", "ca", "names", "locks_out"),
    [
        (paths.SERVER, COMPANY, (), True),
        (paths.PEER, COMPANY, (), False),
        (paths.PEER, None, ("lb.example",), True),
        (paths.CLIENT, None, ("lb.example",), False),
    ],
)
def test_replaced_certificate_is_kept_until_it_expires(
    name: str, ca: CA | None, names: tuple[str, ...], locks_out: bool
) -> None:
    request = LeafRequest("server", "etcd02", names)
    pem = (ca or issued()[0]).issue(request, "ecdsa-p256", YEAR, NOW)
    target = with_path(deployed(), name, **EDITED)
    target = with_facts(target, certificates={name: pem.certificate_pem.decode()})
    assert found_on(target) == [(name, locks_out)]
    expiry = certificates_in(pem.certificate_pem)[0].not_valid_after_utc
    assert found_on(target, expiry) == []


def with_server_certificate(*names: str) -> DesiredHost:
    """Return a host whose certificate was replaced by one from the cluster's CA."""
    request = LeafRequest("server", "etcd02", names)
    pem = issued()[0].issue(request, "ecdsa-p256", YEAR, NOW).certificate_pem
    target = with_path(deployed(), paths.SERVER, **EDITED)
    return with_facts(target, certificates={paths.SERVER: pem.decode()})


def test_hint_lists_the_names_that_would_be_lost() -> None:
    (file,) = unmanaged_files.find(with_server_certificate("lb.example"), NOW)
    assert """pki.names '["lb.example"]'""" in file.reason.hint


def test_replaced_certificate_is_renewed_as_soon_as_it_is_due() -> None:
    target = with_server_certificate()
    due = renew_from(inspect(target.facts.certificates[paths.SERVER].encode()))
    assert found_on(target, due - timedelta(seconds=1)) == [(paths.SERVER, False)]
    assert found_on(target, due) == []


@pytest.mark.parametrize(
    ("unmanaged", "skipped"),
    [
        ([], set()),
        ([paths.CONF], {paths.CONF}),
        ([paths.PEER_CA], {paths.CLIENT_CA, paths.PEER_CA, paths.TRUST}),
        (
            [paths.SERVER, paths.CLIENT_KEY],
            {paths.SERVER, paths.SERVER_KEY, paths.CLIENT, paths.CLIENT_KEY},
        ),
        ([paths.PEER, paths.CONF], {paths.PEER, paths.PEER_KEY, paths.CONF}),
    ],
)
def test_files_that_belong_together_are_skipped_together(unmanaged, skipped) -> None:
    names = {paths.CONF}.union(*unmanaged_files.FILE_GROUPS)
    changes = [Change(File(name, b""), "new") for name in names]
    files = [unmanaged_files.UnmanagedFile(name, Reason("")) for name in unmanaged]
    kept = unmanaged_files.without_unmanaged(changes, files)
    assert {change.resource.path for change in kept} == names - skipped


def test_extra_ca_is_trusted_for_clients_only_and_sent_without_key(
    store: Keystore,
) -> None:
    file = store.directory / "trusted/company.crt"
    file.parent.mkdir()
    file.write_bytes(COMPANY.key_pem + COMPANY.certificate_pem)
    pki = store.member_files(MEMBER, NOW)
    assert pki.client_ca == store.read("ca.pem") + COMPANY.certificate_pem
    assert pki.peer_ca == store.read("peer-ca.pem")
    file.write_bytes(COMPANY.certificate_pem[:200])
    with pytest.raises(UsageError, match=r"company\.crt: .* it is truncated"):
        store.member_files(MEMBER, NOW)


@pytest.mark.linux
def test_many_renewals_do_not_evict_digests_of_other_files(tmp_path: Path) -> None:
    renewals = [f"{number}  server.pem" for number in range(400)]
    (tmp_path / "digests").write_text("\n".join(["0  etcd.conf", *renewals, ""]))
    (tmp_path / "peer.pem.etcdops-new").touch()
    script = '. "$0"; written=digests; stage_digests peer.pem.etcdops-new'
    functions = paths.script("written-files.sh")
    subprocess.run(["sh", "-ec", script, functions], cwd=tmp_path, check=True)
    *kept, new = (tmp_path / "digests.etcdops-new").read_text().splitlines()
    assert kept == ["0  etcd.conf", *renewals[-20:]]
    assert new.endswith("  peer.pem")


@pytest.mark.parametrize(
    ("where", "stage", "sends_cas", "is_lost"),
    [
        ("ca_files", TlsStage.TLS, True, True),
        ("ca_files", TlsStage.TLS, False, False),
        ("replaced_ca_files", TlsStage.TLS, False, True),
        ("ca_files", TlsStage.PLAIN, True, False),
    ],
    ids=["deploy", "upgrade", "upgrade after distribute", "enable-tls"],
)
def test_an_added_ca_counts_only_for_a_restart_that_loses_it(
    store: Keystore, where: str, stage: TlsStage, sends_cas: bool, is_lost: bool
) -> None:
    pki = store.member_files(MEMBER, NOW)
    want = DesiredHost(config(), MEMBER, serving(), TOKEN, pki, stage=stage)
    running = parse_conf((desired.etcd_conf(want) + desired._trust_env(pki)).decode())
    both = {paths.CLIENT_CA: (pki.client_ca + COMPANY.certificate_pem).decode()}
    want = replace(want, facts=replace(want.facts, running=running, **{where: both}))
    assert bool(desired.restart_reason(want, sends_cas=sends_cas)) is is_lost
