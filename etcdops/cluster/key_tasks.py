"""keys, get, put, del and etcdctl: etcdctl on one of the hosts, with the cluster's
endpoints and certificates."""

from __future__ import annotations

import base64
import json
import os
import re
import shlex
import stat
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from getpass import getpass
from typing import Any, BinaryIO

from etcdops import paths
from etcdops.cluster import health_gate
from etcdops.config.types import duration
from etcdops.errors import (
    HostsFailed,
    OpsError,
    Unreachable,
    UsageError,
    cause,
    extended,
)
from etcdops.etcd import messages
from etcdops.etcd.credentials import Credentials
from etcdops.etcd.etcdctl_output import reason
from etcdops.etcd.key_format import (
    KeyValue,
    as_argument,
    on_one_line,
    parse_key,
    range_end,
    request,
    that_begins_with,
    to_text,
)
from etcdops.output import count
from etcdops.runs.run import Run
from etcdops.ssh import Completed, Host, endless_input

INTERACTIVE = {"-i", "--interactive"}
# commands of etcdctl that read what their arguments do not have
READ_STDIN = {"put", "txn", "user", *INTERACTIVE}
# Errors of etcdctl or of our own SSH connection after which a write may have happened
# or not.
UNCERTAIN = f"{messages.UNCERTAIN}|connection was lost|took longer than|no answer"
KEEP_ALIVE = ["lease", "keep-alive"]
DAY = 86400.0  # seconds
CHUNK = 1 << 16  # bytes
PAGE = 50_000  # names of keys in one answer of etcd
# client.sh knows where an adopted host has its etcdctl. Since 3.6
# etcdctl can be told to send more than 2 MiB, if etcd accepts more: 512 KiB are for the
# rest of the message. Older ones warn that they do not know the variable, so only a
# transaction gets it: KeyClient does not show the warning.
SCRIPT = f"""{paths.parts("while-connected")}
if ! command -v etcdctl >/dev/null; then
    echo 'Error: nothing is deployed here; inv deploy' >&2
    exit 127
fi
variable ETCD_MAX_REQUEST_BYTES
case "$value $* " in
[1-9]*' txn '*) export ETCDCTL_MAX_REQUEST_BYTES=$((value + 524288)) ;;
esac
"""
ONCE = f'{SCRIPT}exec etcdctl $SECURE "$@"'
LASTING = f'{SCRIPT}while_connected etcdctl $SECURE "$@"'
# Succeeds if the host's member can commit. One that is cut off from the others would
# never finish a write, and etcdctl would wait for one that does not run.
CAN_COMMIT = """
[ "$pid" != 0 ] && client --command-timeout=2s endpoint health >/dev/null 2>&1
"""
PATIENCE = 0.5  # seconds
# seconds; without a quorum, `etcdctl txn` would try to write for ever
WRITE_TIMEOUT = 30.0
FIRST_PAGE = 100  # keys with their values in the first answer of etcd
MAX_PAGE = 10_000  # and in a later one
PAGE_SIZE = 8 << 20  # bytes that the values in one answer should have
LARGER = (
    "for larger values, raise max-request-bytes under cluster.settings; above 2 MiB"
    " this needs etcd 3.6"
)
# What etcd or etcdctl says, and what to do about it.
HINTS = {
    messages.QUOTA_IS_FULL: "inv space makes room",
    messages.IS_COMPACTED: (
        "inv restore-keys KEY --revision=N --to=/old/ takes it from a backup"
    ),
    messages.REQUEST_IS_TOO_LARGE: LARGER,
    messages.MESSAGE_IS_TOO_LARGE: LARGER,
}


