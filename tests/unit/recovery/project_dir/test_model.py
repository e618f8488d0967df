"""Operators, Git and a faulty store act in random order on three directories.

The invariants do not depend on versions. The model notes when someone deliberately
chose each value, and watches the hosts and every directory that a task changes. None of
them may return to an earlier value, unless that value was chosen again in the meantime.
An edit counts as a current choice until its directory has synced it.

Conversely, a single operator without Git meets a conflict only when access returns.
"""

import json
import os
import random
import shutil
import subprocess
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from itertools import count
from pathlib import Path
from unittest import mock

import pytest

from etcdops.errors import OpsError, Refused
from etcdops.recovery.project_dir import settings, sync, versions
from etcdops.recovery.project_dir.directory import ProjectDir
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import CONFIG, Files, digests
from etcdops.recovery.project_dir.update import RECIPIENTS
from etcdops.recovery.store.local import LocalStore
from tests.support.fakes.control_machines import Machines, git, terminal

CLONES = ("first", "second")
DIRECTORIES = (*CLONES, "server")
SETTINGS = ("cluster.settings.snapshot-count", "backup.keep.last")
CA = "pki/trusted/company.pem"
ENTRIES = (*SETTINGS, CA)

Contents = dict[str, int | None]


def contents_of(files: Files) -> Contents:
    shared = settings.shared(files[CONFIG], Path(CONFIG))
    texts = {".".join(key[1:]): text for key, text in shared.items()} | {**files}
    return {name: json.loads(texts.get(name, "null")) for name in ENTRIES}


def edit(machines: Machines, name: str, entry: str, value: object) -> None:
    if entry != CA:
        machines.set(name, entry, value)
    elif value:
        machines.write(f"{name}/{CA}", str(value))
    else:
        (machines.root / name / CA).unlink(missing_ok=True)


