"""The connections that a member has rejected, as rejected.sh reports them from its
log."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from etcdops import host_scripts
from etcdops.output import printable
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report


@dataclass(frozen=True)
class Rejection:
    """So many connections from one address, with etcd's words for the reason.

    ``is_at_peer_port``: etcd tells that from 3.6 on.
    """

    address: str
    why: str
    count: int
    last: datetime
    is_at_peer_port: bool = False


def parse(report: Report) -> list[Rejection] | str:
    """The rejections, or why the log does not tell them."""
    rejections = []
    for count, line in report.of_kind("rejected"):
        with suppress(
            ValueError, KeyError, TypeError
        ):  # the journal cuts very long lines
            rejections.append(_rejection(int(count), json.loads(line)))
    return report.get("log_unseen") or rejections


def _rejection(count: int, entry: dict[str, str]) -> Rejection:
    address, _, _ = entry["remote-addr"].rpartition(":")
    why = re.sub(r"^tls: failed to verify [\w ]+: ", "", entry["error"])
    why = re.sub(r"current time \S+", "now", why)
    return Rejection(
        address.strip("[]"),
        printable(why),
        count,
        datetime.fromisoformat(entry["ts"]),
        is_at_peer_port="peer" in entry["msg"],
    )


REJECTIONS = Probe(parse, host_scripts.REJECTIONS)
