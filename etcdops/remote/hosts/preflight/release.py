"""What speaks against the release of etcd in config.yaml, or that of a member."""

from __future__ import annotations

import re
from collections.abc import Iterator

from etcdops.config.settings import Config
from etcdops.errors import Refused
from etcdops.formats.etcd.known_bugs import data_loss_bug
from etcdops.remote.hosts.facts import Facts, HostFacts


def known_bad_release(config: Config, facts: Facts) -> Iterator[Refused]:
    """config.yaml names a release with a serious bug.

    Hosts that already run it are not refused.
    """
    version = config.cluster.version
    bug = data_loss_bug(version)
    if not bug:
        return
    message = f"etcd {version} {bug}"
    hint = "set cluster.version to a newer release"
    existing = [fact for fact in facts.values() if fact.is_running or fact.has_data]
    if not existing:
        yield Refused(message, hint=hint, kind="bad-release")
    for fact in existing:
        if not fact.runs_foreign_etcd and fact.installed_version != version:
            yield fact.refused(message, hint, kind="bad-release")


def changed_since_adopt(facts: HostFacts) -> Iterator[Refused]:
    """The tool that still runs an adopted member has upgraded it. A deploy would start
    the older release on the newer data."""
    version = facts.view.status.version if facts.view.status else ""
    if facts.runtime.is_adopted and version not in {"", facts.running_version}:
        manager = facts.runtime.manager or "somebody"
        yield facts.refused(
            f"{manager} has changed its release to {version} since it was adopted",
            "`inv adopt`; then run the same command again",
            kind="release-changed",
        )


def would_never_compact(config: Config, facts: Facts) -> Iterator[Refused]:
    """``never_compacts``, unless all members run so already: older releases allowed it,
    and doctor reports it."""
    if any(
        fact.running.get("ETCD_AUTO_COMPACTION_MODE") != "revision"
        for fact in facts.values()
    ):
        yield from never_compacts(config)


def never_compacts(config: Config) -> Iterator[Refused]:
    """With the mode revision, etcd takes a time for its number of nanoseconds, and
    keeps that many revisions."""
    settings = config.cluster.all_settings
    retention = str(settings["auto-compaction-retention"])
    if settings["auto-compaction-mode"] == "revision" and not re.fullmatch(
        r"\+?[0-9]*", retention
    ):
        yield Refused(
            "auto-compaction-mode is revision, and auto-compaction-retention is"
            f" {retention}, which is no number of revisions: etcd would never compact,"
            " and its quota would fill up",
            hint=(
                "in config.yaml, set cluster.settings.auto-compaction-retention to a"
                " number, such as 10000"
            ),
            kind="never-compacts",
        )
