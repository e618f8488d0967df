"""The certs task: list when the certificates in pki.dir and of API servers expire."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from operator import itemgetter
from pathlib import Path
from typing import Any

from cryptography import x509

from etcdops.errors import UsageError
from etcdops.output import count
from etcdops.pki import revocation
from etcdops.pki.layout import CLIENT_CA, OLD
from etcdops.pki.pem_file import CERTIFICATE, explain, format_hint, normalize_pem
from etcdops.pki.read_certificate import PARSE_ERRORS, inspect, to_pem
from etcdops.remote.cluster import certificates
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import api_server
from etcdops.tasks.clients import application

KUBEADM_CA = "etcd-ca"  # Kubespray gives its CA the same name
# Matches combined certificate and key files too, but not revocation lists.
PEM_MARKER = b"BEGIN CERTIFICATE-"


def certs(run: Run, days: int = 0) -> None:
    """List each distinct certificate, sorted by expiry date.

    Args:
        days: Only list those that expire within this many days; 0 lists all.
    """
    certificates.require_tls(run)
    revoked = revocation.read(run.keystore.directory)
    rows: dict[x509.Certificate, dict[str, Any]] = {}
    for file, path, content in chain(
        _pki_certificates(run), _api_server_certificates(run)
    ):
        try:
            bundle = x509.load_pem_x509_certificates(normalize_pem(content))
        except PARSE_ERRORS:
            message, hint = explain(content, CERTIFICATE)
            if not path:  # the hint is for a file on this machine
                raise UsageError(f"{file}: {message}") from None
            raise UsageError(
                f"{path}: {message}", hint=format_hint(hint, path)
            ) from None
        for certificate in bundle:
            info = inspect(to_pem([certificate]))
            row = {
                "file": file,
                "name": info.common_name,
                "valid_until": f"{info.not_after:%Y-%m-%d}",
                "days_left": info.days_left(run.now()),
                "revoked": certificate.serial_number in revoked,
            }
            rows.setdefault(certificate, row)
    document = [row for row in rows.values() if not days or row["days_left"] <= days]
    document.sort(key=itemgetter("days_left"))
    run.emit(document, lambda: _show(run, document))


def _show(run: Run, rows: Sequence[Mapping[str, Any]]) -> None:
    fields = itemgetter("file", "name", "valid_until", "days_left")
    valid = [[*map(str, fields(row))] for row in rows if not row["revoked"]]
    run.ui.table(("file", "name", "valid until", "days"), valid)
    if omitted := len(rows) - len(valid):
        run.ui.line(f"not shown: {count(omitted, 'revoked certificate')}")


def _pki_certificates(run: Run) -> Iterator[tuple[str, Path, bytes]]:
    """Yield the display name, path and content of each certificate file in pki.dir."""
    directory = run.keystore.directory
    for path in sorted(directory.rglob("*.pem")):
        file = path.relative_to(directory)
        content = path.read_bytes()
        if OLD not in file.parts and PEM_MARKER in content:
            yield str(file), path, content


def _api_server_certificates(run: Run) -> Iterator[tuple[str, None, bytes]]:
    """Yield the etcd client certificates of API servers on the members' hosts.

    The hosts are only contacted if Kubernetes appears to use the cluster, so for other
    clusters the task works offline.
    """
    ca = run.keystore.read(run.keystore.certificate(CLIENT_CA)) or b""
    is_from_kubernetes = PEM_MARKER in ca and inspect(ca).common_name == KUBEADM_CA
    programs = [client.program for client in application.read_all(run.keystore)]
    if is_from_kubernetes or "kubernetes" in programs:
        for host, server in api_server.find_on_hosts(run).items():
            yield f"{host}:{server.certificate_file}", None, server.certificate
