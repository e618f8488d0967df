"""A host with every kind of dependent service, and every way to stop its etcd."""

import re
from collections.abc import Callable, Set
from dataclasses import dataclass, field
from itertools import product
from typing import Any

from tests.support.cluster.addresses import CHANGE, flush_arp_cache, new_address
from tests.support.cluster.members import address
from tests.support.cluster.restores import killed
from tests.support.hosts import NAMES, NEW, VERSION, Hosts, Project
from tests.support.process import Done

BEFORE, HOST, AFTER = NAMES  # the order of a rolling task
DEPENDENCIES = ("Requires", "BindsTo", "PartOf")
WATCH = "/usr/local/sbin/test-watch"
WATCH_SCRIPT = """#!/bin/sh
pid=$(pidof etcd)
while [ -e "/proc/${pid:-0}/exe" ]; do sleep 0.5; done
exit "$1"
"""
# What a service does when etcd goes away.
COMMANDS = {"stays": "/bin/sleep 900", "exits": f"{WATCH} 0", "fails": f"{WATCH} 1"}
ORDERINGS = {"after": "After=etcd.service", "unordered": ""}


def _unit(dependency: str, ordering: str, behavior: str, extra: str = "") -> str:
    return (
        f"[Unit]\n{dependency}=etcd.service\n{ORDERINGS[ordering]}\n"
        f"StartLimitIntervalSec=0\n[Service]\nExecStart={COMMANDS[behavior]}\n"
        f"[Install]\nWantedBy=multi-user.target\n{extra}"
    )


RUNNING = {
    "-".join(("test", *kind)): _unit(*kind)
    for kind in product(DEPENDENCIES, ORDERINGS, COMMANDS)
} | {
    "test-disabled": _unit("Requires", "after", "stays"),
    "test-start-limit": _unit(
        "PartOf",
        "unordered",
        "fails",
        "[Unit]\nStartLimitIntervalSec=900\nStartLimitBurst=3\n"
        "[Service]\nRestart=on-failure",
    ),
}
STOPPED = {
    f"test-{dependency}-stopped": _unit(dependency, "after", "stays")
    for dependency in DEPENDENCIES
}
ENABLED = {*RUNNING, "test-Requires-stopped"} - {"test-disabled"}
# The operator stops and starts these just before the member goes down.
STOPPED_LATE, STARTED_LATE = "test-Requires-after-stays", "test-BindsTo-stopped"


def install(hosts: Hosts) -> None:
    hosts.put(HOST, WATCH, WATCH_SCRIPT)
    script = "".join(
        f"cat >/etc/systemd/system/{name}.service <<'END'\n{text}\nEND\n"
        for name, text in (RUNNING | STOPPED).items()
    )
    hosts.sh(HOST, f"{script}systemctl enable --quiet {' '.join(ENABLED)}")
    _start_all(hosts)


def _start_all(hosts: Hosts) -> None:
    hosts.sh(HOST, f"systemctl reset-failed; systemctl start {' '.join(RUNNING)}")


def names_in(text: str) -> list[str]:
    return re.findall(r"(test-[\w-]+)\.service", text)


def _inv(*commands: str) -> Callable[[Project], Done]:
    return lambda ours: [ours.start(*c.split()).end(400).ok() for c in commands][-1]


def _deploy_a_setting(ours: Project) -> Done:
    with ours.changed("cluster", settings={"max-txn-ops": 256}):
        return ours.inv("deploy").ok()


def _deploy_and_roll_back(ours: Project) -> Done:
    ours.hosts.sh(HOST, ": >/run/test-reject")
    unit = {"Service": {"ExecStartPre": "/bin/test ! -e /run/test-reject"}}
    with ours.changed("cluster", unit=unit):
        return ours.inv("deploy").failed(4)


def _start_a_frozen_member(ours: Project) -> Done:
    ours.hosts.sh(HOST, "systemctl kill --signal=STOP etcd")
    return ours.inv("start").ok()


def _reboot_with_a_failed_start(ours: Project) -> Done:
    """Make etcd fail once per boot, so systemd cancels the starts that wait for it."""
    drop_in = (
        "[Service]\nExecStartPre=+/bin/sh -c"
        " '[ -e /run/test-tried ] || { : >/run/test-tried; false; }'"
    )
    ours.hosts.put(HOST, "/etc/systemd/system/etcd.service.d/test.conf", drop_in, 0o644)
    ours.hosts.sh(HOST, "systemctl daemon-reload")
    before = f"--before=systemctl stop {STOPPED_LATE}"
    return ours.start("reboot", HOST, before).end(400).ok()


def _change_data_dir(ours: Project) -> None:
    """Give replace-member a reason to replace a healthy member on its own host."""
    ours.config["cluster"]["data_dir"] = "/var/lib/etcd-moved"
    ours.write()


def _replace(ours: Project) -> Done:
    _change_data_dir(ours)
    return ours.inv("replace-member", HOST, "--yes").ok()


