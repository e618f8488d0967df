"""What a task does with a given comparison. See test_sync.py for complete scenarios."""

from __future__ import annotations

from contextlib import nullcontext, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.errors import OpsError, Reason, Refused, UsageError
from etcdops.recovery.project_dir import records, sync
from etcdops.recovery.project_dir.directory import Origin
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.sync import Fingerprint, Syncer, syncing
from etcdops.recovery.project_dir.three_way import UNKNOWN, Relation
from etcdops.remote.runs.sync_state import SyncState
from tests.unit.project_dirs import (
    FACTS,
    FILES,
    FIRST,
    NOWHERE,
    cases,
    configured,
    directory,
    record,
)

SAME, AHEAD, BEHIND, DIVERGED = Relation
STALE = Reason("stale", "fetch")
NEWER = record(2, FILES)


class World:
    """A run, its directory and the store, which log every action in ``events``.

    The attributes double as those of the ``StoreComparison``. Keyword arguments
    override them.
    """

    policy = Sync.DEFAULT
    is_dry = False
    is_attended = False
    has_touched_hosts = False
    has_backup = True
    fingerprint = Fingerprint(FACTS, "digest")
    failing: str = ""  # the event that raises ``error``
    error: type[Exception] = OpsError

    directory = directory()
    history = History([FIRST])
    state = SAME
    stale = unattended_stale = None
    newer_copy = None
    is_readable = is_authentic = True
    is_second_machine = has_unrelated_cas = has_removed_recipient = False
    missing_pki_reason = outdated_reason = None
    stored_facts = FACTS
    update_hint = "update"
    is_reread = False  # whether the directory was read again after a change

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **given) -> None:
        vars(self).update(given)
        self.events = []
        self.warnings = []
        self.lines = []
        self.run = SimpleNamespace(
            path=NOWHERE / "config.yaml",
            config=self.directory.config,
            sync=SyncState(),
            ui=SimpleNamespace(warn=self.warnings.append, line=self.lines.append),
            interrupts=self,
            operation=None,
            fresh=lambda config: config.cluster,
            reload_config=lambda: self.log("reload"),
        )
        repository = SimpleNamespace(store=MARKER)
        replacements = {
            "fingerprint_of": lambda path: path.name and self.fingerprint,
            "load_config": lambda path: self.load(path.name),
            "sync_lock": lambda path: nullcontext(path.name),
            "in_background": lambda call: call,
            "wait_for_store": lambda run, call, _: call(),
            "store_of": lambda run, config: config.backup and MARKER,
            "open_repository": lambda run: nullcontext(run.name and repository),
            "ProjectDir": lambda config: config.backup and self.directory,
            "StoreComparison": self,
        }
        for name, replacement in replacements.items():
            monkeypatch.setattr(sync, name, replacement)
        actions = SimpleNamespace(
            has_backup=lambda config, store: (
                config.pki and store.ok and self.has_backup
            ),
            observe_hosts=lambda run, config: {"trust": run.path and config.backup},
            record_store_settings=lambda comparison: comparison.log("settings"),
            record_origin=self.record_origin,
            save=self.save,
        )
        monkeypatch.setattr(sync, "save", actions)

    def syncer(self) -> Syncer:
        options = {"is_dry": True} if self.is_dry else {}
        return Syncer(self.run, self.policy, is_attended=self.is_attended, **options)

    def log(self, event: str) -> None:
        if event == self.failing:
            raise self.error("failed")
        self.events.append(event)

    def change(self) -> None:
        self.fingerprint = Fingerprint(FACTS, "changed")

    def load(self, name: str):
        if self.failing == "load":
            raise OpsError("invalid")
        return self.directory.config

    def __call__(self, project, history) -> World:
        assert (project, history) == (self.directory, self.history)
        self.is_reread = True
        return self

    def read(self, config, store) -> World:
        assert (config, store) == (self.directory.config, MARKER)
        self.log("compare")
        return self

    def stale_reason(self, *, is_attended: bool) -> Reason | None:
        return self.stale or (None if is_attended else self.unattended_stale)

    @property
    def update(self) -> SimpleNamespace | None:
        update = SimpleNamespace(
            apply=self.apply, incoming=set(), warnings=lambda aside: [aside.name]
        )
        return update if self.is_readable else None

    def apply(self, parent: Path) -> Path:
        assert parent == NOWHERE / ".etcdops"
        self.log("apply")
        self.change()
        return parent / "aside"

    def record_origin(self, comparison, path: str, number: int) -> None:
        assert (path, number) == (NEWER.path, NEWER.number)
        comparison.log("origin")

    def save(self, repository, comparison, observed, *, with_copy, replaces_cas):
        assert repository.store.ok
        parts = {"copy": with_copy, "cas": replaces_cas, "hosts": dict(observed)}
        comparison.log("+".join(["save", *filter(parts.get, parts)]))


