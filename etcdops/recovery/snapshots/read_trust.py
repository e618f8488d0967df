"""Read the trusted CAs and the revocation list from the members' hosts."""

import base64
from collections import Counter
from collections.abc import Sequence

from etcdops import host_scripts, paths
from etcdops.pki import revocation
from etcdops.pki.extra_cas import fingerprints_in
from etcdops.recovery.store.host_trust import HostTrust, format_serials
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run

# An adopted etcd keeps its files elsewhere until the first deploy.
READ_FILES = host_scripts.COMMON.then(
    f"[ -e {paths.IDENTITY} ] && [ ! -e {paths.ADOPTED} ] || exit 0\n"
    'for path; do [ ! -s "$path" ] || report "$path" "$(base64 -w0 "$path")"; done'
)
CA_FILES = (paths.CLIENT_CA, paths.PEER_CA)


def read_trust(run: Run, names: Sequence[str]) -> HostTrust | None:
    """Return what these hosts enforce, or None if none of them reports it."""
    if not run.config.cluster.tls:
        return None
    results = run.fleet.try_all(
        lambda host: Report(host.run(READ_FILES, *CA_FILES, paths.REVOKED).stdout),
        names,
    )
    return combine([report for report in results.values() if report])


def combine(reports: Sequence[Report]) -> HostTrust | None:
    """Combine the files of several hosts, some of which may have missed a change.

    A revocation counts if any host has it, and a CA if at least half of the hosts do.
    """
    cas = Counter[str]()
    revoked: set[int] = set()
    for report in reports:
        files = {path: base64.b64decode(content) for path, content in report.items()}
        revoked |= revocation.revoked_only_on_host(files.pop(paths.REVOKED, b""), None)
        cas.update(fingerprints_in(b"\n".join(files.values())))
    trusted = sorted(ca for ca, hosts in cas.items() if 2 * hosts >= len(reports))
    return (
        HostTrust(cas=tuple(trusted), revoked=format_serials(revoked)) if cas else None
    )
