"""certs: until when each certificate in pki.dir is valid."""

from __future__ import annotations

from typing import Any

from cryptography import x509

from etcdops.cluster import certificates
from etcdops.errors import UsageError
from etcdops.pki.folder import OLD
from etcdops.pki.pem_file import CERTIFICATE, explain, fill, readable
from etcdops.pki.read_certificate import UNREADABLE, inspect, to_pem
from etcdops.runs.run import Run

MARK = b"BEGIN CERTIFICATE-"  # also in a file with a key, but not in a revocation list


def certs(run: Run, days: int = 0) -> None:
    """Show each certificate once, also where several files have it. ``days``: only
    those that end so soon."""
    certificates.require_tls(run)
    folder = run.keystore.folder
    rows: dict[x509.Certificate, dict[str, Any]] = {}
    for path in sorted(folder.rglob("*.pem")):
        file = path.relative_to(folder)
        content = path.read_bytes()
        if OLD in file.parts or MARK not in content:
            continue
        try:
            bundle = x509.load_pem_x509_certificates(readable(content))
        except UNREADABLE:
            message, hint = explain(content, CERTIFICATE)
            raise UsageError(f"{path}: {message}", hint=fill(hint, path)) from None
        for certificate in bundle:
            info = inspect(to_pem([certificate]))
            row = {
                "file": str(file),
                "name": info.common_name,
                "valid_until": f"{info.not_after:%Y-%m-%d}",
                "days_left": info.days_left(run.now()),
            }
            rows.setdefault(certificate, row)
    document = [row for row in rows.values() if not days or row["days_left"] <= days]
    cells = [[*map(str, row.values())] for row in document]
    columns = ("file", "name", "valid until", "days left")
    run.emit(document, lambda: run.ui.table(columns, cells))
