"""Build the commands that restore-keys suggests for objects it did not restore."""

import shlex
from dataclasses import dataclass

from etcdops.formats.etcd.key_format import as_argument
from etcdops.formats.kubernetes.keys import CLAIMS, NAMESPACE_DEFAULTS
from etcdops.formats.kubernetes.object_selector import selector_for
from etcdops.formats.kubernetes.objects import KubernetesObject
from etcdops.formats.kubernetes.restore_order import ObjectGraph, Objects, is_live
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime


@dataclass(frozen=True)
class RestoreHints:
    """A builder of restore-keys commands that read from the same source as this run.

    Each command repeats the recovery target as an absolute time or revision.
    Otherwise a later run might find a newer deletion, and --at=10m would refer to a
    different time.

    Attributes:
        selection: The command-line arguments that select what this run restores.
        backup: The value for --snapshot, if any.
        wanted: The recovery target, if any.
    """

    selection: str
    backup: str | None
    wanted: AtRevision | AtTime | None
    raw: bool = False
    in_hex: bool = False

    @property
    def again(self) -> str:
        """The command that repeats this run, without --overwrite."""
        return self._restore_keys(self.selection)

    @property
    def overwrite(self) -> str:
        """The command that repeats this run with --overwrite."""
        return self._restore_keys(self.selection, overwrite=True)

    def with_family(
        self, k8s_object: KubernetesObject, *, overwrite: bool = False
    ) -> str:
        """Return the command that restores an object along with the objects it owned.

        That command also checks the object's owners.
        """
        # A JSON export can only be restored by key prefix.
        if (self.backup or "").endswith(".json"):
            return self._restore_keys(self.selection, overwrite=overwrite)
        return self._restore_keys(selector_for(k8s_object).flags, overwrite=overwrite)

    def restore(self, k8s_object: KubernetesObject, *, overwrite: bool = False) -> str:
        """Return the command that restores only this object, where possible.

        An opaque (unreadable) object is restored with ``with_family`` instead, unless
        it is a container such as a namespace.
        """
        if k8s_object.opaque and not k8s_object.is_container:
            return self.with_family(k8s_object, overwrite=overwrite)
        return self._restore_keys(
            f"{key_argument(k8s_object.key, self.in_hex)} --exact", overwrite=overwrite
        )

    def replace(self, k8s_object: KubernetesObject) -> str:
        return self.restore(k8s_object, overwrite=True)

    def conflict_hint(
        self, k8s_object: KubernetesObject, old: ObjectGraph, current: Objects
    ) -> str:
        """Return a hint for restoring an object that must not replace the current one.

        The object can only be restored together with its owners, so the hint starts
        from the topmost owner that no longer exists.
        """
        top, *owners = old.lineage(k8s_object)
        for owner in owners:
            if is_live(owner, current):
                break
            top = owner
        resource, namespace, name = top.ref
        if (resource, name) in NAMESPACE_DEFAULTS:
            return (
                "Kubernetes creates this object itself; select the others with --object"
            )
        if old.may_have_unread_owners(top):
            return (
                "restore it with a command that also checks its owners:"
                f" {self.with_family(top)}"
            )
        if top.key not in current:
            return f"restore its owner first: {self.with_family(top)}"
        caution = _old_volume_caveat(top, old, current)
        namespace_flags = [f"--namespace={namespace}"] if namespace else []
        delete = shlex.join(
            ["kubectl", "delete", *namespace_flags, f"{resource}/{name}"]
        )
        return (
            f"to delete the current {top.kind} and everything it owns and"
            f" stores{caution}: `{delete}`; then {self.with_family(top)}"
        )

    def _restore_keys(self, selection: str, *, overwrite: bool = False) -> str:
        flags = [f"--snapshot={self.backup}"] if self.backup else []
        if self.raw:
            flags.append("--raw")
        match self.wanted:
            case AtRevision(revision):
                flags.append(f"--revision={revision}")
            case AtTime(time):
                flags.append(f"--at={time.isoformat(timespec='seconds')}")
        if overwrite:
            flags.append("--overwrite")
        arguments = f"{selection} {shlex.join(flags)}".rstrip()
        return f"`inv restore-keys {arguments}`"


def _old_volume_caveat(
    top: KubernetesObject, old: ObjectGraph, current: Objects
) -> str:
    """Return a caveat if the old volumes of ``top`` may no longer exist.

    It keeps the operator from deleting a working volume in exchange for a claim whose
    volume is gone.
    """
    volumes = [volume for _, volume in old.volumes(old.family(top))]
    if not all(is_live(volume, current) for volume in volumes):
        return ", although the old volume no longer exists"
    if top.ref.resource == CLAIMS and not volumes:  # the volume is outside the prefix
        return ", if kubectl get pv still shows the old volume"
    return ""


def key_argument(key: bytes, in_hex: bool) -> str:
    return f"{shlex.quote(key.hex())} --hex" if in_hex else as_argument(key)
