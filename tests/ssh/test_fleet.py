"""Fleet runs work in parallel, orders results, collects errors and stops on Ctrl-C."""

import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from etcdops.config.settings import Member
from etcdops.errors import HostError, HostsFailed, Refused
from etcdops.remote.ssh import Fleet, Host

if TYPE_CHECKING:
    from tests.support.services.sshd import Sshd, SshSandbox

pytestmark = pytest.mark.sshd


@pytest.fixture
def idle(sandbox: SshSandbox) -> Fleet:
    """A fleet of five members that are not connected."""
    return sandbox.fleet(1, 2, 3, 4, 5)


def test_work_runs_in_parallel_and_results_are_ordered(idle: Fleet) -> None:
    barrier = threading.Barrier(5, timeout=10)
    turn = [threading.Event() for _ in range(6)]
    turn[5].set()

    def work(host: Host) -> str:
        barrier.wait()
        number = int(host.name[1:])
        assert turn[number].wait(10)  # the last host finishes first
        turn[number - 1].set()
        return host.name.upper()

    assert list(idle.try_all(work).items()) == [(f"m{n}", f"M{n}") for n in range(1, 6)]


def test_selected_hosts_keep_the_config_order(idle: Fleet) -> None:
    assert idle.try_all(lambda host: host.name, ["m4", "m2"]) == {
        "m2": "m2",
        "m4": "m4",
    }
    assert list(idle.try_all(lambda host: 1, ["m4", "m2"])) == ["m2", "m4"]
    assert idle.all(lambda host: 1, []) == {}
    with pytest.raises(KeyError):
        idle.try_all(lambda host: 1, ["m1", "m6"])


def test_expected_errors_are_results(idle: Fleet) -> None:
    def work(host: Host) -> str:
        if host.name == "m2":
            raise HostError("no space left")
        if host.name == "m4":
            raise Refused("not now", host="etcd04", kind="unhealthy")
        return "fine"

    results = idle.try_all(work)
    assert results == {"m1": "fine", "m3": "fine", "m5": "fine"}
    assert [str(error) for error in results.errors.values()] == [
        "m2: no space left",
        "etcd04: not now",
    ]
    with pytest.raises(HostsFailed, match="2 hosts failed") as caught:
        idle.all(work)
    assert [str(error) for error in caught.value.reasons] == [
        "m2: no space left",
        "etcd04: not now",
    ]


def test_results_and_errors_are_kept_separate(idle: Fleet) -> None:
    def work(host: Host) -> int:
        if host.name == "m2":
            raise HostError("no space left")
        return int(host.name[1:])

    results = idle.try_all(work, ["m1", "m2", "m3"])
    assert results == {"m1": 1, "m3": 3}
    assert {name: error.message for name, error in results.errors.items()} == {
        "m2": "no space left"
    }
    assert results.names == ("m1", "m2", "m3")
    doubled = results.map(lambda answer: answer * 2)
    assert (doubled, doubled.errors, doubled.names) == (
        {"m1": 2, "m3": 6},
        results.errors,
        results.names,
    )


def test_on_runs_work_on_one_host(idle: Fleet) -> None:
    assert idle.on("m4", lambda host: host.name) == "m4"
    with pytest.raises(HostsFailed) as caught:
        idle.on("m4", lambda host: host.connect("127.0.0.1", 1, 1.0))
    assert [error.host for error in caught.value.reasons] == ["m4"]


def test_unexpected_exception_is_raised_with_its_host(idle: Fleet) -> None:
    ended = []

    def work(host: Host) -> None:
        ended.append(host.name)
        if host.name == "m3":
            raise ZeroDivisionError
        raise HostError("expected")

    with pytest.raises(ZeroDivisionError) as caught:
        idle.try_all(work)
    assert caught.value.__notes__ == ["on m3"]
    assert len(ended) == 5


def test_hosts_connect_lazily(sandbox: SshSandbox, sshd: Sshd) -> None:
    before = sshd.log.count("Connection from")
    with sandbox.fleet(sshd.port, 1) as fleet:
        fleet.try_all(lambda host: host.name)
        assert sshd.log.count("Connection from") == before
        fleet["m1"].run("true")
        assert sshd.log.count("Connection from") == before + 1
    with pytest.raises(HostError, match="the run has ended"):
        fleet["m1"].run("true")


