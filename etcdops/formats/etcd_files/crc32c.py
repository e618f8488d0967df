"""CRC-32C, the checksum in etcd's write-ahead log.

``crc32c(previous, data)`` is the checksum of everything that has the checksum
``previous``, and ``data``.
"""

import warnings

# The library has no wheel for musl (Alpine). There it installs a slower version in
# Python, and asks for a compiler at each import.
with warnings.catch_warnings(action="ignore", category=RuntimeWarning):
    from google_crc32c import extend as crc32c

__all__ = ["crc32c"]
