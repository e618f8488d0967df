"""Writing old keys back without overwriting what clients have written since."""

from collections.abc import Collection, Sequence
from types import SimpleNamespace

import pytest

from etcdops.errors import HostError, HostsFailed, OpsError, Refused
from etcdops.formats.etcd.key_format import KeyValue, request, unchanged_since
from etcdops.remote.runs.client_impact import OldValues
from etcdops.tasks.restore_keys import write_keys
from etcdops.tasks.restore_keys.write_keys import KeyDifferences
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import FakeFleet, run_of


def key(name: str, value: str = "old", revision: int = 5, lease: int = 0) -> KeyValue:
    return KeyValue(name.encode(), value.encode(), revision, lease)


def group(names: str) -> list[KeyValue]:
    """Return a key for each letter."""
    return [key(name) for name in names]


class Client:
    """A key client that rejects any transaction that guards a key in ``changed``.

    ``events`` lists the keys of each successful transaction, as a string.
    """

    def __init__(self, changed: Collection[str] = "") -> None:
        self.changed = changed
        self.events: list[str | float] = []

    def send_all(self, requests: Sequence[str], conditions: Sequence[str]) -> bool:
        names = [line.split('"')[1] for line in requests]
        assert requests == [request("put", name.encode(), b"old") for name in names]
        assert conditions == [unchanged_since(5, name.encode()) for name in names]
        if any(name in self.changed for name in names):
            return False
        self.events.append("".join(names))
        return True


def test_compare_selects_neither_unchanged_nor_leased_keys() -> None:
    old = [*group("abcdefg"), key("h", lease=1), key("i", lease=1)]
    current = [
        key("0"),
        *group("ab"),
        key("c", "new", lease=1),
        key("d", "new", lease=1),
        key("e", "new", 9),
        key("h", "new"),
        key("z"),
    ]
    missing = [key("f", revision=0), key("g", revision=0)]
    changed = [key("e", revision=9)]
    differences = write_keys.compare(old, current)
    assert differences == KeyDifferences(missing, changed, same=2, leased=4, newer=2)
    assert differences.wanted(overwrite=False) == missing
    assert differences.wanted(overwrite=True) == missing + changed


@pytest.mark.parametrize(
    ("revisions", "question"),
    [
        ((0, 0), "This writes 2 keys from latest"),
        ((0, 7, 8), "This writes 3 keys from latest and overwrites 2 of them"),
    ],
)
def test_confirmation_counts_the_overwritten_keys(revisions, question) -> None:
    wanted = [key("a", revision=revision) for revision in revisions]
    with pytest.raises(Refused) as refused:
        write_keys.confirm(run_of(FakeFleet()), wanted, [], "latest", "key")
    assert refused.value.message.endswith(question)


@pytest.mark.parametrize("dry_run", [False, True])
def test_applications_are_notified_even_in_a_dry_run(dry_run: bool) -> None:
    effects, recorded = [], []
    run = run_of(FakeFleet())
    run.yes, run.dry_run = True, dry_run
    run.listener = SimpleNamespace(announce=lambda _, new: effects.extend(new))
    run.operation = SimpleNamespace(record_plan=recorded.extend)
    write_keys.confirm(run, group("ab"), ["put a"], "latest", "key")
    assert effects == [OldValues(frozenset({b"a", b"b"}))]
    assert recorded == ([] if dry_run else ["put a"])


@pytest.mark.parametrize(
    ("sizes", "lengths"),
    [
        ([], []),
        ([[4], [3, 3]], [3]),
        ([[4], [3, 4]], [1, 2]),
        ([[1, 1], [1, 1]], [4]),
        ([[1, 1], [1, 1, 1]], [2, 3]),
        ([[1] * 9], [4, 4, 1]),
        ([[11], [5], [5], [1]], [1, 2, 1]),
    ],
)
def test_group_is_split_only_if_it_exceeds_a_transaction(
    monkeypatch: pytest.MonkeyPatch, sizes: list[list[int]], lengths: list[int]
) -> None:
    monkeypatch.setattr(write_keys, "BATCH", 4)
    monkeypatch.setattr(write_keys, "BATCH_SIZE", 10)
    stage = [[key("k" * size, "") for size in of_group] for of_group in sizes]
    assert [len(batch) for batch in write_keys.batches(stage)] == lengths


@pytest.mark.parametrize(
    ("changed", "events", "skipped"),
    [
        ("", [0, "abcd", 1, "ef"], ""),
        ("b", [0, "a", "cd", 1, "ef"], "b"),
        ("a", [0, "b", "c", 1, "f"], "ade"),
        ("cf", [0, "ab", "d", 1, "e"], "cf"),
        ("abcf", [0, 1], "abcdef"),
    ],
)
def test_write_skips_changed_keys_and_the_keys_that_need_them(
    changed: str, events: list, skipped: str, clock: FakeClock
) -> None:
    """The numbers among the events are the seconds of waiting before a stage."""
    client = Client(changed)
    clock.on_sleep = client.events.append
    run = run_of(FakeFleet())
    stages = [[group("abcd")], [group("ef")]]
    needs = {b"d": {b"a"}, b"e": {b"d"}}
    missed = write_keys.write(run, client, stages, needs, "key")
    assert client.events == events
    assert missed == {name.encode() for name in skipped}
    assert run.interrupts.progress == f"{6 - len(skipped)} of 6 keys restored"


def test_write_skips_a_dependent_in_the_same_half_of_a_transaction() -> None:
    client = Client("a")
    stages = [[group("abcd")]]
    write_keys.write(run_of(FakeFleet()), client, stages, {b"b": {b"a"}}, "key")
    assert client.events == ["cd"]


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        (HostError("no space", hint="`inv alarms`"), "inv alarms"),
        (HostError("connection lost"), "inv status"),
        (HostsFailed([HostError("no route")], hint="try later"), "inv status"),
    ],
)
def test_failed_write_reports_its_progress(error: OpsError, advice: str) -> None:
    def fail(*_: object) -> None:
        raise error

    client = SimpleNamespace(send_all=fail)
    with pytest.raises(OpsError, match="0 of 1 key restored") as failed:
        write_keys.write(run_of(FakeFleet()), client, [[group("a")]], {}, "key")
    assert advice in failed.value.hint
