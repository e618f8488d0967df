"""backup and snapshot.verify --drill on real members.

The store must contain only verified backups, whatever fails during a run.
"""

import json
import random
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pyrage
import pytest

from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.recovery.store.manifest import Manifest, by_age
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.held_commands import SENDS, let_go, reached
from tests.support.cluster.restarts import leader
from tests.support.hosts import NAMES, VERSION, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.recordings.snapshots import content

NEXT_MEMBER = phrase("trying the next member")
NO_QUORUM = phrase("no member can commit")
WRONG_CHECKSUM = phrase("is damaged: the SHA-256")
TRUNCATED = phrase("is truncated:")
NOT_AS_IN_MANIFEST = phrase("does not match its manifest")
LEFTOVERS = (
    "ls -d /dev/shm/.etcdops-* /var/tmp/.etcdops-* /var/lib/etcd/.etcdops-*"
    " 2>/dev/null; pgrep -af '[e]tcdctl.*snapshot|[e]tcd .*--name replay'; true"
)


@pytest.fixture
def store(cluster: Project, tmp_path: Path) -> Iterator[Path]:
    """Give the shared cluster a separate store for this test."""
    cluster.config["backup"] = {"dir": str(tmp_path / "store")}
    cluster.write()
    yield tmp_path / "store"
    del cluster.config["backup"]
    cluster.write()


def backups(store: Path) -> list[Manifest]:
    """Return the manifests in the store, after verifying files and permissions.

    Apart from backups, the store may contain only .gitignore and the records of
    timelines and of the project directory.
    """
    if not store.exists():
        return []
    files = [
        path
        for path in store.iterdir()
        if path.name not in (".gitignore", "timelines", "folder")
    ]
    names = sorted(path.name for path in files)
    manifests = [
        Manifest.read(store / name) for name in names if name.endswith(".json")
    ]
    assert names == sorted(
        name
        for manifest in manifests
        for name in (f"{manifest.name}.json", manifest.file)
    )
    assert {path.stat().st_mode & 0o777 for path in files} <= {0o600}
    for manifest in manifests:
        if not manifest.encrypted:
            assert verify_snapshot(store / manifest.file).sha256 == manifest.sha256
    return manifests


def nothing_left(hosts: Hosts) -> None:
    """Wait until no host has a file or process from a backup or a test restore."""
    leftovers: dict[str, str] = {}
    try:
        hosts.eventually(
            lambda: (
                leftovers.update(hosts.each(LEFTOVERS))
                or set(leftovers.values()) == {""}
            )
        )
    except AssertionError:
        raise AssertionError(leftovers) from None


def test_manifest_matches_the_cluster(
    cluster: Project, hosts: Hosts, store: Path
) -> None:
    kept.fill(cluster, "one")
    kept.wipe(cluster)
    kept.fill(cluster, "two")
    done = cluster.inv("backup").ok()
    (manifest,) = backups(store)
    name, _, summary = done.stdout.partition(": ")
    assert name == manifest.file
    assert str(manifest.revision) in re.findall(r"\d+", summary)
    assert store.stat().st_mode & 0o777 == 0o700
    nothing_left(hosts)

    kept.fill(cluster, "three")
    document = cluster.inv("backup", "--json").ok().json()
    newest = max(backups(store), key=by_age)
    assert document["name"] == newest.name
    assert document["file"] == newest.file
    assert document["store"] == str(store)
    assert document["pruned"] == []

    assert newest.revision == kept.revision(cluster)
    assert newest.keys == len(kept.keys(cluster))
    hashed = json.loads(
        cluster.etcdctl(
            newest.member, f"endpoint hashkv --rev={newest.revision} --write-out=json"
        )
    )
    assert newest.hash == hashed[0]["HashKV"]["hash"]
    status = kept.status(cluster, newest.member)
    assert newest.cluster_id == f"{status['header']['cluster_id']:x}"
    assert newest.member_id == f"{status['header']['member_id']:x}"
    # The source is a follower, which keeps the load off the leader's disk.
    assert status["leader"] != status["header"]["member_id"]
    assert {member.name for member in newest.members} == set(NAMES)
    assert (
        newest.token
        == json.loads(hosts.sh("etcd01", "cat /etc/etcd/identity.json"))["token"]
    )
    assert newest.etcd_version == cluster.config["cluster"]["version"]

    listed = cluster.inv("snapshot.list", "--json").ok().json()
    assert listed["backups"][0]["name"] == newest.name
    verified = cluster.inv("snapshot.verify", "latest", "--drill", "--json").ok().json()
    assert verified["drill"]["hash_as_in_manifest"] is True
    assert verified["drill"]["hash_as_in_cluster"] is True
    nothing_left(hosts)


