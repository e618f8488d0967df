"""The restore task: it replaces all data, or leaves the old cluster unchanged."""

import base64
import contextlib
import json
import random
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pyrage
import pytest

from etcdops.recovery.store.manifest import Manifest
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.held_commands import let_go, reached
from tests.support.cluster.kept import Moment
from tests.support.cluster.outages import without
from tests.support.cluster.restores import (
    KILL_SCRIPTS,
    LEFTOVERS,
    MOMENTS,
    held_at,
    is_restored,
    is_untouched,
    killed,
    nothing_staged,
)
from tests.support.hosts import NAMES, NEW, VERSION, Done, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.long_lived import LongLived

ASIDE = "ls -d /var/lib/etcd/aside-* 2>/dev/null; true"
OTHERS = NAMES[1:]
PROMPT = phrase("' to continue:")
DISCARDED = phrase("deleted the staged files")
COMPLETED = phrase("is now complete")


@pytest.fixture
def ours(cluster: Project, hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    """Give the shared cluster a private store, and keep sharing it if it is healthy."""
    cluster.config["backup"] = {"dir": str(tmp_path / "store")}
    cluster.write()
    kept.wipe(cluster)
    yield cluster
    del cluster.config["backup"]
    cluster.write()
    let_go(hosts, "*")
    hosts.each(
        "rm -rf /var/lib/etcd/aside-* /usr/bin/etcdctl /var/tmp/.etcdops-*"
        " /dev/shm/.etcdops-*"
    )
    if set(hosts.each(LEFTOVERS).values()) == {""} and cluster.inv("health").code == 0:
        cluster.adopt()
    else:
        hosts.cluster = None


def backup(project: Project) -> tuple[str, Moment, Moment]:
    """Take a backup, then write more keys.

    Return the backup's name, the state that it holds, and the current state.
    """
    kept.fill(project, "before")
    then = Moment.of(project)
    name = project.inv("backup", "--json").ok().json()["name"]
    kept.fill(project, "after")
    project.etcdctl(NAMES[0], f"put {kept.PREFIX}before/000 changed")
    return name, then, Moment.of(project)


def restore(project: Project, *words: str) -> Done:
    return project.inv("restore", *words, "--yes")


# Successful restores


def test_restore_replaces_the_data_and_keeps_the_old_data(
    ours: Project, hosts: Hosts
) -> None:
    name, then, now = backup(ours)
    token = json.loads(hosts.sh("etcd01", "cat /etc/etcd/identity.json"))["token"]
    listed = ours.inv("restore", name, "--dry-run").ok()
    assert [
        line.split()[0] for line in listed.lines if "systemctl start etcd" in line
    ] == list(NAMES)
    ours.inv("restore", name).failed(3, "--yes")
    assert "no-terminal" in ours.refusal_kinds()
    with ours.changed("cluster", settings={"quota-backend-bytes": 4096}):
        restore(ours, name).failed(3, "quota-backend-bytes")
        assert "exceeds-quota" in ours.refusal_kinds()
    ours.terminal("restore", name, answers={PROMPT: "yes"}).failed(3)
    is_untouched(ours, now)

    done = ours.as_planned("restore", name, "--yes")
    lost = now.revision - then.revision
    assert re.search(rf"{name}\D+{then.revision}\b", done.stderr)
    assert re.search(rf"\b{lost} \w+" + phrase(" newer than the snapshot"), done.stderr)
    is_restored(ours, then, now)
    assert kept.revision(ours) >= then.revision + 1_000_000_000
    assert (
        token != json.loads(hosts.sh("etcd01", "cat /etc/etcd/identity.json"))["token"]
    )

    # A watcher on an old revision gets a compaction error, and never sees the revision
    # decrease.
    for revision in (2, then.revision, now.revision, now.revision + 1):
        said = ours.etcdctl(
            "etcd01", f"watch --rev={revision} /kept/before/000 2>&1 </dev/null || true"
        )
        assert "required revision has been compacted" in said, said
    kept.fill(ours, "later")
    assert kept.keys(ours, "etcd02")["/kept/later/000"] == "later0"

    listed = ours.inv("snapshot.list", "--set-aside", "--json").ok()
    rows = listed.json()
    assert [row["host"] for row in rows] == list(NAMES)
    (aside,) = {row["name"] for row in rows}
    assert aside in done.stdout
    assert (
        hosts.each(f"stat -c %i /var/lib/etcd/aside-{aside}/default.etcd") == now.data
    )
    assert set(hosts.each(f"stat -c %a:%U /var/lib/etcd/aside-{aside}").values()) == {
        "700:root"
    }

    # The old data is also in the store, as a rescue backup that can be restored.
    rescue = next(
        row["name"]
        for row in ours.inv("snapshot.list", "--json").ok().json()["backups"]
        if row["purpose"] == "rescue"
    )

    def delete_backup() -> str:
        """Delete the backup during the prompt, as a concurrent retention run would."""
        for path in Path(ours.config["backup"]["dir"]).glob(f"{rescue}.*"):
            path.unlink()
        return "test"

    ours.terminal("restore", rescue, answers={PROMPT: delete_backup}).ok()
    is_restored(ours, now, now)
    ours.inv("snapshot.drop", aside, "--yes").ok()
    assert set(hosts.each("ls -d /var/lib/etcd/aside-* | wc -l").values()) == {"1"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "tls", "user"),
    [
        ("3.4.23", True, "ops"),
        ("3.5.30", True, "ops"),
        (VERSION, False, "root"),
        (NEW, True, "root"),
    ],
)
def test_restore_works_with_every_release(
    project: NewProject,
    hosts: Hosts,
    tmp_path: Path,
    version: str,
    tls: bool,
    user: str,
) -> None:
    new = project(
        version=version,
        tls=tls,
        ssh={"user": user},
        backup={"dir": str(tmp_path / "store")},
    )
    new.inv("deploy").ok()
    name, then, now = backup(new)
    new.inv("snapshot.verify", name, "--drill").ok()
    restore(new, name).ok()
    is_restored(new, then, now)
    bumped = version != "3.4.23"
    assert (kept.revision(new) > then.revision + 1_000_000) == bumped
    new.healthy()


