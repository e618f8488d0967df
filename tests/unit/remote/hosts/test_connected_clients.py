"""Tests for reading client addresses from the kernel's connection table."""

import pytest

from etcdops import host_scripts
from etcdops.remote.hosts.connected_clients import Socket, parse, parse_sockets
from etcdops.remote.hosts.script_report import Report
from tests.support.fakes.hosts import FakeHosts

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


def table(*connections: tuple[str, str, int], state: str = "01") -> str:
    """Return /proc/net/tcp with these local ends, remote ends and inodes."""
    return "  sl  local_address rem_address   st tx_queue rx_queue inode\n" + "".join(
        f"{number:4}: {local} {remote} {state} 00000000:00000000 00:00000000 00000000"
        f"   999        0 {inode} 1 0000000000000000 20 4 30 10 -1\n"
        for number, (local, remote, inode) in enumerate(connections, 9998)
    )


@pytest.mark.parametrize("prefix", ["", "0000000000000000FFFF0000"])
def test_gateway_and_timers_are_not_clients(fake_hosts: FakeHosts, prefix: str) -> None:
    host = fake_hosts["etcd01"]
    etcd = host.process("/usr/local/bin/etcd", ["etcd"])
    timer = host.process("/usr/local/bin/etcdctl", ["etcdctl"])
    host.put(f"/proc/{timer}/cgroup", "0::/system.slice/etcdops-backup.service\n")
    for pid, inode in ((etcd, 11), (timer, 12), (etcd, 21), (etcd, 22), (etcd, 23)):
        host.link(f"/proc/{pid}/fd/{inode}", f"socket:[{inode}]")
    gateway, backup, application = "0100007F:C001", "0200007F:C002", "0300007F:C003"
    listener = f"{LOOPBACK}:094B"
    dialed = (gateway, listener, 11), (backup, listener, 12), (application, listener, 1)
    accepted = [
        (prefix + listener, prefix + remote, inode)
        for inode, remote in enumerate([gateway, backup, application], 21)
    ]
    closed = table((listener, "0400007F:C004", 0), state="06")
    host.put("/proc/net/tcp", table(*dialed) + closed)
    host.put("/proc/net/tcp6", table(*accepted))

    output = fake_hosts.run().fleet["etcd01"].run(host_scripts.ACCESS, "").stdout
    clients = [each for each in parse_sockets(Report(output)) if each.port == 2379]
    assert clients == [Socket("127.0.0.1", 2379, "127.0.0.3")]


def test_connections_from_one_address_are_decoded_once() -> None:
    text = "".join(
        f"socket\t652812C6:094B\t662812C6:{port:04X}\t{port}\nown\t{port}\n"
        for port in range(16_000)
    )
    expected = Socket("198.18.40.101", 2379, "198.18.40.102")
    assert parse_sockets(Report(text)) == [expected]
