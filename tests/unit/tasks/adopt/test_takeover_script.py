"""takeover.sh, which replaces an adopted etcd with ours, run on a fake host."""

import io
import tarfile

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import HostError
from tests.support.fakes.hosts import FakeHost, FakeHosts

pytestmark = pytest.mark.linux

OLD_UNIT = "/etc/systemd/system/theirs.service"
WAL_FILE = "member/wal/0.wal"


@pytest.fixture
def host(fake_hosts: FakeHosts) -> FakeHost:
    """A host with an adopted member that has its own unit and data directory."""
    host = fake_hosts["etcd01"]
    host.put(paths.ADOPTED, "UNIT=theirs.service\nDATA_DIR=/srv/theirs\n")
    host.put(OLD_UNIT, "their unit")
    host.put(f"/srv/theirs/{WAL_FILE}", "their writes")
    host.start("theirs.service")
    return host


def take_over(fake_hosts: FakeHosts) -> None:
    """Run apply.sh with a manifest that takes the member over and enables our unit."""
    manifest = b"take-over\nenable\n"
    entry = tarfile.TarInfo("manifest")
    entry.size = len(manifest)
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as tar:
        tar.addfile(entry, io.BytesIO(manifest))
    fake_hosts.run().fleet["etcd01"].run(host_scripts.APPLY, stdin=stream.getvalue())


def fail_on(host: FakeHost, program: str, pattern: str) -> None:
    """Make ``program`` fail whenever its arguments match the shell pattern."""
    host.program(
        program,
        f'case "$*" in {pattern}) exit 1 ;; esac; exec "$FAKE/real/{program}" "$@"',
    )


def test_old_unit_is_saved_before_it_is_stopped_or_deleted(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    fail_on(host, "cp", "*theirs.service*")
    with pytest.raises(HostError):
        take_over(fake_hosts)
    assert host.is_active("theirs.service")
    assert host.files()[OLD_UNIT] == "their unit"


def test_adoption_record_stays_until_the_data_has_moved(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    """Only the record shows the next run where the data is."""
    fail_on(host, "mv", "*theirs/member*")
    with pytest.raises(HostError):
        take_over(fake_hosts)
    assert paths.ADOPTED in host.files()

    fail_on(host, "mv", "nothing")
    take_over(fake_hosts)
    assert host.files()[f"{paths.DATA_DIR}/{WAL_FILE}"] == "their writes"
    assert paths.ADOPTED not in host.files()


def test_unit_is_enabled_only_after_the_adoption_record_is_gone(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    """While the record exists, our unit must not start at boot."""
    fail_on(host, "mv", "*adopted/adopted.conf")
    with pytest.raises(HostError):
        take_over(fake_hosts)
    assert f"{paths.DATA_DIR}/{WAL_FILE}" in host.files()
    assert not any(call.startswith("enable") for call in host.systemctl_calls())


def test_only_replaced_keys_are_copied(fake_hosts: FakeHosts, host: FakeHost) -> None:
    for name in ("ca-key.pem", "server-key.pem", "server-key.pem.etcdops-new"):
        host.put(f"{paths.SSL_DIR}/{name}", name)
    take_over(fake_hosts)
    copies = host.path(f"{paths.CONF_DIR}/adopted").rglob("*.pem")
    assert [copy.read_text() for copy in copies] == ["server-key.pem"]


def test_repeated_takeover_keeps_the_saved_originals(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    host.put(paths.CONF, "theirs")
    fail_on(host, "mv", "*adopted/adopted.conf")
    with pytest.raises(HostError):
        take_over(fake_hosts)
    host.put(paths.CONF, "ours")

    fail_on(host, "mv", "nothing")
    take_over(fake_hosts)
    (copy,) = host.path(f"{paths.CONF_DIR}/adopted").rglob("etcd.conf")
    assert copy.read_text() == "theirs"


def test_takeover_stops_if_both_places_have_data(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    host.put(f"{paths.DATA_DIR}/{WAL_FILE}", "other writes")
    before = host.files()
    with pytest.raises(HostError, match="there is data in"):
        take_over(fake_hosts)
    assert host.files() == before
    assert host.is_active("theirs.service")


@pytest.mark.parametrize(
    "failing_move", ["*/1.wal*", "*wal.moved\\ *", "*adopted/adopted.conf"]
)
def test_separate_wal_survives_an_interrupted_takeover(
    fake_hosts: FakeHosts, host: FakeHost, failing_move: str
) -> None:
    """The WAL in the data directory dates from before wal-dir was set."""
    record = host.files()[paths.ADOPTED]
    host.put(paths.ADOPTED, f"{record}WAL_DIR=/mnt/theirs\n")
    segments = {"0.wal": "first", "1.wal": "second"}
    for name, text in segments.items():
        host.put(f"/mnt/theirs/{name}", text)
    fail_on(host, "mv", failing_move)
    with pytest.raises(HostError):
        take_over(fake_hosts)

    fail_on(host, "mv", "nothing")
    take_over(fake_hosts)
    member = host.path(f"{paths.DATA_DIR}/member")
    assert {file.name: file.read_text() for file in member.glob("wal/*")} == segments
    assert (member / "wal.old/0.wal").read_text() == "their writes"