@pytest.mark.slow
def test_revision_is_bumped_for_a_cluster_without_keys(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    new = project(backup={"dir": str(tmp_path / "store")})
    new.inv("deploy").ok()
    new.inv("backup").ok()
    restore(new, "latest").ok()
    # etcdutl bumps the revision of the newest key, and there is none.
    assert kept.revision(new) > 1_000_000_000_000_000
    new.healthy()


@pytest.mark.slow
def test_backup_that_ends_with_compacted_deletions_is_restored(ours: Project) -> None:
    kept.fill(ours, "one")
    ours.etcdctl("etcd01", "del --prefix /kept/one/more")
    ours.etcdctl("etcd01", f"compact --physical {kept.revision(ours)}")
    then = Moment.of(ours)
    name = ours.inv("backup", "--json").ok().json()["name"]
    kept.fill(ours, "two")
    restore(ours, name).ok()
    is_restored(ours, then, then)


# Steps at which a restore is interrupted

# The crash matrix repeats a killed restore, too, but it lets the host script finish.
HALF_SWAPPED = ("old data going", "new data coming", "configuration")


# Failed restores


@pytest.mark.parametrize("fault", ["off", pytest.param("cut", marks=pytest.mark.slow)])
def test_unreachable_host_prevents_the_restore(
    ours: Project, hosts: Hosts, fault: str
) -> None:
    """The host would return later with the old data."""
    name, _, now = backup(ours)
    with without("etcd02", fault, ours):
        ours.inv("restore", name, "--yes").failed(
            4, "error: etcd02: 198.18.40.102:22: "
        )
        nothing_staged(hosts, ("etcd01", "etcd03"))
    assert Moment.of(ours) == now
    nothing_staged(hosts)


@contextlib.contextmanager
def small_disk(hosts: Hosts, name: str, size: str) -> Iterator[None]:
    """Temporarily move a member's data to a file system of the given size."""
    hosts.change_disk(
        name, f"mount -t tmpfs -o size={size},mode=700 tmpfs /var/lib/etcd"
    )
    try:
        yield
    finally:
        hosts.sh(name, "rm -f /var/lib/etcd/filler")
        hosts.change_disk(name, "umount /var/lib/etcd")


@pytest.mark.slow
@pytest.mark.parametrize("when", ["before", "while it is restored there"])
def test_full_disk_fails_the_restore_without_stopping_etcd(
    ours: Project, hosts: Hosts, when: str
) -> None:
    with small_disk(hosts, "etcd02", "340M" if when == "before" else "700M"):
        hosts.eventually(lambda: ours.inv("health").code == 0)
        name, _, _ = backup(ours)
        hosts.sh("etcd01", "head -c 60000 /dev/zero | tr '\\0' x >/run/big")
        for number in range(30):  # preallocates space in the old database
            ours.etcdctl("etcd01", f"put /big/{number} </run/big")
        name = ours.inv("backup", "--json").ok().json()["name"]
        process = hosts.each("systemctl show etcd -P InvocationID")
        with Writer(ours) as writer:
            held = hosts.hold("etcd02", "mkdir", when='[ "$*" = new ]')
            run = ours.start("restore", name, "--yes")
            if when != "before":
                held.reached()
                filler = "/var/lib/etcd/filler"
                hosts.sh(
                    "etcd02",
                    f"cat /dev/zero >{filler} 2>/dev/null; truncate -s -1M {filler}",
                )
            held.release()
            done = run.end()
            hosts.sh("etcd02", "rm -f /var/lib/etcd/filler")
            written = len(writer.acknowledged)
            hosts.eventually(lambda: len(writer.acknowledged) > written)
        if when == "before":
            done.failed(3, "etcd02: ", phrase(" free for ") + "/var/lib/etcd")
        else:
            done.failed(4, "error: etcd02: ", "the snapshot arrived damaged")
            assert DISCARDED in done.stderr
        assert hosts.each("systemctl show etcd -P InvocationID") == process
        assert writer.lost() == {}
        nothing_staged(hosts)
        let_go(hosts, "mkdir")
    hosts.eventually(lambda: ours.inv("health").code == 0)


def test_failed_start_on_one_host_rolls_the_restore_back(
    ours: Project, hosts: Hosts
) -> None:
    name, _, now = backup(ours)
    directory = "/etc/systemd/system/etcd.service.d"
    refusal = "ExecStartPre=+/bin/sh -c '! test -e /var/lib/etcd/restore-*/swapping'"
    hosts.put("etcd02", f"{directory}/no.conf", f"[Service]\n{refusal}", 0o644)
    hosts.sh("etcd02", "systemctl daemon-reload")
    try:
        done = restore(ours, name).failed(
            4, "error: etcd02: " + phrase("etcd did not ")
        )
        assert f"{now.cluster:x}" in done.stderr.splitlines()[-1]
    finally:
        hosts.sh("etcd02", f"rm -r {directory}; systemctl daemon-reload")
    is_untouched(ours, now)
    # Clients may have written to the new cluster, so its data is set aside.
    (undone,) = set(hosts.each(ASIDE).values())
    assert undone.endswith("-undone")
    assert (
        Path(undone).name.removeprefix("aside-")
        in ours.inv("snapshot.list", "--set-aside").ok().stdout
    )


@pytest.mark.slow
def test_rejected_settings_are_refused_before_etcd_stops(
    ours: Project, hosts: Hosts
) -> None:
    name, _, now = backup(ours)
    process = hosts.each("systemctl show etcd -P InvocationID")
    with ours.changed("cluster", settings={"election-timeout": 10}):
        done = restore(ours, name).failed(3)
    assert sorted(ours.refusal_kinds()["config-rejected"]) == list(NAMES)
    assert DISCARDED not in done.stderr
    assert hosts.each("systemctl show etcd -P InvocationID") == process
    is_untouched(ours, now)


@pytest.mark.slow
def test_host_lost_during_the_swap_is_rolled_back_later(
    ours: Project, hosts: Hosts
) -> None:
    """The others roll back at once; the lost host does so with restore-undo."""
    name, _, now = backup(ours)
    held = hosts.hold("etcd02", *MOMENTS["new data coming"])
    run = ours.start("restore", name, "--yes")
    held.reached()
    hosts.lab.off("etcd02")
    done = run.end().failed(4, "error: etcd02: ", "inv restore-undo")
    assert "Traceback" not in done.stderr
    assert kept.keys(ours, "etcd01") == now.keys
    ours.etcdctl("etcd01", f"put {kept.PREFIX}meanwhile yes")
    hosts.lab.on("etcd02")
    let_go(hosts, "mv")
    ours.inv("health").failed(5, "etcd02: ")
    ours.inv("restore-undo", "--yes").ok()
    nothing_staged(hosts)
    ours.inv("health").ok()
    assert kept.keys(ours, "etcd02") == now.keys | {f"{kept.PREFIX}meanwhile": "yes"}
    assert kept.cluster_id(ours, "etcd02") == now.cluster


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["staging", "stopping", "new data coming", "check"])
def test_ctrl_c_leaves_the_old_cluster_unchanged(
    ours: Project, hosts: Hosts, moment: str
) -> None:
    name, _, now = backup(ours)
    with held_at(ours, moment) as holders:
        run = ours.start("restore", name, "--yes")
        reached(ours, holders)
        run.signal(signal.SIGINT)
        hosts.each("rm -f /run/etcdops-hold")
        run.end().failed(130)
    hosts.eventually(lambda: set(hosts.each(LEFTOVERS).values()) == {""})
    is_untouched(ours, now)


