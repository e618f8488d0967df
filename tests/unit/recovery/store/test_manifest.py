"""Manifests: reading and writing them, and checking a file against one."""

import json
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.recovery.store.manifest import FILE_NAME, MAX_SIZE, Manifest, manifest_path
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import manifest, put

NAME = "prod-20261122T200000Z-r36"


def test_load_reads_what_dump_wrote() -> None:
    written = manifest(
        b"abc", keys=20, hash=4294967295, compact_revision=33, encrypted=True
    )
    assert Manifest.load(written.dump(), "x") == written
    document = json.loads(written.dump())
    assert document["taken"] == "2026-11-22T20:00:00Z"
    assert document["members"] == [
        {
            "id": "5fc40545450d2790",
            "name": "etcd01",
            "peer_urls": ["http://127.0.0.1:23791"],
            "client_urls": [],
            "learner": False,
        }
    ]


def test_file_names_are_derived_from_the_manifest() -> None:
    assert (manifest().name, manifest().file) == (NAME, f"{NAME}.db")
    for rescue in ({}, {"purpose": "rescue"}):
        name = manifest(digits="0042", **rescue).name
        assert name == f"{NAME}-0042{'-rescue' if rescue else ''}"
        assert FILE_NAME.fullmatch(f"{name}.json")["name"] == name
    assert manifest(encrypted=True).file == f"{NAME}.db.age"
    for file in (f"{NAME}.db", f"{NAME}.db.age"):
        assert manifest_path(Path("/a") / file) == Path(f"/a/{NAME}.json")


def test_load_accepts_a_newer_format() -> None:
    document = {**json.loads(manifest().dump()), "format": 2, "colour": "green"}
    document["members"][0]["witness"] = True
    assert Manifest.load(json.dumps(document).encode(), "x").name == NAME


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_load_accepts_files_that_windows_has_saved(encoding: str) -> None:
    assert Manifest.load(manifest().dump().decode().encode(encoding), "x") == manifest()


def test_load_converts_time_zones() -> None:
    document = {**json.loads(manifest().dump()), "taken": "2026-11-23T01:30:00.5+05:30"}
    assert Manifest.load(json.dumps(document).encode(), "x").name == NAME


WRONG: dict[str, tuple[dict[str, Any], str]] = {
    "no time zone": (
        {"taken": "2026-11-22T20:00:00"},
        "taken: Input should have timezone info",
    ),
    "invalid checksum": (
        {"sha256": "ab"},
        "sha256: String should match pattern '^[0-9a-f]{64}$'",
    ),
    "path traversal in the name": (
        {"cluster": "../x"},
        "cluster: Value error, use at most 63 letters",
    ),
    "negative size": (
        {"size": -1},
        "size: Input should be greater than or equal to 0",
    ),
    "a revision that is text": (
        {"revision": "r"},
        "revision: Input should be a valid integer",
    ),
}


@pytest.mark.parametrize(("wrong", "said"), WRONG.values(), ids=WRONG.keys())
def test_load_names_the_invalid_key(wrong: dict[str, Any], said: str) -> None:
    data = json.dumps({**json.loads(manifest().dump()), **wrong}).encode()
    with pytest.raises(OpsError) as caught:
        Manifest.load(data, "a.json")
    assert str(caught.value).startswith(f"a.json: not a valid manifest: {said}")


@pytest.mark.parametrize("data", [b"", b"{", b"[]", b"\xff", b"{}"])
def test_read_refuses_other_files(data: bytes, tmp_path: Path) -> None:
    with pytest.raises(OpsError, match=r"a\.json: not a valid manifest: "):
        Manifest.read(put(tmp_path / "a.json", data))


def test_check_file_accepts_only_the_described_file(tmp_path: Path) -> None:
    whole, other = snapshots.content("3.6.16"), snapshots.content("other")
    path = put(tmp_path / "a.db", whole)
    described = manifest(whole)
    described.check_file(verify_snapshot(path), path)

    def complaint(known: Manifest, data: bytes) -> str:
        with pytest.raises(OpsError) as caught:
            known.check_file(verify_snapshot(put(path, data)), "a.db")
        return caught.value.message

    later = snapshots.signed(whole[:-32].replace(b"compaction", b"compactiOn"))
    sums = [manifest(data).sha256 for data in (later, whole)]
    assert (
        complaint(described, later)
        == f"a.db: does not match its manifest {NAME}.json: SHA-256 is {sums[0]},"
        f" expected {sums[1]}"
    )
    assert "does not match its manifest" in complaint(described, other)


def test_malformed_values_cause_no_traceback() -> None:
    document = json.loads(manifest().dump())
    too_early = document | {"taken": "0001-01-01T00:00:00+10:00"}
    with pytest.raises(OpsError, match="not a valid manifest: taken"):
        Manifest.load(json.dumps(too_early).encode(), "x")
    document["members"][0]["peer_urls"].append("http://[")
    assert Manifest.load(json.dumps(document).encode(), "x").addresses == {"127.0.0.1"}


def test_oversized_manifest_is_called_too_large(tmp_path: Path) -> None:
    path = tmp_path / f"{NAME}.json"
    path.write_bytes(manifest().dump().ljust(MAX_SIZE))
    assert Manifest.read(path).revision == manifest().revision
    path.write_bytes(path.read_bytes() + b" ")
    with pytest.raises(OpsError, match="too large to be a manifest"):
        Manifest.read(path)
