"""List and delete the old data that was set aside on the hosts.

This implements snapshot.list --set-aside and snapshot.drop.
"""

from datetime import UTC, datetime

from etcdops.errors import UsageError
from etcdops.host_results import HostResults
from etcdops.output import format_duration, format_size
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.restore import host_steps, late_rescue

# Prints the size, modification time and name of each directory. It skips directories
# that another run deletes concurrently.
LIST_SCRIPT = """
for each in /var/lib/etcd/aside-*; do
    state="$(du -s -k "$each" 2>/dev/null | cut -f1) $(stat -c %Y "$each" 2>/dev/null)"
    case $state in [0-9]*' '[0-9]*) echo "$state ${each##*/aside-}" ;; esac
done
"""


def list_(run: Run) -> None:
    results = _read(run)
    now = run.now()
    rows = [
        (name, host, now - time, size)
        for host, directories in results.items()
        for name, (size, time) in sorted(directories.items())
    ]

    def show() -> None:
        if rows:
            table = [
                (name, host, format_duration(age), format_size(size))
                for name, host, age, size in rows
            ]
            run.ui.table(("name", "host", "age", "size"), table)
        else:
            run.ui.result("there is no old data on any host")

    document = [
        {"name": name, "host": host, "size": size, "age_s": int(age.total_seconds())}
        for name, host, age, size in rows
    ]
    run.emit(document, show)
    results.raise_errors()


def drop(run: Run, name: str) -> None:
    """Delete the set-aside data ``name`` on every reachable host that has it."""
    results = _read(run)
    hosts = [host for host, directories in results.items() if name in directories]
    if not hosts:
        results.raise_errors()
        raise UsageError(
            f"no host has old data named {name}",
            hint="`inv snapshot.list --set-aside`",
        )
    where = ", ".join(hosts)

    def delete() -> None:
        late_rescue.store_unsaved(run, name)
        run.fleet.all(lambda host: host_steps.step(host, "drop", name), hosts)
        run.ui.result(f"deleted {name} on {where}")
        results.raise_errors()

    execute_plan(
        run,
        [Step.on(hosts, f"delete /var/lib/etcd/aside-{name}", delete)],
        lambda: run.confirm(f"Permanently delete the old data {name} on {where}"),
        effects=(),
    )


def newest(run: Run) -> dict[str, datetime]:
    """Map the name of each set-aside directory to its latest time on any host.

    Unreachable hosts are ignored.
    """
    times = []
    for directories in _read(run).values():
        for name, (_, time) in directories.items():
            times.append((time, name))
    return {name: time for time, name in sorted(times)}


def _read(run: Run) -> HostResults[dict[str, tuple[int, datetime]]]:
    """Return the size and time of each host's set-aside directories, by name."""
    return run.fleet.try_all(lambda host: parse(host.run(LIST_SCRIPT).stdout))


def parse(text: str) -> dict[str, tuple[int, datetime]]:
    directories = {}
    for line in text.splitlines():
        kibibytes, seconds, name = line.split(" ", 2)
        directories[name] = (
            int(kibibytes) << 10,
            datetime.fromtimestamp(int(seconds), UTC),
        )
    return directories
