"""Find the first WAL entry that a backup does not include.

A database records its last applied entry as `consistent_index`, but that is not always
accurate. etcd 3.4 saves it only when keys or users change, so it may be too low. etcd
3.5.0 to 3.5.2 save it before applying the entry, so it may be one too high.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import takewhile
from pathlib import Path

from etcdops.errors import OpsError
from etcdops.formats.etcd.releases import (
    saves_index_of_rejected_requests,
    saves_index_too_early,
)
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.schema import DecodeError
from etcdops.formats.etcd_files.wal_entries import (
    WalEntry,
    last_entry_in,
    parse_request,
)
from etcdops.formats.etcd_state.operations import DECODERS, Delete, Put, parts_of
from etcdops.formats.etcd_state.snapshots import alarms_in
from etcdops.formats.etcd_state.state import AUTH_CHANGE_KINDS, DISARM, RAISE
from etcdops.formats.etcd_state.users import UnsupportedRequest
from etcdops.recovery.replay.replay_input import ReplayInput
from etcdops.recovery.store.witnesses import Witness
from etcdops.tolerated import tolerate


def first_entries(replay_input: ReplayInput) -> list[int]:
    """Return the candidates for the first entry to apply, most likely first.

    If there are several, the replay tries them in turn against the witnesses.
    """
    base = replay_input.base
    if not base:
        return [1]
    if base.last_entry:  # an earlier replay or a restore has reset the stored index
        return [base.last_entry + 1]
    index = last_entry_in(base.path)
    candidates = [index + 1]
    # The replay itself reports an unreadable entry, if it gets that far.
    with tolerate(OpsError, DecodeError, UnsupportedRequest):
        if saves_index_too_early(replay_input.release):
            if entry := next(filter(None, replay_input.entries(index)), None):
                may_be_applied = _may_be_applied(entry, base.path)
                candidates = [index + 1, index] if may_be_applied else [index]
        elif not saves_index_of_rejected_requests(replay_input.release):
            entries = _before_next_write(replay_input, index + 1, base.info.revision)
            for last in _ends_of_rejections(entries, base.path):
                candidates.insert(0, last + 1)
    return candidates


def _may_be_applied(entry: WalEntry, snapshot: Path) -> bool:
    """Return whether the entry may have made the last change in the snapshot.

    If not, applying it is safe: either the snapshot does not include it, or applying it
    a second time changes nothing.
    """
    request = parse_request(entry)
    if not request or request.kind not in DECODERS:
        return request is not None and request.kind in AUTH_CHANGE_KINDS
    parts = list(parts_of(DECODERS[request.kind](request.content)))
    for change in deque(read_changes(snapshot), maxlen=1):
        if not change.version:
            return request.kind == "txn" and Delete in map(type, parts)
        puts = [part for part in parts if isinstance(part, Put)]
        return any(
            put.key == change.key and (put.keeps_value or put.value == change.value)
            for put in puts
        )
    return False


def _before_next_write(
    replay_input: ReplayInput, first: int, revision: int
) -> Iterator[WalEntry]:
    """Yield the entries before the first witness of a revision after ``revision``."""
    later: set[int] = set()
    known = 0

    def is_before(entry: WalEntry) -> bool:
        nonlocal known
        new = replay_input.witnesses[known:]
        known += len(new)
        revision_witnesses = (
            witness for witness in new if isinstance(witness, Witness)
        )
        later.update(
            witness.entry
            for witness in revision_witnesses
            if witness.revision > revision
        )
        return entry.index not in later

    return takewhile(is_before, filter(None, replay_input.entries(first)))


def _ends_of_rejections(entries: Iterable[WalEntry], snapshot: Path) -> Iterator[int]:
    """Yield the indexes of entries before which etcd may have rejected writes.

    These entries clear an alarm or grant a lease, and the snapshot seems to include
    their effect. Replaying the entries before them would wrongly accept writes that
    etcd had rejected.
    """
    alarms = alarms_in(snapshot)
    with Database(snapshot) as db:
        leases = {int.from_bytes(id_) for id_, _ in db.bucket(b"lease")}
    used: set[int] = set()
    for entry in entries:
        request = parse_request(entry)
        if not request:
            continue
        if request.kind in DECODERS:
            parts = parts_of(DECODERS[request.kind](request.content)) if leases else ()
            used |= leases & {part.lease for part in parts if isinstance(part, Put)}
            continue
        numbers, _ = read_fields(request.content)
        if request.kind == "lease revoke":
            leases.discard(numbers[1])
        elif request.kind == "lease grant" and numbers[2] in leases:
            leases.remove(numbers[2])
            if numbers[2] in used:
                yield entry.index
        elif request.kind == "alarm" and numbers[1] in (RAISE, DISARM):
            alarm = numbers[2], numbers[3]
            if numbers[1] == DISARM and alarm not in alarms:
                yield entry.index
            alarms.add(alarm)  # a repeated disarm is no evidence
