"""Inspect what a `deploy` changed, and check that a second one changes nothing."""

from tests.support.hosts import NAMES, Done, Project
from tests.support.phrases import phrase


def shown(done: Done) -> list[str]:
    """Return the changes that a real run printed, in the format of --dry-run."""
    by_host: dict[str, list[str]] = {"here": [], **{name: [] for name in NAMES}}
    for line in done.stderr.splitlines():
        text = line.removeprefix("    ")
        if text == line or text.startswith(phrase("the certificates expire on")):
            continue
        hosts = [word for word in text.split() if word in NAMES]
        change = text.split("  ", 1)[-1].strip() if hosts else text
        for name in hosts:
            by_host[name].append(f"{name}  {change}")
        if not hosts:
            action, rest = text.split(maxsplit=1)
            by_host["here"].append(f"here  {action} pki/{rest}")
    return [line for lines in by_host.values() for line in lines]


def settled(project: Project) -> None:
    """Assert that another deploy has nothing to do and touches nothing."""
    before = project.hosts.listing()
    again = project.inv("deploy", "--json").ok()
    assert again.json()["changes"] == []
    assert shown(again) == []
    assert project.hosts.listing() == before
