"""Checks of the configured etcd release and the releases that members run."""

import re
from collections.abc import Iterator

from etcdops.config.settings import Config
from etcdops.errors import Refused
from etcdops.formats.etcd.known_bugs import data_loss_bug
from etcdops.remote.hosts.facts import Facts, HostFacts


def known_bad_release(config: Config, facts: Facts) -> Iterator[Refused]:
    """Refuse if config.yaml specifies a release with a known data-loss bug.

    Hosts that already run that release are exempt.
    """
    version = config.cluster.version
    message = data_loss_bug(version)
    if not message:
        return
    hint = "set cluster.version to a newer release"
    existing = [fact for fact in facts.values() if fact.is_running or fact.has_data]
    if not existing:
        yield Refused(message, hint=hint, kind="bad-release")
    for fact in existing:
        if not fact.runs_foreign_etcd and fact.installed_version != version:
            yield fact.refused(message, hint, kind="bad-release")


def changed_since_adopt(facts: HostFacts) -> Iterator[Refused]:
    """Refuse if an adopted member's release has changed since its adoption.

    If the tool that still manages the member upgraded it, a deploy would start the
    older release on newer data.
    """
    version = facts.view.status.version if facts.view.status else ""
    if facts.runtime.is_adopted and version not in {"", facts.running_version}:
        manager = facts.runtime.manager or "someone"
        yield facts.refused(
            f"{manager} has changed its release to {version} since it was adopted",
            "`inv adopt`; then run the same command again",
            kind="release-changed",
        )


def would_never_compact(config: Config, facts: Facts) -> Iterator[Refused]:
    """Run ``never_compacts``, unless all members already run in revision mode.

    Earlier etcdops releases allowed the faulty combination, and `inv doctor` reports
    it.
    """
    if any(
        fact.running.get("ETCD_AUTO_COMPACTION_MODE") != "revision"
        for fact in facts.values()
    ):
        yield from never_compacts(config)


def never_compacts(config: Config) -> Iterator[Refused]:
    """Refuse a duration as the retention when auto-compaction-mode is revision.

    etcd would convert the duration to nanoseconds and keep that many revisions.
    """
    settings = config.cluster.all_settings
    retention = str(settings["auto-compaction-retention"])
    if settings["auto-compaction-mode"] == "revision" and not re.fullmatch(
        r"\+?[0-9]*", retention
    ):
        yield Refused(
            "auto-compaction-mode is revision, but auto-compaction-retention is"
            f" {retention}, which is not a number of revisions: etcd would never"
            " compact, and its quota would fill up",
            hint=(
                "in config.yaml, set cluster.settings.auto-compaction-retention to a"
                " number, such as 10000"
            ),
            kind="never-compacts",
        )
