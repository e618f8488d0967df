"""The settings that can weaken security, which are never suggested on a guess."""

import difflib
import re

from etcdops.config.values import is_within

SETTINGS = (
    "backup.age",
    "cluster.listen",
    "cluster.tls",
    "firewall",
    "release.sha256",
    "ssh.host_keys",
    "ssh.known_hosts",
)
ETCD_FLAGS = re.compile(
    "skip|-allowed-|-crl-|pprof|enable-v2|v2-deprecation|cors|whitelist|bcrypt"
    "|cipher-suites|tls-m..-version|auth-token|^listen-"
)
TYPO_CUTOFF = 0.8  # the minimum similarity for a word to count as a typo


def can_weaken(key: str) -> bool:
    """Return whether some value of ``key``, a setting or a flag, weakens security."""
    is_ours = any(is_within(key, setting) for setting in SETTINGS)
    return is_ours or bool(ETCD_FLAGS.search(key.rpartition(".")[2]))


def is_named(key: str, typed: str) -> bool:
    """Return whether ``typed`` spells out the last part of ``key``, apart from typos.

    Every word must be there: ``client-san-verification`` does not name
    ``skip-client-san-verification``. Neither does ``tls.verify`` name ``cluster.tls``.
    """
    wanted = _words(key.rpartition(".")[2].removeprefix("experimental-"))
    given = _words(typed)[-len(wanted) :]
    return all(
        difflib.get_close_matches(word, given, 1, TYPO_CUTOFF) for word in wanted
    )


def contains(key: str, typed: str) -> bool:
    """Return whether ``key`` has the words of ``typed`` in a row, apart from typos."""
    words = _words(key)
    given = _words(typed)
    return bool(given) and any(
        all(map(_is_similar, given, words[start:], strict=False))
        for start in range(len(words) - len(given) + 1)
    )


def _is_similar(word: str, other: str) -> bool:
    similarity = difflib.SequenceMatcher(None, word, other).ratio()
    return word[0] == other[0] and similarity >= TYPO_CUTOFF  # keep is not upkeep


def _words(text: str) -> list[str]:
    return re.findall("[a-z0-9]+", text.lower())
