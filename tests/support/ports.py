"""TCP ports for the servers that tests start on this machine."""

import contextlib
import random
import socket


def free_port() -> int:
    """Return a free port below the ephemeral range.

    An outgoing connection therefore cannot take it before the server binds it.
    """
    for port in random.sample(range(10_000, 32_000), 100):
        with contextlib.suppress(OSError), socket.socket() as sock:
            sock.bind(("127.0.0.1", port))
            return port
    raise AssertionError("no free port")
