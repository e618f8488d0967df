"""Give a restored cluster today's authentication state, users and permissions.

Access is taken away in the snapshot itself, so that the new cluster never serves with
too much of it. Once the cluster runs, it is compared again, and what is missing is
added. That second step alone is sufficient if the snapshot could not be edited.
"""

import secrets
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Self

from etcdops.errors import NeedsAttention, OpsError, Reason, join_reasons
from etcdops.formats.etcd_state.snapshots import users_in
from etcdops.pki.auth_record import AuthRecord
from etcdops.recovery.execution.restored_snapshot import edited_snapshot
from etcdops.recovery.replay.edit import edit_snapshot
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup
from etcdops.remote.hosts.run_etcdctl import etcdctl
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import run_steps
from etcdops.tasks.clients import application, auth, enforcement, users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access
from etcdops.tasks.restore import passwords, permissions
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.permissions import Excess
from etcdops.tolerated import tolerate

STILL_OFF = Reason(
    "authentication is off, so every client has full access", "`inv auth-enable`"
)
STILL_ON = Reason("authentication is on again", "`inv auth-disable`")
TOO_MUCH_ACCESS = Reason(
    "applications may have their permissions from the snapshot", "`inv client.list`"
)


@dataclass(frozen=True)
class AccessCutover:
    """The changes to the users and roles of one restored snapshot.

    Attributes:
        restored: The users and roles in the snapshot.
        was_on: Whether pki.dir or a snapshot shows that authentication should be on.
        present: Those in the old cluster, or None if they could not be read.
        other_logins: The applications whose user in the snapshot has a password
            although it should have none, or the reverse.
        recorded_users: The manually created users, according to earlier observations.
        failures: The access that ``finish`` could not restore or take away.
    """

    run: Run
    restored: Access
    was_on: bool = False
    present: Access | None = None
    other_logins: Collection[str] = ()
    recorded_users: Collection[str] = ()
    failures: list[Reason] = field(default_factory=list)

    @classmethod
    def plan(
        cls,
        run: Run,
        old: OldCluster,
        snapshot: Snapshot,
        backups: Backups | None,
        *,
        is_copy: bool = False,
    ) -> Self:
        record = AuthRecord.read(run.keystore)
        # Another cluster's auth revisions cannot be compared, and a stale directory may
        # have missed a later auth-enable.
        if is_copy or run.sync.stale:
            record = record.model_copy(update={"disabled_at": 0})
        users = users_in(snapshot.path)
        was_on = record.enabled or permissions.is_still_enabled(users, record)
        recorded_users: Collection[str] = record.users
        present = _read_old(run, old)
        queried_id = old.recorded_id if present else None
        later = None if was_on else _later_backup(backups, queried_id, snapshot)
        if later and permissions.is_still_enabled(newest := users_in(later), record):
            was_on = True
            recorded_users = auth.manual_users(run, permissions.access_of(newest))
        return cls(
            run,
            permissions.access_of(users),
            was_on,
            present,
            other_logins=passwords.with_other_login(run.keystore, snapshot.path),
            recorded_users=recorded_users,
        )

    @classmethod
    def of_restored_cluster(cls, run: Run) -> Self:
        """Plan for a cluster that an interrupted run has restored already."""
        access = _read(run.without_password())
        record = AuthRecord.read(run.keystore)
        return cls(run, access, record.enabled or access.on)

    def refreshed(self, old: OldCluster) -> Self:
        """Return a copy with the old cluster's current users, if they can be read."""
        return replace(self, present=_read_old(self.run, old) or self.present)

    @property
    def _should_be_on(self) -> bool:
        # A cluster that has it off proves nothing, because it may be a new, empty one.
        return self.was_on or bool(self.present and self.present.on)

    @property
    def ends_on(self) -> bool:
        """Whether the restored cluster will have authentication enabled.

        Without TLS, removing auth.user is the documented way out of a lost password.
        """
        config = self.run.config
        return self._should_be_on and bool(config.cluster.tls or config.auth.user)

    @property
    def _applications(self) -> list[Application]:
        """Not cached, because the restore may add revocations to pki.dir."""
        return application.read_unrevoked(self.run.keystore)

    @property
    def _today(self) -> Access:
        present = self.present or Access()
        return permissions.todays_access(self._to_update, present, self.restored)

    @property
    def _to_update(self) -> list[Application]:
        """The applications to bring in line; a stale record may be the older one."""
        is_stale = self.run.sync.stale
        return [
            client
            for client in self._applications
            if not (is_stale and client.name in self.restored.users)
        ]

    def _excess(self, access: Access) -> Excess:
        # A stale directory may not know that the application was added again.
        run = self.run
        revoked = set() if run.sync.stale else application.revoked_names(run.keystore)
        if self.present:
            revoked -= self.present.all_users  # the name is in use again
        today = self._today
        return Excess.find(access, today, revoked, self.other_logins)

    @property
    def to_recreate(self) -> list[Application]:
        """The applications that get a new user."""
        return [
            client
            for client in self._to_update
            if client.name not in self.restored.users
            or client.name in self.other_logins
        ]

    @cached_property
    def missing_users(self) -> list[str]:
        """The manually created users that the snapshot does not have."""
        names = {*auth.manual_users(self.run, self.present or Access())}
        is_known = self.restored.on or (self.present and self.present.on)
        if not is_known:
            names.update(self.recorded_users)
        return sorted(names - self.restored.all_users)

    @property
    def lines(self) -> list[str]:
        """The plan lines that describe the changes."""
        lines = []
        if self.ends_on and not self.restored.on:
            lines.append("keep authentication on, although it is off in the snapshot")
        if self.restored.on and not self.ends_on:
            lines.append("keep authentication off, although it is on in the snapshot")
        recreated = [client.name for client in self.to_recreate]
        excess = self._excess(self.restored)
        for name in excess.users:
            if name not in recreated:
                lines.append(
                    f"keep {name} revoked, although it has a user in the snapshot"
                )
        lines += [f"take the role {role} from {user}" for user, role in excess.roles]
        for role, permission in excess.permissions:
            key = permission.key.decode(errors="replace")
            lines.append(f"revoke the former permission of {role} for {key}")
        today = self._today
        for client in self._to_update:
            if client.name in recreated:
                lines.append(f"recreate the user and role of {client.name}")
            elif permissions.grants(client, self.restored, today):
                lines.append(f"grant {client.name} its current permissions")
        return lines

    def warnings(self) -> Iterator[str]:
        if self._should_be_on and not self.ends_on:
            yield (
                "authentication will be off, so every client will have full access; to"
                " keep it on without TLS, set auth.user in config.yaml"
            )
        elif not self.ends_on and (limited := enforcement.limited(self._applications)):
            names = ", ".join(client.name for client in limited)
            yield f"authentication will be off, so {names} will have full access"
        if self.missing_users:
            yield self._missing_users_reason.message

    @property
    def _missing_users_reason(self) -> Reason:
        return Reason(
            "the snapshot does not have these manually created users:"
            f" {', '.join(self.missing_users)}",
            "create them again: see docs/access.md#create-a-user-manually",
        )

    def restrict(self, snapshot: Snapshot, work: Path) -> Snapshot:
        """Return ``snapshot`` without the access that it should no longer grant."""
        run = self.run
        if self.present and self.present.on:
            # A run that completes this one can no longer query the old cluster.
            auth.record_enabled(run, self.present)
        excess = self._excess(self.restored)
        # Without TLS, the new cluster could be checked only with auth.user's password,
        # which must not be written to a file.
        enables = self.ends_on and not self.restored.on and run.config.cluster.tls
        if not (enables or (self.ends_on and excess.commands)):
            return snapshot
        try:
            with edit_snapshot(EtcdLocator(run, work), snapshot) as editor:
                for user in excess.users:
                    editor.delete_user(user)
                for role in excess.unused_roles:
                    editor.delete_role(role)
                for user, role in excess.roles:
                    editor.revoke_role(user, role)
                for role, permission in excess.permissions:
                    editor.revoke_permission(role, permission.key, permission.end)
                if enables:
                    editor.enable_authentication(secrets.token_urlsafe(24))
                return edited_snapshot(snapshot, editor.save(work / "restricted.db"))
        except OpsError as error:
            run.ui.warn(
                "clients will have the snapshot's permissions for the first seconds,"
                f" because it could not be edited: {error.summary}"
            )
            return snapshot

    def finish(self) -> None:
        """Update the running cluster, and add any problem to ``failures``."""
        run = self.run.without_password()
        try:
            access = _read(run)
        except OpsError as error:
            if self.lines:
                self._fail(error, TOO_MUCH_ACCESS)
            return
        try:
            self._set_authentication(access)
        except OpsError as error:
            self._fail(error, STILL_OFF if self.ends_on else STILL_ON)
        excess = self._excess(access)
        try:
            users_and_roles.change(run, run.names[0], excess.commands)
            access = _read(run) if excess.commands else access
        except OpsError as error:
            self._fail(error, TOO_MUCH_ACCESS)
        today = self._today
        for client in self._to_update:
            self._grant(run, client, permissions.grants(client, access, today))
        # If the snapshot has users of its own, losing later ones is the purpose of a
        # rollback, for example after a break-in. They were listed beforehand.
        if self.missing_users and self.ends_on and not self.restored.on:
            self.failures.append(self._missing_users_reason)

    def _set_authentication(self, access: Access) -> None:
        run = self.run
        by_certificate = run.without_password()
        if self.ends_on and not access.on:
            run_steps(auth.enable_steps(run, access))
        elif self.ends_on and not self.restored.on and run.credentials.user:
            # The edit of the snapshot has created only root, with a random password.
            commands = auth.user_commands(run.credentials, None, access.all_users)
            for command, stdin in commands.items():
                etcdctl(by_certificate.fleet[run.names[0]], *command, stdin=stdin)
        elif access.on and not self.ends_on:
            etcdctl(by_certificate.fleet[run.names[0]], "auth", "disable")
        record = AuthRecord.read(run.keystore)
        if self.ends_on and not record.enabled:
            auth.record_enabled(run, access)
        elif not self.ends_on and record != AuthRecord():
            # The restore has also rewound the auth revision.
            auth.record_disabled(by_certificate)

    def _grant(
        self, run: Run, client: Application, commands: Sequence[users_and_roles.Command]
    ) -> None:
        name = client.name
        try:
            password = application.read_password(run.keystore, name)
            users_and_roles.change(run, run.names[0], commands, password)
        except OpsError as error:
            what = f"{name} is missing its user or permissions"
            self._fail(error, Reason(what, f"`inv client.add {name}`"))

    def _fail(self, error: OpsError, reason: Reason) -> None:
        """Report a problem without raising it, since Patroni must still be resumed."""
        self.run.warn_and_continue(str(error), reason)
        if self.ends_on or reason is STILL_ON:
            self.failures.append(reason)


