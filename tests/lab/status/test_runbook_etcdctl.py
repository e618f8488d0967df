"""The runbook's command for use without the control machine."""

import re

from etcdops.paths import ROOT
from tests.support.hosts import members


def test_runbook_etcdctl_command_reaches_every_member(cluster, hosts):
    runbook = (ROOT / "docs/runbook.md").read_text()
    (command,) = re.findall(r"/usr/local/bin/etcdctl (?:.*\\\n)+.*", runbook)
    first = members()[0]
    table = hosts.sh(first["name"], command.replace("ADDRESS", first["address"]))
    assert all(member["address"] in table for member in members())
