"""Tests for reading client addresses from the kernel's connection table."""

import pytest

from etcdops.remote.hosts.connected_clients import parse
from etcdops.remote.hosts.script_report import Report

LOOPBACK, LOOPBACK6 = "0100007F", "00000000000000000000000001000000"


# The local and remote addresses are in the format of /proc/net/tcp and tcp6 on a
# little-endian machine.
@pytest.mark.parametrize(
    ("here", "there", "clients"),
    [
        ("652812C6", "662812C6", {"198.18.40.102"}),
        ("652812C6", "652812C6", set()),  # a local connection
        (LOOPBACK, LOOPBACK, set()),
        (
            "0000000000000000FFFF0000652812C6",
            "0000000000000000FFFF0000662812C6",
            {"198.18.40.102"},
        ),
        ("0000000000000000FFFF0000652812C6", "0000000000000000FFFF0000652812C6", set()),
        (LOOPBACK6, LOOPBACK6, set()),
        (
            "B80D0120000000000000000001000000",
            "B80D012000000000000000006500A8C0",
            {"2001:db8::c0a8:65"},
        ),
    ],
)
def test_only_remote_addresses_count_as_clients(
    here: str, there: str, clients: set[str]
) -> None:
    assert parse(Report(f"connection\t{here}\t{there}\n")) == clients


def test_client_with_several_connections_counts_once() -> None:
    mapped = "0000000000000000FFFF0000"
    text = "connection\t652812C6\t662812C6\n" * 3
    text += f"connection\t{mapped}652812C6\t{mapped}662812C6\n"
    assert parse(Report(text)) == {"198.18.40.102"}
