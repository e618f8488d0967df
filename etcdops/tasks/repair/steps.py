"""The steps of a repair plan, worded for the runtime of the members concerned.

plan.py decides which steps are needed, and in which order. Where a task does not
support the runtime, the step names the manual procedure instead.
"""

import math
import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any

from etcdops import paths
from etcdops.errors import Reason
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.runtime import (
    MANUAL_REJOIN,
    REPAIR_BEFORE_ADOPTING,
    Container,
    KubeadmPods,
    Runtime,
)
from etcdops.formats.etcd.why_down import CORRECT_ERROR, Cause, Fault
from etcdops.output import MIB
from etcdops.output.markup import TaskHint
from etcdops.remote.hosts.runtime_support import RESTORE_CONTAINERS
from etcdops.tasks.repair.cluster_state import RENEWABLE, RestoreSource

KUBEADM_REJOIN = "docs/kubernetes.md#repair-a-member-that-is-down"
ROTATE_CA = "inv rotate-ca"
SPACE_MARGIN = 16 * MIB  # for what is written until the task checks the space
# The command that lists etcd's container, for each tool that can run it.
LIST_CONTAINERS = {
    "kubeadm": "crictl ps --all --name etcd",
    "Docker": "docker ps --all",
    "Podman": "podman ps --all",
}


@dataclass(frozen=True)
class RepairStep:
    """One thing for the operator to do.

    Attributes:
        text: Manual work, or the label of ``command``.
        command: A task, or a shell command if there are ``hosts``.
        hosts: The members whose hosts it concerns. A task has none, because it runs on
            the control machine.
        is_prefixed: Whether to print "on HOSTS" in front of ``text``.
    """

    text: str = ""
    command: str = ""
    hosts: tuple[str, ...] = ()
    is_prefixed: bool = True

    def __str__(self) -> str:
        where = (
            f"on {join_names(self.hosts)}" if self.hosts and self.is_prefixed else ""
        )
        label = ", ".join(filter(None, [where, self.text]))
        return ": ".join(filter(None, [label, self.command and f"`{self.command}`"]))

    @property
    def document(self) -> dict[str, Any]:
        return {"text": str(self), "command": self.command or None, "hosts": self.hosts}


REBUILD_SNAPSHOT = RepairStep(
    "rebuild a snapshot from the newest data: docs/rebuild.md"
)


def join_names(names: Iterable[str]) -> str:
    """Return a list in prose, such as "a, b and c"."""
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


def task(*words: str, label: str = "", without: Sequence[str] = ()) -> RepairStep:
    flags = [f"--without={','.join(without)}"] if without else []
    return RepairStep(label, shlex.join(["inv", *words, *flags]))


def by_hand(text: str, hosts: Iterable[str]) -> RepairStep:
    """Return a step that concerns ``hosts``, and that prints ``text`` as it is."""
    return RepairStep(text, hosts=tuple(hosts), is_prefixed=False)


def follow(hint: str, hosts: Sequence[str], prefix: str = "") -> RepairStep:
    """Return the step for a hint about ``hosts``. Only manual work gets ``prefix``."""
    if isinstance(hint, TaskHint):
        return RepairStep(hint.label, hint.command)
    return by_hand(f"{prefix}: {hint}" if prefix else hint, hosts)


def follow_hints(problems: Sequence[Reason]) -> Iterator[RepairStep]:
    """Yield a step for each distinct hint, on the hosts that share it."""
    for hint in dict.fromkeys(problem.hint for problem in problems):
        hosts = _hosts_of(problem for problem in problems if problem.hint == hint)
        yield follow(hint, hosts, prefix=", ".join(hosts))


def _hosts_of(problems: Iterable[Reason]) -> list[str]:
    return [*dict.fromkeys(problem.host for problem in problems if problem.host)]


def merged(steps: Iterable[RepairStep]) -> list[RepairStep]:
    """Combine the steps that differ only in their hosts."""
    hosts: dict[RepairStep, tuple[str, ...]] = {}
    for step in steps:
        key = replace(step, hosts=())
        hosts[key] = (*hosts.get(key, ()), *step.hosts)
    return [replace(step, hosts=names) for step, names in hosts.items()]


def fix_host(name: str, cause: Cause, runtime: Runtime) -> Iterator[RepairStep]:
    """Yield the manual work that removes ``cause``."""
    if cause.fault is Fault.MISCONFIGURED:
        if runtime.is_adopted:  # a deploy would also take the member over
            yield RepairStep(CORRECT_ERROR, hosts=(name,))
        elif cause.fix:
            yield by_hand(cause.fix, [name])
    elif cause.fix:
        yield RepairStep(cause.fix, hosts=(name,))
    if cause.command:
        yield RepairStep(cause.caution, cause.command, (name,))


