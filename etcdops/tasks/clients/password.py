"""``client.renew --password``: replace an application's password."""

from functools import partial

from etcdops import atomic_file
from etcdops.errors import Refused, UsageError
from etcdops.pki import passwords
from etcdops.remote.cluster import certificates
from etcdops.remote.runs.client_impact import NewLogin
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.clients import application, users_and_roles


def renew_password(run: Run, name: str) -> None:
    """Generate a new password for the application and set it in etcd.

    The old password stops working immediately, because etcd keeps only one per user.
    The files are written first, so that etcd never has a password that was not saved.
    """
    certificates.require_tls(run)
    if not name:
        raise UsageError("missing: 'name'", hint="`inv client.renew NAME --password`")
    client = application.find(run.keystore, name)
    if not client.kind.uses_gateway:
        raise UsageError(
            f"{name} has no password: it logs in with its certificate",
            hint=(
                f"to renew the certificate: `inv client.renew {name}`; for a client of"
                f" the HTTP API: `inv client.add {name} --password`"
            ),
        )
    member, access = users_and_roles.read(run, [name])
    if name not in access.users:
        raise Refused(
            f"etcd has no user for {name}",
            hint=f"`inv client.add {name}`",
            kind="client-without-user",
        )
    password = application.generate_password()
    directory = application.client_dir(run.keystore, name)
    contents = application.files(run.config, directory, client, password, access.on)
    # The history lets a restore recognize the password in a backup as an older one.
    history = passwords.history(run.keystore.directory, name)
    files = atomic_file.outdated([history, *contents])
    write = partial(application.write, run.keystore, files)
    shown = application.display_dir(run.config, name)
    command = users_and_roles.new_password(client)
    steps = [
        Step([f"write  {shown}/{file.path.name}" for file in files], write),
        users_and_roles.step(run, member, [command], password),
    ]
    effects = [NewLogin(client.prefix)] if access.on else []
    if execute_plan(run, steps, effects=effects) is not None:
        when = "now: the old one" if access.on else "before auth-enable: the old one"
        run.ui.result(
            f"give {name} the password in {shown}/{passwords.PASSWORD} {when} no"
            " longer works"
        )
