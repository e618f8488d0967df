"""Tells by its name whether a key may be one of a known application.

Scripts run put and del in loops. For all other keys they neither load the applications
nor ask the cluster for them, which would take longer than the write.
"""

from __future__ import annotations

from etcdops.remote.runs.client_impact import Effect, KeyEdit

KNOWN_PREFIXES = (b"/service/", b"/registry/")
LEADER_KEY_SUFFIX = b"/leader"  # of Patroni, in whatever folder


def may_concern_application(effect: Effect) -> bool:
    if not isinstance(effect, KeyEdit) or effect.is_prefix:
        return True
    return effect.key.startswith(KNOWN_PREFIXES) or effect.key.endswith(
        LEADER_KEY_SUFFIX
    )
