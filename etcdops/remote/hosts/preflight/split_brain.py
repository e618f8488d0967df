"""The hosts of one cluster have become separate clusters.

That is asked before all else: other checks would take it for lost writes, for members
that have moved, or for an unfinished change to TLS.
"""

from __future__ import annotations

from collections.abc import Iterator

from etcdops.errors import Refused
from etcdops.formats.etcd.split_brain import Split, find_split
from etcdops.host_results import Answers
from etcdops.remote.hosts import runtime_support
from etcdops.remote.hosts.facts import Facts, views_of

PAGE = "docs/restore.md#separate-clusters"


def of_hosts(facts: Facts) -> Split | None:
    """The split, if all these members were set up for the same cluster.

    Other reasons cover a host of another cluster, and one that has missed a restore.
    """
    tokens = {fact.token for fact in facts.values() if fact.view.status}
    return find_split(views_of(facts)) if len(tokens) == 1 else None


def separate_clusters(facts: Facts) -> Iterator[Refused]:
    if split := of_hosts(facts):
        yield Refused(
            f"{split}, probably after a restore by hand",
            hint=_way_to_one(split, facts),
            kind="separate-clusters",
        )


def _way_to_one(split: Split, facts: Facts) -> str:
    name = split.largest.names[0]
    # a restore needs every host
    is_any_silent = isinstance(facts, Answers) and bool(facts.errors)
    task = "recover" if is_any_silent else "restore"
    if not all(runtime_support.works(task, fact.runtime) for fact in facts.values()):
        return f"see {PAGE}"
    does = f"saves the data of each, and makes one cluster with that of {name}"
    if is_any_silent:
        return (
            f"bring the other hosts back; if they are lost, a recovery {does}:"
            " `inv recover`"
        )
    return f"a restore {does}: `inv restore {name}`; to keep other data: {PAGE}"
