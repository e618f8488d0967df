"""The upgrade and downgrade tasks, which move one minor version at a time."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import accumulate

from pydantic import TypeAdapter, ValidationError

from etcdops import paths
from etcdops.config.settings import Config
from etcdops.config.types import MalformedVersion, Version
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.formats.etcd.releases import LATEST_PATCHES, minor, parse_version
from etcdops.formats.etcd.upgrade_path import VersionStep, downgrade_path, upgrade_path
from etcdops.output import count
from etcdops.remote.cluster import (
    compare_data,
    excluded_hosts,
    health_gate,
    host_changes,
)
from etcdops.remote.cluster.canary import running_canary
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import Facts, read_facts, views_of
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, plan_lines, within
from etcdops.tasks.deploy.start_stop_restart import require_running
from etcdops.tasks.upgrade import downgrade_state, plan_notes, version_pin
from etcdops.tasks.upgrade.rolling_upgrade import RollingUpgrade, failed_step
from etcdops.tasks.upgrade.target_release import (
    edit_version,
    write_version,
)
from etcdops.tolerated import report_tolerated, tolerate

VERSION_FORMAT_HINT = "use --to=MAJOR.MINOR.PATCH"


def upgrade(run: Run, to: str, *, plan: bool) -> None:
    """Upgrade every member to the release ``to``, or to the next one if it is ''.

    With ``plan``, only describe the steps.
    """
    if to in ("latest", "newest"):
        raise UsageError(
            f"'{to}' is not a version; for the newest patch release: `inv upgrade`",
            hint=_newer_release_hint(run) or VERSION_FORMAT_HINT,
        )
    target = _parse_target(to or _next_release(run), VERSION_FORMAT_HINT)
    facts = _preflight(run)
    running = _releases(run, facts)
    oldest = running[0]
    newest = running[-1]
    # An interrupted upgrade cannot be completed with a release that is older than some
    # members already run.
    if oldest != newest and parse_version(target) < parse_version(newest):
        raise Refused(
            f"some members already run {newest}",
            hint=f"`inv upgrade --to={newest}`; or `inv downgrade`",
            kind="newer-release-runs",
        )
    _change_release(run, facts, target, upgrade_path(oldest, target), plan=plan)


def downgrade(run: Run, to: str, *, plan: bool) -> None:
    """Downgrade every member to the release ``to``, if etcd supports that.

    With ``plan``, only describe the steps.
    """
    if to in ("previous", "last"):
        raise UsageError(f"'{to}' is not a version", hint=_previous_release_hint(run))
    target = _parse_target(
        to, VERSION_FORMAT_HINT if to else _previous_release_hint(run)
    )
    facts = _preflight(run)
    start = _releases(run, facts)[-1]
    _change_release(run, facts, target, downgrade_path(start, target), plan=plan)


def _releases(run: Run, facts: Facts) -> list[str]:
    """Return the members' starting releases, oldest first."""
    if failed := failed_step(run.config, facts):
        return [failed.start]
    return sorted(
        (fact.installed_version for fact in facts.values()), key=parse_version
    )


def _next_release(run: Run) -> str:
    """Return the default target of an upgrade.

    That is the release in config.yaml if a member runs an older one, and otherwise the
    newest patch release. Raise ``UsageError`` if all members already run that. In
    either case, also tell the operator about any newer releases.
    """
    try:
        wanted = run.config.cluster.version
    except OpsError:
        raise UsageError("--to is missing", hint=VERSION_FORMAT_HINT) from None
    newest = LATEST_PATCHES[minor(wanted)]
    facts = run.fleet.try_all(read_facts).values()
    installed = [fact.installed_version or wanted for fact in facts]
    oldest = min(installed, key=parse_version, default=wanted)
    reasons = {
        newest: f"the newest release of {minor(wanted)}",
        wanted: f"which {run.path.name} specifies",
    }
    for release in (wanted, newest):
        if parse_version(release) > parse_version(oldest):
            run.ui.line(f"target: {release}, {reasons[release]}")
            if others := _newer_release_hint(run, than=release):
                run.ui.line(others)
            return release
    raise UsageError(
        f"--to is missing, and this version of etcdops knows of no {minor(oldest)}"
        f" release after {oldest}",
        hint=_newer_release_hint(run, than=oldest)
        or "if etcd has a newer one: `inv upgrade VERSION`",
    )


