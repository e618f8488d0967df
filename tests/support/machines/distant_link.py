"""Add latency between the control machine and the tests' hosts, and count round trips.

The control machine's address moves from the bridge to a TAP device, and a thread relays
the frames between that and a second TAP device on the bridge. Delaying frames, rather
than relaying streams, makes TCP's handshake, slow start and windows behave as they do
on a real link.
"""

import fcntl
import os
import select
import socket
import struct
import subprocess
import threading
import time
from collections import Counter, deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from etcdops.tasks.lab.network import BRIDGE, IPV4

TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
TAP_WITH_VIRTIO_HEADER = 0x5002
LARGE_FRAMES = 3  # checksum and segmentation offload, which saves CPU time
IP = 10 + 14  # the offset of the IP header, after the virtio and Ethernet headers
ADDRESS = f"{IPV4}.1/24"


@dataclass
class Traffic:
    """What crossed the link.

    Attributes:
        round_trips: The length of the longest chain of requests and responses in which
            each could have been caused by the previous one. Only SYNs and packets with
            data count.
        connections: The number of TCP connections to each address.
    """

    round_trips: int = 0
    size: int = 0
    connections: Counter[str] = field(default_factory=Counter)
    _requests: int = 0  # the longest chain that has reached the hosts

    def send(self, frame: bytes, is_outgoing: bool) -> int:
        """Count a frame, and return the length of the chain that it will establish."""
        if frame[IP - 2 : IP] != b"\x08\x00" or frame[IP + 9] != socket.IPPROTO_TCP:
            return 0
        tcp = IP + (frame[IP] & 15) * 4
        size = len(frame) - tcp - (frame[tcp + 12] >> 4) * 4
        is_syn = frame[tcp + 13] & 2
        self.size += size
        if is_syn and is_outgoing:
            self.connections[socket.inet_ntoa(frame[IP + 16 : IP + 20])] += 1
        if not (size or is_syn):
            return 0
        return self.round_trips + 1 if is_outgoing else self._requests

    def deliver(self, chain: int, is_outgoing: bool) -> None:
        if is_outgoing:
            self._requests = max(self._requests, chain)
        else:
            self.round_trips = max(self.round_trips, chain)


@contextmanager
def delayed(milliseconds: float) -> Iterator[Traffic]:
    """Give the link this round-trip time during the block.

    Use it only in the hosts' network namespace, and do not call ``Lab.up`` meanwhile.
    """
    near, far = _tap("near"), _tap("far")
    traffic = Traffic()
    stop = threading.Event()
    relay = threading.Thread(
        target=_relay, args=(near, far, milliseconds / 2000, traffic, stop)
    )
    relay.start()
    try:
        _ip(
            f"link set far master {BRIDGE} up",
            f"address delete {ADDRESS} dev {BRIDGE}",
            f"link set {BRIDGE} arp off",  # or it would answer for the moved address
            f"address add {ADDRESS} dev near",
            "link set near up",
        )
        yield traffic
    finally:
        stop.set()
        relay.join()
        os.close(near)
        os.close(far)
        _ip(f"link set {BRIDGE} arp on", f"address replace {ADDRESS} dev {BRIDGE}")


def _ip(*commands: str) -> None:
    subprocess.run(
        ["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True
    )


def _tap(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    request = struct.pack("16sH", name.encode(), TAP_WITH_VIRTIO_HEADER)
    fcntl.ioctl(device, TUNSETIFF, request)
    fcntl.ioctl(device, TUNSETOFFLOAD, LARGE_FRAMES)
    return device


def _relay(
    near: int, far: int, delay: float, traffic: Traffic, stop: threading.Event
) -> None:
    in_flight: deque[tuple[float, bytes, bool, int]] = deque()
    while not stop.is_set():
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, frame, is_outgoing, chain = in_flight.popleft()
            traffic.deliver(chain, is_outgoing)
            with suppress(OSError):  # the device is not up yet
                os.write(far if is_outgoing else near, frame)
        timeout = max(in_flight[0][0] - time.monotonic(), 0) if in_flight else 0.1
        readable, _, _ = select.select([near, far], [], [], timeout)
        for device in readable:
            with suppress(BlockingIOError):
                for _ in range(64):
                    frame = os.read(device, 1 << 17)
                    is_outgoing = device == near
                    chain = traffic.send(frame, is_outgoing)
                    due = time.monotonic() + delay
                    in_flight.append((due, frame, is_outgoing, chain))
