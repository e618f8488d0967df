"""Create certificates for a temporary etcd (see temporary-etcd.sh).

A temporary etcd performs a test restore, or saves the data of a stopped member. That
data may have authentication enabled with unknown passwords. No password is needed if
etcd checks client certificates, because it treats a client with the CN root as the root
user.
"""

import base64
from datetime import UTC, datetime, timedelta

from etcdops.formats.etcd.credentials import ROOT
from etcdops.pki.ca import CA, LeafRequest

# The keys are discarded with the temporary etcd, so a long validity is harmless. It
# avoids failures when the control machine's clock is wrong.
NOT_BEFORE = datetime(2000, 1, 1, tzinfo=UTC)
LIFETIME = timedelta(days=36500)
START_TIMEOUT = 300  # seconds for the temporary etcd to load its database


def certificates() -> bytes:
    """Create a CA, and a certificate and key for root.

    Return them as two lines of base64 for the script's standard input.
    """
    ca = CA.create("throw-away etcd CA", "ecdsa-p256", LIFETIME, NOT_BEFORE)
    pair = ca.issue(LeafRequest("server", ROOT), "ecdsa-p256", LIFETIME, NOT_BEFORE)
    return b"".join(
        base64.b64encode(pem) + b"\n" for pem in (ca.certificate_pem, pair.pem)
    )
