"""restore.sh and clean-host.sh, run on a fake host."""

import tarfile
from collections.abc import Mapping

import pytest

from etcdops.errors import HostError, HostsFailed
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd.why_unhealthy import why_unhealthy
from etcdops.host_results import HostResults
from etcdops.remote.cluster.query_members import query_member
from etcdops.remote.ssh import Host
from etcdops.tasks.members.clean_host import remove_member
from etcdops.tasks.repair.cluster_state import ClusterState
from etcdops.tasks.repair.plan import plan_repair
from etcdops.tasks.restore import set_aside
from etcdops.tasks.restore.host_steps import step
from tests.support.builders.cluster_state import config
from tests.support.fakes.hosts import FakeHost, FakeHosts

pytestmark = pytest.mark.linux

ID = "20261122T211001Z-1f3c9a02"
RESTORE = f"/var/lib/etcd/restore-{ID}"
DATABASE = "/var/lib/etcd/default.etcd/db"
ENABLED = "/etc/systemd/system/multi-user.target.wants/etcd.service"
PREPARED = {"/etc/etcd/etcd.conf": "old", "/etc/systemd/system/etcd.service": "old"}
DISABLED = {**PREPARED, DATABASE: "old", "/etc/etcd/identity.json": "old"}
MEMBER = {**DISABLED, ENABLED: ""}
BEFORE = {
    "a member": MEMBER,
    "a member that does not start at boot": DISABLED,
    "a host that was prepared": PREPARED,
    "a fresh host": {},
}


@pytest.fixture
def host(fake_hosts: FakeHosts) -> FakeHost:
    return fake_hosts["etcd01"]


@pytest.fixture
def ssh(fake_hosts: FakeHosts) -> Host:
    """Return the product's connection to the ``host`` fixture."""
    return fake_hosts.run().fleet["etcd01"]


def put_all(host: FakeHost, files: Mapping[str, str]) -> None:
    for path, text in files.items():
        host.put(path, text)


def stage(host: FakeHost) -> None:
    """Create the restore directory as it is before the data swap."""
    host.put(f"{RESTORE}/new/default.etcd/db", "new")
    host.path(RESTORE).chmod(0o700)


def swap_data(host: FakeHost, ssh: Host) -> None:
    """Swap the data and write the new cluster's files."""
    stage(host)
    step(ssh, "halt", ID)
    step(ssh, "swap", ID)
    host.put("/etc/etcd/etcd.conf", "new")
    host.put("/etc/systemd/system/etcd.service", "new")
    host.put("/etc/etcd/identity.json", "new")
    host.put(ENABLED)


@pytest.mark.parametrize("case", BEFORE)
def test_undo_restores_every_file(host: FakeHost, ssh: Host, case: str) -> None:
    put_all(host, BEFORE[case])
    swap_data(host, ssh)
    assert host.files()[DATABASE] == "new"
    assert query_member(ssh).restore.swapped == (ID,)
    step(ssh, "undo", ID)
    assert host.files() == BEFORE[case]
    assert query_member(ssh).restore == RestoreState()


@pytest.mark.parametrize("case", BEFORE)
def test_restore_is_sealed_until_it_is_committed(
    fake_hosts: FakeHosts, host: FakeHost, ssh: Host, case: str
) -> None:
    """The seal also survives a commit that is interrupted before its last step.

    After the commit, the restore is neither unfinished nor sealed.
    """
    put_all(host, BEFORE[case])
    swap_data(host, ssh)
    step(ssh, "release")
    assert query_member(ssh).restore.sealed == ()
    step(ssh, "seal", ID)
    state = query_member(ssh).restore
    assert (state.swapped, state.sealed) == ((ID,), (ID,))
    host.path(f"{RESTORE}/swapping").unlink()
    state = query_member(ssh).restore
    assert (state.unfinished, state.sealed) == (ID, (ID,))
    step(ssh, "commit", ID)
    state = query_member(ssh).restore
    assert (state.unfinished, state.sealed) == ("", ())
    assert state.set_aside == ((ID,) if case.startswith("a member") else ())
    assert tuple(set_aside.newest(fake_hosts.run())) == state.set_aside
    # Both steps are repeated if the first run was interrupted on another host.
    step(ssh, "seal", ID)
    step(ssh, "commit", ID)
    assert query_member(ssh).restore == state


