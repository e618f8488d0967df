"""What a task reports as done survives a power cut that loses unsynced writes.

tests/chaos/test_power_loss.py also cuts the power within tasks.
"""

from pathlib import Path

import pyrage
import pytest

from tests.support.cluster import kept
from tests.support.cluster.members import address, reread
from tests.support.disks import on_disks
from tests.support.hosts import Hosts, Project, members
from tests.support.scenarios import life
from tests.support.scenarios.aged_store import SET_UP_SERVER, USER

pytestmark = pytest.mark.loop

# The first task of each stage in the cluster's life, and the number of hosts it uses
STAGES = {
    "gen-ca": 4,
    "snapshot.prune": 3,
    "client.add": 3,
    "add-member": 5,
    "upgrade": 3,
    "destroy": 3,
}


def stage_from(first: str) -> list[life.Case]:
    tasks = [case.command.split()[0] for case in life.LIFE]
    start = tasks.index(first)
    end = min((n for n in map(tasks.index, STAGES) if n > start), default=None)
    return life.LIFE[start:end]


def test_cluster_and_sftp_backup_survive_a_power_cut(
    hosts: Hosts, tmp_path: Path
) -> None:
    """The member, the SFTP server and the control machine lose power together."""
    directory, usb = tmp_path / "project", tmp_path / "usb"
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "age.txt").write_text(f"{identity}\n")
    backup = {
        "sftp": {"host": address("etcd02"), "user": USER, "path": "prod"},
        "age": {
            "recipients": [str(identity.to_public())],
            "identity": str(tmp_path / "age.txt"),
        },
        "include_folder": True,
    }
    hosts.bare()
    with on_disks(hosts, 2, ["etcd01"], directory, usb) as power:
        hosts.sh("etcd02", SET_UP_SERVER)
        project = Project(
            hosts,
            directory,
            members=members("etcd01"),
            backup=backup,
            ssh={"connect_timeout": 10},
        )
        power.sync()
        project.inv("deploy").ok()
        kept.fill(project, "before")
        project.inv("backup", f"{usb}/copies/").ok()

        lost = power.cut()

        assert not lost, "\n".join(lost)
        project.inv("snapshot.verify", "latest").ok()
        hosts.eventually(lambda: project.inv("health").code == 0)
        assert f"{kept.PREFIX}before/000" in kept.keys(project)


@pytest.mark.fault
@pytest.mark.parametrize("first", STAGES)
def test_every_task_survives_a_power_cut_after_it(
    five: Hosts, tmp_path: Path, first: str
) -> None:
    """The project directory and its local store are on separate disks."""
    directory = tmp_path / "project"
    # The last stage resets the hosts, which would unmount the data disk of etcd01.
    data_disks = ["etcd03"] if first == "destroy" else ["etcd01", "etcd03"]
    five.bare()
    with on_disks(
        five, STAGES[first], data_disks, directory, directory / "backup"
    ) as power:
        project = life.new_project(five, directory)
        if first != "gen-ca":
            project.inv("deploy").ok()
            life.back_up(project)
        wrong = []
        for case in stage_from(first):
            words = case.prepare(project)
            power.sync()
            life.inv(project, *words, "--yes")
            if life.MOVED in words:  # a boot would undo the change of address
                continue
            lost = power.cut()
            print(case.command, *lost, sep="\n  ", flush=True)
            wrong += [f"{case.command}: {line}" for line in lost]
            if words[0] == "adopt":
                five.each("systemctl start kubelet")
                five.eventually(lambda: project.inv("health").code == 0)
            elif words[0] != "deploy":
                reread(project)
        assert not wrong, "\n".join(wrong)
        project.inv("health").ok()
