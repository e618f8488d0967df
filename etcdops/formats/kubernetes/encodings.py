"""The API server's storage encodings, and the prefixes that identify them.

The API server encodes an object as protobuf, JSON or CBOR. It may then compress the
result, and may then encrypt it.
"""

import zlib

from etcdops.formats.etcd_files.protobuf import read_varint

PROTOBUF = b"k8s\0"
CBOR = b"\xd9\xd9\xf7"
COMPRESSED = b"\0k8s"
ENCRYPTED = b"k8s:enc:"
PLAIN = (PROTOBUF, b'{"', CBOR, COMPRESSED)
BINARY = (PROTOBUF, CBOR, COMPRESSED, ENCRYPTED)

# In a compressed value, the fifth byte identifies the algorithm, and a checksum follows
# (pkg/storage/value/compression in k8s.io/apiserver).
STORED = COMPRESSED + b"\0"
DEFLATED = COMPRESSED + b"\1"
HEADER = 9  # bytes
# In bytes. The API server does not compress objects larger than 1.5 MiB.
MAX_DECOMPRESSED_SIZE = 2 << 20


def decompress(value: bytes) -> bytes:
    """Return the decompressed value.

    Return ``value`` unchanged if it is not compressed, is damaged, or uses an unknown
    algorithm.
    """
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
