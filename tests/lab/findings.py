"""What `doctor` and `check` have found, and a wrong clock for them to find."""

from __future__ import annotations

from tests.hosts import Done

OFF_CLOCK = (
    "#!/bin/sh\n[ \"$*\" = +%s.%N ] && exec /usr/bin/date -d '+3 seconds' +%s.%N\nexec"
    ' /usr/bin/date "$@"'
)
# as fast and as steady as the machine that the tests run on
MEASURED = {"disk", "peers", "leader"}


def findings(done: Done, check: str, level: str = "") -> list[tuple[str, str]]:
    """What a check has found: the member, then words and way out."""
    rows = [
        row
        for row in done.json()["findings"]
        if row["check"] == check and level in {"", row["level"]}
    ]
    return [(row["member"], f"{row['found']}; {row['do']}") for row in rows]


def states(done: Done) -> dict[str, str]:
    return {row["check"]: row["state"] for row in done.json()["checks"]}


def calm(done: Done) -> None:
    """Nothing needs care, but for what the machine that the tests run on is too slow
    for."""
    ill = {
        check for check, state in states(done).items() if state in {"error", "warning"}
    }
    assert ill <= MEASURED, done
    assert done.json()["well"] is (not ill)
    assert done.code == (5 if ill else 0), done
