"""The temporary local etcd of a replay: stop points, snapshot edits and cleanup."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_state.snapshots import alarms_in
from etcdops.paths import ROOT
from etcdops.recovery.execution import restored_snapshot
from etcdops.recovery.replay import temporary_etcd
from etcdops.recovery.replay.edit import edit_snapshot
from etcdops.recovery.replay.etcd_locator import EtcdFailed
from etcdops.recovery.replay.etcd_requests import root_request
from etcdops.recovery.replay.rewind import rewind
from tests.support.builders.cluster_state import config
from tests.support.hosts import VERSION, Hosts
from tests.support.local_etcd.random_requests import Etcd
from tests.support.local_etcd.recorded import Recorded, held_in, programs_of, put
from tests.support.phrases import phrase

pytestmark = pytest.mark.slow
WAITS = """
import sys
from pathlib import Path
from etcdops.recovery.replay.etcd_locator import ReplaySite
from etcdops.recovery.replay.temporary_etcd import running
with running(ReplaySite(*sys.argv[1:]), None, Path(sys.argv[-1])):
    print("runs", flush=True)
    input()
"""


def processes_in(directory: Path) -> dict[str, int]:
    """Return the PIDs, by name, of processes that run in or below ``directory``."""
    pids = {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # The process may have exited since the listing.
            if (process / "cwd").readlink().is_relative_to(directory):
                pids[(process / "comm").read_text().strip()] = int(process.name)
    return pids


@pytest.mark.parametrize("version", [VERSION])
def test_replay_stops_right_after_the_target_revision(live: Recorded) -> None:
    live.put("/a")
    live.back_up()
    assert live.send("lease/grant", {"ID": 7, "TTL": 600})
    for _ in range(5):
        assert not live.send("kv/put", put("/refused", lease=8))
    live.put("/b", lease=7)
    then = live.snapshot("then")
    live.add_users()
    live.put("/c")
    live.look()
    assert held_in(live.replayed(then.info.revision)) == held_in(then.path)


@pytest.mark.parametrize(
    ("version", "other"),
    [
        ("3.4.23", "3.5.30"),
        ("3.5.30", VERSION),
        (VERSION, "3.5.30"),
        ("3.7.1", VERSION),
    ],
)
def test_replay_switches_release_where_the_cluster_did(
    live: Recorded, other: str, capsys
) -> None:
    programs = programs_of(live.locator, other)
    live.put("/a")
    live.back_up()
    live.put("/b")
    releases = {live.look().entry + 1: other}
    live.put("/c")
    live.look()
    result = live.replayed(recording=replace(live.recording, releases=releases))
    assert phrase(f"etcd {other} on ") in capsys.readouterr().err
    restored = Etcd(programs, result.with_name("restored"))
    restored.restore(result)
    with restored.running():
        assert restored.all_keys() == live.etcd.all_keys()
        assert len(restored.ask("cluster/member/list", {})["members"]) == 1


@pytest.mark.parametrize("version", [VERSION])
def test_unavailable_release_is_substituted(live: Recorded, capsys) -> None:
    live.put("/a")
    missing = "3.6.999"
    result = live.replayed(recording=replace(live.recording, release=missing))
    assert (
        phrase(f"using etcd {VERSION} instead of {missing}") in capsys.readouterr().err
    )
    assert [change.key for change in read_changes(result)] == [b"/a"]


@pytest.mark.parametrize("version", ["3.4.23", VERSION])
def test_keys_are_changed_despite_users_and_alarms(live: Recorded) -> None:
    live.add_users()
    assert live.send("lease/grant", {"ID": 7, "TTL": 600})
    for key in ("/same", "/changed", "/pg/leader"):
        live.put(key)
    live.put("/leased", lease=7)
    revision = live.look().revision
    assert live.send("lease/revoke", {"ID": 7})
    live.put("/changed", "2")
    live.put("/new")
    with live.full():
        later = live.snapshot("later")
    result = later.path.with_name("result.db")
    saved, short_lived = rewind(live.locator, later, revision)
    assert short_lived == len(held_in(saved.path)["leases"]) == 1
    with edit_snapshot(
        live.locator, restored_snapshot.edited_snapshot(later, saved)
    ) as editor:
        editor.replace(b"/pg/", {b"/pg/config": b"paused"})
        editor.drop_history()
        count = editor.save(result).keys
    assert [(key.key, key.value, key.lease) for key in read_changes(result)] == [
        (b"/same", b"1", 0),
        (b"/changed", b"1", 0),
        (b"/leased", b"1", 7),
        (b"/pg/config", b"paused", 0),
    ]
    assert (count, alarms_in(result)) == (4, {(7, 1)})


@pytest.mark.parametrize("version", ["3.4.23", VERSION])
def test_rewind_restores_key_revisions_and_versions(live: Recorded) -> None:
    """The history spans three levels of pages, and is cut at both ends and between."""
    earlier = []
    for number in range(400):
        if number in (0, 1, 250):
            earlier.append(live.snapshot(f"after-{number}"))
        live.put(f"/{number % 7}", "v" * 1500)
    later = live.snapshot("later")
    for then in (*earlier, later):
        saved, _ = rewind(live.locator, later, then.info.revision)
        assert held_in(saved.path) == held_in(then.path)
        assert saved.keys == min(then.info.revision - 1, 7)

    # Simulate a snapshot taken during a compaction to revision 200.
    assert live.send("kv/compaction", {"revision": 2, "physical": True})
    later = live.snapshot("compacting")
    with Database(later.path) as db, later.path.open("r+b") as file:
        file.seek(db.value_offset(b"meta", b"scheduledCompactRev"))
        file.write((200).to_bytes(8))
    saved, _ = rewind(live.locator, later, 251)
    assert held_in(saved.path)["keys"] == held_in(earlier[-1].path)["keys"]


@pytest.mark.parametrize("version", [VERSION])
def test_leases_do_not_expire_and_a_crash_is_reported(live: Recorded) -> None:
    work = live.locator.work
    with temporary_etcd.running(live.locator.find(VERSION), None, work) as etcd:
        grant = root_request("lease grant", (1, 2), (2, 7))
        etcd.apply([grant, root_request("put", (1, b"/a"), (3, 7))])
        assert live.send("lease/grant", {"ID": 7, "TTL": 6})
        Hosts.eventually(lambda: "leases" not in live.etcd.ask("lease/leases", {}))
        etcd.apply([b""])
        assert etcd.gauges.keys == 1
        os.kill(processes_in(work)["etcd"], signal.SIGKILL)
        with pytest.raises(EtcdFailed, match="it has stopped"):
            etcd.apply([b""])


@pytest.mark.parametrize("version", [VERSION])
def test_temporary_etcd_is_removed_after_any_signal(live: Recorded) -> None:
    work = live.locator.work
    argv = [sys.executable, "-c", WAITS, VERSION, live.etcd.programs, work]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGKILL):
        with subprocess.Popen(argv, cwd=ROOT, **pipes) as process:
            assert process.stdout.readline() == b"runs\n"
            assert "etcd" in processes_in(work)
            process.send_signal(number)
            Hosts.eventually(lambda: not processes_in(work) and not any(work.iterdir()))


@pytest.mark.parametrize("version", [VERSION])
def test_history_that_would_fill_the_quota_is_dropped(live: Recorded) -> None:
    for _ in range(20):
        live.put("/a", "v" * 1_000_000)
    full = live.snapshot("full")
    keys = held_in(full.path)["keys"]
    run = live.locator.run
    run.config = config(VERSION, settings={"quota-backend-bytes": 20 << 20})
    executor = SimpleNamespace(backups=SimpleNamespace(run=run), locator=live.locator)
    with edit_snapshot(live.locator, full) as editor:
        saved = editor.save(full.path.with_name("replayed.db"))
    assert saved.info.size > 20_000_000
    smaller = restored_snapshot._within_quota(executor, saved)
    assert smaller.info.size < 2_000_000
    assert held_in(smaller.path)["keys"] == keys
    # An interrupted restore recognizes its data by this fingerprint.
    first, second = (
        restored_snapshot.edited_snapshot(full, one) for one in (saved, smaller)
    )
    assert first.fingerprint == second.fingerprint
