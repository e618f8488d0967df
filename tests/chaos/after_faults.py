"""The state after each fault in matrix.py, and what status recommends in it."""

import itertools
import signal
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from etcdops import paths
from tests.chaos.states import commit
from tests.support.cluster import alarms, by_hand
from tests.support.cluster.by_hand import DATA
from tests.support.cluster.certificates import end, old_authorities
from tests.support.cluster.held_commands import AT_RESTART, reached
from tests.support.cluster.members import address
from tests.support.cluster.releases import archives
from tests.support.cluster.restores import killed
from tests.support.hosts import NAMES, NEW, VERSION, Project

Happening = Callable[[Project], object]
OTHERS = ("etcd01", "etcd03")


class AfterFault(NamedTuple):
    """A cluster state and the expected advice.

    Attributes:
        faults: The numbers of the faults in the matrix that lead to this state.
        happen: The steps that produce the state.
        typed: The commands that status recommends, in order.
        code: The exit code of status once it has no new command to recommend.
    """

    faults: tuple[int, ...]
    happen: tuple[Happening, ...]
    typed: list[str]
    code: int = 0


def inv(command: str) -> Happening:
    return lambda project: project.inv(*command.split(), "--yes").ok()


def sh(script: str, *names: str) -> Happening:
    return lambda project: project.hosts.each(script, names or ["etcd02"])


def off(*names: str) -> Happening:
    return lambda project: [project.hosts.lab.off(name) for name in names]


def on(*names: str) -> Happening:
    return lambda project: [project.hosts.lab.on(name) for name in names]


def serve(*names: str) -> Happening:
    return lambda project: commit(project, names)


def crashes(project: Project) -> None:
    restarts = partial(project.hosts.sh, "etcd02", "systemctl show etcd -P NRestarts")
    project.hosts.eventually(lambda: restarts() != "0")
    project.hosts.sh("etcd02", "systemctl stop etcd")


def add_learner(project: Project) -> None:
    add = f"member add etcd04 --learner --peer-urls=https://{address('etcd04')}:2380"
    project.hosts.eventually(lambda: project.etcdctl("etcd01", f"{add} || :"))


def restore_older_snapshot(project: Project) -> None:
    project.etcdctl("etcd02", "snapshot save /root/old.db >/dev/null 2>&1")
    alarms.fill(project.hosts, "/later", count=10, size=1)
    by_hand.restore_with_flags(project.hosts, "etcd02", "/root/old.db")


def fill_disk(project: Project) -> None:
    mount = f"mount -t tmpfs -o size=300m,mode=700 tmpfs {paths.STATE_DIR}"
    project.hosts.change_disk("etcd02", mount)
    # With no free space at all, etcd would start only sometimes.
    fill = f"cd {paths.STATE_DIR}; cat /dev/zero >filler; truncate -s -2M filler"
    project.hosts.sh("etcd02", f"systemctl stop etcd; {fill}")


def corrupt(project: Project) -> None:
    settings = {**alarms.UNLIKE, "corrupt-check-time": "2s"}
    project.config["cluster"]["settings"] = settings
    project.write()
    project.inv("deploy").ok()
    project.etcdctl("etcd01", "put /value the-truth-and-nothing-else")
    project.hosts.sh("etcd02", alarms.FLIP)
    project.hosts.eventually(lambda: project.etcdctl("etcd01", "alarm list || :"))


def expire(project: Project) -> None:
    old_authorities(project.directory / "pki")
    project.inv("deploy").ok()
    for name, role in itertools.product(NAMES, ("server", "peer")):
        end(project, name, role)


def kill_upgrade(project: Project) -> None:
    """Kill an upgrade, leaving one member stopped and on the new release."""
    project.config["release"] = archives(project.hosts, VERSION, NEW)
    project.write()
    holds = [project.hosts.hold(name, "timeout", AT_RESTART) for name in NAMES]
    run = project.start("upgrade", NEW, "--yes")
    waiting = partial(project.hosts.each, "cat /run/etcdops-hold")
    project.hosts.eventually(lambda: "held" in waiting().values(), 180)
    name = reached(project, [*NAMES])
    run.signal(signal.SIGKILL)
    run.end()
    for held in holds:
        held.release()
    status = partial(project.etcdctl, name, "endpoint status || :")
    project.hosts.eventually(lambda: NEW in status())
    project.hosts.sh(name, "systemctl stop etcd")


