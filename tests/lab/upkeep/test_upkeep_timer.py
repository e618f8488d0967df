"""The `upkeep` timer on a non-member host with the project, Python and an SSH key."""

import json
import re
import shlex
from collections.abc import Iterator

import pytest

from tests.support.hosts import Hosts
from tests.support.machines.operators_host import (
    HOME,
    INV,
    OPERATOR,
    install_on_operators_host,
)
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

TIMER = "etcdops-upkeep-test-*.timer"
NOTHING_TO_DO = phrase("nothing to do")
TRACES = (
    "find /etc /home/ops /run -xdev -name 'etcdops-*-test*'; find /var -name"
    " 'stamp-etcdops*'"
)
# The hosts have no PAM module that sets this variable at login.
USER_MANAGER = "[Service]\nEnvironment=XDG_RUNTIME_DIR=/run/user/%i"


@pytest.fixture
def operator(hosts: Hosts, project: NewProject) -> Iterator[str]:
    """Deploy a cluster, and yield the ./inv command of the operator's host."""
    new = project()
    new.inv("deploy").ok()
    with hosts.more(4):
        install_on_operators_host(new)
        yield INV


@pytest.mark.parametrize("user", ["root", "ops"])
def test_timer_runs_upkeep_and_unschedule_leaves_no_files(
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
    assert "6 h" in said
    assert phrase("WAL archiving is off") in said
    assert phrase("the WAL archiver") not in said
    for text in (said, sh(f"{operator} status 2>&1 || :")):
        assert (phrase("lingering is off") in text) == bool(option)
    assert NOTHING_TO_DO in sh(f"{operator} upkeep.schedule")
    assert "etcdops-upkeep-test" in sh(f"systemctl {option} list-timers")
    sh(f"systemctl {option} start $(systemctl {option} show -P Unit '{TIMER}')")
    assert json.loads(sh(f"cat '{HOME}'/.etcdops/upkeep-test.json"))["exit_code"] == 0
    assert sh(f"{operator} upkeep --json").count('"job"') == 0

    turn_on = 's/^{/{"backup": {"continuous": {"keep": "7d"}}, /'
    sh(f"sed -i '{turn_on}' '{HOME}/operator.yaml'")
    assert phrase("the WAL archiver is running as a service") in sh(
        f"{operator} upkeep.schedule"
    )
    hosts.eventually(
        lambda: phrase("recovery window") in sh(f"{operator} snapshot.list")
    )
    process = f"systemctl {option} show -P MainPID 'etcdops-log-*'"
    first = sh(process)
    sh(f"kill {first}")
    hosts.eventually(lambda: sh(process) not in ("", "0", first))

    sh(f"{operator} upkeep.unschedule")
    assert sh(f"{operator} upkeep.unschedule") == NOTHING_TO_DO
    assert hosts.sh(OPERATOR, TRACES) == before


@pytest.mark.timeout(600)
def test_failing_archiver_service_is_reported_and_restarted(
    operator: str, hosts: Hosts
) -> None:
    def sh(script: str) -> str:
        return hosts.sh(OPERATOR, f"export HOME=/root; cd '{HOME}'; {script}")

    def inv(task: str) -> str:
        return sh(f"PATH=$PATH:/root/bin {operator} {task} 2>&1; echo exit $?")

    def configure(**backup: object) -> None:
        config = json.dumps(json.loads(sh("cat operator.yaml")) | {"backup": backup})
        sh(f"echo {shlex.quote(config)} >operator.yaml")

    # The credential process is on the shell's PATH, but not on the service's.
    sh("systemctl set-environment AWS_EC2_METADATA_DISABLED=true")
    hosts.put(OPERATOR, "/root/bin/vault", "#!/bin/sh\nexit 1")
    hosts.put(OPERATOR, "/root/.aws/config", "[default]\ncredential_process = vault")
    configure(s3={"bucket": "backups", "endpoint": "http://127.0.0.1:9000"})
    assert phrase("use an absolute path") in inv("upkeep.schedule")

    configure(continuous={"keep": "7d", "every": "2s"})
    assert phrase("the WAL archiver is running as a service") in inv("upkeep.schedule")
    unit = sh("systemctl show -P Id 'etcdops-log-*'")
    process = f"systemctl show -P MainPID {unit}"
    first = sh(process)
    assert NOTHING_TO_DO in inv("upkeep.schedule")
    assert sh(process) == first

    sh("mount --bind backups/log backups/log; mount -o remount,ro,bind backups/log")
    hosts.eventually(lambda: '"has_lasted": true' in sh("cat .etcdops/archiver-*"), 120)
    assert re.search(phrase("backup --follow failed") + ".*Read-only", inv("status"))
    said = inv("upkeep.schedule")
    warning = phrase("is running, but cannot archive the WAL")
    assert re.search(f"{warning}.*Read-only.*exit 1", said, re.DOTALL)
    second = sh(process)
    assert second != first

    drop_in = f"/etc/systemd/system/{unit}.d/keys.conf"
    hosts.put(OPERATOR, drop_in, "[Service]\nEnvironmentFile=/root/keys.env", 0o644)
    sh("echo KEY=rotated >/root/keys.env; systemctl daemon-reload")
    hosts.eventually(lambda: sh(process) not in ("0", second), 120)
    sh("umount backups/log")
    hosts.eventually(lambda: inv("status").endswith("exit 0"), 120)
