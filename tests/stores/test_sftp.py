"""Backups on an SFTP server: logins, servers with few features, and errors."""

import os
import signal
import stat
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest.mock import Mock

import pytest
from paramiko import SFTPFile

from etcdops.config.settings import SftpSection
from etcdops.errors import HostError, OpsError, UsageError
from etcdops.recovery.store.sftp import SftpStore
from tests.support.recordings.snapshots import make, no_progress
from tests.support.services.sshd import SFTP_ONLY, descendants

if TYPE_CHECKING:
    from tests.support.services.sshd import Sshd, SshSandbox

pytestmark = pytest.mark.sshd

SUBSYSTEM = SFTP_ONLY[0]


def store_on(
    sandbox: SshSandbox, sshd: Sshd, path: str = "backups", user: str = "", **ssh: Any
) -> SftpStore:
    section = SftpSection(host="127.0.0.1", port=sshd.port, path=path, user=user)
    return SftpStore(section, sandbox.ssh(**ssh), Path)


def refused(work: Callable[[], object], kind: type[OpsError] = HostError) -> OpsError:
    with pytest.raises(OpsError) as caught:
        work()
    assert isinstance(caught.value, kind)
    assert "\n" not in str(caught.value)
    assert caught.value.hint
    return caught.value


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A 2 MiB file system. Request it before starting sshd, or sshd cannot see it."""
    directory = tmp_path / "small"
    directory.mkdir()
    subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=2m", "tmpfs", str(directory)], check=True
    )
    yield directory
    subprocess.run(["umount", "--lazy", str(directory)], check=True)


def test_only_the_owner_can_read_directories_and_files(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    directory = sandbox.directory / "a" / "b"
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM), str(directory))
    store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    store.close()
    assert [
        stat.S_IMODE(path.stat().st_mode)
        for path in (directory.parent, directory, *directory.iterdir())
    ] == [
        *(0o700, 0o700),
        *(0o600, 0o600),
    ]


def test_relative_path_starts_in_the_home_directory(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    sshd = sandbox.sshd(SUBSYSTEM)
    store = store_on(sandbox, sshd)
    manifest = make(tmp_path / "source")
    store.add(tmp_path / "source", manifest, no_progress)
    assert (sshd.directory / "backups" / manifest.file).exists()
    assert store.where == "sftp://127.0.0.1/backups"
    store.close()


@pytest.mark.root
def test_store_works_in_a_chroot(sandbox: SshSandbox, tmp_path: Path) -> None:
    """The chroot is in /run, because sshd requires root to own it and its parents."""
    jail = Path("/run") / f"etcdops-{os.getpid()}"
    (jail / "in").mkdir(parents=True)
    store = store_on(
        sandbox, sandbox.sshd(*SFTP_ONLY, f"ChrootDirectory {jail}"), "/in/backups"
    )
    try:
        manifest = make(tmp_path / "source", 3_000_000)
        store.add(tmp_path / "source", manifest, no_progress)
        assert store.manifests() == [manifest]
        assert (jail / "in" / "backups" / manifest.file).exists()
        store.fetch(manifest, tmp_path / "target", no_progress)
        store.remove(manifest)
        assert list((jail / "in" / "backups").iterdir()) == []
    finally:
        store.close()
        for path in [*sorted(jail.rglob("*"), reverse=True), jail]:
            path.unlink() if path.is_file() else path.rmdir()


def test_store_needs_only_one_session(sandbox: SshSandbox, tmp_path: Path) -> None:
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM, "MaxSessions 1"))
    manifest = make(tmp_path / "source")
    store.add(tmp_path / "source", manifest, no_progress)
    assert store.manifests() == [manifest]
    store.close()


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ((), "does not allow SFTP for root"),
        (("Subsystem sftp /bin/false",), "does not allow SFTP for root"),
    ],
)
def test_server_without_sftp_is_reported(
    sandbox: SshSandbox, options: tuple[str, ...], words: str
) -> None:
    error = refused(store_on(sandbox, sandbox.sshd(*options)).manifests)
    assert words in error.message
    assert error.host == "127.0.0.1"
    assert "Subsystem" in error.hint


def test_changed_host_key_is_refused(sandbox: SshSandbox, tmp_path: Path) -> None:
    sshd = sandbox.sshd(SUBSYSTEM)
    store_on(sandbox, sshd).manifests()
    sshd.stop()
    sandbox.sshd(SUBSYSTEM, port=sshd.port)
    assert "host key" in refused(store_on(sandbox, sshd).manifests).message


def test_ssh_config_overrides_user_and_port_of_the_members(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    sshd = sandbox.sshd(SUBSYSTEM)
    directory = sandbox.directory / "home" / ".ssh"
    directory.mkdir()
    (directory / "config").write_text(
        f"Host vault\n  HostName 127.0.0.1\n  Port {sshd.port}\n  User toor\n"
    )
    store = SftpStore(
        SftpSection(host="vault", path="backups"),
        sandbox.ssh(user="operator", port=1),
        Path,
    )
    assert store.manifests() == []
    store.close()
    assert "for toor" in sshd.log


def test_connection_through_a_jump_host(sandbox: SshSandbox, tmp_path: Path) -> None:
    jump, sshd = sandbox.sshd(), sandbox.sshd(*SFTP_ONLY)
    directory = sandbox.directory / "home" / ".ssh"
    directory.mkdir()
    (directory / "config").write_text(
        f"Host 127.0.0.1\n  ProxyJump root@localhost:{jump.port}\n"
    )
    store = store_on(sandbox, sshd)
    manifest = make(tmp_path / "source")
    store.add(tmp_path / "source", manifest, no_progress)
    assert store.manifests() == [manifest]
    store.close()
    assert "direct-tcpip" in jump.log


def test_unreachable_server_hint_names_the_config_section(sandbox: SshSandbox) -> None:
    sshd = sandbox.sshd(SUBSYSTEM)
    sshd.stop()
    error = refused(store_on(sandbox, sshd).manifests)
    assert str(error) == f"127.0.0.1: port {sshd.port}: connection refused"
    assert error.hint.count("backup.sftp") == 1


def test_inaccessible_directory_is_reported(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    (sandbox.directory / "locked").mkdir(mode=0o600)
    store = store_on(
        sandbox,
        sandbox.sshd(SUBSYSTEM),
        str(sandbox.directory / "locked" / "backups"),
        user="operator",
    )
    assert "permission denied for operator" in refused(store.manifests).message
    manifest = make(tmp_path / "source")
    refused(lambda: store.add(tmp_path / "source", manifest, no_progress))
    store.close()


@pytest.mark.root
@pytest.mark.parametrize(
    "size", [9_000_000, 3_000_000], ids=["while it is sent", "among the last requests"]
)
def test_full_disk_on_the_server_leaves_no_partial_file(
    sandbox: SshSandbox, small_disk: Path, tmp_path: Path, size: int
) -> None:
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM), str(small_disk))
    large, small = (
        make(tmp_path / "large", size),
        make(tmp_path / "small-one", 1_000_000),
    )
    error = refused(lambda: store.add(tmp_path / "large", large, no_progress))
    assert error.message.endswith(f"{large.file}.part: the server's disk is full")
    assert list(small_disk.iterdir()) == []
    store.add(tmp_path / "small-one", small, no_progress)
    assert store.manifests() == [small]
    store.close()


@pytest.mark.exhaustive
def test_broken_connection_leaves_no_partial_backup(
    sandbox: SshSandbox, tmp_path: Path, hang_up: Callable[[Sshd], None]
) -> None:
    sshd = sandbox.sshd(SUBSYSTEM)
    store = store_on(sandbox, sshd, str(sandbox.directory / "backups"))
    manifest = make(tmp_path / "source", 60_000_000)

    def cut(name: str, done: int, total: int) -> None:
        if 20_000_000 < done < 22_000_000:
            hang_up(sshd)

    error = refused(lambda: store.add(tmp_path / "source", manifest, cut))
    assert "the connection was lost" in error.message
    assert store.manifests() == store.damaged == []
    stored = store.add(
        tmp_path / "source", manifest.model_copy(update={"digits": "0002"}), no_progress
    )
    assert store.manifests() == [stored]
    refused(lambda: store.fetch(stored, tmp_path / "target", cut))
    assert not (tmp_path / "target").exists()
    store.close()


def test_hanging_server_times_out(sandbox: SshSandbox, tmp_path: Path) -> None:
    sshd = sandbox.sshd(SUBSYSTEM)
    store = store_on(
        sandbox, sshd, str(sandbox.directory / "backups"), command_timeout=1.0
    )
    stopped: list[int] = []

    def stop(name: str, done: int, total: int) -> None:
        if not stopped:
            stopped.extend(descendants(sshd.process.pid))
            for pid in stopped:
                os.kill(pid, signal.SIGSTOP)

    manifest = make(tmp_path / "source", 60_000_000)
    error = refused(lambda: store.add(tmp_path / "source", manifest, stop))
    assert error.message.endswith("no answer within 1 s")
    for pid in stopped:
        os.kill(pid, signal.SIGKILL)
    assert store.manifests() == store.damaged == []
    store.close()


def test_upload_replaces_the_leftovers_of_a_killed_run(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    directory = sandbox.directory / "sent"
    store, manifest = (
        store_on(sandbox, sandbox.sshd(SUBSYSTEM), str(directory)),
        make(tmp_path / "source"),
    )
    directory.mkdir()
    for name in (manifest.file, f"{manifest.name}.json.part"):
        (directory / name).write_text("a half")
    store.add(tmp_path / "source", manifest, no_progress)
    store.close()
    assert {path.name for path in directory.iterdir()} == {
        manifest.file,
        f"{manifest.name}.json",
    }


def test_repeated_upload_keeps_the_stored_backup(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM), str(sandbox.directory / "sent"))
    manifest = make(tmp_path / "source")
    store.add(tmp_path / "source", manifest, no_progress)
    with pytest.raises(OpsError):
        store.add(tmp_path / "source", manifest, no_progress)
    assert store.manifests() == [manifest]
    assert store.files().keys() == {manifest.file, manifest.document}
    store.close()


def test_unfinished_files_are_deleted_after_a_day(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    directory = sandbox.directory / "backups"
    directory.mkdir()
    day = 25 * 3600
    ages = {
        "prod-20261120T194924Z-r5.db.part": day,
        "prod-20261121T194924Z-r6.db.age.part": 60,
        "their.part": day,
    }
    for name, seconds in ages.items():
        (directory / name).touch()
        os.utime(directory / name, (time.time() - seconds,) * 2)
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM), str(directory))
    manifest = make(tmp_path / "source")
    store.add(tmp_path / "source", manifest, no_progress)
    store.close()
    assert {path.name for path in directory.iterdir()} - {
        manifest.file,
        f"{manifest.name}.json",
    } == {
        "prod-20261121T194924Z-r6.db.age.part",
        "their.part",
    }


def test_unfinished_file_that_cannot_be_deleted_does_not_prevent_a_backup(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    directory = sandbox.directory / "backups"
    directory.mkdir()
    unfinished = directory / "prod-20261120T194924Z-r5.db.part"
    unfinished.touch()
    os.utime(unfinished, (0, 0))
    store = store_on(sandbox, sandbox.sshd(f"{SUBSYSTEM} -P remove"), str(directory))
    manifest = make(tmp_path / "source")
    store.add(tmp_path / "source", manifest, no_progress)
    assert store.files().keys() == {manifest.file, manifest.document, unfinished.name}
    store.close()


@pytest.mark.parametrize(
    "options", [(SUBSYSTEM,), SFTP_ONLY], ids=["shell", "sftp only"]
)
def test_corrupted_upload_is_detected(
    sandbox: SshSandbox,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    options: tuple[str, ...],
) -> None:
    from etcdops.remote.ssh.sftp import Sftp

    directory = sandbox.directory / "backups"
    write = Sftp.write

    def harm(self: Sftp, path: str, chunks: Any) -> None:
        write(self, path, chunks)
        with Path(path).open("r+b") as stream:
            stream.write(b"x")

    monkeypatch.setattr(Sftp, "write", harm)
    store = store_on(sandbox, sandbox.sshd(*options), str(directory))
    manifest = make(tmp_path / "source")
    error = refused(lambda: store.add(tmp_path / "source", manifest, no_progress))
    assert "the data read back differs" in error.message
    assert list(directory.iterdir()) == []
    store.close()


def test_invalid_address_is_a_usage_error(sandbox: SshSandbox) -> None:
    store = SftpStore(SftpSection(host="a@b@c:d", path="x"), sandbox.ssh(), Path)
    assert "not a valid SSH address" in refused(store.manifests, UsageError).message


def test_put_works_if_the_server_cannot_stat_open_files(
    sandbox: SshSandbox, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SFTPGo with a bucket backend cannot stat a file until it is closed."""
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM), str(tmp_path / "store"))
    (tmp_path / "store/log").mkdir(parents=True)
    monkeypatch.setattr(SFTPFile, "stat", Mock(side_effect=FileNotFoundError))
    store.put("log/a.gz", b"abc")
    assert store.files("log") == {"a.gz": 3}


