"""CRC-32C, the checksum that etcd's WAL uses.

``crc32c(previous, data)`` extends the running checksum ``previous`` with ``data``.
"""

import warnings

# The library has no wheel for musl (Alpine). There it falls back to a slower pure
# Python implementation, and warns about that on every import.
with warnings.catch_warnings(action="ignore", category=RuntimeWarning):
    from google_crc32c import extend as crc32c

__all__ = ["crc32c"]
