"""files/backup/backup.sh, run with a stub etcdctl whose output the test sets."""

import hashlib
import json
import subprocess
from collections.abc import Callable
from itertools import product
from pathlib import Path

import pytest

from etcdops.recovery.store.manifest import Manifest
from tests.unit.tasks.backup.scheduled_member import (
    ETCDCTL,
    EVERY_S,
    IDS,
    OFFSET_S,
    Member,
    members,
    snapshot,
    status,
)

pytestmark = pytest.mark.linux

# The line that etcdctl logs when it gets no response.
LOGGED = r"""{"level":"warn","error":"rpc error: code = DeadlineExceeded desc = latest balancer error: desc = \"%s\""}"""


CLOCK_ERRORS = (1, -1, EVERY_S // 2 - 1, -EVERY_S // 2)


@pytest.mark.parametrize(
    ("number", "period", "late"),
    [
        *product(range(3), range(4), [0]),
        # The period is computed from the clock alone, so one member is enough.
        *product([0], range(2), CLOCK_ERRORS),
    ],
)
def test_each_member_takes_every_third_backup(
    tmp_path: Path, number: int, period: int, late: int
) -> None:
    """This holds as long as each clock is off by less than half a period."""
    follower = Member(tmp_path, number, leader=(number + 1) % 3)
    follower.at(period, late)
    if period % 3 == number:
        assert follower.backs_up().startswith("backup etcd-cluster-")
        assert len(follower.files()) == 2
    else:
        follower.skips(f"it is etcd0{period % 3 + 1}'s turn")
        # On the leader's turn, the first other voter checks the leader's data.
        is_deputy = (number, period % 3) == (0, 1)
        assert ("192.0.2" in follower.asked()) == is_deputy


def test_leader_skips_the_backup_if_the_due_member_responds(
    tmp_path: Path,
) -> None:
    leader = Member(tmp_path, 2, leader=2)
    leader.set_answer("reachable", "")
    leader.skips("it is etcd01's turn")
    # The probe is a read, because `endpoint health` fails when the quota is full.
    assert "https://192.0.2.0:2379 get etcdops" in leader.asked()


def test_leader_takes_the_backup_if_the_due_member_is_down(
    tmp_path: Path,
) -> None:
    leader = Member(tmp_path, 2, leader=2)
    out = leader.backs_up()
    assert out.startswith("etcd01, whose turn it is, does not answer")
    assert json.loads(next(leader.dir.glob("*.json")).read_text())["member"] == "etcd03"


def set_revisions(member: Member, *revisions: int) -> None:
    """Give each member a revision, and let the first respond to the others."""
    usual = {"cluster_id": 0xC1, "raftAppliedIndex": 50}
    endpoints = [
        {"Endpoint": f"url{id_}", "Status": {"member_id": id_, **usual, "revision": n}}
        for id_, n in zip(IDS, revisions, strict=True)
    ]
    member.set_answer("endpoints", json.dumps(endpoints, separators=(",", ":")))
    member.set_answer("first", f'"MemberID" : {IDS[0]}\n"Revision" : 41\n')
    responses = """#!/bin/sh
case $* in
*=json) exec cat "$FAKE/endpoints" ;;
--endpoints=https*) exec cat "$FAKE/first" ;;
esac
"""
    member.program("etcdctl", responses + ETCDCTL)


@pytest.mark.parametrize("leader", [0, 1])
def test_deputy_stands_in_only_for_an_outvoted_member(
    tmp_path: Path, leader: int
) -> None:
    deputy = Member(tmp_path, 1, leader)
    for revisions in ((41, 41, 41), (41, 44, 41), (41, 38, 38)):
        set_revisions(deputy, *revisions)
        deputy.skips("it is etcd01's turn")
    set_revisions(deputy, 38, 41, 41)
    assert "holds different data" in deputy.backs_up()


def test_unstarted_members_and_learners_have_no_turn(tmp_path: Path) -> None:
    second = Member(tmp_path, 1, leader=2)
    unstarted = "1, unstarted, , https://192.0.2.9:2380, , false"
    # Only the second and third members are voters.
    second.set_answer("members", members(unstarted, learner=0))
    second.at(1)  # 83,000 * 3 + 1 is odd
    second.skips("it is etcd03's turn")
    second.at(2)
    second.backs_up()


@pytest.mark.parametrize(
    ("what", "text", "why"),
    [
        ("status", None, "its etcd does not answer: cat: "),
        (
            "status",
            LOGGED % "error reading server preface",
            "its etcd does not answer: error reading server preface",
        ),
        ("status", status(IDS[0], 0), "it knows of no leader"),
        ("members", None, "it cannot tell who the members are: cat: "),
        ("members", "", "it is not in the list of members"),
    ],
)
def test_member_that_cannot_tell_whose_turn_it_is_fails(
    tmp_path: Path, what: str, text: str | None, why: str
) -> None:
    """Otherwise every member might skip the backup without anyone being notified."""
    member = Member(tmp_path)
    member.program("sleep", "#!/bin/sh\n")
    if text is None:
        (member.place / what).unlink()
    else:
        member.set_answer(what, text)
    member.fails(why)


@pytest.mark.parametrize(
    ("what", "text", "why"),
    [
        (
            "status",
            LOGGED % "dial tcp 127.0.0.1:2379: connect: connection refused",
            "its etcd does not run",
        ),
        ("members", members(learner=0), "it is a learner"),
    ],
)
def test_learner_and_member_that_is_down_leave_the_backup_to_others(
    tmp_path: Path, what: str, text: str, why: str
) -> None:
    member = Member(tmp_path)
    member.set_answer(what, text)
    member.skips(why)


def test_election_at_the_time_of_the_backup_is_waited_for(tmp_path: Path) -> None:
    member = Member(tmp_path)
    member.set_answer("next", (member.place / "status").read_text())
    member.set_answer("status", status(IDS[0], 0))
    member.program("sleep", '#!/bin/sh\ncp "$FAKE/next" "$FAKE/status"\n')
    member.backs_up()


def no_quorum(member: Member) -> None:
    member.program("sleep", "#!/bin/sh\n")
    member.set_answer("revision", "")


def no_snapshot(member: Member) -> None:
    member.set_answer("broken", "")


def stripped(member: Member) -> None:
    (member.place / "snapshot").write_bytes(snapshot()[:-32])


def flipped(member: Member) -> None:
    content = bytearray(snapshot())
    content[700] ^= 1
    (member.place / "snapshot").write_bytes(content)


def stale(member: Member) -> None:
    member.set_answer("revision", '"Revision" : 43\n')
    member.set_answer("then", '"Revision" : 44\n')


def unreadable(member: Member) -> None:
    member.program("etcdutl", "#!/bin/sh\necho 'Error: invalid database' >&2\nexit 1\n")


def restored(member: Member) -> None:
    """Simulate a restore between the first status query and the snapshot."""
    member.set_answer("restored", status(IDS[0], IDS[0], cluster=0xC2))


def stopped(member: Member) -> None:
    member.set_answer("restored", "")


def no_room(member: Member) -> None:
    member.set_answer("room", "4096 * 4096")


def no_room_for_etcd(member: Member) -> None:
    member.env["FAKE_DISK"] = str(member.dir.stat().st_dev)
    member.set_answer("room", f"1 * {(1 << 30) + (16 << 20) + 2048 + 2048 + 204 - 1}")


def corrupt(member: Member) -> None:
    member.set_answer(
        "status",
        status(IDS[0], IDS[0], "memberID:1 alarm:NOSPACE  memberID:176 alarm:CORRUPT "),
    )
    member.env["ETCDOPS_KEEP"] = "1"
    member.add_backup("etcd-cluster-20200103T000000Z-r1")


def no_folder(member: Member) -> None:
    member.env["ETCDOPS_DIR"] = f"{member.dir}/gone"


def full_disk(member: Member) -> None:
    member.program("sync", "#!/bin/sh\nexit 1\n")


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        (no_quorum, "without a quorum"),
        (no_snapshot, "etcd did not give the snapshot: Error: rpc error"),
        (stripped, "2048 bytes, which is no multiple of 512 and the 32"),
        (flipped, "its digest is not that of its content"),
        (stale, "of revision 42, and the cluster was at 43"),
        (unreadable, "cannot be read: Error: invalid database"),
        (restored, "the cluster was replaced while the backup was made"),
        (stopped, "the cluster was replaced while the backup was made"),
        (no_room, "16.0 MiB free, 16.0 MiB needed"),
        (
            no_room_for_etcd,
            (
                "1.0 GiB needed as etcd itself has its data on that disk; set"
                " backup.schedule.dir to another"
            ),
        ),
        (corrupt, "the alarm CORRUPT is on"),
        (no_folder, "/gone is not there"),
        (full_disk, ""),
    ],
)
def test_failed_backup_leaves_no_files(
    tmp_path: Path, fault: Callable[[Member], None], words: str
) -> None:
    member = Member(tmp_path)
    member.backs_up()
    member.at(3)
    fault(member)
    member.fails(words)


