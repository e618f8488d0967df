"""What an update concludes from versions and Git, and what it gives the store."""

import json
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from etcdops.errors import OpsError
from etcdops.pki import revocation
from etcdops.recovery.project_dir import git, records, update, versions
from etcdops.recovery.project_dir.directory import Origin, ProjectDir
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.records import CONFIG
from etcdops.recovery.project_dir.update import RECIPIENTS, Update
from etcdops.recovery.project_dir.versions import (
    CAS,
    NO_DECISIONS,
    Commit,
    Decisions,
)
from tests.support.builders.keystore import NOW
from tests.support.builders.project_dirs import (
    FILES,
    KEYS,
    NOWHERE,
    Keys,
    cases,
    certificate,
    config_text,
    configured,
    directory,
    origin_at,
    path_of,
    public,
    record,
    write_files,
)

KEY = "pki/ca-key.pem"
COMPRESS = "backup.compress"
VERSION = "cluster.version"
COMPRESSED = configured("  compress: true")
PLAIN = configured("  compress: false")
NOTES = FILES | {"pki/notes": b"a"}
OTHER_NOTES = FILES | {"pki/notes": b"b"}
WITHOUT_KEY = {name: FILES[name] for name in FILES if name != KEY}


def edited(old: str, new: str, files=FILES) -> dict[str, bytes]:
    return files | {CONFIG: files[CONFIG].replace(old.encode(), new.encode())}


def encrypted_for(letters: str) -> dict[str, bytes]:
    return edited(*public("a"), ", ".join(public(letters)))


DRAFT = edited("3.6.16", "3.6.17")
UPGRADED = edited("3.6.16", "3.6.18")


def values(files) -> versions.Values:
    return update.values_of(files, NOWHERE / CONFIG)


def version_of(*states) -> versions.Version:
    version = {}
    for files in states:
        version = versions.successor(values(files), version)
    return version


@dataclass
class FakeGit:
    """``contents`` has config.yaml for each commit and its first parent."""

    commits: dict[str, int] = field(default_factory=dict)
    contents: dict[str, bytes] = field(default_factory=dict)
    position: str = ""
    error: str = ""

    def content(self, commit: str) -> bytes:
        return self.contents.get(commit, b"")


@pytest.fixture(autouse=True)
def repository(monkeypatch: pytest.MonkeyPatch) -> FakeGit:
    fake = FakeGit()
    monkeypatch.setattr(git, "FileHistory", lambda path: path.name and fake)
    return fake


def plan(
    ours=FILES,
    theirs=(),
    *,
    past=(FILES,),
    origin={},  # noqa: B006
    copy={},  # noqa: B006
    decisions=NO_DECISIONS,
    **local,
) -> Update:
    """Plan for a directory that synced the states in ``past``, and now has ``ours``.

    The store has had the states in ``theirs`` since. ``origin`` and ``copy`` override
    fields, and a ``copy`` of None is an unreadable store.
    """
    states = [*past, *theirs]
    known = {"checksum": "a", "version": version_of(*past), **origin}
    stored = record(
        2 if theirs else 1,
        states[-1],
        **{"version": version_of(*states), **(copy or {})},
    )
    synced = Origin.model_validate(dict(origin_at(1, past[-1])) | known)
    project = directory(ours, origin=synced, **local)
    history = History([] if copy is None else [stored])
    return Update.plan(
        project, history, next(iter(history.intact), None), KEYS, decisions
    )


UNREADABLE = {"copy": {"reader": "b"}}
NO_STORE = {"copy": None}


def test_only_the_origin_may_be_unreadable() -> None:
    assert plan(**UNREADABLE).stored == {}
    with pytest.raises(OpsError):
        plan(theirs=[NOTES], **UNREADABLE)


def test_each_change_has_its_author_and_a_nonce() -> None:
    first, second = (max(plan(COMPRESSED).merge.version[COMPRESS]) for _ in range(2))
    assert first.author == second.author == directory().name
    assert first.nonce != second.nonce


def test_directories_with_the_same_files_start_from_the_same_version() -> None:
    assert plan(origin={"version": {}}, **NO_STORE).merge.version == version_of(FILES)


