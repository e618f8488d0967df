"""The PostgreSQL clusters that Patroni runs, as it describes them in etcd.

With authentication on, an older Patroni loses its login when a member restarts, and
takes that for a lost lock: PostgreSQL fails over. While Patroni is paused, the primary
stays.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass

from etcdops.clients import application
from etcdops.cluster import auth_state
from etcdops.etcd.etcdctl_output import parse_object
from etcdops.hosts.script_report import Report
from etcdops.runs.run import Run

PROGRAM = "patroni"
# The first releases of Patroni that log in again by themselves to keep their lock. etcd
# asks for a valid login there since 3.4.42, 3.5.28 and 3.6.9.
KEEPS_LOGIN = ((3, 3, 9), (4, 0, 8), (4, 1, 1))
# Patroni holds its lock with a lease, so the key `leader` exists only while it runs.
SCRIPT = r"""
get() { client --command-timeout=10s get "$@"; }
get_line() { get --print-value-only -- "$1" </dev/null | tr '\n\t' '  '; }
for prefix; do
    get --prefix --keys-only -- "$prefix" | sed -n 's|/leader$||p' |
        while IFS= read -r scope; do
            leader=$(get --print-value-only -- "$scope/leader" </dev/null)
            report "scope $scope" "$(get_line "$scope/config")"
            report "primary $scope" "$(get_line "$scope/members/$leader")"
        done
done
"""


@dataclass(frozen=True)
class Postgres:
    """A PostgreSQL cluster.

    ``scope``: how its keys begin. ``version``: of Patroni, '' if unknown.
    """

    scope: str
    paused: bool = False
    version: str = ""


def keeps_login(version: str) -> bool:
    """Whether this Patroni logs in again by itself.

    False for a version that cannot be read.
    """
    match = re.match(r"(\d+)\.(\d+)\.(\d+)", version)
    release = tuple(map(int, match.groups())) if match else ()
    of_its_minor = [known for known in KEEPS_LOGIN if known[:2] == release[:2]]
    return release >= (of_its_minor or KEEPS_LOGIN)[-1]


def parse(report: str) -> list[Postgres]:
    values = Report(report)
    clusters = []
    for about, config in values.items():
        kind, _, scope = about.partition(" ")
        if kind == "scope":
            primary = parse_object(values.get(f"primary {scope}", ""))
            paused = parse_object(config).get("pause") is True
            clusters.append(Postgres(scope, paused, str(primary.get("version", ""))))
    return clusters


def prefixes(run: Run) -> list[str]:
    """How the keys begin of every Patroni that client.add has given access."""
    return [
        client.prefix
        for client in application.read_all(run.keystore)
        if client.program == PROGRAM
    ]


def warn_of_restarts(run: Run) -> None:
    """Say which primaries a restart of the members would cost, and ask if there is a
    terminal.

    The first member that answers tells: in a dry run some may be down.
    """
    of_patroni = prefixes(run)
    if not of_patroni:
        return
    script = auth_state.IS_ON_SCRIPT + SCRIPT
    answers = run.fleet.try_all(
        lambda host: host.run_with_credentials(script, *of_patroni).stdout
    )
    report = next(iter(answers.values()), "")
    warning = describe(parse(report))
    if not warning or "on" not in Report(report):
        return
    if run.yes or run.dry_run or not sys.stdin.isatty():
        run.ui.warn(warning)
    else:
        run.confirm(warning, otherwise="no member was restarted")


def describe(clusters: Sequence[Postgres]) -> str:
    """What will happen, and what prevents it; '' if nothing will."""
    due = [
        cluster
        for cluster in clusters
        if not cluster.paused and not keeps_login(cluster.version)
    ]
    if not due:
        return ""
    return (
        f"Patroni {due[0].version or 'before 4.1.1'} loses its login when members"
        " restart, and PostgreSQL may fail over"
        f" ({', '.join(cluster.scope for cluster in due)}); patronictl pause prevents"
        " that; afterwards: patronictl resume"
    )