def _replace_after_a_prompt(ours: Project) -> Done:
    def answer() -> str:
        change = f"systemctl stop {STOPPED_LATE}; systemctl start {STARTED_LATE}"
        ours.hosts.sh(HOST, change)
        return "yes"

    _change_data_dir(ours)
    return ours.terminal("replace-member", HOST, answers={"[yes/no]": answer}).ok()


def _revoke_without_a_crl(ours: Project) -> Done:
    """Revoke a client on a member that must restart to get a revocation list."""
    ours.inv("client.add", "shop", "/shop/", "--unenforced").ok()
    remove_crl = "sed -i /CRL_FILE/d /etc/etcd/etcd.conf; systemctl restart etcd"
    ours.hosts.sh(HOST, remove_crl)
    _start_all(ours.hosts)
    return ours.inv("client.revoke", "shop", "--yes").ok()


def _move(ours: Project) -> Done:
    old, new = address(HOST), new_address(HOST)
    ours.hosts.sh(HOST, CHANGE.format(old=old, new=new))
    try:
        return ours.inv("move-member", HOST, new).ok()
    finally:
        ours.hosts.sh(HOST, CHANGE.format(old=new, new=old))
        flush_arp_cache()


def _restore_a_frozen_member(ours: Project) -> Done:
    """The task stops this member twice, and asks in between."""

    def answer() -> str:
        ours.hosts.sh(HOST, f"systemctl stop {STOPPED_LATE}")
        return "test"

    # If it gave up during the prompt, that would look like a stop by the operator.
    ours.hosts.sh(HOST, "systemctl stop test-start-limit")
    ours.hosts.each("systemctl stop etcd", (BEFORE, AFTER))
    ours.hosts.sh(HOST, "systemctl kill --signal=STOP etcd")
    answers = {"to continue:": answer}
    return ours.terminal(
        "restore", f"--from-member={HOST}", answers=answers, seconds=300
    ).ok()


def _undo_a_restore(ours: Project) -> Done:
    ours.inv("backup").ok()
    killed(ours, "latest", "joined")
    _start_all(ours.hosts)
    return ours.inv("restore-undo", "--yes").ok()


def _recover(ours: Project) -> Done:
    for name in (BEFORE, AFTER):
        ours.hosts.lab.off(name)
    return ours.inv("recover", "--yes").ok()


@dataclass(frozen=True)
class Scenario:
    """One way to stop the etcd of ``HOST``.

    Attributes:
        run: Runs the tasks, and returns the result of the last one.
        running: The services that must be running afterward.
        project: The arguments for the project.
    """

    run: Callable[[Project], Done]
    running: Set[str] = frozenset(RUNNING)
    project: dict[str, Any] = field(default_factory=dict)


# The first word of each name is the task.
SCENARIOS = {
    "restart": Scenario(_inv("restart")),
    "deploy": Scenario(_deploy_a_setting),
    "deploy with a rollback": Scenario(_deploy_and_roll_back),
    "stop and start": Scenario(_inv("stop --yes", "start")),
    "stop and deploy": Scenario(_inv(f"stop {HOST} --yes", "deploy")),
    "start a frozen member": Scenario(_start_a_frozen_member),
    "reboot": Scenario(_inv(f"reboot {HOST},{AFTER}"), ENABLED),
    "reboot with a failed start": Scenario(
        _reboot_with_a_failed_start, ENABLED - {*STOPPED, STOPPED_LATE}
    ),
    "upgrade": Scenario(_inv(f"upgrade {NEW} --yes")),
    "downgrade": Scenario(_inv(f"downgrade {VERSION} --yes"), project={"version": NEW}),
    "rotate-ca": Scenario(_inv("rotate-ca --yes")),
    "enable-tls": Scenario(_inv("enable-tls --yes"), project={"tls": False}),
    "disable-tls": Scenario(_inv("disable-tls --yes")),
    "client.revoke": Scenario(_revoke_without_a_crl),
    "move-member": Scenario(_move),
    "replace-member": Scenario(_replace),
    "replace-member after a prompt": Scenario(
        _replace_after_a_prompt, {*RUNNING, STARTED_LATE} - {STOPPED_LATE}
    ),
    "restore": Scenario(_inv("backup", "restore latest --yes")),
    "restore from a member": Scenario(_inv(f"restore --from-member={HOST} --yes")),
    "restore from a frozen member after a prompt": Scenario(
        _restore_a_frozen_member, {*RUNNING} - {STOPPED_LATE, "test-start-limit"}
    ),
    "restore-undo": Scenario(_undo_a_restore),
    "recover": Scenario(_recover),
    "remove-member": Scenario(_inv(f"remove-member {HOST} --yes"), set()),
    "add-member after its removal": Scenario(
        _inv(f"remove-member {HOST} --yes", f"add-member {HOST} {address(HOST)}"), set()
    ),
    "destroy": Scenario(_inv("destroy --yes"), set()),
}
# These tasks need more than a client's access to the members, but never stop one.
LEAVE_ETCD_RUNNING = [
    "logs",
    "verify",
    "install",
    "distribute",
    "configure",
    "rotate-certs",
    "trust-ca company/ca.pem",
    "auth-enable --yes",
    "auth-disable --yes",
]