def test_undo_deletes_nothing_if_the_old_configuration_is_unreadable(
    host: FakeHost, ssh: Host
) -> None:
    put_all(host, MEMBER)
    swap_data(host, ssh)
    host.put(f"{RESTORE}/old/host.tar", "damaged")
    with pytest.raises(HostError, match="tar: "):
        step(ssh, "undo", ID)
    assert host.files()["/etc/etcd/etcd.conf"] == "new"


@pytest.mark.parametrize("case", ["a member", "a fresh host"])
def test_old_data_stays_in_place_if_the_disk_is_full(
    host: FakeHost, ssh: Host, case: str
) -> None:
    put_all(host, BEFORE[case])
    stage(host)
    host.link(f"{RESTORE}/swapping", "/dev/full")
    with pytest.raises(HostError, match="echo: "):
        step(ssh, "swap", ID)
    assert host.files().get(DATABASE) == BEFORE[case].get(DATABASE)


def test_root_does_not_trust_files_that_the_etcd_user_can_create(
    host: FakeHost, ssh: Host
) -> None:
    """Write access to /var/lib/etcd must not let the etcd user become root."""
    host.put("/etc/shadow", "secret")
    host.link("/var/lib/etcd/restoring.new", "/etc/shadow")
    stage(host)
    host.put(f"{RESTORE}/swapping", "nothing disabled\n")
    host.path(f"{RESTORE}/old").mkdir()
    with tarfile.open(host.path(f"{RESTORE}/old/host.tar"), "w") as archive:
        archive.addfile(tarfile.TarInfo("planted"))
    host.give_to_etcd(RESTORE)
    for name in ("undo", "seal", "commit", "swap"):
        with pytest.raises(HostError, match="is not the folder of a restore"):
            step(ssh, name, ID)
    assert not host.path("/planted").exists()
    step(ssh, "halt", ID)
    assert host.files()["/etc/shadow"] == "secret"


def test_wal_is_deleted_with_its_data_but_not_with_a_copy(
    host: FakeHost, ssh: Host
) -> None:
    current, old = "/srv/etcd-20261123T211001Z", "/srv/etcd-20261122T211001Z"
    for data, log in {"": current, "aside-copy/": current, "aside-old/": old}.items():
        host.put(f"{log}/wal/0.wal", "log")
        host.link(f"/var/lib/etcd/{data}default.etcd/member/log", log)
    for name in ("copy", "old"):
        step(ssh, "drop", name)
    assert list(host.path("/srv").iterdir()) == [host.path(current)]


def test_data_without_a_rescue_backup_is_not_dropped(host: FakeHost, ssh: Host) -> None:
    """The task misses the marker on a host whose status query fails."""
    host.put(f"/var/lib/etcd/aside-{ID}/unsaved", "")
    with pytest.raises(HostError, match="has no rescue backup"):
        step(ssh, "drop", ID)
    step(ssh, "mark_saved", ID)
    step(ssh, "drop", ID)
    assert not host.path(f"/var/lib/etcd/aside-{ID}").exists()


def test_partially_moved_wal_is_deleted_with_its_data(
    host: FakeHost, ssh: Host
) -> None:
    host.put("/var/lib/etcd/new/member/wal/0.wal", "log")
    host.program("mv", 'echo >"$4.part"; exit 1')
    with pytest.raises(HostError):
        step(ssh, "put_log", "/var/lib/etcd/new", "/srv")
    assert len(list(host.path("/srv").glob("etcd-*/wal.part"))) == 1
    step(ssh, "delete_data", "/var/lib/etcd/new")
    assert list(host.path("/srv").iterdir()) == []


@pytest.mark.parametrize("last", [("release",), ("undo", ID)], ids=["release", "undo"])
def test_unblocking_etcd_survives_a_power_failure(
    host: FakeHost, ssh: Host, last: tuple[str, ...]
) -> None:
    """The directory is synced after the file that blocks etcd is deleted."""
    swap_data(host, ssh)
    host.program("sync", '[ -e /var/lib/etcd/restoring ] || echo "synced $*"')
    assert step(ssh, *last).splitlines()[-1:] == ["synced -- /var/lib/etcd"]


