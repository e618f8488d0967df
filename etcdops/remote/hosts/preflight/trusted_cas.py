"""Checks that compare the CAs in pki.dir with those that the members trust.

Several machines can each have a copy of pki.dir. Deploying from the wrong copy, or from
one that predates a CA rotation, would cut members off from each other and from their
clients.
"""

from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import NamedTuple

from etcdops import paths
from etcdops.errors import Refused
from etcdops.formats.etcd.runtime import REPAIR_BEFORE_ADOPTING
from etcdops.pki.ca_rollover import cas_created_after
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA
from etcdops.pki.keystore import MemberPki
from etcdops.remote.hosts.facts import HostFacts, fingerprints
from etcdops.remote.hosts.preflight import tls
from etcdops.remote.hosts.preflight.host import start_over_hint

NEWEST_PKI_HINT = (
    "use the newest copy of this cluster's pki directory; if it is lost:"
    " docs/certificates.md#recover-a-lost-pki"
)
SINGLE_CA_HINT = (
    "the members of this cluster trust only ca.pem: move peer-ca.pem and"
    " peer-ca-key.pem out of the pki directory"
)
ROTATION_UNDONE_HINT = (
    f"if the old CAs have expired, replace them, after which {CLIENTS_NEED_NEW_CA}:"
    " `inv rotate-ca`; if someone used an older copy of the pki directory:"
    " docs/certificates.md#undo-a-ca-rotation"
)


class _Trust(NamedTuple):
    """The fingerprints of the client CAs or of the peer CAs.

    ``path`` is the CA file on the host.
    """

    path: str
    issuer: frozenset[str]  # the signing CA in pki.dir
    sent: frozenset[str]  # the CAs that a deploy would send
    on_host: frozenset[str]  # the CAs in the file on the host
    loaded: frozenset[str]  # the CAs that the running etcd has loaded


def _trust(facts: HostFacts, pki: MemberPki) -> Iterator[_Trust]:
    """Yield the current and the local CAs for each CA file of a member with data."""
    for path, issuer, sent in (
        (paths.CLIENT_CA, pki.client_issuer, pki.client_ca),
        (paths.PEER_CA, pki.peer_issuer, pki.peer_ca),
    ):
        if facts.has_data and (bundle := facts.ca_files.get(path)):
            yield _Trust(
                path,
                issuer=fingerprints((issuer or b"").decode()),
                sent=fingerprints((sent or b"").decode()),
                on_host=fingerprints(bundle),
                loaded=facts.loaded_cas(path),
            )


def keep_ca_hint(source: str, stem: str) -> str:
    """Return a hint for reusing the CA of an etcd that etcdops did not set up."""
    return (
        f"to keep the old CA, first copy {source} and its key into pki.dir as"
        f" {stem}.pem and {stem}-key.pem; for details, or if the key is lost, see"
        f" {REPAIR_BEFORE_ADOPTING}"
    )


def pki_mismatch(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """Refuse if pki.dir belongs to a different cluster or is a stale copy."""
    yield from (
        [*pki_of_other_cluster(facts, pki)]
        or [*stale_pki(facts, pki)]
        or tls.revocation_list_lost(facts, pki.revoked)
    )


def pki_of_other_cluster(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """Refuse if the member does not trust the signing CA in pki.dir.

    New certificates would cut it off from members and clients. `inv rotate-ca` avoids
    this by making every member trust both the old and the new CA before the new one
    issues anything. A member that is already down with stale CAs is exempt, because it
    needs the new certificates (see ``member_has_stale_cas``).
    """
    for trust in _trust(facts, pki):
        if not trust.issuer & (
            trust.on_host | trust.loaded
        ) and not _is_down_with_stale_cas(facts, pki):
            hint = "; ".join(filter(None, [NEWEST_PKI_HINT, start_over_hint(facts)]))
            if facts.other_data or facts.other_units:
                hint = keep_ca_hint(trust.path, PurePosixPath(trust.path).stem)
            elif _has_only_stale_cas(trust, pki):
                hint = ROTATION_UNDONE_HINT
            elif (
                trust.path == paths.PEER_CA
                and fingerprints((pki.client_issuer or b"").decode()) & trust.on_host
            ):
                # `inv gen-server-cert` created a separate peer CA, as for a new
                # cluster.
                hint = SINGLE_CA_HINT
            message = (
                f"{trust.path} does not contain the CA in pki.dir"
                " on the control machine"
            )
            yield facts.refused(message, hint, kind="pki-of-other-cluster")


def stale_pki(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """Refuse if a CA rotation has progressed further with another copy of pki.dir.

    This copy would undo part of the rotation. Either the member trusts a new CA that
    this copy does not have, or it has already dropped a CA that this copy is still
    replacing.
    """
    known = fingerprints(pki.known_cas.decode())
    replaced = fingerprints(pki.replaced_cas.decode())
    for trust in _trust(facts, pki):
        is_replaced = (
            trust.sent & replaced
            and trust.issuer & trust.on_host
            and not trust.on_host & replaced
        )
        if is_replaced or (
            trust.on_host - known and _new_cas(facts.ca_files[trust.path], pki) - known
        ):
            yield facts.refused(
                f"rotate-ca has changed {trust.path} with a newer copy of pki.dir than"
                " the one on the control machine",
                NEWEST_PKI_HINT,
                kind="older-pki",
            )


def _new_cas(bundle: str, pki: MemberPki) -> frozenset[str]:
    """Return the CAs in ``bundle`` that are newer than the signing CAs in pki.dir.

    Only CAs created by `inv rotate-ca` count.
    """
    issuers = [pem for pem in (pki.client_issuer, pki.peer_issuer) if pem]
    return (
        fingerprints(cas_created_after(issuers, bundle.encode()).decode())
        if issuers
        else frozenset()
    )


def member_has_stale_cas(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """Refuse if a member is down because it was given stale CAs during a rotation.

    Only `inv deploy` can repair it.
    """
    if _is_down_with_stale_cas(facts, pki):
        yield facts.refused(
            "is down and has the CAs from an older copy of the pki directory, so the"
            " other members reject it",
            "to install the newer CAs and start it: `inv deploy`",
            kind="member-has-older-cas",
        )


def _is_down_with_stale_cas(facts: HostFacts, pki: MemberPki) -> bool:
    """Return whether the member is down and one of its CA files is out of date.

    Such a file has only CAs that pki.dir is replacing or that issue nothing here.
    """
    return facts.unit.active != "active" and any(
        _has_only_stale_cas(trust, pki) for trust in _trust(facts, pki)
    )


def _has_only_stale_cas(trust: _Trust, pki: MemberPki) -> bool:
    replaced = fingerprints(pki.replaced_cas.decode())
    return (
        bool(trust.on_host)
        and trust.on_host <= replaced | fingerprints(pki.other_cas.decode())
        and not trust.issuer & trust.on_host
    )


def new_ca_not_loaded(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """Refuse if the host has the signing CA but the running etcd has not loaded it.

    An inactive member is exempt, because it will be restarted anyway.
    """
    for trust in _trust(facts, pki):
        if (
            facts.unit.active == "active"
            and trust.issuer & trust.on_host
            and not trust.issuer & trust.loaded
        ):
            yield facts.refused(
                f"etcd was started with an older {trust.path}, without the CA in"
                " pki.dir on the control machine",
                "to make it read the new file: `inv restart`; then run the same"
                " command again",
                kind="new-ca-not-loaded",
            )
