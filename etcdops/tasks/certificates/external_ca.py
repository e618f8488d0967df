"""Load and validate an external CA that rotate-ca should use as the new client CA."""

from collections.abc import Iterator
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import Refused, UsageError
from etcdops.pki.ca import CA
from etcdops.pki.ca_rollover import CaRollover
from etcdops.pki.pem_file import format_hint
from etcdops.pki.read_certificate import PemError
from etcdops.remote.runs.run import Run


def read(run: Run, certificate: str, key: str) -> CA | None:
    """Load the CA from a certificate and a key file, or return None if both are ''.

    Raise ``UsageError`` unless the CA can issue every server and client certificate.
    """
    if not certificate and not key:
        return None
    if not certificate or not key:
        raise UsageError(
            "--ca-cert and --ca-key must be used together",
            hint="if the CA's key cannot be exported, request an intermediate CA",
        )
    paths = {
        "certificate": Path(certificate).expanduser(),
        "key": Path(key).expanduser(),
    }
    try:
        ca = CA.load(_read_file(paths["certificate"]), _read_file(paths["key"]))
        for request in run.keystore.requests(run.config.members).values():
            if request.role != "peer":
                ca.issuer_for(request, run.now())
    except PemError as error:
        path = paths[error.part]
        raise UsageError(
            f"{path}: {error.message}", hint=format_hint(error.hint, path)
        ) from None
    return ca


def _read_file(path: Path) -> bytes:
    with file_errors(path, "read"):
        return path.read_bytes()


def rotation_refusals(
    run: Run, files: CaRollover, external_ca: CA
) -> Iterator[Refused]:
    if files.stage:
        if files.new_issuer(run.now()) not in external_ca.issuers:
            yield Refused(
                "a rotation to a different CA is in progress",
                hint="finish it without --ca-cert and --ca-key, then start this one",
                kind="rotation-under-way",
            )
        return
    trusted = [
        certificate for _, ca in run.keystore.cas() if ca for certificate in ca.bundle
    ]
    for shared in {*trusted} & {*external_ca.bundle}:
        yield Refused(
            f"the members already trust {shared.subject.rfc4514_string()}, so the old"
            " certificates would stay valid",
            hint="remove it from the --ca-cert file",
            kind="ca-is-not-new",
        )
