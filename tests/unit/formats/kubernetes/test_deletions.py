"""How snapshot.changes groups and reports deletions of Kubernetes objects."""

from collections.abc import Iterable

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.change_groups import ChangeGroup
from etcdops.tasks.keys.history.changes import (
    cluster_restore_command,
    describe,
    find_suspect_change,
    largest_changes,
    restore_keys_commands,
)
from etcdops.tasks.keys.history.collect_changes import KeyFilter, classify_changes
from tests.support.recordings import kubernetes_registry
from tests.support.recordings.kubernetes_registry import gone, made_up, one_by_one

ALL_KEYS = KeyFilter(b"")


def rows(
    changes: Iterable[KeyValue], after: int = 0, keys: KeyFilter = ALL_KEYS
) -> list[ChangeGroup]:
    return largest_changes(*classify_changes(changes, keys, after), keys.prefix, after)


def lines(groups: Iterable[ChangeGroup]) -> list[str]:
    return [describe(group, in_hex=False) for group in groups]


def commands(groups: list[ChangeGroup]) -> list[str]:
    suspect = find_suspect_change(groups)
    whole = cluster_restore_command(suspect, "")
    return [*restore_keys_commands(suspect, ""), *([whole] if whole else [])]


def until(revision: int) -> list[KeyValue]:
    return [
        change for change in kubernetes_registry.changes() if change.changed <= revision
    ]


def test_deletion_is_one_line_with_a_command_to_undo_it() -> None:
    shown = rows(until(kubernetes_registry.AFTER_THREE_DELETIONS), after=522)
    assert sorted(lines(shown)) == [
        "deleted Deployment blog/web: 1 Pod, 1 ReplicaSet",
        (
            "deleted Namespace shop: 4 ConfigMaps, 1 Deployment, 1 RoleBinding, 1"
            " Secret, 1 Service, 1 ServiceAccount and 7 more"
        ),
        "deleted Widget blog/till: 1 Secret, 2 ConfigMaps",
    ]
    assert commands(shown) == [
        "inv restore-keys --namespace=shop --revision=522",
        "inv restore-keys --namespace=blog --object=deployments/web --revision=591",
        "inv restore-keys --namespace=blog --object=widgets.example.com/till --revision=598",
        "inv restore --revision=522",
    ]


def test_crd_deletion_includes_its_objects_and_dependents() -> None:
    shown = rows(until(842), after=828)
    assert lines(shown) == [
        "deleted CustomResourceDefinition widgets.example.com: 1 APIService, 2 Secrets,"
        " 2 Widgets, 5 ConfigMaps"
    ]
    assert shown[0].keys == 11
    assert commands(shown)[0].endswith("=crd/widgets.example.com --revision=828")


def test_restored_deletion_is_not_suggested_again() -> None:
    shown = rows(kubernetes_registry.changes(), after=522)
    deleted = [line for line in lines(shown) if line.startswith("deleted")]
    assert len(deleted) == 5
    assert all(line.endswith("(restored since)") for line in deleted)
    assert find_suspect_change(shown) is None


def test_noise_is_shown_only_on_request() -> None:
    def has_leases(keys: KeyFilter) -> bool:
        return "/registry/leases/" in " ".join(lines(rows(until(590), 522, keys)))

    assert not has_leases(ALL_KEYS)
    assert has_leases(KeyFilter(b"", with_noise=True))
    assert has_leases(KeyFilter(b"/registry/leases/"))


def test_a_prefix_finds_the_whole_deletion() -> None:
    shown = rows(until(609), 522, KeyFilter(b"/registry/secrets/shop/"))
    assert commands(shown)[0] == "inv restore-keys --namespace=shop --revision=522"


def test_revision_is_omitted_if_the_request_was_compacted() -> None:
    later = [change for change in until(590) if change.changed > 530]
    compacted = sorted(
        kubernetes_registry.keys_at(530).values(), key=lambda entry: entry.changed
    )
    shown = rows([*compacted, *later], after=530)
    assert commands(shown) == ["inv restore-keys --namespace=shop"]


def test_many_consecutive_deletions_form_one_group() -> None:
    for directory, words in (
        ("configmaps/shop", "--namespace=shop"),
        ("clusterroles", "/registry/clusterroles/"),
    ):
        paths = [f"{directory}/{number}" for number in range(30)]
        shown = rows(one_by_one(*map(made_up, paths), *map(gone, paths)), after=30)
        assert [group.count for group in shown] == [30]
        assert commands(shown)[0] == f"inv restore-keys {words} --revision=30"


def test_bulk_deletion_is_reported_as_keys_not_objects() -> None:
    paths = [f"configmaps/{name}/a" for name in ("blog", "shop")]
    at_once = [gone(path)._replace(changed=3) for path in paths]
    shown = rows([*one_by_one(*map(made_up, paths)), *at_once], after=2)
    assert lines(shown) == ["deleted 2 keys below /registry/configmaps/"]


def test_volume_is_grouped_with_the_deletion_of_its_claim() -> None:
    before = until(590)
    volume = gone("persistentvolumes/shop")._replace(changed=591)
    (deletion,) = rows([*before, volume], after=522)
    assert str(deletion.objects[-1]) == "PersistentVolume shop"


def test_consecutive_deletions_get_commands_with_data_first() -> None:
    paths = ["secrets/a/long-ago", "statefulsets/a/db", "clusterroles/r", "secrets/b/s"]
    early = one_by_one(*map(made_up, paths), gone(paths[0]))
    row = [gone(path)._replace(changed=at) for at, path in enumerate(paths[1:], 500)]
    assert commands(rows([*early, *row], after=4)) == [
        "inv restore-keys --namespace=b --object=secrets/s --revision=501",
        "inv restore-keys --namespace=a --object=statefulsets/db --revision=499",
        "inv restore-keys --object=clusterroles/r --revision=500",
        "inv restore --revision=499",
    ]


def test_object_update_is_never_the_suspect_change() -> None:
    def mistake(entry: KeyValue) -> ChangeGroup | None:
        return find_suspect_change(rows(one_by_one(entry, entry._replace(version=2))))

    assert not mistake(made_up("deployments/a/web"))
    assert mistake(KeyValue(b"/registry/shop/address", b"10.0.0.1", 0))


def test_deletion_of_an_opaque_owner_includes_its_dependents() -> None:
    owner = KeyValue(b"/registry/example.com/anies/a/db", b"\xd9\xd9\xf7\xa0", 0)
    owned = "configmaps/a/settings"
    changes = one_by_one(
        owner, made_up(owned, "db"), gone("example.com/anies/a/db"), gone(owned)
    )
    (line,) = lines(rows(changes, after=2))
    assert "deleted anies.example.com a/db: 1 Configmap" in line
