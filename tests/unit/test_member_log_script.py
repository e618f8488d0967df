"""member-log.sh, which reports when etcd's warnings cannot be read."""

import pytest

from etcdops.host_scripts import HostScript
from etcdops.remote.hosts.script_report import Report
from tests.support.fakes.hosts import FakeHosts

pytestmark = pytest.mark.linux

SCRIPT = HostScript(("common", "member-log")).then(
    "member_pid=$1 member_unit=etcd.service; report_unseen_log"
)


@pytest.mark.parametrize(
    ("setting", "hides_warnings"),
    [
        ("ETCD_LOG_LEVEL=error", True),
        ("ETCD_LOG_LEVEL=panic", True),
        ("ETCD_LOG_LEVEL=fatal", True),
        ("ETCD_LOG_FORMAT=console", True),
        ("ETCD_LOG_OUTPUTS=/etcd.log", True),
        ("ETCD_LOG_LEVEL=warn", False),
        ("ETCD_LOG_FORMAT=json", False),
        ("ETCD_LOG_OUTPUTS=/etcd.log,stderr", False),
    ],
)
def test_setting_that_hides_warnings_is_reported(
    fake_hosts: FakeHosts, setting: str, hides_warnings: bool
) -> None:
    host = fake_hosts["etcd02"]
    pid = host.process("/usr/local/bin/etcd", ["etcd"])
    host.put(f"/proc/{pid}/environ", f"ETCD_NAME=etcd02\0{setting}\0")
    done = fake_hosts.run().fleet["etcd02"].run(SCRIPT, str(pid))
    expected = f"etcd runs with {setting}" if hides_warnings else ""
    assert Report(done.stdout).get("log_unseen", "") == expected
