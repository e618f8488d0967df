"""Restore to a time or revision, using the history that etcd itself retains."""

import json
import re
import shlex
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.kept import Moment
from tests.support.cluster.points_in_time import back_to, record
from tests.support.cluster.restores import is_restored, is_untouched
from tests.support.cluster.scheduled_backups import DIR, one, schedule_only
from tests.support.hosts import NAMES, NEW, VERSION, Hosts, Project
from tests.support.projects import NewProject

LEADER = "/service/shop/leader"
CONFIG, SCHOOL = f"{kept.PREFIX}config/", f"{kept.PREFIX}school/"
# Maps a pattern for the reported change to its etcdctl commands and the search flags.
MISTAKES = {
    f"deleted 103 .*{SCHOOL}$": ([f"del --prefix {SCHOOL}"], []),
    f"changed 60 .*{CONFIG}$": (
        [f"put {CONFIG}{number:03d} bad" for number in range(60)],
        [],
    ),
    f"changed {CONFIG}007$": ([f"put {CONFIG}007 bad"], [f"--prefix={CONFIG}007"]),
}


@contextmanager
def writing(project: Project) -> Iterator[None]:
    """Write keys through all members in turn, with the current time as each value."""
    ended = threading.Event()

    def write() -> None:
        number = 0
        while not ended.wait(0.02):
            number += 1
            project.etcdctl(
                NAMES[number % 3], f"put /written/{number:05d} {time.time()} >/dev/null"
            )

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def content(project: Project, name: str, revision: int = 0) -> list[dict[str, Any]]:
    """Return every key with its value, revisions and whether it has a lease."""
    pairs: list[dict[str, Any]] = json.loads(
        project.etcdctl(name, f"get '' --prefix --rev={revision} --write-out=json")
    )["kvs"]
    return [{**pair, "lease": "lease" in pair} for pair in pairs]


def test_restore_to_a_time_undoes_a_deletion(with_store: Project, hosts: Hosts) -> None:
    kept.fill(with_store, "before")
    then, moment = Moment.of(with_store), record(hosts)
    kept.wipe(with_store)
    now = Moment.of(with_store)
    with_store.inv("restore", "--at=2020-01-01").failed(3)
    assert "revision-unknown" in with_store.refusal_kinds()
    with_store.inv("restore", f"--revision={now.revision + 1}").failed(3)
    assert "revision-not-in-history" in with_store.refusal_kinds()
    is_untouched(with_store, now)
    done = with_store.inv("restore", f"--at={moment}", "--yes").ok()
    assert back_to(done.stderr) == then.revision
    is_restored(with_store, then, now)


@pytest.mark.slow
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("authentication", [False, True])
@pytest.mark.parametrize("version", ["3.4.23", "3.5.30", VERSION, NEW])
def test_restore_reproduces_keys_revisions_and_leases(
    project: NewProject, hosts: Hosts, version: str, authentication: bool
) -> None:
    """Restore to a time under load, then to a revision in that restore's backup."""
    new = project(version=version, backup={"dir": "store"})
    new.inv("deploy").ok()
    if authentication:
        new.inv("auth-enable", "--yes").ok()
    lease = new.etcdctl(NAMES[0], "lease grant 600").split()[1]
    new.etcdctl(NAMES[0], f"put --lease={lease} {LEADER} shop1")  # as Patroni does
    with writing(new):
        hosts.eventually(lambda: len(content(new, NAMES[0])) > 21)  # includes LEADER
        moment = record(hosts)
        hosts.eventually(lambda: len(content(new, NAMES[0])) > 60)
        new.etcdctl(NAMES[0], f"lease revoke {lease}")
        last = kept.revision(new)
    kept.wipe(new)

    plan = new.inv("restore", f"--at={moment}", "--dry-run").ok().stderr
    planned, later = back_to(plan), content(new, NAMES[0], last)
    near = {
        number: content(new, NAMES[0], number)
        for number in range(planned - 3, planned + 4)
    }
    # Each member records times separately, and this run may choose a different one.
    revision = back_to(new.inv("restore", f"--at={moment}", "--yes").ok().stderr)
    for name in NAMES:
        assert content(new, name) == near[revision]
    times = [float(value) for key, value in kept.keys(new).items() if key != LEADER]
    assert len(times) > 20
    assert (
        max(times)
        < time.mktime(time.strptime(moment, "%Y-%m-%dT%H:%M:%SZ")) - time.timezone
    )
    # The lease must be able to expire, or Patroni would never elect a new leader.
    leader = json.loads(new.etcdctl(NAMES[0], f"get {LEADER} --write-out=json"))
    lease = f"{leader['kvs'][0]['lease']:x}"
    assert "granted with TTL(600s)" in new.etcdctl(
        NAMES[0], f"lease timetolive {lease}"
    )
    new.etcdctl(NAMES[0], f"lease revoke {lease}")
    assert LEADER not in kept.keys(new)

    new.inv("restore", f"--revision={last}", "--yes").ok()
    for name in NAMES:
        assert content(new, name) == later


@pytest.mark.slow
def test_restore_to_a_time_works_from_a_scheduled_backup(
    with_store: Project, hosts: Hosts
) -> None:
    kept.fill(with_store, "before")
    then, moment = Moment.of(with_store), record(hosts)
    kept.wipe(with_store)
    schedule_only(with_store)
    name = one(hosts)
    with_store.inv("snapshot.unschedule").ok()
    for file in hosts.sh(name, f"ls {DIR}").split():
        source = Path(f"/proc/{hosts.pid(name)}/root{DIR}/{file}")
        (with_store.directory / file).write_bytes(source.read_bytes())
    (backup,) = with_store.directory.glob("test-*.db")
    now = Moment.of(with_store)
    with_store.inv("restore", str(backup), f"--at={moment}", "--yes").ok()
    is_restored(with_store, then, now)


def commands(project: Project, *flags: str) -> tuple[list[str], list[str]]:
    """Return the output of `snapshot.changes` and the two commands it suggests."""
    project.inv("backup").ok()
    shown = project.inv("snapshot.changes", *flags).ok().lines
    return shown, [line.partition("inv ")[2] for line in (shown[-3], shown[-1])]


@pytest.mark.slow
def test_suggested_commands_undo_successive_mistakes(
    with_store: Project,
) -> None:
    since = f"--since={kept.revision(with_store) + 1}"  # skip earlier tests
    with Writer(with_store) as writer:
        for mark in ("config", "school"):
            kept.fill(with_store, mark, 100)
        writer.goes_on(300)
        before = {
            key: value
            for key, value in kept.keys(with_store).items()
            if key.startswith(kept.PREFIX)
        }
        for mistake, (typed, flags) in MISTAKES.items():
            for words in typed:
                with_store.etcdctl(NAMES[0], words)
            writer.goes_on(300)
            shown, (restore_keys, _) = commands(with_store, since, *flags)
            assert any(re.search(mistake, line) for line in shown), shown
            with_store.inv(*shlex.split(restore_keys), "--yes").ok()
            assert before.items() <= kept.keys(with_store).items(), shown
    assert writer.lost() == {}
    then = Moment.of(with_store)
    kept.wipe(with_store)
    now = Moment.of(with_store)
    _, (_, restore) = commands(with_store, since)
    with_store.inv(*shlex.split(restore), "--yes").ok()
    is_restored(with_store, then, now)
