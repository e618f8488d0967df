"""Preflight checks, which run on all hosts before anything is changed.

A check is a generator named after the problem that it detects. It inspects the host
facts, without contacting a host, and yields a refusal (``Refused``) for each occurrence
of the problem. The ``for_...`` functions here combine the checks for one kind of run,
and ``refuse`` raises all the refusals together.
"""

from collections.abc import Callable, Collection, Iterable, Iterator

from etcdops import paths
from etcdops.config.settings import Config, Member
from etcdops.errors import Refused
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.preflight import (  # noqa: F401
    cross_host,
    data,
    host,
    member_list,
    release,
    restart_safety,
    settings,
    split_brain,
    tls,
    trusted_cas,
)


def refuse(reasons: Iterable[Refused]) -> None:
    """Raise a single ``Refused`` that contains all ``reasons``, if there are any.

    If the hosts form separate clusters, report only that, because the other refusals
    are merely symptoms of it.
    """
    refusals = tuple(reasons)
    split_brain_refusals = [
        reason for reason in refusals if reason.kind == "separate-clusters"
    ]
    if refusals:
        raise Refused(
            "nothing was changed",
            reasons=split_brain_refusals or refusals,
            kind="summary",
        )


def refuse_hosts(
    facts: Facts, reasons: Callable[[HostFacts], Iterable[Refused]]
) -> None:
    """Run the check ``reasons`` on every host, and raise its refusals together."""
    refuse(reason for fact in facts.values() for reason in reasons(fact))


def refuse_other_members(config: Config, facts: Facts) -> None:
    refuse_hosts(facts, lambda fact: host.member_mismatch(config, fact))


def for_deploy(config: Config, facts: Facts) -> Iterator[Refused]:
    """Yield the refusals for a deploy: first per host, then for the whole cluster."""
    for fact in facts.values():
        # The cluster checks refuse such a host, and any other advice would mislead.
        if fact.other_data or host.is_in_other_cluster(config, fact):
            continue
        yield from host.unsuitable_host(config, fact)
        yield from host.differs_from_config(config, fact)
        # Adding a member skips this check, because the others may have yet to move to
        # the new directory. A foreign etcd, refused above, is no member to replace.
        member = config.member(fact.name)
        if not (fact.runs_foreign_etcd or host.foreign_listener(member, fact)):
            yield from host.data_dir_mismatch(config, fact)
        yield from release.changed_since_adopt(fact)
    yield from release.would_never_compact(config, facts)
    yield from cross_host.named_after_other_host(config, facts)
    yield from _cluster_checks(config, facts)


def for_upgrade(config: Config, facts: Facts) -> Iterator[Refused]:
    for fact in facts.values():
        yield from host.unsuitable_host(config, fact, host.REWRITTEN_PATHS)
        yield from host.interrupted_restore(fact)
        yield from tls.tls_mode_mismatch(config, fact)
    yield from settings.invalid_settings(config, facts)
    yield from _cluster_checks(config, facts)
    yield from restart_safety.unsafe_restart(facts, facts)


def for_tls_change(config: Config, facts: Facts) -> Iterator[Refused]:
    """Yield the refusals for starting or resuming a switch between http and TLS."""
    for fact in facts.values():
        yield from host.unsuitable_host(config, fact, host.REWRITTEN_PATHS)
        yield from host.minor_version_mismatch(config, fact)
        yield from host.interrupted_restore(fact)
        if not fact.has_data:
            yield fact.refused(
                "no member has ever run here",
                "to create a cluster, with or without TLS according to cluster.tls:"
                " `inv deploy`",
                kind="no-cluster",
            )
        # Changing the peer URL requires the member ID, which is in identity.json.
        elif not fact.identity:
            yield fact.refused(
                f"{paths.IDENTITY} is missing",
                "to write it: `inv deploy`",
                kind="identity-missing",
            )
    yield from settings.invalid_settings(config, facts)
    yield from _cluster_checks(config, facts)
    yield from restart_safety.unsafe_restart(facts, facts)