def _newer_release_hint(run: Run, than: str = "") -> str:
    """Return a hint with an upgrade command for each newer release, or ''.

    The candidates are the newest patch release of each minor version. They are compared
    with ``than``, which defaults to the release in config.yaml.
    """
    try:
        version = parse_version(than or run.config.cluster.version)
    except OpsError as error:
        report_tolerated(error)
        # The hint is optional, so an unreadable config.yaml is not an error here.
        return ""
    flag = " --dry-run" if run.dry_run else ""
    commands = "; or ".join(
        f"`inv upgrade {release}{flag}`"
        for release in LATEST_PATCHES.values()
        if parse_version(release) > version
    )
    return commands and f"for a newer release: {commands}; --plan shows what changes"


def _previous_release_hint(run: Run) -> str:
    """Return a hint with the hosts' previous release, if it is known."""
    # The hint is optional, so fall back to a generic one if a host is unreachable.
    with tolerate(OpsError):
        facts = run.fleet.all(read_facts).values()
        newest = max((fact.installed_version for fact in facts), key=parse_version)
        older = [
            release
            for fact in facts
            for release in fact.releases
            if parse_version(release) < parse_version(newest)
        ]
        if older:
            before = max(older, key=parse_version)
            return f"the hosts previously had {before}: `inv downgrade {before}`"
    return VERSION_FORMAT_HINT


def _parse_target(text: str, usage_hint: str) -> str:
    if not text:
        raise UsageError("--to is missing", hint=usage_hint)
    try:
        version: str = TypeAdapter(Version).validate_python(text)
    except ValidationError as error:
        reason = error.errors()[0]["ctx"]["error"]
        hint = "" if isinstance(reason, MalformedVersion) else usage_hint
        raise UsageError(f"--to={text}: {reason}", hint=hint) from None
    return version


def _preflight(run: Run) -> Facts:
    """Read the host facts, and refuse if anything prevents a change of release."""
    run.announce_inspection()
    facts = run.fleet.try_all(read_facts)
    excluded_hosts.require_others(run, facts)
    preflight.refuse(preflight.for_upgrade(run.config, facts))
    preflight.refuse(
        fact.refused(
            f"{paths.CURRENT} is missing", "first run `inv deploy`", kind="not-deployed"
        )
        for fact in facts.values()
        if not fact.installed_version
    )
    if not any(fact.has_data for fact in facts.values()):
        raise Refused(
            "there is no cluster here yet",
            hint="to create one: `inv deploy`",
            kind="no-cluster",
        )
    host_changes.warn_of_drift(run, facts)
    return facts


def _change_release(
    run: Run, facts: Facts, target: str, path: Sequence[VersionStep], *, plan: bool
) -> None:
    """Follow ``path`` to the release ``target``, or with ``plan`` only describe it."""
    _require_usable_releases(run.config, facts, path)
    hops = plan_notes.documents(run.config, path)
    views = views_of(facts)
    conflicting = downgrade_state.conflicting_downgrade(views, target)
    failed = failed_step(run.config, facts)
    steps = [downgrade_state.cancel(run, views, conflicting)] if conflicting else []
    steps += _repair_steps(run, facts, path, failed)
    if plan:
        lines = plan_lines(steps)
        document = {"hops": hops, "plan": lines} if lines else {"hops": hops}
        text = "\n".join([*lines, *plan_notes.lines(hops)])
        run.emit(document, text or "nothing to do")
        return
    if path:
        steps, outcome = _follow_path(run, facts, path, steps, is_retry=bool(failed))
    elif failed:
        outcome = f"etcd {failed.end} -> {failed.start}"
    else:
        steps, outcome = _stay_on(run, facts, target, steps, canceled=conflicting)
    if run.dry_run and not run.json:
        for line in plan_notes.lines(hops):
            run.ui.result(line)
    seconds = execute_plan(
        run, steps, effects=[ClientImpact.RESTARTS], document={"hops": hops}
    )
    if seconds is None:
        return
    run.emit(
        {"hops": hops, "seconds": round(seconds, 1), "canary": run.canary_report},
        f"{outcome} on {count(len(run.names), 'member')}, in {seconds:.1f} s",
    )


