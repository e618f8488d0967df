"""Host.run through a real sshd: arguments, streams, timeouts and errors."""

import hashlib
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from paramiko.channel import Channel

from etcdops.errors import HostError
from etcdops.remote.ssh import Fleet, Host, TimeoutPolicy, connection, sudo

if TYPE_CHECKING:
    from tests.support.services.sshd import Sshd, SshSandbox

pytestmark = pytest.mark.sshd

MB = 1_000_000
# Find the PID of the sshd session, which is the parent of the script's parent,
# `timeout`.
SESSION = 'session=$(cut -d" " -f4 "/proc/$PPID/stat")'

arguments = st.lists(
    st.text(
        st.characters(exclude_categories=("Cs",), exclude_characters="\0"), max_size=40
    )
    | st.sampled_from(
        [
            "",
            "-n",
            "--",
            "$(id)",
            "`id`",
            "a;id",
            "'",
            '"',
            "\\",
            "\n",
            "a\n'b",
            "!!",
            "*",
            "~",
            "$HOME",
            "%s",
        ]
    ),
    max_size=6,
)


def assert_gone(pid: str) -> None:
    """Assert that the process exits, even if it remains as a zombie."""
    deadline = time.monotonic() + 2
    stat = Path(f"/proc/{pid}/stat")
    while time.monotonic() < deadline:
        if not stat.exists() or stat.read_text().split()[2] == "Z":
            return
        time.sleep(0.01)
    raise AssertionError(stat.read_text())


@pytest.fixture
def host(fleet: Fleet) -> Host:
    return fleet["m1"]


@given(args=arguments)
@settings(max_examples=150, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_arguments_arrive_intact(host: Host, args: list[str]) -> None:
    out = host.run('printf "%s\\0" "$#" "$@"', *args).stdout
    assert out.split("\0")[:-1] == [str(len(args)), *args]


def test_a_script_of_many_lines_runs_as_root_in_a_clean_environment(
    sandbox: SshSandbox,
) -> None:
    server = sandbox.sshd(
        "SetEnv https_proxy=http://proxy ETCD_NAME=x LC_ALL=de_DE.UTF-8"
    )
    with sandbox.fleet(server.port) as fleet:
        done = fleet["m1"].run("# a comment, it's here\nenv; echo $0\nid -u")
    *environment, name, uid = done.stdout.splitlines()
    path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    assert sorted(environment) == [
        "HOME=/root",
        "LC_ALL=C",
        path,
        f"PWD={server.directory}",
    ]
    assert (name, uid, done.rc) == ("etcdops", "0", 0)
    assert 0 < done.seconds < 10


def test_output_that_is_not_utf8_is_replaced(host: Host) -> None:
    done = host.run(r"printf 'a\377b'; printf 'c\376' >&2")
    assert (done.stdout, done.stderr) == ("a\ufffdb", "c\ufffd")


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo first >&2; echo; exit 3", "m1: first"),
        (
            "for i in 1 2 3 4; do echo line $i >&2; echo >&2; done; exit 1",
            "m1: line 2; line 3; line 4",
        ),
        ("echo only stdout; false", "m1: only stdout"),
        ("exit 7", "m1: a command failed with exit status 7 and no message"),
        ("kill -9 $PPID", "m1: the command was killed by a signal"),
        ("exit 124", "m1: a command failed with exit status 124 and no message"),
    ],
)
def test_error_has_the_last_lines_of_the_script(
    host: Host, script: str, message: str
) -> None:
    with pytest.raises(HostError) as caught:
        host.run(script)
    assert str(caught.value) == message
    assert (caught.value.host, caught.value.exit_code) == ("m1", 4)


def test_unchecked_run_returns_the_exit_status(host: Host) -> None:
    assert host.run("echo x; exit 3", check=False).rc == 3


