"""The recover task: build a new cluster from the survivors of a lost quorum."""

import json
import os
import re
import signal
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from etcdops.formats.etcd_files import wal
from etcdops.recovery.store.manifest import Manifest
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.advice import follow
from tests.support.cluster.crashes import RARE_COMMITS
from tests.support.cluster.restarts import leader
from tests.support.hosts import (
    BARE,
    LISTING,
    NAMES,
    NEW,
    VERSION,
    Done,
    Hosts,
    Project,
    members,
)
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.long_lived import MEMBER_DIR, LongLived

SURVIVOR = "etcd02"
LOST = ("etcd01", "etcd03")
BUMP = 1_000_000_000
UNCHANGED = phrase("the data is unchanged, and etcd was restarted")
LEFTOVERS = (
    "ls -d /var/lib/etcd/restore-* /var/lib/etcd/restoring /var/lib/etcd/.etcdops-*"
    " 2>/dev/null; pgrep -af '[e]tcd --name salvage|[e]tcd --data-dir"
    " /var/lib/etcd/.etcdops'; true"
)
# A serializable read, which works without a quorum.
OWN = "--consistency=s get --prefix --keys-only /kept/"


@pytest.fixture
def ours(project: NewProject, tmp_path: Path) -> Project:
    """Deploy a cluster with a private store and some keys."""
    return deployed(
        project(backup={"dir": str(tmp_path / "store")}, ssh={"connect_timeout": 1})
    )


def deployed(new: Project) -> Project:
    new.inv("deploy").ok()
    kept.fill(new, "first")
    return new


def lose(project: Project, names: Sequence[str] = LOST) -> None:
    """Power off the hosts, one at a time."""
    for name in names:
        project.hosts.lab.off(name)


def recover(project: Project, *words: str) -> Done:
    return project.inv("recover", "--yes", *words)


def rescues(project: Project) -> list[Manifest]:
    """Return the manifests of the rescue backups, newest first."""
    rows = project.inv("snapshot.list", "--json").ok().json()["backups"]
    store = Path(project.config["backup"]["dir"])
    manifests = [Manifest.read(store / f"{row['name']}.json") for row in rows]
    return [manifest for manifest in manifests if manifest.purpose == "rescue"]


def nothing_left(hosts: Hosts, names: Sequence[str] = (SURVIVOR,)) -> None:
    """Wait until a recovery has left nothing but the data that it set aside."""
    leftovers: dict[str, str] = {}
    try:
        hosts.eventually(
            lambda: (
                leftovers.update(hosts.each(LEFTOVERS, names))
                or set(leftovers.values()) == {""}
            )
        )
    except AssertionError:
        raise AssertionError(leftovers) from None


def is_recovered(
    project: Project,
    keys: set[str],
    old: int,
    names: Sequence[str] = (SURVIVOR,),
    *,
    bump: int = BUMP,
) -> None:
    """Assert that exactly ``names`` form a new cluster that has all ``keys``.

    ``old`` is the ID of the previous cluster.
    """
    ids = {kept.cluster_id(project, name) for name in names}
    assert len(ids) == 1
    assert ids != {old}
    for name in names:
        assert keys - set(kept.keys(project, name)) == set(), name
        assert kept.revision(project, name) >= bump
    listed = json.loads(project.etcdctl(names[0], "member list --write-out=json"))[
        "members"
    ]
    assert {member["name"] for member in listed} == set(names)
    identities = project.hosts.each("cat /etc/etcd/identity.json", names)
    assert {
        int(json.loads(text)["cluster_id"], 16) for text in identities.values()
    } == ids
    assert len({json.loads(text)["token"] for text in identities.values()}) == 1
    project.etcdctl(names[-1], "put /after recovery")
    nothing_left(project.hosts, names)


def wait_for_quorum(project: Project, name: str) -> None:
    """Wait until the member ``name`` can commit."""
    project.hosts.eventually(
        lambda: (
            "is healthy"
            in project.etcdctl(name, "--command-timeout=1s endpoint health 2>&1; true")
        )
    )