DEPLOY = inv("deploy")
PREPARE = tuple(map(inv, ("install", "distribute", "configure")))
START = "systemctl start --no-block etcd"
STOP = "systemctl stop etcd"
WIPE = f"{STOP}; rm -r {DATA}"
OTHER_TOKEN = f"sed -i '/_TOKEN=/s/=.*/=other/' {paths.CONF}"
OTHER_CLUSTER = f"""{OTHER_TOKEN}; sed -i 's/"test"/"other"/' {paths.IDENTITY}"""
ONE_RESTORED = partial(by_hand.restore_without_flags, names=["etcd02"])

STATES = {
    "a first start without one": AfterFault(
        (1,), (*PREPARE, sh(START, *OTHERS), serve(*OTHERS)), ["start"]
    ),
    # These faults are refused, or fail, before anything changes.
    "nothing has changed": AfterFault((2, 9, 15, 16), (DEPLOY,), []),
    "a host of another cluster": AfterFault(
        (3,), (DEPLOY, ONE_RESTORED, sh(OTHER_CLUSTER)), [], 5
    ),
    "another token": AfterFault(
        (4,),
        (*PREPARE, sh(OTHER_TOKEN), sh(START, *NAMES), serve(*OTHERS)),
        ["logs --errors"],
        5,
    ),
    "one is wiped": AfterFault((5,), (DEPLOY, sh(WIPE)), ["replace-member etcd02"]),
    "two are wiped": AfterFault((6,), (DEPLOY, sh(WIPE, *OTHERS)), ["recover"]),
    "one is wiped, and one is stopped": AfterFault(
        (26,),
        (DEPLOY, sh(WIPE), sh(STOP, "etcd03")),
        ["start etcd03", "replace-member etcd02"],
    ),
    "one is stopped": AfterFault((7, 8), (DEPLOY, sh(STOP)), ["start"]),
    "a learner never starts": AfterFault(
        (10, 11), (DEPLOY, add_learner), ["remove-member ID"]
    ),
    "one is dead": AfterFault((12, 13), (DEPLOY, off("etcd02"), serve(*OTHERS)), [], 4),
    "a removed one is back": AfterFault(
        (14,),
        (
            DEPLOY,
            off("etcd02"),
            serve(*OTHERS),
            inv("remove-member etcd02"),
            on("etcd02"),
        ),
        [],
    ),
    "a restore is cut short": AfterFault(
        (8, 17),
        (
            DEPLOY,
            inv("backup"),
            partial(killed, name="latest", moment="new data coming"),
        ),
        ["restore-undo"],
    ),
    "old members are back": AfterFault(
        (18, 25),
        (DEPLOY, off(*OTHERS), inv("recover"), on(*OTHERS), serve(*OTHERS)),
        ["add-member etcd01", "add-member etcd03"],
    ),
    "one is restored with flags": AfterFault(
        (19,),
        (DEPLOY, restore_older_snapshot, crashes),
        ["start", "replace-member etcd02"],
    ),
    "the quota is full": AfterFault(
        (20,),
        (
            inv(f"config cluster.settings.quota-backend-bytes {alarms.QUOTA}"),
            DEPLOY,
            lambda project: alarms.fill(project.hosts, "/same", size=1_000_000),
        ),
        ["space"],
    ),
    "a disk is full": AfterFault(
        (21,), (DEPLOY, fill_disk), ["start", "snapshot.list --set-aside"], 5
    ),
    "corrupt": AfterFault((22,), (corrupt,), ["check-data"], 5),
    "certificates have expired": AfterFault((23,), (expire,), ["distribute"]),
    "an upgrade is cut short": AfterFault((24,), (DEPLOY, kill_upgrade), ["start"]),
    "one is restored without flags": AfterFault(
        (19,), (DEPLOY, ONE_RESTORED, serve(*OTHERS)), ["restore --from-member=etcd01"]
    ),
    "separate clusters, and one is stopped": AfterFault(
        (),
        (DEPLOY, by_hand.restore_without_flags, sh(STOP)),
        ["restore --from-member=etcd01"],
    ),
    "separate clusters, and one is dead": AfterFault(
        (),
        (DEPLOY, by_hand.restore_without_flags, off("etcd02")),
        ["recover", "remove-member etcd02"],
    ),
}
