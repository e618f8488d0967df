"""The timer of upkeep, on a host that is no member and has this project, a Python and a
key for the others."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator

import pytest

from tests.hosts import Hosts
from tests.lab.conftest import NewProject
from tests.lab.operators_host import (
    HOME,
    INV,
    OPERATOR,
    install_on_operators_host,
)

pytestmark = pytest.mark.slow

TIMER = "etcdops-upkeep-test-*.timer"
TRACES = (
    "find /etc /home/ops /run -xdev -name 'etcdops-*-test*'; find /var -name"
    " 'stamp-etcdops*'"
)
# The hosts have no PAM module that would do this at a login.
USER_MANAGER = "[Service]\nEnvironment=XDG_RUNTIME_DIR=/run/user/%i"


@pytest.fixture
def operator(hosts: Hosts, project: NewProject) -> Iterator[str]:
    """The command ./inv there, for a cluster that runs."""
    new = project()
    new.inv("deploy").ok()
    with hosts.more(4):
        install_on_operators_host(new)
        yield INV


@pytest.mark.parametrize("user", ["root", "ops"])
def test_it_runs_upkeep_and_leaves_nothing(
    operator: str, hosts: Hosts, user: str
) -> None:
    option = "" if user == "root" else "--user"
    if option:
        hosts.put(
            OPERATOR,
            "/run/systemd/system/user@.service.d/test.conf",
            USER_MANAGER,
            0o644,
        )
        hosts.sh(
            OPERATOR, f"systemctl daemon-reload; systemctl start user@$(id -u {user})"
        )

    def sh(script: str) -> str:
        script = f"export XDG_RUNTIME_DIR=/run/user/$(id -u); cd /; {script}"
        return hosts.sh(OPERATOR, f"su {user} -s /bin/sh -c {shlex.quote(script)}")

    before = hosts.sh(OPERATOR, TRACES)
    said = sh(f"{operator} upkeep.schedule 2>&1")
    assert "done: upkeep runs every 6 h" in said
    assert ("lingering is off" in said) == bool(option)
    assert "nothing to do: upkeep runs every 6 h" in sh(f"{operator} upkeep.schedule")
    assert "etcdops-upkeep-test" in sh(f"systemctl {option} list-timers")
    sh(f"systemctl {option} start $(systemctl {option} show -P Unit '{TIMER}')")
    assert json.loads(sh(f"cat '{HOME}'/.etcdops/upkeep-test.json"))["exit_code"] == 0
    assert sh(f"{operator} upkeep --json").count('"job"') == 0

    turn_on = 's/^{/{"backup": {"continuous": {"keep": "7d"}}, /'
    sh(f"sed -i '{turn_on}' '{HOME}/operator.yaml'")
    assert "a service stores the log" in sh(f"{operator} upkeep.schedule")
    hosts.eventually(lambda: "recovery window" in sh(f"{operator} snapshot.list"))
    process = f"systemctl {option} show -P MainPID 'etcdops-log-*'"
    first = sh(process)
    sh(f"kill {first}")
    hosts.eventually(lambda: sh(process) not in ("", "0", first))

    assert sh(f"{operator} upkeep.unschedule").startswith("done: ")
    assert sh(f"{operator} upkeep.unschedule") == "nothing to do"
    assert hosts.sh(OPERATOR, TRACES) == before
