"""Known bugs and end-of-life dates of etcd releases.

The sources are etcd's CHANGELOG, README, blog and security advisories.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from etcdops.formats.etcd.releases import parse_version


@dataclass(frozen=True)
class KnownBug:
    """A bug in an etcd release.

    Attributes:
        what: The bug's key in ``BUGS`` or ``MINOR_BUGS``. Messages use ``describe``.
        fixed_in: The first release without the bug.
    """

    what: str
    fixed_in: str

    @property
    def affects_adding_members(self) -> bool:
        """Whether the bug appears only after a learner has been promoted."""
        return self.what in {PROMOTION_IS_LOST, STOPS_AFTER_PROMOTION}

    def describe(self, release: str) -> str:
        """Return a clause that states what the bug does in ``release``."""
        return f"{release} {self.what}"

    def describe_with_fix(self, release: str) -> str:
        """Describe the bug in ``release``, and name the release that fixes it."""
        return f"{self.describe(release)}; this is fixed in {self.fixed_in}"


PROMOTION_IS_LOST = (
    "fails to persist the promotion of a learner, which can break an upgrade to 3.6"
)
STOPS_AFTER_PROMOTION = "may fail to start after a learner is promoted"
HTTP_PORT = "listen-client-http-urls"
ACCEPTS_REVOKED = (
    f"accepts revoked certificates when {HTTP_PORT} is set (GHSA-3wh4-j44w-pg92)"
)
# For each bug and affected minor release, the first release with the bug and the first
# release with the fix.
BUGS = {
    "is older than 3.4.22, and etcd does not recommend that for production": {
        "3.4.0": "3.4.22"
    },
    "is older than 3.5.6, and etcd does not recommend that for production": {
        "3.5.3": "3.5.6"
    },
    PROMOTION_IS_LOST: {"3.5.0": "3.5.20"},
    STOPS_AFTER_PROMOTION: {"3.6.0": "3.6.4"},
    "can damage data when a member is defragmented while it receives a snapshot": {
        "3.4.0": "3.4.38",
        "3.5.0": "3.5.23",
        "3.6.0": "3.6.5",
    },
    "allows only root to run health checks when authentication is enabled": {
        "3.4.42": "3.4.43",
        "3.5.28": "3.5.29",
        "3.6.9": "3.6.10",
    },
    # The affected releases of 3.5 and 3.6 already get a later entry's warning.
    "lets clients bypass authorization (CVE-2026-33413, CVE-2026-33343, and PrevKv in"
    " transactions)": {"3.4.0": "3.4.44"},
    ACCEPTS_REVOKED: {"3.5.0": "3.5.32", "3.6.0": "3.6.13"},
    "has vulnerabilities (GHSA-6vch: unbounded TLS handshakes; GHSA-xg4h: watches)": {
        "3.5.0": "3.5.33",
        "3.6.0": "3.6.14",
        "3.7.0": "3.7.1",
    },
    "may fail to start after a power failure if it has just received a snapshot (etcd"
    " issue 22340)": {
        "3.5.0": "3.5.35",
        "3.6.0": "3.6.15",
        "3.7.0": "3.7.2",
    },
    "can report a wrong hash of its data while it receives a snapshot": {
        "3.5.0": "3.5.35",
        "3.6.0": "3.6.16",
        "3.7.0": "3.7.3",
    },
    "can send messages to other members in the wrong order": {"3.7.0": "3.7.3"},
    "lets any user disable authentication while the quota is full (etcd pull request"
    " 22386)": {"3.5.0": "3.5.36"},
}
# These bugs get a note instead of a warning, because etcd has not published an advisory
# for them.
_UNTIL_DECEMBER_2026 = {"3.5.0": "3.5.37", "3.6.0": "3.6.18", "3.7.0": "3.7.5"}
MINOR_BUGS = {
    "can revert to its old database if the power fails right after a defragmentation"
    " by a tool other than etcdops": _UNTIL_DECEMBER_2026,
    "treats a request for one key with an empty range_end as a request for all keys"
    " from that one on": _UNTIL_DECEMBER_2026,
}
LOSES_DATA = (
    "loses data when a member is killed under load (etcd issue 13766, fixed in 3.5.3)"
)
END_OF_LIFE = {"3.4": "3.4 gets no more bug fixes (its support ended in June 2026)"}


def known_bugs(version: str, settings: Collection[str] = ()) -> tuple[KnownBug, ...]:
    """Return the known bugs that affect a release with these settings.

    The result does not include the bug that ``data_loss_bug`` reports.
    """
    return tuple(
        bug
        for bug in _bugs_in_release(BUGS, version)
        if bug.what != ACCEPTS_REVOKED or HTTP_PORT in settings
    )


def first_release_without(bugs: Iterable[KnownBug]) -> str:
    """Return the oldest release that fixes all of these bugs, or '' for no bugs."""
    return max((bug.fixed_in for bug in bugs), key=parse_version, default="")


def minor_bugs(version: str) -> list[KnownBug]:
    return _bugs_in_release(MINOR_BUGS, version)


def _bugs_in_release(
    bugs: Mapping[str, Mapping[str, str]], version: str
) -> list[KnownBug]:
    number = parse_version(version)
    return [
        KnownBug(what, fixed)
        for what, releases in bugs.items()
        for first, fixed in releases.items()
        if parse_version(first) <= number < parse_version(fixed)
    ]


def data_loss_bug(version: str) -> str:
    """Describe the data loss bug that makes a release unusable, or return ''."""
    if (3, 5, 0) <= parse_version(version) <= (3, 5, 2):
        return f"etcd {version} {LOSES_DATA}"
    return ""
