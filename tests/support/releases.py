"""The etcd versions that change when etcdops supports a new minor release."""

from etcdops.formats.etcd.releases import (
    LATEST_PATCHES,
    SUPPORTED_MINORS,
    is_newer_minor,
    parse_version,
)

NEWEST = LATEST_PATCHES[SUPPORTED_MINORS[-1]]
UNSUPPORTED_MINOR = f"3.{parse_version(NEWEST)[1] + 1}"
UNSUPPORTED = f"{UNSUPPORTED_MINOR}.0"


def and_newer(*versions: str) -> list[str]:
    """Return ``versions``, followed by the latest patch of each newer minor release."""
    newer = [v for v in LATEST_PATCHES.values() if is_newer_minor(v, versions[-1])]
    return [*versions, *newer]