def wait_for_etcd(hosts: Hosts, *names: str) -> None:
    """Wait for an etcd process on each host; without a quorum it does not respond."""
    hosts.eventually(
        lambda: "0" not in hosts.each("systemctl show etcd -P MainPID", names).values()
    )


def refuses(
    project: Project,
    kind: str,
    *words: str,
    task: Sequence[str] = ("recover", "--yes"),
    names: Sequence[str] = (SURVIVOR,),
) -> None:
    """Assert a refusal of ``kind`` that changes nothing on the hosts ``names``."""
    before = project.hosts.each(LISTING, names)
    project.inv(*task).failed(3, *words)
    assert kind in project.refusal_kinds()
    assert project.hosts.each(LISTING, names) == before


def wal_position(done: Done) -> tuple[int, int, int]:
    """Return the last index, commit index and revision reported for the survivor."""
    marker = phrase("its WAL ends at")
    (line,) = [line for line in done.stderr.splitlines() if marker in line]
    assert SURVIVOR in line
    _term, index, committed, revision = map(int, re.findall(r"\b\d+\b", line))
    return index, committed, revision


def test_cluster_is_recovered_from_one_survivor_of_three(
    ours: Project, hosts: Hosts
) -> None:
    old = kept.cluster_id(ours)
    token = json.loads(hosts.sh(SURVIVOR, "cat /etc/etcd/identity.json"))["token"]
    with Writer(ours, patience=1) as writer:
        hosts.eventually(lambda: len(writer.acknowledged) > 30)
        hosts.lab.off("etcd01")
        seen = len(writer.acknowledged)
        # Further acknowledgments show that the survivor has all earlier writes.
        hosts.eventually(lambda: len(writer.acknowledged) > seen + 2)
        hosts.lab.off("etcd03")
    keys = set(writer.acknowledged) | {f"{kept.PREFIX}first/{n:03d}" for n in range(30)}
    before = kept.revision(ours, SURVIVOR)
    inode = hosts.sh(SURVIVOR, "stat -c %i /var/lib/etcd/default.etcd")

    done = ours.as_planned("recover", "--yes")
    ours.inv("status").failed(4, phrase("do not start its etcd"))
    for name in LOST:
        assert f"{name}: 198.18.40." in done.stderr
        assert re.search(phrase("not in the new cluster") + f".*{name}", done.stderr)
    index, committed, revision = wal_position(done)
    assert before <= revision
    assert committed <= index
    is_recovered(ours, keys, old, bump=BUMP + before)
    assert (
        token != json.loads(hosts.sh(SURVIVOR, "cat /etc/etcd/identity.json"))["token"]
    )

    # The old data is kept both on the host and in the store.
    (rescue,) = rescues(ours)
    assert (rescue.member, rescue.revision, rescue.cluster_id) == (
        SURVIVOR,
        revision,
        f"{old:x}",
    )
    assert (rescue.keys or 0) >= len(keys)
    assert rescue.token == token
    (aside,) = hosts.sh(SURVIVOR, "ls -d /var/lib/etcd/aside-*").splitlines()
    assert hosts.sh(SURVIVOR, f"stat -c %i {aside}/default.etcd") == inode
    ours.inv("snapshot.verify", rescue.name, "--drill").ok()

    # status reports the missing hosts, and another recovery is refused.
    status = ours.inv("status", "--json").failed(4, "etcd01: ", "etcd03: ").json()
    assert [row["role"] for row in status["members"]] == [
        "unreachable",
        "leader",
        "unreachable",
    ]
    assert not status["healthy"]
    recover(ours).failed(3, SURVIVOR)
    assert "has-quorum" in ours.refusal_kinds()

    # The returning members form a quorum of the old cluster. They stay out of the new
    # one, and status and deploy report them.
    for name in LOST:
        hosts.lab.on(name)
    wait_for_quorum(ours, LOST[0])
    assert kept.cluster_id(ours, LOST[0]) == old
    ours.inv("status").failed(
        5, phrase("still belongs to the old cluster"), "inv add-member etcd01"
    )
    ours.inv("deploy").failed(3, "inv add-member etcd01")
    assert "etcd01" in ours.refusal_kinds()["older-cluster"]

    # They rejoin through the recommended commands.
    ours.inv("add-member", LOST[0]).failed(
        3, phrase("still serving in the cluster from before")
    )
    assert "no-terminal" in ours.refusal_kinds()
    assert follow(ours) == [f"add-member {name}" for name in LOST]
    assert kept.cluster_id(ours, LOST[0]) == kept.cluster_id(ours, SURVIVOR)
    ours.healthy()


