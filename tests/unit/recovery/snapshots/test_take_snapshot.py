"""Running snapshot.sh with stubbed commands, and receiving its output."""

import hashlib
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast
from unittest.mock import Mock

import pytest

from etcdops import host_scripts
from etcdops.errors import HostError, OpsError
from etcdops.recovery.snapshots import take_snapshot
from etcdops.recovery.snapshots.take_snapshot import fetch
from etcdops.remote.ssh import CommandResult, Host
from etcdops.remote.ssh.compression import BlockDecompressor
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import no_progress

pytestmark = pytest.mark.linux

SIZE = 4096  # of the database
CONTENT = bytes(SIZE)
SNAPSHOT = CONTENT + hashlib.sha256(CONTENT).digest()

# The fake etcdctl writes $bytes of the snapshot, and the rest once `sleep` has been
# called $pauses times. For speed, `stat` on the growing file starts no process.
SCRIPT = host_scripts.SNAPSHOT.text
HARNESS = r"""
main_pid=$$
mktemp() { echo "$2" >"$FAKE/place" && mkdir "$FAKE/work" && echo "$FAKE/work"; }
find() { :; }
etcdctl() {
    case "$*" in
    *'endpoint status'*) echo '{"dbSize":4096,"cluster_id":1,"member_id":2,"version":"3.6.16"}' ;;
    *'snapshot save'*)
        head -c "$bytes" "$FAKE/snapshot" >"$work/db.part"
        : >"$FAKE/written"
        read -r _ <"$FAKE/fifo"
        tail -c "+$((bytes + 1))" "$FAKE/snapshot" >>"$work/db.part"
        mv "$work/db.part" "$work/db"
        ;;
    *--consistency=s*) echo '{"revision":7}' ;;
    *' get '*) [ -z "${partitioned:-}" ] && echo '{"revision":7}' ;;
    *) echo '[]' ;;
    esac
}
slept=0
sleep() {
    slept=$((slept + 1))
    [ $slept != "$pauses" ] || echo >"$FAKE/fifo"
}
stat() {
    case "$*" in
    */dev/fd/3)
        if [ -e "$work/db.part" ] && [ -e "$FAKE/written" ]; then echo "$bytes"
        elif [ -e "$work/db.part" ]; then echo 0
        else command stat "$@"; fi
        ;;
    -f*) echo '1000000 * 4096' ;;
    *) command stat "$@" ;;
    esac
}
"""


def saved(
    directory: Path,
    bytes_: int,
    pauses: int,
    snapshot: bytes = SNAPSHOT,
    fakes: str = "",
    consistency: str = "l",
) -> subprocess.CompletedProcess[bytes]:
    """Run the script, and return the result with its output decompressed.

    The fake etcdctl writes ``bytes_`` bytes and then hangs for ``pauses`` calls to
    `sleep`.
    """
    (directory / "snapshot").write_bytes(snapshot)
    subprocess.run(["mkfifo", directory / "fifo"], check=True)
    script = (
        f"FAKE={directory} bytes={bytes_} pauses={pauses}\n{HARNESS}\n{fakes}\n{SCRIPT}"
    )
    done = subprocess.run(
        ["sh", "-c", script, "snapshot", consistency], capture_output=True, timeout=120
    )
    pieces: list[bytes] = []
    BlockDecompressor(pieces.append).feed(done.stdout)
    done.stdout = b"".join(pieces)
    return done


@pytest.mark.parametrize(("bytes_", "pauses"), [(1024, 1000), (len(SNAPSHOT), 3000)])
def test_script_waits_for_a_slow_etcd(tmp_path: Path, bytes_: int, pauses: int) -> None:
    """The script waits longer at the end, while etcdctl syncs the file to disk."""
    done = saved(tmp_path, bytes_, pauses)
    assert (done.returncode, done.stdout) == (0, SNAPSHOT), done.stderr
    assert re.search(rb"^taken\t\d{10}\nasked\t7\n", done.stderr)
    assert not (tmp_path / "work").exists()


@pytest.mark.parametrize(("bytes_", "pauses"), [(0, 3000), (4095, 3000)])
def test_script_gives_up_if_etcd_hangs(
    tmp_path: Path, bytes_: int, pauses: int
) -> None:
    done = saved(tmp_path, bytes_, pauses)
    # The script holds the last 32 bytes back, because they may be the SHA-256.
    assert (done.returncode, done.stdout) == (1, SNAPSHOT[: max(0, bytes_ - 32)])
    assert (
        f"etcd sent nothing more of the snapshot after {bytes_} bytes"
        in done.stderr.decode()
    )
    assert not (tmp_path / "work").exists()


