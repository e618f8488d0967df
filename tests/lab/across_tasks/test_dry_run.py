"""Every task with --dry-run, run in sequence over the life of one cluster.

The dry run must change nothing, the real run must record the same plan, and the hosts
must show the planned changes.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.cli.tasks import ns
from tests.support.cluster import kept
from tests.support.cluster.members import reread
from tests.support.hosts import BARE, NAMES, Hosts, Project, members
from tests.support.kubernetes import kubeadm
from tests.support.machines.operators_host import HOME, OPERATOR
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.life import LIFE, ON_OPERATORS_HOST, inv, new_project

MEMBERS = (*NAMES, "etcd05")
STARTS_OR_STOPS = "|".join(
    [
        r"systemctl ((re)?start|stop|\w+ --now) etcd\b|reboot",
        phrase(", and start it"),
        phrase("stop and disable etcd"),
    ]
)


# These tasks print their changes instead of recording a plan. Each pair is a pattern
# and a replacement that turn the real output into that of the dry run.
PRINT_CHANGES = {
    "gen-ca": ("", ""),
    "gen-server-cert": ("", ""),
    "config": (f" {phrase('is now')} ", f" {phrase('would be')} "),
    "snapshot.keep": (f"  {phrase('protected')}", f"  {phrase('would be protected')}"),
    "snapshot.prune": (f"  {phrase('deleted')}", f"  {phrase('would be deleted')}"),
    "del": (
        r"(\d+)" + phrase(" deleted"),
        phrase("delete ") + r"\1 keys" + phrase(f" with the prefix {kept.PREFIX}"),
    ),
}
# The dry runs of these tasks also print their findings.
EXPLAIN = {"adopt", "space"}
# The dry runs of these tasks start with the output of --plan.
HAVE_NOTES = {"upgrade", "downgrade"}


def test_every_task_with_a_dry_run_has_a_case() -> None:
    with_dry_run = {
        name
        for name in ns.task_names
        if "dry_run" in {argument.name for argument in ns[name].get_arguments()}
    }
    assert {case.command.split()[0] for case in LIFE} == with_dry_run


def state(project: Project) -> dict[str, object]:
    """Return the state of the running hosts and of the project directory.

    The entry "here" lists the timers on the control machine.
    """
    hosts = project.hosts
    found: dict[str, object] = {**hosts.listing([n for n in MEMBERS if hosts.pid(n)])}
    found["here"] = hosts.sh(
        OPERATOR, "find /etc/systemd -name 'etcdops-upkeep-*' | sort"
    )
    for place in ("config.yaml", "pki", "backup"):
        files = [project.directory / place, *(project.directory / place).rglob("*")]
        found[place] = {file: file.read_bytes() for file in files if file.is_file()}
    return found


def changed_lines(before: object, now: object) -> set[object]:
    """Return the changed lines of a host listing, or the changed local files."""
    if isinstance(now, str):
        return {*before.splitlines()} ^ {*now.splitlines()}
    return {file for file, _ in before.items() ^ now.items()}


def first_decision(project: Project, task: str) -> list[str]:
    """Return the first plan in the last run record; nested tasks add later ones."""
    if task in ON_OPERATORS_HOST:
        newest = f"cd '{HOME}/.etcdops/runs' && cat $(ls -t | head -n 1)"
        record = project.hosts.sh(OPERATOR, newest)
    else:
        records = (project.directory / ".etcdops/runs").glob("*.jsonl")
        record = max(records, key=lambda file: file.stat().st_mtime_ns).read_text()
    events = map(json.loads, record.splitlines())
    plans = (event["lines"] for event in events if event["event"] == "decided")
    return next(plans, [])


def differences(project: Project, words: list[str]) -> list[str]:
    """Run a task after its dry run, and return the discrepancies."""
    before = state(project)
    planned = inv(project, *words, "--dry-run")
    wrong = [
        f"the dry run has changed {place}: {changed_lines(before[place], now)}"
        for place, now in state(project).items()
        if now != before[place]
    ]
    task = words[0]
    if task in HAVE_NOTES:
        notes = inv(project, *words, "--plan")
        assert planned[: len(notes)] == notes
        planned = planned[len(notes) :]
    printed = inv(project, *words, "--yes")
    if task in PRINT_CHANGES:
        done = [re.sub(*PRINT_CHANGES[task], line) for line in printed]
    else:
        done = first_decision(project, task)
    if task in EXPLAIN:
        planned = [line for line in planned if line in done]
    if not done or without_times(done) != without_times(planned):
        wrong.append(f"the dry run has printed {planned}, the run has done {done}")
    after = state(project)
    changed = [
        place
        for place, now in after.items()
        if not all(map(is_record_of_folder, changed_lines(before[place], now)))
    ]
    text = re.sub(f"{phrase('snapshot')}|{phrase('save')}", "backup", " ".join(planned))
    unnamed = [place for place in changed if place not in text]
    if unnamed and task not in PRINT_CHANGES:
        wrong.append(f"the dry run does not name {unnamed}: {planned}")
    for name in sorted(before.keys() & after.keys() & set(MEMBERS)):
        wrong += untrue(planned, name, before[name], after[name])
    return wrong


def is_record_of_folder(changed: object) -> bool:
    """Return whether this is the store's record of the project directory.

    Any task that changes pki/ writes one, and no plan lists it.
    """
    return "/backup/folder/" in str(changed)


def without_times(lines: list[str]) -> list[str]:
    """Mask timestamps, because the run may start a minute after its dry run."""
    return [re.sub(r"[\d-]{10} \d\d:\d\d UTC", "NOW", line) for line in lines]


def untrue(planned: list[str], name: str, before: str, after: str) -> Iterator[str]:
    """Yield the discrepancies between a host's plan lines and its actual changes."""
    lines = [line for line in planned if line.startswith(f"{name}  ")]
    changed = {line.split("\t")[0] for line in changed_lines(before, after)}
    has_other_process = any(line.startswith("MainPID=") for line in changed)
    if has_other_process != any(re.search(STARTS_OR_STOPS, line) for line in lines):
        yield f"etcd is another process on {name}: {has_other_process}, with {lines}"
    for line in lines:
        verb = phrase("remove ")
        path = re.match(rf"{name}  (?:{verb})?(/(?:etc|opt|usr)/[\w./-]*\w)", line)
        if path and path[1] not in changed:
            yield f"the run has not changed this: {line}"


@pytest.fixture
def ours(five: Hosts, tmp_path: Path) -> Iterator[Project]:
    five.bare()
    five.each(BARE, ["etcd05"])
    yield new_project(five, tmp_path)
    five.each(kubeadm.CLEAN)


@pytest.mark.timeout(2400)
def test_every_run_matches_its_dry_run(ours: Project) -> None:
    wrong = []
    for case in LIFE:
        words = case.prepare(ours)
        found = differences(ours, words)
        print(case.command, *found)
        wrong += [f"{case.command}: {why}" for why in found]
        if words[0] not in {"adopt", "deploy"}:
            reread(ours)
    assert not wrong, "\n".join(wrong)


def test_restart_in_a_two_member_cluster_is_refused(project: NewProject) -> None:
    two = project(members=members()[:2])
    two.inv("deploy").ok()

    def is_refused(task: str) -> None:
        for flag in ("--dry-run", "--yes"):
            two.inv(task, flag).failed(3, "inv stop")
            assert "would-lose-quorum" in two.refusal_kinds()

    is_refused("restart")
    is_refused("reboot")
    with two.changed("cluster", settings={"snapshot-count": 5000}):
        is_refused("deploy")
    is_refused("rotate-ca")
