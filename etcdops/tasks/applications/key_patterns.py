"""Guess from a key's name whether it belongs to a known application.

Scripts call ``put`` and ``del`` in loops. Loading and detecting the applications would
take longer than the write itself, so it is skipped for unrelated keys.
"""

from etcdops.remote.runs.client_impact import Effect, KeyEdit

KNOWN_PREFIXES = (b"/service/", b"/registry/")
LEADER_KEY_SUFFIX = b"/leader"  # Patroni's lock, in any namespace


def may_concern_application(effect: Effect) -> bool:
    if not isinstance(effect, KeyEdit) or effect.is_prefix:
        return True
    return effect.key.startswith(KNOWN_PREFIXES) or effect.key.endswith(
        LEADER_KEY_SUFFIX
    )