def test_second_backup_at_the_same_time_fails(tmp_path: Path) -> None:
    member = Member(tmp_path)
    with subprocess.Popen(
        ["flock", member.dir, "sh", "-c", "echo; read x"], stdin=-1, stdout=-1
    ) as holder:
        assert holder.stdout and holder.stdin
        holder.stdout.readline()
        member.fails("another one is under way")
        holder.stdin.close()


def test_files_of_a_killed_run_are_removed(tmp_path: Path) -> None:
    member = Member(tmp_path)
    (member.dir / ".part").mkdir()
    (member.dir / ".part/db.part").write_bytes(b"x")
    member.backs_up()
    assert len(member.files()) == 2


@pytest.mark.parametrize(
    "shell", [shell for shell in ("dash", "bash") if (Path("/bin") / shell).exists()]
)
def test_manifest_has_the_same_fields_as_inv_backup(tmp_path: Path, shell: str) -> None:
    member = Member(tmp_path, 2, leader=0)
    member.at(2)
    assert member.run(shell).returncode == 0
    (made,) = member.dir.glob("*.json")
    manifest = Manifest.read(made)
    db = member.dir / manifest.file
    assert db.exists()
    assert {path.stat().st_mode & 0o777 for path in (made, db)} == {0o600}
    of_the_store = {"digits", "entry", "compressed", "accepted", "stored_revision"}
    optional = {"trust", "disputed", "complete"}
    fields = set(Manifest.model_fields) - of_the_store - optional
    assert set(json.loads(made.read_text())) == fields
    assert (manifest.size, manifest.sha256) == (
        len(snapshot()),
        hashlib.sha256(snapshot()).hexdigest(),
    )
    assert (manifest.stored_size, manifest.stored_sha256) == (
        manifest.size,
        manifest.sha256,
    )
    assert (manifest.cluster, manifest.cluster_id, manifest.member) == (
        "etcd-cluster",
        "c1",
        "etcd03",
    )
    assert (manifest.member_id, manifest.etcd_version) == ("fffffffffffffff0", "3.6.16")
    assert (manifest.revision, manifest.keys, manifest.hash) == (42, 7, None)
    assert [member.name for member in manifest.members] == [
        "etcd01",
        "etcd02",
        "etcd03",
    ]
    assert manifest.members[0].peer_urls == ("https://192.0.2.0:2380",)


