"""Snapshots from other tools: compressed, without a SHA-256, or in a directory."""

import gzip
import io
import random
import shutil
import tarfile
import zipfile
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.errors import OpsError, UsageError
from etcdops.recovery.snapshots.snapshot_ref import Backup
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.sizes import sizes
from etcdops.tasks.backup.verify_backup import verify
from etcdops.tasks.restore.source import parse_source
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import manifest, put

WHOLE = snapshots.content("3.6.16")
RKE = "2026-12-26T04:00:00Z_etcd"
CONFIG = b"""
cluster: {name: prod, version: 3.6.16}
members: [{name: etcd01, address: 192.0.2.1}]
backup: {dir: store}
"""


def zipped(files: dict[str, bytes]) -> bytes:
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return data.getvalue()


def tar_gz(files: dict[str, bytes]) -> bytes:
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w:gz") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return data.getvalue()


PACKED = {
    "on-demand-node1-1798259417.zip": zipped({"on-demand-node1-1798259417": WHOLE}),
    f"{RKE}.zip": zipped(
        {f"/backup/{RKE}": WHOLE, f"/etc/kubernetes/{RKE}.rkestate": b"{}"}
    ),
    "snapshot.db.gz": gzip.compress(WHOLE),
    "without-suffix": gzip.compress(WHOLE),
    "etcd.tar.gz": tar_gz({"ca.pem": b"x", "../../snapshot.db": WHOLE}),
}


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.chdir(tmp_path)
    return Run(put(tmp_path / "config.yaml", CONFIG), _fleet=PresetFleet({}))


def files() -> set[str]:
    return {path.name for path in Path().rglob("[!.]*") if path.is_file()}


@pytest.mark.parametrize("name", PACKED)
def test_compressed_snapshot_is_read_and_leaves_no_copy(
    run: Run, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    put(Path(name), PACKED[name])
    verify(run, name)
    assert f"{name}: verified: revision 36, 20 keys" in capsys.readouterr().out
    assert files() == {name, "config.yaml"}


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (gzip.compress(WHOLE)[:-100], "could not decompress"),
        (zipped({"a": WHOLE})[:-100], "could not decompress"),
        (gzip.compress(WHOLE[:-32]), "has no SHA-256 at its end"),
        (gzip.compress(b""), "contains no etcd database"),
        (zipped({"state.db": b"SQLite format 3\0" * 9}), "contains no etcd database"),
        (zipped({"a": WHOLE, "b": WHOLE}), "contains 2 databases"),
    ],
    ids=range(6),
)
def test_error_names_the_compressed_file(run: Run, data: bytes, said: str) -> None:
    put(Path("packed"), data)
    with pytest.raises(OpsError) as caught:
        verify(run, "packed")
    assert str(caught.value).startswith(f"packed: {said}")


@pytest.mark.parametrize("name", PACKED)
def test_corrupted_byte_causes_no_traceback(run: Run, name: str) -> None:
    chance = random.Random(name)
    for _ in range(30):
        data = bytearray(PACKED[name])
        data[chance.randrange(-120, 120)] = chance.randrange(256)  # in the headers
        put(Path(name), bytes(data))
        with suppress(OpsError):
            verify(run, name)
    assert files() == {name, "config.yaml"}


def test_unpacking_does_not_fill_the_disk(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = SimpleNamespace(free=len(WHOLE))
    monkeypatch.setattr(shutil, "disk_usage", lambda directory: disk)
    put(Path("a.gz"), gzip.compress(WHOLE))
    with pytest.raises(OpsError, match=r"to more than the .* available in"):
        verify(run, "a.gz")
    assert files() == {"a.gz", "config.yaml"}


def test_backup_compressed_later_must_match_its_manifest(run: Run) -> None:
    put(Path("a.db.gz"), gzip.compress(snapshots.content("other")))
    put(Path("a.json"), manifest(WHOLE).dump())
    with pytest.raises(OpsError, match=r"a\.db\.gz: does not match its manifest"):
        verify(run, "a.db.gz")


def test_the_database_of_a_member_is_read_with_raw(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    put(Path("db"), WHOLE[:-32])
    with pytest.raises(OpsError) as caught:
        verify(run, "db")
    assert caught.value.hint.endswith("add --raw")
    verify(run, "db", raw=True)
    assert (
        "without a SHA-256, some damage cannot be detected" in capsys.readouterr().out
    )
    sizes(run, "db", "", raw=True)
    assert "begins with" in capsys.readouterr().out


@pytest.mark.parametrize("word", ["saved", "saved/"])
@pytest.mark.parametrize(
    "content",
    [
        {"snapshot.db": WHOLE, "snapshot.db.sha256": b"0" * 64},
        {"snapshot_1.db": WHOLE, "static_kuberesources_1.tar.gz": tar_gz({})},
        {f"{RKE}.zip": PACKED[f"{RKE}.zip"], "README": b"x"},
    ],
)
def test_directory_is_refused_with_a_hint_to_the_snapshot_in_it(
    run: Run, word: str, content: dict[str, bytes]
) -> None:
    Path("saved").mkdir()
    for name, data in content.items():
        put(Path("saved", name), data)
    with pytest.raises(UsageError, match="is a directory") as caught:
        verify(run, word)
    assert caught.value.hint.endswith(f"such as saved/{next(iter(content))}")


def test_rke_snapshot_name_is_not_parsed_as_a_time(run: Run) -> None:
    assert parse_source(run, RKE, None, None) == Backup(RKE)
