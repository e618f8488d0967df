"""Where the WAL is replayed for a restore, and how the result is verified."""

import gzip
import re
import shlex
import signal
import sys
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from tests.support.cluster import kept, restores
from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess
from tests.support.hosts import NAMES, VERSION, Hosts, Project, members
from tests.support.local_etcd.random_requests import Etcd, coded
from tests.support.local_etcd.recorded import put, txn
from tests.support.phrases import phrase
from tests.support.process import Done, Process
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow
CONFIRMED = phrase("confirmed by ") + phrase("the cluster's own HashKV")
TAKES_OVER = phrase("falling back to a real etcd")
LEFTOVERS = """
ls -d /var/tmp/.etcdops-replay* /var/lib/etcd/.etcdops-replay* /opt/.etcdops-replay*
grep -las 'name.repla[y]' /proc/[0-9]*/cmdline || :
"""
# A wrong value that the next write replaces leaves no trace in a later snapshot.
WRONG_RULE = f"""
import sys
sys.path.insert(0, {str(ROOT)!r})
from etcdops.cli import main
from etcdops.formats.etcd_state.state import State
right = State._put
def wrong(state, put, number):
    put.value = put.value.replace(b"80", b"100")
    return right(state, put, number)
State._put = wrong
main()
"""


def archive(project: Project) -> None:
    """Archive the WAL with a new archiver, which records a hash when it starts."""
    with ArchiverProcess(project) as archiver:
        archiver.catches_up()


def falsify(project: Project, right: bytes, wrong: bytes) -> None:
    for segment in project.directory.glob("backups/log/*.gz"):
        content = gzip.decompress(segment.read_bytes())
        segment.write_bytes(gzip.compress(content.replace(right, wrong)))


@pytest.fixture
def archived(project: NewProject) -> Project:
    """Deploy a cluster, and back it up with /balance = 100."""
    new = project(tls=False, backup={"continuous": CONTINUOUS})
    new.inv("deploy").ok()
    new.etcdctl(NAMES[0], "put /balance 100")
    archive(new)
    return new


def test_replay_uses_the_exact_etcd_release_locally_or_on_a_host(
    archived: Project, hosts: Hosts, tmp_path: Path
) -> None:
    """Patch releases differ in how they apply a nested put during NOSPACE.

    If etcd cannot run on the control machine, the replay runs on a member's host or on
    a new host.
    """
    etcd = Etcd(tmp_path, tmp_path)
    etcd.url = f"http://{members()[0]['address']}:2379"
    alarm = {"memberID": 7, "alarm": 1}
    etcd.ask("maintenance/alarm", alarm | {"action": 1})
    assert "code" in etcd.ask("kv/txn", txn(txn=txn(put=put("/x"))))
    etcd.ask("maintenance/alarm", alarm | {"action": 2})
    revision = etcd.ask("kv/put", put("/balance", "100"))["header"]["revision"]
    unchanged = {"key": coded("/balance"), "target": "MOD", "mod_revision": revision}
    etcd.ask("kv/txn", txn(put=put("/balance", "80")) | {"compare": [unchanged]})
    archive(archived)
    drill = archived.inv("snapshot.verify", "latest", "--drill").ok().stderr
    assert phrase(f"etcd {VERSION} on ") + phrase("this machine") in drill
    assert CONFIRMED in drill

    archived.env["XDG_CACHE_HOME"] = str(archived.directory / "config.yaml")
    on_host = phrase(f"etcd {VERSION} on ") + "etcd0"
    assert on_host in archived.inv("restore", "latest", "--dry-run").ok().stderr
    assert not any(hosts.each(LEFTOVERS).values())
    killed = archived.start("restore", "latest", "--dry-run")
    hosts.eventually(lambda: any(hosts.each(LEFTOVERS).values()))
    killed.signal(signal.SIGKILL)
    killed.end()
    hosts.eventually(lambda: not any(hosts.each(LEFTOVERS).values()))
    archived.healthy()

    hosts.bare()
    changes = archived.inv("snapshot.changes", "--since=1h").ok()
    assert TAKES_OVER in changes.stderr
    assert phrase("cannot show who made the changes") in changes.stderr
    assert "/balance" in changes.stdout and "/x" not in changes.stdout
    said = archived.inv("restore", "latest", "--yes").ok().stderr
    print(said)
    assert on_host in said
    assert re.search(rf"{CONFIRMED}\D+{int(revision) + 1} \(20", said)
    assert kept.keys(archived) == {"/balance": "80"}
    assert not any(hosts.each(LEFTOVERS).values())


