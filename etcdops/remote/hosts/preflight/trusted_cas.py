"""What is wrong between pki.dir on the control machine and the CAs that the members
trust."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from etcdops import paths
from etcdops.errors import Refused
from etcdops.pki.ca_rollover import cas_created_after
from etcdops.pki.keystore import MemberPki
from etcdops.remote.hosts.facts import HostFacts, fingerprints
from etcdops.remote.hosts.preflight import tls
from etcdops.remote.hosts.preflight.host import start_over_hint

NEWEST_PKI_HINT = (
    "use the newest copy of this cluster's pki folder; if it is lost:"
    " docs/certificates.md#if-pki-is-lost"
)
SINGLE_CA_HINT = (
    "the members of this cluster trust ca.pem alone: move peer-ca.pem and"
    " peer-ca-key.pem out of the pki folder"
)
ROTATION_UNDONE_HINT = (
    "if the old CAs have expired, replace them, after which every client needs new"
    " files: `inv rotate-ca`; if somebody has used an older copy of the pki folder:"
    " docs/certificates.md#undo"
)


class _Trust(NamedTuple):
    """The CAs for clients, or those for peers, as fingerprints.

    ``path`` is the file on the host.
    """

    path: str
    issuer: frozenset[str]  # the CA in pki.dir that signs
    sent: frozenset[str]  # all in the file in pki.dir
    on_host: frozenset[str]  # all in the file on the host
    loaded: frozenset[str]  # all that the running etcd has read


def _trust(facts: HostFacts, pki: MemberPki) -> Iterator[_Trust]:
    """What a member with data trusts, and what it would trust with the files in
    pki.dir."""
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


def pki_mismatch(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """The folder belongs to another cluster, or is an older copy."""
    yield from (
        [*pki_of_other_cluster(facts, pki)]
        or [*stale_pki(facts, pki)]
        or tls.revocation_list_lost(facts, pki.revoked)
    )


def pki_of_other_cluster(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """The member does not trust the CA in pki.dir, so new certificates would cut it off
    from members and clients.

    `inv rotate-ca` avoids that: every member trusts the old and the new CA before the
    new one issues anything. A member that is ``member_has_stale_cas`` already needs the new
    certificates.
    """
    for trust in _trust(facts, pki):
        if not trust.issuer & (
            trust.on_host | trust.loaded
        ) and not _is_down_with_stale_cas(facts, pki):
            hint = "; ".join(filter(None, [NEWEST_PKI_HINT, start_over_hint(facts)]))
            if _has_only_stale_cas(trust, pki):
                hint = ROTATION_UNDONE_HINT
            elif (
                trust.path == paths.PEER_CA
                and fingerprints((pki.client_issuer or b"").decode()) & trust.on_host
            ):
                # `inv gen-server-cert` has made a CA for members, as for a new cluster
                hint = SINGLE_CA_HINT
            message = (
                f"{trust.path} does not contain the CA in pki.dir"
                " on the control machine"
            )
            yield facts.refused(message, hint, kind="pki-of-other-cluster")


def stale_pki(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """`inv rotate-ca` has come further with another copy of the folder, and this one
    would undo a part of it.

    Either the member trusts a new CA that is nowhere in this folder, or no longer
    trusts one that this folder replaces.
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
    """The CAs that `inv rotate-ca` has made after those that sign in pki.dir."""
    issuers = [pem for pem in (pki.client_issuer, pki.peer_issuer) if pem]
    return (
        fingerprints(cas_created_after(issuers, bundle.encode()).decode())
        if issuers
        else frozenset()
    )


def member_has_stale_cas(facts: HostFacts, pki: MemberPki) -> Iterator[Refused]:
    """Somebody has given the member the files of an older copy during a rotation.

    Only `inv deploy` brings it back.
    """
    if _is_down_with_stale_cas(facts, pki):
        yield facts.refused(
            "is down, and has the CAs of an older copy of the pki folder: the other"
            " members refuse it",
            "to give it the newer ones, and start it: `inv deploy`",
            kind="member-has-older-cas",
        )


def _is_down_with_stale_cas(facts: HostFacts, pki: MemberPki) -> bool:
    """Whether the member is down, and its files have only CAs that this folder
    replaces."""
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
    """The file on the host has the CA in pki.dir, but the member was started before and
    does not trust it yet.

    One that does not serve is restarted anyway.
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