@pytest.mark.parametrize(
    "stdin",
    [
        b"",
        b"one line\n",
        random.Random(0).randbytes(5 * MB),
        [b"a" * 3, b"", b"b" * MB, b"c"],
    ],
    ids=["empty", "line", "large", "chunks"],
)
def test_stdin_arrives_intact(host: Host, stdin: bytes | list[bytes]) -> None:
    whole = stdin if isinstance(stdin, bytes) else b"".join(stdin)
    assert (
        host.run("sha256sum", stdin=stdin).stdout.split()[0]
        == hashlib.sha256(whole).hexdigest()
    )


def test_streams_larger_than_the_window_do_not_deadlock(
    host: Host,
) -> None:
    def chunks() -> Iterator[bytes]:
        for _ in range(40):
            yield b"x" * MB

    script = "head -c 40000000 /dev/zero; head -c 40000000 /dev/zero >&2; wc -c"
    done = host.run(script, stdin=chunks())
    assert (len(done.stdout), len(done.stderr)) == (
        40 * MB + len("40000000\n"),
        40 * MB,
    )
    assert done.stdout.endswith("40000000\n")


def test_large_output_takes_no_quadratic_time(host: Host) -> None:
    start = time.monotonic()
    assert len(host.run("head -c 30000000 /dev/zero").stdout) == 30 * MB
    assert time.monotonic() - start < 10  # Fabric's run() takes over a minute