def test_manifests_are_read_in_one_batch(
    sandbox: SshSandbox, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM))
    source = tmp_path / "source"
    times = ("2026-12-20T14:31:02Z 81240",) * 4000  # too large for one read request
    backups = [
        store.add(source, make(source, 10, revision=number, times=times), no_progress)
        for number in (3, 2, 1)
    ]
    monkeypatch.delattr(SftpStore, "read")
    assert store.manifests() == backups
    assert store.prefetch({"gone.json": 5, backups[0].document: 5}) == {}


def test_no_segment_is_written_below_an_empty_mount_point(
    sandbox: SshSandbox, tmp_path: Path
) -> None:
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM), str(tmp_path / "mount/store"))
    assert not store.exists()
    error = refused(lambda: store.put("log/a.gz", b"abc"), OpsError)
    assert error.hint == "mount its disk"
    assert not (tmp_path / "mount").exists()


@pytest.mark.root
def test_briefly_full_disk_fails_the_upload(
    small_disk: Path, sandbox: SshSandbox
) -> None:
    """The last write succeeds, so the file has the right size and a hole."""
    filler = small_disk / "filler"
    filler.write_bytes(bytes(2 << 20))
    store = store_on(sandbox, sandbox.sshd(SUBSYSTEM), str(small_disk))

    def chunks() -> Iterator[bytes]:
        yield b"a" * 100_000
        store.exists()  # the server responds after it has refused those writes
        filler.unlink()
        yield b"b" * 100_000

    with store._open() as sftp:
        refused(lambda: sftp.write(str(small_disk / "bundle"), chunks()))
    store.close()
    assert list(small_disk.iterdir()) == []
