"""Detect certificates on a host that are newer than those in the local pki.dir.

They were issued from another copy of pki.dir and must be kept. Otherwise a deploy from
a stale copy would reinstate keys that `inv rotate-certs` has replaced.
"""

from datetime import datetime
from pathlib import Path

from etcdops import paths
from etcdops.pki import revocation
from etcdops.pki.extra_cas import certificates_in
from etcdops.pki.keystore import MemberPki
from etcdops.pki.layout import MEMBERS
from etcdops.pki.read_certificate import CertInfo, inspect, signed_by, validity_error
from etcdops.pki.serial_numbers import generation_of
from etcdops.remote.hosts.facts import HostFacts


def on_host(
    facts: HostFacts, pki: MemberPki, directory: Path, now: datetime
) -> frozenset[str]:
    """Return the paths of the host's certificates that should be kept.

    A certificate qualifies if etcdops installed it, it is newer than the local one and
    was not issued from ``directory`` (pki.dir), and it is a valid substitute: signed by
    the same CA, currently valid, not revoked, and covering at least the same names.
    None is kept on a host without member data.
    """
    newer = set()
    for path, local_pair, issuer in (
        (paths.SERVER, pki.server, pki.client_issuer),
        (paths.CLIENT, pki.client, pki.client_issuer),
        (paths.PEER, pki.peer, pki.peer_issuer),
    ):
        pem = facts.certificates.get(path, "").encode()
        chain = certificates_in(pem)
        if not (
            local_pair and chain and path in facts.paths and facts.paths[path].is_ours
        ):
            continue
        on_host_info = inspect(pem)
        local_info = inspect(local_pair.certificate_pem)
        if (
            facts.has_data
            and _is_newer(on_host_info, local_info)
            and on_host_info.serial
            not in revocation.issued_in(directory / MEMBERS / facts.name)
            and on_host_info.serial not in revocation.read(directory)
            and {*on_host_info.sans} >= {*local_info.sans}
            and any(signed_by(chain[0], ca) for ca in certificates_in(issuer))
            and not validity_error(chain[0], now)
        ):
            newer.add(path)
    return frozenset(newer)


def _is_newer(on_host_info: CertInfo, local_info: CertInfo) -> bool:
    """Return whether the host's certificate is newer than the local one.

    Compare the generation numbers in their serials, or the issue dates if the host's
    certificate is generation 0.
    """
    if generation_of(on_host_info.serial):
        return generation_of(on_host_info.serial) > generation_of(local_info.serial)
    return on_host_info.not_before > local_info.not_before