def keys(
    run: Run, prefix: str, limit: int, after: str = "", *, in_hex: bool = False
) -> None:
    """List the keys that begin with ``prefix``, from the first one that follows
    ``after``."""
    if limit < 0:
        raise UsageError("--limit must be a number of keys, or 0 for all")
    first, end = _key_range(parse_key(prefix, in_hex), parse_key(after, in_hex))
    listed: list[str] = []
    shown = total = 0
    for names, rest in _pages(KeyClient(run), first, end, limit):
        shown += len(names)
        total = shown + rest
        if run.json:
            listed += [to_text(name, in_hex) for name in names]
        else:
            for name in names:
                run.ui.data(on_one_line(name, in_hex))
    if run.json:
        run.ui.json({"keys": listed, "count": total})
    elif total > shown:
        go_on = _go_on_after(names[-1], prefix, in_hex=in_hex)
        run.ui.warn(
            f"{total - shown} more; --limit=0 shows all, {go_on} shows the next ones"
        )


def count_keys(run: Run, prefix: str, *, in_hex: bool = False) -> None:
    """Print how many keys begin with ``prefix``."""
    first, end = _key_range(parse_key(prefix, in_hex))
    number = KeyClient(run).send("get --count-only", first, end).get("count", 0)
    run.emit({"count": number}, str(number))


def _go_on_after(key: bytes, prefix: str, *, in_hex: bool) -> str:
    """The flags for the next keys: in hexadecimal if ``key`` cannot be typed."""
    text = to_text(key, in_hex)
    if text.isprintable() and parse_key(text, in_hex) == key:
        return shlex.quote(f"--after={text}")
    same = f" --prefix={os.fsencode(prefix).hex()}" if prefix else ""
    return f"--hex{same} --after={key.hex()}"


def _pages(
    client: KeyClient, first: bytes, end: bytes, limit: int
) -> Iterator[tuple[list[bytes], int]]:
    """Up to ``limit`` keys (0: all) in pages, which need little memory, and how many
    keys follow after each page."""
    left = limit or sys.maxsize
    while True:
        answer = client.send(f"get --keys-only --limit={min(left, PAGE)}", first, end)
        names = [base64.b64decode(entry["key"]) for entry in answer.get("kvs", ())]
        rest = answer.get("count", 0) - len(names)
        yield names, rest
        left -= len(names)
        if not (names and rest and left):
            return
        first = names[-1] + b"\0"


def get(run: Run, key: str, revision: int = 0, *, in_hex: bool = False) -> None:
    """Print the value of one key, as it was at ``revision``; 0: as it is now.

    Byte for byte, but on a terminal control characters as text.
    """
    name = _parse_name(key, in_hex)
    entries = KeyClient(run).send(f"get --rev={revision}", name).get("kvs", ())
    if not entries:
        raise OpsError(f"there is no key {on_one_line(name, in_hex)}", hint="inv keys")
    (entry,) = entries
    raw = base64.b64decode(entry.get("value", ""))
    fields = ("create_revision", "mod_revision", "version")
    revisions = {field: entry[field] for field in fields}
    show_value(run, key, raw, revisions, in_hex=in_hex)


def show_value(
    run: Run, key: str, value: bytes, revisions: Mapping[str, int], *, in_hex: bool
) -> None:
    """Print a value byte for byte, or its document with its ``revisions``."""
    if run.json:
        run.ui.json({"key": key, "value": to_text(value, in_hex), **revisions})
    elif sys.stdout.isatty():
        run.ui.data(os.fsdecode(value).removesuffix("\n"))
    else:
        sys.stdout.buffer.write(value)
        sys.stdout.flush()


def get_all(run: Run, prefix: str, revision: int = 0, *, in_hex: bool = False) -> None:
    """Print the keys that begin with ``prefix``, with their values."""
    first, end = _key_range(parse_key(prefix, in_hex))
    show_all(run, KeyClient(run).read(first, end, revision), in_hex=in_hex)


def show_all(run: Run, entries: Iterable[KeyValue], *, in_hex: bool) -> None:
    """Print keys with their values.

    The document also says which keys had a lease: restore-keys must not write these.
    """
    document = [
        {
            "key": to_text(entry.key, in_hex),
            "value": to_text(entry.value, in_hex),
            **({"lease": True} if entry.lease else {}),
        }
        for entry in entries
    ]

    def show() -> None:
        for pair in document:
            run.ui.data(f"{pair['key']} = {pair['value']}")

    run.emit(document, show)