SHOP = {
    "pki/clients/shop/client.pem": certificate(7),
    "pki/clients/shop/password": b"a",
}


@cases(
    "given, lost, fetched",
    {
        "origin": ({"ours": WITHOUT_KEY}, {KEY}, b"key"),
        "digests lag behind": (
            {"ours": WITHOUT_KEY, "origin": {"files": {}}},
            {KEY},
            b"key",
        ),
        "replaced there": (
            {"ours": WITHOUT_KEY, "theirs": [FILES | {KEY: b"b"}]},
            {KEY},
            None,
        ),
        "deleted on purpose": (
            {"ours": WITHOUT_KEY, "decisions": Decisions({CAS})},
            set(),
            None,
        ),
        "deleted before": (
            {
                "ours": WITHOUT_KEY,
                "origin": {"version": version_of(FILES, WITHOUT_KEY)},
            },
            set(),
            None,
        ),
        "added there": ({"theirs": [FILES | SHOP]}, set(), b"key"),
    },
)
def test_only_a_file_that_the_directory_had_is_lost(given, lost, fetched) -> None:
    result = plan(**given)
    assert (result.lost, result.own.get(KEY)) == (lost, fetched)


@pytest.mark.parametrize(("revoked", "is_lost"), [(7, False), (8, True)])
def test_revoked_application_is_not_fetched_again(tmp_path, revoked, is_lost) -> None:
    ours = FILES | {"pki/revoked.crl": revocation.build_crl([revoked], NOW)}
    write_files(tmp_path, ours)
    result = plan(ours, past=[FILES | SHOP], root=tmp_path)
    assert result.lost == (SHOP.keys() if is_lost else set())


TRUSTING = FILES | {"pki/trusted/a.pem": b"a"}
ROTATED = FILES | {"pki/ca.pem": b"new"}
OTHER_CAS = {"copy": {"facts": PkiMetadata(cas=("new",))}}
BOTH = public("ab")
BOTH_KEYS = encrypted_for("ab")


@cases(
    "given, expected",
    {
        "removed CA": (
            {"ours": TRUSTING, "past": [TRUSTING, FILES]},
            {"pki/trusted/a.pem"},
        ),
        "CA removed there": (
            {"ours": TRUSTING, "theirs": [TRUSTING, FILES]},
            {"pki/trusted/a.pem"},
        ),
        "new CA": ({"ours": TRUSTING}, set()),
        "unchanged CA": ({"ours": TRUSTING, "past": [TRUSTING]}, set()),
        "CA removed again": ({"past": [FILES, TRUSTING]}, set()),
        "retired CA": ({"past": [FILES, ROTATED]} | OTHER_CAS, {CAS}),
        "retired CA, no store": ({"past": [FILES, ROTATED]} | NO_STORE, {CAS}),
        "key put back": ({"past": [FILES, WITHOUT_KEY]}, set()),
        "removed recipient": (
            {"ours": BOTH_KEYS, "past": [BOTH_KEYS, FILES]},
            {RECIPIENTS},
        ),
        "recipient removed again": ({"past": [FILES, BOTH_KEYS]}, set()),
        "the same, from the public list": (
            {"past": [FILES, BOTH_KEYS], "copy": {"reader": "b"}},
            set(),
        ),
        "the same, from the origin": (
            {
                "past": [FILES, BOTH_KEYS],
                "origin": {"settings": {RECIPIENTS: json.dumps(BOTH)}},
            }
            | NO_STORE,
            set(),
        ),
        "recipients are unknown": (
            {"past": [FILES, BOTH_KEYS]} | NO_STORE,
            {RECIPIENTS},
        ),
    },
)
def test_access_returns_only_with_an_earlier_value(given, expected) -> None:
    assert plan(**given).returning() == expected


