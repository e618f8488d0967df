"""The permissions of directories that a previous installation also uses."""

import pytest

from etcdops import paths
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import PathFact
from etcdops.remote.hosts.resources import Directory, diff
from etcdops.remote.hosts.shared_dirs import admit_etcd
from etcdops.tasks.members import clean_host
from tests.support.builders.cluster_state import TOKEN, config, path, serving


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ((0o755, "root:root"), (0o755, "root:root")),
        ((0o777, "etcd:etcd"), (0o755, "root:etcd")),
        ((0o755, "UNKNOWN:UNKNOWN"), (0o755, "root:root")),
        ((0o700, "root:root"), (0o750, "root:etcd")),
        ((0o700, "etcd:etcd"), (0o750, "root:etcd")),
        ((0o750, "etcd:etcd"), (0o750, "etcd:etcd")),
        ((0o750, "root:root"), (0o750, "etcd:root")),
        ((0o2750, "root:postgres"), (0o2750, "etcd:postgres")),
        ((0o700, "postgres:postgres"), (0o750, "postgres:etcd")),
    ],
)
def test_only_etcd_gains_access_and_the_result_is_stable(before, after):
    assert admit_etcd("/d", *before) == Directory("/d", *after)
    assert admit_etcd("/d", *after) == Directory("/d", *after)


@pytest.mark.parametrize(
    ("mode", "before", "after"),
    [
        (0o700, "etcd:etcd", "etcd:etcd"),
        (0o700, "root:root", "etcd:root"),
        (0o755, "etcd:etcd", "etcd:etcd"),
        (0o755, "root:root", "root:root"),
    ],
)
def test_mask_of_an_acl_is_never_widened(mode, before, after):
    for owner in (before, after):
        new = admit_etcd("/d", mode, owner, has_acl=True)
        assert new == Directory("/d", mode, after)


@pytest.mark.parametrize(("was_adopted", "mode"), [(True, 0o750), (False, 0o755)])
def test_only_an_adopted_cluster_keeps_its_directories_private(was_adopted, mode):
    private = PathFact("directory", 0o700, "root:root")
    facts = serving(
        "etcd01", paths=dict.fromkeys([paths.CONF_DIR, paths.RELEASES], private)
    )
    target = desired.DesiredHost(
        config(), config().member("etcd01"), facts, TOKEN, was_adopted=was_adopted
    )
    shared = [item for item in desired.resources(target) if item.path in facts.paths]
    assert [directory.mode for directory in shared] == [mode, mode]


def test_member_that_is_replaced_on_its_host_keeps_the_permissions():
    private = PathFact("directory", 0o750, "etcd:postgres")
    before = serving("etcd01", paths={paths.CONF_DIR: private, paths.GUARD: path()})
    facts = clean_host.facts_after(before)
    target = desired.DesiredHost(
        config(), config().member("etcd01"), facts, TOKEN, was_adopted=True
    )
    planned = [change.resource for change in diff(desired.configure(target), facts)]
    assert Directory(paths.CONF_DIR, 0o750, "etcd:postgres") in planned