@pytest.mark.parametrize(("consistency", "sent"), [("l", b""), ("s", SNAPSHOT)])
def test_partitioned_member_gives_a_snapshot_only_if_a_stale_one_will_do(
    tmp_path: Path, consistency: str, sent: bytes
) -> None:
    done = saved(tmp_path, 0, 1, fakes="partitioned=yes", consistency=consistency)
    assert (done.returncode, done.stdout) == (0 if sent else 1, sent), done.stderr


FREE = """
sed() { case "$*" in */proc/meminfo) echo MEMORY ;; *) command sed "$@" ;; esac; }
stat() {
    case "$*" in
    '-f -c %a * %S -- /dev/shm') echo 'SHM * 1048576' ;;
    '-f -c %a * %S -- /var/tmp') echo 'TMP * 1048576' ;;
    '-f -c %a * %S -- /var/lib/etcd') echo 'DATA * 1048576' ;;
    *) command stat "$@" ;;
    esac
}
"""
NEED = 65  # MiB, for a database of one page
PLACES = {  # MiB of memory, and MiB free in /dev/shm, /var/tmp and /var/lib/etcd
    "memory": ((4 * NEED, NEED, NEED, NEED), "/dev/shm"),
    "more than a quarter of the memory": ((4 * NEED - 5, NEED, NEED, NEED), "/var/tmp"),
    "/dev/shm is too small": (
        (4 * NEED, NEED - 2, NEED, NEED),
        "/var/tmp",
    ),
    "only etcd's disk has space": ((0, NEED, NEED - 2, NEED), "/var/lib/etcd"),
    "none": ((4 * NEED - 5, NEED, NEED - 2, NEED - 2), ""),
}


@pytest.mark.parametrize(("free", "place"), PLACES.values(), ids=PLACES.keys())
def test_script_chooses_a_directory_with_enough_space(
    tmp_path: Path, free: tuple[int, int, int, int], place: str
) -> None:
    memory, shm, tmp, data = map(str, free)
    fakes = (
        FREE.replace("MEMORY", f"{int(memory) * 1024}")
        .replace("SHM", shm)
        .replace("TMP", tmp)
        .replace("DATA", data)
    )
    done = saved(tmp_path, 1024, 1, fakes=fakes)
    if place:
        assert done.returncode == 0, done.stderr
        assert (
            tmp_path / "place"
        ).read_text() == f"{place}/.etcdops-snapshot.XXXXXXXX\n"
    else:
        assert (
            "too little free space for a snapshot of 64.0 MiB in /var/tmp or /var/lib/etcd"
            in done.stderr.decode()
        )


def test_script_frees_the_disk_space_of_sent_data(tmp_path: Path) -> None:
    """The file keeps its length, but the part that was sent takes no disk blocks."""
    content = bytes(range(1, 256)) * 4096
    whole = content[: 1 << 20] + hashlib.sha256(content[: 1 << 20]).digest()
    look = (
        'fallocate() { command fallocate "$@"; command stat -L -c "%s %b" /dev/fd/3'
        ' >>"$FAKE/room"; }'
    )
    done = saved(tmp_path, 600_000, 1000, whole, look)
    assert (done.returncode, done.stdout) == (0, whole), done.stderr
    looks = [
        tuple(map(int, line.split()))
        for line in (tmp_path / "room").read_text().splitlines()
    ]
    assert [size for size, _ in looks] == [600_000, len(whole)]
    # Only the blocks that hold the last bytes remain.
    assert all(blocks * 512 <= 2 * 4096 for _, blocks in looks)


FLIPPED = bytes(100) + b"\1" + SNAPSHOT[101:]
NOT_ITS = (
    "the snapshot is damaged on this host already: its digest does not match its"
    " content"
)
DAMAGED = {
    "a flipped bit": (FLIPPED, NOT_ITS),
    "one more byte": (SNAPSHOT + b"\n", "the snapshot has 4129 bytes, but must have"),
}


@pytest.mark.parametrize(("snapshot", "words"), DAMAGED.values(), ids=DAMAGED.keys())
def test_script_finds_damage(tmp_path: Path, snapshot: bytes, words: str) -> None:
    done = saved(tmp_path, 1024, 1, snapshot)
    assert (done.returncode, done.stdout) == (1, snapshot)
    assert words in done.stderr.decode()
    assert not (tmp_path / "work").exists()


# Receiving the output of the script