@pytest.mark.parametrize(
    ("before", "now", "ours", "expected"),
    [
        ("a", "a", COMPRESSED, {COMPRESS}),
        ("a", "b", COMPRESSED, {RECIPIENTS}),
        ("", "", COMPRESSED, {RECIPIENTS}),
        ("a", "b", BOTH_KEYS, set()),
    ],
)
def test_any_edit_is_undoable_until_git_moves(repository, before, now, ours, expected):
    repository.position = now
    assert plan(ours, origin={"git_position": before})._undoable() == expected


RENEWED = FILES | {"pki/ca.pem": b"b", KEY: b"b"}
MANY = {f"pki/notes-{number}": b"" for number in range(200)}
HALF = FILES | {"pki/ca.pem": b"b"}


@cases(
    "given, expected",
    {
        "interrupted update": ({"ours": HALF, "theirs": [RENEWED]}, {CAS}),
        "edited as well": ({"ours": HALF | {KEY: b"c"}, "theirs": [RENEWED]}, set()),
        "among other files": ({"ours": HALF | MANY, "theirs": [RENEWED | MANY]}, {CAS}),
        "edited here only": ({"ours": HALF}, set()),
        "up to date": ({"ours": RENEWED, "theirs": [RENEWED]}, set()),
        "recorded here": (
            {
                "theirs": [RENEWED],
                "origin": {"version": version_of(FILES, HALF, FILES)},
            },
            set(),
        ),
    },
)
def test_mixture_of_both_copies_is_not_an_edit(given, expected) -> None:
    assert plan(**given)._outdated_groups() == expected


def test_log_ends_at_a_synced_commit_and_skips_invalid_ones(repository, monkeypatch):
    monkeypatch.setattr(ProjectDir, "synced_at", 20)
    repository.commits = {"d": 20, "c": 20, "b": 19, "a": 1}
    repository.contents = {
        "d": COMPRESSED[CONFIG],
        "d^": b"[",
        "c": b"[",
        "b": PLAIN[CONFIG],
        "b^": config_text(),
        "a": config_text(),
    }

    def settings(files) -> versions.Values:
        return values({CONFIG: files[CONFIG]})

    assert plan(origin={"commits": {"b"}}, copy={"commits": {"a"}})._log == [
        Commit(settings(COMPRESSED), {}, True, True),
        Commit(settings(PLAIN), settings(FILES), False, False),
        Commit(settings(FILES), {}, False, False),
    ]
    assert len(plan(origin={"commits": {"d"}})._log) == 1
    monkeypatch.setattr(update, "MAX_COMMITS", 3)
    assert len(plan()._log) == 2


CONFLICT = {"ours": NOTES, "theirs": [OTHER_NOTES]}


@pytest.mark.parametrize(
    ("given", "is_synced"), [({}, True), (CONFLICT, False), ({"ours": DRAFT}, False)]
)
def test_commit_is_synced_only_with_all_its_settings(repository, given, is_synced):
    repository.commits = {"new": 0}
    result = plan(origin={"commits": {"a"}}, copy={"commits": {"a", "b"}}, **given)
    assert result.commits == {"a", "b"} | ({"new"} if is_synced else set())
    assert result.has_new_commits is is_synced


def short(files, name: str) -> str:
    return f"version {values(files)[name][:8]}"


@cases(
    "given, name, expected",
    {
        "setting": (
            {"ours": PLAIN, "theirs": [COMPRESSED]},
            COMPRESS,
            "false here, but true in the store",
        ),
        "unset": (
            {"past": [COMPRESSED]},
            COMPRESS,
            "not set here, but true in the store",
        ),
        "file": (
            {"past": [NOTES]},
            "pki/notes",
            f"deleted here, but {short(NOTES, 'pki/notes')} in the store",
        ),
        "same": (
            {"ours": PLAIN, "theirs": [PLAIN]},
            COMPRESS,
            "false here, which undoes a later change",
        ),
        "no store": (
            {"ours": PLAIN} | NO_STORE,
            COMPRESS,
            "false here, which undoes a later change",
        ),
    },
)
def test_conflict_shows_the_values_that_are_known(given, name, expected) -> None:
    assert plan(**given).describe_conflict(name) == f"{name} is {expected}"


