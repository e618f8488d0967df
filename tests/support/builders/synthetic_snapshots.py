"""Synthetic snapshots with arbitrary keys, intended only for the etcdops reader.

Each record has its own page, starting at page 2.
"""

import struct
from collections.abc import Mapping, Sequence

from etcdops.formats.etcd_files import bbolt
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_state.keys import encode_revision
from tests.support.recordings.snapshots import signed

SIZE = 4096


def _page(number: int, kind: int, count: int, content: bytes) -> bytes:
    page = bbolt.PAGE.pack(number, kind, count, 0) + content
    assert len(page) <= SIZE
    return page.ljust(SIZE, b"\0")


def _leaf(number: int, pairs: Sequence[tuple[bytes, bytes]], flags: int = 0) -> bytes:
    heads = body = b""
    for key, value in pairs:
        position = bbolt.ELEMENT * len(pairs) - len(heads) + len(body)
        heads += bbolt.LEAF_ELEMENT.pack(flags, position, len(key), len(value))
        body += key + value
    return _page(number, bbolt.LEAF, len(pairs), heads + body)


def _branch(number: int, places: Sequence[bytes]) -> bytes:
    heads = body = b""
    for child, place in enumerate(places, 2):
        position = bbolt.ELEMENT * len(places) - len(heads) + len(body)
        heads += bbolt.BRANCH_ELEMENT.pack(position, len(place), child)
        body += place
    return _page(number, bbolt.BRANCH, len(places), heads + body)


def _meta(number: int, root: int) -> bytes:
    head = struct.pack("<IIII", bbolt.MAGIC, bbolt.VERSION, SIZE, 0)
    data = head + struct.pack("<5Q", root, 0, bbolt.NO_FREELIST, root + 1, number)
    return _page(number, bbolt.META, 0, data + struct.pack("<Q", bbolt.fnv64a(data)))


def snapshot(keys: Mapping[bytes, bytes]) -> bytes:
    """Return a snapshot with ``keys`` written in order, starting at revision 2."""
    places = []
    leaves = b""
    for revision, (key, value) in enumerate(keys.items(), 2):
        record = message((1, key), (2, revision), (3, revision), (4, 1), (5, value))
        places.append(encode_revision(revision))
        leaves += _leaf(revision, [(places[-1], record)])
    branch = len(keys) + 2
    empty = bbolt.BUCKET_HEADER.pack(0, 0) + bbolt.PAGE.pack(0, bbolt.LEAF, 0, 0)
    buckets = [
        (b"key", bbolt.BUCKET_HEADER.pack(branch, 0)),
        (b"members", empty),
        (b"meta", empty),
    ]
    root = _leaf(branch + 1, buckets, bbolt.BUCKET)
    metas = _meta(0, branch + 1) + _meta(1, branch + 1)
    return signed(metas + leaves + _branch(branch, places) + root)
