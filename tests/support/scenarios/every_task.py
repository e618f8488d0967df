"""Run every task that supports a runtime."""

from etcdops.formats.etcd.runtime import Runtime
from etcdops.task_spec import BUILT_IN, TaskSpec
from tests.support.hosts import Project

# The arguments of each task. They are chosen so that no member restarts.
WORDS = {
    "auth-disable": "--dry-run",
    "auth-enable": "--dry-run",
    "client.add": "shop --prefix=/shop/ --unenforced --dry-run",
    "compact": "--dry-run",
    "config": "backup.keep.weekly 5 --dry-run",
    "del": "/a --dry-run",
    "deploy": "--dry-run",
    "deploy --from-kubeadm": "--dry-run",
    "etcdctl": "member list",
    "gen-ca": "--dry-run",
    "gen-server-cert": "--dry-run",
    "get": "/a",
    "monitoring": "--unenforced",
    "put": "/c 3",
    "reboot": "--dry-run",
    "restart": "--dry-run",
    "restore": "latest --dry-run",
    "restore-keys": "/a latest --dry-run",
    "snapshot.keep": "latest --dry-run",
    "snapshot.schedule": "--dry-run",
    "snapshot.sizes": "latest",
    "snapshot.verify": "latest --drill",
    "ssh": "etcd01 true",
    "stop": "--dry-run",
    "upkeep.schedule": "--dry-run",
    "upkeep.unschedule": "--dry-run",
}
# These tasks need more than a newly adopted cluster, or never exit.
LEFT_OUT = {
    "export-metrics",
    "init",
    "restore-undo",
    "snapshot.drop",
    "snapshot.rebuild",
    "verify",
    "watch",
}
# These exit codes mean that the task worked and found something that a deploy would
# change.
FINDINGS = {("check", 5), ("doctor", 5)}


def commands() -> dict[str, TaskSpec]:
    """Return each task, also with each flag that changes its runtimes."""
    with_flags = {
        f"{name} --{flag.replace('_', '-')}": spec.given([flag])
        for name, spec in BUILT_IN.items()
        for flag in spec.runtimes_with
    }
    return dict(sorted((BUILT_IN | with_flags).items()))


def failed_tasks(ours: Project, kind: type[Runtime]) -> dict[str, int]:
    """Run the tasks, and return the exit code of each one that fails.

    The cluster must have the key /a and a backup.
    """
    failed = {}
    # The tasks that support the most runtimes change the least, so they run first.
    for task, spec in sorted(commands().items(), key=lambda row: -len(row[1].runtimes)):
        is_left_out = task in LEFT_OUT or task.startswith("lab.")
        if kind in spec.runtimes and not is_left_out:
            done = ours.inv(*f"{task} {WORDS.get(task, '')}".split())
            if done.code and (task, done.code) not in FINDINGS:
                print(task, done.stdout, done.stderr)
                failed[task] = done.code
    return failed
