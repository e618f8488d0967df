"""client.add: a certificate for one application, its user and role in etcd, and its
configuration."""

from __future__ import annotations

from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import UsageError
from etcdops.pki import passwords
from etcdops.pki.layout import APPLICATION
from etcdops.pki.signing_requests import read_key
from etcdops.remote.cluster import certificates, host_changes
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, carry_out
from etcdops.tasks.clients import application, certificate, users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.deploy import deploy


def add(
    run: Run,
    name: str,
    prefix: str = "",
    program: str = "",
    csr: str = "",
    *,
    read_only: bool | None = None,
) -> None:
    """Give an application access, or bring an existing one to what is asked for now.

    The files come first: if the run is killed, the next one finds the same password,
    and continues. Only the record of an existing application comes last, because it
    says what etcd must still take away.
    """
    _require_ca(run)
    keystore = run.keystore
    known = application.read(keystore, name)
    wanted = application.choose(run.config, name, prefix, program, known, read_only)
    if read_only and wanted.program:
        raise UsageError(
            f"--read-only does not fit {wanted.program}", hint="leave it out"
        )
    folder = application.folder_of(keystore, name)
    request = _read_request(csr, folder) if csr else b""
    member, present = users_and_roles.read(run, [name])
    _refuse_unfit_pki_folder(run, member)
    now = run.now()
    planned = certificate.plan(keystore, wanted, now, request)
    if not known:
        preflight.refuse(users_and_roles.reasons_against(wanted, present))

    password, is_new = _password(run, wanted, known)
    commands = users_and_roles.plan(wanted, present, known, new_password=is_new)
    contents = application.files(run.config, folder, wanted, password, present.on)
    history = passwords.history(keystore.folder, name)
    if is_new and history.data:  # it was revoked, and its old folder may be deleted
        contents.insert(0, history)
    if request:
        contents.append(NewFile(folder / certificate.REQUEST, request, 0o644))
    files = atomic_file.outdated(contents)

    record = [file for file in files if known and file.path.name == APPLICATION]

    def write_files() -> None:
        application.write(run.keystore, [file for file in files if file not in record])
        certificate.issue(keystore, wanted, now)

    pki = run.config.shown(run.config.pki.dir)
    shown = application.shown_folder(run.config, name)
    lines = [f"{item.action}  {pki}/{item.path}  ({item.why})" for item in planned]
    lines += [f"write  {shown}/{file.path.name}" for file in files]
    steps = [
        Step(lines, write_files),
        users_and_roles.step(run, member, commands, password),
        Step([], lambda: application.write(run.keystore, record)),
    ]
    if wanted.prefix_warning:
        run.ui.warn(wanted.prefix_warning)
    if carry_out(run, steps, effects=()) is None:
        return

    section = wanted.kind.section
    what = f"; {section} says where to copy them" if section else ""
    run.ui.result(f"the files that {name} needs are in {shown}{what}")
    run.ui.result(wanted.describe(present.on))


def _require_ca(run: Run) -> None:
    certificates.require_tls(run)
    if run.keystore.cas()[0].ca is None:
        raise UsageError(
            f"{run.config.pki.dir}: there is no CA",
            hint=(
                "copy the folder from the machine that has deployed the cluster; for a"
                " new cluster: `inv deploy`"
            ),
        )


def _refuse_unfit_pki_folder(run: Run, member: str) -> None:
    """``Refused`` if pki.dir is an older copy, or that of another cluster: ``member``
    would not accept a certificate from there."""
    facts = {member: run.fleet.on(member, read_facts)}
    wanted = host_changes.desired_states(run, facts)
    deploy.refuse_unfit_pki_folder(wanted, restarts=True)


def _password(
    run: Run, wanted: Application, known: Application | None
) -> tuple[str, bool]:
    """Its password, '' if it needs none; and whether etcd must be told it."""
    if not wanted.kind.uses_gateway:
        return "", False
    kept = application.password_of(run.keystore, wanted.name)
    if not kept:
        return application.make_password(), True
    # A run that was killed may have written the file, and not told etcd.
    return kept, known is not None and not known.kind.uses_gateway


def _read_request(name: str, folder: Path) -> bytes:
    """The application's own signing request; ``UsageError`` if it cannot be used."""
    path = Path(name).expanduser()
    try:
        request = path.read_bytes()
    except OSError as error:
        raise UsageError(
            f"--csr={name}: {error.strerror or error}",
            hint="name the file with the request",
        ) from None
    read_key(request, str(path))
    key = folder / "client-key.pem"
    if key.exists():
        raise UsageError(
            f"{key}: this application already has a key from here",
            hint="delete this file first",
        )
    return request
