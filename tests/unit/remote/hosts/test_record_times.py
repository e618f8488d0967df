"""Tests for record-times.sh.

The script records the revision every minute and keeps WAL files that etcd deletes.
"""

import os
import re
import subprocess
import time
from datetime import datetime
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.config.settings import BackupSection
from etcdops.remote.hosts import revision_times
from etcdops.remote.hosts.resources import File
from tests.support.builders.cluster_state import config

pytestmark = pytest.mark.linux

# A fake etcdctl for a cluster that is at revision $NOW and was compacted at $OLDEST.
# Like etcd, it includes the current revision in every response.
ETCDCTL = """#!/bin/sh
case "$*" in
*status*) [ "$NOW" = 0 ] || echo '[{"Status":{"header":{"revision":'$((NOW - 1))'},"raftAppliedIndex":'$((NOW * 2))'}}]'; exit ;;
*watch*) echo '{"Header":{"revision":'$NOW'},"CompactRevision":'$OLDEST',"Canceled":true}'; exit 5 ;;
*--rev=*) asked=${*##*--rev=} && asked=${asked%% *} ;;
*) asked=0 ;;
esac
[ "$NOW" != 0 ] && { [ "$asked" = 0 ] || { [ "$asked" -ge "$OLDEST" ] && [ "$asked" -le "$NOW" ]; }; } || exit 1
printf '"ClusterID" : 1\\n"Revision" : %s\\n' "$NOW"
"""
HOUR = [f"2026-12-20T14:{minute:02}:01Z {100 + minute}" for minute in range(60)]


# Each case is the existing lines, the oldest and newest revisions, and the lines kept.
CASES = {
    "the first": ([], 0, 160, []),
    "the next": (HOUR, 100, 160, HOUR),
    "nothing was written": (HOUR, 100, 159, HOUR),
    "compacted": (HOUR, 130, 160, HOUR[30:]),
    "restored": (HOUR, 1795381801482113, 1795381801482113, []),
    "restored, and it began with a lower revision": (HOUR, 1, 7, []),
    "a line was cut off": ([*HOUR, "2026-12-"], 130, 160, HOUR[30:]),
    "more than three days": (HOUR * 80, 100, 160, (HOUR * 80)[-4319:]),
}


def record(
    directory: Path,
    before: list[str],
    oldest: int,
    now: int,
    cluster: int = 1,
    percent: int = 25,
    etcdctl_script: str = ETCDCTL,
) -> list[str]:
    """Run the script and return the lines of the times file."""
    etcdctl = directory / "etcdctl"
    etcdctl.write_text(etcdctl_script)
    etcdctl.chmod(0o755)
    file = directory / "times"
    file.write_text("".join(f"{line}\n" for line in before))
    (directory / "times.cluster").write_text(f"{cluster}\n")
    environment = {"PATH": f"{directory}:/usr/bin:/bin"}
    environment |= {"OLDEST": str(oldest), "NOW": str(now)}
    backup = BackupSection(old_wal_percent=percent)
    configured = config().model_copy(update={"backup": backup})
    program = next(
        resource
        for resource in revision_times.resources(configured)
        if isinstance(resource, File) and resource.path == paths.TIMES
    )
    subprocess.run(
        [
            "sh",
            "-c",
            program.content or b"",
            "times",
            str(file),
            str(directory / "member" / "wal"),
        ],
        env=environment,
        stdin=subprocess.DEVNULL,
        check=True,
        timeout=60,
    )
    return file.read_text().splitlines()


@pytest.mark.parametrize(
    ("before", "oldest", "now", "stays"), CASES.values(), ids=CASES
)
def test_run_appends_a_line_and_keeps_those_within_the_history(
    before: list[str], oldest: int, now: int, stays: list[str], tmp_path: Path
) -> None:
    *kept, new = record(tmp_path, before, oldest, now)
    assert kept == stays
    assert re.fullmatch(rf"\d{{4}}-\d\d-\d\dT\d\d:\d\d:\d\dZ {now}", new)


def test_times_of_compacted_revisions_move_to_a_separate_file(tmp_path: Path) -> None:
    """Backups include only the times of revisions that are still in the history."""
    compacted = tmp_path / "times.compacted"
    left = record(tmp_path, HOUR, 130, 160)
    assert compacted.read_text().splitlines() == HOUR[:30]
    record(tmp_path, left, 140, 161)
    assert compacted.read_text().splitlines() == HOUR[:40]
    record(tmp_path, left, 1, 500, cluster=2)
    assert not compacted.exists()


def test_applied_index_is_recorded_with_its_time(tmp_path: Path) -> None:
    """Lines for later entries are dropped when the data has been rolled back."""
    applied = tmp_path / "times.applied"
    for now in (100, 200, 150):
        record(tmp_path, HOUR, 100, now)
    lines = [line.split() for line in applied.read_text().splitlines()]
    assert [words[1:] for words in lines] == [["100", "200"], ["150", "300"]]
    assert all(datetime.fromisoformat(words[0]).tzinfo for words in lines)
    record(tmp_path, HOUR, 1, 7, cluster=2)
    assert applied.read_text().endswith(" 7 14\n")
    assert len(applied.read_text().splitlines()) == 1


def test_lines_from_a_previous_cluster_are_dropped(tmp_path: Path) -> None:
    (new,) = record(tmp_path, HOUR, 1, 500, cluster=2)
    assert new.endswith(" 500")
    assert (tmp_path / "times.cluster").read_text() == "1\n"


def test_no_line_is_added_if_etcd_does_not_respond(tmp_path: Path) -> None:
    assert record(tmp_path, HOUR, 100, now=0) == HOUR


