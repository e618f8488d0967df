"""The notes that --plan shows for each step of an upgrade or downgrade.

They describe what will happen, which settings will change, and how to roll back.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from etcdops.config.settings import Config
from etcdops.formats.etcd.known_bugs import first_release_without, known_bugs
from etcdops.formats.etcd.releases import minor
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.tasks.upgrade.target_release import config_for, translate_settings


def documents(config: Config, path: Sequence[VersionStep]) -> list[dict[str, Any]]:
    """Return a JSON document for each step of ``path``.

    A step's notes are based on the settings as the previous step leaves them.
    """
    hops = []
    for step in path:
        hops.append(
            {
                "from": step.start,
                "to": step.end,
                "way_back": step.rollback_hint,
                "notes": [*_notes(config, step)],
            }
        )
        config = config_for(config, step.end)
    return hops


def lines(hops: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Format the result of ``documents`` as lines of text."""
    for hop in hops:
        yield f"{hop['from']} -> {hop['to']}"
        for note in hop["notes"]:
            yield f"    {note}"


def _notes(config: Config, step: VersionStep) -> Iterator[str]:
    yield "take a backup; then restart one member at a time, the leader last"
    if step.needs_new_wal:
        yield (
            "before that, each member with an old WAL restarts once with its old"
            " release, to start a new WAL"
        )
    if step.drops_api_v2:
        yield (
            "before that, each member whose WAL may contain v2 API requests restarts"
            " once with its old release, to write a Raft snapshot"
        )
    if step.raises_minor and len(config.members) == 1:
        yield (
            f"a temporary learner keeps the cluster version at {minor(step.start)}"
            f" until the member is healthy, so that it can return to {step.start} with"
            " all its writes"
        )
    if step.is_downgrade and step.changes_minor:
        yield f"etcdctl downgrade enable {minor(step.end)}"
    yield from translate_settings(config, step.end).lines
    if fixed_in := first_release_without(known_bugs(step.end, config.cluster.settings)):
        yield (
            f"{step.end} has known problems, which {fixed_in} fixes; see"
            " docs/etcd.md#known-problems"
        )
    yield f"rollback once all members run it: {step.rollback_hint}"
