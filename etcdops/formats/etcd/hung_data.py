"""A member's data directory that does not respond, as hung-data.sh reports it."""

from collections.abc import Mapping

from etcdops.errors import HostError


class HungData(HostError):
    """A host that cannot be inspected, because its data disk does not respond."""


def require_responsive_data(report: Mapping[str, str]) -> None:
    if seconds := report.get("hung"):
        raise HungData(
            f"its data directory has not responded for {seconds} s, so its disk or"
            " mount is hung",
            hint="repair the disk, because a restart does not help",
        )
