"""Read the findings of `doctor` and `check`, and fake a skewed clock for them."""

from tests.support.hosts import Done

OFF_CLOCK = (
    "#!/bin/sh\n[ \"$*\" = +%s.%N ] && exec /usr/bin/date -d '+3 seconds' +%s.%N\nexec"
    ' /usr/bin/date "$@"'
)
# These checks depend on the speed and load of the test machine.
MEASURED = {"disk", "peers", "leader"}


def findings(done: Done, check: str, level: str = "") -> list[tuple[str, str]]:
    """Return a check's findings as ``(member, "finding; advice")`` pairs."""
    rows = [
        row
        for row in done.json()["findings"]
        if row["check"] == check and level in {"", row["level"]}
    ]
    return [(row["member"], f"{row['found']}; {row['do']}") for row in rows]


def states(done: Done) -> dict[str, str]:
    return {row["check"]: row["state"] for row in done.json()["checks"]}


def calm(done: Done) -> None:
    """Assert that only checks that depend on the machine's speed report problems."""
    ill = {
        check for check, state in states(done).items() if state in {"error", "warning"}
    }
    assert ill <= MEASURED, done
    assert done.json()["well"] is (not ill)
    assert done.code == (5 if ill else 0), done
