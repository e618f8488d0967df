"""The operations that write files on the control machine, on a small project.

Add a new one here, and test_local_writes.py holds it to the rules that all share.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from etcdops.config import edit_config
from etcdops.pki import passwords, revocation, signing_requests
from etcdops.pki.auth_record import AuthRecord
from etcdops.pki.ca_rollover import CaRollover
from etcdops.recovery.project_dir import update
from etcdops.recovery.project_dir.directory import Origin, ProjectDir
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.cluster import revoke_member
from etcdops.remote.runs.local_state import LocalRecord
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.known_hosts import HostKey, KnownHosts
from etcdops.tasks.backup import output_file, save
from etcdops.tasks.clients import application
from tests.support.builders.keystore import NOW, make_ca, make_leaves
from tests.support.recordings import snapshots

CONFIG = """\
cluster: {name: prod, version: 3.6.16}
members: [{name: etcd01, address: 198.18.40.11}]
"""
SNAPSHOT = snapshots.content("3.6.16")
MANIFEST = snapshots.manifest(SNAPSHOT)

Action = Callable[[Run], object]


@dataclass(frozen=True)
class Writer:
    """An operation, the directory that it must lock, and the preceding writer."""

    write: Action
    lock: str | None
    after: Writer | None

    def prepare(self, directory: Path) -> Run:
        """Create a project in which the operation has something to do."""
        if self.after:
            self.after.write(self.after.prepare(directory))
        else:
            directory.mkdir()
            (directory / "config.yaml").write_text(CONFIG)
            (directory / "source.db").write_bytes(SNAPSHOT)
        return Run(directory / "config.yaml")


WRITERS: dict[str, Writer] = {}


def writer(
    lock: str | None = None, after: Writer | None = None
) -> Callable[[Action], Writer]:
    def register(write: Action) -> Writer:
        WRITERS[write.__name__] = Writer(write, lock, after)
        return WRITERS[write.__name__]

    return register


def store_of(run: Run) -> LocalStore:
    return LocalStore(run.config.resolve("store"))


@writer(lock="store")
def add_backup(run: Run) -> None:
    if not store_of(run).manifests():
        source = run.config.resolve("source.db")
        store_of(run).add(source, MANIFEST, snapshots.no_progress)


@writer(lock="store", after=add_backup)
def remove_backup(run: Run) -> None:
    store_of(run).remove(MANIFEST)


@writer(lock="store", after=remove_backup)
def add_backup_by_hard_link(run: Run) -> None:
    source = run.config.resolve("store/.download")
    if not store_of(run).manifests():
        source.write_bytes(SNAPSHOT)
        store_of(run).add(source, MANIFEST, snapshots.no_progress)


@writer(after=add_backup)
def put_segment(run: Run) -> None:
    store_of(run).put("log/a.gz", b"entries")


@writer(after=put_segment)
def delete_segment(run: Run) -> None:
    store_of(run).delete("log/a.gz")


@writer()
def write_backup_file(run: Run) -> None:
    save._write([SNAPSHOT], run.config.resolve("copy.db"))


@writer()
def write_verified_snapshot(run: Run) -> None:
    download = snapshots.put(run.config.resolve(".download"), SNAPSHOT)
    output_file.verify_and_move(download, run.config.resolve("copy.db"))


@writer(lock=".")
def edit_configuration(run: Run) -> None:
    edit_config.Draft.read(run.path).with_value("backup.dir", "b").write("set it")


class Note(LocalRecord):
    kind = "note"


@writer(lock=".etcdops")
def write_local_record(run: Run) -> None:
    Note().write(run.config)


@writer()
def accept_host_key(run: Run) -> None:
    known_hosts = KnownHosts(run.config.resolve("known_hosts"), accept_new=True)
    known_hosts.check("etcd01", HostKey("ssh-ed25519", b"key"))


@writer(lock="pki")
def create_cas(run: Run) -> None:
    make_ca(run.keystore, NOW, is_new=True)


@writer(lock="pki", after=create_cas)
def issue_certificates(run: Run) -> None:
    make_leaves(run.keystore, run.config.members, NOW)


@writer(lock="pki", after=create_cas)
def request_certificates(run: Run) -> None:
    requests = run.keystore.requests(run.config.members)
    signing_requests.update(run.keystore, requests, NOW)


@writer(lock="pki", after=create_cas)
def revoke_certificate(run: Run) -> None:
    revocation.add(run.keystore.directory, [7], NOW, for_members=False)


@writer(lock="pki", after=issue_certificates)
def set_revoked_keys_aside(run: Run) -> None:
    pki = run.keystore.directory
    if (pki / "members/etcd01").exists():
        revoke_member.set_aside(pki, pki / "members/etcd01", NOW)


@writer(lock="pki", after=create_cas)
def write_application_files(run: Run) -> None:
    application.write(run.keystore, [passwords.history(run.keystore.directory, "shop")])


@writer(lock="pki", after=create_cas)
def record_authentication(run: Run) -> None:
    AuthRecord(enabled=True).write(run.keystore.directory)


@writer(lock="pki", after=create_cas)
def record_password_count(run: Run) -> None:
    passwords.record_predecessors(run.keystore.directory, "shop", 2)


@writer(lock="pki", after=create_cas)
def start_rotation(run: Run) -> None:
    run.keystore.for_rotation().start_rotation(NOW)


@writer(lock="pki", after=start_rotation)
def finish_rotation(run: Run) -> None:
    run.keystore.finish_rotation()


@writer(after=create_cas)  # it locks next/ and pki/ in turn
def add_new_cas(run: Run) -> None:
    CaRollover(run.keystore).add_new_cas(NOW)


@writer(lock="pki", after=add_new_cas)
def issue_with_new_cas(run: Run) -> None:
    CaRollover(run.keystore).issue_with_new_cas()


@writer(lock="pki", after=issue_with_new_cas)
def trust_only_new_cas(run: Run) -> None:
    CaRollover(run.keystore).trust_only_new_cas()


@writer(lock="pki", after=trust_only_new_cas)
def retire_old_cas(run: Run) -> None:
    CaRollover(run.keystore).retire_old_cas(NOW)


@writer(lock="pki")
def record_origin(run: Run) -> None:
    Origin().write(run.keystore.directory)


@writer(lock="pki", after=create_cas)
def replace_pki_with_stored_copy(run: Run) -> None:
    directory = ProjectDir(run.config)
    files = {"config.yaml": directory.files["config.yaml"], "pki/ca.pem": b"new"}
    update._write_pki(directory, files)