# Restores onto different hosts


@pytest.fixture
def members_again(ours: Project) -> Iterator[None]:
    """Reset the members section after the test."""
    before = ours.config["members"]
    yield
    ours.config["members"] = before
    ours.write()
    ours.hosts.cluster = None


@pytest.mark.slow
@pytest.mark.usefixtures("members_again")
def test_three_members_are_restored_as_one(ours: Project, hosts: Hosts) -> None:
    name, then, now = backup(ours)
    ours.config["members"] = members("etcd01")
    ours.write()
    done = ours.inv("restore", name, "--yes").failed(3, *OTHERS)
    assert "not-in-config" in ours.refusal_kinds()
    assert done.stderr.count("#handle-old-hosts-that-come-back") == 2
    nothing_staged(hosts)
    hosts.each("systemctl disable --now etcd", OTHERS)
    done = restore(ours, name).ok()
    omitted = "etcd02 (https://198.18.40.102:2380), etcd03 ("
    assert phrase("not in the new cluster: ") + omitted in done.stderr
    is_restored(ours, then, now)


@pytest.mark.slow
def test_revision_rises_with_each_restore_of_a_stopped_cluster(
    long_lived: LongLived, hosts: Hosts
) -> None:
    """No member can report the newest revision, which an earlier restore has bumped.

    A cluster that starts during the confirmation prompt is not replaced.
    """
    cluster = long_lived()
    ours = cluster.project
    name, _, now = backup(ours)
    highest_revision = now.revision
    for _ in range(2):
        ours.inv("stop", "--yes").ok()
        restore(ours, name).ok()
        assert kept.revision(ours) > highest_revision
        cluster.assert_contents_survived()
        kept.fill(ours, "since")
        highest_revision = kept.revision(ours)

    ours.inv("stop", "--yes").ok()

    def start_and_answer() -> str:
        hosts.each("systemctl start etcd")
        ours.etcdctl("etcd01", f"put {kept.PREFIX}meanwhile yes")
        return "test"

    done = ours.terminal("restore", name, answers={PROMPT: start_and_answer})
    assert phrase("the hosts have changed") in done.failed(3).stdout
    assert kept.keys(ours)[f"{kept.PREFIX}meanwhile"] == "yes"


