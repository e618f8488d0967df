"""Saving the project directory to the store, and fetching it with ``init --from``."""

import json
import shutil
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import pyrage
import pytest

from etcdops import atomic_file
from etcdops.config.edit_config import Draft
from etcdops.config.load import ConfigError, parse_config
from etcdops.errors import NeedsAttention, Refused, Unhealthy, UsageError
from etcdops.host_results import HostResults
from etcdops.pki import passwords, revocation
from etcdops.pki.ca import LeafRequest
from etcdops.pki.ca_rollover import CaRollover
from etcdops.recovery.plan.timeline_record import TimelineRecord
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import ProjectRecord
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.address import parse_address, store_address
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.tasks.init.adapt_config import with_store
from etcdops.tasks.init.fetch import fetch_directory
from etcdops.tasks.restore.access_cutover import AccessCutover
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.stale_directory import StaleDirectory
from etcdops.tasks.status.collect import _read_store
from tests.support.builders import keystore
from tests.support.fakes.control_machines import Machines, push
from tests.support.recordings import snapshots


@pytest.fixture
def machines(tmp_path: Path) -> Machines:
    return Machines(tmp_path)


def test_fetched_directory_matches_the_original(machines: Machines) -> None:
    machines.write("new/keys/ssh", "")
    run = machines.fetch("new")
    assert run.path.read_text() == machines.text
    assert machines.pki("new") == machines.pki("first")
    assert (run.keystore.directory / "ca-key.pem").stat().st_mode & 0o777 == 0o600
    assert push(run) and len(machines.records) == 1
    assert b"PRIVATE KEY" not in machines.records[0].read_bytes()


def test_unrelated_secrets_are_never_stored(machines: Machines) -> None:
    before = machines.pki("first")
    machines.write("first/pki/age.txt", (machines.root / "age.txt").read_text())
    machines.write("first/pki/id", "-----BEGIN OPENSSH PRIVATE KEY-----")
    machines.write("first/pki/aws", "AWS_SECRET_ACCESS_KEY=1")
    machines.write("first/pki/notes.txt", "mine")
    assert "is older" in machines.stored("first").warning.message
    push(machines.run("first"))
    assert machines.stored("first").warning is None
    machines.fetch("new")
    assert machines.pki("new") == {**before, "notes.txt": b"mine"}


@pytest.mark.parametrize(
    ("hosts", "members"),
    [
        ("192.0.2.7,192.0.2.8", ["etcd01 192.0.2.7 ", "etcd02 192.0.2.8 "]),
        ("ops@192.0.2.7", ["etcd01 192.0.2.7 ops@192.0.2.7"]),
        (
            "192.0.2.7,192.0.2.1,192.0.2.9",
            ["etcd02 192.0.2.7 ", "etcd01 192.0.2.1 old-host", "etcd03 192.0.2.9 "],
        ),
    ],
)
def test_given_hosts_replace_the_member_addresses(machines, hosts, members) -> None:
    config = machines.fetch("new", hosts).config
    assert [f"{one.name} {one.address} {one.ssh}" for one in config.members] == members


def test_other_hosts_are_stored_only_after_a_restore(machines, capsys) -> None:
    rehearsal = machines.fetch("new", "192.0.2.7")
    machines.deploy("new", Sync.NEVER_BLOCKED)
    assert (
        capsys.readouterr().err.count("the store's cluster test is at 192.0.2.1") == 1
    )
    assert len(machines.records) == 1
    assert machines.stored("first").warning is None

    later = snapshots.NOW + timedelta(hours=1)
    record = TimelineRecord(
        cluster="test",
        cluster_id="b2",
        cause="restore",
        chosen=True,
        parent="a1",
        began=later,
        order=later,
        addresses=("192.0.2.7",),
    )
    machines.store.put(f"timelines/{record.name}", record.model_dump_json().encode())
    assert push(rehearsal)
    assert machines.fetch("later").config.peer_hosts == {"192.0.2.7"}


def test_status_has_the_address_of_a_store_without_a_copy(machines) -> None:
    shutil.rmtree(machines.root / "store/folder")
    (machines.root / "first/pki/stored.json").unlink()
    machines.write("first/config.yaml", machines.text.partition("  include_")[0])
    run = machines.run("first")
    line, _ = _read_store(Repository(run))
    assert line.endswith(f": `etcdops init --from={store_address(run.config)}`")
    shutil.rmtree(machines.root / "store")
    assert _read_store(Repository(run)) == ("", None)


