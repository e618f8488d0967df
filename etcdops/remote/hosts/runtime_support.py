"""The table of which tasks support which runtimes.

A runtime is whatever runs a member: our own systemd unit, an adopted unit, kubeadm's
static pods, or another container. This table is checked whenever a task reads the host
facts, so individual tasks do not have to check it.
"""

from __future__ import annotations

import re

from etcdops.errors import WrongRuntime
from etcdops.formats.etcd.runtime import (
    AdoptedUnit,
    Container,
    KubeadmPods,
    ManagedUnit,
    Runtime,
)
from etcdops.output.markup import clauses

RESTORE_CONTAINERS = "docs/restore.md#restore-etcd-that-runs-in-containers"
TABLE = {
    # These tasks only talk to etcd, read its files, or need no host at all.
    (ManagedUnit, AdoptedUnit, KubeadmPods, Container): (
        "adopt, alarms, backup, certs, check, check-data, client.add, client.list,"
        " client.renew, compact, config, defrag, del, doctor, etcdctl,"
        " export-metrics --remove, gen-ca, gen-server-cert, get, health, history, init,"
        " keys, lab.*, members, monitoring, move-leader, put, restore-keys,"
        " snapshot.changes, snapshot.drop, snapshot.list, snapshot.prune,"
        " snapshot.rebuild,"
        " snapshot.sizes, snapshot.unschedule, snapshot.verify, space, ssh, status,"
        " upkeep, upkeep.schedule, upkeep.unschedule, watch, who"
    ),
    # These tasks install timers, which would be wrong for an adopted unit after its
    # first deploy.
    (ManagedUnit, KubeadmPods, Container): "export-metrics, snapshot.schedule",
    # These tasks read etcd's log, or stop and start it to replace its data or its pod.
    (
        ManagedUnit,
        AdoptedUnit,
        KubeadmPods,
    ): "deploy --from-kubeadm, logs, restore-undo",
    (ManagedUnit, KubeadmPods): "restore",
    # These tasks need a systemd unit, or a cluster that no other tool manages.
    (ManagedUnit, AdoptedUnit): (
        "auth-disable, auth-enable, deploy, reboot, restart, start, stop, verify"
    ),
    # These tasks change the files, members or release that `inv deploy` set up.
    (ManagedUnit,): (
        "add-member, client.revoke, configure, destroy, disable-tls, distribute,"
        " downgrade, enable-tls, install, move-member, recover, remove-member,"
        " replace-member, rotate-ca, rotate-certs, trust-ca, upgrade"
    ),
}
ROWS = {task: kinds for kinds, tasks in TABLE.items() for task in tasks.split(", ")}


def is_supported(task: str, runtime: Runtime) -> bool:
    """Return whether ``task`` supports ``runtime``.

    A task that is not in the table supports only our own unit.
    """
    return isinstance(runtime, ROWS.get(task, ManagedUnit))


def adapt_hint(hint: str, runtime: Runtime) -> str:
    """Adapt a hint for a member that runs in a container.

    Hints assume that etcdops runs the member. Clauses that recommend an unsupported
    task are replaced with advice for the tool that manages the container.
    """
    if not runtime.in_container:
        return hint

    def is_refused(part: str) -> bool:
        tasks = re.findall(r"\binv ([a-z][\w.-]*\w(?: --from-kubeadm)?)", part)
        return any(task in ROWS and not is_supported(task, runtime) for task in tasks)

    parts = [str(clause) for clause in clauses(hint)]
    kept = [part for part in parts if not is_refused(part)]
    return hint if kept == parts else "; ".join([*kept, runtime.advice])


def require(task: str, runtime: Runtime, member: str) -> None:
    if is_supported(task, runtime):
        return
    if runtime.in_container:
        raise container_refusal(task, runtime)
    # Name the member, because an interrupted deploy may have taken over only some.
    raise WrongRuntime(
        f"etcd on {member} was adopted and still runs with its old setup",
        hint=runtime.change_hint,
        kind="not-taken-over",
    )


def container_refusal(task: str, runtime: Runtime) -> WrongRuntime:
    """Return the refusal for a task that does not support etcd in a container."""
    manager = runtime.manager
    if task.startswith("restore"):
        return WrongRuntime(
            f"etcd runs in a container managed by {manager}, with its data in"
            f" {runtime.data_dir}",
            hint=(
                "to restore keys there: `inv restore-keys PREFIX`; for all data, see"
                f" {RESTORE_CONTAINERS}"
            ),
            kind="runs-in-container",
        )
    return WrongRuntime(
        f"{manager} runs this etcd, and only {manager} can change it",
        hint=runtime.change_hint,
        kind="managed-elsewhere",
    )
