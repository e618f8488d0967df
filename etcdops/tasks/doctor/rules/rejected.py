"""The rule about clients that a healthy cluster does not let in."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import timedelta

from etcdops.formats.etcd.releases import minor
from etcdops.output import count, format_duration
from etcdops.tasks.doctor.inspection import Checkup
from etcdops.tasks.doctor.rejections import REJECTIONS, Rejection
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, NotKnownYet

# etcd's own client tries again after at most two minutes and a half.
STILL_TRYING = timedelta(minutes=3)
REPEATED = 3  # connections; fewer may be somebody's try by hand
SHOWN = 10  # findings
EXPIRED = "x509: certificate has expired"
UNLISTED_ADDRESS = "does not match any of"
COPY = (
    "create files for that client: `inv client.add NAME`; copy them to it, and restart"
    " it"
)
# What helps, by etcd's words. "remote error" means that the other side has refused.
CURES = {
    EXPIRED: (
        "that client has old files, or a clock is wrong: copy the present ones from"
        " clients/ in pki.dir, and restart it; to see when these expire:"
        " `inv client.list`; if that is soon, first `inv client.renew`"
    ),
    "remote error: .*certificate|bad record MAC": (
        "that client does not accept the member's certificate: give it the present"
        " ca.pem, or add the name that it connects to to pki.names, then `inv deploy`"
    ),
    "does not look like a TLS handshake": "write https:// in that client's endpoints",
    "didn't provide a certificate": f"it has none, or one of another CA: {COPY}",
    "unknown authority|incompatible key usage": COPY,
    "revoked": f"it was shut out on purpose: stop that client, or {COPY}",
    UNLISTED_ADDRESS: "add that address to 'names' of its member; `inv deploy`",
}
NOT_A_MEMBER = (
    "only members use the peer port; if that host was replaced or removed, run there:"
    " `systemctl disable --now etcd`"
)
OF_MEMBER = (
    "that is a member; to compare its files with pki.dir: `inv deploy --dry-run`"
)
OWN_FILE = "open "  # etcd cannot read its own key or CA, which `service` reports
OTHERWISE = "check that client's TLS settings: docs/etcd-errors.md#tls-fails"


def rejected(cluster: Checkup) -> FindingsAndSummary:
    """Connections that the members have rejected lately, by address and reason."""
    all_findings = sorted(of_all_members(cluster), key=lambda one: one.level == "note")
    yield from all_findings[:SHOWN]
    if others := all_findings[SHOWN:]:
        more = f"and {len(others)} more such lines"
        yield Finding("note", more, hint="to see all: `inv logs --errors`")
    for name, host in cluster.running.items():
        if isinstance(why := REJECTIONS.of(host.view), str):
            yield NotKnownYet(f"not known of {name}: {why}")
        # This release logs JSON only if it is told to.
        is_old = minor(cluster.versions.get(name, "0.0.0")) == "3.4"
        if is_old and host.running.get("ETCD_LOGGER") != "zap":
            yield NotKnownYet(f"not known of {name}: etcd 3.4 needs logger: zap")
    if cluster.running:
        yield "no connection lately"


def of_all_members(cluster: Checkup) -> Iterator[Finding]:
    """One for each address and reason."""
    same: dict[tuple[str, str], list[Rejection]] = defaultdict(list)
    serious = set()
    for name, host in cluster.running.items():
        rejections = REJECTIONS.of(host.view)
        for one in () if isinstance(rejections, str) else rejections:
            if one.why.startswith(OWN_FILE):
                continue
            is_local = one.address in host.addresses
            kind = (f"{one.address} ({name})" if is_local else one.address, one.why)
            same[kind].append(one)
            # Other rules are about the members. And some tasks make sure, from the
            # member's own host, that it rejects what it should.
            if not one.is_at_peer_port and (not is_local or EXPIRED in one.why):
                serious.add(kind)
    for kind, of_kind in same.items():
        finding = _finding(cluster, *kind, of_kind)
        yield finding if kind in serious else replace(finding, level="note")


def _finding(
    cluster: Checkup, source: str, why: str, rejections: Sequence[Rejection]
) -> Finding:
    total = sum(one.count for one in rejections)
    age = max(timedelta(), cluster.now - max(one.last for one in rejections))
    is_shut_out = age < STILL_TRYING and (total >= REPEATED or EXPIRED in why)
    return Finding(
        "warning" if is_shut_out else "note",
        f"rejected {count(total, 'connection')} from {source}, the last"
        f" {format_duration(age)} ago: {why}",
        hint=_hint(cluster, rejections[0]),
    )


def _hint(cluster: Checkup, rejection: Rejection) -> str:
    if rejection.is_at_peer_port and UNLISTED_ADDRESS not in rejection.why:
        hosts = cluster.hosts.values()
        is_member = any(rejection.address in host.addresses for host in hosts)
        return OF_MEMBER if is_member else NOT_A_MEMBER
    cures = (cure for words, cure in CURES.items() if re.search(words, rejection.why))
    return next(cures, OTHERWISE)
