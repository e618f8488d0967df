"""Finds the settings that somebody means, by their names and their descriptions.

The descriptions are those in docs/config.md, which every installation has. To make a
setting known under a further word, use that word there.
"""

from __future__ import annotations

import difflib
import re
from functools import cache
from typing import NamedTuple

from etcdops.config import security
from etcdops.config.keys import ETCD_SETTINGS, all_keys
from etcdops.program_name import MANUAL

ROW = re.compile(r"^\| `([\w.]+)` \| (.*?) \| .*? \| (.*) \|$", re.MULTILINE)
LINK = re.compile(r"\[([^]]*)\]\([^)]*\)")
MOST = 5  # settings in an answer
NEAR_THE_BEST = 0.8  # of its score
# What a typed word scores
IN_NAME = 1.0
IN_DESCRIPTION = 0.85
MISTYPED = 0.6
SIMILAR = 0.8  # from here on, a word counts as mistyped


class Setting(NamedTuple):
    key: str
    takes: str = ""  # such as 'hours or days'
    description: str = "A flag of etcd"

    @property
    def is_flag(self) -> bool:
        return self.key.startswith(f"{ETCD_SETTINGS}.")

    @property
    def summary(self) -> str:
        """The first sentence of the description, and what the setting takes."""
        sentence = self.description.partition(". ")[0]
        return f"{sentence} ({self.takes})" if self.takes else sentence


def search(version: str, typed: str) -> list[Setting]:
    """The few settings that fit ``typed``, such as backup.retention; the best first.

    The flags of etcd ``version`` are settings too. They come after our own, unless
    ``typed`` is the name of one.
    """
    words = _words(typed)
    # The section alone is no reason to name a setting.
    own_words = _words(typed.rpartition(".")[2])
    scores = {
        setting: sum(_score(word, setting) for word in words)
        for setting in map(described, all_keys(version))
        if any(_score(word, setting) for word in own_words)
    }
    ranked = sorted(scores, key=lambda setting: -scores[setting])
    ours = [setting for setting in ranked if not setting.is_flag]
    ours = [one for one in ours if scores[one] >= NEAR_THE_BEST * scores[ours[0]]]
    flags = [setting for setting in ranked if setting.is_flag]
    named = [flag for flag in flags if security.is_named(flag.key, typed)]
    partly_named = [
        flag
        for flag in flags
        if not security.can_weaken(flag.key)
        and all(_score(word, flag) >= IN_DESCRIPTION for word in own_words)
    ]
    return [*dict.fromkeys([*named, *ours, *partly_named])][:MOST]


def described(key: str) -> Setting:
    """``key`` with what the manual says of it."""
    return _manual().get(key, Setting(key))


@cache
def _manual() -> dict[str, Setting]:
    settings = {}
    page = (MANUAL / "config.md").read_text(encoding="utf-8")
    for row in ROW.findall(LINK.sub(r"\1", page)):
        key, takes, description = (re.sub("[`*]", "", cell) for cell in row)
        settings[key] = Setting(key, takes, description)
    return settings


def _score(word: str, setting: Setting) -> float:
    in_name = _words(setting.key)
    if word in in_name:
        return IN_NAME
    known = in_name
    if setting.takes:  # the flags of etcd have no description of their own
        known = in_name + _words(f"{setting.takes} {setting.description}")
    if any(one == word or (len(word) > 3 and one.startswith(word)) for one in known):
        return IN_DESCRIPTION
    is_mistyped = difflib.get_close_matches(word, known, 1, SIMILAR)
    return MISTYPED if is_mistyped else 0


def _words(text: str) -> list[str]:
    """The words without their endings: 'encryption' is to find 'encrypted'."""
    words = re.findall("[a-z0-9]+", text.lower())
    return [re.sub(r"(?<=...)(ion|ing|ed|(?<!s)s)$", "", word) for word in words]
