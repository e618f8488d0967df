"""Compute the changes that each host needs, and apply them.

This covers building the desired state of each host, downloading the etcd release,
having etcd validate a new configuration, and pushing the files.
"""

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from etcdops import host_scripts, paths
from etcdops.config.settings import Config
from etcdops.errors import Refused, UsageError, reason_lines
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.messages import explain_failure
from etcdops.formats.etcd.releases import Archive, architecture
from etcdops.remote.hosts import (
    apply,
    config_drift,
    desired,
    newer_certificates,
    tls_stage,
    unmanaged_files,
)
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.preflight.member_list import token_time
from etcdops.remote.hosts.preflight.settings import files_to_read
from etcdops.remote.hosts.resources import Change, File, Release, diff
from etcdops.remote.hosts.unmanaged_files import UnmanagedFile
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, host_lines
from etcdops.remote.ssh import Host
from etcdops.tolerated import report_tolerated

# The pending changes, by host name.
Changes = Mapping[str, Sequence[Change]]
# Part of the token of an adopted cluster that has been restored.
ADOPTED_MARK = "-once_adopted"


def desired_states(
    run: Run, facts: Facts, token: str | None = None
) -> dict[str, desired.DesiredHost]:
    """Return the desired state of each host in ``facts``.

    The certificates are those currently in pki.dir. ``token`` overrides the
    initial-cluster-token, which is otherwise chosen by ``find_token``.
    """
    tls = run.config.cluster.tls
    now = run.now()
    if token is None:
        token = find_token(run.config, facts)
    was_adopted = is_adopted_cluster(facts, token)
    wanted = {}
    for member in run.config.members:
        if fact := facts.get(member.name):
            uses_tls = tls_stage.stage_to_keep(fact, tls)
            pki = run.keystore.member_files(member, now) if uses_tls else None
            if pki:
                newer = newer_certificates.on_host(
                    fact, pki, run.keystore.directory, now
                )
                pki = replace(pki, newer_on_host=newer)
            wanted[member.name] = desired.DesiredHost(
                run.config, member, fact, token, pki, was_adopted=was_adopted
            )
    return wanted


def is_adopted_cluster(facts: Facts, token: str) -> bool:
    """Return whether another tool set up the cluster.

    The token outlives the original hosts, because new members and backups have it too.
    """
    if token and (ADOPTED_MARK in token or not token_time(token)):
        return True
    return any(fact.was_adopted for fact in facts.values())


def changes_for(
    wanted: Mapping[str, desired.DesiredHost], *groups: desired.ResourceGroup
) -> Changes:
    """Return the changes that each host needs in the given resource groups."""
    return {
        name: diff(desired.resources(target, *groups), target.facts)
        for name, target in wanted.items()
    }


def release_changes(changes: Sequence[Change]) -> list[Change]:
    """Return the changes that install an etcd release."""
    return [change for change in changes if isinstance(change.resource, Release)]


def find_token(config: Config, facts: Facts) -> str:
    """Return the initial-cluster-token to use for these hosts.

    Prefer the token that the members were started with, then one left by an interrupted
    deploy. If there is neither, generate a new one.
    """
    started = [fact.token for fact in facts.values() if fact.has_data]
    prepared = [
        fact.token
        for fact in facts.values()
        # Once a cluster has formed, the state is "existing".
        if fact.conf.get("ETCD_INITIAL_CLUSTER_STATE") == "new"
        and fact.token.startswith(f"{config.cluster.name}-")
    ]
    return next(filter(None, (*started, *prepared)), "") or new_token(config, facts)


def new_token(config: Config, facts: Facts, previous: str = "") -> str:
    """Generate a unique initial-cluster-token.

    etcd derives the cluster ID from the token, so members of an old cluster cannot join
    the new one. The token's timestamp identifies the newer of two clusters, so it is
    made later than that of any token on these hosts, even if a clock was wrong.
    ``previous`` is the token in the backup that is being restored.
    """
    seen = filter(None, (token_time(fact.token) for fact in facts.values()))
    later = [datetime.fromisoformat(time) + timedelta(seconds=1) for time in seen]
    now = f"{max([datetime.now(UTC), *later]):%Y%m%dT%H%M%SZ}"
    mark = ADOPTED_MARK if is_adopted_cluster(facts, previous) else ""
    return f"{config.cluster.name}{mark}-{now}-{secrets.token_hex(4)}"


def with_tls(run: Run) -> Run:
    """Return a derived run with TLS enabled, regardless of config.yaml."""
    cluster = run.config.cluster.model_copy(update={"tls": True})
    return run.with_config(run.config.model_copy(update={"cluster": cluster}))


def fetch_archives(run: Run, facts: Facts, changes: Changes) -> dict[str, Archive]:
    """Download and verify the release archive for each host that needs one.

    Call this before changing any host. A dry run downloads nothing, and raises only the
    errors that can be detected without a download.
    """
    version = run.config.cluster.version
    needed = {
        name: str(architecture(facts[name].machine))
        for name, changes_on_host in changes.items()
        if release_changes(changes_on_host)
    }
    if not needed:
        return {}
    from etcdops.remote.hosts.release_archives import ReleaseArchives  # slow to import

    with run.ui.transfer("download") as progress:
        releases = ReleaseArchives(
            run.config.release, run.config.resolve, run.cache, progress
        )
        architectures = sorted(set(needed.values()))
        if run.dry_run:
            for arch in architectures:
                releases.check_available(version, arch)
            return {}
        by_arch = {arch: releases.obtain(version, arch) for arch in architectures}
    return {name: by_arch[arch] for name, arch in needed.items()}


