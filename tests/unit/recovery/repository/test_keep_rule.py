"""Which backups are kept: examples, and properties that always hold."""

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdops.config.settings import KeepSection
from etcdops.recovery.repository.retention import kept_by_rule
from etcdops.recovery.store.manifest import Manifest, by_age
from etcdops.recovery.store.retention_settings import RetentionSettings
from tests.support.recordings.snapshots import NOW, manifest

NONE = KeepSection()


def kept(manifests, keep):
    reasons = kept_by_rule(manifests, keep, NOW)
    return {one: reasons[one.name] for one in manifests if one.name in reasons}


def at(text: str, id_: str = "", revision: int = 36) -> Manifest:
    """Return a backup taken in 2026 at ``MONTH-DAY HOUR``."""
    taken = datetime.strptime(f"2026-{text}", "%Y-%m-%d %H").replace(tzinfo=UTC)
    return manifest(taken=taken, cluster_id=id_, revision=revision)


# NOW is Sunday, 2026-11-22, 20:00 UTC.
DAYS = [at(f"11-{day:02} {hour:02}") for day in range(1, 23) for hour in (2, 14)]

EXAMPLES: dict[str, tuple[KeepSection, list[Manifest], list[str]]] = {
    "no rule": (
        NONE,
        DAYS,
        [f"{backup.taken:%m-%d %H}" for backup in reversed(DAYS)],
    ),
    "last": (KeepSection(last=3), DAYS, ["11-22 14", "11-22 02", "11-21 14"]),
    "daily: the newest of each day": (
        KeepSection(daily=3),
        DAYS,
        ["11-22 14", "11-21 14", "11-20 14"],
    ),
    "weekly: weeks end on Sunday": (
        KeepSection(weekly=3),
        DAYS,
        ["11-22 14", "11-15 14", "11-08 14"],
    ),
    "monthly: months without a backup do not count": (
        KeepSection(monthly=3),
        [at("01-05 02"), at("07-01 02"), at("07-31 23"), at("08-01 00"), *DAYS],
        ["11-22 14", "08-01 00", "07-31 23"],
    ),
    "all three": (
        KeepSection(last=2, daily=2, weekly=2),
        DAYS,
        ["11-22 14", "11-22 02", "11-21 14", "11-15 14"],
    ),
    "days without a backup do not count": (
        KeepSection(daily=2),
        [at("03-01 02"), at("07-01 02"), at("07-01 14"), at("11-22 02")],
        ["11-22 02", "07-01 14"],
    ),
    "the newest stays, however old": (
        KeepSection(weekly=1),
        [at("01-01 02"), at("01-02 02")],
        ["01-02 02"],
    ),
    "a future backup is kept but not counted": (
        KeepSection(last=1),
        [at("11-22 02"), at("11-21 02"), at("12-24 02")],
        ["12-24 02", "11-22 02"],
    ),
    "the newest was dated too early": (
        KeepSection(last=1),
        [at("11-22 02"), at("11-21 02"), at("11-20 02", revision=40), at("11-19 02")],
        ["11-22 02", "11-20 02"],
    ),
    "the last one of each id": (
        KeepSection(last=2),
        [
            *(
                at(f"11-{day} 02", id_=id_)
                for day, id_ in ((10, "a"), (11, "a"), (20, "b"), (21, "b"), (22, "b"))
            )
        ],
        ["11-22 02", "11-21 02", "11-11 02"],
    ),
}


@pytest.mark.parametrize(
    ("keep", "manifests", "stay"), EXAMPLES.values(), ids=EXAMPLES.keys()
)
def test_keep_rule_selects_the_expected_backups(
    keep: KeepSection, manifests: list[Manifest], stay: list[str]
) -> None:
    staying = sorted(kept(manifests, keep), key=by_age, reverse=True)
    assert [f"{backup.taken:%m-%d %H}" for backup in staying] == stay


