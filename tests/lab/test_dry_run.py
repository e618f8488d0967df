"""Every task with --dry-run, run in sequence over the life of one cluster.

The dry run must change nothing, the real run must record the same plan, and the hosts
must show the planned changes.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from etcdops.cli.tasks import ns
from tests.hosts import BARE, NAMES, NEW, OLD, PATCH, VERSION, Hosts, Project, members
from tests.lab import guide, kept, kubeadm
from tests.lab.addresses import CHANGE
from tests.lab.adoption import skeleton
from tests.lab.alarms import fill
from tests.lab.certificates import old_authorities
from tests.lab.conftest import NewProject
from tests.lab.members import address, reread
from tests.lab.operators_host import HOME, INV, OPERATOR, install_on_operators_host
from tests.lab.outages import lose_a_disk
from tests.lab.releases import archives
from tests.lab.restarts import leader
from tests.lab.restores import killed
from tests.phrases import phrase

MOVED = "198.18.40.112"
MEMBERS = (*NAMES, "etcd05")
STARTS_OR_STOPS = "|".join(
    [
        r"systemctl ((re)?start|stop|\w+ --now) etcd\b|reboot",
        phrase(", and start it"),
        phrase("stop and disable etcd"),
    ]
)
TEXTFILES = "/var/lib/prometheus"


@dataclass(frozen=True)
class Case:
    """A command and its setup, ``before``, which may return one more argument."""

    command: str
    before: Callable[[Project], object] = lambda project: None


def change_address(old: str, new: str) -> Callable[[Project], object]:
    script = CHANGE.format(old=old, new=new)
    return lambda project: bool(project.hosts.sh("etcd02", script))


def company_ca(project: Project) -> str:
    old_authorities(project.directory / "company")
    return str(project.directory / "company/ca.pem")


def write_keys(project: Project) -> None:
    kept.fill(project, "more")


def back_up(project: Project) -> None:
    write_keys(project)
    project.inv("backup").ok()


def old_data(project: Project) -> str:
    return project.inv("snapshot.list", "--set-aside", "--json").json()[0]["name"]


def follower(project: Project) -> str:
    """Name the new leader, because the default can change between two runs."""
    return min(set(NAMES) - {leader(project)})


def lose_data(project: Project) -> None:
    lose_a_disk(project)
    # Otherwise systemd keeps restarting etcd, which looks like a change by the dry run.
    project.hosts.sh("etcd02", "systemctl stop etcd")


def lose_two_hosts(project: Project) -> None:
    for name in NAMES[1:]:
        project.hosts.lab.off(name)


def hand_to_kubeadm(project: Project) -> None:
    project.hosts.bare()
    project.directory.joinpath("pki").rename(project.directory / "old-pki")
    project.config["release"] = {"archive": str(project.hosts.archive(VERSION))}
    kubeadm.build(project.hosts, VERSION)
    project.hosts.each(f"rm {kubeadm.MANIFESTS}/kube-apiserver.yaml")
    skeleton(project)
    look = ("adopt", guide.ALL[0], "--dry-run")
    project.hosts.eventually(lambda: project.inv(*look).code == 0)


LIFE = [
    Case("gen-ca"),
    Case("gen-server-cert"),
    Case("trust-ca", company_ca),
    Case("install"),
    Case("distribute"),
    Case("configure"),
    Case("start"),
    Case("config cluster.settings.quota-backend-bytes 16777216"),
    Case("deploy"),
    Case("space", lambda project: fill(project.hosts, "/same", size=1_000_000)),
    Case("stop etcd02"),
    Case("start etcd02"),
    Case("restart"),
    Case("reboot etcd02"),
    Case("move-leader", follower),
    Case("compact --keep=1", write_keys),
    Case("defrag etcd02 --force"),
    Case("upkeep"),
    Case("upkeep.schedule", install_on_operators_host),
    Case("upkeep.unschedule"),
    Case("snapshot.prune --keep=1", back_up),
    Case("snapshot.schedule --keep=3"),
    Case("snapshot.unschedule"),
    Case(
        f"config monitoring.textfiles {TEXTFILES}",
        lambda project: project.hosts.each(f"mkdir -p {TEXTFILES}"),
    ),
    Case("export-metrics"),
    Case("export-metrics --remove"),
    Case(f"del {kept.PREFIX} --prefix"),
    Case(f"restore-keys {kept.PREFIX}"),
    Case("restore latest"),
    Case("snapshot.drop", old_data),
    Case("restore etcd02"),
    Case("restore-undo", lambda project: killed(project, "latest", "new data coming")),
    Case("client.add shop /shop/"),
    Case("auth-enable"),
    Case("auth-disable"),
    Case("client.renew shop"),
    Case("client.revoke shop"),
    Case("rotate-certs"),
    Case("rotate-ca"),
    Case(f"add-member etcd05 {address('etcd05')}"),
    Case("remove-member etcd05"),
    Case("replace-member etcd02", lose_data),
    Case(f"move-member etcd02 {MOVED}", change_address(address("etcd02"), MOVED)),
    Case(
        f"move-member etcd02 {address('etcd02')}",
        change_address(MOVED, address("etcd02")),
    ),
    Case(f"upgrade {NEW}"),
    Case(f"downgrade {OLD}"),  # in two steps
    Case(f"upgrade {VERSION}"),
    Case("disable-tls --close-https"),
    Case("enable-tls --close-http"),
    Case("destroy"),
    Case("restore latest"),
    Case("recover", lose_two_hosts),
    Case(f"adopt {guide.ALL[0]}", hand_to_kubeadm),
    Case("deploy --from-kubeadm"),
]
# These tasks print their changes instead of recording a plan. Each pair is a pattern
# and a replacement that turn the real output into that of the dry run.
PRINT_CHANGES = {
    "gen-ca": ("", ""),
    "gen-server-cert": ("", ""),
    "config": (f" {phrase('is now')} ", f" {phrase('would be')} "),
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
# These tasks need systemd on the control machine, so they run on a lab host.
ON_OPERATORS_HOST = {"upkeep.schedule", "upkeep.unschedule"}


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


def inv(project: Project, *words: str) -> list[str]:
    """Run a task, and return the lines that it prints."""
    if words[0] in ON_OPERATORS_HOST:
        return project.hosts.sh(OPERATOR, f"{INV} {shlex.join(words)}").splitlines()
    return project.inv(*words).ok().lines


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
def ours(project: NewProject, five: Hosts, tmp_path: Path) -> Iterator[Project]:
    """Yield an undeployed project that accepts host keys at new addresses."""
    five.each(BARE, ["etcd05"])
    known_hosts = shutil.copy(five.directory / "lab/known_hosts", tmp_path)
    ssh = {"known_hosts": known_hosts, "host_keys": "accept-new"}
    yield project(
        release=archives(five, OLD, VERSION, PATCH, NEW),
        ssh=ssh,
        backup={"dir": "backup"},
    )
    five.each(kubeadm.CLEAN)


@pytest.mark.timeout(2400)
def test_every_run_matches_its_dry_run(ours: Project) -> None:
    wrong = []
    for case in LIFE:
        more = case.before(ours)
        words = [*case.command.split(), *([more] if isinstance(more, str) else [])]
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
