"""data-folder.sh and wal-folder.sh, which put the data and the WAL on other disks."""

import pytest

from etcdops import paths
from etcdops.errors import HostError
from etcdops.host_scripts import HostScript
from tests.support.fakes.hosts import FakeHost, FakeHosts

pytestmark = pytest.mark.linux

SCRIPT = HostScript(("common", "selinux", "data-folder", "wal-folder"))
ASIDE = f"{paths.STATE_DIR}/aside-1/db"


@pytest.fixture
def host(fake_hosts: FakeHosts) -> FakeHost:
    host = fake_hosts["etcd02"]
    host.put("/tmp/new.mount", "the new mount")
    # There is no etcd account, so drop the mode and the owner from `install -d`.
    host.program(
        "install",
        '[ "$1" != -d ] || { shift 7; exec mkdir -p "$@"; }\n'
        'exec "$FAKE/real/install" "$@"',
    )
    return host


def call(fake_hosts: FakeHosts, command: str) -> None:
    fake_hosts.run().fleet["etcd02"].run(SCRIPT.then(f"set -eu; {command}"))


def test_files_that_the_mount_would_hide_are_moved_away(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    host.put(ASIDE, "set aside")
    host.put("/srv/data/default.etcd/db", "copied there")
    for _ in range(2):
        call(fake_hosts, "move_data_folder /srv/data /tmp/new.mount")
        (moved,) = host.path("/var/lib").glob("etcd.old-*")
        assert (moved / "aside-1/db").read_text() == "set aside"
        assert host.files()["/srv/data/default.etcd/db"] == "copied there"
        assert host.is_active("var-lib-etcd.mount")


def test_return_to_the_default_directory_only_removes_the_mount(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    host.put(ASIDE, "set aside")
    before = host.files()
    host.put(paths.MOUNT, "the old mount")
    host.start("var-lib-etcd.mount")
    call(fake_hosts, f"move_data_folder {paths.STATE_DIR} /tmp/new.mount")
    assert host.files() == before
    assert not host.is_active("var-lib-etcd.mount")


@pytest.mark.parametrize("obstacle", ["running etcd", "busy mount"])
def test_data_directory_stays_while_it_is_in_use(
    fake_hosts: FakeHosts, host: FakeHost, obstacle: str
) -> None:
    host.put(f"{paths.DATA_DIR}/db", "data")
    host.put(paths.MOUNT, "the old mount")
    if obstacle == "running etcd":
        host.process(f"{paths.RELEASES}/3.6.16/etcd", ["etcd"])
    else:
        host.program("systemctl", '[ "$1" != disable ]')
    before = host.files()
    with pytest.raises(HostError, match=r"still runs|cannot be unmounted"):
        call(fake_hosts, "move_data_folder /srv/data /tmp/new.mount")
    assert host.files() == before


@pytest.mark.parametrize("can_move", [True, False])
def test_wal_stays_readable_whether_or_not_it_can_move(
    fake_hosts: FakeHosts, host: FakeHost, can_move: bool
) -> None:
    segment = f"{paths.DATA_DIR}/member/wal/0.wal"
    host.put(segment, "writes")
    if not can_move:
        host.program("mv", "exit 1")
    call(fake_hosts, f"put_log {paths.DATA_DIR} /mnt/wal || touch /tmp/failed")
    assert host.path(segment).read_text() == "writes"
    assert host.path(segment).resolve().is_relative_to(host.path("/mnt")) == can_move
    assert host.path("/tmp/failed").exists() != can_move
