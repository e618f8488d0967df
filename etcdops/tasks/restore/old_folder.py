"""Keeps a restore from an old copy of the cluster's folder from doing harm unnoticed.

New hosts cannot tell that pki.dir is old. The store can, and so can the snapshot.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Self

from etcdops.errors import OpsError, Reason, Unhealthy, join_reasons
from etcdops.output import count
from etcdops.pki import revocation
from etcdops.pki.folder import REVOKED
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.stored_folder import StoredFolder
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.tasks.clients.application import PROGRAMS
from etcdops.tasks.restore.handover import Handover

OTHER_CAS = Reason(
    "applications are locked out, because the cluster does not have the CAs of their"
    " certificates",
    "docs/restore.md#an-old-copy-of-the-folder",
)


@dataclass(frozen=True)
class OldFolder:
    """What pki.dir lacked before the restore. That is nothing if it is up to date."""

    run: Run
    stored: StoredFolder

    @classmethod
    def find(cls, repository: Repository) -> Self:
        run = repository.run
        stored = StoredFolder(run.config)
        try:
            # a store that fails has no backups, and is named there
            if repository.manifests():
                stored = StoredFolder.read(run.config, repository.store)
        except (OpsError, OSError) as error:
            run.ui.warn(f"it is not known whether this folder is up to date: {error}")
        return cls(run, stored)

    def warn(self) -> None:
        """Before the question, so that the operator can fetch the newer folder."""
        if outdated := self.stored.why_outdated:
            self.run.ui.warn(outdated.text)
        if self._lacks_cas:
            way = "" if outdated else f"; {self.stored.way_to_newest}"
            self.run.ui.warn(
                f"with this {self.run.config.pki.dir}, no application can connect with"
                f" the certificate that it has now{way}"
            )
        elif self._is_unrelated:
            self.run.ui.warn(
                "the store has last seen this cluster with other CAs than those in"
                f" {self.run.config.pki.dir}: their certificates will be refused"
            )

    @property
    def timers(self) -> tuple[str, ...]:
        return self.stored.timers or ()

    @property
    def old_passwords(self) -> list[str]:
        """The applications whose present password is not in this folder."""
        return self.stored.own_facts.lacks_passwords_of(self.stored.facts)

    def revocation(self) -> Step:
        """Add what the store knows to the list that the hosts get."""
        run = self.run
        own = self.stored.own_facts
        serials = own.lacks_revocations_of(self.stored.facts) if own.cas else set()
        return Step.on(
            ["here"] if serials else [],
            f"add {count(len(serials), 'revoked certificate')} from the store to"
            f" {run.config.pki.dir}/{REVOKED}",
            lambda: revocation.add(
                run.keystore.folder, serials, run.now(), for_members=True
            ),
        )

    def require_access(self, handover: Handover) -> None:
        """``Unhealthy`` if an application cannot get into the restored cluster."""
        for name in filter(handover.lets_in, self._added_elsewhere):
            if self.stored.facts.passwords.get(name, 0) > 1:
                self.run.ui.warn(
                    f"{name} may be locked out: it has had several passwords, and this"
                    " folder cannot tell whether the snapshot has the last one; if it"
                    f" cannot log in: `inv etcdctl user passwd {name}`"
                )
        if reasons := [*self._lock_outs(handover)]:
            raise Unhealthy(f"the data is restored, but {join_reasons(reasons)}")

    def _lock_outs(self, handover: Handover) -> Iterator[Reason]:
        if self._lacks_cas:
            yield OTHER_CAS
        for name in sorted({*self.old_passwords} & {*handover.known_passwords}):
            yield Reason(
                f"{name} is locked out, because it has got a password that neither the"
                " snapshot nor this folder has",
                f"to make a new one: `inv client.renew {name} --password`",
            )
        for name in self._added_elsewhere:
            if not handover.lets_in(name):
                prefix = "" if name in PROGRAMS else " --prefix=PREFIX"
                yield Reason(
                    f"{name} is locked out, because it was added after both the"
                    " snapshot and this folder",
                    f"`inv client.add {name}{prefix}`",
                )

    @property
    def _added_elsewhere(self) -> list[str]:
        own = self.stored.own_facts
        # without any CA, all applications need new files
        return own.lacks_applications_of(self.stored.facts) if own.cas else []

    @cached_property
    def _lacks_cas(self) -> bool:
        """Without any pki.dir, new CAs are expected, unless the store has the old."""
        stored = self.stored
        is_avoidable = bool(stored.own_facts.cas or stored.copy)
        lacks = stored.own_facts.lacks_cas_of(stored.facts)
        if stored.copy and (copied := stored.copy.record):
            lacks |= stored.has_other_copy and stored.own_facts.lacks_cas_of(
                copied.facts
            )
        return self.run.config.cluster.tls and lacks and is_avoidable

    @property
    def _is_unrelated(self) -> bool:
        own = self.stored.own_facts
        last = self.stored.newest.facts if self.stored.newest else own
        return bool(own.cas and last.cas) and not own.is_related_to(last)
