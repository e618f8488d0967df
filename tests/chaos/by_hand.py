"""The moves in which an operator uses systemctl or reboots a host between tasks."""

from etcdops import paths
from tests.chaos.side_effects import SETTING, UNITS
from tests.chaos.walk import PATIENCE, Move, Walk


def _restart(walk: Walk, name: str) -> None:
    walk.hosts.sh(name, "systemctl restart etcd")


def _reboot(walk: Walk, name: str) -> None:
    walk.hosts.sh(name, "sync")
    walk.hosts.lab.off(name)
    walk.hosts.lab.on(name)
    is_active = "systemctl is-active etcd; true"
    walk.hosts.eventually(lambda: walk.hosts.sh(name, is_active) == "active", PATIENCE)


def _restart_or_reboot(walk: Walk, name: str) -> str:
    action = walk.chance.choice([_restart, _restart, _reboot])
    action(walk, name)
    return "rebooted" if action is _reboot else "restarted"


def restart(walk: Walk) -> tuple[str, str]:
    return "restart by hand", _restart_or_reboot(walk, walk.choose(walk.names))


def start_service(walk: Walk) -> tuple[str, str]:
    walk.intentions.start(walk.choose(walk.names), walk.choose([*UNITS]))
    return "start a service", "done"


def stop_service(walk: Walk) -> tuple[str, str]:
    walk.intentions.stop(walk.choose(walk.names), walk.choose([*UNITS]))
    return "stop a service", "done"


def stop_and_start(walk: Walk) -> tuple[str, str]:
    name = walk.choose(walk.names)

    def running() -> list[str]:
        state = walk.intentions.read([name])[name]
        return [unit for unit in UNITS if state[unit]]

    before = running()
    walk.inv("stop", name).ok()
    walk.inv(walk.choose(["start", "deploy"])).ok()
    assert running() == before
    return "stop and start", "done"


def stop_and_start_by_hand(walk: Walk) -> tuple[str, str]:
    """Leave a record of stopped services that no later task may act on."""
    name = walk.choose(walk.names)
    walk.inv("stop", name).ok()
    outcome = _restart_or_reboot(walk, name)
    walk.intentions.stop(name, walk.choose([*UNITS]))
    return "stop, and start by hand", outcome


def configure_and_restart_by_hand(walk: Walk) -> tuple[str, str]:
    value = str(int(walk.intentions.setting or 128) + 1)
    walk.inv("config", f"cluster.settings.{SETTING}", value).ok()
    walk.inv("configure").ok()
    for name in walk.names:
        _restart_or_reboot(walk, name)
    walk.intentions.setting = value
    return "configure, and restart by hand", "done"


def bad_setting(walk: Walk) -> tuple[str, str]:
    key = "cluster.unit.Service.ExecStartPre"
    walk.inv("config", key, "/bin/false").ok()
    walk.inv("configure").ok()
    walk.inv("restart").failed(4, "ExecStartPre")
    walk.inv("config", key, "--unset").ok()
    return "configure a bad setting", "rolled back"


def unrelated_failure(walk: Walk) -> tuple[str, str]:
    """Let ``start`` fail for a reason that no rollback can fix."""
    name = walk.choose(walk.names)
    walk.hosts.sh(name, f"systemctl stop etcd; mv {paths.PEER} /root/peer.pem")
    walk.inv("start", name).failed(4)
    walk.hosts.sh(name, f"mv /root/peer.pem {paths.PEER}")
    _restart(walk, name)
    return "start without a certificate", "failed"


BY_HAND = (
    Move("restart by hand", 4, restart),
    Move("start a service", 12, start_service),
    Move("stop a service", 3, stop_service),
    Move("stop and start", 3, stop_and_start),
    Move("stop, and start by hand", 3, stop_and_start_by_hand),
    Move("configure, and restart by hand", 2, configure_and_restart_by_hand),
    Move("configure a bad setting", 1, bad_setting),
    Move("start without a certificate", 2, unrelated_failure),
)
