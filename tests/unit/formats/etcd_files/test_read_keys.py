"""Reading the history of key changes from a snapshot."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.errors import DamagedData
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.protobuf import varint
from etcdops.formats.etcd_files.read_keys import parse, read_changes
from etcdops.formats.etcd_files.verify import verify_snapshot
from tests.support.recordings import snapshots

number = st.integers(1, 2**63 - 1)


@pytest.mark.parametrize("name", [name for name in snapshots.NAMES if name[0] == "3"])
def test_snapshot_changes_are_read_in_revision_order(name: str, tmp_path: Path) -> None:
    path = snapshots.put(tmp_path / "a.db", snapshots.content(name))
    changes = list(read_changes(path))
    last = verify_snapshot(path).revision
    assert [change.changed for change in changes] == sorted(
        change.changed for change in changes
    )
    assert changes[-3:] == [
        KeyValue(b"/after", b"compaction", last - 2),
        KeyValue(b"/registry/pods/default/pod-30", b"changed", last - 1, version=2),
        KeyValue(b"/registry/pods/default/pod-29", b"", last, version=0),
    ]


@pytest.mark.parametrize("key", [b"/after", b"/registry/pods/default/pod-29"])
def test_changes_are_filtered_by_key(key, tmp_path):
    path = snapshots.put(tmp_path / "a.db", snapshots.content("3.6.16"))
    expected = [change for change in read_changes(path) if change.key == key]
    assert expected
    assert list(read_changes(path, lambda other: other == key)) == expected


@given(
    st.binary(min_size=1, max_size=300),
    st.binary(max_size=300),
    number,
    number,
    st.integers(0, 2**63 - 1),
)
def test_change_is_parsed_from_etcd_encoding(
    key: bytes, value: bytes, revision: int, version: int, lease: int
) -> None:
    fields = [
        (0x0A, key),
        (0x10, 1),
        (0x18, revision),
        (0x20, version),
        (0x2A, value),
        (0x30, lease),
    ]
    data = b""
    for tag, content in fields:
        if isinstance(content, bytes) and content:
            data += varint(tag) + varint(len(content)) + content
        elif content:
            data += varint(tag) + varint(content)
    assert parse(revision, data) == KeyValue(key, value, revision, lease, version)


def test_deletion_has_only_the_key() -> None:
    assert parse(7, b"\x0a\x02/a") == KeyValue(b"/a", b"", 7, version=0)


@pytest.mark.parametrize(
    ("good", "damaged", "what"),
    [
        (b"\x0a\x06/after", b"\x0a" + b"\xff" * 7, "key"),
        (b"\x2a\x0acompaction", b"\x2a\x7fcompaction", "value"),
    ],
)
@pytest.mark.parametrize("is_wanted", [None, lambda key: key == b"/after"])
def test_a_damaged_length_is_an_error(good, damaged, what, is_wanted, tmp_path):
    content = snapshots.content("3.6.16").replace(good, damaged)
    path = snapshots.put(tmp_path / "a.db", content)
    with pytest.raises(DamagedData, match=f"revision 34, the {what} is longer"):
        list(read_changes(path, is_wanted))