def test_unusual_names_and_urls_do_not_break_the_manifest(tmp_path: Path) -> None:
    member = Member(tmp_path)
    line = r'ff, started, "\x", https://a:2380,https://b:2380, https://a:2379, true'
    member.set_answer(
        "members",
        members(line, "2, unstarted, , https://192.0.2.9:2380, , false").replace(
            "etcd02", "a b"
        ),
    )
    member.at(1)  # unstarted members have no turn
    member.env["ETCDOPS_OFFSET"] = str(OFFSET_S + EVERY_S)
    member.backs_up()
    manifest = Manifest.read(next(member.dir.glob("*.json")))
    assert {member.name for member in manifest.members} == {
        "etcd01",
        "a b",
        "etcd03",
        "",
        r'"\x"',
    }
    by_name = {member.name: member for member in manifest.members}
    assert by_name[r'"\x"'].peer_urls == ("https://a:2380", "https://b:2380")
    assert by_name[""].client_urls == ()


def test_cluster_revision_is_used_if_the_newest_are_compacted(
    tmp_path: Path,
) -> None:
    """After trailing deletions are compacted, the database ends at a lower revision."""
    member = Member(tmp_path)
    member.set_answer("found", '"Revision" : 0\n')
    member.backs_up()
    assert Manifest.read(next(member.dir.glob("*.json"))).revision == 41


