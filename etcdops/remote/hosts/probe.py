"""Further questions to a host, in the round trip in which its member is asked."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from etcdops import host_scripts
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_scripts import HostScript
from etcdops.remote.hosts.script_report import Report

T = TypeVar("T")


@dataclass(frozen=True)
class Probe(Generic[T]):
    """A ``program``, or a ``query`` of etcd-status.sh, and the function that
    parses its lines in the report."""

    parse: Callable[[Report], T]
    program: HostScript = host_scripts.COMMON
    query: str = ""

    def of(self, view: View) -> T:
        """What the host has answered. ``KeyError`` if it was not asked: that must not
        look like a host that has nothing to report."""
        result: T = view.probed[self]
        return result


Probes = Sequence[Probe[Any]]
