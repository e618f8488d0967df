"""The tasks lab.*: practice hosts, and a demonstration that leaves a cluster with a
verified backup."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from contextlib import closing

from etcdops import atomic_file, paths
from etcdops.atomic_file import NewFile
from etcdops.backup import create, verify
from etcdops.config.load import load_config
from etcdops.deploy import deploy
from etcdops.errors import Refused
from etcdops.keys import key_tasks
from etcdops.lab import archives
from etcdops.lab.lab import HOSTS, Lab, config_text
from etcdops.lab.machine import Machine
from etcdops.runs.run import Run
from etcdops.runs.upkeep_record import LastRun
from etcdops.status import status as health

CONFIG = paths.LAB / "config.yaml"
COLUMNS = ("name", "address", "power", "release", "kind")  # of ``Machine``


def open_lab(run: Run) -> Lab:
    """The lab of this project, which reports its progress through ``run``."""
    return Lab(paths.LAB, run.ui.line, HOSTS)


def up(run: Run, hosts: int, releases: str, *, plain: bool = False) -> None:
    """Start the hosts, and write a config.yaml for them.

    ``releases``: code names of Debian, separated by commas.
    """
    machines = _up(run, hosts, re.findall(r"[^\s,]+", releases), plain=plain)
    login = open_lab(run).login
    run.ui.result(f"to log in to {machines[0].name}: {_sudo()}{login}")
    run.ui.result(f"to use these hosts: {_command('deploy')}")
    listed = load_config(CONFIG).names
    for machine in machines:
        if machine.name not in listed:
            add = f"inv add-member {machine.name} --address={machine.address}"
            run.ui.result(f"{machine.name} is not in this file; {add}")


def _sudo() -> str:
    """What a command needs before it: the files in lab/ belong to root. sudo passes no
    ETCDOPS_CONFIG on."""
    return "sudo " if "SUDO_USER" in os.environ else ""


def _command(task: str) -> str:
    """What runs ``task`` on the cluster of the lab."""
    return f"{_sudo()}inv -f {shlex.quote(str(CONFIG))} {task}"


def _up(
    run: Run, hosts: int, releases: Sequence[str] = (), *, plain: bool = False
) -> list[Machine]:
    run.ui.step("Start the lab")
    lab = open_lab(run)
    fresh = not lab.status()
    machines = lab.up(hosts, releases, plain=plain)
    if fresh or not CONFIG.exists():
        _write_config(run, machines[:hosts])
    # status would end with the errors of an earlier lab, and the demonstration with it
    if fresh:
        LastRun.path(load_config(CONFIG)).unlink(missing_ok=True)
    for machine in machines:
        run.ui.result("  ".join(_row(machine).values()))
    return machines


def _row(machine: Machine) -> dict[str, str]:
    return {column: getattr(machine, column) for column in COLUMNS}


def status(run: Run) -> None:
    rows = [_row(machine) for machine in open_lab(run).status()]

    def show() -> None:
        if rows:
            run.ui.table(("host", *COLUMNS[1:]), [tuple(row.values()) for row in rows])
        else:
            run.ui.result("the lab is down: there are no hosts; inv lab.up")

    run.emit(rows, show)


def down(run: Run) -> None:
    open_lab(run).down()
    run.ui.result("the hosts are deleted; the image and the folder lab/ stay")


def off(run: Run, name: str) -> None:
    open_lab(run).off(name)
    run.ui.result(f"{name} is off; inv lab.on {name} starts it again")


def on(run: Run, name: str) -> None:
    open_lab(run).on(name)
    run.ui.result(f"{name} is on and answers")


def cut(run: Run, name: str) -> None:
    open_lab(run).cut(name)
    run.ui.result(
        f"{name} runs without a network; inv lab.heal {name} connects it again"
    )


def heal(run: Run, name: str) -> None:
    open_lab(run).heal(name)
    run.ui.result(f"{name} is connected to the network again")


def demo(run: Run) -> None:
    """Start hosts, deploy a cluster, write and read a key, and make and verify a
    backup: each with the task that users have for it."""
    if owner := open_lab(run).other_owner:
        raise Refused(
            f"the lab on this machine, and the cluster on it, belong to {owner}",
            hint=(
                "run this command there; or delete these hosts with inv lab.down, then"
                " run it here again"
            ),
            kind="lab-of-other-checkout",
        )
    _up(run, 3)
    with closing(Run(CONFIG, run.ui, command=run.command)) as cluster:
        deploy.deploy(cluster)
        health.status(cluster)
        cluster.ui.step("Write a key, and read it")
        key_tasks.put(cluster, "/demo/hello", "world")
        key_tasks.get_all(cluster, "/demo/")
        create.backup(cluster)
        verify.verify(cluster, "latest", with_drill=True)
    run.ui.result(
        f"to try the cluster: {_command('status')}; to delete it: {_sudo()}inv lab.down"
    )


def _write_config(run: Run, machines: Sequence[Machine]) -> None:
    run.ui.step("Get the newest etcd that need not be built")
    version, archive = archives.newest(run.ui.line)
    run.ui.line(f"etcd {version}")
    text = config_text(machines, version, archive)
    atomic_file.write([NewFile(CONFIG, text.encode(), 0o644)])
