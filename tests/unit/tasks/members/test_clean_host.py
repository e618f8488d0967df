"""Which hosts are cleaned, and their facts afterwards."""

from __future__ import annotations

import pytest

from etcdops.errors import HostError
from etcdops.output.markup import plain
from etcdops.tasks.members import clean_host
from etcdops.tasks.members.clean_host import skip_reason
from tests.unit.build import config, fresh, identity, serving
from tests.unit.fleet import Fleet, ended, run_of


def test_host_of_another_member_is_not_cleaned() -> None:
    assert skip_reason(config(), serving("etcd03")) == ""
    assert skip_reason(config(), fresh("etcd03")) == ""
    assert (
        skip_reason(config(), serving("etcd03", identity=identity("etcd04")))
        == "is member etcd04 of this cluster"
    )
    other = {**identity("etcd03"), "cluster": "other"}
    assert (
        skip_reason(config(), serving("etcd03", identity=other))
        == "is a member of another cluster, other"
    )
    foreign = serving("etcd03", running={}, executable="/usr/bin/etcd")
    assert (
        skip_reason(config(), foreign)
        == "is running an etcd that etcdops did not set up (/usr/bin/etcd)"
    )


def test_facts_after_cleaning_have_no_member_and_keep_the_releases() -> None:
    paths = dict.fromkeys(
        (
            *clean_host.MEMBER_FILES,
            "/etc/etcd",
            "/usr/local/lib/etcdops",
            "/opt/etcd/current",
        )
    )
    fact = clean_host.facts_after(serving("etcd04", paths=paths))
    assert list(fact.paths) == ["/opt/etcd/current"]
    assert not (
        fact.identity or fact.conf or fact.data or fact.is_running or fact.view.status
    )
    assert fact.releases == serving("etcd04").releases


def test_failed_cleanup_is_only_a_warning(
    capsys: pytest.CaptureFixture[str],
) -> None:
    """A failed disk may be the very reason for replacing the member."""
    paths = dict.fromkeys(clean_host.MEMBER_FILES)
    clean_host.clean(
        run_of(Fleet(ended(""), HostError("Read-only file system"))),
        "etcd02",
        serving("etcd02", paths=paths),
    )
    said = capsys.readouterr().err
    assert "Read-only file system; etcd may still be installed on that host" in said
    assert plain(clean_host.MANUAL_CLEANUP) in said
