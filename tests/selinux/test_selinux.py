"""A member's life cycle on a machine that enforces SELinux."""

from etcdops import paths
from tests.selinux.machine import NEW, Machine
from tests.support.phrases import phrase

# /var/lib/etcd is omitted: it is another path to /data/etcd, for which the policy
# expects different labels.
WRONG_LABELS = (
    "restorecon -nvR /etc/etcd /etc/systemd/system /opt /usr/local /var/lib/etcdops"
    " /data"
)
DENIALS = "sed -n '/avc: *denied/p' /var/log/audit/audit.log"
SPARE_THE_PROCESSOR = "systemctl stop etcdops-times.timer"
# The policy does not allow etcd to run in this domain.
CONFINE = rf"""
mkdir -p {paths.DROP_INS}
printf '[Service]\nSELinuxContext=system_u:system_r:sshd_t:s0\nRestart=no\n' \
    >{paths.DROP_INS}/test.conf
systemctl daemon-reload && ! systemctl restart etcd
"""


def test_deploy_backup_restore_and_upgrade(machine: Machine) -> None:
    state = machine.sh("getenforce; systemctl is-active auditd")
    assert state == ["Enforcing", "active"]
    machine.inv("deploy").ok()
    machine.sh(SPARE_THE_PROCESSOR)

    machine.inv("put", "/kept", "before").ok()
    machine.inv("backup").ok()
    machine.inv("put", "/kept", "after").ok()
    machine.inv("restore", "latest", "--yes").ok()
    machine.inv("upgrade", NEW, "--no-canary").ok()
    assert machine.inv("get", "/kept").ok().lines == ["before"]
    assert machine.sh(DENIALS) == []
    assert machine.sh(WRONG_LABELS) == []

    machine.sh(CONFINE)
    machine.inv("status").failed(5, phrase("SELinux denied") + " etcd ")
