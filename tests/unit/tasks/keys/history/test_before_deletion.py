"""Which deletion restore-keys undoes if the operator names no source."""

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.objects import read_objects
from etcdops.tasks.keys.history.before_deletion import Choice, LatestBackup, choose
from etcdops.tasks.keys.history.collect_changes import KeyFilter, classify_changes
from etcdops.tasks.keys.history.historical_keys import live_keys
from etcdops.tasks.keys.history.lost_keys import find_losses
from tests.support.recordings import kubernetes_registry

NO_BACKUP = LatestBackup()


def history(script: str) -> list[KeyValue]:
    """Return the changes for a script whose words are transactions.

    `+ab` puts the keys a and b, `~a` puts a with a lease, `-ab` deletes both, and `12`
    makes twelve writes under a different prefix. A value is its own revision.
    """
    changes = []
    revision = 1
    for word in script.split():
        for _ in range(int(word) if word.isdecimal() else 1):
            revision += 1
            keys = [f"/c/{name}" for name in word[1:] if not word.isdecimal()]
            for key in keys or ["/other"]:
                value = b"" if word[0] == "-" else b"%d" % revision
                lease = int(word[0] == "~")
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
    ],
    ids=[
        "compacted deletion",
        "compacted deletion and a later one",
        "compacted deliberate deletion",
        "backup after the deletion",
        "changed values since the backup",
        "one deletion on each side of the backup",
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
