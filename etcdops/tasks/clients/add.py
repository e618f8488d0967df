"""The ``client.add`` task: set up an application's files, etcd user and role."""

import shlex
from collections.abc import Sequence
from pathlib import Path

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.errors import UsageError
from etcdops.formats.etcd import credentials
from etcdops.pki import passwords
from etcdops.pki.client_advice import RESTART_APPLICATION
from etcdops.pki.keystore import FileAction
from etcdops.pki.layout import APPLICATION
from etcdops.pki.signing_requests import read_key
from etcdops.remote.cluster import certificates, host_changes
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.runs.run import Run, password_prompt
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.clients import (
    application,
    auth,
    certificate,
    enforcement,
    users_and_roles,
)
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access
from etcdops.tasks.deploy.plan import require_matching_pki_dir


def add(
    run: Run,
    name: str,
    prefix: str = "",
    program: str = "",
    csr: str = "",
    *,
    read_only: bool | None = None,
    with_password: bool = False,
    unenforced: bool = False,
) -> None:
    """Give an application access, or update an existing one to match the options.

    The files are written before etcd is changed, so that a run that follows an
    interrupted one finds the same password and can continue. The exception is an
    existing application's record, which is written last because the old record shows
    which permissions still have to be revoked. If authentication has to be enabled,
    that comes first, so that no certificate ever has more access than it should.
    """
    _require_ca(run)
    keystore = run.keystore
    existing = application.read(keystore, name)
    wanted = application.from_options(
        run.config, name, prefix, program, existing, read_only, password=with_password
    )
    if read_only and wanted.program:
        raise UsageError(
            f"--read-only cannot be used with {wanted.program}", hint="omit --read-only"
        )
    directory = application.client_dir(keystore, name)
    request = _read_request(run, csr, directory) if csr else b""
    member, access = users_and_roles.read(run, [name])
    _require_matching_pki_dir(run, member)
    now = run.now()
    planned = certificate.plan(keystore, wanted, now, request)
    must_restart = certificate.needs_restart(keystore, name, is_new=not existing)
    if not existing:
        preflight.refuse(users_and_roles.conflict_refusals(wanted, access))
    enable = []
    if access.on:
        enable = auth.finish_enabling(run, access)
    elif not unenforced and _grants_limit(run, wanted, existing, access, planned):
        enable = enforcement.enable_steps(run, name, wanted)
    is_enforced = access.on or bool(enable)

    password, is_new = _choose_password(run, wanted, existing)
    commands = users_and_roles.plan(wanted, access, existing, new_password=is_new)
    contents = application.files(run.config, directory, wanted, password, is_enforced)
    history = passwords.history(keystore.directory, name)
    # Keep a revoked application's password history, since its old directory may be
    # deleted.
    if is_new and history.data:
        contents.insert(0, history)
    if request:
        contents.append(NewFile(directory / certificate.CSR_FILE, request, 0o644))
    files = atomic_file.outdated(contents)

    record = [file for file in files if existing and file.path.name == APPLICATION]

    def write_files() -> None:
        application.write(run.keystore, [file for file in files if file not in record])
        certificate.issue(keystore, wanted, now)

    def ask() -> None:
        if existing:
            lost = users_and_roles.losses(wanted, access, existing, new_password=is_new)
            _confirm_losses(run, wanted, existing, lost)
        if is_enforced and not access.on:
            credentials.confirm_password(run.credentials, password_prompt())

    pki = run.config.display_path(run.config.pki.dir)
    shown = application.display_dir(run.config, name)
    lines = [f"{item.action}  {pki}/{item.path}  ({item.why})" for item in planned]
    lines += [f"write  {shown}/{file.path.name}" for file in files]
    steps = [
        *enable,
        Step(lines, write_files),
        users_and_roles.step(run, member, commands, password),
        Step([], lambda: application.write(run.keystore, record)),
    ]
    if wanted.prefix_warning:
        run.ui.warn(wanted.prefix_warning)
    if execute_plan(run, steps, ask, effects=()) is None:
        return

    section = wanted.kind.section
    copy_note = f"; {section} explains where to copy them" if section else ""
    run.ui.result(f"the files that {name} needs are in {shown}{copy_note}")
    if must_restart:
        run.ui.result(f"after you copy them, {RESTART_APPLICATION}")
    if wanted.password:
        run.ui.result(
            f"it logs in as {name}, with the password in {shown}/{passwords.PASSWORD}"
        )
    elif wanted.kind.may_use_gateway:
        run.ui.result("if it uses etcd's HTTP API instead of gRPC, add --password")
    run.ui.result(wanted.describe(is_enforced))


def _grants_limit(
    run: Run,
    wanted: Application,
    existing: Application | None,
    access: Access,
    planned: Sequence[FileAction],
) -> bool:
    """Return whether the run issues a limited certificate, or sets a new limit.

    A run that only updates the other files, such as the endpoints, does neither.
    """
    registered = application.read_unrevoked(run.keystore)
    others = [client for client in registered if client.name != wanted.name]
    if wanted not in enforcement.limited([*others, wanted]):
        return False
    issues = any(item.path.endswith("/client.pem") for item in planned)
    return issues or wanted != existing or wanted.name not in access.users


def _confirm_losses(
    run: Run, wanted: Application, existing: Application, lost: list[str]
) -> None:
    if not lost:
        return
    what = f"{wanted.name} will lose {', and '.join(lost)}"
    if wanted.prefix != existing.prefix and wanted.role == existing.role:
        grant = users_and_roles.required_permissions(wanted)[0].grant(wanted.name)
        what += f"; to add a second prefix instead: `inv etcdctl {shlex.join(grant)}`"
    run.confirm(what)


def _require_ca(run: Run) -> None:
    certificates.require_tls(run)
    if run.keystore.cas()[0].ca is None:
        raise UsageError(
            f"{run.config.pki.dir}: there is no CA",
            hint=(
                "copy this directory from the machine that deployed the cluster; for"
                " a new cluster: `inv deploy`"
            ),
        )


def _require_matching_pki_dir(run: Run, member: str) -> None:
    """Raise ``Refused`` if pki.dir is stale or belongs to a different cluster.

    ``member`` would reject a certificate issued from such a directory.
    """
    facts = {member: run.fleet.on(member, read_facts)}
    wanted = host_changes.desired_states(run, facts)
    require_matching_pki_dir(wanted, restarts=True)


def _choose_password(
    run: Run, wanted: Application, existing: Application | None
) -> tuple[str, bool]:
    """Return the password ('' if none is needed) and whether to set it in etcd."""
    if not wanted.kind.uses_gateway:
        return "", False
    stored = application.read_password(run.keystore, wanted.name)
    if not stored:
        return application.generate_password(), True
    # An interrupted run may have written the file without updating etcd.
    return stored, existing is not None and not existing.kind.uses_gateway


def _read_request(run: Run, name: str, directory: Path) -> bytes:
    """Read the application's CSR; raise ``UsageError`` if it is unusable."""
    path = Path(name).expanduser()
    try:
        request = path.read_bytes()
    except OSError as error:
        raise UsageError(
            f"--csr={name}: {error.strerror or error}",
            hint="pass the path of the signing request",
        ) from None
    read_key(request, str(path))
    key = directory / "client-key.pem"
    if local_files.exists(key) and key in run.sync.lost:
        atomic_file.remove(key)  # the operator had deleted it, as the hint below asks
    if local_files.exists(key):
        raise UsageError(
            f"{key}: this application already has a key that was generated here",
            hint="delete this file first",
        )
    return request