def stop_unit(name: str, runtime: Runtime) -> RepairStep:
    unit = shlex.quote(runtime.unit.removesuffix(".service"))
    return RepairStep(command=f"systemctl stop {unit}", hosts=(name,))


def enable_unit(name: str) -> RepairStep:
    """Return the step for a disabled unit, which may be from a replaced cluster."""
    label = "unless its host has missed a restore or recovery"
    return RepairStep(label, "systemctl enable etcd", (name,))


def restart_container(name: str, runtime: Runtime) -> RepairStep:
    text = "restart etcd's container"
    if isinstance(runtime, KubeadmPods):
        text = f"check the kubelet and etcd's manifest, and {text}"
    if command := LIST_CONTAINERS.get(runtime.manager):
        text += f"; to find it: `{command}`"
    return RepairStep(text, hosts=(name,))


def bring_back(names: Sequence[str]) -> RepairStep:
    hosts = "hosts" if names[1:] else "host"
    text = f"bring the {hosts} of {join_names(names)} back online"
    return by_hand(f"{text}, or restore SSH access", names)


def reconnect(closed: Sequence[ClosedPort]) -> Iterator[RepairStep]:
    """Yield the steps that open these ports.

    Unless a firewall rule is known to be missing, either end of a connection may be at
    fault. The connections are then grouped by the hosts that have the most.
    """
    yield from dict.fromkeys(
        follow(port.rule_hint, [port.target[0]]) for port in closed if port.rule_hint
    )
    unexplained = [port for port in closed if not port.rule_hint]
    numbers = sorted({str(port.target[1]) for port in unexplained})
    ports = "ports" if numbers[1:] else "port"
    links = [
        (port.target[0], source) for port in unexplained for source in port.sources
    ]
    while links:
        [(name, _)] = Counter(chain(*links)).most_common(1)
        others = {end for link in links if name in link for end in link} - {name}
        links = [link for link in links if name not in link]
        yield by_hand(
            f"reconnect {name} to {join_names(sorted(others))}: check the routes, and"
            f" the firewalls for {ports} {join_names(numbers)}",
            [name, *sorted(others)],
        )


def renew(
    expired: Sequence[Reason],
    runtime: Runtime,
    without: Sequence[str],
    away: Sequence[str],
) -> list[RepairStep]:
    """Return the steps that renew certificates, except on the hosts ``without``.

    rotate-ca needs to be told only about those that are ``away``. It gives the others
    the new CAs, but does not start them.
    """
    if not expired:
        return []
    if runtime.is_adopted and not runtime.in_container:
        text = f"renew the certificates manually: {REPAIR_BEFORE_ADOPTING}"
        return [by_hand(text, _hosts_of(expired))]
    if all(reason.kind == RENEWABLE for reason in expired):
        return [task("distribute", without=without)]
    return [
        task("rotate-ca", label=step.text, without=away)
        if step.command == ROTATE_CA
        else step
        for step in follow_hints(expired)
    ]


def free_space(name: str, free: int, needed: int) -> RepairStep:
    missing = math.ceil((needed + SPACE_MARGIN - free) / MIB)
    text = (
        f"free at least {missing} MiB for {paths.STATE_DIR}, but delete none of etcd's"
        " files"
    )
    return RepairStep(text, hosts=(name,))


def rejoin_manually(names: Sequence[str], runtime: Runtime) -> RepairStep:
    page = KUBEADM_REJOIN if isinstance(runtime, KubeadmPods) else MANUAL_REJOIN
    return by_hand(f"remove and rejoin {join_names(names)}: {page}", names)


def rebuild_manually(runtimes: Mapping[str, Runtime]) -> Iterator[RepairStep]:
    """Yield the steps for a lost majority if neither recover nor restore applies."""
    if any(runtime.in_container for runtime in runtimes.values()):
        yield REBUILD_SNAPSHOT
        yield RepairStep(f"restore that snapshot or a backup: {RESTORE_CONTAINERS}")
        return
    yield RepairStep(
        "undo the adoption",
        f"mv {paths.ADOPTED} {paths.ADOPTED}.old",
        tuple(name for name, runtime in runtimes.items() if runtime.is_adopted),
    )
    yield RepairStep(
        "follow the steps for a dead cluster, but keep this project directory:"
        f" {REPAIR_BEFORE_ADOPTING}"
    )


def read_log(runtime: Runtime) -> str:
    """Return the hint for a member that is unhealthy without a known cause."""
    start = "wait a minute, and if nothing changes, find the cause"
    if isinstance(runtime, Container):
        return f"{start} in its container's log"
    return TaskHint.of(start, "inv logs --errors")


def restore(backup: RestoreSource) -> Iterator[RepairStep]:
    if backup.obstacle:
        yield RepairStep(backup.obstacle.text)
    if backup.arguments:
        yield task("restore", *backup.arguments, label=backup.label)
    else:
        label = "the store has no backup, so find a snapshot file"
        yield task("restore", "FILE", label=label)