def test_an_application_that_only_the_store_knows_is_locked_out(
    machines, capsys
) -> None:
    def restore(name: str, golden: str = "large") -> None:
        """Check access after a restore.

        Authentication is on only in the snapshot "large", whose only user is root.
        """
        run = machines.run(name)
        path = snapshots.put(machines.root / "b.db", snapshots.content(golden))
        snapshot = SimpleNamespace(path=path)
        access = AccessCutover.plan(run, OldCluster(HostResults({})), snapshot, None)
        handover = ApplicationCutover(run, None, snapshot, {}, access, as_it_is=False)
        StaleDirectory(run, machines.stored(name)).require_access(handover)

    def add(name: str) -> None:
        record = json.dumps({"name": name, "prefix": "/"})
        machines.write(f"first/pki/clients/{name}/application.json", record)
        first.update(
            keystore.NOW, {f"clients/{name}/client": LeafRequest("client", name)}
        )

    first = machines.run("first").keystore
    shutil.copytree(machines.root / "first", machines.root / "old")
    for name in ("shop", "root", "laptop"):
        add(name)
    push(machines.run("first"))
    machines.write("old/config.yaml", machines.text.replace("true", "false"))
    assert (
        "is missing laptop, root, shop"
        in machines.stored("old").outdated_reason.message
    )
    serials = revocation.serials_in(first.directory / "clients/laptop")
    revocation.add(first.directory, serials, keystore.NOW, for_members=False)
    shutil.rmtree(first.directory / "clients/laptop")
    push(machines.run("first"))
    restore("old", "3.6.16")
    restore("first")
    with pytest.raises(
        Unhealthy, match=r"but shop is locked out.*shop --prefix=PREFIX`$"
    ):
        restore("old")
    assert "may be locked out" not in capsys.readouterr().err

    machines.write("first/pki/clients/root/former-passwords", "one\n")
    machines.write("first/pki/clients/root/password", "two")
    push(machines.run("first"))
    with pytest.raises(Unhealthy):
        restore("old")
    assert "root may be locked out" in capsys.readouterr().err


def test_revocation_counts_even_if_an_earlier_certificate_is_lost() -> None:
    stored = PkiMetadata(applications={"A": "shop"})
    stored = PkiMetadata(applications={"B": "shop"}).merged_with(stored)
    assert PkiMetadata().missing_applications(stored) == ["shop"]
    assert PkiMetadata(revoked=("B",)).missing_applications(stored) == []


def test_password_set_last_is_the_newest_without_copies(machines: Machines) -> None:
    def renew(name: str, password: str) -> None:
        with machines.task(name) as run:
            atomic_file.write([passwords.history(run.keystore.directory, "patroni")])
            machines.write(f"{name}/pki/clients/patroni/password", password)

    machines.set("first", "backup.include_folder", False)
    renew("first", "one")
    machines.copy("second")
    renew("first", "two")
    renew("second", "three")
    assert "outdated password for patroni" in machines.stored("first").warning.message
    assert machines.stored("second").warning is None


def test_stale_directory_is_not_stored_and_loses_no_files(machines: Machines) -> None:
    shutil.copytree(machines.root / "first", machines.root / "old")
    first = machines.run("first")
    machines.write("first/pki/clients/shop/password", "new")
    machines.write("first/config.yaml", f"{machines.text}  compress: true\n")
    shutil.rmtree(first.keystore.directory / "members/etcd02")
    revocation.add(first.keystore.directory, [1], keystore.NOW, for_members=False)
    push(first)

    old = machines.run("old")
    machines.write("old/pki/clients/own/client.pem", "only here")
    revocation.add(old.keystore.directory, [2], keystore.NOW, for_members=False)
    before = machines.pki("old")
    machines.set("old", "backup.age.identity", None)  # it cannot read the copy
    push(old)
    assert "init --from=" in machines.stored("old").outdated_reason.hint
    assert machines.stored("old").stored_facts.revoked == ("1", "2")
    with pytest.raises(
        NeedsAttention, match="that copy is missing the revocation of 1 cert"
    ):
        machines.fetch("new")
    assert "clients/own/client.pem" not in machines.pki("new")

    assert machines.fetch("old").config.backup.compress
    assert machines.pki("old").keys() == {
        *machines.pki("first"),
        "clients/own/client.pem",
    }
    assert revocation.read(old.keystore.directory) == {1, 2}
    (aside,) = machines.root.glob("old/replaced-*/pki")
    assert {name: (aside / name).read_bytes() for name in before} == before
    assert machines.stored("old").outdated_reason is None


