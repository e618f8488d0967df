"""Resolve the member IDs on a command line to the names in config.yaml.

Only the cluster knows the IDs, and they change when a member is replaced or the cluster
is restored. The hosts are queried only for a word that looks like one.
"""

import re
from collections.abc import Mapping

from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.remote.hosts.facts import HostFacts, read_facts
from etcdops.remote.runs.run import Run

# etcdctl omits leading zeros. A shorter word, such as db1, is a name.
MEMBER_ID = re.compile("[0-9a-f]{12,16}")


def resolve(run: Run, members: str) -> str:
    """Replace each member ID in a comma-separated list with the member's name.

    All other words are left for the task to validate.
    """
    words = members.split(",")
    ids = {
        word: int(word, 16)
        for word in words
        if MEMBER_ID.fullmatch(word.strip())
        and run.config.name_of(word.strip()) not in run.config.names
    }
    if not ids:
        return members
    with run.looking_up() as lookup:
        facts = lookup.fleet.try_all(read_facts)
    names = names_by_id(run.config, facts)
    for word, id_ in ids.items():
        if id_ not in names and not any(map(_has_current_list, facts.values())):
            problems = "".join(f"; {error}" for error in facts.errors.values())
            raise OpsError(
                f"could not find the member with the ID {word}, because no member has"
                f" a quorum{problems}",
                hint=f"pass its name instead: {', '.join(run.config.names)}",
            )
    return ",".join(names.get(ids.get(word, -1), word) for word in words)


def names_by_id(config: Config, facts: Mapping[str, HostFacts]) -> dict[int, str]:
    """Return the name in config.yaml for each member ID that the hosts know.

    Without a quorum, a member list may still have the ID of a replaced member, so each
    host is believed only about itself.
    """
    views = [fact.view for fact in facts.values() if _has_current_list(fact)]
    if not views:
        return {id_: name for name, fact in facts.items() if (id_ := _own_id(fact))}
    by_url = {
        member.peer_endpoint.url(scheme): member.name
        for member in config.members
        for scheme in ("http", "https")
    }
    newest = max(views, key=lambda view: view.status.applied if view.status else 0)
    names = {}
    for member in newest.members or ():
        # A member has no name until it first starts.
        at_urls = (by_url[url] for url in member.peer_urls if url in by_url)
        if (name := member.name or next(at_urls, "")) in config.names:
            names[member.id] = name
    return names


def _has_current_list(facts: HostFacts) -> bool:
    return bool(facts.view.has_quorum and facts.view.members)


def _own_id(facts: HostFacts) -> int:
    if facts.view.status:
        return facts.view.status.member_id
    return int(str(facts.identity.get("member_id") or "0"), 16)
