"""Build the ./inv arguments for the walk's tasks from its current state."""

from collections.abc import Sequence

from tests.chaos.walk import NEW, OLD, Walk
from tests.support.cluster.members import address

SETTINGS = {
    "snapshot-count": (5000, 20000),
    "heartbeat-interval": (110, 120),
    "max-snapshots": (4, 6),
}


def a_setting(walk: Walk) -> Sequence[str]:
    """Change one setting in config.yaml, and return the deploy that applies it."""
    key = walk.choose(sorted(SETTINGS))
    settings = walk.project.config["cluster"].setdefault("settings", {})
    settings[key] = walk.chance.choice(
        [value for value in SETTINGS[key] if value != settings.get(key)]
    )
    # An earlier value that is written by hand would be a conflict.
    walk.inv("config", f"cluster.settings.{key}", str(settings[key])).ok()
    walk.project.write()
    return ["deploy"]


def another_release(walk: Walk) -> Sequence[str]:
    return (
        ["upgrade", f"--to={NEW}"]
        if walk.version == OLD
        else ["downgrade", f"--to={OLD}"]
    )


def a_backup(walk: Walk) -> Sequence[str]:
    """Return a restore of one of the three newest backups."""
    return ["restore", walk.choose(walk.backups[:3]), "--yes"]


def a_spare(walk: Walk) -> Sequence[str]:
    """Return an add-member for a spare host."""
    name = walk.choose(walk.spare)
    return ["add-member", name, f"--address={address(name)}"]


def a_replacement(walk: Walk, name: str) -> Sequence[str]:
    """Return a replace-member that replaces ``name`` with a spare host."""
    new = walk.choose(walk.spare)
    return [
        "replace-member",
        name,
        f"--with={new}",
        f"--address={address(new)}",
        "--yes",
    ]