@pytest.mark.usefixtures("members_again")
@pytest.mark.slow
def test_three_members_are_restored_as_five(ours: Project, hosts: Hosts) -> None:
    name, then, now = backup(ours)
    with hosts.more(5) as five:
        ours.config["members"] = five
        ours.write()
        restore(ours, name).ok()
        is_restored(ours, then, now)
        ours.healthy()


@pytest.mark.parametrize(
    "what", ["fresh hosts", pytest.param("no member runs", marks=pytest.mark.slow)]
)
def test_restore_works_without_a_running_member(
    ours: Project, hosts: Hosts, what: str
) -> None:
    _, then, now = backup(ours)
    if what == "fresh hosts":
        hosts.bare()
    else:
        hosts.each("systemctl stop etcd")
        restore(ours, "latest").failed(3, "--accept-loss")
    done = restore(ours, "latest", "--accept-loss").ok()
    assert phrase("no member is responding") in done.stderr
    assert ("inv snapshot.list --set-aside" in done.stdout) == (what != "fresh hosts")
    is_restored(ours, then, now)
    ours.healthy()
    hosts.cluster = ours


NO_START = "/etc/systemd/system/etcd.service.d"
OF_ETCD = (
    "ls -d /etc/etcd/*.conf /etc/etcd/identity.json /etc/systemd/system/etcd.service"
    " /var/lib/etcd/default.etcd"
)


