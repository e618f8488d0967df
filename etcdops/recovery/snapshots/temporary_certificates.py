"""Certificates for a temporary etcd (temporary-etcd.sh): for a test restore, or
to save what a stopped member holds.

The data may have authentication enabled, and its passwords may be unknown. An etcd that
checks client certificates needs none: a client whose certificate has the CN root is
root.
"""

from __future__ import annotations

import base64
from datetime import UTC, datetime, timedelta

from etcdops.formats.etcd.credentials import ROOT
from etcdops.pki.ca import CA, LeafRequest

# Its keys are thrown away with it. So they may be valid at any time: the clock of this
# machine may be wrong.
NOT_BEFORE = datetime(2000, 1, 1, tzinfo=UTC)
LIFETIME = timedelta(days=36500)
START_TIMEOUT = 300  # seconds for the temporary etcd to load its database


def certificates() -> bytes:
    """A new CA, and a certificate and key for root: two lines of base64 for the
    standard input of the script."""
    ca = CA.create("throw-away etcd CA", "ecdsa-p256", LIFETIME, NOT_BEFORE)
    pair = ca.issue(LeafRequest("server", ROOT), "ecdsa-p256", LIFETIME, NOT_BEFORE)
    return b"".join(
        base64.b64encode(pem) + b"\n" for pem in (ca.certificate_pem, pair.pem)
    )