def fetched(
    path: Path, script: Callable[[Any, Any], int]
) -> tuple[dict[str, str], Any]:
    """Call ``fetch`` with a fake ``script`` that takes stdout and stderr writers."""

    def work(*, relay: tuple[Any, Any], **_: object) -> CommandResult:
        receive, receive_messages = relay

        def send(data: bytes) -> None:
            receive(b"plain %d\n%s" % (len(data), data))

        return CommandResult(script(send, receive_messages), "", "", 0)

    host = cast(Host, type("", (), {"name": "etcd01"}))
    return fetch(host, work, path, no_progress)


def test_the_complete_file_is_verified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def script(out: Callable[[bytes], None], err: Callable[[bytes], None]) -> int:
        out(SNAPSHOT[:1000])
        err(b"taken\t12")
        out(SNAPSHOT[1000:])
        err(b"34\nasked\t7\n")
        return 0

    monkeypatch.setattr(take_snapshot, "verify_snapshot", Path.read_bytes)
    report, seen = fetched(tmp_path / "db", script)
    assert report == {"taken": "1234", "asked": "7"}
    assert seen == SNAPSHOT


@pytest.mark.parametrize(
    ("said", "words"),
    [
        (f"{NOT_ITS}\n", NOT_ITS),
        ("applied\t70\nits log is gone\n", "its log is gone"),
        ("", "exit status 1 without an error message"),
    ],
)
def test_errors_of_the_host_are_reported(tmp_path: Path, said: str, words: str) -> None:
    """The snapshot is not verified if the script fails."""

    def script(out: Callable[[bytes], None], err: Callable[[bytes], None]) -> int:
        out(SNAPSHOT)
        err(said.encode())
        return 1

    with pytest.raises(HostError) as caught:
        fetched(tmp_path / "db", script)
    assert caught.value.message == words


def sent(path: Path, data: bytes) -> object:
    """Verify ``data`` as a snapshot that a member has sent."""

    def script(out: Callable[[bytes], None], err: Callable[[bytes], None]) -> int:
        out(data)
        return 0

    return fetched(path, script)[1]


def test_damaged_member_is_a_host_error_and_unreadable_file_is_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A ``HostError`` makes the backup try the next member.

    That would not help if the control machine cannot read the file.
    """
    whole = snapshots.content(snapshots.NAMES[0])
    page = 4096 * 2  # the first page after the two meta pages
    bad = snapshots.signed(whole[:page] + b"\xff" * 4096 + whole[page + 4096 : -32])
    words = (
        r"^etcd01: its snapshot is damaged: page 2 .*; its own database may have the"
        r" same damage$"
    )
    with pytest.raises(HostError, match=words):
        sent(tmp_path / "bad", bad)
    with pytest.raises(
        HostError,
        match="its snapshot is truncated: the database is followed by 31 bytes",
    ):
        sent(tmp_path / "less", whole[:-1])
    with pytest.raises(
        HostError, match="its snapshot is damaged: the database is followed by 33 bytes"
    ):
        sent(tmp_path / "more", whole + b"x")
    sent(tmp_path / "whole", whole)

    def fails(*_: object) -> bytes:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr("etcdops.formats.etcd_files.bbolt.os.pread", fails)
    with pytest.raises(OpsError, match="cannot be read: Input/output error") as caught:
        sent(tmp_path / "unreadable", whole)
    assert not isinstance(caught.value, HostError)


@pytest.mark.parametrize(
    ("of", "said"), [("7", "2026-12-20T13:08:59Z 40\n"), ("8", ""), ("", "")]
)
def test_the_times_of_another_cluster_are_not_read(
    tmp_path: Path, of: str, said: str
) -> None:
    if of:
        (tmp_path / "times").write_text("2026-12-20T13:08:59Z 40\n")
        (tmp_path / "times.cluster").write_text(f"{of}\n")
    program = host_scripts.COMMON.then('recorded_times "$1"')
    script = program.text.replace("/var/lib/etcdops", str(tmp_path))
    done = subprocess.run(
        ["sh", "-c", script, "sh", "7"],
        capture_output=True,
        text=True,
        check=True,
    )
    assert (done.stdout, done.stderr) == (said, "")


@pytest.mark.parametrize(("quorum", "consistency"), [(True, "l"), (False, "s")])
def test_read_is_linearizable_if_a_quorum_is_required(
    tmp_path: Path, quorum: bool, consistency: str
) -> None:
    """A partitioned member would respond to a serializable read with stale data."""
    host = Mock()
    host.run_with_credentials.side_effect = HostError("no quorum")
    with pytest.raises(HostError):
        take_snapshot.take(
            host, "prod", tmp_path / "db", quorum=quorum, progress=no_progress
        )
    sent = host.run_with_credentials.call_args.args
    assert sent[:2] == (host_scripts.SNAPSHOT, consistency)
