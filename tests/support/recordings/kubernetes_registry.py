"""Kubernetes objects, both recorded from a real cluster and synthetic.

The recorded cluster had the namespaces shop and blog from
tests/support/kubernetes/kubernetes_objects.py. The shop namespace was deleted (starting
at revision 523), followed by the Deployment (592) and the Widget (599) in blog, and
each was restored. The StatefulSet in blog (780, a foreground deletion) and the widgets
CRD (829) were then deleted and restored as well.
"""

import gzip
import json
import zlib
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.protobuf import message, varint
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.kubernetes.encodings import PROTOBUF
from etcdops.formats.kubernetes.objects import read_objects
from etcdops.formats.kubernetes.restore_order import ObjectGraph
from etcdops.tasks.keys.history.historical_keys import live_keys
from tests.support.recordings import snapshots

AFTER_THREE_DELETIONS = 609


@cache
def content() -> bytes:
    return gzip.decompress((snapshots.GOLDEN.parent / "kubernetes.db.gz").read_bytes())


@cache
def changes() -> list[KeyValue]:
    with TemporaryDirectory() as directory:
        return list(read_changes(snapshots.put(Path(directory, "a.db"), content())))


def keys_at(revision: int) -> dict[bytes, KeyValue]:
    return live_keys(change for change in changes() if change.changed <= revision)


def relations(entries: Iterable[KeyValue]) -> ObjectGraph:
    return ObjectGraph(read_objects(entries))


def made_up(path: str, *owners: str, uid: str = "", dying: bool = False) -> KeyValue:
    """Return a JSON object stored at /registry/``path``.

    Its UID defaults to its name, and each owner's UID is the owner's name.
    """
    resource, *_, name = path.split("/")
    metadata = {
        "uid": uid or name,
        "ownerReferences": [{"kind": "Any", "name": one, "uid": one} for one in owners],
        "deletionTimestamp": "2026-12-20T14:31:02Z" if dying else None,
    }
    document = {"kind": resource.removesuffix("s").title(), "metadata": metadata}
    return KeyValue(f"/registry/{path}".encode(), json.dumps(document).encode(), 0)


def with_spec(path: str, kind: bytes, *spec: tuple[int, bytes]) -> KeyValue:
    """Return a protobuf object with these spec fields and ``path`` as its UID."""
    body = message((1, message((5, path.encode()))), (2, message(*spec)))
    value = PROTOBUF + message((1, message((2, kind))), (2, body))
    return KeyValue(f"/registry/{path}".encode(), value, 0)


def compressed(value: bytes) -> bytes:
    """Compress ``value`` as Kubernetes 1.38 does, but with a zero checksum."""
    deflated = zlib.compress(value, wbits=-zlib.MAX_WBITS)
    return b"\0k8s\1" + bytes(4) + varint(len(value)) + deflated


def gone(path: str) -> KeyValue:
    return KeyValue(f"/registry/{path}".encode(), b"", 0, version=0)


def one_by_one(*entries: KeyValue) -> list[KeyValue]:
    """Return the entries with consecutive revisions, starting at 1."""
    return [entry._replace(changed=number) for number, entry in enumerate(entries, 1)]