def test_backup_writes_a_copy_to_a_given_path(
    cluster: Project, store: Path, tmp_path: Path
) -> None:
    """The destination is a directory or a new file, encrypted if the backup is."""
    cluster.inv("backup", str(tmp_path)).ok()
    (copy,) = tmp_path.glob("test-*.db")
    (manifest,) = backups(store)
    assert verify_snapshot(copy).sha256 == manifest.sha256
    key = pyrage.x25519.Identity.generate()
    (tmp_path / "age.txt").write_text(str(key))
    cluster.config["backup"]["age"] = {
        "recipients": [str(key.to_public())],
        "identity": str(tmp_path / "age.txt"),
    }
    cluster.write()
    cluster.inv("put", "/own", "1").ok()
    cluster.inv("backup", f"{tmp_path}/own.db").ok()
    file = tmp_path / "own.db.age"
    assert file.read_bytes().startswith(b"age-encryption.org")
    assert not (tmp_path / "own.db").exists()
    assert cluster.inv("get", "/own", f"--snapshot={file}").ok().stdout == "1"
    cluster.inv("restore", str(file), "--dry-run").ok()
    cluster.inv("del", "/own").ok()


def test_backup_applies_retention(cluster: Project, store: Path) -> None:
    cluster.config["backup"]["keep"] = {"last": 2}
    cluster.write()
    made = []
    for number in range(3):
        kept.fill(cluster, f"generation{number}")
        made.append(cluster.inv("backup", "--json").ok().json())
    assert [document["pruned"] for document in made] == [[], [], [made[0]["name"]]]
    assert {backup.name for backup in backups(store)} == {
        document["name"] for document in made[1:]
    }


# Failures of the source member


def followers(cluster: Project) -> list[str]:
    """Return the followers, which backup tries before the leader."""
    return [name for name in NAMES if name != leader(cluster)]


def held(cluster: Project, program: str, when: str) -> list[str]:
    """Hold ``program`` on every follower, because any of them may be tried first."""
    names = followers(cluster)
    for name in names:
        cluster.hosts.hold(name, program, when=when)
    return names


SAVES = 'case $* in *"snapshot save"*) true ;; *) false ;; esac'


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["killed", "leader killed"])
def test_backup_succeeds_if_a_member_is_killed(
    cluster: Project, hosts: Hosts, store: Path, fault: str
) -> None:
    kept.wipe(cluster)
    kept.fill(cluster, "one")
    led = leader(cluster)
    # The wrapper shadows /usr/local/bin/etcdctl, and looks for the real binary in
    # /usr/bin.
    names = followers(cluster)
    for name in names:
        hosts.sh(name, "ln -sf /usr/local/bin/etcdctl /usr/bin/etcdctl")
    held(cluster, "etcdctl", SAVES)
    try:
        run = cluster.start("backup", "--json")
        source = reached(cluster, names)
        victim = source if fault == "killed" else led
        hosts.sh(
            victim,
            "systemctl kill --signal=KILL etcd.service; systemctl stop etcd.service",
        )
        let_go(hosts, "etcdctl")
        done = run.end().ok()
        assert (done.json()["member"] != source) == (fault == "killed")
        if fault == "killed":
            warning = f"warning: {source}: etcd stopped before the snapshot"
            assert warning in done.stderr
            assert NEXT_MEMBER in done.stderr
        (manifest,) = backups(store)
        assert manifest.keys == 33
        nothing_left(hosts)
    finally:
        let_go(hosts, "etcdctl")
        hosts.each("rm -f /usr/bin/etcdctl; systemctl start etcd.service")
    cluster.healthy()