@pytest.mark.slow
def test_writes_only_in_the_wal_are_recovered(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    ours = deployed(
        project(
            backup={"dir": str(tmp_path / "store")},
            ssh={"connect_timeout": 1},
            cluster={"settings": RARE_COMMITS},
        )
    )
    old = kept.cluster_id(ours)
    with Writer(ours) as writer:
        hosts.eventually(lambda: len(writer.acknowledged) > 30)
        hosts.lab.off("etcd01")
        seen = len(writer.acknowledged)
        hosts.eventually(lambda: len(writer.acknowledged) > seen + 2)
        hosts.lab.off("etcd03")
    hosts.sh(SURVIVOR, "systemctl kill --signal=KILL etcd")
    hosts.sh(SURVIVOR, "! grep -aq /written/ /var/lib/etcd/default.etcd/member/snap/db")
    recover(ours).ok()
    is_recovered(ours, set(writer.acknowledged), old)


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.4.23", VERSION])
def test_entries_not_known_to_be_committed_are_recovered(
    long_lived: LongLived, hosts: Hosts, version: str
) -> None:
    """The lost members may have acknowledged the last entries of the WAL.

    recover commits them by appending a record to the last of several WAL files.
    """
    cluster = long_lived(version)
    ours = cluster.project
    old = kept.cluster_id(ours)
    member = kept.status(ours, SURVIVOR)["header"]["member_id"]
    ours.etcdctl(leader(ours), f"move-leader {member:x}")
    for name in LOST:
        hosts.lab.cut(name)
    ours.etcdctl(SURVIVOR, "--command-timeout=1s put /last written 2>&1; true")
    lose(ours)
    index, committed, _ = wal_position(recover(ours).ok())
    assert committed < index
    is_recovered(ours, {"/last"}, old, bump=0)
    cluster.assert_contents_survived(SURVIVOR)


@pytest.mark.slow
def test_writes_only_in_the_database_are_recovered(
    long_lived: LongLived, hosts: Hosts
) -> None:
    """A power loss can leave the database ahead of the WAL."""
    cluster = long_lived()
    ours = cluster.project
    # etcd syncs the WAL before a Raft snapshot, so none may follow the lost entries.
    ours.config["cluster"]["settings"]["snapshot-count"] = 10_000
    ours.write()
    ours.inv("deploy").ok()
    lost_entries = 9
    for number in range(lost_entries):
        ours.etcdctl(SURVIVOR, f"put /only-in-the-database/{number} 1")
    keys, old = set(kept.keys(ours)), kept.cluster_id(ours)
    hosts.sh(SURVIVOR, "sleep 1")  # let etcd commit its batch to the database
    lose(ours)
    hosts.sh(SURVIVOR, "systemctl kill --signal=KILL etcd; systemctl stop etcd")
    log = max(Path(f"/proc/{hosts.pid(SURVIVOR)}/root{MEMBER_DIR}/wal").glob("*.wal"))
    size = log.stat().st_size
    with log.open("rb") as stream:
        entries = [end for kind, _, _, end in wal.records(stream) if kind == wal.ENTRY]
    os.truncate(log, entries[-lost_entries - 1])
    os.truncate(log, size)
    done = recover(ours).ok()
    assert phrase("the last entries are missing from its WAL") in done.stderr
    is_recovered(ours, keys, old)
    cluster.assert_contents_survived(SURVIVOR)
    assert rescues(ours)[0].cluster_id == f"{old:x}"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "tls"),
    [
        ("3.4.23", True),
        ("3.5.30", False),
        (NEW, True),
    ],
)
def test_recover_works_with_every_release(
    project: NewProject, hosts: Hosts, tmp_path: Path, version: str, tls: bool
) -> None:
    ours = deployed(
        project(
            version=version,
            tls=tls,
            backup={"dir": str(tmp_path / "store")},
            ssh={"connect_timeout": 1},
        )
    )
    keys, old = set(kept.keys(ours)), kept.cluster_id(ours)
    lose(ours)
    recover(ours).ok()
    is_recovered(ours, keys, old, bump=0 if version == "3.4.23" else BUMP)
    for name in LOST:
        hosts.lab.on(name)
    hosts.each("systemctl disable --now etcd", LOST)
    ours.inv("backup").ok()
    ours.inv("restore", "latest", "--yes").ok()
    is_recovered(ours, keys, old, NAMES, bump=0 if version == "3.4.23" else BUMP)
    ours.healthy()


