"""Check whether the hosts of one cluster have split into separate clusters.

This check takes precedence over all others, which would misdiagnose a split brain as
lost writes, moved members or an unfinished switch to TLS.
"""

from collections.abc import Iterator

from etcdops.errors import Refused
from etcdops.formats.etcd.split_brain import SplitBrain, find_split_brain
from etcdops.host_results import HostResults
from etcdops.remote.hosts import runtime_support
from etcdops.remote.hosts.facts import Facts, views_of

DOCS_LINK = "docs/restore.md#resolve-a-split-brain"


def detect_split(facts: Facts) -> SplitBrain | None:
    """Return the split brain, if any, among members that share one cluster token.

    Other checks report hosts that belong to a different cluster or missed a restore.
    """
    tokens = {fact.token for fact in facts.values() if fact.view.status}
    return find_split_brain(views_of(facts)) if len(tokens) == 1 else None


def separate_clusters(facts: Facts) -> Iterator[Refused]:
    if split := detect_split(facts):
        yield Refused(
            f"{split}, probably after a restore by hand",
            hint=_reunify_hint(split, facts),
            kind="separate-clusters",
        )


def _reunify_hint(split: SplitBrain, facts: Facts) -> str:
    name = split.largest.names[0]
    # A restore needs every host, but a recovery does not.
    has_unreachable_hosts = isinstance(facts, HostResults) and bool(facts.errors)
    task = "recover" if has_unreachable_hosts else "restore"
    if not all(
        runtime_support.is_supported(task, fact.runtime) for fact in facts.values()
    ):
        return f"see {DOCS_LINK}"
    effect = (
        f"saves each cluster's data, and creates one cluster from the data of {name}"
    )
    if has_unreachable_hosts:
        return (
            f"bring the other hosts back; if they are lost, a recovery {effect}:"
            " `inv recover`"
        )
    return (
        f"a restore {effect}: `inv restore --from-member={name}`; to keep another"
        f" member's data: {DOCS_LINK}"
    )
