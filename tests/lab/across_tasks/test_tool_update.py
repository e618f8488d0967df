"""A cluster of 0.5.0, between an update of etcdops and the next deploy."""

from __future__ import annotations

import pytest

from etcdops import paths
from tests.compatibility.stored import HERE, put_cluster
from tests.support.hosts import NAMES, Project
from tests.support.phrases import phrase


@pytest.mark.slow
def test_update_causes_no_warning_and_no_restart(hosts, tmp_path):
    hosts.bare()
    ours = Project(hosts, tmp_path)
    put_cluster(HERE / "stored-0.5.0", ours)
    hosts.each("systemctl daemon-reload")
    ours.inv("start").ok()
    pids = hosts.each("pidof etcd")
    note = phrase("its unit and scripts are from an earlier etcdops")

    # Other findings depend on the test machine.
    findings = ours.inv("doctor", "--json").stdout
    assert note in findings
    assert phrase("differs from config.yaml: ") not in findings
    assert phrase("nothing to do: ") in ours.inv("move-member", NAMES[0]).ok().stdout

    # A script without a recorded digest may be from a release that cannot log in.
    digests = "/etc/etcd/written.sha256"
    hosts.sh(NAMES[0], f"sed -i.kept '\\|{paths.BACKUP}$|d' {digests}")
    ours.refuses(3, task=("auth-enable", "--yes"), kind="schedule-outdated")
    hosts.sh(NAMES[0], f"mv {digests}.kept {digests}")

    ours.inv("auth-enable", "--yes").ok()
    hosts.each("systemctl start etcdops-backup.service")

    ours.inv("deploy").ok()
    assert note not in ours.inv("doctor", "--json").stdout
    assert hosts.each("pidof etcd") == pids
