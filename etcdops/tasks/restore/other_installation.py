"""Explain what a restore or recovery does to a stopped etcd that another tool set up.

Such an etcd cannot be adopted, so nothing has imported its CA, settings or data. These
are only warnings, because a migration may be meant to leave all of that behind.
"""

import re
from collections.abc import Iterator

from etcdops import paths
from etcdops.config.settings import Member
from etcdops.errors import Reason
from etcdops.formats.etcd.runtime import REPAIR_BEFORE_ADOPTING
from etcdops.pki.keystore import MemberPki
from etcdops.pki.layout import CLIENT_CA
from etcdops.remote.hosts import other_etcd
from etcdops.remote.hosts.facts import Facts, HostFacts, fingerprints
from etcdops.remote.hosts.preflight.trusted_cas import keep_ca_hint

REBUILD_HINT = (
    "if it has writes that your snapshots do not, rebuild one from a copy of it:"
    f" `inv snapshot.rebuild --data=COPY --to=FILE`; see {REPAIR_BEFORE_ADOPTING}"
)


def unread_data(facts: Facts) -> Iterator[Reason]:
    """Yield the etcd data that is outside the data directory of etcdops."""
    for name, fact in facts.items():
        directories = {*fact.other_data, *fact.stray_data} - {paths.DATA_DIR}
        if directories:
            shown = ", ".join(sorted(directories))
            yield Reason(f"the etcd data in {shown} was not read", REBUILD_HINT, name)


def replacement_warnings(
    member: Member, facts: HostFacts, pki: MemberPki | None
) -> Iterator[Reason]:
    """Yield the consequences if ``member`` replaces an installation on its host.

    ``pki`` is None if the new cluster does not use TLS.
    """
    if not _is_replaced(member, facts):
        # Stray data may belong to a container, or to an etcd that was started by hand.
        if facts.stray_data and pki and not pki.client_issuer:
            yield Reason(
                "the CA is new, which locks out any clients of an earlier etcd here",
                keep_ca_hint("its certificate", CLIENT_CA),
                facts.name,
            )
        return
    yield Reason(
        "this replaces another etcd installation, whose settings are not imported",
        "first add those that you need, such as quota-backend-bytes, to"
        " cluster.settings",
        facts.name,
    )
    flags = " ".join(facts.other_urls.values())
    urls = ",".join(re.findall(r"(?i)client.urls\W+(\S+)", flags))
    had_tls = "https:" in urls if "://" in urls else bool(facts.other_cas)
    if had_tls != bool(pki):
        protocol, value = ("TLS", "true") if had_tls else ("plain HTTP", "false")
        yield Reason(
            f"this locks out the old installation's clients, which use {protocol}",
            f"to keep {protocol}, first set cluster.tls to {value}",
            facts.name,
        )
    elif pki:
        yield from _ca_lockout(facts, pki)


def _is_replaced(member: Member, facts: HostFacts) -> bool:
    """Return whether the member takes the unit, data or a port of an etcd in use."""
    # A CA shows that an installation was in use, even if its data is lost.
    if not (facts.other_data or facts.other_cas):
        return False
    ports = {member.client_endpoint.port, member.peer_endpoint.port}
    return any(
        name in (paths.SERVICE, paths.DATA_DIR)
        or ports & other_etcd.ports_in(facts.other_urls.get(name, ""))
        for name in (*facts.other_units, *facts.other_data)
    )


def _ca_lockout(facts: HostFacts, pki: MemberPki) -> Iterator[Reason]:
    old = fingerprints("".join(facts.other_cas.values()))
    new = fingerprints((pki.client_issuer or b"").decode())
    if old & new:
        return
    message = "this locks out all clients of the old installation: the CA changes"
    if new and not old:
        message = "could not check that pki.dir has the CA that the old clients need"
    source = " or ".join(facts.other_cas) or "its certificate"
    yield Reason(message, keep_ca_hint(source, CLIENT_CA), facts.name)
