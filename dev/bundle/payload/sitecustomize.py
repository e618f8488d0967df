"""Adapt the bundled Python to this machine.

Python imports this module at every start, so it also applies to the pytest process of
``verify``.
"""

import fcntl
import os
import sys
from contextlib import suppress

# The bundled OpenSSL does not know where the distribution keeps its CA certificates.
CA_LOCATIONS = (
    ("SSL_CERT_FILE", "/etc/ssl/certs/ca-certificates.crt"),  # Debian, Ubuntu
    ("SSL_CERT_FILE", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"),  # RHEL
    ("SSL_CERT_FILE", "/etc/ssl/ca-bundle.pem"),  # SUSE
    ("SSL_CERT_DIR", "/etc/ssl/certs"),
)

for variable, location in CA_LOCATIONS:
    if os.access(location, os.R_OK):
        os.environ.setdefault(variable, location)

# This lock keeps the launcher of another version from deleting the tree. It is held
# until the process exits or calls exec. It is best effort: failing to lock must not
# keep the program from starting.
with suppress(OSError):
    fcntl.flock(os.open(f"{sys.prefix}/in-use", os.O_RDONLY), fcntl.LOCK_SH)