def test_backup_works_on_3_4_without_etcdutl_or_key_counts(tmp_path: Path) -> None:
    member = Member(tmp_path)
    (member.place / "bin/etcdutl").unlink()
    text = ETCDCTL.replace(
        "'get '*) echo '\"Count\" : 7' ;;", "'snapshot status'*) cat \"$FAKE/found\" ;;"
    )
    member.program("etcdctl", text)
    member.backs_up()
    assert Manifest.read(next(member.dir.glob("*.json"))).keys is None


def test_only_old_backups_of_this_cluster_are_deleted(tmp_path: Path) -> None:
    member = Member(tmp_path)
    others = [
        "notes.txt",
        "other-20200101T000000Z-r1.db",
        "other-20200101T000000Z-r1.json",
        "etcd-cluster-20200101T000000Z-r1.db",  # no manifest: no backup
        "etcd-cluster-20200102T000000Z-r1.json",  # no snapshot
        "etcd-cluster-20200103T000000Z-r1-copy.json",
        "etcd-cluster-20200103T000000Z-r1-copy.db",
        "etcd-cluster-x-20200103T000000Z-r1.json",
        "etcd-cluster-x-20200103T000000Z-r1.db",
    ]
    for name in others:
        (member.dir / name).write_text("")
    names = []
    for period in (0, 3, 6, 9):
        member.at(period)
        out = member.backs_up()
        names.append(out.split()[1].rstrip(":"))
    assert f"removed {names[1]}: the newest 2 stay" in out
    ours = {f"{name}.{kind}" for name in names[2:] for kind in ("db", "json")}
    assert set(member.files()) == {*others, *ours}


def test_backups_dated_in_the_future_are_neither_counted_nor_deleted(
    tmp_path: Path,
) -> None:
    member = Member(tmp_path)
    ahead = [
        member.add_backup(f"etcd-cluster-{day}T000000Z-r{number}")
        for number, day in enumerate((29980101, 29990101))
    ]
    made = []
    for period in (0, 3, 6):
        member.at(period)
        made.append(member.backs_up().split()[1].rstrip(":"))
        assert {f"{name}.json" for name in (*ahead, *made[-2:])} == set(
            member.files()
        ) & {f"{name}.json" for name in (*ahead, *made)}
    member.at(-3)  # the clock was set back
    assert f"{member.backs_up().split()[1].rstrip(':')}.db" in member.files()
    assert len(member.files()) == 2 * (2 + 2 + 1)


