"""Break members, and repair them by doing only what a printed plan says."""

import re
import shlex
import subprocess
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from etcdops import paths
from tests.support.cluster.advice import answered, printed_routes
from tests.support.cluster.members import address
from tests.support.hosts import Project
from tests.support.phrases import phrase
from tests.support.terminal import Terminal, visible_lines

FAULTS = ("stopped", "unreachable", "frozen", "cut off", "empty", "damaged", "full")
FILLER = f"{paths.STATE_DIR}/filler"
SMALL_DISK = f"mount -t tmpfs -o size=900m,mode=700 tmpfs {paths.STATE_DIR}"
NAME = r"\betcd0\d\b"


def screen(project: Project, *words: str) -> list[str]:
    """Return the lines that a task with a plan leaves on an 80-column terminal."""
    terminal = Terminal(80)
    try:
        process = subprocess.Popen(
            [project.program, *words],
            env={**project.environment, "TERM": "xterm"},
            stdin=subprocess.DEVNULL,
            stdout=terminal.device,
            stderr=terminal.device,
        )

        def has_ended() -> bool:
            terminal.read()
            return process.poll() is not None

        project.hosts.eventually(has_ended)
        terminal.read()
        assert "  1. " in terminal.received
        return "\n".join(visible_lines(terminal.received)).rstrip().split("\n")
    finally:
        terminal.close()


@dataclass
class Outage:
    """The faults of a cluster, each of which stays until a step of the plan removes it.

    Attributes:
        manual: For each manual procedure, a fragment of its step and a function that
            performs it for the members that the step names.
    """

    project: Project
    data: str = paths.DATA_DIR
    stop: str = "systemctl stop etcd"
    start: str = "systemctl start --no-block etcd"
    manual: Mapping[str, Callable[[list[str]], object]] = field(default_factory=dict)
    faults: dict[str, str] = field(default_factory=dict)

    @property
    def names(self) -> list[str]:
        return [member["name"] for member in self.project.config["members"]]

    def cause(self, *faults: str) -> None:
        """Give the first members one fault each."""
        hosts = self.project.hosts
        self.faults = dict(zip(self.names, faults, strict=False))
        for name, fault in self.faults.items():
            if fault.startswith("full"):  # this restart still needs the quorum
                hosts.change_disk(name, SMALL_DISK)
        for name, fault in self.faults.items():
            if fault == "unreachable":
                hosts.lab.off(name)
            else:
                hosts.sh(name, self._script(name, fault))

    def _script(self, name: str, fault: str) -> str:
        database = f"{self.data}/member/snap/db"
        damage = f"dd if=/dev/zero of={database} bs=4096 count=4 conv=notrunc"
        fill = f"cat /dev/zero >{FILLER}; truncate -s -2M {FILLER}"
        return {
            "healthy": "true",
            "stopped": self.stop,
            "disabled": "systemctl disable --now etcd",
            "frozen": "kill -STOP $(pgrep -x etcd)",
            "cut off": self._routes("add", name),
            "empty": f"{self.stop}; rm -r {self.data}/member",
            "unmounted": f"{self.stop}; mv {self.data}/member {self.data}.unmounted",
            "reinstalled": "systemctl disable --now etcd; rm -rf /etc/etcd /opt/etcd/*"
            f" {paths.UNIT} {paths.STATE_DIR}/*; systemctl daemon-reload",
            "damaged": f"{self.stop}; {damage}; {self.start}",
            "damaged while stopped": f"{self.stop}; {damage}",
            "without certificates": f"{self.stop}; rm {paths.SERVER}; {self.start}",
            "restarted": f"{self.stop}; {self.start}",
            "full": f"{self.stop}; {fill}",
            "full while running": fill,
        }[fault]

    def _routes(self, verb: str, name: str) -> str:
        others = [address(other) for other in self.names if other != name]
        return "; ".join(f"ip route {verb} unreachable {other}" for other in others)

    def reconnect(self, names: Sequence[str]) -> None:
        hosts = self.project.hosts
        for name in names:
            if self.faults.get(name) == "cut off" and hosts.pid(name):
                hosts.sh(name, self._routes("del", name), check=False)

    def _reconnect_and_wait(self, names: Sequence[str]) -> None:
        """Reconnect members, and wait for the election, as an operator would."""
        self.reconnect(names)
        self.faults |= {n: "healthy" for n in names if self.faults.get(n) == "cut off"}
        down = [fault for fault in self.faults.values() if fault != "healthy"]
        if len(down) < len(self.names) / 2:
            self.project.hosts.eventually(self._has_quorum)

    def _has_quorum(self) -> bool:
        members = self.project.inv("health", "--json").json()
        return any(member["healthy"] for member in members)

    def plan(self) -> dict[str, list[str]]:
        """Return the steps that one run of status prints, by heading."""
        status = self.project.inv("status")
        print(status.stdout, status.stderr)
        status.failed(4 if "unreachable" in self.faults.values() else 5)
        return printed_routes(status.stderr)

    def follow(self, steps: Sequence[str]) -> list[str]:
        """Perform ``steps``, each of which must succeed, and return their tasks."""
        tasks = []
        for step in steps:
            if phrase("later, for each new host") in step:
                continue
            if command := re.search(r"(?:^|: )inv (.*)", step):
                words = shlex.split(command[1].replace("ADDRESS", address("etcd04")))
                answered(self.project, words).ok()
                tasks.append(words[0])
            else:
                self._by_hand(step)
        return tasks

    def _by_hand(self, step: str) -> None:
        hosts = self.project.hosts
        names = re.findall(NAME, step)
        amount = re.search(rf"{phrase('free at least')} (\d+) MiB", step)
        shrink = amount and f"truncate -s -{amount[1]}M {FILLER}"
        mount = f"mv {self.data}.unmounted {self.data}/member"
        actions = {
            phrase("back online"): lambda names: [*map(hosts.lab.on, names)],
            phrase("reconnect "): self._reconnect_and_wait,
            phrase("free some space"): lambda names: hosts.each(f"rm {FILLER}", names),
            phrase("free at least"): lambda names: hosts.each(str(shrink), names),
            phrase("mount the data disk"): lambda names: hosts.each(mount, names),
            **self.manual,
        }
        for fragment, action in actions.items():
            if fragment in step:
                action(names)
                return
        command = re.fullmatch(r"on [^:]*: (.*)", step)
        assert command, f"no operator would know what to do: {step}"
        hosts.each(command[1], names)
