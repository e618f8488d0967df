"""The requests that the temporary etcd is sent: those of a WAL, and our own."""

from __future__ import annotations

import re

from etcdops.formats.etcd_files.protobuf import all_strings, message
from etcdops.formats.etcd_files.wal_entries import HEADER, KINDS
from etcdops.formats.etcd_state.operations import Get, Transaction
from etcdops.formats.etcd_state.state import CHANGES_USERS
from etcdops.recovery.replay.replay_input import MAY_WRITE, Logged

NUMBERS = {kind: number for number, kind in KINDS.items()}
CHANGES_DATA = {
    *MAY_WRITE,
    *CHANGES_USERS,
    *("compact", "alarm", "lease grant", "lease checkpoint"),
}
# They only read, or are about members that the temporary etcd does not have.
LEFT_OUT = {*NUMBERS} - CHANGES_DATA
SETS_VERSION = {
    "members": re.compile(rb"\x1a\x0a/0/version\x22.(\d+\.\d+)"),
    "cluster version": re.compile(rb"\xa2\x51.\x0a.(\d+\.\d+)"),
}
# etcd has a user root whenever authentication is on, and refuses only older revisions.
AS_ROOT = message((1, 1), (2, b"root"), (3, 1 << 62))
ALWAYS = 9  # as the relation of a condition: one that etcd does not know holds


def own_request(kind: str, *fields: tuple[int, int | bytes]) -> bytes:
    return message((NUMBERS[kind], message(*fields)), (HEADER, AS_ROOT))


def new_cluster_version(logged: Logged) -> str:
    """The minor release, if this entry says that all members now have it; else ''."""
    pattern = SETS_VERSION.get(logged.request.kind)
    match = pattern and pattern.search(logged.data)
    return match[1].decode() if match else ""


def with_checked_gets(logged: Logged) -> bytes:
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
    fields[NUMBERS["txn"]] += added
    return message(*fields.items())


def _checks(get: Get, branch: int, has_rights: bool) -> bytes:
    checks = b""
    if has_rights:
        end = [(64, get.end)] if get.end else []
        checks += message((1, message((1, ALWAYS), (3, get.key), *end)))
    if get.revision:
        inner = message((2, message((1, get.SerializeToString()))))
        checks += message((branch, message((4, inner))))
    return checks
