"""The upkeep state of a cluster in which no job is due."""

from datetime import timedelta
from typing import Any

from etcdops.host_results import HostResults
from etcdops.recovery.store.manifest import Manifest
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.upkeep.due_jobs import UpkeepState
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    examined,
    serving,
    with_certificates,
)
from tests.support.builders.wal_archives import ID, health
from tests.support.recordings.snapshots import NOW, manifest

HOUR, MIB = timedelta(hours=1), 1 << 20


def at(hours: float) -> Manifest:
    """Return a backup that is ``hours`` old."""
    return manifest(taken=NOW - hours * HOUR, cluster_id=ID)


def look(
    sections: dict[str, Any] | None = None,
    cluster: dict[str, Any] | None = None,
    **known: Any,
) -> UpkeepState:
    """Return a state in which no job is due; the arguments override parts of it."""
    usual = config()
    changed = {
        name: type(getattr(usual, name)).model_validate(section)
        for name, section in (sections or {}).items()
    }
    settings = usual.model_copy(update=changed)
    hosts = HostResults({name: examined(serving(name)) for name in NAMES})
    state = Inspection(settings, **{"hosts": hosts, "now": NOW, **(cluster or {})})
    state = with_certificates(state)
    backups = known.get("backups", [at(1)])
    done = {"drill": NOW - HOUR}
    known = {"stored": [backup.name for backup in backups], "done": done, **known}
    if not state.store_health and "store_error" not in known:
        stored = [backup for backup in backups if backup.name in known["stored"]]
        known["store_health"] = health([], stored)
    known["stored"] = {name: at(1) for name in known["stored"]}
    return UpkeepState(**{**vars(state), "backups": backups, **known})
