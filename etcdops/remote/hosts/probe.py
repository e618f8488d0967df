"""Probes: extra queries sent in the same round trip as a member's status query."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from etcdops import host_scripts
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_scripts import HostScript
from etcdops.remote.hosts.script_report import Report


@dataclass(frozen=True)
class Probe[T]:
    """An extra query and the function that parses its result from the report.

    The query is either a host script (``program``) or the name of a query that
    etcd-status.sh supports (``query``).
    """

    parse: Callable[[Report], T]
    program: HostScript = host_scripts.COMMON
    query: str = ""

    def of(self, view: View) -> T:
        """Return this probe's result from ``view``.

        Raise ``KeyError`` if the probe was not sent, so that this cannot be mistaken
        for an empty result.
        """
        result: T = view.probed[self]
        return result


Probes = Sequence[Probe[Any]]
