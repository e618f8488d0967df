"""The sample stores can be read using only docs/store-format.md and etcd's formats.

The only etcdops code that the reader uses is the bbolt and protobuf parsers.
"""

import gzip
import hashlib
import json
import re
import struct
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pyrage

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.protobuf import read_fields
from tests.compatibility.stored import each_sample, moments_of, put_project

NAME = re.compile(r"\w+-(\d{12,})-(\d{12,})-\w+Z-r\d+-(\w{8})\.(?:gz|gz\.age)")


class Reader:
    def __init__(self, directory: Path) -> None:
        self.store = directory / "backups"
        (key,) = re.findall(r"AGE-SECRET-KEY-\w+", (directory / "age.txt").read_text())
        self.identity = pyrage.x25519.Identity.from_str(key)

    def unpacked(self, name: str, content: bytes) -> bytes:
        if name.endswith(".age"):
            content = pyrage.decrypt(content, [self.identity])
        return gzip.decompress(content) if ".gz" in name else content

    def first_backup(self, id_: str, entries: dict) -> tuple[dict, bytes]:
        """Return the manifest and snapshot from which ``entries`` continue."""
        for path in sorted(self.store.glob("*.json")):
            manifest = json.loads(path.read_text())
            is_base = (manifest["cluster_id"], manifest["purpose"]) == (id_, "backup")
            if is_base and manifest["entry"] + 1 in entries:
                (file,) = self.store.glob(f"{path.stem}.db*")
                snapshot = self.unpacked(file.name, file.read_bytes())
                assert hashlib.sha256(snapshot).hexdigest() == manifest["sha256"]
                assert hashlib.sha256(snapshot[:-32]).digest() == snapshot[-32:]
                return manifest, snapshot
        raise LookupError(id_)

    def segments(self, id_: str) -> Iterator[tuple[str, bytes]]:
        for path in self.store.glob(f"log/{id_}-*"):
            if path.suffix == ".tar":
                with tarfile.open(path) as bundle:
                    for member in bundle:
                        yield member.name, bundle.extractfile(member).read()
            elif NAME.fullmatch(path.name):
                yield path.name, path.read_bytes()

    def wal(self, id_: str) -> tuple[dict[int, bytes], dict[int, int]]:
        """Return the data at each index, and an index for each recorded revision."""
        entries = {}
        index_at = {}
        for name, content in self.segments(id_):
            first, last, mark = NAME.fullmatch(name).groups()
            line, _, rest = self.unpacked(name, content).partition(b"\n")
            head = json.loads(line)
            assert head["format"] == 1
            for _, revision, applied in map(str.split, head["times"]):
                if int(applied):
                    index_at[int(revision)] = int(applied)
            for expected in range(int(first), int(last) + 1):
                index, term, length = struct.unpack_from(">QQI", rest)
                entries[index], rest = rest[20 : 20 + length], rest[20 + length :]
                digest = hashlib.sha256(term.to_bytes(8, "big") + entries[index])
                assert index == expected
                assert rest or digest.hexdigest()[:8] == mark
            assert not rest
        return entries, index_at


def keys_in(snapshot: Path) -> dict[str, str]:
    keys = {}
    with Database(snapshot) as database:
        for revision, pair in database.bucket(b"key"):
            _, fields = read_fields(pair)
            keys[fields[1].decode()] = fields[5].decode()
            if revision[17:] == b"t":  # a tombstone
                del keys[fields[1].decode()]
    keys.pop("", None)  # the record with which a restore bumped the revision
    return keys


def apply(keys: dict[str, str], request: bytes, numbers=(4, 5, 6)) -> None:
    """Apply a request to ``keys``, emulating as much of etcd as the samples need.

    ``numbers`` are the field numbers of a put, a deletion and a transaction.
    """
    _, fields = read_fields(request)
    put, deletion, transaction = (fields[number] for number in numbers)
    _, fields = read_fields(put or deletion)
    key, second = fields[1].decode(), fields[2].decode()
    if put:
        keys[key] = second
    if deletion:
        for one in [one for one in keys if one == key or key <= one < second]:
            del keys[one]
    parts = []
    read_fields(transaction, parts)
    for number, part in parts:
        if number == 2:  # its conditions hold
            apply(keys, part, (2, 3, 4))


@each_sample("store")
def test_documented_format_is_enough_to_read_every_recorded_state(
    sample: Path, tmp_path: Path
):
    put_project(sample, tmp_path)
    reader = Reader(tmp_path)
    for name, moment in moments_of(sample).items():
        entries, index_at = reader.wal(moment["cluster_id"])
        manifest, snapshot = reader.first_backup(moment["cluster_id"], entries)
        (tmp_path / "base.db").write_bytes(snapshot)
        keys = keys_in(tmp_path / "base.db")
        for index in range(manifest["entry"] + 1, index_at[moment["revision"]] + 1):
            apply(keys, entries[index])
        assert keys == moment["keys"], name