COMMENTED = configured("# ours")
OFF = configured(include=False)
ALICE = configured("ssh: {user: alice}")
BOB = configured("ssh: {user: bob}")
KNOWN = {"origin": {"settings": {VERSION: '"3.6.16"'}}}


@cases(
    "given, expected, is_stored",
    {
        "unchanged": ({}, FILES, True),
        "comment": ({"ours": COMMENTED}, COMMENTED, False),
        "edit": ({"ours": NOTES}, NOTES, False),
        "behind": ({"theirs": [NOTES]}, NOTES, True),
        "behind, comment": (
            {"ours": COMMENTED, "theirs": [NOTES]},
            NOTES | {CONFIG: COMMENTED[CONFIG]},
            True,
        ),
        "conflict": (CONFLICT, OTHER_NOTES, True),
        "conflict, comment": (
            CONFLICT | {"ours": COMMENTED | {"pki/notes": b"a"}},
            COMMENTED | {"pki/notes": b"b"},
            True,
        ),
        "draft": ({"ours": DRAFT}, FILES, False),
        "draft, no store": ({"ours": DRAFT} | KNOWN | NO_STORE, FILES, False),
        "draft, old value unknown": ({"ours": DRAFT} | NO_STORE, None, False),
        "draft of a new setting": (
            {"ours": edited("16}", "16, start_timeout: 9}")} | NO_STORE,
            FILES,
            False,
        ),
        "draft accepted": (
            {"ours": DRAFT, "decisions": Decisions(accepted={VERSION})},
            DRAFT,
            False,
        ),
        "last copy, conflict": (
            {
                "ours": configured("  compress: false", include=False),
                "theirs": [COMPRESSED],
            },
            configured("  compress: true", include=False),
            False,
        ),
        "last copy": ({"ours": OFF | {"pki/notes": b"a"}}, OFF, False),
        "new recipient there": ({"theirs": [BOTH_KEYS]}, None, True),
        "owner's login": (
            {"ours": BOB, "past": [ALICE], "copy": {"owner": "them"}},
            ALICE,
            False,
        ),
        "no owner": ({"ours": BOB, "past": [ALICE]}, BOB, False),
    },
)
def test_new_copy_has_only_decided_changes(given, expected, is_stored) -> None:
    result = plan(**given)
    copy = result.new_copy()
    assert (copy and dict(copy.files), result.is_stored) == (expected, is_stored)
    if copy:
        assert copy.owner == (given.get("copy") or {}).get("owner", directory().name)
        shared = {name: versions.latest(copy.version[name]) for name in copy.version}
        assert {name: shared[name] for name in shared if shared[name]} == values(
            expected
        )


def test_owner_of_an_unreadable_copy_is_replaced() -> None:
    assert plan(NOTES, copy={"reader": "b", "owner": "them"}).new_copy().owner != "them"


@pytest.mark.parametrize(
    ("number", "comment"), [(1, b"# theirs"), (2, b"# base"), (3, b"# base")]
)
def test_only_a_newer_copy_replaces_comments(number: int, comment: bytes) -> None:
    base = configured("# base")
    result = plan(base, [configured("# theirs")], past=[base])
    origin = result.directory.origin.model_copy(update={"number": number})
    assert (
        comment
        in replace(result, directory=directory(base, origin=origin)).files[CONFIG]
    )


def test_comments_are_kept_if_git_fails(repository) -> None:
    repository.error = "broken index"
    result = plan(FILES, [configured("# theirs")])
    assert result.files == FILES
    assert result.git_error.endswith("config.yaml: broken index")


def applied(root: Path, ours=FILES, *, arguments=(), **given) -> Origin:
    write_files(root, ours)
    plan(ours, root=root, **given).apply(root, *arguments)
    return Origin.read(root / "pki")


CHOSEN = {VERSION: values(DRAFT)[VERSION]}