@pytest.mark.slow
def test_backup_switches_member_if_the_source_is_cut_off(
    cluster: Project, hosts: Hosts, store: Path
) -> None:
    names = held(cluster, "dd", SENDS)
    run = cluster.start("backup", "--json")
    source = reached(cluster, names)
    hosts.lab.cut(source)
    try:
        let_go(hosts, "dd")
        done = run.end().ok()
        assert done.json()["member"] != source
        assert f"warning: {source}: " in done.stderr
        assert len(backups(store)) == 1
    finally:
        hosts.lab.heal(source)
    nothing_left(hosts)
    hosts.eventually(lambda: cluster.inv("health").code == 0)


READS = 'case $* in *"--consistency=l"*) true ;; *) false ;; esac'


@pytest.mark.slow
@pytest.mark.parametrize("when", ["before", "in the middle"])
def test_member_without_quorum_is_not_the_source(
    cluster: Project, hosts: Hosts, store: Path, when: str
) -> None:
    """Its snapshot would look valid, but could be stale."""
    names = followers(cluster)
    lonely = ""
    try:
        if when == "before":
            lonely = names[0]
            alone(hosts, lonely)
            hosts.eventually(
                lambda: (
                    sum(
                        row["healthy"] for row in cluster.inv("health", "--json").json()
                    )
                    == 2
                )
            )
            run = cluster.start("backup", "--json")
        else:
            hosts.each("ln -sf /usr/local/bin/etcdctl /usr/bin/etcdctl", names)
            held(cluster, "etcdctl", READS)
            run = cluster.start("backup", "--json")
            lonely = reached(cluster, names)
            alone(hosts, lonely)
        kept.fill(cluster, "since", name=next(name for name in NAMES if name != lonely))
        let_go(hosts, "etcdctl")
        done = run.end().ok()
        assert done.json()["member"] != lonely
        words = (
            f"warning: {lonely}: the member does not answer a read, as without a"
            " quorum: "
        )
        assert (words in done.stderr) == (when != "before")
        assert len(backups(store)) == 1
    finally:
        let_go(hosts, "etcdctl")
        hosts.each("rm -f /usr/bin/etcdctl")
        if lonely:
            hosts.firewall(lonely, "")
    nothing_left(hosts)
    hosts.eventually(lambda: cluster.inv("health").code == 0)


def alone(hosts: Hosts, name: str) -> None:
    """Isolate ``name`` from its peers, but not from SSH or clients."""
    hosts.firewall(name, "tcp dport 2380 drop; tcp sport 2380 drop")


@pytest.mark.slow
def test_backup_fails_without_a_quorum(
    cluster: Project, hosts: Hosts, store: Path
) -> None:
    cluster.inv("backup").ok()
    earlier = backups(store)
    hosts.each("systemctl stop etcd", NAMES[1:])
    try:
        done = cluster.inv("backup").failed(5, NO_QUORUM)
        assert done.stdout == ""
        assert backups(store) == earlier
        nothing_left(hosts)
    finally:
        hosts.each("systemctl start etcd", NAMES[1:])
    cluster.healthy()


def test_backup_fails_if_no_host_is_reachable(
    cluster: Project, hosts: Hosts, store: Path
) -> None:
    for name in NAMES:
        hosts.lab.cut(name)
    try:
        with cluster.changed("ssh", connect_timeout=1):
            cluster.inv("backup").failed(4, "error: etcd01: 198.18.40.101:22: ")
        assert backups(store) == []
    finally:
        for name in NAMES:
            hosts.lab.heal(name)
    hosts.eventually(lambda: cluster.inv("health").code == 0)


@pytest.mark.slow
def test_backup_only_warns_about_one_unreachable_host(
    cluster: Project, hosts: Hosts, store: Path
) -> None:
    hosts.lab.cut("etcd02")
    try:
        hosts.eventually(
            lambda: (
                sum(row["healthy"] for row in cluster.inv("health", "--json").json())
                == 2
            )
        )
        done = cluster.inv("backup").ok()
        assert "warning: etcd02: 198.18.40.102:22: " in done.stderr
        assert phrase("complete without this member") in done.stderr
        assert len(backups(store)) == 1
    finally:
        hosts.lab.heal("etcd02")
    hosts.eventually(lambda: cluster.inv("health").code == 0)


