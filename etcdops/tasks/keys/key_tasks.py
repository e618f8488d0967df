"""keys, get, put and del."""

from __future__ import annotations

import base64
import json
import os
import re
import shlex
import stat
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, BinaryIO

from etcdops.config.types import duration
from etcdops.errors import (
    OpsError,
    Unreachable,
    UsageError,
    cause,
    extend_error,
)
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.etcdctl_output import reason
from etcdops.formats.etcd.key_format import (
    KeyValue,
    as_argument,
    parse_key,
    prefix_clause,
    range_end,
    to_single_line,
    to_text,
)
from etcdops.formats.kubernetes.encodings import BINARY
from etcdops.formats.kubernetes.objects import describe, read_object
from etcdops.output import count, format_size, one_line, spinner
from etcdops.remote.cluster.cluster_etcdctl import CAN_COMMIT, choose_host, run_etcdctl
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.client_impact import KeyEdit
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys import yaml_hint

# Errors of etcdctl or of our own SSH connection after which a write may have happened
# or not.
UNCERTAIN = f"{messages.UNCERTAIN}|connection was lost|took longer than|no answer"
PAGE_SIZE = 50_000  # names of keys in one answer of etcd


def keys(
    run: Run, prefix: str, limit: int, after: str = "", *, in_hex: bool = False
) -> None:
    """List the keys that begin with ``prefix``, from the first one that follows
    ``after``."""
    validate_limit(limit)
    first, end = _key_range(parse_key(prefix, in_hex), parse_key(after, in_hex))
    listed: list[str] = []
    shown = total = 0
    for names, remaining in _pages(KeyClient(run), first, end, limit):
        shown += len(names)
        total = shown + remaining
        if run.json:
            listed += [to_text(name, in_hex) for name in names]
        else:
            for name in names:
                run.ui.data(to_single_line(name, in_hex))
    if run.json:
        run.ui.json({"keys": listed, "count": total})
    elif total > shown:
        warn_truncated(run, total - shown, names[-1], prefix, in_hex=in_hex)


def validate_limit(limit: int) -> None:
    if limit < 0:
        raise UsageError("--limit must be a number of keys, or 0 for all")


def warn_truncated(
    run: Run, more: int, last: bytes, prefix: str, *, in_hex: bool
) -> None:
    """Say that ``more`` keys follow after the ``last`` one that was listed."""
    next_flags = _next_page_flags(last, prefix, in_hex=in_hex)
    run.ui.warn(f"{more} more; --limit=0 shows all, {next_flags} shows the next ones")


def count_keys(run: Run, prefix: str, *, in_hex: bool = False) -> None:
    """Print how many keys begin with ``prefix``."""
    first, end = _key_range(parse_key(prefix, in_hex))
    number = KeyClient(run).send("get --count-only", first, end).get("count", 0)
    run.emit({"count": number}, str(number))


def _next_page_flags(key: bytes, prefix: str, *, in_hex: bool) -> str:
    """The flags for the next keys: in hexadecimal if ``key`` cannot be typed."""
    text = to_text(key, in_hex)
    if text.isprintable() and parse_key(text, in_hex) == key:
        return shlex.quote(f"--after={text}")
    prefix_flag = f" --prefix={os.fsencode(prefix).hex()}" if prefix else ""
    return f"--hex{prefix_flag} --after={key.hex()}"


def _pages(
    client: KeyClient, first: bytes, end: bytes, limit: int
) -> Iterator[tuple[list[bytes], int]]:
    """Up to ``limit`` keys (0: all) in pages, which need little memory, and how many
    keys follow after each page."""
    left = limit or sys.maxsize
    while True:
        response = client.send(
            f"get --keys-only --limit={min(left, PAGE_SIZE)}", first, end
        )
        names = [base64.b64decode(entry["key"]) for entry in response.get("kvs", ())]
        remaining = response.get("count", 0) - len(names)
        yield names, remaining
        left -= len(names)
        if not (names and remaining and left):
            return
        first = names[-1] + b"\0"


def get(run: Run, key: str, revision: int = 0, *, in_hex: bool = False) -> None:
    """Print the value of one key, as it was at ``revision``; 0: as it is now.

    Byte for byte, but on a terminal control characters as text.
    """
    name = parse_name(key, in_hex)
    validate_revision(revision)
    entries = KeyClient(run).send(f"get --rev={revision}", name).get("kvs", ())
    if not entries:
        hint = yaml_hint.for_missing_key(key, "") or "`inv keys`"
        raise OpsError(f"there is no key {to_single_line(name, in_hex)}", hint=hint)
    (entry,) = entries
    raw = base64.b64decode(entry.get("value", ""))
    fields = ("create_revision", "mod_revision", "version")
    revisions = {field: entry[field] for field in fields}
    show_value(run, key, raw, revisions, in_hex=in_hex)


