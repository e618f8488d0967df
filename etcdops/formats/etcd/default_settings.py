"""The etcd settings that a new cluster gets unless config.yaml overrides them."""

from etcdops.formats.etcd.releases import parse_version


def default_settings(version: str) -> dict[str, str]:
    """Return the production settings that differ from this release's defaults.

    The sources are etcd's operations guide and, for the release that added or removed
    each flag, its CHANGELOG.
    """
    number = parse_version(version)
    settings = {
        "log-outputs": "stderr",  # the journal
        # This port responds even before the member is ready.
        "listen-metrics-urls": "http://127.0.0.1:2381",
        # Without compaction, old revisions fill the quota and etcd rejects writes.
        "auto-compaction-mode": "periodic",
        "auto-compaction-retention": "10h",
    }
    # Use 3.6's default. The earlier default, 100000, needs more memory and slows down
    # startup.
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