MARKER = SimpleNamespace(ok=True)
BEHIND_IT = {"state": BEHIND, "newer_copy": NEWER}
CLONE = {"directory": directory(facts=PkiMetadata())}
NO_COPIES = {
    "directory": directory(configured(include=False)),
    "fingerprint": Fingerprint(FACTS, ""),
}
LOCAL = {"policy": Sync.LOCAL}
SECOND = {"is_second_machine": True}
UNRELATED = {"has_unrelated_cas": True}
NEW_CAS = {"policy": Sync.NEW_CAS}
DEPLOYS = {"policy": Sync.DEPLOYS}
OBSERVES = {"policy": Sync.OBSERVES}
IS_STALE = {"stale": STALE}
NO_PKI = {"missing_pki_reason": STALE}
TOUCHED = {"has_touched_hosts": True}


def is_refused(action) -> bool:
    try:
        action()
    except Refused as refusal:
        assert refusal.kind == "stale-directory" and refusal.message and refusal.hint
        return True
    return False


@cases(
    "given, events, warnings",
    {
        "current": ({}, "settings", 0),
        "behind": (BEHIND_IT, "settings apply reload", 1),
        "same change": ({"newer_copy": NEWER}, "settings apply reload", 1),
        "ahead": ({"newer_copy": NEWER, "state": AHEAD}, "settings", 0),
        "clone": (BEHIND_IT | CLONE, "settings", 0),
        "unsealed": (BEHIND_IT | {"is_authentic": False}, "settings", 0),
        "unreadable": (BEHIND_IT | {"is_readable": False}, "settings", 0),
        "unsealed but equal": (
            {"newer_copy": NEWER, "is_authentic": False},
            "settings origin",
            0,
        ),
        "attended": (
            BEHIND_IT | {"unattended_stale": STALE, "is_attended": True},
            "settings apply reload",
            1,
        ),
        "dry run": ({"is_dry": True, "newer_copy": NEWER}, "", 0),
        "dry run, behind": (BEHIND_IT | {"is_dry": True}, "", 1),
        "dry run, stale": (BEHIND_IT | IS_STALE | {"is_dry": True}, "", 1),
        "never blocked": (BEHIND_IT | IS_STALE | {"policy": Sync.NEVER_BLOCKED}, "", 1),
        "reports it": (BEHIND_IT | IS_STALE | {"policy": Sync.REPORTS_STALE}, "", 0),
        "second machine": (BEHIND_IT | IS_STALE | LOCAL | SECOND, "settings", 0),
        "new CAs": (BEHIND_IT | IS_STALE | NEW_CAS | UNRELATED, "settings", 0),
        "needs no CAs": (NO_PKI | LOCAL, "settings", 0),
        "reports missing CAs": (NO_PKI | {"policy": Sync.REPORTS_STALE}, "settings", 0),
        "outdated": ({"outdated_reason": STALE}, "settings", 1),
    },
)
def test_pull_applies_only_a_safe_copy(monkeypatch, given, events, warnings) -> None:
    world = World(monkeypatch, **given)
    syncer = world.syncer()
    syncer.pull()
    assert world.events == ["compare", *events.split()]
    assert len(world.warnings) == warnings and all(world.warnings)
    assert len(world.lines) == ("apply" in events and world.state is BEHIND)
    assert all(".etcdops/aside" in line for line in world.lines)
    assert not syncer.has_changed


