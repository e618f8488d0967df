"""Which task works with which kind of runtime. With every other kind it is refused.

A run learns the kind from the facts of a host, before it changes anything. So
hosts/facts.py asks this table, and no task has to.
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

TABLE = {
    # They only talk to etcd, read its files, or need no host.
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
    # They install timers, which would not fit after the first deploy.
    (ManagedUnit, KubeadmPods, Container): "export-metrics, snapshot.schedule",
    # They stop and start etcd, to replace its data or its pod; or they read its log.
    (
        ManagedUnit,
        AdoptedUnit,
        KubeadmPods,
    ): "deploy --from-kubeadm, logs, restore-undo",
    (ManagedUnit, KubeadmPods): "restore",
    # They need a unit of systemd, or a cluster that no other tool manages.
    (ManagedUnit, AdoptedUnit): (
        "auth-disable, auth-enable, deploy, reboot, restart, start, stop, verify"
    ),
    # They change the files, members or release that `inv deploy` has set up.
    (ManagedUnit,): (
        "add-member, client.revoke, configure, destroy, disable-tls, distribute,"
        " downgrade, enable-tls, install, move-member, recover, remove-member,"
        " replace-member, rotate-ca, rotate-certs, trust-ca, upgrade"
    ),
}
ROWS = {task: kinds for kinds, tasks in TABLE.items() for task in tasks.split(", ")}


def is_supported(task: str, runtime: Runtime) -> bool:
    """A task without a row works only with our own unit."""
    return isinstance(runtime, ROWS.get(task, ManagedUnit))


def adapt_hint(hint: str, runtime: Runtime) -> str:
    """Hints are written for members that etcdops runs. For one in a container, the way
    of its own tool takes the place of the parts that name a refused task."""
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
    # A deploy that was interrupted leaves some members so, and not others.
    raise WrongRuntime(
        f"the etcd of {member} was adopted, and still runs with its old setup",
        hint=runtime.change_hint,
        kind="not-taken-over",
    )


def container_refusal(task: str, runtime: Runtime) -> WrongRuntime:
    """Why ``task`` is refused for an etcd in a container, and what to do instead."""
    manager = runtime.manager
    if task.startswith("restore"):
        return WrongRuntime(
            f"etcd runs in a container of {manager}, with its data in"
            f" {runtime.data_dir}",
            hint=(
                "to restore keys there: `inv restore-keys PREFIX`; for all data: stop"
                " its containers, and replace that folder by one of etcdutl snapshot"
                " restore"
            ),
            kind="runs-in-container",
        )
    return WrongRuntime(
        f"{manager} runs this etcd, and only {manager} changes it",
        hint=runtime.change_hint,
        kind="managed-elsewhere",
    )
