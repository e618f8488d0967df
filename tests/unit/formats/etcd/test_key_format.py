"""Quoting, parsing and display of keys and values, as text and in hexadecimal."""

import pytest

from etcdops.formats.etcd.key_format import (
    parse_key,
    quote,
    request,
    to_single_line,
    unchanged_since,
)


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"", '""'),
        (b"-a b", '"-a b"'),
        (b'"\\$`', r'"\x22\x5c$`"'),
        (b"\x00\n\x7f\xff", r'"\x00\x0a\x7f\xff"'),
        ("ü".encode(), r'"\xc3\xbc"'),
    ],
)
def test_quote_escapes_special_bytes(data: bytes, expected: str) -> None:
    assert quote(data) == expected


def test_request_and_condition_quote_their_keys() -> None:
    assert request("get --limit=5", b"/a", b"/b") == 'get --limit=5 -- "/a" "/b"'
    assert unchanged_since(7, b'/"') == r'mod("/\x22") = "7"'


@pytest.mark.parametrize(
    ("text", "expected"), [("2f61", b"/a"), ("00FF", b"\0\xff"), ("", b"")]
)
def test_parse_key_in_hexadecimal(text: str, expected: bytes) -> None:
    assert parse_key(text, in_hex=True) == expected


def test_control_characters_in_a_key_are_escaped() -> None:
    assert (
        to_single_line("/a\n\x1b[2J\0ü".encode() + b"\xff", in_hex=False)
        == r"/a\n\x1b[2J\x00ü\xff"
    )
