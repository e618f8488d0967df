"""restore and recover must not cause a split brain with a stale config.yaml."""

import json

import pytest

from tests.support.cluster.members import address
from tests.support.hosts import Hosts, Project

NEW_HOSTS = {"etcd02": "etcd04", "etcd03": "etcd05"}
RESTORE, RECOVER = ("restore", "latest", "--yes"), ("recover", "--yes")


@pytest.mark.slow
def test_restore_and_recover_refuse_a_stale_config(ours: Project, five: Hosts) -> None:
    config = ours.directory / "config.yaml"
    old = config.read_text()
    for name, host in NEW_HOSTS.items():
        ours.inv("replace-member", name, f"--address={address(host)}", "--yes").ok()
    ours.inv("backup").ok()
    new = config.read_text()
    moved = [f"{address(host)}:2380" for host in NEW_HOSTS.values()]
    config.write_text(old)
    ours.refuses(3, *moved, task=RESTORE, kind="other-address")

    plain = json.loads(new)
    plain["cluster"]["tls"] = False
    config.write_text(json.dumps(plain))
    ours.refuses(3, task=RESTORE, kind="other-tls-mode")

    # This config predates the other members, and its only member is stopped.
    alone = json.loads(new)
    alone["members"] = alone["members"][:1]
    config.write_text(json.dumps(alone))
    five.sh("etcd01", "systemctl stop etcd")
    running = [f"https://{address(host)}:2379" for host in NEW_HOSTS.values()]
    for task in (RESTORE, RECOVER):
        ours.refuses(3, *running, task=task, kind="not-in-config")

    config.write_text(old)
    for host in NEW_HOSTS.values():  # a temporary power loss in one rack
        five.lab.off(host)
    ours.refuses(3, *moved, task=RECOVER, kind="other-address")
