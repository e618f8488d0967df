"""Determine whether the members have loaded the settings in config.yaml.

A successful deploy or configure needs no such check. But tasks such as upgrade, restore
and add-member apply settings along the way, and a failed deploy may leave them on some
members.
"""

from etcdops.config.load import load_config
from etcdops.errors import OpsError
from etcdops.remote.cluster import host_changes
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.runs.run import Run
from etcdops.tolerated import tolerate


def is_in_use(run: Run) -> bool:
    """Return whether any member is known to serve with these settings."""
    locked = run.operation.lock.hosts if run.operation else ()
    with tolerate(OpsError):
        current = run.with_config(load_config(run.path))  # the task may have edited it
        names = [name for name in current.names if name in locked]
        facts = current.fleet.try_all(read_facts, names)
        wanted = host_changes.desired_states(current, facts)
        releases = host_changes.changes_for(wanted, desired.release)
        return any(_matches(wanted[name]) and not releases[name] for name in wanted)
    return False


def _matches(target: desired.DesiredHost) -> bool:
    return target.facts.view.has_quorum and not (
        desired.restart_reason(target)
        or any(preflight.host.differs_from_config(target.config, target.facts))
        or any(preflight.host.data_dir_mismatch(target.config, target.facts))
    )
