"""Start, restart or stop etcd's service on members.

Tasks use this instead of ``apply.control_etcd``, so that none can forget the services
that depend on etcd (see runs/dependents.py).
"""

from collections.abc import Mapping

from etcdops.remote.hosts import apply
from etcdops.remote.runs.run import Run


def control_members(
    run: Run, verbs: Mapping[str, str], seconds: int | None = None
) -> Mapping[str, bool]:
    """Run ``apply.control_etcd`` on members in parallel, and return its results.

    Args:
        verbs: The action for each member.
        seconds: The start timeout, if it is not ``run.timeout``.
    """
    run.dependents.touched.update(verbs)
    run.note_dependents(name for name in verbs if verbs[name] in ("stop", "restart"))
    timeout = run.timeout if seconds is None else seconds
    return run.fleet.all(
        lambda host: apply.control_etcd(host, verbs[host.name], seconds=timeout), verbs
    )