@pytest.fixture
def log(tmp_path: Path) -> Path:
    directory = tmp_path / "member" / "wal"
    directory.mkdir(parents=True)
    return directory


def kept(log: Path) -> list[str]:
    return sorted(path.name for path in (log.parent / "old-wal").iterdir())


def test_wal_files_are_kept_when_etcd_deletes_them(log: Path, tmp_path: Path) -> None:
    names = [f"{number:016x}-{number * 10:016x}.wal" for number in range(4)]
    for name in names:
        (log / name).write_text("x")
    record(tmp_path, HOUR, 100, 160)
    (log / names[0]).unlink()
    (log / names[1]).unlink()
    with (log / names[3]).open("a") as file:
        file.write("more")
    record(tmp_path, HOUR, 100, 160)
    assert kept(log) == names
    assert (log.parent / "old-wal" / names[3]).read_text() == "xmore"


def test_kept_wal_files_expire_after_three_days(log: Path, tmp_path: Path) -> None:
    for name in ("0-0.wal", "1-a.wal"):
        (log / name).write_text("x")
        old = time.time() - 73 * 3600
        os.utime(log / name, (old, old))
    record(tmp_path, HOUR, 100, 160)
    (log / "0-0.wal").unlink()
    record(tmp_path, HOUR, 100, 160)
    # etcd has not deleted the second file.
    assert kept(log) == ["1-a.wal"]


def test_kept_wal_files_do_not_expire_while_etcd_is_down(
    log: Path, tmp_path: Path
) -> None:
    """They may hold the only copy of writes that a damaged database has lost."""
    names = only_kept(log, free=4000)
    for name in names:
        os.utime(log.parent / "old-wal" / name, (0, 0))
    record(tmp_path, HOUR, 100, now=0)
    assert kept(log) == names
    record(tmp_path, HOUR, 100, now=160)
    assert kept(log) == []


def only_kept(log: Path, free: int) -> list[str]:
    """Create three kept WAL files of 100 MiB on a disk with ``free`` MiB free."""
    stat = log.parents[1] / "stat"
    answer = f'echo "{free} * 1048576"'
    stat.write_text(
        f'#!/bin/sh\n[ "$1" = -f ] && {answer} || exec /usr/bin/stat "$@"\n'
    )
    stat.chmod(0o755)
    names = ["0-0.wal", "1-a.wal", "2-b.wal"]
    (log.parent / "old-wal").mkdir()
    for name in names:
        with (log.parent / "old-wal" / name).open("wb") as file:
            file.truncate(100 << 20)
    return names


@pytest.mark.parametrize("now", [160, 0], ids=["serves", "down"])
@pytest.mark.parametrize(
    ("free", "percent", "staying"),
    [(900, 25, 3), (899, 25, 2), (900, 10, 1), (400, 90, 1), (200, 25, 0), (0, 90, 0)],
)
def test_oldest_wal_files_are_deleted_when_over_their_share(
    log: Path, tmp_path: Path, now: int, free: int, percent: int, staying: int
) -> None:
    """They may use a share of the otherwise free space, and must leave 512 MiB."""
    names = only_kept(log, free)
    record(tmp_path, HOUR, 100, now, percent=percent)
    assert kept(log) == names[len(names) - staying :]


def test_kept_wal_files_must_also_fit_in_etc_with_kubeadm(
    log: Path, tmp_path: Path
) -> None:
    """`kubeadm upgrade` copies them there."""
    names = only_kept(log, free=4000)
    stat = tmp_path / "stat"
    small = '[ "$4" != /etc/kubernetes ] || exec echo "500 * 1048576"'
    stat.write_text(stat.read_text().replace("\n", f"\n{small}\n", 1))
    script = paths.script("old-wal.sh").read_text()
    script += f"member_kind=kubeadm; shrink_old_wal {log} 25"
    path = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    subprocess.run(["sh", "-c", script], env=path, check=True, timeout=60)
    assert kept(log) == names[-1:]


def test_no_wal_file_is_kept_with_a_share_of_0(log: Path, tmp_path: Path) -> None:
    only_kept(log, free=4000)
    (log / "3-c.wal").touch()
    assert len(record(tmp_path, [], 1, 160, percent=0)) == 1
    assert [path.name for path in log.parent.rglob("*")] == ["wal", "3-c.wal"]


def test_highest_revision_is_recorded_and_a_rollback_is_marked(tmp_path: Path) -> None:
    """The data is rolled back after revision 300, and the cluster continues."""
    reached = []
    for now in (200, 300, 250, 400):
        record(tmp_path, [], 1, now)
        reached.append((tmp_path / "times.reached").read_text().split())
    assert reached[:2] == [["1", "200"], ["1", "300"]]
    assert reached[2][:2] == ["1", "300"]
    assert datetime.fromisoformat(reached[2][2]).tzinfo
    assert reached[3] == reached[2]
    record(tmp_path, [], 1, 7, cluster=2)  # a restore creates a new cluster
    assert (tmp_path / "times.reached").read_text() == "1 7\n"


def test_applied_index_is_read_before_the_revision(tmp_path: Path) -> None:
    """The recorded revision must include every write up to the recorded entry."""
    # Before it responds, this cluster commits one more write, at entry 2 * revision.
    writes = f"echo >>{tmp_path}/writes; NOW=$((NOW + $(wc -l <{tmp_path}/writes)))\n"
    busy = ETCDCTL.replace("\n", f"\n{writes}", 1)
    record(tmp_path, HOUR, 100, 160, etcdctl_script=busy)
    _time, revision, entry = (tmp_path / "times.applied").read_text().split()
    assert int(entry) <= 2 * int(revision)
