"""The rule that reports clients whose connections the members reject."""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import timedelta

from etcdops.formats.etcd.releases import logs_json_by_default
from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from etcdops.output import count, format_duration
from etcdops.pki.client_advice import RESTART_APPLICATION
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rejections import REJECTIONS, Rejection
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, NotKnownYet

# etcd's own client retries at least every two and a half minutes.
RETRY_WINDOW = timedelta(minutes=3)
MIN_REPEATS = 3  # fewer rejected connections may just be a manual test
MAX_FINDINGS = 10
EXPIRED = "x509: certificate has expired"
UNLISTED_ADDRESS = "does not match any of"
NEW_FILES_HINT = (
    "create files for that client: `inv client.add NAME`; copy them to it, and restart"
    " it"
)
# Hints, keyed by a pattern for etcd's error message. The first match wins. "remote
# error" means that the client aborted the handshake.
HINTS_BY_ERROR = {
    EXPIRED: (
        "that client has old files, or a clock is wrong: copy the current ones from"
        " clients/ in pki.dir, and restart it; to see when these expire:"
        " `inv client.list`; if that is soon, first `inv client.renew`"
    ),
    "remote error: .*certificate|bad record MAC": (
        "that client does not accept the member's certificate: give it the current"
        f" ca.pem, and {RESTART_APPLICATION}; or extend pki.names with the name that it"
        " connects to, then `inv deploy`"
    ),
    "does not look like a TLS handshake": (
        "that client needs https:// in its endpoints, and a certificate:"
        " `inv client.add NAME`"
    ),
    "didn't provide a certificate": (
        f"it has no certificate, or one from a different CA: {NEW_FILES_HINT}"
    ),
    "unknown authority|incompatible key usage": NEW_FILES_HINT,
    "revoked": f"its certificate was revoked: stop that client, or {NEW_FILES_HINT}",
    UNLISTED_ADDRESS: (
        "add that address to the 'names' of the member that uses it; `inv deploy`"
    ),
}
NOT_A_MEMBER_HINT = (
    "only members use the peer port; if that host was replaced or removed, see"
    f" {RETIRE_MEMBER}"
)
MEMBER_HINT = (
    "that is a member; to compare its files with pki.dir: `inv deploy --dry-run`"
)
# These errors mean that etcd cannot read its own key or CA. The "service" rule reports
# that.
FILE_ERROR_PREFIX = "open "
DEFAULT_HINT = "check that client's TLS settings: docs/etcd-errors.md#tls-fails"


def rejected(cluster: Inspection) -> FindingsAndSummary:
    """Report recently rejected connections, grouped by address and reason."""
    all_findings = sorted(
        rejection_findings(cluster), key=lambda finding: finding.level == "note"
    )
    yield from all_findings[:MAX_FINDINGS]
    if others := all_findings[MAX_FINDINGS:]:
        more = f"and {len(others)} more findings like these"
        yield Finding("note", more, hint="to see all: `inv logs --errors`")
    for name, host in cluster.running.items():
        if isinstance(why := REJECTIONS.of(host.view), str):
            yield NotKnownYet(f"unknown for {name}: {why}")
        version = cluster.versions.get(name)
        is_old = version and not logs_json_by_default(version)
        if is_old and host.running.get("ETCD_LOGGER") != "zap":
            yield NotKnownYet(f"unknown for {name}: etcd 3.4 needs logger: zap")
    if cluster.running:
        yield "no connections rejected recently"


def rejection_findings(cluster: Inspection, error: str = "") -> Iterator[Finding]:
    """Yield one finding for each combination of address and reason.

    With ``error``, consider only the rejections that etcd logged with that text.
    """
    groups: dict[tuple[str, str], list[Rejection]] = defaultdict(list)
    serious = set()
    for name, host in cluster.running.items():
        rejections = REJECTIONS.of(host.view)
        for rejection in () if isinstance(rejections, str) else rejections:
            if (
                rejection.why.startswith(FILE_ERROR_PREFIX)
                or error not in rejection.why
            ):
                continue
            is_local = rejection.address in host.addresses
            group_key = (
                f"{rejection.address} ({name})" if is_local else rejection.address,
                rejection.why,
            )
            groups[group_key].append(rejection)
            # Peer connections only get a note, because other rules cover the members.
            # So do local connections, unless a certificate has expired, because some
            # tasks connect from the member's host to verify that it rejects them.
            if not rejection.is_at_peer_port and (
                not is_local or EXPIRED in rejection.why
            ):
                serious.add(group_key)
    for group_key, group in groups.items():
        finding = _finding(cluster, *group_key, group)
        yield finding if group_key in serious else replace(finding, level="note")


def _finding(
    cluster: Inspection, source: str, why: str, rejections: Sequence[Rejection]
) -> Finding:
    total = sum(rejection.count for rejection in rejections)
    age = max(
        timedelta(), cluster.now - max(rejection.last for rejection in rejections)
    )
    is_locked_out = age < RETRY_WINDOW and (total >= MIN_REPEATS or EXPIRED in why)
    return Finding(
        "warning" if is_locked_out else "note",
        f"rejected {count(total, 'connection')} from {source}, the last"
        f" {format_duration(age)} ago: {why}",
        hint=_hint(cluster, rejections[0]),
    )


def _hint(cluster: Inspection, rejection: Rejection) -> str:
    if rejection.is_at_peer_port and UNLISTED_ADDRESS not in rejection.why:
        hosts = cluster.hosts.values()
        is_member = any(rejection.address in host.addresses for host in hosts)
        return MEMBER_HINT if is_member else NOT_A_MEMBER_HINT
    hints = (
        hint
        for pattern, hint in HINTS_BY_ERROR.items()
        if re.search(pattern, rejection.why)
    )
    return next(hints, DEFAULT_HINT)
