"""Which deletion restore-keys undoes if the operator names no source."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.errors import LockLost, OpsError, Refused
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.objects import read_objects
from etcdops.recovery.plan.recovery_target import AtRevision
from etcdops.tasks.keys.history import before_deletion
from etcdops.tasks.keys.history.before_deletion import Choice, LatestBackup, choose
from etcdops.tasks.keys.history.collect_changes import (
    ChangeLog,
    KeyFilter,
    classify_changes,
)
from etcdops.tasks.keys.history.historical_keys import OTHER_SOURCE_HINT, live_keys
from etcdops.tasks.keys.history.lost_keys import (
    KeyRemoval,
    Loss,
    RemovalTracker,
    find_losses,
)
from etcdops.tasks.restore_keys import restore_keys
from etcdops.tasks.restore_keys.restore_keys import Selection
from tests.support.recordings import kubernetes_registry

NO_BACKUP = LatestBackup()


def history(script: str) -> list[KeyValue]:
    """Return the changes for a script whose words are transactions.

    `+ab` puts the keys a and b, `~a` puts a with a lease, `-ab` deletes both, and `12`
    makes twelve writes under a different prefix. `-a+b` deletes a and puts b. A value
    is its own revision.
    """
    changes = []
    revision = 1
    for word in script.split():
        for _ in range(int(word) if word.isdecimal() else 1):
            revision += 1
            requests = [
                (sign, f"/c/{name}")
                for sign, letters in re.findall(r"([-+~])(\w+)", word)
                for name in letters
            ]
            for sign, key in requests or [("+", "/other")]:
                value = b"" if sign == "-" else b"%d" % revision
                lease = int(sign == "~")
                version = int(bool(value))
                changes.append(KeyValue(key.encode(), value, revision, lease, version))
    return changes


def choice_for(
    changes: Sequence[KeyValue],
    prefix: bytes = b"/c/",
    after: int = 0,
    backup: LatestBackup = NO_BACKUP,
) -> Choice:
    keys = KeyFilter(prefix, with_removals=True)
    tracker = keys.tracker(after)
    _, deletions = classify_changes(changes, keys, after, tracker=tracker)
    losses = find_losses(tracker.removals(deletions), live_keys(changes).keys())
    return choose(losses, tracker.deleted, backup)


def names(keys) -> str:
    return "".join(sorted(key.decode()[-1] for key in keys))


def outcome(choice: Choice) -> str:
    """Return the keys to restore, 'backup', or the alternatives of a refusal."""
    if choice.is_ambiguous:
        return " or ".join(names(loss.missing) for loss in choice.others)
    return names(choice.loss.missing) if choice.loss else "backup"


SCRIPTS = {
    "one deletion": ("+abc -abc", "abc"),
    "deliberate one first": ("+abo 12 -o +a +n -abn", "abn"),
    "deliberate one right before": ("+abo -o -ab", "ab"),
    "deliberate ones first": ("+abcop -o -p -abc", "abc"),
    "deliberate one, then a loop": ("+abo -o +a +n -b -a -n", "abn"),
    "deliberate one, a pause, a loop": ("+abco -o 12 -a -b -c", "abc"),
    "loop": ("+abcde -a -b -c -d -e", "abcde"),
    "short loop": ("+ab -a -b", "ab"),
    "loop in a busy cluster": ("+abcde -a 30 -b 5 -c 80 -d 20 -e", "abcde"),
    "loop in a busy prefix": ("+abcdz -a +z -b +z -c +z -d", "abcd"),
    "loop with the longest gap": ("+ab -a 99 -b", "ab"),
    "gap too long for a loop": ("+ab -a 100 -b", "b or a"),
    "loop that slows down": ("+abcd -a -b -c 9 -d", "abcd"),
    "loop, a pause, one more": ("+abcd -a -b -c 10 -d", "d or abc"),
    "writes in half of the gaps": ("+abcde -a -b +z -c -d +z -e", "e or cd or ab"),
    "key written during a loop": ("+abcd -a +z -b +z -c +d -d", "d or abc"),
    "loop that renames keys": ("+ab -a+y -b+z", "ab"),
    "renamed, then deleted": ("+a -a+b -b", "b or a"),
    "short loop, then a larger one": ("+abcvwxyz -a -b -c -vwxyz", "vwxyz"),
    "long loop, then a larger one": ("+abcdvwxyz -a -b -c -d -vwxyz", "vwxyz or abcd"),
    "batches": ("+abcdefgh -ab -cd 3 -ef -gh", "abcdefgh"),
    "two alike": ("+abcde -ab 3 -cde", "cde or ab"),
    "two single keys, far apart": ("+ab -a 200 -b", "b or a"),
    "small one after a large one": (
        "+abcdefghijkz -abcdefghijk -z",
        "z or abcdefghijk",
    ),
    "much larger one last": (
        "+abcdefghijklmnopqrstyz -yz -abcdefghijklmnopqrst",
        "abcdefghijklmnopqrst",
    ),
    "already restored": ("+abo -o -ab +ab", ""),
    "partly restored": ("+abco -o -abc +a", "bc"),
    "deleted again": ("+abo -o -ab +ab +a -ab", "ab"),
    "new accident after a restore": ("+abcde -abcde +abcde -a", "a"),
    "later key that came back": ("+abz -ab -z +z", "ab"),
    "only a key that came back": ("+az -z +z", "backup"),
    "later key with a lease": ("+ab -ab ~z -z", "ab"),
    "only keys with a lease": ("+a ~z -z", "backup"),
    "nothing deleted": ("+ab +a", "backup"),
}


@pytest.mark.parametrize(("script", "expected"), SCRIPTS.values(), ids=SCRIPTS)
def test_deletion_is_chosen_or_left_to_the_operator(script, expected) -> None:
    assert outcome(choice_for(history(script))) == expected


@pytest.mark.parametrize(
    ("script", "after", "backup", "expected"),
    [
        ("+ab 5 -ab 5", 10, LatestBackup(3, True, {b"/c/a", b"/c/b"}), "backup"),
        ("+abz -ab 5 -z", 5, LatestBackup(2, True, {b"/c/a", b"/c/b"}), "z or ab"),
        ("+abo -o 5 -ab", 5, LatestBackup(2, True, {b"/c/a", b"/c/o"}), "ab"),
        ("+abz -ab 5 +z", 0, LatestBackup(5, True), "ab"),
        ("+abz -ab 5 +z", 0, LatestBackup(5, True, would_overwrite=True), "backup"),
        ("+abcde -abc 5 -de", 0, LatestBackup(5, True, {b"/c/d", b"/c/e"}), "de"),
        ("+abcde -abc 5 -de", 0, LatestBackup(3, True, {b"/c/d", b"/c/e"}), "de"),
        ("+ab -ab", 3, LatestBackup(2, True, {b"/c/a", b"/c/b"}), "backup"),
    ],
    ids=[
        "compacted deletion",
        "compacted deletion and a later one",
        "compacted deliberate deletion",
        "backup after the deletion",
        "changed values since the backup",
        "one deletion on each side of the backup",
        "backup at the revision of the first deletion",
        "compaction at the revision of the deletion",
    ],
)
def test_backup_is_used_for_what_the_history_cannot_undo(
    script, after, backup, expected
) -> None:
    assert outcome(choice_for(history(script), after=after, backup=backup)) == expected


WORDS = st.one_of(
    st.sampled_from(["1", "15", "120"]),
    st.builds(
        lambda sign, keys: sign + "".join(keys),
        st.sampled_from("+--"),
        st.sets(st.sampled_from("abcdef"), min_size=1, max_size=3),
    ),
)


@given(st.lists(WORDS, max_size=15))
def test_revision_before_a_deletion_has_the_last_value_of_its_keys(words) -> None:
    changes = history(" ".join(["+abcdef", *words]))
    last_puts = {change.key: change for change in changes if change.version}
    choice = choice_for(changes)
    losses = [*filter(None, [choice.loss]), *choice.others]
    for loss in losses:
        before = live_keys(change for change in changes if change.changed < loss.first)
        assert all(before[key] == last_puts[key] for key in loss.missing)
    if not choice.is_ambiguous:  # every deleted key is restored or reported
        missing = {key for loss in losses for key in loss.missing}
        assert missing == last_puts.keys() - live_keys(changes).keys()


@pytest.mark.parametrize(
    "prefix", [b"/registry/namespaces/shop", b"/registry/configmaps/shop/"]
)
def test_kubernetes_objects_come_from_before_the_request(prefix: bytes) -> None:
    """The last value of a namespace says that it is terminating."""
    end = kubernetes_registry.AFTER_THREE_DELETIONS
    changes = [item for item in kubernetes_registry.changes() if item.changed <= end]
    loss = choice_for(changes, prefix, after=500).loss
    assert loss.first == 523
    before = live_keys(change for change in changes if change.changed < loss.first)
    objects = read_objects(before[key] for key in loss.missing)
    assert objects and not any(item.deletion for item in objects.values())


def test_kubernetes_deletion_is_one_removal_from_request_to_last_effect() -> None:
    def deletion(first: int, last: int, letters: str) -> SimpleNamespace:
        objects = [SimpleNamespace(key=f"/c/{name}".encode()) for name in letters]
        return SimpleNamespace(first=first, last=last, objects=objects)

    tracker = RemovalTracker(b"/c/", after=3)
    list(tracker.watch_all(history("+abc -a +a -a -b -c")))
    compacted, elsewhere = deletion(3, 3, "a"), deletion(4, 4, "x")
    deletions = [compacted, elsewhere, deletion(5, 5, "a"), deletion(6, 7, "bcx")]
    assert tracker.removals(deletions) == [
        KeyRemoval(5, 5, {b"/c/a": 4}, last_write=4),
        KeyRemoval(6, 7, {b"/c/b": 0, b"/c/c": 0}),
    ]


@dataclass
class Sources:
    """A fake key client and its backups, after the transactions in ``script``.

    Attributes:
        compacted: The revision at which etcd's own history starts.
        backup: The revision of the latest backup, or 0 if there is none.
        lookbacks: The revisions that the lookback spans reach.
        errors: What reading the changes after a revision raises.
        searched: The revision after which each search of the changes started.
        output: The lines and warnings for the operator.
    """

    script: str
    compacted: int = 0
    backup: int = 0
    lookbacks: Sequence[int] = ()
    errors: dict[int, OpsError] = field(default_factory=dict)
    searched: list[int] = field(default_factory=list)
    output: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.changes = history(self.script)
        ui = SimpleNamespace(
            step=lambda text: None,
            line=self.output.append,
            warn=lambda text: self.output.append(f"warning: {text}"),
        )
        self.run = SimpleNamespace(ui=ui)
        manifests = [
            SimpleNamespace(name="older", revision=1),
            SimpleNamespace(name="nightly", revision=self.backup),
        ]
        self.repository = SimpleNamespace(manifests=lambda: manifests)

    def keys_at(self, revision: int, prefix: bytes = b"") -> dict[bytes, KeyValue]:
        return live_keys(
            change
            for change in self.changes
            if change.changed <= revision and change.key.startswith(prefix)
        )

    def read(self, first: bytes, end: bytes, revision: int = 0) -> list[KeyValue]:
        if 0 < revision < self.compacted:
            raise OpsError(messages.IS_COMPACTED)
        keys = self.keys_at(revision or self.changes[-1].changed)
        return [entry for key, entry in keys.items() if first <= key < end]

    def read_each(self, keys: Sequence[bytes]) -> list[KeyValue]:
        return [entry for key in keys for entry in self.read(key, key + b"\0")]

    def read_from(self, source: AtRevision | None, prefix: bytes) -> tuple:
        if source:
            assert source.revision < self.compacted, "a needless replay"
            return "the WAL", self.keys_at(source.revision, prefix), ""
        if not self.backup:
            raise OpsError("there is no backup")
        return "nightly", self.keys_at(self.backup, prefix), "try an older backup"

    def collect(self, since: AtRevision | None, keys: KeyFilter) -> ChangeLog:
        after = since.revision_before([]) if since else self.compacted
        if after in self.errors:
            raise self.errors[after]
        self.searched.append(after)
        tracker = keys.tracker(after)
        groups, _ = classify_changes(self.changes, keys, after, tracker=tracker)
        last = self.changes[-1].changed
        return ChangeLog("", "", after, last, groups, (), False).with_removals(tracker)

    def look_back(self, change_log: ChangeLog, keys: KeyFilter) -> Iterator[ChangeLog]:
        for after in self.lookbacks:
            if after < change_log.after:
                yield self.collect(AtRevision(after + 1), keys)

    def read_default(
        self, key: str = "", *, overwrite: bool = False, in_hex: bool = False
    ) -> tuple[str, str, str, AtRevision | None]:
        """Read /c/, or exactly ``key``. The keys are returned like 'a2 b5'."""
        start = b"/c/" + key.encode()
        selection = Selection(start, start, bool(key), in_hex)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(restore_keys, "read_from", Sources.read_from)
            patch.setattr(before_deletion, "collect_until_now", Sources.collect)
            patch.setattr(before_deletion, "earlier_change_logs", Sources.look_back)
            name, keys, hint, wanted = restore_keys._read_default(
                self, self, selection, overwrite
            )
        values = [(key + keys[key].value).removeprefix(b"/c/") for key in sorted(keys)]
        return name, b" ".join(values).decode(), hint, wanted


# The script, the other fields of Sources, the values that are read, and the searches.
SEARCHES = {
    "no backup": ("+ab +b -ab", {"lookbacks": [0]}, "a2 b3", [0]),
    "newer than the backup": ("+ab +bn -abn", {"backup": 2}, "a2 b3 n3", [0]),
    "deliberate one stays deleted": ("+abo -o -ab", {"backup": 2}, "a2 b2", [0]),
    "last of two that were undone": ("+abcd -ab +ab -cd +cd", {}, "a4 b4 c2 d2", [0]),
    "in the WAL since the backup": (
        "+ab 1 +b -ab 5",
        {"compacted": 8, "backup": 3},
        "a2 b4",
        [8, 3],
    ),
    "backup of the empty cluster": (
        "+ab 200 -ab",
        {"compacted": 8, "backup": 1},
        "a2 b2",
        [8, 1],
    ),
    "in the WAL before the backup": (
        "5 +ab -ab 5",
        {"compacted": 12, "backup": 10, "lookbacks": [11, 9, 6, 2]},
        "a7 b7",
        [12, 10, 9, 6, 2],
    ),
    "loop that started before the compaction": (
        "+abcd -a -b -c -d",
        {"compacted": 4, "lookbacks": [2]},
        "a2 b2 c2 d2",
        [4, 2],
    ),
    "loop that started between the backup and the compaction": (
        "+abcd +abcdn -a -b -n -c -d",
        {"compacted": 6, "backup": 2},
        "a3 b3 c3 d3 n3",
        [6, 2],
    ),
    "close to the compaction": (
        "+ab 102 -ab",
        {"compacted": 5, "backup": 5, "lookbacks": [2, 0]},
        "a2 b2",
        [5, 2],
    ),
    "far from the compaction": (
        "+ab 103 -ab",
        {"compacted": 5, "backup": 5, "lookbacks": [2]},
        "a2 b2",
        [5],
    ),
    "far from the compaction, without a backup": (
        "+ab 103 -ab",
        {"compacted": 5, "lookbacks": [2]},
        "a2 b2",
        [5],
    ),
}


@pytest.mark.parametrize(
    ("script", "fields", "values", "searched"), SEARCHES.values(), ids=SEARCHES
)
def test_last_values_are_found_without_needless_replays(
    script, fields, values, searched
) -> None:
    sources = Sources(script, **fields)
    name, found, hint, wanted = sources.read_default()
    assert (found, sources.searched) == (values, searched)
    assert name.startswith(f"revision {wanted.revision} ")
    assert hint == OTHER_SOURCE_HINT


@pytest.mark.parametrize(
    ("script", "compacted"), [("1 +ab 3 -ab", 0), ("1 +ab 3 -ab 5", 10)]
)
def test_only_the_prefix_is_read_from_the_revision_before(script, compacted) -> None:
    _, values, _, wanted = Sources(script, compacted, backup=3).read_default()
    assert (values, wanted) == ("a3 b3", AtRevision(6))


def test_exact_key_comes_from_before_its_own_deletion() -> None:
    """Longer keys were deleted along with it, and after it."""
    sources = Sources("+abcd -ab +b -b 1 -cd", backup=2)
    sources.changes = [
        change._replace(key=b"/c/b" + change.key[-1:].strip(b"b"))
        if change.key.startswith(b"/c/")
        else change
        for change in sources.changes
    ]
    assert sources.read_default("b")[3] == AtRevision(4)
    assert not sources.output


@pytest.mark.parametrize(("overwrite", "values"), [(False, "a2 b2 z2"), (True, "z2")])
def test_overwrite_prefers_a_backup_that_is_newer_than_the_deletion(
    overwrite, values
) -> None:
    sources = Sources("+abz -ab 5 +z", backup=5)
    assert sources.read_default(overwrite=overwrite)[1] == values
    assert sources.output == overwrite * [
        "not restored: 2 keys (/c/a, ...) deleted at revision 3; to go back to before"
        " that: `inv restore-keys /c/ --revision=2`"
    ]


def test_backup_with_the_keys_ends_the_search_if_nothing_is_missing() -> None:
    sources = Sources("+ab 5 +b", compacted=4, backup=5, lookbacks=[2])
    assert sources.read_default() == ("nightly", "a2 b2", "try an older backup", None)
    assert (sources.searched, sources.output) == ([4], [])


def test_unreadable_wal_falls_back_to_the_backup_with_warnings() -> None:
    sources = Sources("+ab +b -ab 5", 8, backup=2, errors={2: OpsError("damaged")})
    assert sources.read_default()[:2] == ("nightly", "a2 b2")
    unreadable, outdated = sources.output
    assert unreadable == "warning: could not read the changes up to revision 8: damaged"
    assert "nightly does not include later writes" in outdated


def test_lost_lock_does_not_fall_back_to_the_backup() -> None:
    with pytest.raises(LockLost):
        Sources("+ab -ab 5", 8, backup=2, errors={2: LockLost("lost")}).read_default()


def test_missing_backup_is_the_error_if_nothing_was_deleted() -> None:
    with pytest.raises(OpsError, match="there is no backup"):
        Sources("+ab +a").read_default()


USE_BACKUP = "to use the backup instead: `inv restore-keys /c/ --snapshot=latest`"


@pytest.mark.parametrize(
    ("backup", "hint", "expected"),
    [(2, "retry", f"retry; {USE_BACKUP}"), (2, "", USE_BACKUP), (0, "retry", "retry")],
)
def test_unreadable_history_suggests_the_backup_if_there_is_one(
    backup, hint, expected
) -> None:
    errors = {0: OpsError("no snapshot", hint=hint)}
    with pytest.raises(OpsError, match="no snapshot") as raised:
        Sources("+ab -ab", backup=backup, errors=errors).read_default()
    assert raised.value.hint == expected


@pytest.mark.parametrize(
    ("in_hex", "prefix", "a", "z"),
    [(False, "/c/", "/c/a", "/c/z"), (True, "2f632f --hex", "2f632f61", "2f632f7a")],
)
def test_several_deletions_are_refused_with_a_command_for_each(
    in_hex, prefix, a, z
) -> None:
    sources = Sources("+abz -ab 5 -z", 5, backup=2, errors={2: OpsError("damaged")})
    with pytest.raises(Refused, match="which of 2 deletions") as refused:
        sources.read_default(in_hex=in_hex)
    assert refused.value.kind == "several-deletions"
    go_back = f"to go back to before that: `inv restore-keys {prefix}"
    assert [reason.text for reason in refused.value.details] == [
        f"1 key ({z}) deleted at revision 9; {go_back} --revision=8`",
        f"2 keys ({a}, ...) deleted since the latest backup; {go_back}"
        " --snapshot=latest`",
    ]


def test_search_ends_once_the_choice_is_ambiguous() -> None:
    sources = Sources("+abcd 5 -ab 3 -cd", compacted=5, backup=2)
    with pytest.raises(Refused):
        sources.read_default()
    assert sources.searched == [5]


@pytest.mark.parametrize(
    ("sizes", "omitted"),
    [
        ([1, 3, 3, 2, 3, 3, 3, 3, 3, 3, 1], {4}),
        ([1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 2, 1], {2, 11}),
        ([1, 3, 2, 2, 2, 2, 2, 2, 3, 1], set()),
    ],
)
def test_long_list_keeps_the_newest_oldest_and_largest_losses(sizes, omitted) -> None:
    """``omitted`` has positions, counted from the newest loss."""
    losses = []
    for position, size in enumerate(sizes, 1):
        keys = frozenset(b"/%d" % number for number in range(size))
        losses.append(Loss(100 - position, 100 - position, keys, keys, size))
    reasons = before_deletion.describe(losses, str, in_hex=False)
    assert [int(reason.message.split()[-1]) for reason in reasons] == [
        loss.first for loss in losses if 100 - loss.first not in omitted
    ]