@cases(
    "given, expected",
    {
        "merged": (
            {
                "theirs": [UPGRADED],
                "copy": {"commits": {"a"}},
                "origin": {"kept_config": "a"},
            },
            {
                "path": path_of(2),
                "number": 2,
                "checksum": "",
                "files": records.digests(UPGRADED),
                "version": version_of(FILES, UPGRADED),
                "commits": {"a"},
                "git_position": "here",
                "kept_config": "",
            },
        ),
        "comments differ": (
            {"ours": COMMENTED, "theirs": [NOTES]},
            {"files": records.digests(NOTES | {CONFIG: COMMENTED[CONFIG]})},
        ),
        "conflict": (
            CONFLICT
            | {
                "origin": {"git_position": "old"},
                "arguments": [None, 7],
                "copy": {"commits": {"a"}},
            },
            {"path": path_of(1), "number": 1, "git_position": "old"},
        ),
        "own copy": ({"ours": COMMENTED}, {"files": records.digests(FILES)}),
        "own copy, adapted": (
            {"arguments": [COMMENTED[CONFIG]]},
            {"files": records.digests(COMMENTED)},
        ),
        "no store": (
            {"ours": NOTES, "arguments": [config_text(), 7]} | NO_STORE,
            {"number": 1},
        ),
        "draft": ({"ours": DRAFT}, {"chosen": {}}),
        "draft wins": (
            {
                "ours": DRAFT,
                "theirs": [UPGRADED],
                "decisions": Decisions(ours={VERSION}),
            },
            {"chosen": CHOSEN},
        ),
        "draft has won": (
            {"ours": DRAFT, "origin": {"chosen": CHOSEN}},
            {"chosen": CHOSEN},
        ),
        "another draft": (
            {"ours": UPGRADED, "origin": {"chosen": CHOSEN}},
            {"chosen": {}},
        ),
    },
)
def test_origin_records_how_far_the_merge_got(tmp_path, repository, given, expected):
    repository.position = "here"
    origin = applied(tmp_path, **given)
    assert {name: getattr(origin, name) for name in expected} == expected


def test_origin_remembers_the_values_that_drafts_replace(tmp_path: Path) -> None:
    settings = applied(tmp_path, edited("3.6.16", "3.6.17", COMPRESSED)).settings
    assert settings[VERSION] == '"3.6.16"' and COMPRESS not in settings
    assert public("a")[0] in settings[RECIPIENTS]


@pytest.mark.parametrize(("chosen", "conflicts"), [(CHOSEN, set()), ({}, {VERSION})])
def test_draft_that_has_won_is_not_doubted_again(repository, chosen, conflicts) -> None:
    repository.error = "broken"
    assert plan(DRAFT, origin={"chosen": chosen}).merge.conflicts == conflicts


def test_copy_from_0_3_0_follows_its_parent() -> None:
    history = History([record(3, FILES), record(2, NOTES), record(1, FILES, parent="")])
    base, by_path = update._read_versions(directory(origin=origin_at(2)), history, KEYS)
    assert base == version_of(FILES, NOTES)
    assert by_path[path_of(3)] == version_of(FILES, NOTES, FILES)
    assert update._read_versions(directory(), history, Keys("b"))[0] == {}


@pytest.mark.parametrize("checksum", ["", "a"])
def test_versioned_copy_includes_the_changes_of_an_origin_from_0_3_0(checksum) -> None:
    later = record(3, FILES, version=version_of(COMPRESSED, FILES))
    history = History([later, record(2, NOTES), record(1, FILES, parent="")])
    project = directory(origin=origin_at(2, checksum=checksum))
    _, by_path = update._read_versions(project, history, KEYS)
    assert ("pki/notes" in by_path[later.path]) is (not checksum)
    assert by_path[later.path][COMPRESS] >= later.record.version[COMPRESS]


def test_own_version_has_no_incoming_change() -> None:
    assert plan(NOTES, [OTHER_NOTES], past=[NOTES]).own_version == version_of(NOTES)


def test_origin_of_a_new_copy_has_its_number() -> None:
    assert update.origin_fields(record(5), FILES, directory().config)["number"] == 5


def test_git_error_covers_the_queries_that_are_yet_to_come(repository, monkeypatch):
    def fail(fake: FakeGit) -> str:
        fake.error = "broken reflog"
        return ""

    monkeypatch.setattr(FakeGit, "position", property(fail))
    assert "broken reflog" in plan().git_error