@pytest.mark.slow
def test_failed_restore_leaves_fresh_hosts_bare(ours: Project, hosts: Hosts) -> None:
    """A leftover unit would start an empty cluster, manually or at the next boot."""
    _, then, now = backup(ours)
    hosts.bare()
    hosts.put(
        "etcd02", f"{NO_START}/no.conf", "[Service]\nExecStartPre=+/bin/false", 0o644
    )
    try:
        restore(ours, "latest").failed(
            4,
            "error: etcd02: " + phrase("etcd did not "),
            phrase("as before, no member is running"),
        )
    finally:
        hosts.sh("etcd02", f"rm -r {NO_START}; systemctl daemon-reload")
    assert set(hosts.each(f"{OF_ETCD} 2>/dev/null; true").values()) == {""}
    assert set(hosts.each("systemctl is-enabled etcd 2>/dev/null; true").values()) <= {
        "",
        "not-found",
    }
    assert "not found" in hosts.sh("etcd01", "! systemctl start etcd 2>&1")
    ours.inv("start").failed(3)
    assert "file-missing" in ours.refusal_kinds()
    hosts.lab.off("etcd03")
    hosts.lab.on("etcd03")
    assert hosts.sh("etcd03", "pgrep -x etcd; true") == ""
    restore(ours, "latest").ok()
    is_restored(ours, then, now)
    ours.healthy()
    hosts.cluster = ours


@pytest.mark.slow
@pytest.mark.parametrize("task", ["restore", "restore-undo"])
def test_killed_restore_is_completed_if_one_fresh_host_finished(
    ours: Project, hosts: Hosts, task: str
) -> None:
    """The finished host has no record of the restore, but needs the other members."""
    name, then, now = backup(ours)
    hosts.bare()
    held = [hosts.hold(other, *MOMENTS["end"]) for other in OTHERS]
    run = ours.start("restore", name, "--yes")
    for hold in held:
        hold.reached()
    hosts.eventually(lambda: hosts.sh("etcd01", LEFTOVERS) == "")
    run.signal(signal.SIGKILL)
    run.end()
    hosts.each(KILL_SCRIPTS)
    let_go(hosts, "rm")
    served = {member: kept.cluster_id(ours, member) for member in NAMES}
    done = ours.inv(*(["restore", name] if task == "restore" else [task]), "--yes").ok()
    assert COMPLETED in done.stdout
    assert {member: kept.cluster_id(ours, member) for member in NAMES} == served
    is_restored(ours, then, now)
    hosts.cluster = ours


# Checks of the snapshot


@pytest.mark.slow
def test_snapshot_of_another_cluster_requires_of_cluster(
    ours: Project, tmp_path: Path
) -> None:
    name, then, now = backup(ours)
    store = tmp_path / "store"
    manifest = Manifest.read(store / f"{name}.json").model_copy(
        update={"cluster": "other"}
    )
    (tmp_path / manifest.file).write_bytes((store / f"{name}.db").read_bytes())
    (tmp_path / f"{manifest.name}.json").write_bytes(manifest.dump())
    file = str(tmp_path / manifest.file)
    for flags in ([], ["--of-cluster=third"]):
        task = "restore", file, *flags, "--yes"
        ours.refuses(
            3, "--of-cluster=other", task=task, kind="snapshot-of-other-cluster"
        )
    assert Moment.of(ours) == now
    restore(ours, file, "--of-cluster=other").ok()
    is_restored(ours, then, now)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "kind"), [(NEW, "snapshot-too-new"), ("3.4.23", "snapshot-too-old")]
)
def test_snapshot_of_an_incompatible_release_is_refused(
    ours: Project, tmp_path: Path, version: str, kind: str
) -> None:
    name, _, now = backup(ours)
    document = tmp_path / "store" / f"{name}.json"
    document.write_bytes(
        Manifest.read(document).model_copy(update={"etcd_version": version}).dump()
    )
    ours.refuses(3, version, task=("restore", name, "--yes"), kind=kind)
    assert Moment.of(ours) == now


def test_damaged_snapshot_is_rejected(ours: Project, tmp_path: Path) -> None:
    name, _, now = backup(ours)
    path = tmp_path / "store" / f"{name}.db"
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 1
    path.write_bytes(data)
    ours.refuses(1, phrase("is damaged"), task=("restore", name, "--yes"))
    assert Moment.of(ours) == now