def show_value(
    run: Run,
    key: str,
    value: bytes,
    revisions: Mapping[str, int],
    *,
    in_hex: bool,
    source: str = "",
) -> None:
    """Print a value byte for byte, or its document with its ``revisions``. Of an object
    of Kubernetes, it also says what it is, and how to get its YAML.

    ``source``: the flags for the snapshot that it is from.
    """
    if run.json:
        run.ui.json({"key": key, "value": to_text(value, in_hex), **revisions})
        return
    entry = KeyValue(parse_key(key, in_hex), value, changed=0)
    k8s_object = read_object(entry.key, value)
    as_object = k8s_object and value.startswith(BINARY) and sys.stdout.isatty()
    if k8s_object and as_object:
        run.ui.data(describe(k8s_object))
        run.ui.line(f"its {format_size(len(value))} are no text; a pipe gets them")
    elif k8s_object and not k8s_object.may_be_foreign:
        run.ui.line(one_line(describe(k8s_object)))
    if hint := yaml_hint.for_value(entry, source):
        run.ui.line(hint)
    if not sys.stdout.isatty():
        write_bytes(value)
    elif not as_object:
        run.ui.data(os.fsdecode(value).removesuffix("\n"), keep_line_breaks=True)


def write_bytes(data: bytes) -> None:
    with spinner.paused():
        sys.stdout.buffer.write(data)
        sys.stdout.flush()


def get_all(run: Run, prefix: str, revision: int = 0, *, in_hex: bool = False) -> None:
    """Print the keys that begin with ``prefix``, with their values."""
    first, end = _key_range(parse_key(prefix, in_hex))
    validate_revision(revision)
    show_all(run, KeyClient(run).read(first, end, revision), in_hex=in_hex)


def show_all(
    run: Run, entries: Iterable[KeyValue], *, in_hex: bool, source: str = ""
) -> None:
    """Print keys with their values. ``source`` is as for ``show_value``."""
    as_object = sys.stdout.isatty() and not (run.json or in_hex)
    document = []
    hint = ""  # for the first object of Kubernetes
    for entry in entries:
        document.append(
            _fields(_with_object_summary(entry) if as_object else entry, in_hex)
        )
        hint = hint or yaml_hint.for_value(entry, source)
    if run.json and (ambiguous := sum(map(may_be_binary, document))):
        run.ui.warn(
            f"{count(ambiguous, 'key')} with bytes that are no text: restore-keys cannot"
            " read this; add --hex"
        )

    def show() -> None:
        for pair in document:
            run.ui.data(f"{pair['key']} = {pair['value']}", keep_line_breaks=True)
        if hint:
            run.ui.line(hint)

    run.emit(document, show)


def _with_object_summary(entry: KeyValue) -> KeyValue:
    """With what it is in the place of a binary object of Kubernetes."""
    k8s_object = entry.value.startswith(BINARY) and read_object(entry.key, entry.value)
    return entry._replace(value=describe(k8s_object).encode()) if k8s_object else entry


def _fields(entry: KeyValue, in_hex: bool) -> dict[str, Any]:
    r"""A key in the document, with what restore-keys must know: it must not write one
    that had a lease, and the \x86 in C:\x86 is text."""
    key = to_text(entry.key, in_hex)
    value = to_text(entry.value, in_hex)
    fields: dict[str, Any] = {"key": key, "value": value}
    if entry.lease:
        fields["lease"] = True
    is_text = (key.encode(), value.encode()) == (entry.key, entry.value)
    if is_text and may_be_binary(fields):
        fields["text"] = True
    return fields


def may_be_binary(fields: Mapping[str, Any]) -> bool:
    r"""Whether a key in the document may have bytes that were written as \x80 to
    \xff."""
    escape = re.search(r"\\x[89a-f][0-9a-f]", fields["key"] + " " + fields["value"])
    return bool(escape) and not fields.get("text")


def validate_revision(revision: int) -> None:
    """etcd would answer with the present value, as if nothing had changed."""
    if revision < 0:
        raise UsageError(
            f"--revision is the number of a revision, such as 4711, not {revision}"
        )


