"""The settings of etcd that a new cluster gets, unless config.yaml says otherwise."""

from __future__ import annotations

from etcdops.formats.etcd.releases import parse_version


def default_settings(version: str) -> dict[str, str]:
    """Settings that a production cluster needs and that are not etcd's defaults in this
    release.

    Sources: etcd's operations guide, and its CHANGELOG for the release that added or
    removed each flag. ``settings`` in config.yaml override them.
    """
    number = parse_version(version)
    settings = {
        "log-outputs": "stderr",  # the journal
        # also answers before the member is ready
        "listen-metrics-urls": "http://127.0.0.1:2381",
        # without it, old revisions fill the quota, and then writes stop
        "auto-compaction-mode": "periodic",
        "auto-compaction-retention": "10h",
    }
    # the default of 3.6; the old one, 100000, needs more memory and a longer start
    if number < (3, 6):
        settings["snapshot-count"] = "10000"
    if number < (3, 5):
        settings["logger"] = "zap"
        settings["pre-vote"] = "true"
        settings["experimental-initial-corrupt-check"] = "true"
    elif number < (3, 6):
        settings["experimental-initial-corrupt-check"] = "true"
        if number >= (3, 5, 5):
            settings["experimental-compact-hash-check-enabled"] = "true"
    else:
        settings["feature-gates"] = "CompactHashCheck=true,InitialCorruptCheck=true"
    return settings
