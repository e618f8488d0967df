"""The ``etcdctl`` and ``watch`` tasks: run etcdctl on a host and relay its output."""

import codecs
import os
import re
import shlex
import sys
from collections.abc import Callable, Iterator, Sequence
from getpass import getpass
from itertools import pairwise
from typing import BinaryIO

from etcdops.errors import (
    UsageError,
)
from etcdops.host_scripts import HostScript
from etcdops.output import printable, spinner
from etcdops.remote.cluster.cluster_etcdctl import (
    LONG_RUNNING,
    ONCE,
    choose_host,
    run_etcdctl,
)
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import keepalive_input
from etcdops.remote.ssh.echo import HiddenArgument

INTERACTIVE = {"-i", "--interactive"}
# etcdctl commands and flags that may read from stdin.
STDIN_COMMANDS = {"put", "txn", "user", *INTERACTIVE}
KEEP_ALIVE = ["lease", "keep-alive"]
DAY = 86400.0  # seconds
CHUNK_SIZE = 1 << 16  # bytes
PASSWORD_FLAGS = {
    "--auth-jwt-token",
    "--dest-password",
    "--dest-user",
    "--new-user-password",
    "--password",
    "--user",
}
# These are followed by a value, or by a command that etcdctl runs.
DATA_COMMANDS = {"put", "elect", "lock", "--"}
# The commands that change nothing, after any flags such as --name=value or -w json.
READ_ONLY_COMMAND = re.compile(
    r"(-\S+=\S* |(-w|--write-out) \w+ |--debug )*"
    r"(get|watch|version|help|endpoint|snapshot (save|status)"
    r"|(alarm|auth|lease|member|role|user) (get|list|status|timetolive))( |$)"
)


def etcdctl(run: Run) -> int:
    """Run an etcdctl command, stream its output, and return its exit code."""
    if not run.words:
        raise UsageError("no command for etcdctl", hint="`inv etcdctl member list`")
    if READ_ONLY_COMMAND.match(shlex.join(run.words)):
        run = run.derive(on_other_cluster="warn")
    return _forward(run, mark_secrets(run.words))


def mark_secrets(argv: Sequence[str]) -> list[str]:
    """Wrap the passwords and values among etcdctl's arguments in ``HiddenArgument``."""
    marked: list[str] = []
    for previous, arg in pairwise(["", *argv]):
        flag, has_value, _ = arg.partition("=")
        is_password = previous in PASSWORD_FLAGS or (
            has_value and flag in PASSWORD_FLAGS
        )
        is_login = "user" in marked and ":" in arg  # user add NAME:PASSWORD
        # Flags can appear anywhere, so the key cannot be distinguished from the value.
        is_data = not DATA_COMMANDS.isdisjoint(marked)
        marked.append(
            HiddenArgument(arg) if is_password or is_login or is_data else arg
        )
    return marked


def watch(run: Run, prefix: str) -> int:
    """Print each change to the keys under ``prefix``, until Ctrl-C."""
    argv = ["watch", "--prefix", prefix]
    script = LONG_RUNNING
    # etcdctl would parse such a prefix as a flag, or after -- as a command to run.
    if prefix.startswith("-"):
        script = LONG_RUNNING.after(
            f"export ETCDCTL_WATCH_KEY={shlex.quote(argv.pop())}"
        )
    show = _writer(sys.stdout.buffer)
    if sys.stdout.isatty():
        show = _escaping_writer(show)
    with run.interrupts.until_interrupted():
        return _relay(run, argv, keepalive_input(), script, show)
    return 0


def _forward(run: Run, argv: list[str]) -> int:
    stdin: bytes | Iterator[bytes] = b""
    script = ONCE
    is_long_running = argv[0] in ("watch", "lock", "elect") or argv[:2] == KEEP_ALIVE
    if is_long_running and INTERACTIVE.isdisjoint(argv):
        stdin = keepalive_input()
        script = LONG_RUNNING
    elif STDIN_COMMANDS.isdisjoint(argv):
        pass
    elif not sys.stdin.isatty():
        stdin = _read_chunks(sys.stdin.buffer)
    elif argv[:2] == ["user", "passwd"]:
        # The remote etcdctl has no terminal and cannot turn off echo, so prompt here.
        stdin = _prompt_new_password(argv[2:3])
        argv.append("--interactive=false")
    return _relay(run, argv, stdin, script, _writer(sys.stdout.buffer))


def _relay(
    run: Run,
    argv: list[str],
    stdin: bytes | Iterator[bytes],
    script: HostScript,
    show: Callable[[bytes], None],
) -> int:
    relay = (show, _writer(sys.stderr.buffer))
    name = choose_host(run)
    with spinner.paused():
        return run_etcdctl(
            run, name, argv, stdin, script=script, relay=relay, timeout=DAY
        ).rc


@spinner.paused()
def _prompt_new_password(user: Sequence[str]) -> bytes:
    """Prompt twice for a new password, and return it as a line for stdin."""
    password = getpass(f"New password for {' '.join(user)}: ")
    if not password or password != getpass("Again: "):
        raise UsageError(
            "the passwords are empty or do not match", hint="nothing was changed"
        )
    return f"{password}\n".encode()


def _read_chunks(stream: BinaryIO) -> Iterator[bytes]:
    """Yield input as it arrives, because the writer may be waiting for a response."""
    while chunk := os.read(stream.fileno(), CHUNK_SIZE):
        yield chunk


def _writer(stream: BinaryIO) -> Callable[[bytes], None]:
    def write(chunk: bytes) -> None:
        stream.write(chunk)
        stream.flush()

    return write


def _escaping_writer(write: Callable[[bytes], None]) -> Callable[[bytes], None]:
    """Wrap ``write`` to escape control characters, which a terminal would interpret."""
    # A chunk may end in the middle of a character.
    decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")

    def write_escaped(chunk: bytes) -> None:
        lines = decoder.decode(chunk).split("\n")
        write("\n".join(map(printable, lines)).encode())

    return write_escaped
