"""Simulate Python on macOS by removing Linux-only functions and constants."""

import os
import socket
import time

import pytest

MISSING = {
    os: (
        "fdatasync",
        "posix_fadvise",
        "posix_fallocate",
        "POSIX_FADV_DONTNEED",
        "pipe2",
        "sched_getaffinity",
    ),
    socket: ("TCP_QUICKACK", "TCP_USER_TIMEOUT", "SOCK_CLOEXEC"),
    time: ("CLOCK_BOOTTIME",),
}


def remove_what_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    for module, names in MISSING.items():
        for name in names:
            monkeypatch.delattr(module, name)
