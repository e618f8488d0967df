"""Checks of a member's TLS mode, certificate names and revocation list."""

from collections.abc import Collection, Iterator, Mapping

from etcdops import paths
from etcdops.config.settings import Config
from etcdops.errors import Refused
from etcdops.formats.etcd.releases import serves_http_and_https
from etcdops.pki import revocation
from etcdops.remote.hosts import tls_stage
from etcdops.remote.hosts.facts import Facts, HostFacts


def tls_mode_mismatch(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if the member or its peer URL uses the wrong scheme."""
    if reasons := [*scheme_mismatch(config, facts)]:
        yield from reasons
    elif not facts.runs_foreign_etcd:
        yield from peer_scheme_mismatch(facts)


def scheme_mismatch(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if the member uses plain http but config.yaml has TLS, or vice versa."""
    if facts.runs_foreign_etcd or not (facts.is_running or facts.has_data):
        return
    tls = config.cluster.tls
    stage = tls_stage.of_host(facts)
    if stage is not None and not tls_stage.matches_config(stage, tls):
        current, wanted = ("plain http", "TLS") if tls else ("TLS", "plain http")
        yield facts.refused(
            f"runs with {current}, but config.yaml specifies {wanted}",
            "to change that, one member at a time:"
            f" `inv {'enable' if tls else 'disable'}-tls`; or set cluster.tls:"
            f" {str(not tls).lower()}, as it was",
            kind="other-tls-mode",
        )


def restore_changes_scheme(config: Config, facts: Facts) -> Iterator[Refused]:
    """Refuse a restore that would switch the cluster between plain http and TLS.

    config.yaml may predate `inv enable-tls`, which the restore would then undo.
    Two-member clusters and releases that cannot serve both schemes are exempt, because
    a restore is their only way to switch.
    """
    if len(config.members) != 2 and serves_http_and_https(config.cluster.version):
        for fact in facts.values():
            yield from scheme_mismatch(config, fact)


def peer_scheme_mismatch(facts: HostFacts) -> Iterator[Refused]:
    """Refuse if the member's peer URL and its listener use different schemes."""
    if correction := tls_stage.corrected_peer_urls(facts):
        id_, urls = correction
        yield facts.refused(
            "a change between http and TLS was interrupted: the member list has the"
            " wrong scheme in its peer URL",
            "for TLS: `inv enable-tls`; for plain http: `inv disable-tls`; if another"
            f" host is lost, both refuse: `inv etcdctl member update {id_:x}"
            f" --peer-urls={','.join(urls)}`",
            kind="tls-change-cut-short",
        )


def unfinished_tls_change(facts: HostFacts) -> Iterator[Refused]:
    """Refuse to move a member that is partway between plain http and TLS.

    At that stage, neither scheme is right for its new peer URL.
    """
    if tls_stage.of_host(facts) is tls_stage.TlsStage.BOTH:
        yield facts.refused(
            "its change between plain http and TLS is not finished",
            "finish with `inv enable-tls`; or `inv disable-tls --close-https`; if both"
            " refuse because a host already has a new address:"
            " `inv replace-member NAME --address=ADDRESS`",
            kind="tls-change-unfinished",
        )


def source_address_not_in_certificate(
    name: str, sources: Mapping[str, str], names: Collection[str], *, needs_deploy: bool
) -> Iterator[Refused]:
    """Refuse if a member connects from an address that is not in its certificate.

    The other members reject such connections.

    Args:
        name: The connecting member.
        sources: The source address that it uses to reach each other member.
        names: The names and addresses in its certificate.
        needs_deploy: Whether a new address in config.yaml takes effect through
            deploy, rather than by repeating the current command.
    """
    then = "`inv deploy`" if needs_deploy else "run the same command again"
    others: dict[str, list[str]] = {}
    for other, source in sources.items():
        if source not in names:
            others.setdefault(source, []).append(other)
    for source, peers in others.items():
        yield Refused(
            f"connects to {', '.join(peers)} from {source}, which is not in its"
            " certificate, so etcd rejects it",
            host=name,
            hint=f"add {source} to 'names' of {name} in config.yaml, then {then}",
            kind="unnamed-source-address",
        )


def peer_port_without_tls(facts: HostFacts) -> Iterator[Refused]:
    """Refuse to test a certificate on a peer port that still uses plain http."""
    stage = tls_stage.of_host(facts)
    if stage is not None and stage < tls_stage.TlsStage.PEERS:
        yield facts.refused(
            "the other members still reach it over plain http, so its peer port has no"
            " certificate to test",
            "finish the change to TLS first: `inv enable-tls`; or return to plain"
            " http: `inv disable-tls`",
            kind="peer-port-without-tls",
        )


def revocation_list_lost(
    facts: HostFacts, local_list: bytes | None
) -> Iterator[Refused]:
    """Refuse if the revocation list in pki.dir omits entries that the host has.

    Deploying it would give revoked clients access again.
    """
    if not facts.revocation_list or facts.revocation_list == local_list:
        return
    if revocation.revoked_only_on_host(facts.revocation_list, local_list):
        yield facts.refused(
            f"{paths.REVOKED} lists revoked certificates that are missing from"
            " revoked.crl in pki.dir on the control machine, so they would regain"
            " access",
            "use the newest copy of the pki directory; or copy this host's list to"
            " pki.dir",
            kind="revocation-list-lost",
        )