# Refusals


@pytest.mark.slow
def test_refused_while_the_cluster_is_healthy(cluster: Project) -> None:
    refuses(cluster, "has-quorum", "etcd01, etcd02, etcd03", names=NAMES)


@pytest.mark.slow
def test_refused_while_enough_hosts_have_their_data(
    cluster: Project, hosts: Hosts
) -> None:
    hosts.each("systemctl stop etcd", LOST)
    refuses(
        cluster, "nothing-lost", "etcd01, etcd02, etcd03", "inv status", names=NAMES
    )
    hosts.lab.off("etcd03")
    with cluster.changed("ssh", connect_timeout=1):
        refuses(cluster, "nothing-lost", names=("etcd01", "etcd02"))
    hosts.lab.on("etcd03")
    cluster.inv("start").ok()


@pytest.mark.slow
def test_recover_fails_without_a_survivor(ours: Project, hosts: Hosts) -> None:
    lose(ours)
    hosts.sh(SURVIVOR, BARE)
    refuses(ours, "no-data", "inv restore")
    lose(ours, [SURVIVOR])
    recover(ours).failed(4, "etcd01: ", "etcd02: ", "etcd03: ")


def test_host_that_rejects_the_login_is_not_considered_lost(
    ours: Project, hosts: Hosts
) -> None:
    """Its etcd may still be running, and may even be part of a quorum."""
    hosts.sh("etcd01", "mv /root/.ssh/authorized_keys /root/.ssh/away")
    lose(ours, ["etcd03"])
    try:
        recover(ours).failed(4, "etcd01: ", phrase("may still have its data"))
        assert kept.keys(ours, SURVIVOR)
    finally:
        hosts.sh("etcd01", "mv /root/.ssh/away /root/.ssh/authorized_keys")


@pytest.mark.slow
def test_recover_changes_nothing_until_checked_and_confirmed(
    ours: Project, hosts: Hosts
) -> None:
    lose(ours)
    refuses(ours, "no-terminal", "--yes", task=("recover",))
    before = hosts.sh(
        SURVIVOR,
        "systemctl show etcd --property=MainPID,ActiveState; ls -lA /var/lib/etcd",
    )
    listed = ours.inv("recover", "--dry-run").ok()
    assert {line.split()[0] for line in listed.lines} == {"here", "etcd02"}
    assert "systemctl stop etcd" in listed.stdout
    pki, away = ours.directory / "pki", ours.directory / "away"
    pki.rename(away)  # new CAs would lock out every client
    refuses(ours, "pki-of-other-cluster", "/etc/etcd/ssl/ca.pem")
    away.rename(pki)
    with ours.changed("cluster", settings={"quota-backend-bytes": 16384}):
        refuses(ours, "exceeds-quota", "quota-backend-bytes")
    prompt = phrase("' to continue:")
    ours.terminal("recover", answers={prompt: "yes"}).failed(3)
    assert (
        hosts.sh(
            SURVIVOR,
            "systemctl show etcd --property=MainPID,ActiveState; ls -lA /var/lib/etcd",
        )
        == before
    )
    assert rescues(ours) == []
    keys = set(ours.etcdctl(SURVIVOR, OWN).split())
    done = ours.terminal("recover", answers={prompt: "test"}).ok()
    assert phrase("Abandon ") + "etcd01, etcd03" in done.stdout
    assert keys <= set(kept.keys(ours, SURVIVOR))


