"""The intermediate releases of upgrades and downgrades, and unsupported paths."""

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd.upgrade_path import VersionStep, downgrade_path, upgrade_path

UP: dict[tuple[str, str], list[str]] = {
    ("3.6.14", "3.6.16"): ["3.6.14 -> 3.6.16"],
    ("3.6.16", "3.6.16"): [],
    ("3.5.1", "3.5.16"): ["3.5.1 -> 3.5.16"],
    ("3.4.23", "3.5.30"): ["3.4.23 -> 3.5.30"],
    ("3.5.30", "3.6.16"): ["3.5.30 -> 3.6.16"],
    ("3.5.26", "3.6.0"): ["3.5.26 -> 3.6.0"],
    ("3.5.25", "3.6.16"): ["3.5.25 -> 3.5.35", "3.5.35 -> 3.6.16"],
    ("3.6.16", "3.7.3"): ["3.6.16 -> 3.7.3"],
    ("3.6.10", "3.7.3"): ["3.6.10 -> 3.6.16", "3.6.16 -> 3.7.3"],
    ("3.4.23", "3.6.14"): ["3.4.23 -> 3.5.35", "3.5.35 -> 3.6.14"],
    ("3.4.23", "3.7.3"): ["3.4.23 -> 3.5.35", "3.5.35 -> 3.6.16", "3.6.16 -> 3.7.3"],
    ("3.5.16", "3.7.1"): ["3.5.16 -> 3.5.35", "3.5.35 -> 3.6.16", "3.6.16 -> 3.7.1"],
}
DOWN: dict[tuple[str, str], list[str]] = {
    ("3.6.16", "3.6.14"): ["3.6.16 -> 3.6.14"],
    ("3.6.16", "3.6.16"): [],
    ("3.7.3", "3.6.16"): ["3.7.3 -> 3.6.16"],
    ("3.6.16", "3.5.30"): ["3.6.16 -> 3.5.30"],
    ("3.7.3", "3.5.30"): ["3.7.3 -> 3.6.16", "3.6.16 -> 3.5.30"],
    ("3.5.30", "3.5.16"): ["3.5.30 -> 3.5.16"],
}


@pytest.mark.parametrize(("ends", "hops"), UP.items(), ids=map("-".join, UP))
def test_upgrade_path(ends: tuple[str, str], hops: list[str]) -> None:
    assert [str(hop) for hop in upgrade_path(*ends)] == hops


@pytest.mark.parametrize(("ends", "hops"), DOWN.items(), ids=map("-".join, DOWN))
def test_downgrade_path(ends: tuple[str, str], hops: list[str]) -> None:
    assert [str(hop) for hop in downgrade_path(*ends)] == hops


@pytest.mark.parametrize(
    ("road", "start", "to", "code", "words"),
    [
        (
            upgrade_path,
            "3.6.16",
            "3.5.30",
            2,
            "3.5.30 is older than 3.6.16, the running version",
        ),
        (upgrade_path, "3.4.23", "3.5.1", 3, "etcd 3.5.1 loses data"),
        (downgrade_path, "3.5.16", "3.5.2", 3, "etcd 3.5.2 loses data"),
        (
            downgrade_path,
            "3.5.30",
            "3.6.16",
            2,
            "3.6.16 is newer than 3.5.30, the running version",
        ),
        (
            downgrade_path,
            "3.5.30",
            "3.4.23",
            3,
            "etcdops cannot downgrade from 3.5 to 3.4",
        ),
        (
            downgrade_path,
            "3.7.3",
            "3.4.23",
            3,
            "etcdops cannot downgrade from 3.5 to 3.4",
        ),
    ],
)
def test_unsupported_path_is_refused(
    road: object, start: str, to: str, code: int, words: str
) -> None:
    with pytest.raises(OpsError, match=words) as caught:
        road(start, to)  # type: ignore[operator]
    assert caught.value.exit_code == code
    assert caught.value.hint


# Each value holds whether the step needs a new WAL, and its rollback hint.
HOPS: dict[tuple[str, str], tuple[bool, str]] = {
    ("3.4.23", "3.5.35"): (True, "only the backup from before: inv restore"),
    ("3.4.23", "3.5.16"): (False, "only the backup from before: inv restore"),
    ("3.5.16", "3.5.30"): (True, "inv downgrade --to=3.5.16"),
    ("3.5.30", "3.5.35"): (False, "inv downgrade --to=3.5.30"),
    ("3.5.30", "3.6.16"): (False, "inv downgrade --to=3.5.30"),
    ("3.6.14", "3.6.16"): (False, "inv downgrade --to=3.6.14"),
    ("3.6.16", "3.7.3"): (True, "inv downgrade --to=3.6.16"),
    ("3.6.17", "3.7.4"): (False, "inv downgrade --to=3.6.17"),
    ("3.7.3", "3.6.16"): (False, "inv upgrade --to=3.7.3"),
    ("3.5.1", "3.5.35"): (True, "none that is safe"),
    ("3.5.30", "3.5.16"): (False, "inv upgrade --to=3.5.30"),
}


@pytest.mark.parametrize(("ends", "expected"), HOPS.items(), ids=map("-".join, HOPS))
def test_step_reports_wal_requirement_and_rollback_hint(
    ends: tuple[str, str], expected: tuple[bool, str]
) -> None:
    hop = VersionStep(*ends)
    assert (hop.needs_new_wal, hop.rollback_hint) == expected