# Full disks


@pytest.fixture
def small(store: Path) -> Iterator[Path]:
    """Put the store on a small file system."""
    store.mkdir(mode=0o700)
    subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=100M,mode=700", "tmpfs", store], check=True
    )
    yield store
    subprocess.run(["umount", "-l", store], check=True)


def test_full_store_keeps_earlier_backups(
    cluster: Project, hosts: Hosts, small: Path
) -> None:
    cluster.inv("backup").ok()
    earlier = backups(small)
    with (small / "filler").open("wb") as filler:
        filler.write(bytes(60 << 20))
    done = cluster.inv("backup").failed(
        1, f"error: {small}/.work-", phrase(" free, "), "backup.dir"
    )
    assert "etcd0" not in done.stderr.splitlines()[-1]
    (small / "filler").unlink()
    assert backups(small) == earlier


@pytest.mark.slow
def test_store_filling_up_leaves_no_partial_backup(
    cluster: Project, hosts: Hosts, small: Path
) -> None:
    cluster.inv("backup").ok()
    earlier = backups(small)
    names = held(cluster, "dd", SENDS)
    run = cluster.start("backup")
    reached(cluster, names)
    with (
        (small / "filler").open("wb", buffering=0) as filler,
        pytest.raises(OSError, match="No space left on device"),
    ):
        for _ in range(30_000):
            filler.write(bytes(4096))
    let_go(hosts, "dd")
    done = run.end().failed(1, "No space left on device")
    assert done.stderr.splitlines()[-1].startswith(f"error: {small}/.work-"), done
    assert NEXT_MEMBER not in done.stderr
    (small / "filler").unlink()
    assert backups(small) == earlier
    nothing_left(hosts)