@pytest.mark.parametrize(
    ("argv", "runs"),
    [
        ("etcd", True),
        ("etcd --name drill --data-dir /x", False),
        ("etcd --name salvage --data-dir /x", False),
    ],
    ids=["the member", "a drill", "one that saves a stopped member"],
)
@pytest.mark.parametrize("script", ["restore", "clean-host"])
def test_only_the_member_itself_counts_as_running_etcd(
    fake_hosts: FakeHosts, script: str, argv: str, runs: bool
) -> None:
    pid = fake_hosts["etcd01"].process("/opt/etcd/3.6.16/etcd", argv.split())
    run = fake_hosts.run()

    def stop() -> None:
        if script == "restore":
            run.fleet.on("etcd01", lambda host: step(host, "halt", ID))
        else:
            remove_member(run, "etcd01")

    if runs:
        with pytest.raises(HostsFailed) as failed:
            stop()
        assert failed.value.reasons[0].message == f"an etcd still runs: pid {pid}"
    else:
        stop()


@pytest.mark.parametrize(
    ("id_", "message", "hints"),
    [
        ("recover", "recover was interrupted", ["continue with: `inv recover`"]),
        (
            ID,
            "a restore was interrupted",
            [
                "`inv restore-undo`",
                (
                    "if it was a recovery, or a host is permanently lost, repeat: `inv"
                    " recover`"
                ),
            ],
        ),
    ],
    ids=["a recovery", "a restore, or what a recovery swaps"],
)
def test_blocked_etcd_error_suggests_the_next_task(
    host: FakeHost, ssh: Host, id_: str, message: str, hints: list[str]
) -> None:
    host.put("/var/lib/etcd/restoring", f"{id_}\n")
    views = HostResults({"etcd01": query_member(ssh)})
    assert why_unhealthy("etcd01", views).message.startswith(message)
    text = str(plan_repair(ClusterState(config(), views)))
    assert all(hint in text for hint in hints)
    assert ("restore-undo" in text) == (id_ != "recover")


def record_syncs(host: FakeHost, *watched: str) -> None:
    """Make each `sync` print its arguments, and which of ``watched`` exist by then."""
    checks = "; ".join(f'[ ! -e {path} ] || printf " +%s" {path}' for path in watched)
    host.program("sync", f'printf "%s" "$*"; {checks}; echo')


def test_swap_is_durably_recorded_before_the_old_data_moves(
    host: FakeHost, ssh: Host
) -> None:
    """After a power failure, an undo relies on `swapping`, and that on host.tar."""
    put_all(host, MEMBER)
    stage(host)
    record_syncs(host, f"{RESTORE}/swapping", f"{RESTORE}/old/default.etcd")
    assert step(ssh, "swap", ID).splitlines()[:2] == [
        "-- old/host.tar old",
        f"-- swapping . +{RESTORE}/swapping",
    ]


def test_etcd_is_blocked_before_it_is_stopped(host: FakeHost, ssh: Host) -> None:
    """A reboot in between would start the member again, with the old data."""
    put_all(host, MEMBER)
    host.start("etcd.service")
    host.program("sync", "exit 1")
    with pytest.raises(HostError):
        step(ssh, "halt", ID)
    assert host.is_active("etcd.service")


def test_interrupted_undo_keeps_data_that_etcd_has_served(
    host: FakeHost, ssh: Host
) -> None:
    """Once etcd is blocked again, nothing else shows that clients may have written."""
    put_all(host, MEMBER)
    swap_data(host, ssh)
    step(ssh, "release")
    host.program("mv", '"$FAKE/real/mv" "$@"; exit 1')  # fails after blocking etcd
    with pytest.raises(HostError):
        step(ssh, "undo", ID)
    host.program("mv", 'exec "$FAKE/real/mv" "$@"')
    step(ssh, "undo", ID)
    assert host.files()[f"/var/lib/etcd/aside-{ID}-undone/default.etcd/db"] == "new"


def test_interrupted_commit_cannot_be_undone(host: FakeHost, ssh: Host) -> None:
    """`swapping` without `sealed` would make the next run undo the restore."""
    put_all(host, MEMBER)
    swap_data(host, ssh)
    step(ssh, "seal", ID)
    # The script is killed when it has deleted one file of the restore's directory.
    host.program(
        "rm",
        '[ "$1" = -rf ] || exec "$FAKE/real/rm" "$@"\n'
        f'"$FAKE/real/rm" {RESTORE}/sealed; kill -9 $PPID',
    )
    with pytest.raises(HostError):
        step(ssh, "commit", ID)
    state = query_member(ssh).restore
    assert (state.swapped, state.sealed) == ((), ())
