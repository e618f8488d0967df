"""Detect what a task does to the operator's own units and settings."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.support.hosts import Hosts

SETTING, VARIABLE = "max-txn-ops", "ETCD_MAX_TXN_OPS"
SERVICE = """[Unit]
{}=etcd.service
After=etcd.service
StartLimitIntervalSec=0
[Service]
ExecStart=/bin/sleep infinity
[Install]
WantedBy=multi-user.target"""
JOB = """[Unit]
Requires=etcd.service
After=etcd.service
StartLimitIntervalSec=0
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'echo >>/run/test-job'"""
TIMER = "test-job.timer"
UNITS = {
    "test-requires.service": SERVICE.format("Requires"),
    "test-binds.service": SERVICE.format("BindsTo"),
    TIMER: "[Unit]\nRequires=test-job.service\n[Timer]\nOnActiveSec=1d",
}
# Prints NAME=VALUE for each unit's invocation, the job's runs and the loaded setting.
READ_STATE = f"""
for try in $(seq 50); do
    systemctl list-jobs | grep -q test- || break
    sleep 0.1
done
for unit in {" ".join(UNITS)}; do
    echo "$unit=$(systemctl -q is-active $unit && systemctl show -P InvocationID $unit)"
done
echo "runs=$(cat /run/test-job 2>/dev/null | wc -l)"
! systemctl -q is-active etcd || echo "setting=$(
    tr '\\0' '\\n' <"/proc/$(systemctl show -P MainPID etcd)/environ" |
    sed -n s/^{VARIABLE}=//p)"
"""

States = dict[str, dict[str, str]]


@dataclass
class Intentions:
    """What the operator expects to find on the hosts.

    Attributes:
        stopped: The host and name of each unit that the operator has stopped.
        setting: The value of ``SETTING`` that the members last served with.
    """

    hosts: Hosts
    stopped: set[tuple[str, str]] = field(default_factory=set)
    setting: str = ""

    def start(self, name: str, unit: str) -> None:
        """Install and start a unit, which a host loses when it is reused."""
        for file, text in {unit: UNITS[unit], "test-job.service": JOB}.items():
            self.hosts.put(name, f"/etc/systemd/system/{file}", text, 0o644)
        self.hosts.sh(name, f"systemctl enable --quiet --now {unit}")
        self.stopped.discard((name, unit))

    def stop(self, name: str, unit: str) -> None:
        self.hosts.sh(name, f"systemctl disable --quiet --now {unit}; true")
        self.stopped.add((name, unit))

    def read(self, names: Sequence[str]) -> States:
        return {
            name: dict(line.split("=") for line in text.splitlines())
            for name, text in self.hosts.each(READ_STATE, names).items()
        }

    def check(self, states: States) -> None:
        """Assert that stopped units are still stopped, and the setting is in effect."""
        for name, state in states.items():
            started = [u for u in UNITS if state[u] and (name, u) in self.stopped]
            assert not started, f"{name}: started against the operator: {started}"
            loaded = state.get("setting", self.setting)
            assert loaded == self.setting, f"{name}: {SETTING} is {loaded!r}"

    def check_task(self, before: States, output: str) -> None:
        """Assert that a task has named each unit that it stopped, started or ran."""
        after = self.read([*before])
        self.check(after)
        for name, new in after.items():
            old = before[name]
            unnamed = [u for u in UNITS if new[u] != old[u] and u not in output]
            assert not unnamed, f"{name}: silently changed {unnamed}:\n{output}"
            if new[TIMER] == old[TIMER]:  # the job runs whenever its timer starts
                assert new["runs"] == old["runs"], f"{name}: ran the job:\n{output}"