@pytest.mark.slow
def test_backup_skips_hosts_without_free_space(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    new = project(backup={"dir": str(tmp_path / "store")})
    hosts.each(
        "mkdir -p /var/lib/etcd && mount -t tmpfs -o size=700M,mode=755 tmpfs"
        " /var/lib/etcd && for each in /var/tmp /dev/shm; do mount -t tmpfs -o"
        " size=30M,mode=1777 tmpfs $each || exit; done"
    )
    try:
        new.inv("deploy").ok()
        hosts.each(
            "fallocate -l $(($(stat -f -c '%a * %S' /var/lib/etcd) - (40 << 20)))"
            " /var/lib/etcd/filler"
        )
        done = new.inv("backup").failed(
            4, ": too little free space for a snapshot of 64."
        )
        assert done.stderr.count(NEXT_MEMBER) == 2
        assert phrase("no backup was made; ") in done.stderr.splitlines()[-1], done
        assert backups(tmp_path / "store") == []
        hosts.sh("etcd03", "rm /var/lib/etcd/filler")
        assert new.inv("backup", "--json").ok().json()["member"] == "etcd03"
        nothing_left(hosts)
    finally:
        hosts.each("systemctl stop etcd; umount -l /var/tmp /dev/shm /var/lib/etcd")


# Concurrent and interrupted runs


@pytest.mark.slow
def test_concurrent_backups_both_succeed(
    cluster: Project, hosts: Hosts, store: Path
) -> None:
    names = held(cluster, "dd", SENDS)
    first = cluster.start("backup", "--json")
    reached(cluster, names)
    kept.fill(cluster, "between")
    second = cluster.start("backup", "--json")
    hosts.eventually(
        lambda: (
            len([path for path in store.iterdir() if path.name.startswith(".work-")])
            == 2
        )
    )
    let_go(hosts, "dd")
    documents = [run.end().ok().json() for run in (first, second)]
    assert {backup.name for backup in backups(store)} == {
        document["name"] for document in documents
    }
    nothing_left(hosts)


def test_backup_while_keys_are_written(cluster: Project, store: Path) -> None:
    with Writer(cluster) as writer:
        before = len(writer.acknowledged)
        document = cluster.inv("backup", "--json").ok().json()
    (manifest,) = backups(store)
    assert manifest.keys is not None and manifest.keys >= before
    assert manifest.hash is not None
    assert document["revision"] == manifest.revision


@pytest.mark.slow
def test_interrupted_backup_leaves_nothing_behind(
    cluster: Project, hosts: Hosts, store: Path
) -> None:
    names = held(cluster, "dd", SENDS)
    run = cluster.start("backup")
    reached(cluster, names)
    run.signal(signal.SIGINT)
    run.end().failed(130)
    assert backups(store) == []
    let_go(hosts, "dd")
    cluster.inv("backup").ok()
    assert len(backups(store)) == 1
    nothing_left(hosts)


def test_backup_deletes_stale_work_directories(
    cluster: Project, hosts: Hosts, store: Path
) -> None:
    """The next backup from a host deletes work directories too old to be in use."""
    hosts.each("mkdir -m 700 /var/tmp/.etcdops-snapshot.new")
    for place in ("/dev/shm", "/var/tmp"):
        hosts.each(
            f"mkdir -m 700 {place}/.etcdops-snapshot.old; touch -d '2 hours ago'"
            f" {place}/.etcdops-snapshot.old"
        )
    try:
        source = cluster.inv("backup", "--json").ok().json()["member"]
        assert (
            hosts.sh(source, "ls -A /dev/shm /var/tmp | grep etcdops")
            == ".etcdops-snapshot.new"
        )
    finally:
        hosts.each("rm -rf /var/tmp/.etcdops-snapshot.* /dev/shm/.etcdops-snapshot.*")


@pytest.mark.slow
def test_restore_keys_refuses_to_restore_nothing(cluster: Project) -> None:
    cluster.inv("put", "/changed", "old").ok()
    revision = f"--revision={kept.revision(cluster)}"
    cluster.inv("put", "/changed", "new").ok()
    refusal = cluster.inv("restore-keys", "/changed", revision).failed(3).stderr
    assert "all-keys-kept" in cluster.refusal_kinds()
    cluster.inv(*shlex.split(refusal.rpartition("inv ")[2]), "--yes").ok()
    assert cluster.inv("get", "/changed").ok().stdout == "old"
    cluster.inv("del", "/changed").ok()


def test_restore_keys_restores_deleted_keys(cluster: Project, store: Path) -> None:
    """The source is first a backup, then the cluster's own history."""
    lost = {"/lost/a": b"\0\xff\n", '/lost/it\'s "$(id)"\n\\': b"old"}
    for key, value in lost.items():
        cluster.inv("put", f"--key={key}", "--value=-", stdin=value).ok()
    lease = cluster.etcdctl("etcd01", "lease grant 600").split()[1]
    cluster.etcdctl("etcd01", f"put /lost/leader me --lease={lease}")
    cluster.inv("backup").ok()
    revision = kept.revision(cluster)
    for source in ([], [f"--revision={revision}"]):
        cluster.etcdctl("etcd01", "del --prefix /lost/")
        cluster.inv("restore-keys", "/lost/", "--yes", *source).ok()
        assert cluster.inv("keys", "--prefix=/lost/", "--json").ok().json()[
            "keys"
        ] == sorted(lost)
        for key, value in lost.items():
            assert (
                cluster.inv("get", f"--key={key}")
                .ok()
                .stdout.encode(errors="surrogateescape")
                == value
            )


def test_command_from_snapshot_changes_restores_the_keys(
    cluster: Project, store: Path
) -> None:
    kept.wipe(cluster)
    since = kept.revision(cluster) + 1
    kept.fill(cluster, "one")
    kept.fill(cluster, "two")
    before = kept.keys(cluster)
    cluster.etcdctl("etcd01", f"del --prefix {kept.PREFIX}one/")
    kept.fill(cluster, "three")
    cluster.inv("backup").ok()
    shown = (
        cluster.inv("snapshot.changes", f"--prefix={kept.PREFIX}", f"--since={since}")
        .ok()
        .lines
    )
    deletion = {"deleted", "33", f"{kept.PREFIX}one/"}
    assert any(deletion <= set(line.split()) for line in shown)
    (command,) = (line for line in shown if "restore-keys" in line)
    arguments = shlex.split(command.partition("restore-keys")[2])
    cluster.inv("restore-keys", *arguments, "--yes").ok()
    assert before.items() <= kept.keys(cluster).items()


# Unusual states of the database and the cluster


@pytest.mark.slow
def test_backup_keeps_the_revision_of_compacted_deletions(
    cluster: Project, store: Path
) -> None:
    kept.fill(cluster, "one")
    kept.wipe(cluster)
    kept.fill(cluster, "two")
    cluster.etcdctl("etcd01", "del --prefix /kept/two/more")
    newest = kept.revision(cluster)
    cluster.etcdctl("etcd01", f"compact --physical {newest}")
    cluster.inv("backup").ok()
    (manifest,) = backups(store)
    assert (manifest.revision, manifest.keys) == (newest, 30)
    assert manifest.hash is not None
    drill = (
        cluster.inv("snapshot.verify", "latest", "--drill", "--json")
        .ok()
        .json()["drill"]
    )
    assert (drill["revision"], drill["keys"]) == (newest, 30)


@pytest.mark.slow
def test_backup_succeeds_during_a_nospace_alarm(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    new = project(backup={"dir": str(tmp_path / "store")})
    new.config["cluster"]["settings"] = {"quota-backend-bytes": 200_000}
    new.write()
    new.inv("deploy").ok()
    hosts.sh("etcd01", "head -c 60000 /dev/zero | tr '\\0' x >/run/big")
    for number in range(8):
        new.etcdctl("etcd01", f"put /big/{number} </run/big >/dev/null 2>&1 || true")
    new.inv("health").failed(5, "NOSPACE")
    new.inv("backup").ok()
    assert len(backups(tmp_path / "store")) == 1


@pytest.mark.slow
def test_learner_is_never_the_source(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    new = project(backup={"dir": str(tmp_path / "store")})
    new.inv("deploy").ok()
    id_ = new.etcdctl("etcd01", "member list | sed -n 's/, started, etcd03,.*//p'")
    # etcd rejects this until all members have been connected for five seconds.
    gone = f"member remove {id_} 2>&1 || true"
    hosts.eventually(
        lambda: (
            "removed" in new.etcdctl("etcd01", gone)
            or "not found" in new.etcdctl("etcd01", gone)
        )
    )
    hosts.sh(
        "etcd03",
        "systemctl stop etcd; rm -rf /var/lib/etcd/default.etcd"
        " /etc/etcd/identity.json",
    )
    hosts.sh(
        "etcd03",
        "sed -i 's/^ETCD_INITIAL_CLUSTER_STATE=.*/ETCD_INITIAL_CLUSTER_STATE=existing/'"
        " /etc/etcd/etcd.conf",
    )
    hosts.eventually(lambda: learns(new))
    for _ in range(2):
        assert new.inv("backup", "--json").ok().json()["member"] in NAMES[:2]
    hosts.sh("etcd01", "systemctl stop etcd")
    new.inv("backup").failed(5, NO_QUORUM)


def learns(project: Project) -> bool:
    """Add etcd03 as a learner if necessary, and return whether it has started."""
    listed = project.etcdctl("etcd01", "member list")
    if "198.18.40.103" not in listed:
        project.etcdctl(
            "etcd01",
            "member add etcd03 --learner --peer-urls=https://198.18.40.103:2380 ||"
            " true",
        )
        project.hosts.sh("etcd03", "systemctl start --no-block etcd")
    return "started, etcd03" in listed


# Test restores and damaged files


@pytest.mark.parametrize(
    "where", [pytest.param("here", marks=pytest.mark.slow), "there"]
)
def test_drill_matches_the_manifest(
    cluster: Project, hosts: Hosts, store: Path, where: str
) -> None:
    kept.fill(cluster, "one")
    cluster.inv("backup").ok()
    kept.fill(cluster, "two")
    cluster.etcdctl("etcd01", f"compact {kept.revision(cluster)}")
    archive = cluster.config["release"]
    if where == "there":
        cluster.config["release"] = {
            "url": "http://127.0.0.1:1/{version}-{arch}.tar.gz"
        }
        cluster.write()
        cluster.env["XDG_CACHE_HOME"] = str(store.parent / "empty-cache")
    try:
        drill = (
            cluster.inv("snapshot.verify", "latest", "--drill", "--json")
            .ok()
            .json()["drill"]
        )
    finally:
        cluster.env.pop("XDG_CACHE_HOME", None)
        cluster.config["release"] = archive
        cluster.write()
    (manifest,) = backups(store)
    assert (drill["on"] == phrase("this machine")) == (where == "here")
    assert (drill["revision"], drill["keys"], drill["hash"]) == (
        manifest.revision,
        manifest.keys,
        manifest.hash,
    )
    assert drill["hash_as_in_manifest"] is True
    assert drill["hash_as_in_cluster"] is False  # that revision is compacted
    nothing_left(hosts)
    own_etcd = f"[e]tcd --data-dir {store}"
    assert subprocess.run(["pgrep", "-f", own_etcd], check=False).returncode == 1


@pytest.mark.slow
def test_verify_reports_each_kind_of_damage(
    cluster: Project, store: Path, tmp_path: Path
) -> None:
    kept.fill(cluster, "one")
    cluster.inv("backup").ok()
    (manifest,) = backups(store)
    good = (store / manifest.file).read_bytes()
    bad = tmp_path / "bad.db"

    def verify(data: bytes, *words: str) -> None:
        bad.write_bytes(data)
        done = cluster.inv("snapshot.verify", str(bad), "--drill").failed(
            1, f"error: {bad}: ", *words
        )
        assert done.stdout == ""

    flipped = bytearray(good)
    flipped[len(good) // 2] ^= 1
    verify(bytes(flipped), WRONG_CHECKSUM)
    verify(good[:-4096], TRUNCATED)
    verify(good[:-32], phrase("has no SHA-256 at its end:"))
    bad.with_suffix(".json").write_bytes(manifest.dump())
    verify(good + good[-32:])
    verify(content(VERSION), NOT_AS_IN_MANIFEST)
    other = cluster.inv("backup", "--json").ok().json()
    shutil.copy(store / other["file"], bad)
    cluster.inv("snapshot.verify", str(bad)).failed(
        1, NOT_AS_IN_MANIFEST, f"{manifest.name}.json"
    )


@pytest.mark.slow
def test_verify_detects_damage_at_random_offsets(
    cluster: Project, store: Path, tmp_path: Path, seed: int
) -> None:
    """Flip a bit at 20 offsets of a real backup, and truncate it at 20 others."""
    places = random.Random(seed)
    kept.fill(cluster, "one")
    cluster.inv("backup").ok()
    (manifest,) = backups(store)
    good = (store / manifest.file).read_bytes()
    bad = tmp_path / "bad.db"
    for at in places.sample(range(len(good)), 20):
        flipped = bytearray(good)
        flipped[at] ^= 1 << at % 8
        bad.write_bytes(flipped)
        cluster.inv("snapshot.verify", str(bad)).failed(
            1, f"error: {bad}: ", WRONG_CHECKSUM
        )
    for length in places.sample(range(len(good)), 20):
        bad.write_bytes(good[:length])
        done = cluster.inv("snapshot.verify", str(bad)).failed(1, f"error: {bad}: ")
        assert (
            TRUNCATED in done.stderr
            or phrase("is not an etcd database") in done.stderr
            or length == len(good) - 32
        ), (length, done)


def test_backup_refuses_an_unmounted_store(cluster: Project, store: Path) -> None:
    store.mkdir()
    mount = ["mount", "-t", "tmpfs", "none", str(store)]
    subprocess.run(mount, check=True, timeout=60)
    try:
        cluster.inv("backup").ok()
    finally:
        subprocess.run(["umount", str(store)], check=True, timeout=60)
    gone = phrase(f"is no longer in {store}")
    cluster.inv("backup").failed(3, gone)
    assert not [*store.iterdir()]
    assert gone in cluster.inv("doctor", "--json").failed(5).stdout
    cluster.inv("restore", "latest").failed(1, gone)
    cluster.inv("backup", "--new-store").ok()
    assert len(backups(store)) == 1
