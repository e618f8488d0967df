"""Remove a member's service and files from its host, so that it cannot start again.

The data is not deleted. It is set aside in /var/lib/etcd/aside-ID on the host.
"""

from dataclasses import replace

from etcdops import host_scripts, paths
from etcdops.config.settings import Config
from etcdops.errors import HostsFailed, OpsError, OtherCluster, cause
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from etcdops.formats.etcd.why_down import MOUNT_POINT_HINT
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.runs.run import Run

# identity.json is removed last, because it keeps the unit from starting etcd without
# data.
MEMBER_FILES = (
    paths.UNIT,
    paths.GUARD,
    paths.CONF,
    paths.SERVER_KEY,
    paths.SERVER,
    paths.PEER_KEY,
    paths.PEER,
    paths.CLIENT_KEY,
    paths.CLIENT,
    paths.CLIENT_CA,
    paths.PEER_CA,
    paths.TRUST,
    paths.REVOKED,
    paths.RECEIVED,
    *paths.TIMES_FILES,
    paths.IDENTITY,
)
FORGET_DEPENDENTS = host_scripts.DEPENDENTS.then("forget_dependents")


def skip_reason(config: Config, fact: HostFacts) -> str:
    """Return the reason why the host must not be cleaned up, or ''."""
    if fact.view.waits_for_disk:
        return "is waiting for its disk"
    if fact.is_running and not fact.is_ours:
        return f"is running an etcd that etcdops did not set up ({fact.executable})"
    return next(
        (reason.message for reason in preflight.host.member_mismatch(config, fact)), ""
    )


def leftovers(fact: HostFacts) -> str:
    """Describe anything on the host that would keep a new member from starting.

    Return '' if there is nothing. Raise ``Refused`` if there is data that cannot be set
    aside.
    """
    if fact.data and fact.mounted:
        raise fact.refused(
            f"{paths.DATA_DIR} is a mount point, so its data cannot be set aside",
            MOUNT_POINT_HINT,
            kind="data-is-mount-point",
        )
    if fact.identity:
        return f"the leftovers of member {fact.identity.get('name')}"
    if fact.data:
        return "the data from an interrupted attempt"
    return "the running etcd" if fact.is_running else ""


def _own_files(fact: HostFacts) -> list[str]:
    """Return the member's files, except for a CA that the old installation had too."""
    inherited = paths.CLIENT_CA if paths.INHERITED_CA in fact.paths else ""
    return [path for path in MEMBER_FILES if path != inherited]


def is_installed(fact: HostFacts) -> bool:
    return not fact.paths.keys().isdisjoint(_own_files(fact))


def lines(where: str, fact: HostFacts) -> list[str]:
    """Return the plan lines for ``clean``, with ``where`` as the host label."""
    changes = []
    if is_installed(fact):
        changes.append("stop and disable etcd and its timers")
        changes += [f"stop {unit}, which depends on etcd" for unit in fact.dependents]
        if fact.data:
            changes.append(f"set {paths.DATA_DIR} aside")
    for path in (*paths.BACKUP_FILES, *_own_files(fact)):
        if path in fact.paths:
            changes.append(f"remove {path}")
    return [f"{where}  {change}" for change in changes]


def remove_all(run: Run, name: str, fact: HostFacts) -> None:
    """Remove the backup schedule and the member, if they are installed."""
    if not fact.paths.keys().isdisjoint(paths.BACKUP_FILES):
        run.fleet.on(
            name,
            lambda host: host.run(host_scripts.REMOVE_SCHEDULE, *paths.BACKUP_FILES),
        )
    if is_installed(fact):
        remove_member(run, name)
    if fact.dependents:
        run.fleet.on(name, lambda host: host.run(FORGET_DEPENDENTS))
        run.ui.warn(
            f"{name}: etcd.service is gone, so remove it from the dependencies of"
            f" {', '.join(fact.dependents)}, and start what has stopped"
        )
    if paths.INHERITED_CA in fact.paths:
        run.ui.line(
            f"the files from before the takeover stay in {paths.CONF_DIR}/adopted"
        )


def clean(run: Run, name: str, fact: HostFacts) -> None:
    """Run ``remove_all`` for a member that has left the cluster.

    The member may have been removed because its disk is broken, so a failure is only a
    warning.
    """
    try:
        remove_all(run, name, fact)
    except HostsFailed as error:
        run.ui.warn(
            f"{cause(error)}; etcd may still be installed on that host; once the"
            f" problem is fixed, see {RETIRE_MEMBER}"
        )


def remove_member(run: Run, name: str) -> None:
    run.ui.step(f"Stop and disable etcd on {name}, and set its data aside")
    id_ = f"{run.now():%Y%m%dT%H%M%SZ}-{name}"
    result = run.fleet.on(
        name,
        lambda host: host.run(host_scripts.CLEAN_HOST, id_, *MEMBER_FILES),
    )
    where = f"its data, if any, is in {paths.STATE_DIR}/aside-{id_} on that host"
    run.ui.line(result.stdout.strip() or where)


def facts_after(fact: HostFacts) -> HostFacts:
    """Return the facts that the host will have once the member is removed."""
    # These are removed if they are empty.
    directories = {paths.SSL_DIR, paths.CONF_DIR, paths.LIBRARY, paths.ENABLED_TIMERS}
    gone = {*MEMBER_FILES, *directories}
    rest = {path: entry for path, entry in fact.paths.items() if path not in gone}
    # These may survive with an old installation's files. They keep their permissions,
    # and the different kind makes the plan create them in case they do not.
    if fact.was_adopted:
        for path in fact.paths.keys() & {paths.SSL_DIR, paths.CONF_DIR}:
            rest[path] = replace(fact.paths[path], kind="directory of the old member")
    return replace(
        fact,
        identity={},
        conf={},
        ca_files={},
        data="",
        misplaced_data="",
        wal_path="",
        paths=rest,
        unit=UnitFact(),
        running={},
        view=View(),
    )


def warn_not_cleaned(run: Run, name: str, error: OpsError) -> None:
    """Explain what is left to do on a host that ``error`` kept from being inspected."""
    if isinstance(error, OtherCluster):
        run.ui.line(f"{name} {error.message}, so its host was not changed")
        return
    run.ui.warn(
        f"{name} did not respond, so etcd is still installed on its host; when the"
        f" host is back, see {RETIRE_MEMBER}"
    )