def test_drill_fails_until_a_backup_closes_a_gap_at_the_start_of_the_archive(
    archived: Project, hosts: Hosts
) -> None:
    """A failed test restore must not silence the alert for an overdue one."""
    drill = "snapshot.verify", "latest", "--drill"
    metric = "cat /var/lib/etcdops/drill 2>/dev/null || :"
    hosts.each("touch /usr/local/lib/etcdops/metrics")
    archived.etcdctl(NAMES[1], "put /balance 90")
    archive(archived)
    lost = [*archived.directory.glob("backups/log/*.gz")]
    archived.etcdctl(NAMES[1], "put /balance 80")
    archive(archived)
    for segment in lost:
        segment.unlink()
    archived.inv(*drill).failed(3, phrase("the store reaches only revision"))
    assert not any(hosts.each(metric).values())

    archived.inv("backup").ok()
    archived.inv(*drill).ok()
    assert all(hosts.each(metric).values())


def test_hash_mismatch_is_refused_and_both_suggested_commands_work(
    archived: Project, hosts: Hosts
) -> None:
    archived.etcdctl(NAMES[0], "put /balance 90")
    archive(archived)
    archived.etcdctl(NAMES[0], "put /balance the-truth")
    archived.etcdctl(NAMES[0], "put /last 1")
    archive(archived)
    falsify(archived, b"the-truth", b"not-right")
    archived.inv("snapshot.verify", "latest", "--drill").failed(3, "HashKV")
    hosts.bare()
    refused = archived.inv("restore", "latest", "--yes")
    refused.failed(3)
    assert "data-differs" in archived.refusal_kinds()
    print(refused.stderr)
    back, knowingly = map(
        shlex.split, re.findall(r"inv (restore[^;\n]*)", refused.stderr)
    )
    assert phrase("the result may be wrong") in archived.inv(*knowingly).ok().stderr
    assert kept.keys(archived) == {"/balance": "not-right", "/last": "1"}
    hosts.bare()
    assert CONFIRMED in archived.inv(*back, "--yes").ok().stderr
    assert kept.keys(archived) == {"/balance": "90"}


def test_archive_verifies_roles_and_the_wal_read_from_hosts(
    archived: Project, hosts: Hosts
) -> None:
    """Authentication is off, so no request carries the auth revision."""
    archived.etcdctl(NAMES[0], "role add reader")
    archived.etcdctl(NAMES[0], "role add writer")
    archived.etcdctl(NAMES[0], "put /balance 90")
    then = f"--revision={kept.revision(archived)}"
    archive(archived)
    hosts.each("systemctl stop etcd")
    said = archived.inv("restore", then, "--dry-run").ok().stderr
    assert phrase("read the WAL of ") + "etcd0" in said
    assert CONFIRMED in said

    falsify(archived, b"writer", b"reader")
    refused = archived.inv("restore", "latest", "--dry-run")
    refused.failed(3, phrase("the auth revision is ") + "2")
    assert "data-differs" in archived.refusal_kinds()


@pytest.mark.parametrize("point", ["latest", "time"])
def test_resumed_restore_recognizes_its_replayed_data(
    archived: Project, point: str
) -> None:
    """Replays are not byte-identical, and two targets may differ only in a role."""
    archived.etcdctl(NAMES[0], "put /balance 90")
    before_role = f"--revision={kept.revision(archived)}"
    archived.etcdctl(NAMES[0], "role add reader")
    with ArchiverProcess(archived) as archiver:
        after_role = f"--at={archiver.catches_up():%Y-%m-%dT%H:%M:%SZ}"
    target = after_role if point == "time" else "latest"
    restores.killed(archived, target, "setting aside")
    archived.etcdctl(NAMES[0], "put /since 1")
    done = archived.inv("restore", target, "--yes").ok()
    assert phrase("is now complete") in done.stdout
    assert kept.keys(archived) == {"/balance": "90", "/since": "1"}
    if point == "time":
        restores.killed(archived, after_role, "setting aside")
        archived.inv("restore", before_role, "--yes").failed(3)
        assert "other-snapshot" in archived.refusal_kinds()


def test_bug_in_the_python_replayer_never_reaches_the_cluster(
    project: NewProject,
) -> None:
    def wrong(*words: str) -> Done:
        argv = [sys.executable, "-c", WRONG_RULE, *words]
        return Process(argv, new.environment, b"").end().ok()

    new = project()
    new.inv("deploy").ok()
    new.inv("backup").ok()
    new.etcdctl(NAMES[0], "put /balance 80")
    then = f"--revision={kept.revision(new)}"
    new.etcdctl(NAMES[0], "del /balance")
    new.etcdctl(NAMES[0], "put /other 1")
    new.inv("compact", "--keep=0").ok()
    assert TAKES_OVER not in wrong("snapshot.changes", "--since=1").stderr
    wrong("restore-keys", "/balance", then, "--yes")
    assert kept.keys(new)["/balance"] == "80"
    new.inv("compact", "--keep=0").ok()
    assert TAKES_OVER in wrong("snapshot.changes", "--since=1").stderr
    wrong("restore", then, "--yes")
    assert kept.keys(new) == {"/balance": "80"}