class Model:
    """The team, and what it has decided.

    Attributes:
        chosen_at: When each (entry, value) was last chosen on purpose.
        replaces: The values that each (entry, value) has replaced, even indirectly,
            and when it last did so.
        unsynced: Each chosen (directory, entry, value) that has yet to be synced.
        unsynced_until: When each (entry, value) was last among them.
        history: The values that each observed place has had, and when they were chosen.
    """

    def __init__(self, machines: Machines, seed: int) -> None:
        self.machines = machines
        self.root = machines.root
        self.random = random.Random(seed)
        self.clock = count(1)
        self.chosen_at = defaultdict(int)
        self.replaces = defaultdict(Counter)
        self.unsynced = set()
        self.unsynced_until = defaultdict(int)
        self.history = defaultdict(list)
        self.log: list[str] = []
        self.store_state = "up"
        self.saved = defaultdict(list)
        shutil.rmtree(self.root / "second")
        git(self.root, "init", "-q", "--bare", "--initial-branch=main", "remote")
        git(self.root / "first", "init", "-q", "--initial-branch=main")
        git(self.root / "first", "remote", "add", "origin", "../remote")
        git(self.root / "first", "add", CONFIG)
        self.commit("first")
        git(self.root, "clone", "-q", "remote", "second")
        machines.fetch("second")
        machines.fetch("server")
        for name in DIRECTORIES:
            self.save(name)
        self.deploy("first")

    def contents(self, name: str) -> Contents:
        return contents_of(ProjectDir(self.machines.run(name).config).files)

    # The invariants

    def choose(
        self, name: str, entry: str, value: int | None, instead_of: int | None
    ) -> None:
        self.unsynced.add((name, entry, value))
        self.chosen_at[entry, value] = now = next(self.clock)
        self.replaces[entry, value][instead_of] = now
        # A setting may be unset just because this directory has missed every change.
        if instead_of is not None or entry == CA:
            self.replaces[entry, value] |= self.replaces[entry, instead_of]

    def renew_unsynced_choices(self) -> None:
        for name, entry, value in {*self.unsynced}:
            is_intact = self.contents(name)[entry] == value
            if is_intact and not self.is_last_synced(name, entry, value):
                self.unsynced_until[entry, value] = max(self.chosen_at.values()) + 1
            else:
                self.unsynced.remove((name, entry, value))

    def observe(self, place: str, contents: Contents) -> None:
        for entry, value in contents.items():
            history = self.history[place, entry]
            if history and history[-1][0] == value:
                continue
            if history:
                current, since = history[-1]
                if value not in dict(history):  # it may have been replaced elsewhere
                    since = min(since, self.replaces[entry, current].get(value, -1))
                times = self.chosen_at[entry, value], self.unsynced_until[entry, value]
                assert max(times) > since, (
                    f"{place}: {entry} went back from {current} to {value}"
                )
            history.append((value, self.chosen_at[entry, value]))

    @contextmanager
    def task(self, name: str) -> Iterator[Contents]:
        """Run the block in the store's current state; a refusal is always allowed.

        Yield the directory's contents, against which the task's changes are measured.
        """
        self.renew_unsynced_choices()
        answered = threading.Event()
        before = self.contents(name)
        with ExitStack() as stack:
            if self.store_state == "down":
                stack.enter_context(self.machines.store_down())
            if self.store_state == "slow":
                stack.callback(answered.set)
                stack.enter_context(mock.patch.object(sync, "STORE_TIMEOUT", 0.01))
                hang = mock.patch.object(
                    LocalStore, "files", lambda *_: answered.wait(30) and {}
                )
                stack.enter_context(hang)
            try:
                yield before
            except Refused as refusal:
                assert refusal.kind in ("stale-directory", "older-pki")
                self.log.append(f"  refused: {refusal}")
        self.renew_unsynced_choices()
        after = self.contents(name)
        self.log.append(f"  {before} -> {after}")
        self.observe(name, {k: v for k, v in after.items() if v != before[k]})

    # Edits by hand

    def write(self, name: str, entry: str, value: int | None) -> None:
        self.choose(name, entry, value, self.contents(name)[entry])
        edit(self.machines, name, entry, value)

    def edit(self, name: str) -> None:
        self.write(name, self.random.choice(ENTRIES), next(self.clock))

    def remove_ca(self, name: str) -> None:
        self.write(name, CA, None)

    def save(self, name: str) -> None:
        for what in (name, "store"):
            copy = self.root / f"saved-{next(self.clock)}"
            shutil.copytree(self.root / what, copy, ignore=shutil.ignore_patterns(".*"))
            self.saved[what].append(copy)

    def copy_old_files(self, name: str) -> None:
        """Overwrite files with an older copy of any directory, but not its origin.

        The settings count as edits, but the CA must not return.
        """
        old = self.random.choice(self.saved[self.random.choice(DIRECTORIES)])
        with self.choosing_settings(name):
            for file in (CONFIG, CA):
                if (old / file).exists():
                    self.machines.write(f"{name}/{file}", (old / file).read_text())

    @contextmanager
    def choosing_settings(self, name: str) -> Iterator[None]:
        before = self.contents(name)
        yield
        after = self.contents(name)
        for entry in SETTINGS:
            if after[entry] != before[entry]:
                self.choose(name, entry, after[entry], before[entry])

    def restore_directory(self, name: str) -> None:
        """Restore a backup of a directory. Its unsynced settings count as new edits."""
        shutil.rmtree(self.root / name / "pki")
        old = self.random.choice(self.saved[name])
        shutil.copytree(old, self.root / name, dirs_exist_ok=True)
        for entry, value in self.contents(name).items():
            self.history[name, entry].clear()
            if entry in SETTINGS:
                self.unsynced.add((name, entry, value))

    # Git

    def git(self, name: str, *words: str) -> None:
        with suppress(subprocess.CalledProcessError):  # for example, nothing to commit
            git(self.root / name, *words)

    def commit(self, name: str) -> None:
        self.git(name, "commit", "-qam", f"change {next(self.clock)}")
        self.git(name, "push", "-q", "origin", "HEAD:main")

    def reset(self, name: str, commit: str) -> None:
        """Check out a commit. If that only discards local changes, it is an undo."""
        head = self.root / name / ".git/refs/heads/main"
        position, before = head.read_text(), self.contents(name)
        self.git(name, "reset", "-q", "--hard", commit)
        for entry, value in self.contents(name).items():
            if value != before[entry] and head.read_text() == position:
                self.choose(name, entry, value, before[entry])

    def pull(self, name: str) -> None:
        self.git(name, "fetch", "-q")
        self.reset(name, "origin/main")

    def check_out_old_commit(self, name: str) -> None:
        self.reset(name, f"HEAD~{self.random.randint(0, 2)}")

    def revert(self, name: str) -> None:
        self.pull(name)
        with self.choosing_settings(name):
            self.git(name, "checkout", "HEAD~1", "--", CONFIG)
        self.commit(name)

    def merge_older_branch(self, name: str) -> None:
        """Merge a branch that starts at an older commit and only adds a comment."""
        self.pull(name)
        self.git(name, "switch", "-qC", "side", "HEAD~1")
        path = self.root / name / CONFIG
        path.write_text(f"# {next(self.clock)}\n{path.read_text()}")
        self.git(name, "commit", "-qam", "comment")
        self.git(name, "switch", "-q", "main")
        self.git(name, "merge", "-q", "--no-edit", "-Xours", "side")
        self.commit(name)

    # Tasks

    def deploy(self, name: str) -> None:
        with self.task(name):
            self.machines.deploy(name)
        self.observe("hosts", contents_of(self.machines.hosts.files))

    def backup(self, name: str) -> None:
        with self.task(name):
            self.machines.sync(name, Sync.REPORTS_STALE)

    def configure(self, name: str) -> None:
        entry = self.random.choice(SETTINGS)
        earlier = [value for key, value in self.chosen_at if key == entry]
        value = self.random.choice([*earlier, next(self.clock)])
        policy = Sync.LOCAL | Sync.NEVER_BLOCKED
        run = self.machines.run(name)
        is_contested = self.is_store_up and self.conflicts_with_colleague(name, entry)
        with self.task(name) as before, sync.syncing(run, policy, setting=entry):
            if is_contested or not self.is_last_synced(name, entry, value):
                self.write(name, entry, value)
            else:  # at most, this withdraws a local edit
                before[entry] = value
                self.machines.set(name, entry, value)

    def conflicts_with_colleague(self, name: str, entry: str) -> bool:
        update = self.machines.stored(name).update
        unseen = versions.unseen(update.base, update.theirs)
        return entry in update.merge.conflicts and entry in unseen

    def is_last_synced(self, name: str, entry: str, value: int | None) -> bool:
        version = ProjectDir(self.machines.run(name).config).origin.version
        contents = {(CONFIG, *entry.split(".")): str(value)}
        if entry == CA:
            contents = {(*CA.split("/"),): digests({CA: str(value).encode()})[CA]}
        digest = versions.values_of(contents)[entry] if value else versions.ABSENT
        return digest == versions.latest(versions.changes_of(version, entry))

    def deploy_while_colleague_works(self, name: str) -> None:
        colleague = self.random.choice([one for one in DIRECTORIES if one != name])
        with self.task(name), self.machines.task(name, Sync.DEPLOYS) as run:
            self.machines.hosts.lock(run)
            self.configure(colleague)
            self.write(name, CA, next(self.clock))
            self.machines.hosts.change(run)
        self.observe("hosts", contents_of(self.machines.hosts.files))

    def resolve(self, name: str, keep: str = "") -> None:
        if not self.is_store_up:
            return
        conflicts = self.machines.stored(name).conflicts
        before = self.contents(name)
        with self.task(name), suppress(OpsError):  # the store may have no copy
            self.machines.fetch(
                name, keep=keep or self.random.choice(["mine", "theirs"])
            )
            for entry in conflicts:
                self.choose(name, entry, self.contents(name)[entry], before[entry])

    # The store

    @property
    def is_store_up(self) -> bool:
        return self.store_state == "up"

    def change_store_state(self, name: str) -> None:
        self.store_state = self.random.choice(["up", "up", "up", "down", "slow"])

    def roll_store_back(self, name: str) -> None:
        shutil.rmtree(self.root / "store")
        shutil.copytree(self.random.choice(self.saved["store"]), self.root / "store")

    def empty_store(self, name: str) -> None:
        for record in self.machines.records:
            record.unlink()

    def step(self) -> None:
        name = self.random.choice(DIRECTORIES)
        actions: dict[Callable[[str], None], int] = {
            self.edit: 4,
            self.remove_ca: 1,
            self.save: 2,
            self.copy_old_files: 1,
            self.restore_directory: 1,
            self.deploy: 8,
            self.deploy_while_colleague_works: 1,
            self.backup: 3,
            self.configure: 3,
            self.resolve: 4,
            self.change_store_state: 3,
            self.roll_store_back: 1,
            self.empty_store: 1,
        }
        if name in CLONES:
            actions |= {self.commit: 4, self.pull: 3, self.revert: 2}
            actions |= {self.check_out_old_commit: 1, self.merge_older_branch: 1}
        (action,) = self.random.choices([*actions], [*actions.values()])
        self.log.append(f"{name}: {action.__name__} (store {self.store_state})")
        action(name)

    def converge(self) -> None:
        """Let everyone settle their conflicts, after which all must agree."""
        self.store_state = "up"
        # Only a person can give up changes that no directory has any longer.
        with terminal("mine"):
            for name in DIRECTORIES:
                self.machines.deploy(name)
        for name in DIRECTORIES:
            self.machines.deploy(name)
        deployed = contents_of(self.machines.hosts.files)
        assert [self.contents(name) for name in DIRECTORIES] == [deployed] * 3
        records = self.machines.records
        for name in DIRECTORIES:
            self.machines.deploy(name)
            assert self.machines.stored(name).warning is None
        assert self.machines.records == records