def _parse_name(key: str, in_hex: bool) -> bytes:
    """The name of one key: etcd has none without a name."""
    if not key:
        raise UsageError("the key is empty", hint="inv keys lists the keys")
    return parse_key(key, in_hex)


def put(
    run: Run,
    key: str,
    value: str | None,
    ttl: str | None = None,
    *,
    in_hex: bool = False,
) -> None:
    """Set a key; ``-`` reads the value from standard input, None only if that is a
    file. ``ttl``: etcd deletes the key after this time, such as 1h."""
    if value is None:
        if not _is_whole_file(sys.stdin.buffer):
            raise UsageError(
                "missing: 'value'", hint=f"inv put {shlex.quote(key)} - < FILE"
            )
        value = "-"
    content = sys.stdin.buffer.read() if value == "-" else os.fsencode(value)
    name = _parse_name(key, in_hex)
    # an empty time is that of a script whose variable is not set
    command = "put" if ttl is None else f"put --lease={_new_lease(run, ttl)}"
    revision = _write(run, command, name, content)["header"]["revision"]
    text = f"{on_one_line(name, in_hex)} set at revision {revision}"
    run.emit({"key": key, "revision": revision}, lambda: run.ui.data(text))
    # In a text of one line, such as a password, the line break is rarely meant.
    if value == "-" and re.fullmatch(rb"[^\n]+\n", content):
        run.ui.warn(
            'the value ends with a line break; without it: printf %s "$(cat FILE)" |'
            " inv put KEY -"
        )


def _is_whole_file(stream: BinaryIO) -> bool:
    """Whether this is a file from which nothing was read yet: `put KEY < FILE`, but not
    the list of keys in a loop of the shell."""
    with suppress(OSError, ValueError):  # it may be closed
        is_file = stat.S_ISREG(os.fstat(stream.fileno()).st_mode)
        return is_file and os.lseek(stream.fileno(), 0, os.SEEK_CUR) == 0
    return False


def _new_lease(run: Run, ttl: str) -> str:
    time = duration(f"{ttl}s" if ttl.isdecimal() else ttl)
    if not time:
        raise UsageError(f"--ttl is a time such as 90s, 15m or 1h, not {ttl!r}")
    words = ["lease", "grant", f"{time.total_seconds():.0f}", "--write-out=json"]
    done = run_etcdctl(run, choose_host(run, CAN_COMMIT), words)
    if done.rc:
        raise OpsError(reason(done.stderr, done.rc), hint="inv status")
    return f"{json.loads(done.stdout)['ID']:x}"


def delete(run: Run, key: str, *, prefix: bool = False, in_hex: bool = False) -> None:
    """Delete one key; with ``prefix`` all that begin with it, after a question."""
    if prefix and not key:
        raise UsageError(
            "the prefix is empty, and every key begins so",
            hint="inv etcdctl del --prefix ''",
        )
    name = _parse_name(key, in_hex)
    flag = " --prefix" if prefix else ""
    if prefix or run.dry_run:
        answer = KeyClient(run).send(f"get --keys-only --limit=1{flag}", name)
        matches = answer.get("count", 0)
        what = count(matches, "key")
        if prefix:
            what += f" with the prefix {on_one_line(name, in_hex)}"
        if run.dry_run:
            run.emit({"key": key, "deleted": 0}, lambda: run.ui.data(f"delete {what}"))
            return
        if matches:
            run.confirm(f"This deletes {what}")
    deleted = _write(run, f"del{flag}", name).get("deleted", 0)
    run.emit({"key": key, "deleted": deleted}, f"{deleted} deleted")
    if not deleted and prefix:
        run.ui.warn(f"there is no key{that_begins_with(name, in_hex)}")
    elif not deleted:
        shown = on_one_line(name, in_hex)
        run.ui.warn(
            f"there is no key {shown}; inv keys --prefix={as_argument(name)} lists"
            " those that begin with it"
        )


def etcdctl(run: Run) -> int:
    """Run any etcdctl command; its output is passed on as it comes, and its exit code
    is returned."""
    if not run.words:
        raise UsageError("no command for etcdctl", hint="inv etcdctl member list")
    return _pass_on(run, list(run.words))