def push(
    run: Run,
    changes: Changes,
    facts: Mapping[str, HostFacts] = {},
    *,
    conf_is_tested: bool = False,
) -> None:
    """Apply ``changes`` to all hosts in parallel.

    Args:
        facts: Must include every host on which a release is to be installed.
        conf_is_tested: Skip validating the configuration, because etcd is already
            running with these settings.
    """
    names = [name for name, changes_on_host in changes.items() if changes_on_host]
    if not names:
        return
    run.sync.checkpoint()  # no host may depend on a key that only this machine has
    archives = fetch_archives(run, facts, changes)
    version = "" if conf_is_tested else run.config.cluster.version
    run.note_dependents(name for name in names if apply.takes_over(changes[name]))
    with run.ui.transfer("send to") as progress:
        run.fleet.all(
            lambda host: apply.push(
                host,
                changes[host.name],
                archives.get(host.name),
                version,
                lambda done, total: progress(host.name, done, total),
            ),
            names,
        )


def on_hosts(
    run: Run,
    title: str,
    lines: Mapping[str, Sequence[str]],
    work: Callable[[Host], object],
) -> Step:
    """Return a step that runs ``work`` on each host that has changes.

    ``lines`` describes the changes, by host name.
    """

    def do() -> None:
        run.ui.changes(title, lines)
        run.fleet.all(
            work, [name for name, changes_on_host in lines.items() if changes_on_host]
        )

    return Step(host_lines(lines), do)


def test_config(run: Run, changes: Changes, etcd: Mapping[str, str] = {}) -> None:
    """Have the configured etcd release validate the new etcd.conf on each host.

    Raise ``Refused`` with etcd's errors if it rejects any. ``etcd`` gives the path of
    the binary for hosts where it is not in /opt/etcd.
    """
    confs = {
        name: change.resource.content or b""
        for name, changes_on_host in changes.items()
        for change in changes_on_host
        if isinstance(change.resource, File) and change.resource.path == paths.CONF
    }
    version = run.config.cluster.version
    program = f"{paths.RELEASES}/{version}/etcd"
    files = files_to_read(run.config.cluster)

    def test(host: Host) -> str:
        args = [
            etcd.get(host.name, program),
            *map(host.member.expand_placeholders, files),
        ]
        result = host.run(host_scripts.TEST_CONFIG, *args, stdin=confs[host.name])
        return result.stdout.strip()

    errors = run.fleet.all(test, confs)
    reasons = [
        Refused(
            f"etcd {version} does not accept the configuration:"
            f" {explain_failure(error)}",
            host=name,
            hint="correct it under cluster.settings in config.yaml",
            kind="config-rejected",
        )
        for name, error in errors.items()
        if error
    ]
    if reasons:
        raise Refused("no member was changed", reasons=reasons, kind="summary")


def warn_of_drift(
    run: Run, facts: Facts, files: Sequence[UnmanagedFile] | None = None
) -> None:
    """Warn about manual changes on the hosts before a run overwrites them.

    ``files`` lists the unmanaged files that the run will replace. By default they are
    derived from the desired state.
    """
    edits = [
        edit for fact in facts.values() for edit in config_drift.find(run.config, fact)
    ]
    edits += unmanaged_files.reasons(
        find_unmanaged_files(run, facts) if files is None else files
    )
    for line in reason_lines(dict.fromkeys(edits)):
        run.ui.warn(line)


def find_unmanaged_files(run: Run, facts: Facts) -> list[UnmanagedFile]:
    # A restart works without pki.dir, and tasks that need it report the error.
    try:
        wanted = desired_states(run, facts)
    except UsageError as error:
        report_tolerated(error)
        return []
    return [
        file
        for target in wanted.values()
        for file in unmanaged_files.find(target, run.now())
    ]


def confirm_lockout(run: Run, files: Sequence[UnmanagedFile]) -> None:
    """Ask for confirmation before replacing unmanaged files that clients depend on.

    The caller must already have shown the details (see ``warn_of_drift``).
    """
    if needed := sorted({file.path for file in files if file.locks_out}):
        run.confirm(
            f"This replaces {' and '.join(needed)}, and locks out clients that depend"
            " on the manual changes",
            hint=(
                "keep the changes as shown above; or add --yes, which leaves a copy"
                " next to each file"
            ),
        )


def record_joined(
    run: Run,
    facts: Facts,
    views: Mapping[str, View],
    token: str,
    names: Sequence[str],
    *,
    keep_settings: bool = False,
) -> None:
    """Write identity.json on the hosts ``names``, whose members have just joined.

    Once that file exists, the unit refuses to start etcd with an empty data directory.
    ``facts`` were read before the members joined and ``views`` afterward.
    ``keep_settings`` is passed to ``desired.after_joining``.
    """
    current_facts = {}
    for name, view in views.items():
        unit = replace(facts[name].unit, active="active")
        current_facts[name] = replace(facts[name], view=view, unit=unit)
    wanted = desired_states(run, current_facts, token)
    changes = {}
    for name in names:
        resources = desired.after_joining(wanted[name], keep_settings=keep_settings)
        changes[name] = [Change(resource, "it has joined") for resource in resources]
    push(run, changes, conf_is_tested=True)