@cases(
    "given",
    {
        "stale": IS_STALE,
        "unattended": {"unattended_stale": STALE},
        "no CAs": NO_PKI,
        "local task": IS_STALE | LOCAL,
        "second machine": IS_STALE | SECOND,
        "related CAs": IS_STALE | NEW_CAS,
        "unrelated CAs": IS_STALE | UNRELATED,
        "update fails": {"failing": "apply"},
        "disk fails": {"failing": "apply", "error": OSError},
    },
)
def test_stale_directory_is_refused_and_left_unchanged(monkeypatch, given) -> None:
    world = World(monkeypatch, **BEHIND_IT, **given)
    assert is_refused(world.syncer().pull)
    assert {*world.events} <= {"compare", "settings"}


@pytest.mark.parametrize("stale", [None, STALE])
@pytest.mark.parametrize("is_removed", [False, True])
def test_run_learns_of_removed_recipients_and_issued_serials(
    monkeypatch, stale, is_removed
) -> None:
    world = World(monkeypatch, policy=Sync.REPORTS_STALE, stale=stale)
    world.has_removed_recipient = is_removed
    world.stored_facts = PkiMetadata(applications={"1A": "shop"})
    world.syncer().pull()
    assert world.run.sync.has_removed_recipient is bool(stale and is_removed)
    assert world.run.sync.issued == {26: "shop"}


EMPTY = {"history": History()}


@cases(
    "given, is_unverified, warnings",
    {
        "readable": ({}, False, 0),
        "unreachable": ({"failing": "compare"}, True, 1),
        "timeout": ({"failing": "compare", "error": TimeoutError}, True, 1),
        "unreachable, no copies": (NO_COPIES | {"failing": "compare"}, False, 1),
        "invalid config": ({"failing": "load"}, False, 0),
        "not mounted": (EMPTY, True, 1),
        "new store": (EMPTY | {"directory": directory(origin=Origin())}, False, 0),
        "empty, no copies": (EMPTY | NO_COPIES, False, 0),
    },
)
def test_missing_store_leaves_the_directory_unverified(
    monkeypatch, given, is_unverified, warnings
) -> None:
    world = World(monkeypatch, **given)
    world.syncer().pull()
    assert world.run.sync.is_unverified is is_unverified
    assert len(world.warnings) == warnings
    assert world.failing != "compare" or "failed" in world.warnings[0]


@cases(
    "given, meanwhile, comparisons, refuses",
    {
        "unchanged": ({}, {}, 1, False),
        "newer copy": ({}, BEHIND_IT, 1, True),
        "stale": ({}, IS_STALE, 1, True),
        "no copies": (NO_COPIES, {}, 0, False),
        "not compared yet": (
            NO_COPIES | {"failing": "load"},
            {"failing": ""},
            1,
            False,
        ),
        "unreachable": ({"failing": "compare"}, {"failing": ""}, 0, False),
    },
)
def test_comparison_is_repeated_once_under_the_lock(
    monkeypatch, given, meanwhile, comparisons, refuses
) -> None:
    world = World(monkeypatch, **given)
    syncer = world.syncer()
    syncer.pull()
    vars(world).update(meanwhile, events=[])
    assert is_refused(syncer.check_under_lock) is refuses
    if not refuses:
        syncer.check_under_lock()
    assert world.events == ["compare"] * comparisons


RETIRED = {"stored_facts": PkiMetadata(cas=("new",), former_cas=FACTS.cas)}
FAILED = {"has_succeeded": False}
CHANGED = {"changes": True}


