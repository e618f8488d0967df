"""Read the history of the keys in a verified snapshot, and count them.

etcd's `key` bucket holds every revision since the last compaction, in order. From
before the compaction, it holds only the last revision of each key. In ``SnapshotInfo``,
``compact_revision`` and ``revision`` give the range of this history.
"""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

from etcdops.errors import DamagedData
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.file_damage import DamagedFile
from etcdops.formats.etcd_files.protobuf import message, read_fields, read_varint
from etcdops.formats.etcd_files.verify import compaction

# The fields after the key in an mvccpb.KeyValue: create_revision, mod_revision,
# version, and the length of the value, which is omitted if it is 0. A deletion has none
# of them. A regular expression is four times as fast as a loop.
_NUMBER = rb"[\x80-\xff]*[\x00-\x7f]"
_FIELDS = re.compile(
    rb"\x10%b\x18%b\x20(?P<version>%b)(?:\x2a(?P<value_size>%b))?" % ((_NUMBER,) * 4)
)


def read_changes(
    path: Path,
    is_wanted: Callable[[bytes], object] | None = None,
    reader: type[Database] = Database,
) -> Iterator[KeyValue]:
    """Yield every change to a key, oldest first.

    A transaction can change several keys at the same revision. Filtering keys with
    ``is_wanted`` is much faster than parsing their changes and discarding them.
    """
    with reader(path) as db:
        for revision, data in db.bucket(b"key"):
            # `snapshot restore --bump-revision` writes a revision without a key.
            if not data:
                continue
            number = int.from_bytes(revision[:8])
            try:
                if not is_wanted or is_wanted(_read_record_key(data)[0]):
                    yield parse(number, data)
            except ValueError as error:
                raise _damage_error(path, number, error) from None


def read_key(
    path: Path, key: bytes, up_to: int, reader: type[Database] = Database
) -> tuple[KeyValue | None, int]:
    """Return the last change to ``key`` up to a revision, and its create_revision."""
    start = message((1, key))
    number = 0
    record = b""
    with reader(path) as db:
        for revision, data in db.bucket(b"key"):
            if data.startswith(start) and int.from_bytes(revision[:8]) <= up_to:
                number = int.from_bytes(revision[:8])
                record = data
    if not record:
        return None, 0
    numbers, _ = read_fields(record)
    try:
        return parse(number, record), numbers[2]
    except ValueError as error:
        raise _damage_error(path, number, error) from None


def _damage_error(path: Path, revision: int, error: ValueError) -> DamagedFile:
    return DamagedFile(
        f"is damaged: in revision {revision}, {error}", path=path, hint=DamagedData.HINT
    )


def parse(revision: int, data: bytes) -> KeyValue:
    """Parse a record of the `key` bucket, which is an mvccpb.KeyValue.

    Raise ``ValueError`` if the record is damaged.
    """
    key, key_end = _read_record_key(data)
    fields = _FIELDS.match(data, key_end)
    if not fields:
        return KeyValue(key, b"", revision, version=0)
    version, _ = read_varint(fields["version"], 0)
    value_size, _ = read_varint(fields["value_size"] or b"", 0)
    value_end = fields.end() + value_size
    if value_end > len(data):
        raise ValueError("the value is longer than its record")
    value = data[fields.end() : value_end]
    # Only the lease can follow the value, after a one-byte field tag.
    lease, _ = read_varint(data, value_end + 1)
    return KeyValue(key, value, revision, lease, version)


def _read_record_key(data: bytes) -> tuple[bytes, int]:
    """Return the key at the start of a record, and the offset that follows it."""
    size, start = read_varint(data, 1)
    end = start + size
    if end > len(data):
        raise ValueError("the key is longer than its record")
    return data[start:end], end


def count_keys(path: Path) -> int:
    """Return the number of live keys in a verified snapshot.

    This takes about 2 s per million revisions.
    """
    with Database(path) as db:
        meta = dict(db.bucket(b"meta"))
    finished, scheduled = compaction(meta)
    # A finished compaction leaves one revision of each live key. An unfinished one may
    # leave several, and the newest determines whether the key is live. After the
    # compaction, every revision is present, and version 1 marks a new key.
    compacted = finished if finished >= scheduled else 0
    half_compacted: dict[bytes, bool] = {}
    number = 0
    for key, _, revision, _, version in read_changes(path):
        if revision <= compacted:
            number += version > 0
        elif revision <= scheduled:
            half_compacted[key] = version > 0
        elif version < 2:
            number += 1 if version else -1
    return number + sum(half_compacted.values())
