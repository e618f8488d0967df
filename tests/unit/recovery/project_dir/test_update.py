"""Which local files and settings an update replaces, deletes and sets aside."""

from pathlib import Path

import pytest

from etcdops.errors import Refused
from etcdops.pki import revocation
from etcdops.recovery.project_dir import git, records
from etcdops.recovery.project_dir.directory import Origin
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.records import CONFIG
from etcdops.recovery.project_dir.update import Update, _mode
from etcdops.recovery.project_dir.versions import NO_DECISIONS
from tests.support.builders.keystore import NOW
from tests.support.builders.project_dirs import (
    FILES,
    FIRST,
    KEYS,
    cases,
    configured,
    directory,
    files_in,
    origin_at,
    path_of,
    record,
    write_files,
)

COMPRESSED = configured("  compress: true")
CRL = "pki/revoked.crl"


def plan(ours=FILES, theirs=FILES, *, base=FILES, store=None, **local) -> Update:
    copy = record(2, theirs)
    older = [record(1, base)] if store is None else store
    project = directory(ours, **{"origin": origin_at(1, base), **local})
    return Update.plan(project, History([copy, *older]), copy, KEYS, NO_DECISIONS)


def on_disk(root: Path, ours=FILES, theirs=FILES, **given) -> Update:
    write_files(root, ours)
    return plan(ours, theirs, root=root, **given)


def without(name: str) -> dict[str, bytes]:
    return {other: FILES[other] for other in FILES if other != name}


def crl(*serials: int) -> dict[str, bytes]:
    return {CRL: revocation.build_crl(serials, NOW)} if serials else {}


NEW = {"origin": Origin()}
NOTES = FILES | {"pki/notes": b""}
KEY = "pki/ca-key.pem"


@cases(
    "given, files, conflicts",
    {
        "added there": ({"theirs": NOTES}, NOTES, set()),
        "added here": ({"ours": NOTES}, NOTES, set()),
        "deleted there": ({"theirs": without(KEY)}, without(KEY), set()),
        "deleted here": ({"theirs": NOTES, "base": NOTES}, FILES, set()),
        "lost here": ({"ours": without(KEY)}, FILES, set()),
        "both changed": (
            {"ours": FILES | {KEY: b"new"}, "theirs": FILES | {"pki/ca.pem": b"new"}},
            FILES | {"pki/ca.pem": b"new"},
            {"pki/*ca*.pem"},
        ),
        "no ancestor": (NEW | {"ours": NOTES}, FILES, {"pki/notes"}),
        "no ancestor of the settings": (
            {"ours": COMPRESSED, "store": []},
            FILES,
            {"backup.compress"},
        ),
        "setting changed here": ({"ours": COMPRESSED}, COMPRESSED, set()),
        "setting changed there": ({"theirs": COMPRESSED}, COMPRESSED, set()),
        "setting deleted there": (
            {"ours": COMPRESSED, "base": COMPRESSED},
            FILES,
            set(),
        ),
    },
)
def test_local_change_is_lost_only_in_a_conflict(given, files, conflicts) -> None:
    update = plan(**given)
    assert update.merge.conflicts == conflicts
    update = update.keeping(theirs=conflicts)
    merged = {**update.files, CONFIG: update.files[CONFIG].strip()}
    assert merged == {**files, CONFIG: files[CONFIG].strip()}


@pytest.mark.parametrize(
    ("ours", "theirs"), [((1, 2), (1, 3)), ((1,), ()), ((), (1,)), ((1,), (2,))]
)
def test_no_revocation_is_lost(ours, theirs) -> None:
    update = plan(FILES | crl(*ours), FILES | crl(*theirs), base=FILES | crl(1))
    assert revocation.parse(update.files[CRL], CRL) == {*ours, *theirs}
    assert not update.merge.conflicts


@cases(
    "ours, is_tracked, theirs, kept",
    {
        "unedited": ("# base", False, "", "# theirs"),
        "edited": ("# ours", False, "", "# ours"),
        "edited, new setting": ("# ours", False, "  compress: true", "# ours"),
        "tracked": ("# base", True, "", "# base"),
    },
)
def test_local_comments_are_kept(monkeypatch, ours, is_tracked, theirs, kept) -> None:
    monkeypatch.setattr(git.FileHistory, "commits", {"a": 0} if is_tracked else {})
    monkeypatch.setattr(git.FileHistory, "_git", lambda *args: b"")
    base = configured("# base")
    update = plan(configured(ours), configured(f"{theirs}\n# theirs"), base=base)
    text = update.files[CONFIG].decode()
    assert kept in text and theirs in text


@cases(
    "old, new, is_new",
    {
        "command added": ("", "notify: {command: a}", True),
        "command deleted": ("notify: {command: a}", "", False),
        "command unchanged": ("notify: {command: a}", "notify: {command: a}", False),
        "archive deleted": ("release: {archive: a}", "", True),
        "plain setting": ("", "  compress: true", False),
    },
)
def test_new_executables_are_recognized(old, new, is_new) -> None:
    update = plan(configured(old), configured(new), base=configured(old))
    assert bool(update.new_executables) is is_new