@pytest.mark.slow
def test_raw_database_is_restored_only_with_the_raw_flag(
    ours: Project, hosts: Hosts, tmp_path: Path
) -> None:
    kept.fill(ours, "before")
    then = Moment.of(ours)
    hosts.sh("etcd03", "systemctl stop etcd")
    raw = tmp_path / "db"
    raw.write_bytes(
        base64.b64decode(
            hosts.sh("etcd03", "base64 -w0 /var/lib/etcd/default.etcd/member/snap/db")
        )
    )
    hosts.sh("etcd03", "systemctl start etcd")
    kept.fill(ours, "after")
    restore(ours, str(raw)).failed(1, f"error: {raw}: ", "--raw")
    nothing_staged(hosts)
    done = restore(ours, str(raw), "--raw").ok()
    assert phrase("SHA-256 is valid") not in done.stderr
    assert phrase("a raw database without") in done.stderr
    is_restored(ours, then, then)


@pytest.mark.slow
def test_encrypted_and_compressed_backups_are_restored(
    ours: Project, tmp_path: Path
) -> None:
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "key.txt").write_text(f"{identity}\n")
    ours.config["backup"]["age"] = {
        "recipients": [str(identity.to_public())],
        "identity": str(tmp_path / "key.txt"),
    }
    ours.write()
    name, then, now = backup(ours)
    assert (
        (tmp_path / "store" / f"{name}.db.age")
        .read_bytes()
        .startswith(b"age-encryption.org/")
    )
    assert not (tmp_path / "store" / f"{name}.db").exists()
    ours.inv("snapshot.verify", name, "--drill").ok()
    restore(ours, name).ok()
    is_restored(ours, then, now)
    # The same store can also hold compressed backups.
    ours.inv("config", "backup.compress", "true").ok()
    kept.fill(ours, "packed")
    then = Moment.of(ours)
    made = ours.inv("backup", str(tmp_path / "own.db"), "--json").ok().json()
    stored = (tmp_path / "store" / f"{made['name']}.db.gz.age").read_bytes()
    assert len(stored) < made["size"] / 2
    assert (tmp_path / "own.db.gz.age").read_bytes() == stored
    kept.fill(ours, "lost")
    now = Moment.of(ours)
    restore(ours, "latest").ok()
    is_restored(ours, then, now)


