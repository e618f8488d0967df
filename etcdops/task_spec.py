"""The properties that a task declares with ``@task``.

They are defined here rather than in ``cli/`` because the lower layers act on them: a
run carries its own task's, and a hint looks up those of the task that it recommends.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum

from etcdops.formats.etcd.runtime import (
    AdoptedUnit,
    Container,
    KubeadmPods,
    ManagedUnit,
    Runtime,
)

Runtimes = tuple[type[Runtime], ...]
# For a task that only talks to etcd, reads its files, or needs no host at all.
ANY_RUNTIME: Runtimes = (ManagedUnit, AdoptedUnit, KubeadmPods, Container)
# For one that installs a timer, which would be wrong after an adopted unit's first
# deploy.
NO_ADOPTED_UNIT: Runtimes = (ManagedUnit, KubeadmPods, Container)
# For one that reads etcd's log, or stops and starts it to replace its data or its pod.
UNITS_AND_PODS: Runtimes = (ManagedUnit, AdoptedUnit, KubeadmPods)
# For one that needs a systemd unit, or a cluster that no other tool manages.
UNITS: Runtimes = (ManagedUnit, AdoptedUnit)


class Group(Enum):
    """The headings of ``inv --list``, in order."""

    START = "Start here"
    STEPS = "Deploy step by step"
    EVERY_DAY = "Every day"
    BACKUPS = "Backups"
    KEYS = "Keys"
    MEMBERS = "Members"
    ACCESS = "Access"
    TROUBLE = "If something is wrong"
    MONITORING = "For monitoring and scripts"
    LAB = "Practice hosts on this machine"


@dataclass(frozen=True, kw_only=True)
class TaskSpec:
    """What a task is and does, and how its arguments are parsed.

    Attributes:
        name: The canonical name, such as snapshot.list, even if another project nests
            the task under a prefix.
        group: The heading under which ``--list`` shows the task.
        listed_last: It ends its group, which otherwise has the order of definition.
        guide_step: The task is a step of the guide, which tasks.py imports by name.
        lock: The task holds the cluster lock while it works on the hosts, and its run
            is recorded. A task opts out with a reason, or by being ``read_only``.
        read_only: The task changes nothing, so it may run under Invoke's ``--dry``.
        unless: The arguments that cause a read-only task to make changes after all.
        destructive: The task can permanently delete or replace something, so only a
            close misspelling suggests it.
        runtimes: What may run the members; by default, only the unit that deploy
            writes. On any other host, the task is refused when it reads the facts.
        runtimes_with: The runtimes that apply instead, by the flag that selects them.
        repairs: Success ends upkeep's advice to look at the status.
        restores: The task replaces the cluster's data, usually to end an outage.
        checks_updates: The facts include whether updates need a reboot, which is slow.
        creates_config: The task can start without a config.yaml, and writes one.
        canary: For a task that changes the cluster while clients are writing, the
            default of ``--canary``. Setting it also adds ``--max-gap``.
        positionals_optional: Parameters without a default may be omitted, in which case
            they are None.
        variadic: The first parameter with a default receives all remaining words,
            joined with commas.
        words: The task accepts arguments after ``--``.
        forwards: All its arguments belong to another program, so ``--`` is optional.
        member_arguments: The parameters that name existing members. The function gets
            a name in place of each member ID.
        takes_keys: Its arguments are keys or values, which may start with a dash.
        rejects_empty: An empty argument, as from an unset variable in a script, must
            not count as omitted.
    """

    name: str = ""
    group: Group | None = None
    listed_last: bool = False
    guide_step: bool = False
    lock: bool = True
    read_only: bool = False
    unless: Collection[str] = ()
    destructive: bool = False
    runtimes: Runtimes = (ManagedUnit,)
    runtimes_with: Mapping[str, Runtimes] = field(default_factory=dict)
    repairs: bool = False
    restores: bool = False
    checks_updates: bool = False
    creates_config: bool = False
    canary: bool | None = None
    positionals_optional: bool = False
    variadic: bool = False
    words: bool = False
    forwards: bool = False
    member_arguments: Collection[str] = ()
    takes_keys: bool = False
    rejects_empty: bool = False

    @property
    def takes_lock(self) -> bool:
        return self.lock and not self.read_only

    def given(self, flags: Collection[str]) -> TaskSpec:
        """Return the properties that apply when the task is called with ``flags``."""
        for flag, runtimes in self.runtimes_with.items():
            if flag in flags:
                return replace(self, runtimes=runtimes)
        return self


NO_TASK = TaskSpec()  # for a run that no task has started
# The built-in tasks by name. Importing ``etcdops.cli.tasks`` adds them.
BUILT_IN: dict[str, TaskSpec] = {}