@pytest.mark.parametrize(
    ("name", "mode"),
    [
        ("pki/ca.pem", 0o644),
        (CRL, 0o644),
        (KEY, 0o600),
        ("pki/notes", 0o600),
        ("pki/clients/shop/client.pem", 0o600),
    ],
)
def test_only_top_level_certificates_are_public(name: str, mode: int) -> None:
    assert _mode(name) == mode


def mode_of(path: Path) -> int:
    return path.stat().st_mode & 0o777


@cases(
    "theirs",
    {
        "CA key deleted": without(KEY),
        "CA key replaced": FILES | {KEY: b"new"},
        "setting changed": COMPRESSED,
    },
)
def test_previous_files_are_set_aside(tmp_path: Path, theirs) -> None:
    update = on_disk(tmp_path, FILES, theirs)
    aside = update.apply(tmp_path / "aside")
    assert files_in(tmp_path) == update.files
    assert aside.parent == tmp_path / "aside" and files_in(aside) == FILES
    assert (mode_of(aside), mode_of(aside / KEY)) == (0o700, 0o600)
    assert len([*update.warnings(aside)]) == (KEY not in theirs)


def test_added_file_sets_nothing_aside(tmp_path: Path) -> None:
    assert on_disk(tmp_path, FILES, NOTES).apply(tmp_path) is None
    assert files_in(tmp_path) == NOTES
    assert mode_of(tmp_path / "pki/notes") == 0o600
    origin = Origin.read(tmp_path / "pki")
    assert (origin.path, origin.files) == (path_of(2), records.digests(NOTES))


def test_file_that_is_never_stored_is_set_aside(tmp_path: Path) -> None:
    secret = {"pki/notes": b"OPENSSH PRIVATE KEY"}
    write_files(tmp_path, secret)
    assert files_in(on_disk(tmp_path, FILES, NOTES).apply(tmp_path)) == FILES | secret


def test_only_emptied_directories_are_deleted(tmp_path: Path) -> None:
    theirs = FILES | {"pki/a/kept": b""}
    ours = theirs | {"pki/a/gone": b"", "pki/b/c/gone": b""}
    on_disk(tmp_path, ours, theirs, base=ours).apply(tmp_path)
    assert files_in(tmp_path) == theirs and not (tmp_path / "pki/b").exists()


def test_empty_directory_receives_the_given_config(tmp_path: Path) -> None:
    project = directory(root=tmp_path, origin=Origin())
    vars(project)["files"] = {}
    adapted = configured("  dir: here")
    update = Update.plan(project, History([FIRST]), FIRST, KEYS, NO_DECISIONS)
    update.apply(tmp_path, adapted[CONFIG], 7)
    assert files_in(tmp_path) == adapted and mode_of(tmp_path / CONFIG) == 0o644
    origin = Origin.read(tmp_path / "pki")
    assert (origin.number, origin.path, origin.store) == (
        7,
        FIRST.path,
        {"dir": "here"},
    )


def test_kept_local_changes_are_not_part_of_the_origin(tmp_path: Path) -> None:
    on_disk(tmp_path, NOTES | COMPRESSED).apply(tmp_path)
    assert Origin.read(tmp_path / "pki").files == records.digests(FILES)


def test_concurrent_edit_is_not_overwritten(tmp_path: Path) -> None:
    update = on_disk(tmp_path, FILES, without(KEY))
    write_files(tmp_path, {KEY: b"edited"})
    with pytest.raises(Refused) as refused:
        update.apply(tmp_path)
    assert refused.value.kind == "config-changed"
    assert files_in(tmp_path) == FILES | {KEY: b"edited"}


SHOP = "clients/shop"
MEMBER = "members/etcd01"


@cases(
    "owner, ours, theirs, listed, revoked, recorded",
    {
        "both renewed": (SHOP, b"1 2", b"1 3", [], set(), {1, 2, 3}),
        "revoked there": (SHOP, b"1 2", None, [1], {1, 2}, set()),
        "already revoked": (SHOP, b"1 2", None, [1, 2], {1, 2}, set()),
        "revoked here": (SHOP, None, b"1 3", [1], {1, 3}, {1, 3}),
        "shared with the operator": (SHOP, b"1 2 9", None, [1], {1, 2}, set()),
        "deleted there": (SHOP, b"1 2", None, [], set(), set()),
        "member": (MEMBER, b"1 2", b"3", [1], {1}, {2, 3}),
    },
)
def test_certificate_that_loses_a_conflict_stays_revocable(
    tmp_path, owner, ours, theirs, listed, revoked, recorded
) -> None:
    def side(serials: bytes | None) -> dict[str, bytes]:
        issued = {f"pki/{owner}/serials": serials} if serials else {}
        return FILES | {"pki/serials": b"9"} | crl(*listed) | issued

    update = on_disk(tmp_path, side(ours), side(theirs), base=side(b"1"))
    update.keeping(theirs=update.merge.conflicts).apply(tmp_path)
    assert revocation.read(tmp_path / "pki") == revoked
    assert revocation.serials_in(tmp_path / "pki" / owner) == recorded
    assert not (listed and revocation.is_for_members((tmp_path / CRL).read_bytes()))


def test_config_keeps_its_permissions(tmp_path: Path) -> None:
    update = on_disk(tmp_path, FILES, COMPRESSED)
    (tmp_path / CONFIG).chmod(0o600)
    update.apply(tmp_path)
    assert mode_of(tmp_path / CONFIG) == 0o600
