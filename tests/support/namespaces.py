"""Private network and mount namespaces for this thread and its children."""

import contextlib
import ctypes
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

CLONE_FS, CLONE_NEWNS, CLONE_NEWNET = 0x00000200, 0x00020000, 0x40000000
KINDS = {"net": CLONE_NEWNET, "mnt": CLONE_NEWNS}
_libc = ctypes.CDLL(None, use_errno=True)


class Namespaces:
    """A new network and mount namespace, with handles to the previous ones.

    Only the calling thread switches. Other threads, such as the one in each
    pytest-xdist worker, are unaffected.
    """

    def __init__(self) -> None:
        self._outside = _handles()
        _check(_libc.unshare(CLONE_FS | CLONE_NEWNET | CLONE_NEWNS))
        self._inside = _handles()
        Path("/run/systemd/nspawn").mkdir(parents=True, exist_ok=True)
        for argv in (
            ["mount", "--make-rprivate", "/"],
            # Hosts with the same names may be running outside.
            ["mount", "-t", "tmpfs", "tmpfs", "/run/systemd/nspawn"],
            ["ip", "link", "set", "lo", "up"],
        ):
            subprocess.run(argv, check=True)
        _entered.append(self)

    def go_out(self) -> None:
        """Switch to the previous namespaces."""
        _switch(self._outside)

    def go_in(self) -> None:
        """Switch back to the private namespaces."""
        _switch(self._inside)

    def close(self) -> None:
        """Leave the private namespaces permanently."""
        self.go_out()
        _entered.remove(self)
        for handle in (*self._outside.values(), *self._inside.values()):
            os.close(handle)


_entered: list[Namespaces] = []  # outermost first


@contextlib.contextmanager
def outside() -> Iterator[None]:
    """Use this machine's own namespaces during the block, from any nesting depth."""
    if not _entered:
        yield
        return
    _entered[0].go_out()
    try:
        yield
    finally:
        _entered[-1].go_in()


def join_network(pid: int) -> None:
    """Move this thread into the network namespace of another process."""
    with Path(f"/proc/{pid}/ns/net").open("rb") as network:
        _check(_libc.setns(network.fileno(), CLONE_NEWNET))


def _handles() -> dict[str, int]:
    return {
        kind: os.open(f"/proc/thread-self/ns/{kind}", os.O_RDONLY) for kind in KINDS
    }


def _switch(handles: dict[str, int]) -> None:
    directory = Path.cwd()
    # A thread cannot switch mount namespaces while it shares its working directory with
    # other threads.
    _check(_libc.unshare(CLONE_FS))
    for kind, handle in handles.items():
        _check(_libc.setns(handle, KINDS[kind]))
    os.chdir(directory)


def _check(result: int) -> None:
    assert result == 0, os.strerror(ctypes.get_errno())
