"""The drill: comparing the restored data with file, manifest and cluster; and stopping
it on this machine."""

from __future__ import annotations

import base64
import contextlib
import json
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup import drill
from tests.unit import build, snapshots
from tests.unit.fleet import Answering

pytestmark = pytest.mark.linux

WHOLE = snapshots.content("3.6.16")
ID = f"{build.CLUSTER_ID:x}"


def answer(
    revision: int = 36, keys: int = 20, hash_: int = 7, compacted: int = 33
) -> str:
    hashed = json.dumps([{"HashKV": {"hash": hash_, "compact_revision": compacted}}])
    return f"revision\t{revision}\nkeys\t{keys}\nhash\t{base64.b64encode(hashed.encode()).decode()}\n"


def drilled(
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    said: str,
    manifest: Manifest | None = None,
    views: dict[str, View | OpsError] | None = None,
    live: MemberData | None = None,
) -> dict[str, Any]:
    monkeypatch.setattr(drill, "_local_binaries", lambda run: folder)
    monkeypatch.setattr(drill, "_run_here", lambda *arguments: said)
    monkeypatch.setattr(compare_data, "ask", lambda host, revision: live)
    fleet = Answering(views or {})
    monkeypatch.setattr(fleet, "on", lambda name, work: work(name))
    run = Run(folder / "config.yaml", _fleet=fleet)
    run.config = snapshots.config(folder, dir="store")
    path = snapshots.put(folder / "a.db", WHOLE)
    return drill.drill(run, Snapshot("a", path, verify_snapshot(path), manifest))


def of(**known: Any) -> Manifest:
    return snapshots.manifest(
        WHOLE,
        **{"keys": 20, "hash": 7, "compact_revision": 33, "cluster_id": ID, **known},
    )


def test_drill_without_a_manifest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reasons = drilled(tmp_path, monkeypatch, answer())
    assert reasons == {"on": "this machine", "revision": 36, "keys": 20, "hash": 7}


def test_drill_compares_with_manifest_and_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    views: dict[str, View | OpsError] = {
        "etcd01": OpsError("away"),
        "etcd02": build.view("etcd02"),
    }
    reasons = drilled(
        tmp_path, monkeypatch, answer(), of(), views, MemberData(40, 20, 7, 33)
    )
    assert (reasons["hash_as_in_manifest"], reasons["hash_as_in_cluster"]) == (
        True,
        True,
    )


@pytest.mark.parametrize(
    ("said", "manifest", "words"),
    [
        (
            answer(revision=35),
            None,
            "this machine: is at revision 35, not at 36",
        ),
        ("", None, "this machine: is at revision None, not at 36"),
        (
            answer(keys=19),
            of(),
            "this machine: has 19 keys, but the manifest says 20",
        ),
        (
            answer(hash_=8),
            of(),
            "the restored data differs from the data that the cluster had when prod-",
        ),
    ],
)
def test_drill_fails_if_file_or_manifest_differ(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    said: str,
    manifest: Manifest | None,
    words: str,
) -> None:
    with pytest.raises(OpsError) as caught:
        drilled(tmp_path, monkeypatch, said, manifest)
    assert words in caught.value.message


def test_drill_fails_if_the_cluster_holds_other_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    views: dict[str, View | OpsError] = {"etcd01": build.view("etcd01")}
    with pytest.raises(OpsError) as caught:
        drilled(tmp_path, monkeypatch, answer(), of(), views, MemberData(40, 20, 8, 33))
    assert caught.value.exit_code == 5
    assert (
        "etcd01 holds other data at revision 36 than the snapshot: hash 8, not 7"
        in caught.value.message
    )


