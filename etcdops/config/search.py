"""Find the settings that a user may have meant, by name and description.

The descriptions come from docs/config.md, which ships with every installation. To make
a setting match another word, use that word in its description there.
"""

from __future__ import annotations

import difflib
import re
from functools import cache
from typing import NamedTuple

from etcdops.config import security
from etcdops.config.keys import ETCD_SETTINGS, all_keys
from etcdops.program_name import MANUAL_DIR

ROW = re.compile(r"^\| `([\w.]+)` \| (.*?) \| .*? \| (.*) \|$", re.MULTILINE)
LINK = re.compile(r"\[([^]]*)\]\([^)]*\)")
MAX_RESULTS = 5
MIN_RELATIVE_SCORE = 0.8  # as a fraction of the best score
# The score of a query word, depending on how it matches.
NAME_SCORE = 1.0
DESCRIPTION_SCORE = 0.85
TYPO_SCORE = 0.6
TYPO_CUTOFF = 0.8  # the minimum similarity for a word to count as a typo


class Setting(NamedTuple):
    key: str
    accepts: str = ""  # such as 'hours or days'
    description: str = "An etcd flag"

    @property
    def is_flag(self) -> bool:
        return self.key.startswith(f"{ETCD_SETTINGS}.")

    @property
    def summary(self) -> str:
        """The first sentence of the description, followed by the accepted values."""
        sentence = self.description.partition(". ")[0]
        return f"{sentence} ({self.accepts})" if self.accepts else sentence


def search(version: str, query: str) -> list[Setting]:
    """Return the best matches for a query such as backup.retention, best first.

    The flags of etcd ``version`` are searched too. They rank below etcdops's own
    settings unless ``query`` spells out a flag's name.
    """
    words = _stems(query)
    # Matching only the section is not enough to suggest a setting.
    leaf_words = _stems(query.rpartition(".")[2])
    scores = {
        setting: sum(_score(word, setting) for word in words)
        for setting in map(describe_setting, all_keys(version))
        if any(_score(word, setting) for word in leaf_words)
    }
    ranked = sorted(scores, key=lambda setting: -scores[setting])
    ours = [setting for setting in ranked if not setting.is_flag]
    ours = [
        setting
        for setting in ours
        if scores[setting] >= MIN_RELATIVE_SCORE * scores[ours[0]]
    ]
    flags = [setting for setting in ranked if setting.is_flag]
    named = [flag for flag in flags if security.is_named(flag.key, query)]
    partly_named = [
        flag
        for flag in flags
        if not security.can_weaken(flag.key)
        and all(_score(word, flag) >= DESCRIPTION_SCORE for word in leaf_words)
    ]
    return [*dict.fromkeys([*named, *ours, *partly_named])][:MAX_RESULTS]


def describe_setting(key: str) -> Setting:
    """Look up ``key`` in the manual; an undocumented key counts as an etcd flag."""
    return _documented_settings().get(key, Setting(key))


@cache
def _documented_settings() -> dict[str, Setting]:
    settings = {}
    page = (MANUAL_DIR / "config.md").read_text(encoding="utf-8")
    for row in ROW.findall(LINK.sub(r"\1", page)):
        key, accepts, description = (re.sub("[`*]", "", cell) for cell in row)
        settings[key] = Setting(key, accepts, description)
    return settings


def _score(word: str, setting: Setting) -> float:
    in_name = _stems(setting.key)
    if word in in_name:
        return NAME_SCORE
    known = in_name
    if setting.accepts:  # etcd flags have only the default description
        known = in_name + _stems(f"{setting.accepts} {setting.description}")
    if any(
        candidate == word or (len(word) > 3 and candidate.startswith(word))
        for candidate in known
    ):
        return DESCRIPTION_SCORE
    is_mistyped = difflib.get_close_matches(word, known, 1, TYPO_CUTOFF)
    return TYPO_SCORE if is_mistyped else 0


def _stems(text: str) -> list[str]:
    """Split ``text`` into word stems, so that 'encryption' matches 'encrypted'."""
    words = re.findall("[a-z0-9]+", text.lower())
    return [re.sub(r"(?<=...)(ion|ing|ed|(?<!s)s)$", "", word) for word in words]
