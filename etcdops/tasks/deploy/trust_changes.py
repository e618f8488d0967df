"""Detect and withhold changes to the hosts' CAs and revocation list.

These files determine whom the hosts trust, and deploying them from a stale project
directory could lock out clients or readmit revoked ones. An unattended run therefore
changes them only if it can confirm that the change is intended.
"""

from collections.abc import Collection, Mapping, Sequence

from etcdops import paths
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.resources import Change, File

CA_FILES = {paths.CLIENT_CA, paths.PEER_CA}
TRUST_FILES = {*CA_FILES, paths.TRUST, paths.REVOKED}

ChangesByHost = Mapping[str, Sequence[Change]]


def affected_hosts(changes: ChangesByHost, facts: Mapping[str, HostFacts]) -> list[str]:
    """Return the members whose CAs or revocation list would be replaced."""
    return [
        name for name in changes if _replaced_trust_files(changes[name], facts[name])
    ]


def is_new_trust_decision(
    changes: ChangesByHost, facts: Mapping[str, HostFacts]
) -> bool:
    """Return whether the CAs would change on at least half of the hosts.

    A minority of hosts may simply have missed a deploy. If more hosts differ, their CAs
    may come from a newer project directory that never reached the store.
    """
    changed = [
        name
        for name in changes
        if _replaced_trust_files(changes[name], facts[name]) & CA_FILES
    ]
    return bool(changed) and 2 * len(changed) >= len(facts)


def without_trust_changes(
    changes: ChangesByHost, hosts: Collection[str]
) -> dict[str, list[Change]]:
    """Return the changes, minus those to the trust files on ``hosts``."""
    return {
        name: [
            change
            for change in host_changes
            if name not in hosts or change.resource.path not in TRUST_FILES
        ]
        for name, host_changes in changes.items()
    }


def _replaced_trust_files(changes: Sequence[Change], facts: HostFacts) -> set[str]:
    """Return the CA files and revocation lists whose content changes."""
    return {*CA_FILES, paths.REVOKED} & {
        change.resource.path
        for change in changes
        if isinstance(change.resource, File) and change.resource.replaces_content(facts)
    }