def test_metadata_reveals_a_stale_directory_without_a_copy(machines: Machines) -> None:
    machines.write("first/config.yaml", machines.text.replace("true", "false"))
    machines.write("first/pki/clients/shop/password", "old")
    first = machines.run("first")
    rollover = CaRollover(first.keystore)
    for name, step in {
        "before": lambda: rollover.add_new_cas(keystore.NOW),
        "midway": rollover.issue_with_new_cas,
    }.items():
        shutil.copytree(machines.root / "first", machines.root / name)
        step()
    rollover.trust_only_new_cas()
    rollover.retire_old_cas(keystore.NOW)
    machines.write("first/pki/clients/shop/former-passwords", "older")
    push(first)
    for name in ("before", "midway"):
        push(machines.run(name))
        message = machines.stored(name).outdated_reason.message
        assert (
            "is missing the cluster's latest CAs" in message
            and "outdated password for shop" in message
        )
    assert machines.stored("first").outdated_reason is None


def test_manually_copied_client_directory_is_not_an_application(machines) -> None:
    machines.write("first/pki/clients/shop/password", "new")
    machines.write("first/pki/clients/shop (old)/password", "old")
    assert push(machines.run("first"))
    assert machines.stored("first").stored_facts.passwords == {"shop": 1}


def test_next_run_completes_a_killed_save(machines: Machines) -> None:
    machines.write("first/pki/notes.txt", "new")
    first = machines.run("first")
    assert keystore.killed(1, lambda: push(first), "replace")
    assert machines.stored("first").warning
    assert keystore.killed(2, lambda: push(first), "replace")
    assert push(first)
    assert [path.suffix for path in machines.records] == [".jsonl", ".jsonl"]
    machines.write("first/pki/notes.txt", "newer")
    assert machines.stored("first").outdated_reason is None


def test_unrelated_cas_do_not_make_other_directories_stale(machines: Machines) -> None:
    """This happens after a rehearsal without pki.dir."""
    machines.write("anew/config.yaml", machines.text)
    fresh = machines.run("anew")
    keystore.make_ca(fresh.keystore, keystore.NOW)
    push(fresh)
    assert "different CAs" in machines.stored("anew").warning.message
    assert machines.stored("first").warning is None
    machines.fetch("new")
    assert machines.pki("new") == machines.pki("first")

    assert "inv rotate-ca" in machines.stored("anew").warning.hint
    machines.sync("anew", Sync.DEPLOYS | Sync.NEW_CAS)
    machines.fetch("later")
    assert machines.pki("later") == machines.pki("anew")


def test_unsealed_copy_must_be_reviewed_interactively(
    machines, capsys, monkeypatch
) -> None:
    evil = f"{machines.text}notify: {{command: do-harm}}\npki: {{dir: ../out}}\n"
    ca = machines.pki("first")["ca.pem"]
    machines.forge({"config.yaml": evil.encode(), "pki/trusted/evil.pem": ca})
    with pytest.raises(Refused, match="must be reviewed interactively"):
        machines.fetch("new")
    shown = capsys.readouterr().err
    assert 'notify.command: "do-harm"' in shown and "pki/trusted/evil.pem" in shown
    assert not [*(machines.root / "new").iterdir()]

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("builtins.input", lambda: "no")
    with pytest.raises(NeedsAttention, match="were skipped"):
        machines.fetch("new")
    assert not machines.run("new").config.notify
    monkeypatch.setattr("builtins.input", lambda: "yes")
    assert machines.fetch("agreed").config.pki.dir == "pki"
    assert not (machines.root / "out").exists()
    push(machines.run("new"))
    assert not machines.fetch("later").config.notify


@pytest.mark.parametrize("name", ["pki/../../x", "/x", "inv", "pki/.git/x", "pki//x"])
def test_unsafe_file_names_in_a_copy_are_rejected(
    machines: Machines, name: str
) -> None:
    machines.forge({"config.yaml": machines.text.encode(), name: b"x"})
    with pytest.raises(NeedsAttention):
        machines.fetch("new")
    assert machines.pki("new") == machines.pki("first")
    assert not [*machines.root.rglob("x")]


def test_invalid_forged_config_does_not_hide_the_real_copy(machines) -> None:
    machines.forge({"config.yaml": b"cluster: ["})
    with pytest.raises(NeedsAttention, match="000001"):
        machines.fetch("new")
    assert machines.pki("new") == machines.pki("first")