def test_last_backup_of_each_earlier_cluster_is_kept(
    tmp_path: Path,
) -> None:
    """After a total data loss, an empty cluster has the same hosts, name and timers."""
    member = Member(tmp_path)
    made: dict[int, list[str]] = {}
    for period, cluster in enumerate(
        (0xC1, 0xC1, 0xC11, 0xC11, *[0xFFFFFFFFFFFFFFF1] * 3)
    ):
        member.at(3 * period)
        member.set_answer("status", status(IDS[0], IDS[0], cluster=cluster))
        made.setdefault(cluster, []).append(member.backs_up().split()[1].rstrip(":"))
    before, again, own = made.values()
    left = (before[-1], again[-1], *own[-2:])
    assert member.files() == sorted(
        f"{name}.{kind}" for name in left for kind in ("db", "json")
    )


@pytest.mark.parametrize("create", [Path.touch, lambda path: path.symlink_to("gone")])
def test_protected_backup_stays_if_the_directory_is_also_the_store(
    tmp_path: Path, create
) -> None:
    member = Member(tmp_path)
    protected, expired, *_ = (
        member.add_backup(f"etcd-cluster-2020010{day}T000000Z-r1")
        for day in range(1, 6)
    )
    create(member.dir / f"{protected}.keep")
    member.run()
    assert {f"{protected}.db", f"{protected}.json"} <= {*member.files()}
    assert f"{expired}.db" not in member.files()


def test_smaller_keep_frees_space_before_the_backup(tmp_path: Path) -> None:
    member = Member(tmp_path)
    names = [
        member.add_backup(f"etcd-cluster-2020010{day}T000000Z-r1")
        for day in range(1, 6)
    ]
    member.set_answer("room", "0")
    assert member.run().returncode == 1
    assert member.files() == sorted(
        f"{name}.{kind}" for name in names[-2:] for kind in ("db", "json")
    )


@pytest.mark.parametrize("disk", ["FAKE_DISK", "FAKE_LOG_DISK"])
def test_backup_on_a_disk_of_etcd_needs_more_free_space(
    tmp_path: Path, disk: str
) -> None:
    member = Member(tmp_path)
    member.env[disk] = str(member.dir.stat().st_dev)
    need = (1 << 30) + (16 << 20) + 2048 + 2048 + 204
    member.set_answer("room", f"1 * {need - 1}")
    assert member.run().returncode == 1
    member.set_answer("room", f"1 * {need}")
    member.backs_up()


def test_backup_succeeds_while_the_quota_is_full(tmp_path: Path) -> None:
    member = Member(tmp_path)
    member.set_answer("status", status(IDS[0], IDS[0], "memberID:1 alarm:NOSPACE "))
    member.backs_up()


def test_backup_is_synced_and_renamed_before_an_old_one_is_deleted(
    tmp_path: Path,
) -> None:
    """The manifest is renamed last, because it is what makes the files a backup."""
    member = Member(tmp_path)
    for period in (0, 3):
        member.at(period)
        member.backs_up()
    oldest = str(min(member.dir.glob("*.db")))
    for program in ("sync", "mv", "rm"):
        member.program(
            program,
            f'#!/bin/sh\necho {program} "$@" >>"$FAKE/calls"\n'
            f'exec /bin/{program} "$@"\n',
        )
    member.at(6)
    member.backs_up()
    new = max(member.dir.glob("*.db"))
    calls = [line.split() for line in (tmp_path / "calls").read_text().splitlines()]

    def position(program: str, path: object) -> int:
        return next(
            index
            for index, (name, *arguments) in enumerate(calls)
            if name == program and str(path) in arguments
        )

    rename_snapshot = position("mv", new)
    rename_manifest = position("mv", new.with_suffix(".json"))
    for rename in (rename_snapshot, rename_manifest):
        *_, temporary_file, _target = calls[rename]
        assert position("sync", temporary_file) < rename_snapshot
    assert rename_snapshot < rename_manifest < position("sync", member.dir)
    assert position("sync", member.dir) < position("rm", oldest)
