"""The ``keys``, ``get``, ``put`` and ``del`` tasks, for a running cluster."""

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
    CommandTimeout,
    ConnectionLost,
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
    range_end,
    to_single_line,
    to_text,
    with_prefix,
)
from etcdops.formats.kubernetes.encodings import BINARY
from etcdops.formats.kubernetes.objects import describe, read_object
from etcdops.output import MIB, count, format_size, one_line, spinner
from etcdops.remote.cluster.cluster_etcdctl import CAN_COMMIT, choose_host, run_etcdctl
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.client_impact import KeyEdit
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandKilled
from etcdops.tasks.keys import yaml_hint

# etcd accepts 1.5 MiB by default, and warns if it is configured for more than 10 MiB.
MAX_VALUE_SIZE = 32 * MIB
# The SSH errors that leave the outcome of a write unknown.
UNCERTAIN = (CommandKilled, CommandTimeout, ConnectionLost)
PAGE_SIZE = 50_000  # keys per request


def keys(
    run: Run, prefix: str, limit: int, after: str = "", *, in_hex: bool = False
) -> None:
    """List up to ``limit`` keys under ``prefix`` that sort after ``after``."""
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
    """Warn that ``more`` keys follow ``last``, and explain how to list them."""
    next_flags = _next_page_flags(last, prefix, in_hex=in_hex)
    run.ui.warn(f"{more} more; --limit=0 shows all, {next_flags} shows the next ones")


def count_keys(run: Run, prefix: str, *, in_hex: bool = False) -> None:
    """Print the number of keys under ``prefix``."""
    first, end = _key_range(parse_key(prefix, in_hex))
    number = KeyClient(run).send("get --count-only", first, end).get("count", 0)
    run.emit({"count": number}, str(number))


def _next_page_flags(key: bytes, prefix: str, *, in_hex: bool) -> str:
    """Return the flags that list the next page, using hex if ``key`` needs it."""
    text = to_text(key, in_hex)
    if text.isprintable() and parse_key(text, in_hex) == key:
        return shlex.quote(f"--after={text}")
    prefix_flag = f" --prefix={os.fsencode(prefix).hex()}" if prefix else ""
    return f"--hex{prefix_flag} --after={key.hex()}"


def _pages(
    client: KeyClient, first: bytes, end: bytes, limit: int
) -> Iterator[tuple[list[bytes], int]]:
    """Yield each page of key names, with the number of keys that follow it.

    Paging bounds the memory use. All pages are from the same revision. Stop after
    ``limit`` keys, unless it is 0.
    """
    left = limit or sys.maxsize
    revision = 0
    while True:
        response = client.send(
            f"get --keys-only --limit={min(left, PAGE_SIZE)} --rev={revision}",
            first,
            end,
        )
        names = [base64.b64decode(entry["key"]) for entry in response.get("kvs", ())]
        remaining = response.get("count", 0) - len(names)
        yield names, remaining
        left -= len(names)
        if not (names and remaining and left):
            return
        revision = revision or int(response["header"]["revision"])
        first = names[-1] + b"\0"


def get(run: Run, key: str, revision: int = 0, *, in_hex: bool = False) -> None:
    """Print the value of one key at ``revision``, or its current value if that is 0."""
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
    """Print a value, or with --json a document that includes its ``revisions``.

    A pipe receives the exact bytes; a terminal gets control characters escaped. For a
    Kubernetes object, also describe it and explain how to get its YAML. ``source``
    holds the flags that select the snapshot, or '' for the running cluster.
    """
    if run.json:
        run.ui.json({"key": key, "value": to_text(value, in_hex), **revisions})
        return
    entry = KeyValue(parse_key(key, in_hex), value, changed=0)
    k8s_object = read_object(entry.key, value)
    as_object = k8s_object and value.startswith(BINARY) and sys.stdout.isatty()
    if k8s_object and as_object:
        run.ui.data(describe(k8s_object))
        run.ui.line(
            f"the value is binary ({format_size(len(value))}); redirect the output to"
            " get it"
        )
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
    """Print the keys under ``prefix``, with their values."""
    first, end = _key_range(parse_key(prefix, in_hex))
    validate_revision(revision)
    show_all(run, KeyClient(run).read(first, end, revision), in_hex=in_hex)


def show_all(
    run: Run, entries: Iterable[KeyValue], *, in_hex: bool, source: str = ""
) -> None:
    """Print keys with their values; see ``show_value`` for ``source``."""
    as_object = sys.stdout.isatty() and not (run.json or in_hex)
    document = []
    hint = ""  # for the first Kubernetes object
    for entry in entries:
        document.append(
            _fields(_with_object_summary(entry) if as_object else entry, in_hex)
        )
        hint = hint or yaml_hint.for_value(entry, source)
    if run.json and (ambiguous := sum(map(may_be_binary, document))):
        run.ui.warn(
            f"{count(ambiguous, 'key')} with binary data: restore-keys cannot read"
            " this output; add --hex"
        )

    def show() -> None:
        for pair in document:
            run.ui.data(f"{pair['key']} = {pair['value']}", keep_line_breaks=True)
        if hint:
            run.ui.line(hint)

    run.emit(document, show)


def _with_object_summary(entry: KeyValue) -> KeyValue:
    """Return ``entry`` with a binary Kubernetes value replaced by a description."""
    k8s_object = entry.value.startswith(BINARY) and read_object(entry.key, entry.value)
    return entry._replace(value=describe(k8s_object).encode()) if k8s_object else entry


