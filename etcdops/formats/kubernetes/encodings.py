"""The forms in which the API server stores an object, and how each begins.

It encodes an object as protobuf, JSON or CBOR. Then it may compress that, and then
encrypt it.
"""

from __future__ import annotations

import zlib

from etcdops.formats.etcd_files.protobuf import read_varint

PROTOBUF = b"k8s\0"
CBOR = b"\xd9\xd9\xf7"
COMPRESSED = b"\0k8s"
ENCRYPTED = b"k8s:enc:"
PLAIN = (PROTOBUF, b'{"', CBOR, COMPRESSED)
BINARY = (PROTOBUF, CBOR, COMPRESSED, ENCRYPTED)

# A compressed value has its algorithm in the fifth byte, and then a checksum
# (pkg/storage/value/compression in k8s.io/apiserver).
STORED = COMPRESSED + b"\0"
DEFLATED = COMPRESSED + b"\1"
HEADER = 9  # bytes
MAX_DECOMPRESSED_SIZE = (
    2 << 20
)  # bytes; the API server compresses no object of more than 1.5 MiB


def decompress(value: bytes) -> bytes:
    """The object in a compressed value. Any other value is returned as it is, also one
    that is damaged or has an unknown algorithm."""
    if value.startswith(STORED):
        return value[HEADER:]
    if not value.startswith(DEFLATED):
        return value
    size, start = read_varint(value, HEADER)
    try:
        plain = zlib.decompressobj(-zlib.MAX_WBITS).decompress(
            value[start:], MAX_DECOMPRESSED_SIZE
        )
    except zlib.error:
        return value
    return plain if len(plain) == size else value