def watch(run: Run, prefix: str) -> int:
    """Print each change of the keys that begin with ``prefix``, until Ctrl-C."""
    with suppress(KeyboardInterrupt):
        return _pass_on(run, ["watch", "--prefix", prefix])
    return 0


def _pass_on(run: Run, words: list[str]) -> int:
    relay = (_writer(sys.stdout.buffer), _writer(sys.stderr.buffer))
    stdin: bytes | Iterator[bytes] = b""
    script = ONCE
    is_lasting = words[0] in ("watch", "lock", "elect") or words[:2] == KEEP_ALIVE
    if is_lasting and INTERACTIVE.isdisjoint(words):
        stdin = endless_input()
        script = LASTING
    elif READ_STDIN.isdisjoint(words):
        pass
    elif not sys.stdin.isatty():
        stdin = _chunks(sys.stdin.buffer)
    elif words[:2] == ["user", "passwd"]:
        # etcdctl has no terminal there, and this one would show what is typed
        stdin = _new_password(words[2:3])
        words.append("--interactive=false")
    name = choose_host(run)
    return run_etcdctl(
        run, name, words, stdin, script=script, relay=relay, timeout=DAY
    ).rc


def _new_password(user: Sequence[str]) -> bytes:
    """A line with the password that the user has typed twice."""
    password = getpass(f"New password of {' '.join(user)}: ")
    if not password or password != getpass("Again: "):
        raise UsageError("the passwords differ, or are empty", hint="nothing changed")
    return f"{password}\n".encode()


def _chunks(stream: BinaryIO) -> Iterator[bytes]:
    """Read without waiting for the end: the writer may wait for an answer first."""
    while chunk := os.read(stream.fileno(), CHUNK):
        yield chunk


def _writer(stream: BinaryIO) -> Callable[[bytes], None]:
    def write(chunk: bytes) -> None:
        stream.write(chunk)
        stream.flush()

    return write


def _write(run: Run, command: str, key: bytes, *value: bytes) -> dict[str, Any]:
    """Send a change; the error says so if it may have happened in spite of it."""
    try:
        return KeyClient(run).send(command, key, *value)
    except OpsError as error:
        failed = cause(error)
        if isinstance(failed, Unreachable) or not re.search(UNCERTAIN, failed.message):
            raise
        verb, *flags = command.split()
        look = "keys --prefix=" if "--prefix" in flags else "get "
        raise extended(
            error,
            f"the {verb} may or may not have happened",
            hint=f"inv {look}{as_argument(key)} shows it",
        ) from None


def _key_range(prefix: bytes, after: bytes = b"") -> tuple[bytes, bytes]:
    """The first key to list, and the first one beyond ``prefix``."""
    # No key is empty, and a zero byte behind a key makes the next possible one.
    return max(prefix, after + b"\0"), range_end(prefix)


