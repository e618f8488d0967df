"""Parse the rejected connections that rejected.sh extracts from a member's log."""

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
    """A group of connections from one address that etcd rejected for the same reason.

    Attributes:
        why: etcd's error message, normalized so that repeated errors compare equal.
        last: The time of the most recent rejection.
        is_at_peer_port: Whether they were made to the peer port. Only etcd 3.6 and
            later log this.
    """

    address: str
    why: str
    count: int
    last: datetime
    is_at_peer_port: bool = False


def parse(report: Report) -> list[Rejection] | str:
    """Return the rejections, or the reason why the log could not be read."""
    rejections = []
    for count, line in report.of_kind("rejected"):
        # Skip lines that cannot be parsed: the journal truncates very long ones.
        with suppress(ValueError, KeyError, TypeError):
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