def carry_over_access(run: Run) -> None:
    """Give a new, empty cluster the access limits of the project's previous one."""
    cutover = AccessCutover.of_restored_cluster(run)
    if cutover.restored.all_users:
        return  # the cluster is not new, and only had members added
    cutover.finish()
    if cutover.failures:
        raise NeedsAttention(
            f"the cluster is running, but {join_reasons(cutover.failures)}"
        )


def _read(run: Run) -> Access:
    names = {client.name for client in application.read_all(run.keystore)}
    return users_and_roles.read(run, names | application.revoked_names(run.keystore))[1]


def _read_old(run: Run, old: OldCluster) -> Access | None:
    if old.with_quorum:
        with tolerate(OpsError):
            return _read(run.only(old.with_quorum))
    return None


def _later_backup(
    backups: Backups | None, queried_id: str | None, snapshot: Snapshot
) -> Path | None:
    """Fetch the newest backup if it is the only evidence of the last cluster's users.

    pki.dir has no record if authentication was enabled with etcdctl, by an earlier
    release, or from another project directory. ``queried_id`` is the cluster that has
    just reported its users, if any.
    """
    if not backups:
        return None
    try:
        timelines = backups.repository.catalog().followed
        newest = next((line.bases[-1] for line in timelines if line.bases), None)
        if not newest or newest.sha256 == snapshot.info.sha256:
            return None
        is_known = queried_id == newest.cluster_id
        own = snapshot.manifest
        is_same_cluster = own and own.cluster_id == newest.cluster_id
        if is_known or (is_same_cluster and snapshot.info.revision > newest.revision):
            return None
        return backups.find(Backup(newest.name)).path
    except OpsError as error:
        backups.run.ui.warn(
            "could not check whether authentication was enabled after this snapshot:"
            f" {error.summary}"
        )
        return None
