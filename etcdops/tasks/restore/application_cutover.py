"""Move applications from the old cluster to the new one after restore or recover.

Restoring a snapshot also rolls back the state that applications keep in etcd. Patroni
could act on stale leader keys and promote the wrong PostgreSQL node, and applications
could lose users or passwords that were created after the snapshot. The cutover edits
Patroni's keys before the restore, and afterward repairs the users, resumes Patroni and
waits for Kubernetes.
"""

from collections.abc import Container, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Self

from etcdops.errors import OpsError, Reason, Refused
from etcdops.formats.etcd_state.leases import Holdings, holdings_in
from etcdops.recovery.execution.restored_snapshot import edited_snapshot
from etcdops.recovery.replay.edit import edit_snapshot
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import hooks, state_keys
from etcdops.tasks.applications.base import KeysByName
from etcdops.tasks.applications.kubernetes import Kubernetes
from etcdops.tasks.applications.patroni import restore as patroni
from etcdops.tasks.applications.patroni.postgres import clusters_in
from etcdops.tasks.clients import application, users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.restore import passwords
from etcdops.tasks.restore.access_cutover import AccessCutover
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.passwords import PasswordMatch

PATRONI_DOCS = "docs/patroni.md#restore-a-cluster-that-patroni-uses"


@dataclass(frozen=True)
class ApplicationCutover:
    """The work that the applications need before and after one restore.

    Attributes:
        restored: The applications' keys in the snapshot.
        access: The changes to the snapshot's users and roles.
        as_it_is: Whether to restore Patroni's keys unedited (``--as-it-is``).
        present: The applications' keys in the old cluster, or None if they could not be
            read.
        is_copy: Whether the snapshot is from a different cluster. That cluster's
            applications keep using it, so they are not waited for or mentioned in
            hints.
        old_passwords: The applications whose password in pki.dir is known to be stale.
        leases: The leases in the snapshot, except those of Patroni and Kubernetes,
            which check their locks by reading them.
    """

    run: Run
    old: OldCluster
    snapshot: Snapshot
    restored: KeysByName
    access: AccessCutover
    as_it_is: bool
    present: KeysByName | None = None
    is_copy: bool = False
    old_passwords: Container[str] = ()
    leases: Holdings = field(default_factory=dict)

    @classmethod
    def plan(
        cls,
        run: Run,
        old: OldCluster,
        snapshot: Snapshot,
        *,
        as_it_is: bool = False,
        is_copy: bool = False,
        old_passwords: Container[str] = (),
        backups: Backups | None = None,
    ) -> Self:
        restored = state_keys.read_from_snapshot(snapshot.path)
        prefixes = [*clusters_in(restored), *state_keys.prefixes_of(run, "kubernetes")]
        if kubernetes := Kubernetes.find(restored):
            prefixes.append(kubernetes.prefix)
        cutover = cls(
            run,
            old,
            snapshot,
            restored,
            AccessCutover.plan(run, old, snapshot, backups, is_copy=is_copy),
            as_it_is,
            is_copy=is_copy,
            old_passwords=old_passwords,
            leases=holdings_in(snapshot.path, tuple(map(str.encode, prefixes))),
        )
        return cutover._with_keys_of(old)

    def refreshed(self, old: OldCluster) -> Self:
        """Return a copy with the cluster's keys and users, if they can be read."""
        return replace(self._with_keys_of(old), access=self.access.refreshed(old))

    def _with_keys_of(self, old: OldCluster) -> Self:
        prefixes = clusters_in(self.restored)
        reading = (
            state_keys.read_from_cluster(self.run, *prefixes)
            if old.with_quorum
            else None
        )
        present = reading.keys if reading else self.present
        return replace(self, old=old, present=present)

    @cached_property
    def postgres(self) -> list[patroni.PreservedCluster]:
        return (
            []
            if self.as_it_is
            else patroni.clusters_to_preserve(self.present or {}, self.restored)
        )

    @cached_property
    def _kubernetes(self) -> Kubernetes | None:
        known = Kubernetes.after_restore_of(self.restored, self.present or {})
        original = Kubernetes.find(self.restored) if self.is_copy else None
        if known and original and {*known.servers} <= {*original.servers}:
            known = None  # the copy has no API server of its own
        # A kubeadm cluster always runs Kubernetes, even if its keys were not found
        # because they use a custom prefix.
        return known or (Kubernetes("", ()) if self.old.is_kubeadm else None)

    @cached_property
    def _without_user(self) -> list[Application]:
        """The applications from client.add that have no user in the snapshot."""
        return [
            client
            for client in application.read_all(self.run.keystore)
            if client.name not in self.access.restored.users
        ]

    def allows_user(self, name: str) -> bool:
        """Return whether the snapshot has this user or authentication will be off."""
        return name in self.access.restored.users or not self.access.ends_on

    @property
    def failed_users(self) -> list[Reason]:
        return self.access.failures

    @cached_property
    def _passwords(self) -> dict[str, PasswordMatch]:
        return passwords.compare(self.run.keystore, self.snapshot.path)

    @property
    def known_passwords(self) -> list[str]:
        """The applications that end up with a password that pki.dir has or once had."""
        known = self._passwords
        names = [name for name in known if known[name] is not PasswordMatch.UNKNOWN]
        return names + [client.name for client in self.access.to_recreate]

    @cached_property
    def _with_newer_password(self) -> list[Application]:
        return [
            client
            for client in application.read_all(self.run.keystore)
            if self._passwords.get(client.name) is PasswordMatch.FORMER
            and client.name not in self.old_passwords
        ]

    def reasons_against(self) -> Iterator[Refused]:
        """Yield a refusal for each way in which PostgreSQL could lose commits."""
        for cluster in clusters_in(self.present or {}).values():
            if self.as_it_is and cluster.nodes:
                yield Refused(
                    f"{cluster} is running, and restoring its old keys could promote"
                    " the wrong node",
                    hint=f"omit --as-it-is; see {PATRONI_DOCS}",
                    kind="patroni-runs",
                )
        # Patroni cannot be paused if its keys are available from neither a member nor
        # the snapshot.
        is_newer = any(client.program == "patroni" for client in self._without_user)
        if is_newer and self.present is None and not (self.postgres or self.as_it_is):
            yield Refused(
                "the snapshot predates Patroni and no member can report which node is"
                " the primary, so a lagging replica could be promoted",
                hint=f"use a later backup; otherwise, see {PATRONI_DOCS}",
                kind="patroni-unknown",
            )

    @property
    def lines(self) -> list[str]:
        """The plan lines that describe the cutover."""
        lines = [line for kept in self.postgres for line in kept.lines]
        if self.as_it_is:
            lines.append(
                "restore Patroni's old keys (Patroni must be stopped on all nodes)"
            )
        if self._kubernetes:
            lines.append(f"wait for {self._kubernetes}, which is also rolled back")
        if self.leases:
            lines.append("end the leases of clients whose locks may have changed")
        lines += self.access.lines
        return lines + [
            f"reapply the current password of {client.name}"
            for client in self._with_newer_password
        ]

    def data(self, work: Path) -> Snapshot:
        """Return the snapshot to restore, with its users and Patroni's keys edited."""
        snapshot = self.access.restrict(self.snapshot, work)
        if not self.postgres:
            return snapshot
        with edit_snapshot(EtcdLocator(self.run, work), snapshot) as editor:
            for prefix, values in patroni.keys_by_prefix(self.postgres).items():
                editor.replace(prefix, values)
            editor.drop_history()  # or a watch could still see an old leader
            return edited_snapshot(snapshot, editor.save(work / "for-patroni.db"))

    def finish(self) -> list[Reason]:
        """Complete the cutover in the restored cluster and return the follow-ups."""
        with self.warn_on_failure():
            return self._finish(self.run.without_password())

    @contextmanager
    def warn_on_failure(self) -> Iterator[None]:
        """Warn that Patroni may still be paused if the block raises an exception."""
        try:
            yield
        except BaseException:
            if self.postgres:
                self.run.ui.warn(
                    "the data is restored, but Patroni may still be paused; to see"
                    " what to do: `inv doctor`"
                )
            raise

    def _finish(self, run: Run) -> list[Reason]:
        self.access.finish()
        for client in self._with_newer_password:
            command = users_and_roles.new_password(client)
            password = application.read_password(run.keystore, client.name)
            try:
                users_and_roles.change(run, run.names[0], [command], password)
            except OpsError as error:  # Patroni must still be resumed
                what = f"{client.name} still has the password from the snapshot"
                hint = f"`inv client.renew {client.name} --password`"
                run.warn_and_continue(str(error), Reason(what, hint))
        to_do = [
            Reason(
                f"{name} keeps the password from the snapshot, which is not in"
                f" {run.config.pki.dir}",
                f"only if it cannot log in: `inv client.renew {name} --password`",
            )
            for name in self._passwords
            if name not in self.known_passwords
        ]
        postgres = [
            kept for kept in self.postgres if kept.runs_here or not self.is_copy
        ]
        if postgres:
            to_do += hooks.report_recovery(run, patroni.resume(run, postgres))
        if self._kubernetes:
            to_do += hooks.report_recovery(run, self._kubernetes.wait(run))
            to_do += self._kubernetes.left_to_do(run, in_pods=self.old.is_kubeadm)
        return to_do