def test_paramiko_does_not_initiate_rekeying(
    host: Host, sshd: Sshd, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The real limit is 512 MiB.
    monkeypatch.setattr("paramiko.packet.Packetizer.REKEY_BYTES", 1 * MB)
    for _ in range(4):
        assert len(host.run("head -c 5000000 /dev/zero").stdout) == 5 * MB
    assert sshd.log.count("SSH2_MSG_KEXINIT received") == 1


def test_rekeying_by_the_server_works(sandbox: SshSandbox) -> None:
    server = sandbox.sshd("RekeyLimit 3M")
    with sandbox.fleet(server.port) as fleet:
        for _ in range(4):
            done = fleet["m1"].run(
                "head -c 5000000 /dev/zero; wc -c >&2", stdin=b"x" * 5 * MB
            )
            assert (len(done.stdout), done.stderr) == (5 * MB, "5000000\n")
    assert server.log.count("SSH2_MSG_KEXINIT received") > 5


def test_command_may_exit_before_it_reads_all_of_stdin(host: Host) -> None:
    def endless() -> Iterator[bytes]:
        while True:
            yield b"x" * MB

    with pytest.raises(
        HostError, match=r"^m1: cat: write error: No space left on device$"
    ):
        host.run("cat > /dev/full", stdin=endless())
    assert host.run("head -c 3", stdin=endless()).stdout == "xxx"
    assert host.run("exec <&-; echo done", stdin=endless()).stdout == "done\n"


def test_error_in_the_source_of_stdin_is_raised(host: Host) -> None:
    def broken() -> Iterator[bytes]:
        yield b"half"
        raise OSError(5, "the disk is gone")

    start = time.monotonic()
    with pytest.raises(OSError, match=r"the disk is gone"):
        host.run("cat; sleep 30", stdin=broken())
    assert time.monotonic() - start < 5
    assert host.run("echo again").stdout == "again\n"


def test_nul_or_oversized_argument_raises_value_error(host: Host) -> None:
    for bad in ("a\0b", "x" * 131_000, "'" * 30_000):
        with pytest.raises(ValueError, match=r"stdin"):
            host.run("true", bad)
    assert host.run('echo "${#1}"', "x" * 130_000).stdout == "130000\n"


def test_timeout_kills_the_processes_on_the_host(host: Host, tmp_path: Path) -> None:
    script = 'echo $$ > "$1"; sleep 60 & echo $! >> "$1"; echo at work >&2; wait'
    start = time.monotonic()
    with pytest.raises(
        HostError, match=r"^m1: stopped, because it took longer than 0.5 s: at work$"
    ) as caught:
        host.run(script, str(tmp_path / "pids"), timeout=0.5, check=False)
    assert time.monotonic() - start < 2
    assert "command_timeout" not in caught.value.hint  # it does not apply here
    for pid in (tmp_path / "pids").read_text().split():
        assert_gone(pid)


def test_script_that_ignores_sigterm_is_killed(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sudo, "KILL_AFTER", 0.3)
    with pytest.raises(HostError, match=r"longer than 0.3 s"):
        host.run("trap '' TERM; while :; do sleep 1; done", timeout=0.3)


def test_hung_host_times_out_and_is_reconnected(
    host: Host, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(sudo, "GRACE", 0.2)
    frozen = tmp_path / "session"
    try:
        start = time.monotonic()
        with pytest.raises(HostError, match=r"^m1: no answer within 0.6 s$") as caught:
            host.run(
                f'{SESSION}; echo $session > "$1"; kill -STOP $session',
                str(frozen),
                timeout=0.4,
            )
        assert time.monotonic() - start < 2
        assert "command_timeout" not in caught.value.hint  # it does not apply here
        with pytest.raises(HostError, match=r"^m1: no answer within 0.6 s$"):
            endless = (b"x" * MB for _ in range(1000))
            host.run(
                f'{SESSION}; echo $session >> "$1"; kill -STOP $session',
                str(frozen),
                timeout=0.4,
                stdin=endless,
            )
        # The first connection was not reused.
        assert len(set(frozen.read_text().split())) == 2
    finally:
        for pid in frozen.read_text().split():
            os.kill(int(pid), signal.SIGCONT)
    assert host.run("echo again").stdout == "again\n"


@pytest.fixture
def impatient(sandbox: SshSandbox, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    """A host whose ssh.command_timeout is a second."""
    monkeypatch.setattr(sudo, "GRACE", 0)
    monkeypatch.setattr(connection, "STALL_POLL_INTERVAL", 0.1)
    with sandbox.fleet(sandbox.sshd().port, command_timeout=1.0) as fleet:
        yield fleet["m1"]


# Each takes more than twice the timeout. The input fits into the SSH window and is sent
# at once, so only the host's acknowledgments show progress.
SLOW = {
    "down": ("for _ in $(seq 12); do head -c 150000 /dev/zero; sleep 0.2; done", 0),
    "up": ("for _ in $(seq 12); do head -c 150000 >/dev/null; sleep 0.2; done", 12),
}


@pytest.mark.parametrize(("script", "pieces"), SLOW.values(), ids=SLOW.keys())
def test_slow_transfer_continues_while_it_makes_progress(
    impatient: Host, script: str, pieces: int
) -> None:
    data = bytes(150_000 * pieces)
    assert (
        impatient.run(script, stdin=data, timeout=TimeoutPolicy.for_transfer()).seconds
        > 2
    )


def test_stalled_transfer_times_out(impatient: Host) -> None:
    """The extra time for work on the host applies only after all input is sent."""
    with_work = TimeoutPolicy(extra=20, is_transfer=True)
    for stdin, limit in (
        (b"", TimeoutPolicy.for_transfer()),
        (bytes(20 * MB), with_work),
    ):
        with pytest.raises(
            HostError, match=r"^m1: no data was transferred for 1 s$"
        ) as caught:
            impatient.run("echo begun; sleep 5", stdin=stdin, timeout=limit)
        assert "ssh.command_timeout" in caught.value.hint
    done = impatient.run("wc -c; sleep 1.5", stdin=bytes(MB), timeout=with_work)
    assert done.stdout == "1000000\n"


def test_command_after_a_disconnect_uses_a_new_connection(host: Host) -> None:
    def connection() -> str:
        return host.run(f"{SESSION}; echo $session").stdout

    first = connection()
    assert connection() == first
    host.disconnect()
    assert connection() != first


def test_default_timeout_hint_mentions_its_setting(impatient: Host) -> None:
    with pytest.raises(HostError, match=" 1 s") as caught:
        impatient.run("sleep 5")
    assert "ssh.command_timeout" in caught.value.hint


def test_output_of_a_background_process_is_read_to_its_end(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sudo, "GRACE", 0.2)
    with pytest.raises(HostError, match=r"^m1: no answer within 0.5 s$"):
        host.run("sleep 3 & echo ended", timeout=0.3)


def test_read_error_is_raised_instead_of_truncating_output() -> None:
    from etcdops.remote.ssh.connection import OutputReader

    def broken(size: int) -> bytes:
        raise EOFError

    with pytest.raises(EOFError):
        OutputReader(broken).result(time.monotonic() + 5)


@pytest.mark.parametrize("sessions", [1, 2])
def test_exceeding_max_sessions_opens_more_connections(
    sandbox: SshSandbox, sessions: int
) -> None:
    server = sandbox.sshd(f"MaxSessions {sessions}")
    with sandbox.fleet(server.port) as fleet:
        host = fleet["m1"]

        def nested(depth: int) -> Iterator[bytes]:
            """Yield input that is produced by a second command on the same host."""
            yield (
                host.run("cat", stdin=nested(depth - 1)).stdout.encode()
                if depth
                else b"deep"
            )

        assert host.run("cat", stdin=nested(3)).stdout == "deep"
        assert server.log.count("Accepted publickey") == 4 // sessions
        assert host.run("echo again").stdout == "again\n"
        opened = host._open
        assert opened is not None
        transports = opened.link._transports
        assert len(transports) == 4 // sessions
        opened.link.close()
        assert not any(transport.is_active() for transport in transports)


def test_refused_session_is_reported(sandbox: SshSandbox) -> None:
    with (
        sandbox.fleet(sandbox.sshd("MaxSessions 0").port) as fleet,
        pytest.raises(HostError, match="refused to open a session"),
    ):
        fleet["m1"].run("true")


def test_disconnect_after_a_command_keeps_its_result(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    def cannot_send(channel: Channel) -> None:
        raise EOFError

    monkeypatch.setattr(Channel, "close", cannot_send)
    assert host.run("echo done").stdout == "done\n"


def test_lost_connection_is_reported_and_opened_again(host: Host) -> None:
    with pytest.raises(
        HostError, match=r"^m1: the connection was lost while a command was running$"
    ) as caught:
        host.run(f"{SESSION}; kill -9 $session; sleep 5")
    assert "unknown" in caught.value.hint
    assert host.run("echo again").stdout == "again\n"
    host.open().link.close()
    assert host.run("echo and again").stdout == "and again\n"


def test_many_commands_leave_no_files_open(host: Host) -> None:
    host.run("true")
    before = len(os.listdir("/proc/self/fd"))
    for _ in range(20):
        host.run("cat", stdin=b"x")
    assert len(os.listdir("/proc/self/fd")) == before


def test_import_does_not_load_the_ssh_libraries() -> None:
    code = (
        "import etcdops.remote.ssh, sys; assert not {'fabric', 'paramiko', 'invoke'} &"
        " set(sys.modules)"
    )
    subprocess.run(
        [sys.executable, "-c", code], check=True, cwd=Path(__file__).parents[2]
    )


def test_late_eof_does_not_break_the_connection(
    host: Host, sshd: Sshd, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under load, a thread can stall between building and sending the EOF message."""

    def shutdown_write(channel: Channel) -> None:
        with channel.lock:
            message = channel._send_eof()
        channel.status_event.wait(10)
        time.sleep(0.3)  # let sshd release the channel
        if message:
            channel.transport._send_user_message(message)

    monkeypatch.setattr(Channel, "shutdown_write", shutdown_write)
    for _ in range(2):
        assert host.run("sleep 0.3; echo hello").stdout == "hello\n"
    assert "nonexistent channel" not in sshd.log
