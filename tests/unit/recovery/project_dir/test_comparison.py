"""When a directory follows the store's copy, and when it is stale."""

from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError
from etcdops.recovery.project_dir import directory, records
from etcdops.recovery.project_dir.comparison import INCLUDED
from etcdops.recovery.project_dir.directory import Origin
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.update import RECIPIENTS
from etcdops.recovery.project_dir.versions import INCLUDE, EntryChange, Merge
from tests.support.builders.project_dirs import (
    FACTS,
    FILES,
    FIRST,
    Keys,
    broken,
    cases,
    compared,
    config_text,
    configured,
    origin_at,
    public,
    record,
)

OURS = FILES | {"pki/ours": b""}
THEIRS = FILES | {"pki/theirs": b""}
COMPRESSED = configured("  compress: true")
COMMAND = configured("notify: {command: report}")
MOVED_HOSTS = FILES | {"config.yaml": config_text().replace(b"0.2.2", b"0.2.3")}
OTHER_CAS = PkiMetadata(cas=("other",))
UNSET = {"files": configured(include=None)}
OFF = {"files": configured(include=False)}
NO_ORIGIN = {"origin": Origin()}
CLONE = {
    "files": {"config.yaml": config_text()},
    "facts": PkiMetadata(),
    "origin": Origin(),
}
KEPT = origin_at(1, kept_config=records.digests(COMPRESSED)["config.yaml"])


def newer(files=THEIRS, **fields) -> dict:
    return {"store": [record(2, files, **fields), FIRST]}


def notice(**fields) -> dict:
    return newer(None, **fields)


@cases(
    "given, number",
    {
        "no copy": ({"store": []}, None),
        "origin": ({}, None),
        "newer": (newer(), 2),
        "older": ({"origin": origin_at(2)}, None),
        "same number": ({"store": [record(1, THEIRS, rival=1), FIRST]}, 1),
        "copies are off": (newer() | OFF | NO_ORIGIN, None),
        "turned off, not stored yet": (newer() | OFF, 2),
        "enabled by a colleague": (newer() | UNSET, 2),
        "stored by 0.2.0": (newer(parent=None) | UNSET | NO_ORIGIN, None),
        "disabled again": (
            {"store": [record(3, ends_copies=True), record(2, THEIRS)]}
            | UNSET
            | NO_ORIGIN,
            None,
        ),
        "enabled by a colleague, never synced": (newer() | UNSET | NO_ORIGIN, 2),
        "last copy": (newer(ends_copies=True) | OFF, 2),
        "enabled after an end": (
            {"store": [record(3, THEIRS), record(2, ends_copies=True), FIRST]}
            | UNSET
            | NO_ORIGIN,
            3,
        ),
        "enabled again": (
            {"store": [record(2, THEIRS), record(2, rival=1, ends_copies=True)]}
            | UNSET,
            2,
        ),
    },
)
def test_copy_is_pending_until_it_is_merged(given, number) -> None:
    copy = compared(**given).newer_copy
    assert (copy and copy.number) == number


@cases(
    "given, why",
    {
        "current": ({}, None),
        "ahead": ({"files": OURS}, None),
        "conflict, copies are off": (newer(COMPRESSED) | OFF | NO_ORIGIN, None),
        "conflict names the store": (
            newer() | {"files": FILES | {"pki/theirs": b"a"}},
            "--from=/nonexistent/backups",
        ),
        "moved before the copy": (
            {
                "store": [
                    record(3, THEIRS, moved_to="/new", parent=FIRST.path),
                    record(2, moved_to="/new"),
                    FIRST,
                ]
            },
            None,
        ),
        "broken old record": ({"store": [FIRST, broken(0)]}, None),
        "broken new record": ({"store": [broken(2), FIRST]}, "damaged"),
        "broken rival": ({"store": [FIRST, broken(1)]}, "damaged"),
        "broken and skipped": (
            {"store": [broken(2), FIRST], "origin": origin_at(3, path=FIRST.path)},
            None,
        ),
        "broken, no copy": ({"store": [broken(2)]}, None),
        "broken, copies are off": ({"store": [broken(2), FIRST]} | OFF, None),
        "moved": (notice(moved_to="/new"), "--from=/new"),
        "moved, unsealed": (notice(moved_to="/new", seals=""), None),
        "moved, then unsealed": (
            {"store": [record(3, seals=""), record(2, moved_to="/new"), FIRST]},
            "--from=/new",
        ),
        "moved, no copy": (
            {"store": [record(1, moved_to="/new")], "origin": Origin()},
            "--from=/new",
        ),
        "moved here": (notice(moved_to="/nonexistent/backups"), None),
        "moved back": (
            notice(moved_to="/new") | {"origin": origin_at(1, path="a")},
            None,
        ),
        "copies ended": (notice(ends_copies=True), None),
        "config kept by 0.2.0": ({"files": COMPRESSED, "origin": KEPT}, "compress"),
        "no key": (newer(reader="b"), "cannot be read"),
        "no key, names the copy": (newer(reader="b"), "newer copy of this directory"),
        "behind": (newer(), None),
        "behind, other setting": (newer(COMPRESSED), None),
        "behind, then copies ended": (
            {"store": [record(3, ends_copies=True), *newer()["store"]]},
            None,
        ),
        "broken, then superseded": ({"store": [*newer()["store"], broken(1)]}, None),
        "other CAs": (newer(facts=OTHER_CAS), "different CAs"),
        "unsealed": (newer(seals=""), "forged"),
        "sealed by a stranger": (newer(seals="ca", recipients="ac"), "forged"),
        "later release": (newer(configured("new: 1")), "upgrade"),
        "other hosts": (newer(MOVED_HOSTS), "append 192.0.2.2"),
        "both changed": (newer() | {"files": OURS}, None),
        "conflict": (newer() | {"files": FILES | {"pki/theirs": b"a"}}, "pki/theirs"),
        "unreadable but equal": (
            newer(OURS, reader="b", seals="") | {"files": OURS},
            None,
        ),
        "outdated clone": (newer(COMPRESSED) | CLONE, "backup.compress"),
        "new command": (newer(COMMAND), "unattended"),
    },
)
def test_directory_is_stale_unless_it_can_follow_safely(given, why) -> None:
    reason = compared(**given).stale_reason(is_attended=False)
    assert (reason.hint and why in reason.text) if why else reason is None


