"""Build and adapt the Raft requests that are sent to the temporary etcd.

Requests are encoded by hand as (protobuf field number, value) pairs.
"""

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
# These requests either only read, or concern a membership that the temporary etcd does
# not share.
SKIPPED_KINDS = {*FIELD_NUMBERS} - MUTATING_KINDS
VERSION_PATTERNS = {
    "members": re.compile(rb"\x1a\x0a/0/version\x22.(\d+\.\d+)"),
    "cluster version": re.compile(rb"\xa2\x51.\x0a.(\d+\.\d+)"),
}
# A header that always authorizes a request: the root user exists whenever
# authentication is enabled, and etcd rejects only auth revisions that are too old.
AS_ROOT = message((1, 1), (2, b"root"), (3, 1 << 62))
ALWAYS_TRUE = 9  # etcd treats a condition with an unknown operator as true


def root_request(kind: str, *fields: tuple[int, int | bytes]) -> bytes:
    return message((FIELD_NUMBERS[kind], message(*fields)), (HEADER, AS_ROOT))


def new_cluster_version(logged: LoggedRequest) -> str:
    """Return the minor version that this entry sets as the cluster version, or ''."""
    pattern = VERSION_PATTERNS.get(logged.request.kind)
    match = pattern and pattern.search(logged.data)
    return match[1].decode() if match else ""


def with_checked_gets(logged: LoggedRequest) -> bytes:
    """Return the entry's data, rewritten so that a follower checks its gets.

    Only the member that received a transaction rejects it if one of its gets is
    forbidden or reads a compacted revision. In many releases the other members drop the
    gets without checking them. They do check the permissions for a condition and the
    revision of a get in a nested transaction, so add those for each get.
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
