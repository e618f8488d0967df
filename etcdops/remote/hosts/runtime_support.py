"""Refuse a task, or drop it from a hint, if it does not support a runtime.

A runtime is whatever runs a member: our own systemd unit, an adopted unit, kubeadm's
static pods, or another container. Each task declares those that it supports, and they
are checked whenever it reads the host facts.
"""

import re

from etcdops.errors import WrongRuntime
from etcdops.formats.etcd.runtime import Runtime
from etcdops.output.markup import clauses
from etcdops.task_spec import BUILT_IN, TaskSpec

RESTORE_CONTAINERS = "docs/restore.md#restore-etcd-that-runs-in-containers"
TASK_AND_FLAG = r"\binv ([a-z][\w.-]*\w)(?: --([\w-]+))?"


def is_supported(task: str, runtime: Runtime, flag: str = "") -> bool:
    """Return whether the built-in ``task``, with ``flag``, supports ``runtime``."""
    spec = BUILT_IN[task].given([flag.replace("-", "_")])
    return isinstance(runtime, spec.runtimes)


def adapt_hint(hint: str, runtime: Runtime) -> str:
    """Adapt a hint for a member that runs in a container.

    Hints assume that etcdops runs the member. Clauses that recommend an unsupported
    task are replaced with advice for the tool that manages the container.
    """
    if not runtime.in_container:
        return hint

    def is_refused(part: str) -> bool:
        return any(
            task in BUILT_IN and not is_supported(task, runtime, flag)
            for task, flag in re.findall(TASK_AND_FLAG, part)
        )

    parts = [str(clause) for clause in clauses(hint)]
    kept = [part for part in parts if not is_refused(part)]
    return hint if kept == parts else "; ".join([*kept, runtime.advice])


def require(task: TaskSpec, runtime: Runtime, member: str) -> None:
    if isinstance(runtime, task.runtimes):
        return
    if runtime.in_container:
        raise container_refusal(task.name, runtime)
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
