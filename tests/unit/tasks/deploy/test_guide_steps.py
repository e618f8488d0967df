"""The files that a step of the guide names, and the step that follows it."""

import pytest

from etcdops import paths
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.resources import Change, Directory, File, Symlink, User
from etcdops.tasks.deploy.guide_steps import files_by_directory, next_step
from tests.support.builders.cluster_state import VERSION, config, fresh, serving, three


def installed(name: str) -> HostFacts:
    return fresh(name, releases={VERSION: "aa"})


def with_certificates(name: str) -> HostFacts:
    return fresh(name, releases={VERSION: "aa"}, ca_files={paths.CLIENT_CA: "pem"})


@pytest.mark.parametrize(
    ("before", "done", "expected"),
    [
        (three(fresh), desired.install, "distribute"),
        (three(installed), desired.distribute, "configure"),
        (three(with_certificates), desired.configure, "start"),
        # A skipped step comes first, even if only one host needs it.
        (three(fresh), desired.distribute, "install"),
        (three(with_certificates, fresh("etcd02")), desired.configure, "install"),
        (three(installed), desired.configure, "distribute"),
        # On an existing cluster, these tasks are maintenance.
        (three(serving), desired.distribute, ""),
        (three(serving, fresh("etcd02")), desired.install, ""),
    ],
)
def test_next_step_is_the_first_that_the_hosts_need(before, done, expected) -> None:
    assert next_step(config(), before, done) == expected


def test_cluster_without_tls_skips_distribute() -> None:
    assert next_step(config(tls=False), three(fresh), desired.install) == "configure"


def test_each_file_is_named_once_under_its_directory() -> None:
    shared = [User(), Directory("/etc/a", 0o755), File("/etc/a/one", b"")]
    own = [File("/etc/b/two", b""), Symlink("/etc/a/link", "one")]
    changes = {
        "etcd01": [Change(resource, "new") for resource in shared],
        "etcd02": [Change(resource, "new") for resource in shared + own],
    }
    assert files_by_directory(changes) == ["in /etc/a: link, one", "in /etc/b: two"]
