"""Find settings by name or by description.

The descriptions come from docs/config.md, which ships with every installation.
"""

import re
from functools import cache
from typing import NamedTuple

from etcdops.config import security
from etcdops.config.keys import FIELDS, all_keys
from etcdops.program_name import MANUAL_DIR

ROW = re.compile(r"^\| `([\w.]+)` \| (.*?) \| .*? \| (.*) \|$", re.MULTILINE)
LINK = re.compile(r"\[([^]]*)\]\([^)]*\)")


class Setting(NamedTuple):
    key: str
    accepts: str = ""  # such as 'hours or days'
    description: str = "An etcd flag"

    @property
    def summary(self) -> str:
        """The first sentence of the description, followed by the accepted values."""
        sentence = self.description.partition(". ")[0].rstrip(".")
        return f"{sentence} ({self.accepts})" if self.accepts else sentence


def search(version: str, query: str) -> list[str]:
    """Return the keys that contain all of ``query``, apart from typos and separators.

    The flags of etcd ``version`` are returned only if none of our own settings match.
    The prefix ``etcd.`` limits the search to the cluster section, including its flags.
    """
    name = query.removeprefix("etcd.")
    matches = [key for key in all_keys(version) if security.contains(key, name)]
    if name != query:
        return [key for key in matches if key.startswith("cluster.")]
    return [key for key in matches if key in FIELDS] or matches


def search_descriptions(text: str) -> list[str]:
    """Return the keys whose description in the manual contains ``text``."""
    return [
        key
        for key, setting in _documented_settings().items()
        if text.lower() in setting.description.lower()
    ]


def describe_setting(key: str) -> Setting:
    """Look up ``key`` in the manual; an undocumented key counts as an etcd flag."""
    documented_key = re.sub(r"^copy_of(?=\.(s3|sftp)\.)", "backup", key)
    return _documented_settings().get(documented_key, Setting(key))


@cache
def _documented_settings() -> dict[str, Setting]:
    settings = {}
    page = (MANUAL_DIR / "config.md").read_text(encoding="utf-8")
    for row in ROW.findall(LINK.sub(r"\1", page)):
        key, accepts, description = (re.sub("[`*]", "", cell) for cell in row)
        settings[key] = Setting(key, accepts, description)
    return settings
