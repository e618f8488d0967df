"""The stages of a member between plain http and TLS, and the way of a cluster from one
to another.

The client port can serve http and https at the same time, a peer URL has only one
scheme. So the change takes several stages. For each one every member is restarted once,
and clients can change their scheme at any time in between.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from urllib.parse import urlsplit

from etcdops.errors import Reason
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report, parse_conf

HTTP = "http"
HTTPS = "https"
# Older patch releases have a race: after some starts a port that serves http and https
# does not answer gRPC by http.
FIRST_RELIABLE_PATCH = {"3.4": 25, "3.5": 8}


class TlsStage(IntEnum):
    """What a member speaks, in the order in which a cluster changes to TLS.

    A member at BOTH can talk to members at any stage. One at PLAIN cannot talk to PEERS
    or TLS: it has no certificate.
    """

    PLAIN = 0  # http alone
    BOTH = 1  # clients use http or https; peers use http, but certificates are there
    PEERS = 2  # clients use http or https; peers use https
    TLS = 3  # https alone, with client certificates

    @property
    def peers(self) -> str:
        return HTTPS if self >= TlsStage.PEERS else HTTP

    @property
    def clients(self) -> tuple[str, ...]:
        return {0: (HTTP,), 1: (HTTP, HTTPS), 2: (HTTPS, HTTP), 3: (HTTPS,)}[self]

    @property
    def advertised(self) -> tuple[str, ...]:
        """The schemes in its advertised client URLs.

        https comes only when all members serve it.
        """
        return (HTTP,) if self is TlsStage.BOTH else self.clients

    def __str__(self) -> str:
        return {
            0: "plain http",
            1: "http and https for clients",
            2: "http and https for clients, TLS between members",
            3: "TLS only",
        }[self]


def from_settings(settings: Mapping[str, str]) -> TlsStage | None:
    """The stage of an etcd with these variables, None if they have no client URL."""
    for_clients = settings.get("ETCD_LISTEN_CLIENT_URLS", "")
    if "https:" not in for_clients:
        return TlsStage.PLAIN if for_clients else None
    if "http:" not in for_clients:
        return TlsStage.TLS
    for_peers = settings.get("ETCD_LISTEN_PEER_URLS", "")
    return TlsStage.PEERS if "https:" in for_peers else TlsStage.BOTH


def of_host(facts: HostFacts) -> TlsStage | None:
    """The stage of the running member, or of the one that would start; None if there is
    none."""
    if facts.runtime.is_adopted and not facts.is_ours:
        return (
            TlsStage.PLAIN
            if facts.runtime.endpoint.startswith(f"{HTTP}:")
            else TlsStage.TLS
        )
    return from_settings(facts.running or facts.conf)


def _parse_listeners(report: Report) -> TlsStage | None:
    return from_settings(parse_conf(report.texts("answer").get("listens", "")))


STAGE = Probe(_parse_listeners, query="listens")  # of the running member


def serves_both(version: str) -> bool:
    """Whether a release always answers by http and https on one port.

    Older ones do so only after some starts.
    """
    minor_version, _, patch = version.rpartition(".")
    return int(patch) >= FIRST_RELIABLE_PATCH.get(minor_version, 0)


def matches_config(stage: TlsStage, tls: bool) -> bool:
    """Whether a member may be at this stage while cluster.tls has this value.

    The value in config.yaml changes when all members are at BOTH. So clients can always
    use the scheme that it names.
    """
    return stage >= TlsStage.BOTH if tls else stage <= TlsStage.BOTH


def final(tls: bool) -> TlsStage:
    """The last stage of a change, and the first one of a new cluster."""
    return TlsStage.TLS if tls else TlsStage.PLAIN


def stage_to_keep(facts: HostFacts, tls: bool) -> TlsStage:
    """The stage that a member keeps in a run that does not change TLS."""
    stage = of_host(facts)
    return stage if stage is not None and matches_config(stage, tls) else final(tls)


def for_new_member(others: Iterable[HostFacts], tls: bool) -> TlsStage:
    """The first stage of a new member.

    It serves http to clients for as long as another member does.
    """
    return (
        TlsStage.PEERS
        if tls and any(stage_to_keep(other, tls) < TlsStage.TLS for other in others)
        else final(tls)
    )


def after_restore(facts: HostFacts, tls: bool) -> TlsStage:
    """The stage of a member after a restore, which gives all members the peer URLs that
    config.yaml asks for."""
    stage = stage_to_keep(facts, tls)
    return TlsStage.PEERS if tls and stage is TlsStage.BOTH else stage


def corrected_peer_urls(facts: HostFacts) -> tuple[int, tuple[str, ...]] | None:
    """The member's id and right peer URLs if the member list has the wrong scheme, else
    None.

    That is so if a change was interrupted between the update of the member list and the
    restart.
    """
    stage = of_host(facts)
    status = facts.view.status
    if not facts.is_running or stage is None or status is None:
        return None
    for member in facts.view.members or ():
        if member.has_default_peer_url:
            continue
        expected_urls = tuple(
            urlsplit(url)._replace(scheme=stage.peers).geturl()
            for url in member.peer_urls
        )
        if member.id == status.member_id and member.peer_urls != expected_urls:
            return member.id, expected_urls
    return None


def passes(stages: Mapping[str, TlsStage], goal: TlsStage) -> dict[TlsStage, list[str]]:
    """The rolling restarts that lead to ``goal``: the members that are brought to each
    stage.

    All go through BOTH, and members that are further stay there.
    """
    current = dict(stages)
    passes = {}
    for target in dict.fromkeys((TlsStage.BOTH, goal)):
        pending = [
            name
            for name, member_stage in current.items()
            if (
                member_stage < target
                if goal >= TlsStage.PEERS
                else member_stage > target
            )
        ]
        current |= dict.fromkeys(pending, target)
        if pending:
            passes[target] = pending
    return passes


def previous(failed_host: HostFacts, others: Iterable[HostFacts]) -> TlsStage | None:
    """The stage to which a member must return if it fails at the new one; None if it is
    down for another reason."""
    failed_stage = from_settings(failed_host.conf)
    if failed_stage is None:
        return None
    for other in others:
        stage = of_host(other)
        if stage not in {None, failed_stage}:
            return stage
    return None


@dataclass(frozen=True)
class UnfinishedChange(Reason):
    """What is missing from a change of TLS.

    ``waits_for_clients``: nothing but their change, and it hinders no run.
    """

    waits_for_clients: bool = False


def unfinished_change(
    stages: Mapping[str, TlsStage | None], tls: bool
) -> UnfinishedChange | None:
    """What is left of a change of TLS; None if all members are at the last stage."""
    known = {
        name: member_stage
        for name, member_stage in stages.items()
        if member_stage is not None
    }
    wanted = "TLS" if tls else "plain http"
    if all(member_stage is final(tls) for member_stage in known.values()):
        return None
    if mismatched := [
        name
        for name, member_stage in known.items()
        if not matches_config(member_stage, tls)
    ]:
        verb = "uses" if len(mismatched) == 1 else "use"
        return UnfinishedChange(
            f"{', '.join(mismatched)} {verb} {known[mismatched[0]]}, but config.yaml asks for"
            f" {wanted}",
            f"to change that: `inv {'enable' if tls else 'disable'}-tls`",
        )
    if tls and min(known.values()) >= TlsStage.PEERS:
        names = [
            name for name, member_stage in known.items() if HTTP in member_stage.clients
        ]
        return UnfinishedChange(
            f"clients can still use plain http on {', '.join(names)}",
            "when no client needs it: `inv enable-tls --close-http`",
            waits_for_clients=True,
        )
    names = [
        name for name, member_stage in known.items() if member_stage is TlsStage.BOTH
    ]
    if not tls:
        return UnfinishedChange(
            "members use plain http between them, and clients can still use https on"
            f" {', '.join(names)}",
            "when no client needs https: `inv disable-tls --close-https`; to return to"
            " TLS: `inv enable-tls`",
            waits_for_clients=len(names) == len(known),
        )
    return UnfinishedChange(
        "the change to TLS is not finished: the other members still use plain http to"
        f" reach {', '.join(names)}",
        "finish with: `inv enable-tls`; to return to plain http: `inv disable-tls`",
    )
