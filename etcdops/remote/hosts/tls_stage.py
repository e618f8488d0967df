"""The stages that a member goes through between plain http and TLS.

A client port can serve http and https at the same time, but a peer URL has only one
scheme. Switching a running cluster therefore takes several stages, each with one
rolling restart. Clients can switch schemes at any time while both are served.

``cluster.tls`` changes once all members serve both, so that a member that joins during
the switch can reach the others.
"""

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


class TlsStage(IntEnum):
    """The schemes that a member uses, ordered from plain http to TLS.

    A member at BOTH can talk to members at any stage. A member at PLAIN has no
    certificate, so it cannot talk to members at PEERS or TLS.
    """

    PLAIN = 0  # http only
    BOTH = 1  # clients use http or https; peers use http but have certificates
    PEERS = 2  # clients use http or https; peers use https
    TLS = 3  # https only, with client certificates

    @property
    def peers(self) -> str:
        return HTTPS if self >= TlsStage.PEERS else HTTP

    @property
    def clients(self) -> tuple[str, ...]:
        return {0: (HTTP,), 1: (HTTP, HTTPS), 2: (HTTPS, HTTP), 3: (HTTPS,)}[self]

    @property
    def advertised(self) -> tuple[str, ...]:
        """The schemes of the advertised client URLs.

        https is advertised only once all members serve it.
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
    """Return the stage for these etcd variables, or None without a client URL."""
    for_clients = settings.get("ETCD_LISTEN_CLIENT_URLS", "")
    if "https:" not in for_clients:
        return TlsStage.PLAIN if for_clients else None
    if "http:" not in for_clients:
        return TlsStage.TLS
    for_peers = settings.get("ETCD_LISTEN_PEER_URLS", "")
    return TlsStage.PEERS if "https:" in for_peers else TlsStage.BOTH


def of_host(facts: HostFacts) -> TlsStage | None:
    """Return the stage of the running member, or else of its next start.

    Return None if the host has no configured member.
    """
    if facts.runtime.is_adopted and not facts.is_ours:
        return (
            TlsStage.PLAIN
            if facts.runtime.endpoint.startswith(f"{HTTP}:")
            else TlsStage.TLS
        )
    return from_settings(facts.running or facts.conf)


def _parse_listeners(report: Report) -> TlsStage | None:
    return from_settings(parse_conf(report.texts("answer").get("listens", "")))


STAGE = Probe(_parse_listeners, query="listens")  # the running member's stage


def matches_config(stage: TlsStage, tls: bool) -> bool:
    """Return whether ``stage`` is compatible with the cluster.tls value ``tls``.

    cluster.tls is changed while all members are at BOTH, so clients can always use the
    scheme that config.yaml specifies.
    """
    return stage >= TlsStage.BOTH if tls else stage <= TlsStage.BOTH


def final(tls: bool) -> TlsStage:
    """Return the last stage of a switch, which is also the stage of a new cluster."""
    return TlsStage.TLS if tls else TlsStage.PLAIN


def stage_to_keep(facts: HostFacts, tls: bool) -> TlsStage:
    """Return the stage that a member keeps in a run that does not change TLS."""
    stage = of_host(facts)
    return stage if stage is not None and matches_config(stage, tls) else final(tls)


def for_new_member(others: Iterable[HostFacts], tls: bool) -> TlsStage:
    """Return the initial stage of a new member.

    It serves http to clients as long as any other member does.
    """
    return (
        TlsStage.PEERS
        if tls and any(stage_to_keep(other, tls) < TlsStage.TLS for other in others)
        else final(tls)
    )


def after_restore(facts: HostFacts, tls: bool) -> TlsStage:
    """Return a member's stage after a restore.

    A restore gives every member the peer URL scheme that config.yaml specifies.
    """
    stage = stage_to_keep(facts, tls)
    return TlsStage.PEERS if tls and stage is TlsStage.BOTH else stage


def corrected_peer_urls(facts: HostFacts) -> tuple[int, tuple[str, ...]] | None:
    """Return the member's ID and correct peer URLs if their scheme is wrong.

    The scheme in the member list is wrong if a switch was interrupted between updating
    the list and restarting the member. Return None if no correction is needed.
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
    """Plan the rolling restarts to reach ``goal``, as the members to move per stage.

    Every member goes through BOTH, unless it is already past that stage.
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
    """Return the stage to roll back to for a member that failed at a new stage.

    Return None if no other member is at a different stage, in which case the member is
    down for another reason.
    """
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
    """The remaining work in a switch between plain http and TLS.

    ``waits_for_clients`` is true if only the clients have yet to switch, which does not
    block any task.
    """

    waits_for_clients: bool = False


def unfinished_change(
    stages: Mapping[str, TlsStage | None], tls: bool
) -> UnfinishedChange | None:
    """Return what remains of a TLS switch, or None if it is complete."""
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
            f"{', '.join(mismatched)} {verb} {known[mismatched[0]]}, but config.yaml"
            f" specifies {wanted}",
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
            "members use plain http with each other, and clients can still use https"
            f" on {', '.join(names)}",
            "when no client needs https: `inv disable-tls --close-https`; to return to"
            " TLS: `inv enable-tls`",
            waits_for_clients=len(names) == len(known),
        )
    return UnfinishedChange(
        "the change to TLS is not finished: the other members still use plain http to"
        f" reach {', '.join(names)}",
        "finish with: `inv enable-tls`; to return to plain http: `inv disable-tls`",
    )