# Each seed takes several seconds, so set ETCDOPS_MODEL_SEEDS to run more than one.
@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "offset", range(int(os.environ.get("ETCDOPS_MODEL_SEEDS", "1")))
)
def test_nothing_is_undone_and_all_converge(
    machines: Machines, seed: int, offset: int
) -> None:
    walk(Model(machines, seed + offset))


@pytest.mark.exhaustive
def test_team_converges_after_two_clones_deployed_the_same_value(machines) -> None:
    walk(Model(machines, 5060))


def walk(model: Model) -> None:
    try:
        for _ in range(80):
            model.step()
        model.converge()
    finally:
        print("\n".join(model.log))


@pytest.mark.exhaustive
def test_single_operator_conflicts_only_when_access_returns(machines, seed) -> None:
    choose = random.Random(seed).choice
    (own,) = machines.run("first").config.backup.age.recipients
    colleague = machines.new_key()
    values = dict.fromkeys(ENTRIES, (None, 1, 2))
    values[RECIPIENTS] = ([own], [own, colleague])
    current = dict.fromkeys(ENTRIES) | {RECIPIENTS: [own]}
    earlier = []
    for _ in range(60):
        entry = choose([*values])
        value = choose([value for value in values[entry] if value != current[entry]])
        grants = (entry == CA and value) or value == [own, colleague]
        returning = {entry} if grants and (entry, value) in earlier else set()
        earlier.append((entry, value))
        current[entry] = value
        edit(machines, "first", entry, value)
        assert machines.stored("first").conflicts == returning, earlier
        with (
            choose([nullcontext, machines.store_down])(),
            terminal("mine") if returning else nullcontext(),
        ):
            task = choose([machines.sync, machines.deploy])
            task("first")
    machines.deploy("first")
    stored = contents_of(machines.stored("first").update.stored)
    assert stored == {entry: current[entry] for entry in ENTRIES}