def _fields(entry: KeyValue, in_hex: bool) -> dict[str, Any]:
    r"""Return the JSON object for a key, with the markers that restore-keys needs.

    ``lease`` marks a key that must not be restored. ``text`` marks one whose apparent
    escapes are literal, such as the \x86 in C:\x86.
    """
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
    r"""Return whether a key's JSON object may contain bytes escaped as \x80 to \xff."""
    escape = re.search(r"\\x[89a-f][0-9a-f]", fields["key"] + " " + fields["value"])
    return bool(escape) and not fields.get("text")


def validate_revision(revision: int) -> None:
    """Reject a negative revision, for which etcd would return the current value."""
    if revision < 0:
        raise UsageError(
            f"--revision must be a revision number, such as 4711, not {revision}"
        )


def parse_name(key: str, in_hex: bool) -> bytes:
    """Parse the name of a single key, which etcd does not allow to be empty."""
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
    """Set a key.

    Args:
        value: The value, or ``-`` to read it from stdin. None also reads stdin, but
            only if that is redirected from a file.
        ttl: A duration such as 1h, after which etcd deletes the key.
    """
    if value is None:
        if not _is_unread_file(sys.stdin.buffer):
            raise UsageError(
                "missing: 'value'", hint=f"`inv put {shlex.quote(key)} - < FILE`"
            )
        value = "-"
    with spinner.paused():  # the user may be typing the value
        content = _read_value() if value == "-" else os.fsencode(value)
    name = parse_name(key, in_hex)
    # Reject an empty TTL, which usually comes from an unset shell variable.
    seconds = None if ttl is None else _parse_ttl(ttl)
    KeyClient(run).require_sendable(len(content))
    run.announce(KeyEdit(name))
    command = "put" if seconds is None else f"put --lease={_grant_lease(run, seconds)}"
    revision = _write(run, command, name, content)["header"]["revision"]
    text = f"{to_single_line(name, in_hex)} set at revision {revision}"
    run.emit({"key": key, "revision": revision}, lambda: run.ui.data(text))
    # In a single-line value, such as a password, a trailing newline is rarely intended.
    if value == "-" and re.fullmatch(rb"[^\n]+\n", content):
        run.ui.warn(
            "the value ends with a newline; if that is unintended, use:"
            ' `printf %s "$(cat FILE)" | inv put KEY -`'
        )


def _read_value() -> bytes:
    content = sys.stdin.buffer.read(MAX_VALUE_SIZE + 1)
    if len(content) > MAX_VALUE_SIZE:
        raise UsageError(
            f"the value is larger than {MAX_VALUE_SIZE // MIB} MiB, the limit for put",
            hint="store it elsewhere, or split it",
        )
    return content


def _is_unread_file(stream: BinaryIO) -> bool:
    """Return whether ``stream`` is a regular file that has not been read from.

    That is true for ``put KEY < FILE``, but not for a list of keys that a shell loop is
    reading.
    """
    with suppress(OSError, ValueError):  # it may be closed
        is_file = stat.S_ISREG(os.fstat(stream.fileno()).st_mode)
        return is_file and os.lseek(stream.fileno(), 0, os.SEEK_CUR) == 0
    return False


def _parse_ttl(ttl: str) -> float:
    time = duration(f"{ttl}s" if ttl.isdecimal() else ttl)
    if not time:
        raise UsageError(
            f"--ttl must be a duration such as 90s, 15m or 1h, not {ttl!r}"
        )
    return time.total_seconds()


def _grant_lease(run: Run, seconds: float) -> str:
    argv = ["lease", "grant", f"{seconds:.0f}", "--write-out=json"]
    result = run_etcdctl(run, choose_host(run, CAN_COMMIT), argv)
    if result.rc:
        raise OpsError(reason(result.stderr, result.rc), hint="`inv status`")
    return f"{json.loads(result.stdout)['ID']:x}"


def delete(run: Run, key: str, *, prefix: bool = False, in_hex: bool = False) -> None:
    """Delete one key, or with ``prefix`` all keys under it after confirmation."""
    if prefix and not key:
        raise UsageError(
            "the prefix is empty, so it matches every key",
            hint="check for an unset variable; only the etcdctl task accepts this",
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
            if prefix and matches:
                run.ui.line(f"to list them: `inv keys --prefix={as_argument(name)}`")
            return
        if matches:
            run.confirm(f"This deletes {what}")
    deleted = _write(run, f"del{flag}", name).get("deleted", 0)
    run.emit({"key": key, "deleted": deleted}, f"{deleted} deleted")
    if not deleted and prefix:
        run.ui.warn(f"there is {with_prefix('no key', name, in_hex)}")
    elif not deleted:
        shown = to_single_line(name, in_hex)
        run.ui.warn(
            f"there is no key {shown}; to list the keys with that prefix:"
            f" `inv keys --prefix={as_argument(name)}`"
        )


def _write(run: Run, command: str, key: bytes, *value: bytes) -> dict[str, Any]:
    """Send a write; if it fails with an unknown outcome, say so in the error."""
    try:
        return KeyClient(run).send(command, key, *value)
    except OpsError as error:
        root_cause = cause(error)
        is_uncertain = isinstance(root_cause, UNCERTAIN) or re.search(
            messages.UNCERTAIN, root_cause.message
        )
        if isinstance(root_cause, Unreachable) or not is_uncertain:
            raise
        verb, *flags = command.split()
        check_command = "keys --prefix=" if "--prefix" in flags else "get "
        raise extend_error(
            error,
            f"the {verb} may or may not have happened",
            hint=f"to check: `inv {check_command}{as_argument(key)}`",
        ) from None


def _key_range(prefix: bytes, after: bytes = b"") -> tuple[bytes, bytes]:
    """Return the half-open range of keys under ``prefix`` that follow ``after``."""
    # Appending a zero byte gives the next possible key. No key is empty.
    return max(prefix, after + b"\0"), range_end(prefix)