def _cluster_checks(config: Config, facts: Facts) -> Iterator[Refused]:
    yield from cross_host.host_conflicts(config, facts)
    yield from release.known_bad_release(config, facts)
    yield from data.data_of_other_cluster(config, facts)
    yield from data.member_lost_its_data(config, facts)
    yield from member_list.members_differ_from_config(config, facts)
    yield from data.most_data_is_damaged(config, facts)


def for_restore(config: Config, facts: Facts) -> Iterator[Refused]:
    """Yield the refusals for a restore.

    A restore replaces the data, membership, etcd version and TLS mode, so these are not
    compared with config.yaml. A member may keep the name of its lost host.
    """
    for fact in facts.values():
        yield from host.unsuitable_host(config, fact, host.REWRITTEN_PATHS)
        yield from host.member_mismatch(config, fact)
        # A restore may replace a stopped installation, but not overwrite its binaries.
        if fact.other_data:
            yield from host.unmanaged_binaries(fact)
        if not fact.runtime.in_container:  # a container keeps its own settings
            yield from settings.cannot_listen(config, fact)
    yield from cross_host.host_conflicts(config, facts)
    yield from release.known_bad_release(config, facts)
    yield from restart_safety.dangerous_settings(facts, deployed=facts)


def for_new_member(
    config: Config, name: str, facts: Facts, ids: Collection[int], token: str
) -> Iterator[Refused]:
    """Yield the refusals for adding the member ``name``.

    Its host must be suitable, and the other members must match config.yaml. As an
    exception, some of them may already run the next minor version: etcd accepts a
    member with the old version until all are upgraded. This allows replacing a host
    that is lost during an upgrade, which could not continue otherwise.

    Args:
        facts: The facts of the reachable hosts.
        ids: The IDs of the cluster's current members.
        token: The cluster's token.
    """
    member_facts = facts[name]
    tokens = {token}
    # Data from before a restore is obsolete and will be set aside, so accept it.
    if name in member_list.hosts_in_old_cluster(facts):
        tokens.add(member_facts.token)
    if cross_host.is_copy(member_facts, facts):  # a clone's data is also set aside
        ids = {*ids} - {int(member_facts.identity["member_id"], 16)}
    yield from host.cannot_join(config, member_facts, ids, tokens)
    yield from data.disk_failure(member_facts)
    yield from restart_safety.dangerous_settings(facts, deployed=[name])
    others = [fact for fact in facts.values() if fact is not member_facts]
    yield from settings.cannot_listen(config, member_facts)
    yield from settings.new_quota_too_small(config, facts)
    upgraded = [fact for fact in others if host.runs_next_minor(config, fact)]
    for fact in others:
        if fact in upgraded and len(upgraded) < len(others):
            yield from host.interrupted_restore(fact)
            yield from tls.tls_mode_mismatch(config, fact)
        else:
            yield from host.differs_from_config(config, fact)
        yield from host.member_mismatch(config, fact)
    yield from cross_host.host_conflicts(config, facts)
    yield from cross_host.named_after_other_host(config, facts)


def for_moved_member(
    config: Config, old: Member, member: Member, facts: Facts
) -> Iterator[Refused]:
    """Yield the refusals for moving ``member``, with its data, to a new address."""
    member_facts = facts[member.name]
    yield from split_brain.separate_clusters(facts)
    yield from host.unsuitable_host(config, member_facts)
    yield from host.incomplete_move(config, old, member, member_facts)
    yield from restart_safety.unsafe_restart(
        facts, [member.name], deployed=[member.name]
    )
    for fact in facts.values():
        yield from host.differs_from_config(config, fact)
        yield from host.member_mismatch(config, fact)
        yield from tls.unfinished_tls_change(fact)
    yield from cross_host.host_conflicts(config, facts)
