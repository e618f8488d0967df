"""The ``client.list`` task: list the applications and compare them with etcd."""

from datetime import datetime
from typing import Any

from etcdops.errors import OpsError
from etcdops.output.footnotes import Footnotes
from etcdops.pki.keystore import Keystore
from etcdops.remote.runs.run import Run
from etcdops.tasks.clients import application, certificate, users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access


def list_(run: Run) -> None:
    """Show every application with its permissions and certificate expiry.

    If the cluster does not respond, show the local records anyway, then raise the
    error. It is only a warning if there are no applications.
    """
    skipped = [*application.unreadable_warnings(run.keystore)]
    for warning in skipped:
        run.ui.warn(warning)
    clients = application.read_all(run.keystore)
    access: Access | None = None
    query_error: OpsError | None = None
    try:
        _, access = users_and_roles.read(run, [client.name for client in clients])
    except OpsError as error:
        query_error = error
    other_users = users_and_roles.unknown_users(run, access) if access else []
    rows = [_row(run.keystore, client, access, run.now()) for client in clients]

    def show() -> None:
        if not (rows or skipped):
            run.ui.result(
                "no applications are registered in this directory; to add one:"
                " `inv client.add NAME --prefix=/NAME/`"
            )
            return
        footnotes = Footnotes()
        lines = [
            (
                client.name,
                client.prefix,
                client.rights,
                "no certificate" if row["days_left"] is None else str(row["days_left"]),
                footnotes.cell(_sync_status(client, row, access)),
            )
            for client, row in zip(clients, rows, strict=True)
        ]
        run.ui.table(("name", "prefix", "rights", "days left", "cluster"), lines)
        for footnote in footnotes:
            run.ui.result(footnote)
        if access and not access.on:
            run.ui.warn(
                "authentication is off, so every application has full access; to"
                " change that: `inv auth-enable`"
            )

    document = {"authentication": access.on if access else None, "clients": rows}
    run.emit(document | {"other_users": other_users}, show)
    if other_users:
        run.ui.warn(
            f"etcd has users that are not recorded in {run.config.pki.dir}:"
            f" {', '.join(other_users)}; {users_and_roles.ADDED_ELSEWHERE_HINT}"
        )
    if query_error and clients:
        raise query_error
    if query_error:
        run.ui.warn(f"could not list etcd's users: {query_error}")


def _row(
    keystore: Keystore, client: Application, access: Access | None, now: datetime
) -> dict[str, Any]:
    due = [
        item.why
        for item in certificate.plan(keystore, client, now)
        if item.action == "renew"
    ]
    difference = users_and_roles.difference(client, access) if access else ""
    return {
        "name": client.name,
        "program": client.program,
        "prefix": client.prefix,
        "rights": client.rights,
        "days_left": certificate.days_left(keystore, client.name, now),
        "renew": due[0] if due else "",
        "agrees": not difference if access else None,
        "difference": difference,
    }


def _sync_status(
    client: Application, row: dict[str, Any], access: Access | None
) -> str:
    if row["renew"]:
        return (
            f"needs a new certificate ({row['renew']});"
            f" `inv client.renew {client.name}`"
        )
    if access is None:
        return "unknown"
    # Suggest client.add only if something is missing, since it does not remove extra
    # permissions.
    advice = (
        f"; `inv client.add {client.name}`"
        if users_and_roles.plan(client, access)
        else ""
    )
    return f"{row['difference']}{advice}" if row["difference"] else "agrees"