def test_a_shared_host_must_resolve_the_name_of_a_new_member(
    sandbox: SshSandbox,
) -> None:
    old = Member(name="m1", address="one.example")
    with Fleet([old], sandbox.ssh(), Path, ask=None) as shared:
        new = Fleet(
            [old, Member(name="m2", address="two.example")],
            sandbox.ssh(),
            Path,
            ask=None,
            shared=shared,
        )
        assert new["m1"] is shared["m1"]
        assert (
            new["m1"].dns_names == new["m2"].dns_names == {"one.example", "two.example"}
        )


def test_three_hosts_connect_in_parallel_even_if_one_fails(
    sandbox: SshSandbox, sshd: Sshd, silent_port: int
) -> None:
    def work(host: Host) -> float:
        host.run("true")
        return time.monotonic()

    start = time.monotonic()
    with sandbox.fleet(sshd.port, silent_port, sshd.port, connect_timeout=3.0) as fleet:
        results = fleet.try_all(work)
    assert list(results.errors) == ["m2"]
    assert all(results[name] - start < 2 for name in ("m1", "m3"))


def test_connection_that_opens_after_close_is_not_used(
    sandbox: SshSandbox, monkeypatch: pytest.MonkeyPatch
) -> None:
    listener = socket.socket()
    listener.bind(("127.0.0.1", 0))
    listener.listen(0)
    fillers = [socket.socket() for _ in range(4)]
    for filler in fillers:
        filler.setblocking(False)
        filler.connect_ex(listener.getsockname())
    errors = []

    def work() -> None:
        try:
            fleet["m1"].run("true")
        except HostError as error:
            errors.append(str(error))

    fleet = sandbox.fleet(listener.getsockname()[1], connect_timeout=10.0)
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    deadline = time.monotonic() + 5
    while fleet._connector is None:
        assert time.monotonic() < deadline
        time.sleep(0.01)
    thread.join(0.2)
    fleet.close()
    assert thread.is_alive()
    listener.settimeout(10)
    # Drain the backlog so that the next attempt succeeds.
    accepted = [listener.accept()[0] for _ in range(2)]
    thread.join(10)
    assert errors == ["m1: the run has ended"]
    for sock in (listener, *fillers, *accepted):
        sock.close()


CTRL_C = """
import sys, time
from pathlib import Path
from etcdops.config.settings import Member, SshSection
from etcdops.config.settings import Member
from etcdops.errors import HostError
from etcdops.remote.ssh import Fleet

key, known, started, *ports = sys.argv[1:]
members = [
    Member(name=f"m{n}", address="192.0.2.1", ssh="127.0.0.1", port=int(port)) for n, port in enumerate(ports)
]
ssh = SshSection(user="root", key=key, known_hosts=known, connect_timeout=60.0)

def work(host):
    with open(started, "a") as file:
        file.write("x")
    host.run("echo x >> $1; sleep 60", started, timeout=10, stdin=(b"x" * 100_000 for _ in range(1000)))

fleet = Fleet(members, ssh, Path, ask=None)
try:
    fleet.try_all(work)
except KeyboardInterrupt:
    print(time.time())
    try:
        fleet["m0"].run("true")
    except HostError as error:
        print(error)
    sys.exit(130)
"""


def test_ctrl_c_stops_all_hosts_promptly(
    sandbox: SshSandbox,
    sshd: Sshd,
    silent_port: int,
    speak: Callable[[bytes, bool], int],
) -> None:
    """Interrupt hosts in different states.

    Two run a command that does not read stdin, one is connecting, and two are in the
    SSH handshake.
    """
    ports = [
        sshd.port,
        sshd.port,
        silent_port,
        speak(b"", False),
        speak(b"SSH-2.0-mute\r\n", False),
    ]
    started = sandbox.directory / "started"
    command = [
        sys.executable,
        "-c",
        CTRL_C,
        str(sandbox.key),
        str(sandbox.known_hosts),
        str(started),
        *map(str, ports),
    ]
    root = Path(__file__).parents[2]
    with subprocess.Popen(
        command, cwd=root, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            deadline = time.monotonic() + 20
            # Wait until five threads have started and two commands are sleeping.
            while not started.exists() or len(started.read_text()) < 5 + 2 * 2:
                assert process.poll() is None, process.stderr and process.stderr.read()
                assert time.monotonic() < deadline
                time.sleep(0.02)
            pressed = time.time()
            process.send_signal(signal.SIGINT)
            out, err = process.communicate(timeout=20)
        finally:
            process.kill()
    ended = time.time()
    assert process.returncode == 130, err
    assert err == ""
    caught, error = out.splitlines()
    assert error == "m0: the run has ended"
    print(
        f"caught after {float(caught) - pressed:.3f} s, at its end after"
        f" {ended - pressed:.3f} s"
    )
    assert float(caught) - pressed < 1
    assert ended - pressed < 2