def test_a_forged_high_number_does_not_hide_later_copies(machines) -> None:
    record = ProjectRecord(cluster="test", number=10**18 - 1, facts=PkiMetadata())
    records.add_record(machines.store, record, AgeKeys(None, Path))
    machines.write("first/pki/notes.txt", "new")
    push(machines.run("first"))
    machines.fetch("new")
    assert machines.pki("new")["notes.txt"] == b"new"


def test_a_changed_or_renamed_record_is_not_used(machines: Machines) -> None:
    (old,) = machines.records
    machines.write("first/pki/notes.txt", "new")
    push(machines.run("first"))
    shutil.copy(old, old.with_name(old.name.replace("000001", "000007")))
    line, seals = old.read_bytes().splitlines()
    record = ProjectRecord.model_validate({**json.loads(line), "number": 8})
    path = records.add_record(machines.store, record, AgeKeys(None, Path)).path
    machines.store.put(path, record.model_dump_json().encode() + b"\n" + seals)
    with pytest.raises(NeedsAttention, match="000002"):
        machines.fetch("new")
    assert machines.pki("new") == machines.pki("first")


def test_older_genuine_copy_does_not_roll_a_directory_back(machines: Machines) -> None:
    machines.write("first/pki/notes.txt", "new")
    push(machines.run("first"))
    machines.records[-1].unlink()
    machines.fetch("first")
    machines.fetch("new")
    assert machines.pki("new")["notes.txt"] == b"new"


def test_config_is_built_from_manifests_without_a_copy(machines) -> None:
    shutil.rmtree(machines.root / "store/folder")
    config = machines.fetch("new", "192.0.2.7").config
    (manifest,) = machines.store.manifests()
    assert (config.cluster.name, config.cluster.version) == (
        "test",
        manifest.etcd_version,
    )
    assert [member.address for member in config.members] == ["192.0.2.7"]
    assert store_address(config) == machines.store.where
    assert (
        config.backup.age.recipients
        == machines.run("first").config.backup.age.recipients
    )


def test_invalid_input_is_reported(machines: Machines) -> None:
    run = machines.run("new")
    machines.write("other.txt", str(pyrage.x25519.Identity.generate()))
    for store, key, words in [
        ("nowhere", "age.txt", "has no backup"),
        ("store", "", "is encrypted"),
        ("store", "missing.txt", "cannot be read"),
        ("store", "other.txt", "cannot read"),
    ]:
        identity = key and str(machines.root / key)
        with pytest.raises(UsageError, match=words):
            fetch_directory(run, str(machines.root / store), identity, "", "")
    with pytest.raises(ConfigError, match=r"needs backup\.age"):
        parse_config(machines.text.partition("  age:")[0], run.path)


@pytest.mark.parametrize(
    "address",
    [
        "s3://bucket",
        "s3://bucket/etcd/prod?endpoint=https://s3.example.net:9000&region=eu",
        "sftp://ops@Backup.example.net:2222/my%20backups",
        "sftp://[2001:db8::1]/prod",
        "/mnt/backups",
    ],
)
def test_store_address_survives_a_round_trip(machines: Machines, address: str) -> None:
    path = machines.run("first").path
    content = machines.text.encode()
    for store in ("sftp://other/place", address):
        draft = with_store(Draft.parse(content, path), parse_address(store)[0])
        content = draft.render("set the store")
    assert store_address(parse_config(content.decode(), path)) == address


@pytest.mark.parametrize(
    ("ssh_config", "login"),
    [("", "ops@store"), ("Host store\nUser own\nPort 2222", "own@store:2222")],
)
def test_an_sftp_address_has_the_login_that_is_used(
    machines: Machines, monkeypatch, ssh_config: str, login: str
) -> None:
    machines.write("home/.ssh/config", ssh_config)
    monkeypatch.setenv("HOME", str(machines.root / "home"))
    text = machines.text.replace("dir: ../store", "sftp: {host: store, path: prod}")
    old = Draft.parse(text.encode(), machines.run("first").path)
    old = old.with_value("ssh.user", "ops")
    address = store_address(old.config)
    assert address == f"sftp://{login}/prod"
    assert with_store(old, parse_address(address)[0]) == old

    machines.write("home/.ssh/config", "")  # as on a new machine
    assert store_address(with_store(old, parse_address(address)[0]).config) == address


def test_fetched_directory_keeps_the_age_key_out_of_git(machines) -> None:
    directory = machines.root / "new"
    directory.mkdir()
    shutil.copy(machines.root / "age.txt", directory / "secret")
    machines.fetch("new", key="new/secret")
    assert {"*.db", "/secret"} <= {*(directory / ".gitignore").read_text().split()}