def _repair_steps(
    run: Run, facts: Facts, path: Sequence[VersionStep], failed: VersionStep | None
) -> Sequence[Step]:
    """Return the steps that clean up after an earlier run.

    A member that ``failed`` to start with a new release is rolled back, unless ``path``
    tries again.
    """
    if not failed:
        return version_pin.remove_leftover(run, facts)
    if path:
        return []
    return [RollingUpgrade(run, failed, run.config, facts).revert_failed_member()]


def _follow_path(
    run: Run,
    facts: Facts,
    path: Sequence[VersionStep],
    repairs: Sequence[Step],
    *,
    is_retry: bool,
) -> tuple[list[Step], str]:
    """Return the steps of a release change, and a description of its outcome."""
    steps = [*repairs, *_path_steps(run, facts, path)]
    if not is_retry:  # the canary needs a running member
        steps = [within(running_canary(run), steps)]
    releases = [path[0].start, *(step.end for step in path)]
    return steps, f"etcd {' -> '.join(releases)}"


def _stay_on(
    run: Run, facts: Facts, target: str, repairs: Sequence[Step], *, canceled: str
) -> tuple[list[Step], str]:
    """Return the steps and the outcome for a cluster that already runs ``target``.

    ``canceled`` is the target of a downgrade that ``repairs`` cancel, or ''.
    """
    checks = _finish_interrupted(run, facts, target)
    what = f"the downgrade to {canceled} is canceled" if canceled else "nothing to do"
    return [*checks, within(running_canary(run), repairs)], f"{what}: {target} runs"


def _path_steps(run: Run, facts: Facts, path: Sequence[VersionStep]) -> list[Step]:
    """Return the steps for all of ``path``; in a dry run, also check them."""
    first = RollingUpgrade(run, path[0], run.config, facts)
    upgrades = [*accumulate(path[1:], RollingUpgrade.following, initial=first)]
    if run.dry_run:
        for rolling in upgrades:
            rolling.check_release()
        first.check_start()
    later = [
        within(_refusal_as_failure(rolling.step), rolling.steps())
        for rolling in upgrades[1:]
    ]
    return [*first.steps(), *later]


@contextmanager
def _refusal_as_failure(step: VersionStep) -> Iterator[None]:
    """Convert a refusal in a later version step into an ordinary failure.

    A refusal means that nothing was changed, which is untrue after the first step.
    """
    try:
        yield
    except Refused as error:
        raise OpsError(
            f"all members now run {step.start}, but the next step was refused:"
            f" {error.summary}",
            hint=error.hint,
        ) from None


def _finish_interrupted(run: Run, facts: Facts, target: str) -> list[Step]:
    """Return the final steps, for a cluster that already runs ``target``.

    An earlier run may have been interrupted after its last restart, before it checked
    the cluster and updated config.yaml.
    """
    require_running(run, facts, target)

    def check() -> None:
        views = health_gate.wait_healthy(run, settle=health_gate.SETTLE)
        compare_data.require_same_data(run, views)

    return [Step([], check), write_version(run, run.config.cluster.version, target)]


def _require_usable_releases(
    config: Config, facts: Facts, path: Sequence[VersionStep]
) -> None:
    """Refuse if any release on ``path`` cannot be used.

    Each release needs its own archive, must support the configured settings, and must
    work with each member's TLS stage.
    """
    release = config.release
    others = ", ".join(step.end for step in path if step.end != config.cluster.version)
    is_single_archive = release.archive and "{version}" not in release.archive
    if others and (is_single_archive or release.sha256):
        raise Refused(
            f"the release section of {config.path.name} specifies a single archive,"
            f" but this change needs {others}",
            hint=(
                "replace the version number in release.archive with {version}, and"
                " remove release.sha256 (the published SHA-256 is checked anyway); or"
                " upgrade one step at a time"
            ),
            kind="one-archive",
        )
    for step in path:
        # Prepare the edit without writing it, so that an impossible edit fails early.
        edit_version(config, step.end)
        preflight.refuse_hosts(
            facts, partial(preflight.host.http_is_unreliable, step.end)
        )
