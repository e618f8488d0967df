"""The certificates on a host that another copy of pki.dir has issued after ours.

They stay: otherwise an old copy would bring back the keys that `inv rotate-certs` has
replaced.
"""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

from etcdops import paths
from etcdops.pki import revocation
from etcdops.pki.extra_cas import certificates_in
from etcdops.pki.keystore import MemberPki
from etcdops.pki.layout import MEMBERS
from etcdops.pki.read_certificate import CertInfo, inspect, signed_by, wrong_dates
from etcdops.pki.serial_numbers import generation_of
from etcdops.remote.hosts.facts import HostFacts


def on_host(
    facts: HostFacts, pki: MemberPki, folder: Path, now: datetime
) -> frozenset[str]:
    """Their paths. Each is as good as the one in pki.dir, which is ``folder``."""
    newer = set()
    for path, own, issuer in (
        (paths.SERVER, pki.server, pki.client_issuer),
        (paths.CLIENT, pki.client, pki.client_issuer),
        (paths.PEER, pki.peer, pki.peer_issuer),
    ):
        pem = facts.certificates.get(path, "").encode()
        chain = certificates_in(pem)
        if not (own and chain and path in facts.paths and facts.paths[path].is_ours):
            continue
        theirs = inspect(pem)
        ours = inspect(own.certificate_pem)
        if (
            facts.has_data
            and _is_newer(theirs, ours)
            and theirs.serial not in revocation.issued_in(folder / MEMBERS / facts.name)
            and theirs.serial not in revocation.read(folder)
            and {*theirs.sans} >= {*ours.sans}
            and any(signed_by(chain[0], ca) for ca in certificates_in(issuer))
            and not wrong_dates(chain[0], now)
        ):
            newer.add(path)
    return frozenset(newer)


def _is_newer(theirs: CertInfo, ours: CertInfo) -> bool:
    """The dates decide only if ``theirs`` is of generation 0."""
    if generation_of(theirs.serial):
        return generation_of(theirs.serial) > generation_of(ours.serial)
    return theirs.not_before > ours.not_before
