"""The requests that the temporary etcd is sent: those of a WAL, and our own."""

from __future__ import annotations

import re

from etcdops.formats.etcd_files.protobuf import all_strings, message
from etcdops.formats.etcd_files.wal_entries import HEADER, KINDS
from etcdops.formats.etcd_state.operations import Get, Transaction
from etcdops.formats.etcd_state.state import AUTH_CHANGE_KINDS
from etcdops.recovery.replay.replay_input import WRITE_KINDS, LoggedRequest

FIELD_NUMBERS = {kind: number for number, kind in KINDS.items()}
MUTATING_KINDS = {
    *WRITE_KINDS,
    *AUTH_CHANGE_KINDS,
    *("compact", "alarm", "lease grant", "lease checkpoint"),
}
# They only read, or are about members that the temporary etcd does not have.
SKIPPED_KINDS = {*FIELD_NUMBERS} - MUTATING_KINDS
VERSION_PATTERNS = {
    "members": re.compile(rb"\x1a\x0a/0/version\x22.(\d+\.\d+)"),
    "cluster version": re.compile(rb"\xa2\x51.\x0a.(\d+\.\d+)"),
}
# etcd has a user root whenever authentication is on, and refuses only older revisions.
AS_ROOT = message((1, 1), (2, b"root"), (3, 1 << 62))
ALWAYS_TRUE = 9  # as the relation of a condition: one that etcd does not know holds


def root_request(kind: str, *fields: tuple[int, int | bytes]) -> bytes:
    return message((FIELD_NUMBERS[kind], message(*fields)), (HEADER, AS_ROOT))


def new_cluster_version(logged: LoggedRequest) -> str:
    """The minor release, if this entry says that all members now have it; else ''."""
    pattern = VERSION_PATTERNS.get(logged.request.kind)
    match = pattern and pattern.search(logged.data)
    return match[1].decode() if match else ""


def with_checked_gets(logged: LoggedRequest) -> bytes:
    """The entry, so that a follower treats it as the member does that has taken it.

    Only that member refuses a transaction whose get is forbidden or compacted; in many
    releases the others drop the gets unseen. But they check the rights for a condition,
    and the revision of a get in an inner transaction.
    """
    request = logged.request
    if request.kind != "txn":
        return logged.data
    txn = Transaction.FromString(request.content)
    added = b""
    for branch, steps in ((2, txn.then), (3, txn.otherwise)):
        for step in steps:
            if step.WhichOneof("kind") == "get":
                added += _checks(step.get, branch, request.auth_revision > 0)
    if not added:
        return logged.data
    fields = dict(all_strings(logged.data))
    fields[FIELD_NUMBERS["txn"]] += added
    return message(*fields.items())


def _checks(get: Get, branch: int, has_auth: bool) -> bytes:
    checks = b""
    if has_auth:
        end = [(64, get.end)] if get.end else []
        checks += message((1, message((1, ALWAYS_TRUE), (3, get.key), *end)))
    if get.revision:
        inner = message((2, message((1, get.SerializeToString()))))
        checks += message((branch, message((4, inner))))
    return checks
