"""Issue and renew applications' certificates, including the ``client.renew`` task."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from functools import partial

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import Refused
from etcdops.pki import revocation
from etcdops.pki.ca import LeafRequest
from etcdops.pki.ca_rollover import current_stage
from etcdops.pki.client_advice import RESTART_APPLICATION
from etcdops.pki.keystore import MISSING, FileAction, Keystore
from etcdops.pki.layout import CLIENT_CA, CLIENTS
from etcdops.pki.read_certificate import PemError, inspect
from etcdops.pki.signing_requests import read_key
from etcdops.remote.cluster import certificates
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.clients import application
from etcdops.tasks.clients.application import Application, client_dir
from etcdops.tolerated import report_tolerated

CSR_FILE = "client.csr"


def renew(run: Run, name: str = "") -> None:
    """Renew the named application's certificate, or all certificates that are due."""
    certificates.require_tls(run)
    keystore = run.keystore
    now = run.now()
    if name:
        clients = [application.find(keystore, name)]
        serials = revocation.serials_in(client_dir(keystore, name))
        keystore = replace(keystore, retiring=serials)
    else:
        for warning in application.unreadable_warnings(keystore):
            run.ui.warn(warning)
        clients = application.read_all(keystore)
    pki = run.config.display_path(run.config.pki.dir)

    def renew_one(client: Application) -> None:
        must_restart = needs_restart(keystore, client.name)
        issue(keystore, client, now)
        directory = application.display_dir(run.config, client.name)
        run.ui.result(f"renewed {client.name}: copy {directory}/*.pem to its host")
        if must_restart:
            run.ui.result(f"then {RESTART_APPLICATION}")
        run.ui.line(
            "the old key stays valid until its certificate expires; if it has leaked,"
            " revoke the application and then add it again:"
            f" `inv client.revoke {client.name}`"
        )
        if client.kind.uses_gateway:
            run.ui.line(
                "its password is unchanged; for a new one:"
                f" `inv client.renew {client.name} --password`"
            )

    steps = []
    for client in clients:
        if application.is_revoked(keystore, client.name):
            revoked = Refused(
                f"{client.name} is revoked, so its certificate was not renewed",
                hint=f"to give it access again: `inv client.add {client.name}`",
                kind="client-revoked",
            )
            if name:
                raise revoked
            run.ui.warn(f"{revoked.message}; {revoked.hint}")
        elif items := plan(keystore, client, now):
            lines = [f"{item.action}  {pki}/{item.path}" for item in items]
            steps.append(Step(lines, partial(renew_one, client)))
    if execute_plan(run, steps, effects=()) is not None and not steps:
        run.ui.result("nothing to do: no application certificate expires soon")


def plan(
    keystore: Keystore, wanted: Application, now: datetime, csr: bytes = b""
) -> Sequence[FileAction]:
    """Return the changes that ``issue`` would make."""
    items = keystore.update(now, _leaf_request(keystore, wanted, csr), dry_run=True)
    path = f"{CLIENTS}/{wanted.name}/{CLIENT_CA}.pem"
    current = keystore.read(path)
    if current is None:
        items.append(FileAction(path, "make", MISSING))
    elif current != _ca_pem(keystore):
        items.append(FileAction(path, "renew", "the CA has changed"))
    return [item for item in items if item.action != "keep"]


def plan_all(keystore: Keystore, now: datetime) -> dict[str, Sequence[FileAction]]:
    return {
        client.name: plan(keystore, client, now)
        for client in application.read_all(keystore)
        if not application.is_revoked(keystore, client.name)
    }


def issue(keystore: Keystore, wanted: Application, now: datetime) -> None:
    """Write ca.pem, client.pem and client-key.pem for an application.

    A usable certificate that is not due for renewal is kept.
    """
    keystore.update(now, _leaf_request(keystore, wanted))
    directory = client_dir(keystore, wanted.name)
    with atomic_file.locked(keystore.directory):
        # Record the serial now, because the operator may overwrite the file with a
        # certificate from an external CA.
        revocation.record_serials(directory)
        ca = NewFile(directory / f"{CLIENT_CA}.pem", _ca_pem(keystore), 0o644)
        atomic_file.write([ca])


def needs_restart(keystore: Keystore, name: str, *, is_new: bool = False) -> bool:
    """Return whether the files that ``issue`` is about to write have a new CA file.

    During a CA rotation they always count as new, because an earlier run may have
    written a CA file that the application has not loaded yet. A missing file counts
    too, unless the application ``is_new``.
    """
    if current_stage(keystore.directory):
        return True
    current = keystore.read(f"{CLIENTS}/{name}/{CLIENT_CA}.pem")
    return not is_new if current is None else current != _ca_pem(keystore)


def days_left(keystore: Keystore, name: str, now: datetime) -> int | None:
    """Return the certificate's remaining days, or None if missing or unreadable."""
    try:
        return inspect(
            (client_dir(keystore, name) / "client.pem").read_bytes()
        ).days_left(now)
    except (OSError, PemError) as error:
        report_tolerated(error)
        return None


def _ca_pem(keystore: Keystore) -> bytes:
    """Return the client CA file, in the same form that the members receive it."""
    ca = keystore.cas()[0].ca
    return ca.certificate_pem if ca else b""


def _leaf_request(
    keystore: Keystore, wanted: Application, csr: bytes = b""
) -> dict[str, LeafRequest]:
    """Return the request for the application's certificate, keyed by its stem.

    The name becomes the CN, which etcd uses as the user name, unless the application
    connects through the JSON gateway.
    """
    name = wanted.name
    csr_path = client_dir(keystore, name) / CSR_FILE
    csr = csr or keystore.read(csr_path) or b""
    key = read_key(csr, str(csr_path)) if csr else None
    request = LeafRequest(
        "client", name, exact_names=True, for_gateway=wanted.kind.uses_gateway, key=key
    )
    return {f"{CLIENTS}/{name}/client": request}
