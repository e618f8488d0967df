"""Detect and report the damage from restoring with a stale project directory.

A stale pki.dir may be missing CAs, revocations or passwords, which locks applications
out or lets revoked clients back in. The project directory sync never blocks a restore,
and new hosts have nothing to compare pki.dir with, so it is compared with the store and
the snapshot instead.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Self

from etcdops.errors import OpsError, Reason, Unhealthy, join_reasons
from etcdops.output import count
from etcdops.pki import revocation
from etcdops.pki.layout import REVOKED
from etcdops.recovery.project_dir import enforced
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.directory import ProjectDir
from etcdops.recovery.project_dir.enforced import Enforced
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.tasks.clients.application import PROGRAMS
from etcdops.tasks.restore.application_cutover import ApplicationCutover

STALE_DIR_DOC = "docs/team.md#restore-from-a-stale-directory"
CA_MISMATCH = Reason(
    "applications are locked out because the cluster does not trust the CAs that"
    " issued their certificates",
    STALE_DIR_DOC,
)


@dataclass(frozen=True)
class StaleDirectory:
    """What pki.dir was missing before the restore; nothing if it is up to date."""

    run: Run
    comparison: StoreComparison
    enforced: Enforced = field(default_factory=Enforced)

    @classmethod
    def find(cls, repository: Repository) -> Self:
        run = repository.run
        stale = cls(run, StoreComparison(ProjectDir(run.config), History()))
        try:
            # An unreadable store lists no backups, and that error is reported
            # separately.
            if repository.manifests():
                stale = cls(run, StoreComparison.read(run.config, repository.store))
        except (OpsError, OSError) as error:
            run.ui.warn(
                f"could not check whether this directory is up to date: {error}"
            )
        if not repository.manifests() or not stale._local_pki.cas:
            return stale
        checked = enforced.check(stale.comparison, repository.catalog())
        return replace(stale, enforced=checked)

    def with_backup(self, backup: Manifest | None) -> Self:
        """Return a copy that includes the revocations recorded in ``backup``.

        The backup may not be in the store.
        """
        if not backup or not backup.trust or backup.cluster != self.run.cluster_name:
            return self
        revoked = self.enforced.revoked.union(backup.trust.revoked)
        return replace(self, enforced=replace(self.enforced, revoked=revoked))

    @property
    def _local_pki(self) -> PkiMetadata:
        return self.comparison.directory.facts

    @property
    def _stored_pki(self) -> PkiMetadata:
        return self.comparison.stored_facts

    def warn(self) -> None:
        """Warn before the confirmation prompt, while the operator can still update."""
        ui = self.run.ui
        pki = self.run.config.pki.dir
        newest = self.comparison.history.newest
        if self._is_missing_cas:
            ui.warn(
                f"with this {pki}, no application will be able to connect with its"
                f" current certificate; {self.comparison.update_hint}"
            )
        elif newest and self._local_pki.is_unrelated_to(newest.facts):
            ui.warn(
                "the store last saw this cluster with different CAs from those in"
                f" {pki}; certificates issued by the earlier CAs will be rejected"
            )
        for reason in self._trust_mismatches():
            ui.warn(reason.text)

    @property
    def timers(self) -> tuple[str, ...]:
        newest = self.comparison.history.newest
        return (newest and newest.timers) or ()

    @property
    def old_passwords(self) -> list[str]:
        """The applications whose current password is not in this directory."""
        return self._local_pki.outdated_passwords(self._stored_pki)

    def revocation(self) -> Step:
        """Return the step that adds the store's revocations to those in pki.dir."""
        run = self.run
        known = PkiMetadata(revoked=(*self._stored_pki.revoked, *self.enforced.revoked))
        serials = (
            self._local_pki.missing_revocations(known) if self._local_pki.cas else set()
        )
        return Step.on(
            ["here"] if serials else [],
            f"add {count(len(serials), 'revoked certificate')} from the store to"
            f" {run.config.pki.dir}/{REVOKED}",
            lambda: revocation.add(
                run.keystore.directory, serials, run.now(), for_members=True
            ),
        )

    def require_access(self, cutover: ApplicationCutover) -> None:
        """Raise ``Unhealthy`` if applications are locked out or the CAs differ."""
        for name in filter(cutover.allows_user, self._added_elsewhere):
            if self._stored_pki.passwords.get(name, 0) > 1:
                self.run.ui.warn(
                    f"{name} may be locked out: its password has changed, and this"
                    " directory cannot verify that the snapshot has the latest one; if"
                    f" it cannot log in: `inv etcdctl user passwd {name}`"
                )
        if reasons := [*self._lockouts(cutover), *self._trust_mismatches()]:
            raise Unhealthy(f"the data is restored, but {join_reasons(reasons)}")

    def _trust_mismatches(self) -> Iterator[Reason]:
        pki = self.run.config.pki.dir
        if not self.run.config.cluster.tls or self._is_missing_cas:
            return
        if missing := sorted(self.enforced.missing_cas):
            yield Reason(
                f"{pki} is missing {count(len(missing), 'CA')} that the hosts trusted,"
                f" which locks out the clients of {', '.join(missing)}",
                STALE_DIR_DOC,
            )
        if dropped := sorted(self.enforced.dropped_cas):
            yield Reason(
                f"{pki} trusts {count(len(dropped), 'CA')} that the hosts had stopped"
                f" trusting: {', '.join(dropped)}",
                f"delete the file from {pki}/trusted or {pki}/trusted-peers, then"
                " `inv deploy`",
            )

    def _lockouts(self, cutover: ApplicationCutover) -> Iterator[Reason]:
        if self._is_missing_cas:
            yield CA_MISMATCH
        yield from cutover.failed_users
        for name in sorted({*self.old_passwords} & {*cutover.known_passwords}):
            yield Reason(
                f"{name} is locked out because neither the snapshot nor this directory"
                " has its current password",
                f"to create a new one: `inv client.renew {name} --password`",
            )
        for name in self._added_elsewhere:
            if not cutover.allows_user(name):
                prefix = "" if name in PROGRAMS else " --prefix=PREFIX"
                yield Reason(
                    f"{name} is locked out because it is newer than both the snapshot"
                    " and this directory",
                    f"`inv client.add {name}{prefix}`",
                )

    @property
    def _added_elsewhere(self) -> list[str]:
        # Without a CA, every application needs new files anyway.
        return (
            self._local_pki.missing_applications(self._stored_pki)
            if self._local_pki.cas
            else []
        )

    @cached_property
    def _is_missing_cas(self) -> bool:
        """Whether pki.dir is missing CAs that the store records.

        If pki.dir has no CAs at all, new ones are expected, so that counts only if the
        store has a copy of the old ones.
        """
        comparison = self.comparison
        copy = comparison.copy
        is_avoidable = bool(self._local_pki.cas or copy)
        is_missing = self._local_pki.is_missing_cas_of(self._stored_pki)
        if copy and copy.path != comparison.directory.origin.path:
            is_missing |= self._local_pki.is_missing_cas_of(copy.record.facts)
        return self.run.config.cluster.tls and is_missing and is_avoidable