class KeyClient:
    """Reads and writes keys through the first host whose member can commit."""

    def __init__(self, run: Run) -> None:
        self._run = run

    @cached_property
    def _host(self) -> str:
        return choose_host(self._run, CAN_COMMIT)

    def cluster_id(self) -> str:
        """The hexadecimal id of the cluster, '' if etcd does not tell it."""
        done = run_etcdctl(
            self._run, self._host, ["get", "etcdops", "--keys-only", "--write-out=json"]
        )
        with suppress(ValueError, LookupError, TypeError):
            return f"{int(json.loads(done.stdout)['header']['cluster_id']):x}"
        return ""

    def revision(self) -> int:
        """The newest revision of the cluster."""
        return int(self.send("get --keys-only", b"etcdops")["header"]["revision"])

    def send(self, command: str, *operands: bytes) -> dict[str, Any]:
        """etcd's answer to one get, put or del."""
        (answer,) = self.send_all([request(command, *operands)])
        return answer

    def send_all(
        self, requests: Sequence[str], conditions: Sequence[str] = ()
    ) -> list[dict[str, Any]]:
        """etcd's answers to ``requests``, which happen all or not at all; no answers if
        a condition does not hold.

        They are sent as a transaction, which etcdctl reads from standard input: so keys
        and values may have any bytes, and `ps` does not show them.
        """
        lines = [*conditions, "", *requests, "", "", ""]
        text = "\n".join(lines).encode()
        timeout = None  # the answer to a read may take long to arrive
        if not all(request.startswith("get ") for request in requests):
            timeout = min(WRITE_TIMEOUT, self._run.config.ssh.command_timeout)
        try:
            done = run_etcdctl(
                self._run,
                self._host,
                ["txn", "--write-out=json"],
                text,
                timeout=timeout,
            )
        except HostsFailed as error:
            failed = cause(error)
            # without etcdctl's log
            failed.message = failed.message.partition(': {"')[0]
            raise
        with suppress(ValueError, LookupError, TypeError, AttributeError):
            said = json.loads(done.stdout)
            answers = [
                answer
                for response in said.get("responses", ())
                for answer in response["Response"].values()
            ]
            refused = conditions and not said.get("succeeded")
            expected = 0 if refused else len(requests)
            if done.rc == 0 and len(answers) == expected:
                return answers
        message = reason(done.stderr, done.rc)
        known = (hint for text, hint in HINTS.items() if text in message)
        hint = "" if done.rc == 127 else next(known, "inv status")
        raise self._run.credentials.denial(message) or OpsError(message, hint=hint)

    def read(self, first: bytes, end: bytes, revision: int = 0) -> Iterator[KeyValue]:
        """The keys from ``first`` to before ``end``, in order, as they were at
        ``revision``; 0: as they are now.

        They come in pages, which are larger if the values are small, so that little
        memory is needed.
        """
        limit = FIRST_PAGE
        while True:
            answer = self.send(f"get --limit={limit} --rev={revision}", first, end)
            page = [_key_value(entry) for entry in answer.get("kvs", ())]
            yield from page
            if not answer.get("more"):
                return
            first = page[-1].key + b"\0"
            size = sum(len(entry.value) for entry in page) or 1
            limit = max(1, min(MAX_PAGE, limit * PAGE_SIZE // size))


def _key_value(entry: Mapping[str, Any]) -> KeyValue:
    """As etcdctl prints it, which leaves out zero values."""
    return KeyValue(
        base64.b64decode(entry["key"]),
        base64.b64decode(entry.get("value", "")),
        int(entry["mod_revision"]),
        int(entry.get("lease", 0)),
    )


def choose_host(run: Run, probe: str = ":") -> str:
    """A host on which the script ``probe`` succeeds. If there is none, the first that
    can be reached, unless that is because no member can commit.

    Each host is asked a moment after the one before it, if none has succeeded by then:
    the first one may be off.
    """
    names = sorted(run.names, key=lambda name: not run.fleet[name].is_connected)
    succeeded = threading.Event()

    def ask(host: Host) -> Completed | None:
        if succeeded.wait(names.index(host.name) * PATIENCE):
            return None
        done = host.run_with_credentials(probe, check=False)
        if done.rc == 0:
            succeeded.set()
        return done

    answers = run.fleet.try_all(
        ask, names, enough=lambda done: isinstance(done, Completed) and done.rc == 0
    )
    reached = {name: done.rc for name, done in answers.items() if done}
    if not reached:
        answers.raise_errors()
    if all(reached.values()):
        health_gate.require_quorum(run)
    return min(reached, key=lambda name: reached[name] != 0)


def run_etcdctl(
    run: Run,
    name: str,
    words: list[str],
    stdin: bytes | Iterable[bytes] = b"",
    script: str = ONCE,
    **how: Any,
) -> Completed:
    """Run etcdctl on host ``name``, with the endpoints of the whole cluster.

    If it fails there, no other host is tried, because it may have changed something
    already.
    """
    flags = {word.partition("=")[0] for word in words}
    if "--endpoints" not in flags:
        words = [f"--endpoints={','.join(run.config.client_urls)}", *words]
    user = Credentials() if "--user" in flags else run.credentials

    def work(host: Host) -> Completed:
        return host.run_with_credentials(
            script, *words, user=user, stdin=stdin, check=False, **how
        )

    return run.fleet.on(name, work)
