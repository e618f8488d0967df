"""Several project directories of one cluster that share a store and simulated hosts."""

import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain, repeat
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pyrage
import pytest

from etcdops.config.edit_config import Draft
from etcdops.config.settings import AgeSection
from etcdops.errors import OpsError, Refused
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.directory import ProjectDir
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import Files, ProjectRecord
from etcdops.recovery.project_dir.sync import Syncer, syncing
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.runs.run import Run
from etcdops.tasks.init.fetch import fetch_directory, report
from tests.support.builders import keystore
from tests.support.recordings import snapshots

CONFIG = """\
# a comment
cluster: {{name: test, version: 3.6.16}}
members:
  - {{name: etcd01, address: 192.0.2.1, ssh: old-host}}
  - {{name: etcd02, address: 192.0.2.2}}
ssh:
  key: keys/ssh
backup:
  dir: ../store
  include_folder: true
  age: {{recipients: [{recipient}], identity: ../age.txt}}
"""


def push(run: Run) -> bool:
    """Save the project directory to the store, as a task does when it finishes."""
    return Syncer(run, Sync.DEFAULT, is_attended=True).push()


class Hosts:
    """Hosts that only keep what they receive. This stands in for the lock and fleet.

    Attributes:
        received: Each host's record of the directory's version.
        files: The directory's files when the hosts were last changed.
    """

    def __init__(self) -> None:
        self.received = {"etcd01": "", "etcd02": ""}
        self.files: Files = {}
        self.writes = 0

    def lock(self, run: Run) -> None:
        run.operation = SimpleNamespace(
            lock=SimpleNamespace(received={**self.received})
        )
        run._fleet = self
        run.sync.on_lock()

    def try_all(self, work: Callable) -> SimpleNamespace:
        for key in self.received:
            work(SimpleNamespace(key=key, run=partial(self._write, key)))
        return SimpleNamespace(errors={})

    def _write(self, key: str, script, action: str, stdin: bytes) -> SimpleNamespace:
        self.writes += 1
        self.received[key] = stdin.decode() if action == "write" else ""
        return SimpleNamespace(stdout="done")

    def change(self, run: Run) -> None:
        files = ProjectDir(run.config).files
        if files != self.files:
            run.sync.checkpoint()
            self.files = files


class Machines:
    """A store with a backup, the key ``age.txt``, and a project named ``first``."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = LocalStore(root / "store")
        self.hosts = Hosts()
        if (root / "first").exists():  # copied from a prepared root
            self.text = (root / "first/config.yaml").read_text()
            return
        recipient = self.new_key("age.txt")
        self.text = CONFIG.format(recipient=recipient)
        self.write("first/config.yaml", self.text)
        first = self.run("first")
        keystore.make_ca(first.keystore, keystore.NOW)
        keystore.make_leaves(first.keystore, first.config.members, keystore.NOW)
        manifest = snapshots.make(
            root / "a.db",
            10,
            cluster="test",
            cluster_id="a1",
            members=[RecordedMember("1", "etcd01", ("https://192.0.2.1:2380",))],
        ).model_copy(update={"encrypted": True, "recipients": (recipient,)})
        self.store.add(root / "a.db", manifest, snapshots.no_progress)
        assert push(first)

    def new_key(self, *files: str) -> str:
        """Append a new secret key to these files, and return its public key."""
        identity = pyrage.x25519.Identity.generate()
        for name in files:
            with (self.root / name).open("a") as file:
                file.write(f"{identity}\n")
        return str(identity.to_public())

    def run(self, name: str) -> Run:
        return Run(self.root / name / "config.yaml")

    @contextmanager
    def task(self, name: str, policy: Sync = Sync.DEFAULT) -> Iterator[Run]:
        """Run the block as a task in this directory, without a terminal."""
        run = self.run(name)
        with syncing(run, policy & ~Sync.OBSERVES):  # there are no hosts to observe
            yield run

    def sync(self, name: str, policy: Sync = Sync.DEFAULT) -> Run:
        with self.task(name, policy) as run:
            return run

    def deploy(self, name: str, policy: Sync = Sync.DEPLOYS) -> Run:
        with self.task(name, policy) as run:
            self.hosts.lock(run)
            self.hosts.change(run)
        return run

    def configure(self, name: str, key: str, value: object) -> None:
        """Change a setting as `inv config` does."""
        with syncing(self.run(name), Sync.LOCAL | Sync.NEVER_BLOCKED, setting=key):
            self.set(name, key, value)

    @contextmanager
    def store_down(self) -> Iterator[None]:
        with mock.patch.object(LocalStore, "files", side_effect=OpsError("down")):
            yield

    def fetch(
        self,
        name: str,
        hosts: str = "",
        *,
        yes: bool = False,
        key: str = "age.txt",
        keep: str = "",
    ) -> Run:
        (self.root / name).mkdir(exist_ok=True)
        run = self.run(name)
        run.yes = yes
        identity = str(self.root / key)
        report(run, fetch_directory(run, self.store.where, identity, hosts, "", keep))
        return run

    def copy(self, name: str, of: str = "first") -> None:
        shutil.copytree(self.root / of, self.root / name)

    def write(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def set(self, name: str, key: str, value: object) -> None:
        """Edit config.yaml without syncing. None removes the setting."""
        draft = Draft.read(self.run(name).path)
        new = draft.without(key) if value is None else draft.with_value(key, value)
        new.write(f"set {key}")

    def pki(self, name: str) -> dict[str, bytes]:
        files = keystore.files(self.run(name).keystore)
        files.pop("stored.json", None)
        return files

    def stored(self, name: str) -> StoreComparison:
        return StoreComparison.read(self.run(name).config, self.store)

    @property
    def records(self) -> list[Path]:
        return sorted(self.root.glob("store/folder/*"))

    def forge(self, files: dict[str, bytes], key: str = "", number: int = 9) -> None:
        """Add a forged record, using only the public keys and the optional ``key``."""
        recipients = self.run("first").config.backup.age.recipients
        age = AgeSection(recipients=recipients, identity=key and str(self.root / key))
        keys = AgeKeys(age, Path)
        record = ProjectRecord(
            cluster="test",
            number=number,
            facts=PkiMetadata(),
            encrypted=records.encrypt(files, keys),
            recipients=tuple(keys.identity_public_keys) or None,
        )
        records.add_record(self.store, record, keys)


def change(machines: Machines, name: str, key: str, value: object) -> None:
    with machines.task(name) as run:
        machines.set(name, key, value)
        run.sync.written.add(key)


def refusal(machines: Machines, name: str) -> Refused:
    before = machines.pki(name), machines.run(name).path.read_bytes()
    with pytest.raises(Refused) as refused, machines.task(name):
        pytest.fail("the task must not start")
    assert refused.value.kind == "stale-directory"
    assert (machines.pki(name), machines.run(name).path.read_bytes()) == before
    return refused.value


@contextmanager
def terminal(*answers: str) -> Iterator[None]:
    """Pretend that a person gives these answers, and repeats the last one."""
    replies = chain(answers, repeat(answers[-1]))
    with (
        mock.patch("sys.stdin.isatty", return_value=True),
        mock.patch("builtins.input", side_effect=replies),
    ):
        yield


def git(directory: Path, *words: str) -> None:
    user = ["-c", "user.name=a", "-c", "user.email=a@example.net"]
    subprocess.run(["git", "-C", directory, *user, *words], check=True, timeout=20)


def commit(directory: Path) -> None:
    git(directory, "init", "-q")
    git(directory, "add", "config.yaml")
    git(directory, "commit", "-qm", "change")
