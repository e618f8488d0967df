"""upgrade and downgrade: change the release of all members, one minor after the
other."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from pydantic import TypeAdapter, ValidationError

from etcdops import paths
from etcdops.cluster import compare_data, health_gate, without_hosts
from etcdops.cluster.canary import running_canary
from etcdops.cluster.start_stop_restart import require_running
from etcdops.config.settings import Config
from etcdops.config.types import Version
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.etcd import quorum_and_leader
from etcdops.etcd.known_bugs import known_bugs
from etcdops.etcd.releases import NEWEST, SUPPORTED_MINORS, minor, parse_version
from etcdops.etcd.upgrade_path import VersionStep, downgrade_path, upgrade_path
from etcdops.hosts import refusals
from etcdops.hosts.facts import Facts, gather, views_of
from etcdops.output import count
from etcdops.runs.run import Run
from etcdops.upgrade.rolling_upgrade import (
    RollingUpgrade,
    edit_version,
    run_downgrade,
    translate_settings,
    write_version,
)

NEWER = f"as in --to={NEWEST[SUPPORTED_MINORS[-1]]}"
OLDER = f"as in --to={NEWEST[SUPPORTED_MINORS[-2]]}"


def upgrade(run: Run, to: str, *, plan: bool) -> None:
    """Upgrade every member to release ``to``, '' for the next one; with ``plan`` only
    show how."""
    to = to or _next_release(run)
    target = _version(to, NEWER if to else _newer(run))
    facts = _look(run)
    running = sorted(
        (fact.installed_version for fact in facts.values()), key=parse_version
    )
    oldest = running[0]
    newest = running[-1]
    # with a release in between, an upgrade that was cut short could not be finished
    if oldest != newest and parse_version(target) < parse_version(newest):
        raise Refused(
            f"some members run {newest} already",
            hint=f"inv upgrade --to={newest}, or inv downgrade",
        )
    _change(run, facts, target, upgrade_path(oldest, target), plan=plan)


def downgrade(run: Run, to: str, *, plan: bool) -> None:
    """Downgrade every member to release ``to``, as far as etcd supports it; with
    ``plan`` only show how."""
    target = _version(to, OLDER if to else _release_before(run))
    facts = _look(run)
    start = max((fact.installed_version for fact in facts.values()), key=parse_version)
    _change(run, facts, target, downgrade_path(start, target), plan=plan)


def _next_release(run: Run) -> str:
    """The release of config.yaml if a member has an older one, else the newest patch
    release; '' if all have that."""
    with suppress(OpsError, KeyError):
        wanted = run.config.cluster.version
        newest = NEWEST[minor(wanted)]
        facts = run.fleet.try_all(gather).values()
        installed = [fact.installed_version or wanted for fact in facts]
        oldest = min(installed, key=parse_version, default=wanted)
        reasons = {
            newest: f"the newest release of {minor(wanted)}",
            wanted: f"which {run.path.name} asks for",
        }
        for release in (wanted, newest):
            if parse_version(release) > parse_version(oldest):
                run.ui.line(f"to {release}, {reasons[release]}")
                return release
    return ""


def _newer(run: Run) -> str:
    """The commands for the newest release of this minor, and of the next one."""
    with suppress(OpsError):
        version = run.config.cluster.version
        at = SUPPORTED_MINORS.index(minor(version))
        lines = SUPPORTED_MINORS[at : at + 2]
        releases = [NEWEST[line] for line in lines if NEWEST[line] != version]
        flag = " --dry-run" if run.dry_run else ""
        ways = [f"inv upgrade {release}{flag}" for release in releases]
        if ways:
            return f"{' or '.join(ways)}; --plan shows what changes"
    return NEWER


def _release_before(run: Run) -> str:
    """How to name the release that the hosts had before this one; an example if nobody
    knows."""
    with suppress(OpsError):
        facts = run.fleet.all(gather).values()
        newest = max((fact.installed_version for fact in facts), key=parse_version)
        older = [
            release
            for fact in facts
            for release in fact.releases
            if parse_version(release) < parse_version(newest)
        ]
        if older:
            before = max(older, key=parse_version)
            return f"the hosts had {before} before: inv downgrade {before}"
    return OLDER


def _version(text: str, example: str) -> str:
    if not text:
        raise UsageError("--to is missing", hint=example)
    try:
        version: str = TypeAdapter(Version).validate_python(text)
    except ValidationError as error:
        reason = error.errors()[0]["msg"].removeprefix("Value error, ")
        # it names the newest release of a version such as 3.6
        hint = "" if "such as" in reason else example
        raise UsageError(f"--to={text}: {reason}", hint=hint) from None
    return version


def _look(run: Run) -> Facts:
    """Look at every host; ``Refused`` with every reason against a change of the
    release."""
    run.announce_look()
    facts = run.fleet.try_all(gather)
    without_hosts.require_others(run, facts)
    refusals.refuse(refusals.for_upgrade(run.config, facts))
    refusals.refuse(
        fact.refused(f"{paths.CURRENT} is missing", "run inv deploy first")
        for fact in facts.values()
        if not fact.installed_version
    )
    if not any(fact.has_data for fact in facts.values()):
        raise Refused("there is no cluster here yet", hint="inv deploy creates one")
    return facts


def _change(
    run: Run, facts: Facts, target: str, steps: Sequence[VersionStep], *, plan: bool
) -> None:
    began = time.monotonic()
    _require_archives(run.config, steps)
    for step in steps:
        # not written yet: it raises now if it cannot be written later
        edit_version(run.config, step.end)
        refusals.refuse_hosts(
            facts, partial(refusals.host.http_is_unreliable, step.end)
        )
    document, lines = _plan(run, facts, target, steps, with_hosts=not plan)
    if plan or run.dry_run:
        run.emit(document, "\n".join(lines) or "nothing to do")
        if steps and not plan:
            run.announce_restarts()
        return
    run.record_plan(lines)
    # an interrupted run may have restarted the last member and not checked the cluster
    if not steps:
        require_running(run, facts, target)
        views = health_gate.wait_healthy(run, settle=health_gate.SETTLE)
        compare_data.check_same(run, views)
        write_version(run, target)
    done: list[dict[str, Any]] = []
    with running_canary(run) as canary:
        cancelled = _cancel_downgrade(run, target)
        for step in steps:
            run.ui.step(f"etcd {step}")
            # its notes are about the settings before the step
            hop = _document(run.config, step)
            try:
                RollingUpgrade(run, step).carry_out()
            except Refused as error:
                if not done:
                    raise
                why = "; ".join(map(str, error.reasons or [error]))
                message = (
                    f"all members run {step.start} now, and the next step was refused:"
                    f" {why}"
                )
                raise OpsError(message, hint=error.hint) from None
            done.append(hop)
    seconds = time.monotonic() - began
    what = f"nothing to do: {target} runs"
    if steps:
        releases = [steps[0].start, *(step.end for step in steps)]
        what = f"etcd {' -> '.join(releases)}"
    elif cancelled:
        what = f"the downgrade to {cancelled} is cancelled: {target} runs"
    members = count(len(run.names), "member")
    document = {
        "hops": done,
        "seconds": round(seconds, 1),
        "canary": canary and canary.report().document,
    }
    run.emit(document, f"{what} on {members}, in {seconds:.1f} s")


def _require_archives(config: Config, steps: Sequence[VersionStep]) -> None:
    """``Refused`` if config.yaml names one archive, and others are needed."""
    release = config.release
    others = ", ".join(step.end for step in steps if step.end != config.cluster.version)
    is_one = release.archive and "{version}" not in release.archive
    if others and (is_one or release.sha256):
        raise Refused(
            f"release in {config.path.name} names one archive, but {others} is needed",
            hint=(
                "write {version} into release.archive in place of the version number,"
                " and remove release.sha256 (the published SHA-256 is checked anyway);"
                " or upgrade one step at a time"
            ),
        )


def _plan(
    run: Run,
    facts: Facts,
    target: str,
    steps: Sequence[VersionStep],
    *,
    with_hosts: bool,
) -> tuple[dict[str, Any], list[str]]:
    """Each step, as a document and in lines. ``with_hosts``: also what the first one
    changes on each host."""
    cancelled = _downgrade_to_cancel(views_of(facts), target)
    hops = [_document(run.config, step) for step in steps]
    document: dict[str, Any] = {"hops": hops}
    lines = [f"cancel the downgrade to {cancelled}"] if cancelled else []
    changes = _lines_of_step(run, facts, steps[0]) if with_hosts and steps else []
    if cancelled or with_hosts:
        document["plan"] = lines + changes
    for step, hop in zip(steps, hops, strict=True):
        lines.append(str(step))
        lines += [f"    {note}" for note in hop["notes"]]
    return document, lines + changes


def _lines_of_step(run: Run, facts: Facts, step: VersionStep) -> list[str]:
    lines: list[str] = []
    for name, changes in RollingUpgrade(run, step).changes(facts).items():
        lines += [f"{name}  {change}" for change in changes]
        if changes:
            lines.append(f"{name}  systemctl restart etcd  (etcd {step})")
    return [*lines, f"here  {run.path.name}: cluster.version {step.end}"]


def _document(config: Config, step: VersionStep) -> dict[str, Any]:
    lines = ["a backup first; then one member at a time, the leader last"]
    if step.needs_new_wal:
        lines.append(
            "before that, each member with an old log restarts once with its old"
            " release, to begin a new one"
        )
    if step.is_downgrade and step.changes_minor:
        lines.append(f"etcdctl downgrade enable {minor(step.end)}")
    lines += translate_settings(config, step.end).lines
    lines += [
        f"{step.end} {bug.what}; {bug.fixed_in} does not"
        for bug in known_bugs(step.end, config.cluster.settings)
    ]
    lines.append(f"way to return once all members run it: {step.how_to_return}")
    return {
        "from": step.start,
        "to": step.end,
        "way_back": step.how_to_return,
        "notes": lines,
    }


def _downgrade_to_cancel(views: quorum_and_leader.Views, target: str) -> str:
    """An enabled downgrade to another minor than ``target``: until it is cancelled, the
    cluster keeps its version."""
    voters = quorum_and_leader.voters(views).values()
    enabled = {status.downgrade for status in voters if status.downgrade}
    if minor(target) in map(minor, enabled):
        return ""
    return ", ".join(enabled)


def _cancel_downgrade(run: Run, target: str) -> str:
    """Cancel a downgrade that is in the way of ``target``; returns its release."""
    views = run.fleet.try_all(health_gate.ask)
    enabled = _downgrade_to_cancel(views, target)
    if enabled:
        run.ui.step(f"Cancel the downgrade to {enabled}")
        statuses = quorum_and_leader.voters(views)
        # etcd before 3.6 cannot do it
        newest = max(statuses, key=lambda name: parse_version(statuses[name].version))
        run_downgrade(run, newest, "cancel")
    return enabled