@pytest.mark.slow
def test_full_disk_leaves_the_survivor_unchanged(ours: Project, hosts: Hosts) -> None:
    hosts.sh(
        SURVIVOR,
        "systemctl stop etcd && mv /var/lib/etcd /var/lib/etcd-was && mkdir -m 700"
        " /var/lib/etcd && mount -t tmpfs -o size=150m,mode=700 tmpfs /var/lib/etcd &&"
        " cp -a /var/lib/etcd-was/. /var/lib/etcd && rm -rf /var/lib/etcd-was &&"
        " systemctl start etcd",
    )
    ours.inv("health").ok()
    keys = ours.etcdctl(SURVIVOR, OWN)
    lose(ours)
    recover(ours).failed(3, "etcd02: ", phrase(" free for "))
    nothing_left(hosts)
    wait_for_etcd(hosts, SURVIVOR)
    assert rescues(ours) == []
    hosts.lab.on("etcd01")  # restores the old cluster's quorum
    wait_for_quorum(ours, SURVIVOR)
    assert ours.etcdctl(SURVIVOR, OWN) == keys


# Several reachable hosts


@pytest.mark.slow
def test_empty_host_joins_the_recovered_cluster(
    long_lived: LongLived, hosts: Hosts
) -> None:
    """The survivor is the member that once replaced another."""
    cluster = long_lived()
    ours = cluster.project
    kept.fill(ours, "last", name=SURVIVOR)
    keys, old = set(kept.keys(ours)), kept.cluster_id(ours)
    revision = kept.revision(ours)
    lose(ours, ["etcd01"])
    hosts.sh("etcd03", BARE)
    recover(ours).ok()
    is_recovered(ours, keys, old, ("etcd02", "etcd03"), bump=revision + 1)
    cluster.assert_contents_survived("etcd02", "etcd03")
    assert hosts.sh("etcd03", "ls -d /var/lib/etcd/aside-* 2>/dev/null; true") == ""


