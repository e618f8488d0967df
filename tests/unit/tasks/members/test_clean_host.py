"""Which hosts are cleaned, and their facts afterwards."""

from functools import partial
from types import SimpleNamespace

import pytest

from etcdops.errors import HostError, HostsFailed, Refused
from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from etcdops.formats.etcd.why_down import MOUNT_POINT_HINT
from etcdops.host_scripts import CLEAN_HOST, REMOVE_SCHEDULE
from etcdops.paths import (
    BACKUP_FILES,
    BACKUP_TIMER,
    CONF,
    CURRENT,
    IDENTITY,
    INHERITED_CA,
)
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.members import clean_host
from etcdops.tasks.members.clean_host import skip_reason
from tests.support.builders.cluster_state import (
    ACTIVE,
    config,
    fresh,
    identity,
    serving,
    silent,
)
from tests.support.fakes.fleet import EtcdctlFleet, FakeFleet, ended, run_of
from tests.support.fakes.hosts import FakeHosts
from tests.support.recordings.snapshots import NOW


def test_host_of_another_member_is_not_cleaned() -> None:
    assert skip_reason(config(), serving("etcd03")) == ""
    assert skip_reason(config(), fresh("etcd03")) == ""
    assert (
        skip_reason(config(), serving("etcd03", identity=identity("etcd04")))
        == "already belongs to member etcd04 of this cluster"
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
    del paths["/etc/systemd/system/etcd.service.d/zz-etcdops.conf"]  # never adopted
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
        run_of(EtcdctlFleet(ended(""), HostError("Read-only file system"))),
        "etcd02",
        serving("etcd02", paths=paths),
    )
    said = capsys.readouterr().err
    assert "Read-only file system; etcd may still be installed on that host" in said
    assert RETIRE_MEMBER in said


def test_host_that_waits_for_its_disk_is_not_cleaned() -> None:
    assert skip_reason(config(), serving(view=silent(waits_for_disk=True)))


@pytest.mark.parametrize(
    ("fact", "expected"),
    [
        (fresh(), ""),
        (fresh(mounted=True), ""),
        (fresh(unit=ACTIVE), "the running etcd"),
    ],
)
def test_host_without_data_needs_cleaning_only_if_etcd_runs(fact, expected) -> None:
    assert clean_host.leftovers(fact) == expected


def test_data_on_a_mount_point_cannot_be_set_aside() -> None:
    with pytest.raises(Refused) as refused:
        clean_host.leftovers(serving(mounted=True))
    assert refused.value.kind == "data-is-mount-point"
    assert "is a mount point" in refused.value.message
    assert refused.value.hint == MOUNT_POINT_HINT


@pytest.mark.parametrize(
    ("existing", "removes_schedule", "removes_member"),
    [
        ([CURRENT], False, False),
        ([BACKUP_TIMER], True, False),
        ([IDENTITY], False, True),
        ([BACKUP_TIMER, CONF], True, True),
    ],
)
def test_clean_removes_only_what_is_installed(
    existing: list[str], removes_schedule: bool, removes_member: bool
) -> None:
    calls = []

    def record(*argv: object) -> CommandResult:
        calls.append(argv)
        return ended("", 0)

    run = run_of(FakeFleet(lambda name: SimpleNamespace(run=partial(record, name))))
    run.now = lambda: NOW
    clean_host.clean(run, "etcd02", serving(paths=dict.fromkeys(existing)))
    schedule = ("etcd02", REMOVE_SCHEDULE, *BACKUP_FILES)
    member = ("etcd02", CLEAN_HOST, "20261122T200000Z-etcd02", *clean_host.MEMBER_FILES)
    assert calls == [schedule] * removes_schedule + [member] * removes_member


def test_cleaned_host_has_the_facts_of_a_fresh_host() -> None:
    member = serving(ca_files={"a": "b"}, misplaced_data="/srv", wal_path="/wal")
    after = clean_host.facts_after(member)
    fields = "identity conf ca_files data misplaced_data wal_path unit running view"
    for field in fields.split():
        assert getattr(after, field) == getattr(fresh(), field)


@pytest.mark.linux
def test_identity_is_deleted_after_everything_that_could_start_etcd(
    fake_hosts: FakeHosts,
) -> None:
    """Without identity.json, the unit would start an empty member."""
    host = fake_hosts["etcd01"]
    for path in clean_host.MEMBER_FILES:
        host.put(path)
    # This rm deletes its arguments in order, and fails when it reaches identity.json.
    host.program(
        "rm",
        "for path; do case $path in -*) ;; */identity.json) exit 1 ;;"
        ' *) "$FAKE/real/rm" -rf -- "$path" ;; esac; done',
    )
    with pytest.raises(HostsFailed):
        clean_host.remove_member(fake_hosts.run(), "etcd01")
    assert list(host.files()) == [IDENTITY]


@pytest.mark.linux
@pytest.mark.parametrize("dependents", [{}, {"patroni.service": "running"}])
def test_stopped_dependents_are_forgotten_on_the_cleaned_host(
    fake_hosts: FakeHosts, dependents: dict[str, str]
) -> None:
    record = "/var/lib/etcdops-dependents"
    fake_hosts["etcd02"].put(record)
    clean_host.remove_all(fake_hosts.run(), "etcd02", fresh(dependents=dependents))
    assert (record in fake_hosts["etcd02"].files()) == (not dependents)


@pytest.mark.parametrize("existing", [[], [INHERITED_CA]])
def test_files_from_before_a_takeover_are_mentioned_if_they_exist(capsys, existing):
    fact = fresh(paths=dict.fromkeys(existing))
    clean_host.remove_all(run_of(FakeFleet()), "etcd02", fact)
    assert ("/etc/etcd/adopted" in capsys.readouterr().err) == bool(existing)