def test_attended_run_accepts_a_new_command() -> None:
    assert compared(**newer(COMMAND)).stale_reason(is_attended=True) is None


@cases(
    "given, expected",
    {
        "keyless origin": ({"store": [record(1, FILES, seals="")]}, True),
        "keyless newer copy": (newer(seals=""), True),
        "both keyless": (newer(seals="") | {"keys": Keys("")}, False),
        "sealed": (newer(), False),
        "no copy": ({"store": []}, False),
    },
)
def test_second_machine_has_a_key_that_the_writer_does_not(given, expected) -> None:
    assert compared(**given).is_second_machine is expected


@cases(
    "given, expected",
    {
        "different": (newer(facts=OTHER_CAS), True),
        "rotated": (newer(facts=PkiMetadata(cas=("b",), former_cas=FACTS.cas)), False),
        "none stored": (newer(facts=PkiMetadata()), False),
        "none here": (CLONE, False),
        "no copy": ({"store": []}, False),
    },
)
def test_cas_are_unrelated_only_if_both_sides_have_some(given, expected) -> None:
    assert compared(**given).has_unrelated_cas is expected


REKEYED = config_text().replace(*(key.encode() for key in public("a") + public("b")))
NO_AGE = config_text().partition(b"backup:")[0]


@cases(
    "given, expected",
    {
        "no newer copy": ({"keys": Keys("a", "ab")}, False),
        "replaced": (newer(recipients="b"), True),
        "added there": (newer(recipients="ab"), False),
        "added here": (newer() | {"keys": Keys("a", "ab")}, False),
        "replaced on both": (newer(recipients="b") | {"keys": Keys("a", "b")}, False),
        "no encryption here": (newer(recipients="b") | {"keys": Keys("a", "")}, True),
        "no origin": ({"origin": Origin(), "keys": Keys("a", "ab")}, True),
        "0.2.0": (newer({"config.yaml": REKEYED}, recipients=None), True),
        "0.2.0 without age": (newer({"config.yaml": NO_AGE}, recipients=None), False),
    },
)
def test_recipient_that_the_newer_copy_omits_is_noticed(given, expected) -> None:
    assert compared(**given).has_removed_recipient is expected


@cases(
    "given, is_refused",
    {
        "clone": (CLONE, True),
        "CAs are here": (newer(), False),
        "no CAs stored": (newer(facts=PkiMetadata()) | CLONE, False),
        "no copy": ({"store": []} | CLONE, False),
    },
)
def test_clone_must_fetch_the_stored_cas(given, is_refused) -> None:
    reason = compared(**given).missing_pki_reason
    assert (reason.message and reason.hint) if is_refused else reason is None


REVOKED = notice(facts=FACTS.model_copy(update={"revoked": ("1",)}))
ISSUED = notice(facts=FACTS.model_copy(update={"applications": {"1": "shop"}}))


@cases(
    "given, why",
    {
        "current": ({}, None),
        "revocation": (REVOKED, "revocation"),
        "application": (ISSUED, "shop"),
        "clone": (REVOKED | CLONE, None),
    },
)
def test_stored_metadata_reveals_an_outdated_directory(given, why) -> None:
    reason = compared(**given).outdated_reason
    assert (reason.hint and why in reason.message) if why else reason is None


@pytest.mark.parametrize("value", [INCLUDED, "off"])
def test_turning_copies_off_is_synced_even_without_the_store(value: str) -> None:
    origin = origin_at(1, version={INCLUDE: frozenset({EntryChange(1, value)})})
    assert compared([], origin=origin, **OFF).is_synced is (value == INCLUDED)


def test_directory_that_is_not_synced_has_no_conflicts() -> None:
    version = {"backup.compress": frozenset({EntryChange(1, "a")})}
    comparison = compared([], origin=Origin(version=version), **OFF)
    vars(comparison)["update"] = Mock(merge=Merge(conflicts={"backup.compress"}))
    assert comparison.conflicts == set()


@pytest.mark.parametrize(
    ("is_conflict", "git_error", "is_returning", "expected"),
    [
        (True, "", False, True),
        (True, "failed", False, False),
        (True, "failed", True, True),
        (False, "failed", True, False),
    ],
)
def test_failing_git_stops_backups_only_for_a_returning_recipient(
    is_conflict, git_error, is_returning, expected
):
    comparison = compared(keys=Keys("a", "ab"))
    vars(comparison)["update"] = Mock(
        merge=Merge(conflicts={RECIPIENTS} if is_conflict else set()),
        git_error=git_error,
        returning=lambda: {RECIPIENTS} if is_returning else set(),
    )
    assert comparison.has_removed_recipient is expected


def test_unreadable_local_file_is_not_blamed_on_the_age_keys(monkeypatch) -> None:
    comparison = compared(**newer())
    del vars(comparison.directory)["files"]
    monkeypatch.setattr(directory, "read_files", Mock(side_effect=OpsError("denied")))
    with pytest.raises(OpsError, match="denied"):
        comparison.stale_reason(is_attended=True)