@pytest.mark.slow
def test_newest_survivor_is_used_and_three_lost_hosts_rejoin(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """The lost hosts return as a second cluster, then rejoin as documented."""
    with hosts.more(5) as five:
        ours = deployed(
            project(
                backup={"dir": str(tmp_path / "store")},
                ssh={"connect_timeout": 1},
                members=five,
            )
        )
        old, all_ = kept.cluster_id(ours), [member["name"] for member in five]
        lost = ["etcd01", "etcd03", "etcd05"]
        hosts.lab.off("etcd02")
        wait_for_quorum(ours, "etcd04")
        kept.fill(ours, "last", name="etcd04")
        keys = set(kept.keys(ours, "etcd04"))
        lose(ours, lost)
        # As long as etcd04 is the leader, it would replicate its writes to etcd02.
        hosts.eventually(lambda: not kept.status(ours, "etcd04").get("leader"))
        hosts.lab.on("etcd02")
        done = recover(ours).ok()
        assert "etcd04" + phrase(" has the newest data") in done.stderr
        is_recovered(ours, keys, old, ("etcd02", "etcd04"))
        saved = {rescue.member: rescue.revision for rescue in rescues(ours)}
        assert set(saved) == {"etcd02", "etcd04"}
        assert saved["etcd02"] < saved["etcd04"]
        assert set(
            hosts.each(
                "ls -d /var/lib/etcd/aside-* | wc -l", ("etcd02", "etcd04")
            ).values()
        ) == {"1"}

        hosts.lab.on("etcd01")  # has no quorum on its own
        hosts.eventually(
            lambda: hosts.sh("etcd01", "systemctl is-active etcd; true") == "activating"
        )
        ours.inv("status").failed(4, "etcd03: ", "etcd05: ")
        assert '"etcd01"' not in ours.etcdctl("etcd02", "member list --write-out=json")
        hosts.lab.on("etcd03")
        hosts.lab.on("etcd05")
        wait_for_quorum(ours, "etcd01")
        assert kept.cluster_id(ours, "etcd01") == old
        ours.inv("status").failed(5, phrase("are in different clusters"))
        ours.inv("backup").failed(5, phrase("are separate clusters"))
        for task in ("restart", "recover", "deploy"):
            ours.inv(task).failed(3, "inv add-member etcd01")
            assert "etcd01" in ours.refusal_kinds()["older-cluster"]
        for name in lost:
            ours.inv("add-member", name, "--yes").ok()
        is_recovered(ours, keys, old, all_)
        ours.healthy()
        assert phrase("nothing to do") in ours.inv("deploy").ok().stdout


@pytest.mark.slow
def test_recover_fails_if_the_newest_survivor_cannot_be_saved(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """A survivor with older data is used only if the operator chooses it."""
    with hosts.more(5) as five:
        ours = deployed(
            project(
                backup={"dir": str(tmp_path / "store")},
                ssh={"connect_timeout": 1},
                members=five,
            )
        )
        old = kept.cluster_id(ours)
        early = set(kept.keys(ours))
        hosts.lab.off("etcd02")
        wait_for_quorum(ours, "etcd04")
        kept.fill(ours, "last", name="etcd04")
        lose(ours, ["etcd01", "etcd03", "etcd05"])
        # As long as etcd04 is the leader, it would replicate its writes to etcd02.
        hosts.eventually(lambda: not kept.status(ours, "etcd04").get("leader"))
        hosts.lab.on("etcd02")
        hosts.put("etcd04", "/usr/local/sbin/cp", "#!/bin/sh\nexit 1")
        recover(ours).failed(
            4,
            "etcd04: the data cannot be copied",
            phrase("has the newest data of all survivors"),
        )
        nothing_left(hosts, ("etcd02", "etcd04"))
        wait_for_etcd(hosts, "etcd02", "etcd04")
        ours.config["members"] = [
            member for member in five if member["name"] != "etcd04"
        ]
        ours.write()
        recover(ours).ok()
        is_recovered(ours, early, old, ("etcd02",))


# Interrupted recoveries

PACKS = "case $(readlink /proc/$$/fd/5) in {file}) true ;; *) false ;; esac"
MOMENTS: dict[str, tuple[str, str]] = {
    "reading the log": ("dd", PACKS.format(file="*.wal")),
    "copying": ("cp", "true"),
    "starting the copy": ("nice", "true"),
    "sending": ("dd", PACKS.format(file="*.etcdops-salvage*")),
    "staging": ("chown", "case $* in *new/default.etcd*) true ;; *) false ;; esac"),
    "before the swap": ("tar", "case $* in *old/host.tar*) true ;; *) false ;; esac"),
    "old data going": ("mv", "case $* in *old/default.etcd*) true ;; *) false ;; esac"),
    "new data coming": (
        "mv",
        "case $* in *new/default.etcd*) true ;; *) false ;; esac",
    ),
    "configuration": ("mv", "case $* in *etcd.conf*) true ;; *) false ;; esac"),
    "release": ("rm", '[ "$*" = "-f -- /var/lib/etcd/restoring" ]'),
    "start": ("timeout", "case $* in *systemctl*start*) true ;; *) false ;; esac"),
    "check": ("etcdctl", "case $* in *hashkv*) true ;; *) false ;; esac"),
    "joined": ("mv", "case $* in *identity.json*) true ;; *) false ;; esac"),
    "setting aside": ("mv", "case $* in */aside-*) true ;; *) false ;; esac"),
    "end": (
        "rm",
        'case $* in "-rf -- /var/lib/etcd/restore-"*) true ;; *) false ;; esac',
    ),
}
# BARE deletes this directory, so its absence shows that the hosts were reset.
SAVED = "/var/lib/etcd-saved"
SAVE = (
    f"systemctl stop etcd; mkdir {SAVED} && cp -a /var/lib/etcd {SAVED}/data && cp -a"
    f" /etc/etcd {SAVED}/conf"
)
AGAIN = (
    "systemctl stop etcd; rm -rf /var/lib/etcd /etc/etcd /usr/local/sbin/*"
    f" /usr/bin/etcdctl /run/etcdops-hold; cp -a {SAVED}/data /var/lib/etcd && cp -a"
    f" {SAVED}/conf /etc/etcd && systemctl start --no-block etcd"
)
# Host scripts outlive the task and its connection, so they are killed separately.
KILL_SCRIPTS = (
    "for pid in $(pgrep -f '^timeout (-k 5|100) '); do kill -9 -$pid; done; true"
)


@dataclass(frozen=True)
class LostQuorum:
    """A cluster with a single survivor, and its original keys and ID."""

    project: Project
    keys: set[str]
    id: int


@pytest.fixture(scope="module")
def remembered() -> list[LostQuorum]:
    """Hold the cluster that tests share, once it exists."""
    return []


@pytest.fixture
def lost(
    remembered: list[LostQuorum],
    hosts: Hosts,
    tmp_path_factory: pytest.TempPathFactory,
) -> LostQuorum:
    """Reset the survivor to its state right after the other hosts were lost."""
    directory = tmp_path_factory.mktemp("lost")
    if (
        not remembered
        or not hosts.pid(SURVIVOR)
        or not hosts.sh(SURVIVOR, f"ls -d {SAVED} 2>/dev/null; true")
    ):
        hosts.bare()
        new = deployed(
            Project(
                hosts,
                directory,
                backup={"dir": str(directory / "store")},
                ssh={"connect_timeout": 1},
            )
        )
        remembered[:] = [LostQuorum(new, set(kept.keys(new)), kept.cluster_id(new))]
        lose(new)
        hosts.sh(SURVIVOR, SAVE)
    (state,) = remembered
    state.project.config["backup"] = {"dir": str(directory / "store")}
    state.project.write()
    hosts.sh(SURVIVOR, AGAIN)
    return state


def stopped_at(lost: LostQuorum, moment: str, number: signal.Signals) -> Done:
    """Signal a recovery at ``moment``; SIGKILL also kills its host scripts."""
    hosts, (program, when) = lost.project.hosts, MOMENTS[moment]
    if program == "etcdctl":
        hosts.sh(SURVIVOR, "ln -sf /usr/local/bin/etcdctl /usr/bin/etcdctl")
    held = hosts.hold(SURVIVOR, program, when=when)
    run = lost.project.start("recover", "--yes")
    try:
        held.reached()
        run.signal(number)
        if number == signal.SIGKILL:
            hosts.sh(SURVIVOR, KILL_SCRIPTS)
    finally:
        held.release()
        done = run.end()
        hosts.sh(SURVIVOR, f"rm -f /usr/local/sbin/{program} /usr/bin/etcdctl")
    return done


@pytest.mark.slow
@pytest.mark.parametrize("moment", MOMENTS)
def test_killed_recovery_completes_when_repeated(
    lost: LostQuorum, hosts: Hosts, moment: str
) -> None:
    assert stopped_at(lost, moment, signal.SIGKILL).code == -signal.SIGKILL
    lines = lost.project.inv("recover", "--dry-run").ok().lines
    assert {line.split()[0] for line in lines} <= {"here", "etcd02"}
    recover(lost.project).ok()
    is_recovered(lost.project, lost.keys, lost.id)


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["copying", "staging", "new data coming", "check"])
def test_ctrl_c_leaves_the_survivor_unchanged(
    lost: LostQuorum, hosts: Hosts, moment: str
) -> None:
    inode = hosts.sh(SURVIVOR, "stat -c %i /var/lib/etcd/default.etcd")
    stopped_at(lost, moment, signal.SIGINT).failed(130, UNCHANGED)
    assert hosts.sh(SURVIVOR, "stat -c %i /var/lib/etcd/default.etcd") == inode
    wait_for_etcd(hosts, SURVIVOR)
    nothing_left(hosts)
    recover(lost.project).ok()
    is_recovered(lost.project, lost.keys, lost.id)


@pytest.mark.slow
def test_returning_quorum_cancels_the_recovery(ours: Project, hosts: Hosts) -> None:
    """A lost host returns during one recovery, and after another was killed."""
    keys, old = kept.keys(ours), kept.cluster_id(ours)
    lose(ours)
    held = hosts.hold(SURVIVOR, *MOMENTS["staging"])
    run = ours.start("recover", "--yes")
    held.reached()
    hosts.lab.on("etcd01")
    held.release()
    run.end().failed(3, "etcd01")
    assert "lost-host-is-back" in ours.refusal_kinds()
    nothing_left(hosts)
    wait_for_quorum(ours, SURVIVOR)

    lose(ours, ["etcd01"])
    held = hosts.hold(SURVIVOR, *MOMENTS["copying"])
    run = ours.start("recover", "--yes")
    held.reached()
    run.signal(signal.SIGKILL)
    hosts.sh(SURVIVOR, KILL_SCRIPTS)
    held.release()
    run.end()
    hosts.sh(SURVIVOR, "rm -f /usr/local/sbin/*")
    hosts.lab.on("etcd01")
    (step,) = ours.inv("recover", "--dry-run").ok().lines
    assert step.startswith(SURVIVOR) and "systemctl start etcd" in step
    assert phrase("is canceled, and etcd is starting") in recover(ours).ok().stdout
    # ls omits temporary copies, whose names start with a dot.
    assert hosts.sh(SURVIVOR, "ls /var/lib/etcd").split() == ["default.etcd"]
    wait_for_quorum(ours, SURVIVOR)
    assert (kept.keys(ours, SURVIVOR), kept.cluster_id(ours, SURVIVOR)) == (keys, old)


@pytest.mark.slow
def test_failed_start_leaves_the_survivor_unchanged(
    lost: LostQuorum, hosts: Hosts
) -> None:
    hosts.put(
        SURVIVOR,
        "/etc/systemd/system/etcd.service.d/broken.conf",
        "[Service]\nExecStartPre=/bin/sh -c '[ -e /etc/etcd/identity.json ]'",
        0o644,
    )
    hosts.sh(SURVIVOR, "systemctl daemon-reload")
    done = recover(lost.project)
    hosts.sh(
        SURVIVOR, "rm -r /etc/systemd/system/etcd.service.d && systemctl daemon-reload"
    )
    assert done.code in (1, 4), done
    assert UNCHANGED in done.stderr
    nothing_left(hosts)
    recover(lost.project).ok()
    is_recovered(lost.project, lost.keys, lost.id)


# Data that is set aside


@pytest.mark.slow
def test_set_aside_data_is_listed_and_dropped_by_name(
    lost: LostQuorum, hosts: Hosts
) -> None:
    project = lost.project
    recover(project).ok()
    project.config["members"] = [
        member for member in members() if member["name"] == SURVIVOR
    ]
    project.write()
    try:
        (row,) = project.inv("snapshot.list", "--set-aside", "--json").ok().json()
        assert (row["host"], row["size"] > 1 << 20, row["age_s"] < 600) == (
            SURVIVOR,
            True,
            True,
        )
        name = row["name"]
        assert name in project.inv("snapshot.list", "--set-aside").ok().stdout
        directory = f"/var/lib/etcd/aside-{name}"
        assert {"default.etcd", "etc"} <= {
            *hosts.sh(SURVIVOR, f"ls {directory}").split()
        }
        for wrong in ("nonsense", "*", ".", f"{name}/..", "../etcd", name[:-1]):
            project.inv("snapshot.drop", wrong, "--yes").failed(
                2, wrong, "inv snapshot.list --set-aside"
            )
        project.inv("snapshot.drop").failed(2)
        (step,) = project.inv("snapshot.drop", name, "--dry-run").ok().lines
        assert step.startswith(SURVIVOR) and step.endswith(directory)
        project.inv("snapshot.drop", name).failed(3, name)
        assert "no-terminal" in project.refusal_kinds()
        prompt = phrase("[yes/no]")
        project.terminal("snapshot.drop", name, answers={prompt: "no"}).failed(3)
        assert hosts.sh(SURVIVOR, f"ls -d {directory}")
        project.terminal("snapshot.drop", name, answers={prompt: "yes"}).ok()
        assert hosts.sh(SURVIVOR, "ls -d /var/lib/etcd/aside-* 2>/dev/null; true") == ""
        listing = "snapshot.list", "--set-aside"
        assert project.inv(*listing, "--json").ok().json() == []
        assert phrase("there is no old data") in project.inv(*listing).ok().stdout
        assert lost.keys <= set(kept.keys(project, SURVIVOR))
    finally:
        project.config["members"] = members()
        project.write()
