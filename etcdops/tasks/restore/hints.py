"""The commands that restore-keys advises for an object that it has not restored."""

from __future__ import annotations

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
    """``selection``: the words that say what this run restores. The other fields say
    from where.

    Each command names the recovery target. Without it, a later run may find a newer
    deletion, and --at=10m would be another time.
    """

    selection: str
    backup: str | None
    wanted: AtRevision | AtTime | None
    raw: bool = False
    in_hex: bool = False

    @property
    def again(self) -> str:
        """This run once more, without --overwrite."""
        return self._restore_keys(self.selection)

    def with_family(
        self, k8s_object: KubernetesObject, *, overwrite: bool = False
    ) -> str:
        """Writes this object and what it has owned, and looks at its owners."""
        if (self.backup or "").endswith(".json"):  # only a prefix can read that
            return self._restore_keys(self.selection, overwrite=overwrite)
        return self._restore_keys(selector_for(k8s_object).flags, overwrite=overwrite)

    def restore(self, k8s_object: KubernetesObject, *, overwrite: bool = False) -> str:
        """Writes only this object."""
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
        """How to get an old object that must not replace the present one. It can only
        come back with its owners, so this begins at the topmost one that is gone."""
        top, *owners = old.lineage(k8s_object)
        for owner in owners:
            if is_live(owner, current):
                break
            top = owner
        resource, namespace, name = top.ref
        if (resource, name) in NAMESPACE_DEFAULTS:
            return "Kubernetes makes this one itself; name the others with --object"
        if old.may_have_unread_owners(top):
            return f"this also looks at its owners: {self.with_family(top)}"
        if top.key not in current:
            return f"restore its owner first: {self.with_family(top)}"
        caution = _old_volume_caveat(top, old, current)
        namespace_flags = [f"--namespace={namespace}"] if namespace else []
        delete = shlex.join(
            ["kubectl", "delete", *namespace_flags, f"{resource}/{name}"]
        )
        return (
            f"to give up the present {top.kind} with all that it owns and"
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
    """So that nobody gives up a volume for a claim that has none any more."""
    volumes = [volume for _, volume in old.volumes(old.family(top))]
    if not all(is_live(volume, current) for volume in volumes):
        return ", although the old volume is gone"
    if top.ref.resource == CLAIMS and not volumes:  # they are outside of the prefix
        return ", if kubectl get pv still shows the old volume"
    return ""


def key_argument(key: bytes, in_hex: bool) -> str:
    return f"{shlex.quote(key.hex())} --hex" if in_hex else as_argument(key)