def parse_name(key: str, in_hex: bool) -> bytes:
    """The name of one key: etcd has none without a name."""
    if not key:
        raise UsageError("the key is empty", hint="to list the keys: `inv keys`")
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
        if not _is_unread_file(sys.stdin.buffer):
            raise UsageError(
                "missing: 'value'", hint=f"`inv put {shlex.quote(key)} - < FILE`"
            )
        value = "-"
    with spinner.paused():  # the value may be typed
        content = sys.stdin.buffer.read() if value == "-" else os.fsencode(value)
    name = parse_name(key, in_hex)
    # an empty time is that of a script whose variable is not set
    seconds = None if ttl is None else _parse_ttl(ttl)
    run.announce(KeyEdit(name))
    command = "put" if seconds is None else f"put --lease={_grant_lease(run, seconds)}"
    revision = _write(run, command, name, content)["header"]["revision"]
    text = f"{to_single_line(name, in_hex)} set at revision {revision}"
    run.emit({"key": key, "revision": revision}, lambda: run.ui.data(text))
    # In a text of one line, such as a password, the line break is rarely meant.
    if value == "-" and re.fullmatch(rb"[^\n]+\n", content):
        run.ui.warn(
            "the value ends with a line break; without it:"
            ' `printf %s "$(cat FILE)" | inv put KEY -`'
        )


def _is_unread_file(stream: BinaryIO) -> bool:
    """Whether this is a file from which nothing was read yet: `put KEY < FILE`, but not
    the list of keys in a loop of the shell."""
    with suppress(OSError, ValueError):  # it may be closed
        is_file = stat.S_ISREG(os.fstat(stream.fileno()).st_mode)
        return is_file and os.lseek(stream.fileno(), 0, os.SEEK_CUR) == 0
    return False


def _parse_ttl(ttl: str) -> float:
    time = duration(f"{ttl}s" if ttl.isdecimal() else ttl)
    if not time:
        raise UsageError(f"--ttl is a time such as 90s, 15m or 1h, not {ttl!r}")
    return time.total_seconds()


def _grant_lease(run: Run, seconds: float) -> str:
    argv = ["lease", "grant", f"{seconds:.0f}", "--write-out=json"]
    result = run_etcdctl(run, choose_host(run, CAN_COMMIT), argv)
    if result.rc:
        raise OpsError(reason(result.stderr, result.rc), hint="`inv status`")
    return f"{json.loads(result.stdout)['ID']:x}"


def delete(run: Run, key: str, *, prefix: bool = False, in_hex: bool = False) -> None:
    """Delete one key; with ``prefix`` all that begin with it, after a question."""
    if prefix and not key:
        raise UsageError(
            "the prefix is empty, and every key begins so",
            hint=(
                "check for an unset variable; only to delete every key in the cluster,"
                " without confirmation: `inv etcdctl del --prefix ''`"
            ),
        )
    name = parse_name(key, in_hex)
    run.announce(KeyEdit(name, is_prefix=prefix))
    flag = " --prefix" if prefix else ""
    if prefix or run.dry_run:
        response = KeyClient(run).send(f"get --keys-only --limit=1{flag}", name)
        matches = response.get("count", 0)
        what = count(matches, "key")
        if prefix:
            what += f" with the prefix {to_single_line(name, in_hex)}"
        if run.dry_run:
            line = f"delete {what}"
            run.emit(
                {"key": key, "deleted": 0, "plan": [line]}, lambda: run.ui.data(line)
            )
            return
        if matches:
            run.confirm(f"This deletes {what}")
    deleted = _write(run, f"del{flag}", name).get("deleted", 0)
    run.emit({"key": key, "deleted": deleted}, f"{deleted} deleted")
    if not deleted and prefix:
        run.ui.warn(f"there is no key{prefix_clause(name, in_hex)}")
    elif not deleted:
        shown = to_single_line(name, in_hex)
        run.ui.warn(
            f"there is no key {shown}; to list the keys that begin with it:"
            f" `inv keys --prefix={as_argument(name)}`"
        )


def _write(run: Run, command: str, key: bytes, *value: bytes) -> dict[str, Any]:
    """Send a change; the error says so if it may have happened in spite of it."""
    try:
        return KeyClient(run).send(command, key, *value)
    except OpsError as error:
        root_cause = cause(error)
        if isinstance(root_cause, Unreachable) or not re.search(
            UNCERTAIN, root_cause.message
        ):
            raise
        verb, *flags = command.split()
        check_command = "keys --prefix=" if "--prefix" in flags else "get "
        raise extend_error(
            error,
            f"the {verb} may or may not have happened",
            hint=f"to see it: `inv {check_command}{as_argument(key)}`",
        ) from None


def _key_range(prefix: bytes, after: bytes = b"") -> tuple[bytes, bytes]:
    """The first key to list, and the first one beyond ``prefix``."""
    # No key is empty, and a zero byte behind a key makes the next possible one.
    return max(prefix, after + b"\0"), range_end(prefix)