@cases(
    "given, event, notices",
    {
        "ahead": ({}, "save+copy", 0),
        "config was repaired": ({"fingerprint": None} | CHANGED, "save+copy", 0),
        "same": ({"state": SAME}, "save", 0),
        "behind": (BEHIND_IT, "save", 0),
        "stale": (IS_STALE, "save", 0),
        "stale and changed": (IS_STALE | CHANGED, "save", 1),
        "stale only if unattended": ({"unattended_stale": STALE}, "save+copy", 0),
        "deployed": (DEPLOYS, "save+copy+cas", 0),
        "deploy failed": (DEPLOYS | FAILED, "save+copy", 0),
        "deployed retired CAs": (DEPLOYS | RETIRED, "save+copy", 0),
        "deployed, newer copy": (DEPLOYS | BEHIND_IT, "save", 0),
        "rotated": (NEW_CAS | UNRELATED | IS_STALE, "save+copy+cas", 0),
        "rotation failed": (NEW_CAS | UNRELATED | FAILED, "save", 0),
        "rotated, but stale": (NEW_CAS | IS_STALE, "save+cas", 0),
        "unrelated CAs": (DEPLOYS | UNRELATED | IS_STALE, "save+cas", 0),
        "second machine": (SECOND | TOUCHED, "save", 0),
        "second machine, local change": (SECOND | CHANGED, "save", 1),
        "second machine changes hosts": (SECOND | CHANGED | TOUCHED, "save+copy", 0),
        "second machine deploys": (SECOND | DEPLOYS, "save+copy+cas", 0),
    },
)
def test_push_stores_a_copy_only_if_it_supersedes_the_last(
    monkeypatch, given, event, notices
) -> None:
    world = World(monkeypatch, **{"state": AHEAD, **given})
    syncer = world.syncer()
    if given.get("changes"):
        world.change()
    assert syncer.push(has_succeeded=given.get("has_succeeded", True))
    assert world.events == ["compare", event]
    assert len(world.warnings + world.lines) == notices
    assert not syncer.has_changed


@cases(
    "given, is_done",
    {
        "dry run": ({"is_dry": True}, False),
        "no backup": ({"has_backup": False}, False),
        "unreachable": ({"failing": "compare"}, False),
        "no CAs": (CLONE, True),
    },
)
def test_push_stores_nothing_without_a_store_or_cas(monkeypatch, given, is_done):
    world = World(monkeypatch, **given)
    assert world.syncer().push() is is_done
    assert {*world.events} <= {"compare"}


@pytest.mark.parametrize("has_succeeded", [False, True])
def test_only_passwords_set_by_the_task_supersede_the_stored_ones(
    monkeypatch, has_succeeded
) -> None:
    def counts(**passwords: int) -> PkiMetadata:
        return FACTS.model_copy(update={"passwords": passwords})

    recorded = []
    monkeypatch.setattr(
        sync.passwords, "record_predecessors", lambda *args: recorded.append(args)
    )
    world = World(
        monkeypatch,
        fingerprint=Fingerprint(counts(kept=1, renewed=1), ""),
        directory=directory(facts=counts(kept=1, renewed=2, added=1)),
        stored_facts=counts(kept=5, renewed=4),
    )
    world.syncer().push(**{"has_succeeded": True} if has_succeeded else {})
    pki = NOWHERE / "pki"
    assert recorded == has_succeeded * [(pki, "renewed", 4), (pki, "added", 0)]
    assert world.events[-1] == "save" and world.is_reread is has_succeeded


@pytest.mark.parametrize(
    ("failing", "changes", "is_saved"),
    [
        ("", True, True),
        ("", False, False),
        ("compare", True, False),
        ("save", True, False),
    ],
)
def test_checkpoint_stores_changes_while_the_store_responds(
    monkeypatch, failing, changes, is_saved
) -> None:
    world = World(monkeypatch, failing=failing)
    syncer = world.syncer()
    syncer.pull()
    syncer.push()
    vars(world).update(failing="", events=[])
    if changes:
        world.change()
    syncer.checkpoint()
    assert ("save" in world.events) is is_saved


NO_CAS = {"fingerprint": Fingerprint(PkiMetadata(), "")}
PULL = "compare settings"


