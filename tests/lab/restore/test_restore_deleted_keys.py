"""restore-keys without a source, on a real member with its history, WAL and backups."""

import re
import shlex

import pytest

from tests.support.cluster import kept
from tests.support.hosts import Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject


@pytest.fixture
def single(project: NewProject) -> Project:
    new = project(members=members("etcd01"))
    new.inv("deploy").ok()
    return new


def write(project: Project, *commands: str) -> None:
    for command in commands:
        project.etcdctl("etcd01", command)


def values(project: Project, prefix: str) -> dict[str, str]:
    return {
        key.removeprefix(prefix): value
        for key, value in kept.keys(project).items()
        if key.startswith(prefix)
    }


def compact(project: Project) -> None:
    write(project, "put /other 1", f"compact {kept.revision(project) + 1}")


def test_deleted_keys_get_their_last_values(single: Project) -> None:
    write(single, "put /c/price v1", "put /c/stock v1", "put /c/old v1")
    single.inv("backup").ok()
    write(single, "del /c/old", "put /c/price v2", "put /c/new v1", "del /c/ --prefix")
    for _ in range(2):  # repeating the command changes nothing
        single.inv("restore-keys", "/c/", "--yes").ok()
        assert values(single, "/c/") == {"price": "v2", "stock": "v1", "new": "v1"}

    write(single, *(f"put /d/{name} 1" for name in ("a/1", "a/2", "b/1", "b/2")))
    write(single, "del /d/a/ --prefix", "put /d/b/1 2", "del /d/b/ --prefix")
    words = "restore-keys", "/d/", "--yes"
    refusal = single.refuses(3, task=words, kind="several-deletions").stderr
    assert not values(single, "/d/")
    newer, older = re.findall(r"inv (restore-keys /d/ --revision=\d+)", refusal)
    single.inv(*shlex.split(newer), "--yes").ok()
    assert values(single, "/d/") == {"b/1": "2", "b/2": "1"}
    single.inv(*shlex.split(older), "--yes").ok()
    assert values(single, "/d/") == {"a/1": "1", "a/2": "1", "b/1": "2", "b/2": "1"}


@pytest.mark.slow
def test_loop_that_spans_a_compaction_is_one_deletion(single: Project) -> None:
    write(single, *(f"put /c/{name} old" for name in "abcd"))
    single.inv("backup").ok()
    write(single, *(f"put /c/{name} new" for name in "abcdn"))
    write(single, *(f"del /c/{name}" for name in "abn"))
    compact(single)
    write(single, "del /c/c", "del /c/d")
    single.inv("restore-keys", "/c/", "--yes").ok()
    assert values(single, "/c/") == dict.fromkeys("abcdn", "new")


@pytest.mark.slow
def test_deletion_is_found_in_the_wal_or_left_to_the_backup(single: Project) -> None:
    # Without any backup, and one key at a time
    names = "abcde"
    write(single, *(f"put /loop/{name} {name}" for name in names))
    for name in names:
        write(single, f"del /loop/{name}", "put /other 1")
    single.inv("restore-keys", "/loop/", "--yes").ok()
    assert values(single, "/loop/") == {name: name for name in names}

    write(single, "put /c/price v1", "put /c/stock v1")
    single.inv("backup").ok()
    write(single, "put /c/price v2", "put /c/new v1", "del /c/ --prefix")
    compact(single)
    single.inv("restore-keys", "/c/new", "--exact", "--yes").ok()
    assert values(single, "/c/") == {"new": "v1"}
    single.inv("restore-keys", "/c/", "--yes").ok()
    assert values(single, "/c/") == {"price": "v2", "stock": "v1", "new": "v1"}

    # The deletion above is older than this backup, so its values are not wanted.
    write(single, "put /c/price v3")
    single.inv("backup").ok()
    write(single, "put /c/price wrong")
    single.inv("restore-keys", "/c/", "--overwrite", "--yes").ok()
    assert values(single, "/c/")["price"] == "v3"

    write(single, "del /loop/ --prefix")
    compact(single)
    # etcd has the open file, so only the search loses the WAL.
    single.hosts.sh("etcd01", "find /var/lib/etcd -name '*.wal' -delete")
    done = single.inv("restore-keys", "/loop/", "--yes").ok()
    assert phrase("the history does not show when") in done.stderr
    assert values(single, "/loop/") == {name: name for name in names}
