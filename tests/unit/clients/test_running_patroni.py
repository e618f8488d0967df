"""Which primaries a restart of the members costs while authentication is on."""

from __future__ import annotations

import pytest
from etcdops.clients.running_patroni import Postgres

from etcdops.clients import running_patroni

OLD = 'primary /service/demo\t{"role": "master", "version": "3.0.2", "timeline": 1} '
NEW = 'primary /service/demo\t{"role": "primary", "version": "4.1.5"} '
PAUSED = 'scope /service/demo\t{"pause": true, "ttl": 30} '
RUNS = 'scope /service/demo\t{"ttl": 30} '


@pytest.mark.parametrize(
    ("lines", "clusters", "says"),
    [
        ([], [], ""),
        (
            [RUNS, OLD],
            [Postgres("/service/demo", False, "3.0.2")],
            "Patroni 3.0.2 loses its login",
        ),
        ([PAUSED, OLD], [Postgres("/service/demo", True, "3.0.2")], ""),
        ([RUNS, NEW], [Postgres("/service/demo", False, "4.1.5")], ""),
        (["scope /a/b\t"], [Postgres("/a/b")], "Patroni before 4.1.1 loses its login"),
        (
            ["scope /a/b\tnull", "primary /a/b\t{"],
            [Postgres("/a/b")],
            "Patroni before 4.1.1 loses its login",
        ),
    ],
    ids=["none", "old", "paused", "logs in again", "no config yet", "damaged"],
)
def test_what_a_restart_costs(
    lines: list[str], clusters: list[Postgres], says: str
) -> None:
    assert running_patroni.parse("\n".join(["on\tyes", *lines, ""])) == clusters
    text = running_patroni.describe(clusters)
    assert text.startswith(says) and bool(text) is bool(says)


@pytest.mark.parametrize(
    "version", ["3.3.9", "4.0.8", "4.0.10", "4.1.1", "4.2.0", "5.0.0"]
)
def test_logs_in_again_by_itself(version: str) -> None:
    assert running_patroni.keeps_login(version)


@pytest.mark.parametrize(
    "version", ["", "3.0.2", "3.2.99", "3.3.8", "4.0.7", "4.1.0", "4.1"]
)
def test_loses_its_login(version: str) -> None:
    assert not running_patroni.keeps_login(version)