@cases(
    "given, error, events",
    {
        "success": (DEPLOYS, None, f"{PULL} compare save+cas"),
        "observing": (OBSERVES, None, f"{PULL} compare save+hosts"),
        "hosts changed": (TOUCHED, None, f"{PULL} compare save+hosts"),
        "dry run": ({"is_dry": True}, None, "compare"),
        "no terminal": (
            {"unattended_stale": STALE, "policy": Sync.NEVER_BLOCKED},
            None,
            "compare compare save",
        ),
        "no copies": (NO_COPIES, None, f"{PULL} compare save"),
        "no copies, local": (NO_COPIES | LOCAL, None, ""),
        "copies, local": (LOCAL, None, f"{PULL} compare save"),
        "not deployed": (NO_CAS, None, ""),
        "not deployed, changed": (NO_CAS | CHANGED, None, "compare save"),
        "not deployed, observing": (
            NO_CAS | OBSERVES,
            None,
            f"{PULL} compare save+hosts",
        ),
        "invalid config": ({"fingerprint": None}, None, ""),
        "failure": (DEPLOYS, OpsError, PULL),
        "failure, changed": (DEPLOYS | CHANGED, OpsError, f"{PULL} compare save"),
        "failure on the hosts": (TOUCHED, OpsError, f"{PULL} compare save"),
        "finding": (OBSERVES, OpsError, f"{PULL} compare save+hosts"),
        "usage error": (OBSERVES, UsageError, PULL),
        "interrupt": (OBSERVES, KeyboardInterrupt, PULL),
    },
)
def test_task_is_synced_before_and_after(monkeypatch, given, error, events) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: False)
    world = World(monkeypatch, **given)
    options = {"is_dry": True} if world.is_dry else {}
    expectation = pytest.raises(error) if error else nullcontext()
    with expectation, syncing(world.run, world.policy, **options):
        if given.get("changes"):
            world.change()
        if error:
            raise error("failed")
    assert world.events == events.split()


def test_task_can_sync_while_it_runs(monkeypatch) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    world = World(monkeypatch, unattended_stale=STALE)
    with syncing(world.run, Sync.DEFAULT):
        world.events.clear()
        world.run.sync.refresh()
        world.run.sync.on_lock()
        world.change()
        world.run.sync.checkpoint()
        assert world.events == f"{PULL} compare compare save".split()


@pytest.mark.parametrize(
    ("policy", "stale", "message", "is_added"),
    [
        (Sync.REPORTS_STALE, STALE, "failed", True),
        (Sync.REPORTS_STALE, STALE, STALE.message, False),
        (Sync.REPORTS_STALE, None, "failed", False),
        (Sync.NEVER_BLOCKED, STALE, "failed", False),
    ],
)
def test_failed_task_reports_a_stale_directory_once(
    monkeypatch, policy, stale, message, is_added
) -> None:
    world = World(monkeypatch, stale=stale)
    with suppress(OpsError), syncing(world.run, policy):
        world.warnings.clear()
        raise OpsError(message)
    assert len(world.warnings) == is_added


OFF = configured(include=False)


@cases(
    "files, origin, digest",
    {
        "copies": (FILES, Origin(), records.digest_of(FILES)),
        "just turned off": (OFF, Origin(path="a"), records.digest_of(OFF)),
        "no copies": (OFF, Origin(), ""),
    },
)
def test_fingerprint_covers_the_files_only_if_they_are_stored(
    monkeypatch, files, origin, digest
) -> None:
    project = directory(files, origin=origin)
    monkeypatch.setattr(sync, "load_config", {NOWHERE: "config"}.get)
    monkeypatch.setattr(sync, "ProjectDir", {"config": project}.get)
    assert sync.fingerprint_of(NOWHERE) == (FACTS, digest)


def test_fingerprint_tolerates_an_unreadable_directory(monkeypatch) -> None:
    def fail(error):
        raise error("unreadable")

    assert sync.fingerprint_of(NOWHERE) is None
    monkeypatch.setattr(sync, "load_config", lambda path: directory().config)
    monkeypatch.setattr(sync, "digest_of", lambda files: fail(OpsError))
    assert sync.fingerprint_of(NOWHERE) == (PkiMetadata(), UNKNOWN)
    monkeypatch.setattr(sync, "digest_of", lambda files: fail(OSError))
    assert sync.fingerprint_of(NOWHERE) is None
