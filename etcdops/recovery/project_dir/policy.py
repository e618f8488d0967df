"""Sync policies, which tasks declare with ``@task(sync=...)``."""

from enum import Flag, auto


class Sync(Flag):
    """Exceptions to the default policy: merge first, and refuse if still stale.

    Attributes:
        NEVER_BLOCKED: The task restores or repairs, or does not depend on the
            directory. It warns about a stale directory and continues.
        REPORTS_STALE: The task does what is safe in a stale directory, and itself
            reports what it skipped.
        OBSERVES: The task records what the hosts enforce, even if it changes no host.
        LOCAL: The task does not use the hosts, so a machine that only reads the store
            may run it.
        DEPLOYS: On success, the hosts have the settings and CAs of this directory.
        NEW_CAS: The task replaces the CAs, so it may supersede an unrelated copy. It
            deploys no settings.
        NEW_MEMBERS: The task makes the cluster match an edited member list, so the list
            is deliberate even if it matches an outdated commit.
    """

    DEFAULT = 0
    NEVER_BLOCKED = auto()
    REPORTS_STALE = auto()
    OBSERVES = auto()
    LOCAL = auto()
    DEPLOYS = auto()
    NEW_CAS = auto()
    NEW_MEMBERS = auto()