@pytest.mark.slow
def test_alarm_in_the_snapshot_is_reported(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    new = project(backup={"dir": str(tmp_path / "store")})
    new.config["cluster"]["settings"] = {"quota-backend-bytes": 200_000}
    new.write()
    new.inv("deploy").ok()
    hosts.sh("etcd01", "head -c 60000 /dev/zero | tr '\\0' x >/run/big")
    for number in range(8):
        new.etcdctl("etcd01", f"put /big/{number} </run/big >/dev/null 2>&1 || true")
    new.inv("backup").ok()
    new.config["cluster"]["settings"] = {}
    new.write()
    done = restore(new, "latest").ok()
    assert "NOSPACE" in done.stderr
    assert phrase("the snapshot has an active alarm") in done.stderr
    new.etcdctl("etcd01", "alarm disarm")
    new.healthy()


# Killed restores


@pytest.mark.parametrize(
    "moment",
    [
        pytest.param(moment, marks=[pytest.mark.slow] * (moment != "new data coming"))
        for moment in MOMENTS
    ],
)
def test_killed_restore_is_undone_or_completed(
    ours: Project, hosts: Hosts, moment: str
) -> None:
    name, then, now = backup(ours)
    killed(ours, name, moment)
    if moment == "staging":
        ours.inv("health").ok()
        assert Moment.of(ours) == now
        ours.inv("restore-undo", "--yes").failed(3)
        assert "nothing-to-undo" in ours.refusal_kinds()
    elif moment in ("setting aside", "end"):
        health = ours.inv("health")
        assert health.code == 0, (
            health,
            hosts.each("journalctl -u etcd -n 40 -o short-precise --no-pager"),
        )
        assert (
            phrase("set aside the old data")
            in ours.inv("restore-undo", "--dry-run").ok().stdout
        )
        assert (
            phrase("can no longer be undone")
            in ours.inv("restore-undo", "--yes").ok().stdout
        )
        is_restored(ours, then, now)
    else:
        if moment not in ("start", "check", "joined"):
            hosts.eventually(
                lambda: (
                    phrase("a restore was interrupted, so")
                    in ours.inv("status").failed(5).stderr
                )
            )
            ours.inv("deploy").failed(3)
            assert "restore-cut-short" in ours.refusal_kinds()
        assert (
            phrase("put back the data")
            in ours.inv("restore-undo", "--dry-run").ok().stdout
        )
        ours.inv("restore-undo", "--yes").ok()
        is_untouched(ours, now)
    if moment in HALF_SWAPPED:
        killed(ours, name, moment)
        restore(ours, name).ok()
        is_restored(ours, then, now)


@pytest.mark.slow
def test_completing_a_restore_keeps_later_writes(ours: Project, hosts: Hosts) -> None:
    """This holds with a member down, and if a different snapshot is requested."""
    name, _, _ = backup(ours)
    killed(ours, name, "setting aside")
    ours.etcdctl("etcd01", f"put {kept.PREFIX}since yes")
    there = kept.keys(ours, "etcd01")
    hosts.sh("etcd03", "systemctl stop etcd")
    limit = ours.config["ssh"].get("command_timeout", 120)
    ours.config["ssh"]["command_timeout"] = 20
    ours.write()
    done = restore(ours, name).failed(
        5, "etcd03: ", phrase("do not repeat this command")
    )
    ours.config["ssh"]["command_timeout"] = limit
    ours.write()
    assert COMPLETED in done.stdout
    hosts.sh("etcd03", "systemctl start etcd")
    nothing_staged(hosts)
    ours.inv("health").ok()
    assert kept.keys(ours, "etcd03") == there
    killed(ours, name, "setting aside")
    ours.etcdctl("etcd01", f"put {kept.PREFIX}since yes")
    other = ours.inv("backup", "--json").ok().json()["name"]
    there = kept.keys(ours, "etcd01")
    restore(ours, "latest").failed(3, other)
    assert "other-snapshot" in ours.refusal_kinds()
    nothing_staged(hosts)
    assert kept.keys(ours, "etcd03") == there


@pytest.mark.slow
def test_failed_undo_on_one_host_still_starts_the_others(
    ours: Project, hosts: Hosts
) -> None:
    name, _, now = backup(ours)
    killed(ours, name, "check")
    hosts.put(
        "etcd03",
        "/usr/local/sbin/tar",
        "#!/bin/sh\necho 'tar: No space left on device' >&2\nexit 1",
    )
    ours.inv("restore-undo", "--yes").failed(
        4, "error: etcd03: ", "etcd01, etcd02: " + phrase("the old data is back")
    )
    assert kept.keys(ours, "etcd01") == now.keys
    ours.etcdctl("etcd02", f"put {kept.PREFIX}meanwhile yes")
    hosts.sh("etcd03", "rm /usr/local/sbin/tar")
    ours.inv("restore-undo", "--yes").ok()
    nothing_staged(hosts)
    ours.inv("health").ok()
    assert kept.keys(ours, "etcd03") == now.keys | {f"{kept.PREFIX}meanwhile": "yes"}
    assert kept.cluster_id(ours, "etcd03") == now.cluster


RUNNING = "pgrep -f '^timeout -k 5 '; true"


@pytest.mark.slow
def test_restore_killed_at_a_random_time_can_be_undone(
    ours: Project, hosts: Hosts, seed: int
) -> None:
    """Only the task is killed, so its host scripts overlap with the next run."""
    times = random.Random(seed)
    name, then, now = backup(ours)
    for _ in range(2):
        run = ours.start("restore", name, "--yes")
        after = times.uniform(1, 6)
        print(f"killed after {after:.2f} s")
        if not run.ends_within(after):
            run.signal(signal.SIGKILL)
        run.end()
        done = ours.inv("restore-undo", "--yes")
        assert done.code in (0, 3), done
        # The kill may leave every member stopped, with nothing to undo.
        if "inv start" in done.stderr:
            ours.inv("start").ok()
        assert kept.keys(ours) in (now.keys, then.keys)
    restore(ours, name).ok()
    hosts.eventually(lambda: set(hosts.each(RUNNING).values()) == {""})
    is_restored(ours, then, now)