@pytest.mark.parametrize(
    ("view", "live"),
    [
        (OpsError("away"), None),
        (View(), None),
        (build.view("etcd01", healthy=False), None),
        # it was restored since
        (build.view("etcd01", status=build.status("etcd01", cluster_id=0xC2)), None),
        (build.view("etcd01"), MemberData(40, 20, None, None)),  # compacted since
        (build.view("etcd01"), MemberData(40, 20, 8, 36)),
    ],
)
def test_drill_without_a_comparable_member(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    view: View | OpsError,
    live: MemberData | None,
) -> None:
    reasons = drilled(tmp_path, monkeypatch, answer(), of(), {"etcd01": view}, live)
    assert (reasons["hash_as_in_manifest"], reasons["hash_as_in_cluster"]) == (
        True,
        False,
    )


# The drill on this machine, with an etcd that never becomes ready

PROGRAMS = {
    "etcdutl": "exit 0",
    "etcd": 'echo $$ >"$FAKE/etcd"; exec sleep 300',
    "etcdctl": 'echo >>"$FAKE/asked"; sleep 0.4; exit 1',
}


@pytest.fixture
def fakes(tmp_path: Path) -> Path:
    """A folder with fake programs, which write files there when they run."""
    for name, body in PROGRAMS.items():
        path = snapshots.put(
            tmp_path / name,
            body.replace("$FAKE", str(tmp_path)).join(("#!/bin/sh\n", "\n")).encode(),
        )
        path.chmod(0o700)
    (tmp_path / "work").mkdir()
    return tmp_path


def here(fakes: Path, seconds: int) -> str:
    return drill._run_here(
        fakes,
        snapshots.put(fakes / "a.db", WHOLE),
        fakes / "work",
        [str(seconds), "36"],
    )


def nothing_left(fakes: Path) -> None:
    """Check that etcd has ended and that its folder is deleted."""
    stat = Path(f"/proc/{(fakes / 'etcd').read_text().strip()}/stat")
    with contextlib.suppress(FileNotFoundError):
        assert stat.read_text().rpartition(") ")[2][0] == "Z"
    assert list((fakes / "work").iterdir()) == []


def test_drill_gives_up_if_etcd_does_not_start(fakes: Path) -> None:
    """The time limit also holds if each request takes long."""
    with pytest.raises(OpsError, match="the temporary etcd is not ready after 1 s"):
        here(fakes, 1)
    assert len((fakes / "asked").read_text()) < 9
    nothing_left(fakes)


@pytest.mark.parametrize(
    ("cause", "seen"),
    [
        (subprocess.TimeoutExpired("sh", 1800), OpsError),
        (KeyboardInterrupt(), KeyboardInterrupt),
    ],
)
def test_a_stopped_drill_leaves_no_process_and_no_file(
    fakes: Path,
    monkeypatch: pytest.MonkeyPatch,
    cause: BaseException,
    seen: type[BaseException],
) -> None:
    def communicate(
        process: subprocess.Popen[str], stdin: str, timeout: int
    ) -> tuple[str, str]:
        assert timeout == drill.TIMEOUT
        assert process.stdin
        process.stdin.write(stdin)
        process.stdin.flush()
        for _ in range(600):
            if (
                (fakes / "asked").exists()
                and (fakes / "etcd").exists()
                and (fakes / "etcd").read_text()
            ):
                raise cause
            time.sleep(0.05)
        raise AssertionError("it never began")

    monkeypatch.setattr(subprocess.Popen, "communicate", communicate)
    with pytest.raises(seen):
        here(fakes, 300)
    nothing_left(fakes)


@pytest.mark.linux
def test_a_full_disk_is_not_blamed_on_the_backup(tmp_path: Path) -> None:
    etcdutl = tmp_path / "etcdutl"
    etcdutl.write_text(
        "#!/bin/sh\necho 'Error: write db: no space left on device'\nexit 1"
    )
    etcdutl.chmod(0o755)
    with pytest.raises(OpsError, match="has too little free space") as caught:
        drill._run_here(tmp_path, tmp_path / "good.db", tmp_path, ["5", "1"])
    assert "another backup" not in caught.value.hint
