"""The single decisions of a run's sync. test_sync.py has the complete scenarios."""

import shutil
from contextlib import nullcontext, suppress
from dataclasses import replace
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError, Reason, Refused
from etcdops.pki import passwords, revocation
from etcdops.pki.layout import APPLICATION
from etcdops.recovery.project_dir import applied, directory, save, sync
from etcdops.recovery.project_dir.directory import Origin
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.sync import Fingerprint, Syncer, syncing
from etcdops.recovery.project_dir.versions import Decisions
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.runs.outcome import Outcome
from tests.support.builders.keystore import NOW
from tests.support.builders.project_dirs import (
    FACTS,
    FILES,
    FIRST,
    NOWHERE,
    cases,
    certificate,
    compared,
    configured,
    record,
    write_files,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.control_machines import Machines, change, terminal

LAST = "backup.keep.last"
LEVEL = "cluster.settings.log-level"
SUCCESS = Outcome(has_succeeded=True, is_in_effect=True)
ACTED = Outcome(has_succeeded=True, is_in_effect=True, has_acted=True)
FAILURE = Outcome(is_in_effect=True)
PARTIAL = Outcome(is_in_effect=True, has_acted=True)
CHANGING = {"_is_changing_hosts": True}
COMPARED = {"_has_compared": True}


@pytest.fixture
def syncer(monkeypatch: pytest.MonkeyPatch):
    """Return a factory for a syncer of an unchanged directory that is not on disk."""

    def build(policy=Sync.DEFAULT, *, files=FILES, **state) -> Syncer:
        monkeypatch.setattr(sync, "fingerprint_of", lambda _: Fingerprint(FACTS, files))
        built = Syncer(build_run(), policy, is_attended=False)
        vars(built).update(state)
        return built

    return build


@cases(
    "outcome, given, expected",
    {
        "store was down": (SUCCESS, {}, ""),
        "store was read": (SUCCESS, COMPARED, "store"),
        "setting": (SUCCESS, {"_requested": {LAST}}, "store"),
        "setting, no copies": (SUCCESS, {"_requested": {LAST}, "files": None}, ""),
        "acted": (ACTED, COMPARED, "observe"),
        "observer": (SUCCESS, COMPARED | {"policy": Sync.OBSERVES}, "observe"),
        "failed observer": (FAILURE, {"policy": Sync.OBSERVES}, "observe"),
        "canceled observer": (Outcome(is_canceled=True), {"policy": Sync.OBSERVES}, ""),
        "failed early": (FAILURE, COMPARED, ""),
        "failed midway": (PARTIAL, {}, "store"),
        "failed after a checkpoint": (FAILURE, CHANGING, "store"),
        "changed files": (FAILURE, {"_synced": None}, "store"),
        "deploy": (SUCCESS, {"policy": Sync.DEPLOYS}, "hosts"),
        "checkpoint": (SUCCESS, CHANGING, "hosts"),
        "draft": (FAILURE, CHANGING | {"_drafts": {"members"}}, "store hosts"),
    },
)
def test_finished_task_stores_and_records_only_news(syncer, outcome, given, expected):
    done = []
    syncer(
        push=lambda _, observes: done.append("observe" if observes else "store"),
        record_on_hosts=Mock(side_effect=lambda: done.append("hosts")),
        **given,
    ).finish(outcome)
    assert done == expected.split()


def test_unreachable_host_does_not_fail_a_finished_task(syncer) -> None:
    failing = Mock(side_effect=OpsError("down"))
    syncer(Sync.DEPLOYS, record_on_hosts=failing).finish(SUCCESS)
    assert failing.called


@cases(
    "given, pushes",
    {
        "copies": ({}, 1),
        "no copies": ({"files": None}, 0),
        "changed": ({"_synced": None}, 2),
    },
)
def test_checkpoint_stores_first_and_after_each_change(syncer, given, pushes) -> None:
    built = syncer(push=Mock(), **given)
    built._run.sync.written.add(LAST)
    built.checkpoint()
    built.checkpoint()
    call = ((Outcome(has_acted=True, written={LAST}),), {"is_final": False})
    assert built.push.call_args_list == pushes * [call]


@cases(
    "outcome, given, is_in_use, expected",
    {
        "deploy": (SUCCESS, {"policy": Sync.DEPLOYS}, False, {LEVEL, "members"}),
        "failed deploy": (FAILURE, {"policy": Sync.DEPLOYS}, True, set()),
        "rolled back": (Outcome(has_acted=True), CHANGING, True, set()),
        "routine": (ACTED, CHANGING | {"policy": Sync.REPORTS_STALE}, True, set()),
        "applied": (
            Outcome(is_in_effect=True, applied={"cluster"}),
            {},
            False,
            {LEVEL},
        ),
        "checkpoint": (FAILURE, CHANGING, False, {"members"}),
        "applied, checkpoint": (
            Outcome(is_in_effect=True, applied={LEVEL}),
            CHANGING,
            False,
            {LEVEL, "members"},
        ),
        "membership": (SUCCESS, {"policy": Sync.NEW_MEMBERS}, False, {"members"}),
        "failed membership": (FAILURE, {"policy": Sync.NEW_MEMBERS}, False, set()),
        "members are not checked": (SUCCESS, {}, True, set()),
        "in use": (PARTIAL, {}, True, {LEVEL}),
        "in use, checkpoint": (PARTIAL, CHANGING, True, {LEVEL, "members"}),
        "not in use": (PARTIAL, {}, False, set()),
    },
)
def test_draft_is_applied_only_with_evidence(
    syncer, monkeypatch, outcome, given, is_in_use, expected
):
    built = syncer(_drafts={LEVEL, "members"}, **given)
    monkeypatch.setattr(applied, "is_in_use", lambda run: run.config and is_in_use)
    assert built._applied_drafts(outcome) == expected


COMPRESS = "backup.compress"
COMPRESSED = configured("  compress: true")
NOTES = FILES | {"pki/notes": b""}
NEWER = {"store": [record(2, NOTES), FIRST]}
CONFLICT = {
    "files": COMPRESSED,
    "store": [record(2, configured("  compress: false")), FIRST],
}
ASKED = {"_requested": {COMPRESS}}
BEFORE = {"files": COMPRESSED}  # the edit precedes the task


@cases(
    "outcome, given, local, expected",
    {
        "file": (FAILURE, {}, {"files": NOTES}, Decisions({"pki/notes"})),
        "saved in an editor": (SUCCESS, {}, BEFORE, Decisions()),
        "requested": (
            SUCCESS,
            ASKED,
            BEFORE,
            Decisions({COMPRESS}, accepted={COMPRESS}),
        ),
        "request failed": (FAILURE, ASKED, BEFORE, Decisions()),
        "request decides": (
            SUCCESS,
            ASKED,
            CONFLICT,
            Decisions({COMPRESS}, {COMPRESS}, accepted={COMPRESS}),
        ),
        "written": (
            Outcome(written={COMPRESS}),
            {},
            CONFLICT,
            Decisions({COMPRESS}, accepted={COMPRESS}),
        ),
        "draft": (
            FAILURE,
            BEFORE | {"_drafts": {COMPRESS}},
            BEFORE,
            Decisions({COMPRESS}),
        ),
        "part of an entry": (
            Outcome(written={f"{COMPRESS}.part"}),
            {},
            BEFORE,
            Decisions({COMPRESS}, accepted={COMPRESS}),
        ),
        "draft edited again": (
            Outcome(applied={COMPRESS}),
            {"_drafts": {COMPRESS}},
            BEFORE,
            Decisions(),
        ),
        "routine": (
            SUCCESS,
            {"policy": Sync.REPORTS_STALE},
            {"files": NOTES},
            Decisions(),
        ),
    },
)
def test_task_decides_only_what_it_changed_itself(
    syncer, outcome, given, local, expected
):
    comparison = syncer(**given)._with_decisions(compared(**local), outcome)
    assert comparison.decisions == expected


KEYLESS = {"files": NOTES, "store": [record(1, FILES, seals="")]}
KEYLESS_COPY = {"store": [record(2, NOTES, seals=""), FIRST]}
CLONE = {
    "files": {"config.yaml": FILES["config.yaml"]},
    "facts": PkiMetadata(),
    "origin": Origin(),
}
SUPERSEDES = {"_supersedes_store": True}


@cases(
    "given, local, has_changed, outcome, is_stored, message",
    {
        "changed": ({}, {"files": NOTES}, True, FAILURE, True, ""),
        "new CAs": (SUPERSEDES, {}, True, SUCCESS, True, ""),
        "forged copy": (
            {},
            {"store": [record(2, NOTES, seals="ca"), FIRST]},
            False,
            SUCCESS,
            False,
            "",
        ),
        "failed rotation": (SUPERSEDES, {"files": NOTES}, True, FAILURE, False, ""),
        "second machine": ({}, KEYLESS, True, SUCCESS, False, "is not stored"),
        "second machine, no change": ({}, KEYLESS, False, ACTED, False, ""),
        "second machine acts": ({}, KEYLESS, True, ACTED, True, ""),
        "second machine deploys": (
            {"policy": Sync.DEPLOYS},
            KEYLESS,
            False,
            SUCCESS,
            True,
            "",
        ),
        "conflict": ({}, CONFLICT, True, SUCCESS, True, "may not be stored yet: this"),
        "conflict, no change": ({}, CONFLICT, False, SUCCESS, True, ""),
        "new command": (
            {},
            {"store": [record(2, configured("notify: {command: a}")), FIRST]},
            True,
            SUCCESS,
            True,
            "",
        ),
    },
)
def test_copy_is_stored_or_the_reason_is_reported(
    syncer, capsys, given, local, has_changed, outcome, is_stored, message
):
    copy = syncer(**given)._new_copy(compared(**local), has_changed, outcome)
    output = capsys.readouterr().err
    assert bool(copy) is is_stored
    assert message in output if message else not output


ROTATED = {
    "store": [record(2, facts=PkiMetadata(cas=("b",), former_cas=FACTS.cas)), FIRST]
}


@pytest.mark.parametrize(
    ("policy", "local", "expected"),
    [
        (Sync.DEPLOYS, {}, True),
        (Sync.DEFAULT, {}, False),
        (Sync.DEPLOYS, NEWER, False),
        (Sync.DEPLOYS, ROTATED, False),
        (Sync.NEW_CAS, ROTATED, True),
    ],
)
def test_deployed_cas_replace_the_stored_ones_unless_they_are_older(
    syncer, policy, local, expected
):
    assert syncer(policy)._has_chosen_cas(compared(**local)) is expected


@pytest.mark.parametrize(
    ("before", "recorded"),
    [(None, {"a": 5, "b": 0}), ({"a": 1}, {"b": 0}), ({"a": 1, "b": 1}, {})],
)
def test_only_a_new_password_overtakes_the_stored_count(
    syncer, monkeypatch, before, recorded
):
    def facts(counts: dict[str, int]) -> PkiMetadata:
        return FACTS.model_copy(update={"passwords": counts})

    calls = {}
    comparison = compared(
        [record(1, facts=facts({"a": 5}))], facts=facts({"a": 1, "b": 1})
    )
    monkeypatch.setattr(
        passwords,
        "record_predecessors",
        lambda pki, name, count: calls.update({pki / name: count}),
    )
    built = syncer(_at_start=before and Fingerprint(facts(before), None))
    assert built._advance_password_counts(comparison) is bool(recorded)
    assert calls == {
        comparison.directory.pki / name: recorded[name] for name in recorded
    }


@cases(
    "given, is_stale",
    {
        "conflict": ({}, True),
        "task sets the value": (ASKED, False),
        "task sets another": ({"_requested": {LAST}}, True),
    },
)
def test_task_that_sets_a_value_decides_its_conflict(syncer, given, is_stale) -> None:
    assert bool(syncer(**given)._stale_reason(compared(**CONFLICT))) is is_stale


@cases(
    "given, local, is_stale",
    {
        "second machine": ({"policy": Sync.LOCAL}, KEYLESS_COPY, False),
        "second machine, on the hosts": ({}, KEYLESS_COPY, True),
        "local task": ({"policy": Sync.LOCAL}, CONFLICT, True),
        "new CAs": (SUPERSEDES, CONFLICT, False),
        "clone": ({}, CLONE, True),
        "clone, local task": ({"policy": Sync.LOCAL}, CLONE, False),
        "clone, routine task": ({"policy": Sync.REPORTS_STALE}, CLONE, False),
    },
)
def test_policy_decides_whether_a_directory_is_stale(syncer, given, local, is_stale):
    assert bool(syncer(**given)._stale_reason(compared(**local))) is is_stale


@pytest.mark.parametrize(
    ("stored", "answers"), [(FILES, "[mine/theirs/stop]"), ({}, "[mine/stop]")]
)
def test_theirs_is_offered_only_if_the_copy_is_readable(monkeypatch, stored, answers):
    ask = Mock(return_value="theirs")
    monkeypatch.setattr(sync, "_ask", ask)
    update = Mock(stored=stored, merge=Mock(conflicts={LAST}))
    decided = sync.ask_about_conflicts(build_run(), update)
    assert ask.call_args.args[1].endswith(answers)
    assert (decided is not update) is bool(stored)


@pytest.mark.parametrize(
    ("policy", "error", "is_repeated"),
    [
        (Sync.REPORTS_STALE, "other", True),
        (Sync.REPORTS_STALE, "it is behind", False),
        (Sync.NEVER_BLOCKED, "other", False),
    ],
)
def test_failed_routine_task_mentions_a_stale_directory_once(
    capsys, policy, error, is_repeated
):
    run = build_run(path=NOWHERE / "config.yaml")
    with pytest.raises(OpsError), syncing(run, policy):
        run.sync.stale = Reason("behind")
        raise OpsError(error)
    assert ("behind" in capsys.readouterr().err) is is_repeated


def test_new_member_list_stays_deliberate(syncer) -> None:
    comparison = replace(compared(), decisions=Decisions({"members"}))
    assert syncer()._with_decisions(comparison, SUCCESS).decisions.made == {"members"}


# With directories on disk


def test_person_at_a_terminal_accepts_a_new_command(machines: Machines) -> None:
    with terminal("no"), machines.task("second") as run:
        change(machines, "first", "notify.command", "date")
        run.sync.refresh()
        assert run.config.notify.command == "date"


@pytest.mark.parametrize("is_dry", [False, True])
def test_only_a_real_run_takes_the_sync_lock(machines: Machines, is_dry) -> None:
    shutil.rmtree(machines.root / "second/.etcdops")
    Syncer(
        machines.run("second"), Sync.DEFAULT, is_attended=False, is_dry=is_dry
    ).pull()
    assert (machines.root / "second/.etcdops/sync.lock").exists() is not is_dry


def test_task_that_is_never_blocked_asks_nothing(machines: Machines) -> None:
    machines.set("second", LAST, 3)
    change(machines, "first", LAST, 4)
    with terminal("theirs"):
        run = machines.sync("second", Sync.NEVER_BLOCKED)
    assert run.config.backup.keep.last == 3 and not run.sync.has_removed_recipient


@pytest.mark.parametrize("name", ["notes", "ca-key.pem"])
def test_update_names_the_previous_files_if_it_replaces_any(machines, capsys, name):
    with machines.task("first"):
        machines.write(f"first/pki/{name}", "new")
    machines.sync("second")
    kept = [
        f"; the previous files are in {path}"
        for path in machines.root.glob("second/.etcdops/replaced-*")
    ]
    entry = "pki/notes" if name == "notes" else f"pki/*ca*.pem{kept[0]}"
    assert capsys.readouterr().err.endswith(f"from the store: {entry}\n")


@pytest.fixture
def without_copies(machines: Machines) -> None:
    """``first`` has stored a revocation and an application, but not the files."""
    for name in ("first", "second"):
        machines.set(name, "backup.include_folder", False)
        (machines.root / name / "pki/stored.json").unlink()
    shutil.rmtree(machines.root / "store/folder")
    with machines.task("first") as run:
        revocation.add(run.keystore.directory, [1], NOW, for_members=False)
        write_files(
            run.keystore.directory / "clients/shop",
            {APPLICATION: b"", "client.pem": certificate(0x2A)},
        )


@pytest.mark.usefixtures("without_copies")
def test_stored_metadata_is_used_without_copies(machines: Machines, capsys) -> None:
    assert machines.sync("second").sync.issued == {0x2A: "shop"}
    warning = capsys.readouterr().err
    assert "missing the revocation" in warning and "docs/team.md" in warning


@pytest.mark.usefixtures("without_copies")
@pytest.mark.parametrize("fails", [False, True])
def test_only_a_password_that_was_set_is_stored_as_the_newest(machines, fails) -> None:
    with machines.task("first"):
        machines.write("first/pki/clients/shop/password", "a")
    with suppress(OpsError), machines.task("second"):
        machines.write("second/pki/clients/shop/password", "b")
        if fails:
            raise OpsError("failed")
    assert machines.stored("first").stored_facts.passwords == {
        "shop": 1 if fails else 2
    }


def test_outdated_directory_gets_one_hint(machines: Machines, capsys) -> None:
    with machines.task("first") as run:
        revocation.add(run.keystore.directory, [1], NOW, for_members=False)
        machines.set("first", "notify.command", "date")
    machines.sync("second", Sync.REPORTS_STALE)
    assert capsys.readouterr().err.endswith("revocation of 1 certificate\n")


@pytest.mark.parametrize("error", [OpsError("read-only"), OSError(30, "read-only")])
def test_read_only_directory_does_not_stop_a_task(machines, monkeypatch, capsys, error):
    with machines.store_down():
        for value in (3, None):
            machines.set("first", LAST, value)
            machines.deploy("first")
        monkeypatch.setattr(Origin, "write", Mock(side_effect=error))
        machines.set("second", "backup.compress", True)
        machines.deploy("second")
    assert "read-only" not in capsys.readouterr().err


@pytest.mark.parametrize("error", [OpsError("unreadable"), OSError(5, "unreadable")])
def test_failed_merge_is_a_warning_without_a_newer_copy(
    machines, monkeypatch, capsys, error
):
    monkeypatch.setattr(Syncer, "_merge", Mock(side_effect=error))
    run = machines.sync("second")
    warnings = capsys.readouterr().err
    assert "could not merge" in warnings and "could not record" in warnings
    assert "unreadable" in run.sync.store_error and not run.sync.stale


def test_fingerprint_distinguishes_unreadable_from_unsynced_files(
    machines, monkeypatch
):
    path = machines.root / "first/config.yaml"
    monkeypatch.setattr(directory, "read_files", Mock(side_effect=OpsError("no")))
    assert sync.fingerprint_of(path).files == {}
    machines.set("first", "backup.include_folder", False)
    assert sync.fingerprint_of(path).files == {}
    (machines.root / "first/pki/stored.json").unlink()
    assert sync.fingerprint_of(path).files is None
    (machines.root / "first/pki/stored.json").mkdir()
    assert sync.fingerprint_of(path) is None


def test_clone_without_pki_misses_only_settings(machines: Machines) -> None:
    machines.set("first", LAST, 3)
    machines.deploy("first")
    machines.write("clone/config.yaml", machines.text)
    with machines.store_down():
        message = machines.deploy("clone", Sync.NEVER_BLOCKED).sync.stale.message
    assert LAST in message and "pki/" not in message


def test_stale_directory_is_also_told_what_the_hosts_have(machines, capsys) -> None:
    change(machines, "first", "notify.command", "date")
    machines.deploy("first")
    run = machines.deploy("second", Sync.NEVER_BLOCKED)
    assert "unattended" in run.sync.stale.message
    assert "could revert: notify.command" in capsys.readouterr().err


def test_directory_that_has_synced_is_not_told_to_join(machines, capsys) -> None:
    with machines.store_down():
        machines.set("first", LAST, 3)
        machines.deploy("first")
    with terminal("stop"), pytest.raises(Refused):
        machines.deploy("second")
    assert f"{LAST}. Overwrite them?" in capsys.readouterr().err


@cases(
    "problem, is_stored",
    {
        "none": ("", True),
        "dry run": ("dry", False),
        "store is down": ("down", False),
        "invalid config.yaml": ("invalid", False),
        "failed write": ("write", False),
        "nothing to store": ("no pki", True),
    },
)
def test_push_reports_whether_to_try_again(machines, monkeypatch, problem, is_stored):
    syncer = Syncer(
        machines.run("first"), Sync.DEFAULT, is_attended=True, is_dry=problem == "dry"
    )
    change(machines, "second", LAST, 3)
    if problem == "invalid":
        machines.write("first/config.yaml", "[")
    elif problem == "write":
        monkeypatch.setattr(save, "save", Mock(side_effect=OpsError("full")))
    elif problem == "no pki":
        shutil.rmtree(machines.root / "first/pki")
    with machines.store_down() if problem == "down" else nullcontext():
        assert syncer.push() is is_stored
    if not problem:
        assert machines.run("first").config.backup.keep.last == 3


@pytest.mark.parametrize(
    ("has_changed", "is_final", "warns"),
    [(False, True, False), (True, True, True), (False, False, True)],
)
def test_outage_is_reported_if_it_leaves_changes_unstored(
    machines, capsys, has_changed, is_final, warns
):
    syncer = Syncer(machines.run("first"), Sync.DEFAULT, is_attended=True)
    if has_changed:
        machines.write("first/pki/notes", "new")
    with machines.store_down():
        syncer.push(is_final=is_final)
    assert ("changes are not stored" in capsys.readouterr().err) is warns
    assert not syncer.has_changed


@pytest.mark.parametrize("is_final", [False, True])
def test_other_hosts_are_expected_only_before_a_restore(
    machines, monkeypatch, is_final
):
    monkeypatch.setattr(save, "save", Mock(side_effect=save.OtherHosts("elsewhere")))
    run = machines.run("first")
    assert not Syncer(run, Sync.DEFAULT, is_attended=True).push(is_final=is_final)
    assert ("elsewhere" in run.sync.store_error) is is_final


@pytest.mark.parametrize("observes", [{}, {"observes": True}])
def test_hosts_are_observed_only_on_request(machines, monkeypatch, observes) -> None:
    monkeypatch.setattr(save, "observe_hosts", lambda *_: {"timers": ("a",)})
    Syncer(machines.run("first"), Sync.DEFAULT, is_attended=True).push(**observes)
    assert bool(machines.stored("first").history.newest.timers) is bool(observes)


def test_draft_that_the_hosts_already_have_adds_no_change(machines: Machines) -> None:
    machines.configure("first", LEVEL, "warn")
    machines.sync("second")
    with machines.store_down():
        for name in ("first", "second"):
            machines.set(name, LEVEL, "debug")
            machines.deploy(name)
    first, second = (
        machines.stored(name).directory.origin for name in ("first", "second")
    )
    assert first.version == second.version


@pytest.mark.parametrize(
    ("problem", "is_recorded"), [("", False), ("outage", True), ("conflict", True)]
)
def test_edit_is_recorded_before_the_task_only_if_necessary(
    machines, problem, is_recorded
):
    machines.set("second", LAST, 3)
    if problem == "conflict":
        change(machines, "first", LAST, 4)
        machines.sync("second", Sync.REPORTS_STALE)
    syncer = Syncer(machines.run("second"), Sync.DEFAULT, is_attended=True)
    with (
        terminal("mine"),
        machines.store_down() if problem == "outage" else nullcontext(),
    ):
        syncer.pull()
    comparison = machines.stored("second")
    known = comparison.directory.origin.version.get(LAST, frozenset())
    assert (
        any(change.author == comparison.directory.name for change in known)
        is is_recorded
    )


def test_fetched_files_are_not_the_tasks_own_change(machines: Machines) -> None:
    change(machines, "first", LAST, 4)
    syncer = Syncer(machines.run("second"), Sync.DEFAULT, is_attended=True)
    syncer.pull()
    assert not syncer.has_changed


def test_ca_that_was_renewed_manually_replaces_the_stored_one(
    machines: Machines,
) -> None:
    """The operator has replaced the peer CA manually, and deleted the old one."""
    with machines.task("first", Sync.DEPLOYS):
        machines.write("first/pki/peer-ca.pem", certificate(1).decode())
    stored = machines.stored("first")
    assert stored.stored_facts.cas == stored.directory.facts.cas


def test_task_without_changes_waits_only_once_for_the_store(machines, monkeypatch):
    files = Mock(side_effect=OpsError("down"))
    monkeypatch.setattr(LocalStore, "files", files)
    machines.sync("first")
    assert files.call_count == 1


def test_second_machine_is_told_that_its_change_stays_local(machines, capsys) -> None:
    change(machines, "first", "backup.age.identity", None)
    with machines.task("second", Sync.LOCAL):
        machines.set("second", LAST, 3)
    assert "this change is not stored" in capsys.readouterr().err