def test_kept_gives_reasons() -> None:
    keep = KeepSection(last=1, daily=2, weekly=3)
    manifests = [*DAYS, at("12-24 02")]
    reasons = kept(manifests, keep)
    newest_first = sorted(reasons, key=by_age, reverse=True)
    assert [reasons[backup] for backup in newest_first] == [
        "dated in the future",
        "one of the newest 1",
        "the newest of 2026-11-21",
        "the newest of week 2026-W46",
        "the newest of week 2026-W45",
    ]


many = st.lists(
    st.builds(
        lambda hours, revision, id_: manifest(
            age=timedelta(hours=hours), revision=revision, cluster_id=id_
        ),
        st.integers(-30, 3000),
        st.integers(1, 3),
        st.sampled_from(["a", "b"]),
    ),
    max_size=40,
    unique_by=lambda backup: backup.name,
)
count = st.integers(0, 9)
keeps = st.builds(
    lambda last, daily, weekly: KeepSection(last=last, daily=daily, weekly=weekly),
    count,
    count,
    count,
)


def gone(manifests: list[Manifest], keep: KeepSection) -> set[str]:
    return {backup.name for backup in manifests} - kept_by_rule(
        manifests, keep, NOW
    ).keys()


@given(many, keeps)
@settings(deadline=None)
def test_the_newest_of_each_cluster_id_is_kept(
    manifests: list[Manifest], keep: KeepSection
) -> None:
    for id_ in {backup.cluster_id for backup in manifests}:
        past = [
            backup
            for backup in manifests
            if backup.cluster_id == id_ and backup.taken <= NOW
        ]
        if past:
            newest = max(past, key=lambda backup: (backup.taken, backup.revision))
            assert newest.name not in gone(manifests, keep)


@given(many, keeps)
@settings(deadline=None)
def test_a_second_run_deletes_nothing(
    manifests: list[Manifest], keep: KeepSection
) -> None:
    first = gone(manifests, keep)
    assert not gone([backup for backup in manifests if backup.name not in first], keep)


@given(many, keeps.filter(lambda keep: keep != NONE), count, count, count)
@settings(deadline=None)
def test_a_larger_keep_deletes_no_more(
    manifests: list[Manifest], keep: KeepSection, last: int, daily: int, weekly: int
) -> None:
    larger = KeepSection(
        last=keep.last + last, daily=keep.daily + daily, weekly=keep.weekly + weekly
    )
    assert gone(manifests, larger) <= gone(manifests, keep)


@given(many, keeps, st.randoms())
@settings(deadline=None)
def test_manifest_order_does_not_matter(
    manifests: list[Manifest], keep: KeepSection, chance: object
) -> None:
    before = gone(manifests, keep)
    chance.shuffle(manifests)  # type: ignore[attr-defined]
    assert gone(manifests, keep) == before


@given(many)
@settings(deadline=None)
def test_an_empty_keep_deletes_nothing(manifests: list[Manifest]) -> None:
    assert not gone(manifests, NONE)


def test_backups_kept_outside_the_rule_have_reasons() -> None:
    manifests = [at("11-22 02", "b"), at("11-21 02"), at("11-20 02", "b", 40)]
    assert [*kept(manifests, KeepSection(last=1)).values()][1:] == [
        "the newest of timeline unknown",
        "the highest revision of timeline b",
    ]
    why = "backup.keep is not set, so no backup is deleted"
    assert {*kept(manifests, NONE).values()} == {why}


def test_monthly_retention_of_another_directory_applies() -> None:
    ours = RetentionSettings(folder="a", last=1)
    theirs = RetentionSettings(folder="b", monthly=12)
    assert ours.at_least(theirs).keep == KeepSection(last=1, monthly=12)


@pytest.mark.parametrize(("rule", "count"), [("monthly", 24), ("weekly", 60)])
def test_rule_reaches_back_more_than_a_year(rule: str, count: int) -> None:
    backups = [manifest(age=timedelta(weeks=weeks)) for weeks in range(120)]
    assert len(kept(backups, KeepSection(**{rule: count}))) == count
