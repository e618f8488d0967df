"""The exact steps of repair plans.

test_combinations.py checks the common faults against a model. This table pins
the choice of task, and covers the runtimes and faults that the model does not have.
"""

import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from etcdops.errors import HostError, OpsError, Reason, Unreachable
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.cluster_health import ALARM_HINTS
from etcdops.formats.etcd.etcdctl_output import RestoreState, View
from etcdops.formats.etcd.restore_state import UNFINISHED_RECOVERY_HINT
from etcdops.formats.etcd.runtime import (
    REPAIR_BEFORE_ADOPTING,
    AdoptedUnit,
    Container,
    KubeadmPods,
)
from etcdops.formats.etcd.why_down import CORRECT_ERROR, FREE_SPACE, Cause, Fault
from etcdops.host_results import HostResults
from etcdops.output.markup import TaskHint
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.plan.coverage import Damage
from etcdops.recovery.plan.planner import MISSING_STORE_HINT
from etcdops.recovery.snapshots.schedule_status import SCHEDULE, HostSchedule
from etcdops.remote.runs.time_args import show
from etcdops.tasks.monitoring.expiry import CA_HINT
from etcdops.tasks.repair.cluster_state import RENEWABLE, ClusterState, RestoreSource
from etcdops.tasks.repair.plan import plan_repair
from etcdops.tasks.repair.steps import reconnect
from etcdops.tasks.status.other_causes import ADOPT_HINT, with_causes
from etcdops.tasks.status.restore_source import restore_source
from tests.support.builders.cluster_state import (
    NAMES,
    address,
    config,
    fresh,
    hanging,
    member,
    serving,
    silent,
    status,
    three,
    unstarted,
    view,
)
from tests.support.builders.wal_archives import HOUR, base, health
from tests.unit.tasks.repair.repair_model import OLD_RELEASE, assert_lists_its_hosts

OK = view("etcd01")
WAITING = view("etcd01", healthy=False, members=None)
STOPPED = silent()
DAMAGED = silent(failure="invalid database")
READ_ONLY = silent(failure="invalid database", read_only="/var/lib/etcd")
REMOUNT = (
    "on etcd01, unless the kernel log shows disk errors: `mount -o remount,rw"
    " $(findmnt -n -o TARGET -T /var/lib/etcd)`"
)
EMPTY = silent(lost_data=True)
NEW = silent(is_new=True)
NO_BINARY = silent(missing=("/usr/local/bin/etcd",))
CORRUPT = view("etcd01", healthy=False, error="Active Alarm(s): CORRUPT")
NOSPACE = view("etcd01", healthy=False, error="Active Alarm(s): NOSPACE")
AWAY = Unreachable("no answer")
NO_LOGIN = HostError("login failed", hint="check ssh.user")

ADOPTED = dict.fromkeys(NAMES, AdoptedUnit("my-etcd.service"))
KUBEADM = dict.fromkeys(NAMES, KubeadmPods(manager="kubeadm"))
DOCKER = dict.fromkeys(NAMES, Container(manager="Docker"))
DELETED = [Reason("its WAL was deleted", host=name) for name in NAMES]
NO_BACKUP = RestoreSource(arguments=())

LOSSLESS = "To repair the cluster (no writes are lost):"
LOSSY = "To repair the cluster (the newest writes may be lost):"
FROM_BACKUP = "To repair the cluster (writes after the backup are lost):"
BACKUP = "right now, because etcd may exit within 30 s: `inv backup`"
FIRST = "Do this first, and then check the status again:"


def state(*answers: View | OpsError, facts=None, **known) -> ClusterState:
    """Return a cluster whose members, from etcd01 on, have these views."""
    views = HostResults({f"etcd0{n}": answer for n, answer in enumerate(answers, 1)})
    settings = config(members=(*views.names,))
    if facts:
        views = with_causes(settings, views, facts, ())
    return ClusterState(settings, views, **known)


def foreign(answer: View):
    """Return the facts of three hosts that run another tool's etcd."""
    known = {"identity": {}, "conf": {}, "running": {}, "executable": "/usr/bin/etcd"}
    return three(lambda name: serving(name, view=answer, **known))


PLANS = {
    "healthy": (state(OK, OK, OK), {}),
    "stopped": (state(OK, STOPPED, OK), {LOSSLESS: ["`inv start`"]}),
    "hung": (state(OK, hanging(), OK), {LOSSLESS: ["`inv start`"]}),
    "stopped, and a binary is missing": (
        state(STOPPED, NO_BINARY, WAITING),
        {LOSSLESS: ["`inv deploy`"]},
    ),
    "port taken": (
        state(OK, silent(port="2380", port_owner="nc (pid 12)"), OK),
        {LOSSLESS: ["on etcd02, free that port permanently", "`inv start`"]},
    ),
    "hung disk": (
        state(OK, silent(runs=True, waits_for_disk=True), OK),
        {
            LOSSLESS: [
                "on etcd02, repair the disk, because a restart does not help",
                "`inv start`",
            ],
            "If etcd02 is beyond repair (no writes are lost):": [
                "with a new host: `inv replace-member etcd02 ADDRESS`"
            ],
        },
    ),
    "unknown panic": (
        state(OK, silent(failure="panic: no such thing"), OK),
        {
            LOSSLESS: [f"on etcd02, {CORRECT_ERROR}", "`inv start`"],
            "If etcd02 is beyond repair (no writes are lost):": [
                "`inv replace-member etcd02`"
            ],
        },
    ),
    "damaged": (state(OK, DAMAGED, OK), {LOSSLESS: ["`inv replace-member etcd02`"]}),
    "WAL missing": (
        state(OK, silent(lost_log=True), OK),
        {LOSSLESS: ["`inv replace-member etcd02`"]},
    ),
    "WAL truncated": (
        state(OK, silent(failure="tocommit(9) is out of range"), OK),
        {LOSSLESS: ["`inv replace-member etcd02`"]},
    ),
    "damaged and stopped": (
        state(STOPPED, DAMAGED, WAITING),
        {LOSSLESS: ["`inv start etcd01`", "`inv replace-member etcd02`"]},
    ),
    "damaged and disabled": (
        state(silent(is_disabled=True), DAMAGED, WAITING),
        {
            LOSSLESS: [
                "on etcd01, unless its host has missed a restore or recovery:"
                " `systemctl enable etcd`",
                "`inv start etcd01`",
                "`inv replace-member etcd02`",
            ]
        },
    ),
    "hung, and its files were deleted": (
        state(hanging(), STOPPED, WAITING, deleted_files=DELETED[:1]),
        {LOSSLESS: ["`inv start etcd02`", "`inv replace-member etcd01`"]},
    ),
    "the last copy is in a running process": (
        state(WAITING, DAMAGED, DAMAGED, deleted_files=DELETED[:1]),
        {LOSSY: ["`inv restore --from-member=etcd01`"]},
    ),
    "unknown panic of the only member": (
        state(silent(failure="panic: no such thing")),
        {
            LOSSLESS: [f"on etcd01, {CORRECT_ERROR}", "`inv start`"],
            "Only if etcd01 is beyond repair (the newest writes may be lost):": [
                "rebuild a snapshot from the newest data: docs/rebuild.md",
                "`inv restore FILE`",
            ],
        },
    ),
    "damaged, on a read-only disk": (
        state(READ_ONLY, OK, OK),
        {
            LOSSLESS: [REMOUNT, "`inv replace-member etcd01`"],
            "If etcd01 is beyond repair (no writes are lost):": [
                "with a new host: `inv replace-member etcd01 ADDRESS`"
            ],
        },
    ),
    "removed, on a read-only disk": (
        state(READ_ONLY, *2 * [view("etcd01", members=tuple(map(member, NAMES[1:])))]),
        {LOSSLESS: [REMOUNT, "`inv add-member etcd01`"]},
    ),
    "two damaged": (state(DAMAGED, DAMAGED, WAITING), {LOSSY: ["`inv recover`"]}),
    "two damaged, one unreachable": (
        state(DAMAGED, DAMAGED, AWAY),
        {
            LOSSY: [
                "bring the host of etcd03 back online, or restore SSH access",
                "`inv recover`",
            ],
            "Only if etcd03 is permanently lost (the newest writes may be lost):": [
                "keep etcd03 powered off, and run: `inv recover`",
                "`inv remove-member etcd03`",
                "later, for each new host: `inv add-member ADDRESS`",
            ],
        },
    ),
    "empty": (
        state(OK, EMPTY, OK),
        {
            LOSSLESS: [
                "unless its data disk is only unmounted: `inv replace-member etcd02`"
            ]
        },
    ),
    "empty and damaged": (
        state(DAMAGED, EMPTY, WAITING),
        {
            "If the data of etcd02 is only unmounted (no writes are lost):": [
                "on etcd02, mount the data disk",
                "`inv start etcd02`",
                "`inv replace-member etcd01`",
            ],
            "Only if that data is permanently lost (the newest writes may be lost):": [
                "`inv recover`"
            ],
        },
    ),
    "one of two empty": (
        state(STOPPED, EMPTY),
        {
            "If the data of etcd02 is only unmounted (no writes are lost):": [
                "on etcd02, mount the data disk",
                "`inv start`",
            ],
            "Only if that data is permanently lost (the newest writes may be lost):": [
                "`inv recover`"
            ],
        },
    ),
    "empty and reinstalled": (
        state(WAITING, EMPTY, NEW),
        {
            "If the data of etcd02 is only unmounted (no writes are lost):": [
                "on etcd02, mount the data disk",
                "`inv start etcd02`",
                "`inv replace-member etcd03`",
            ],
            "Only if that data is permanently lost (the newest writes may be lost):": [
                "`inv recover`"
            ],
        },
    ),
    "reinstalled": (state(OK, NEW, OK), {LOSSLESS: ["`inv replace-member etcd02`"]}),
    "reinstalled, the others stopped": (
        state(STOPPED, STOPPED, NEW),
        {LOSSLESS: ["`inv start etcd01 etcd02`", "`inv replace-member etcd03`"]},
    ),
    "two reinstalled": (state(STOPPED, NEW, NEW), {LOSSY: ["`inv recover`"]}),
    "full quota, one unreachable": (
        state(NOSPACE, NOSPACE, AWAY),
        {
            LOSSLESS: [
                "bring the host of etcd03 back online, or restore SSH access",
                "`inv space`",
            ],
            "If etcd03 is permanently lost (no writes are lost):": [
                "with a new host: `inv replace-member etcd03 ADDRESS`",
                "`inv space`",
            ],
        },
    ),
    "new host in config.yaml": (
        state(OK, OK, OK, NEW),
        {LOSSLESS: ["`inv add-member etcd04`"]},
    ),
    "removed member in config.yaml": (
        state(OK, OK, OK, STOPPED),
        {LOSSLESS: ["`inv add-member etcd04`"]},
    ),
    "removed member unreachable": (
        state(OK, OK, OK, AWAY),
        {LOSSLESS: ["do not start its etcd again: `inv remove-member etcd04`"]},
    ),
    "member missing from config.yaml": (
        state(WAITING, DAMAGED, recorded_members=[NAMES] * 2),
        {
            LOSSLESS: [
                "bring the host of etcd03 back online, or restore SSH access",
                "`inv replace-member etcd02`",
            ],
            "Only if etcd03 is permanently lost (the newest writes may be lost):": [
                "keep etcd03 powered off, and run: `inv recover`"
            ],
        },
    ),
    "never deployed": (
        state(NEW, NEW, NEW, has_formed=False, backup=NO_BACKUP),
        {"To deploy the cluster:": ["`inv deploy`"]},
    ),
    "never deployed, one unreachable": (
        state(NEW, NEW, AWAY, has_formed=False, backup=NO_BACKUP),
        {FIRST: ["bring the host of etcd03 back online, or restore SSH access"]},
    ),
    "never started": (
        state(STOPPED, STOPPED, STOPPED, has_formed=False),
        {"To deploy the cluster:": ["`inv start`"]},
    ),
    "first deploy interrupted": (
        state(silent(runs=True), NEW, NEW, has_formed=False),
        {"To deploy the cluster:": ["`inv deploy`"]},
    ),
    "new hosts and a backup": (
        state(NEW, NEW, NEW, has_formed=False),
        {
            FROM_BACKUP: ["`inv restore latest`"],
            "To create an empty cluster instead:": ["`inv deploy --start-over`"],
        },
    ),
    "new hosts and a backup, one unreachable": (
        state(NEW, NEW, AWAY, has_formed=False),
        {
            FIRST: ["bring the host of etcd03 back online, or restore SSH access"],
            "Only if etcd03 is permanently lost (writes after the backup are lost):": [
                "keep etcd03 powered off, and put new hosts in config.yaml",
                "`inv restore latest`",
            ],
        },
    ),
    "no data and no backup": (
        state(EMPTY, NEW, NEW, backup=NO_BACKUP),
        {
            FROM_BACKUP: [
                "the store has no backup, so find a snapshot file: `inv restore FILE`"
            ]
        },
    ),
    "no data and an unreadable store": (
        state(
            EMPTY, NEW, NEW, backup=RestoreSource(obstacle=Reason("repair the store"))
        ),
        {FROM_BACKUP: ["repair the store", "`inv restore latest`"]},
    ),
    "no data, but a backup on a host": (
        state(EMPTY, NEW, NEW, backup=RestoreSource(("prod-r9",), "noon")),
        {
            "To repair the cluster (writes after noon are lost):": [
                "`inv restore prod-r9`"
            ]
        },
    ),
    "CORRUPT": (
        state(CORRUPT, CORRUPT, STOPPED),
        {FIRST: ["to find the member whose data differs: `inv check-data`"]},
    ),
    "files deleted on one": (
        state(OK, OK, OK, deleted_files=DELETED[:1]),
        {LOSSLESS: ["`inv replace-member etcd01`"]},
    ),
    "files deleted on two": (
        state(OK, OK, OK, deleted_files=DELETED[:2]),
        {
            LOSSLESS: [
                BACKUP,
                "`inv replace-member etcd01`",
                "`inv replace-member etcd02`",
            ]
        },
    ),
    "files deleted on one, another damaged": (
        state(OK, DAMAGED, OK, deleted_files=DELETED[:1]),
        {
            LOSSLESS: [
                BACKUP,
                "`inv replace-member etcd02`",
                "`inv replace-member etcd01`",
            ]
        },
    ),
    "files deleted on the only member": (
        state(view("etcd01", members=(member("etcd01"),)), deleted_files=DELETED[:1]),
        {
            FROM_BACKUP: [
                BACKUP,
                "stop all writers, and repeat it if etcd still runs: `inv backup`",
                "`inv restore latest`",
            ]
        },
    ),
    "login fails": (
        state(OK, OK, NO_LOGIN),
        {FIRST: ["etcd03: correct the SSH or sudo error above"]},
    ),
    "quorum without SSH to most hosts": (
        state(OK, AWAY, AWAY),
        {
            LOSSLESS: [
                "bring the hosts of etcd02 and etcd03 back online, or restore SSH"
                " access"
            ]
        },
    ),
    "unexplained error": (
        state(OK, View(False, error="surprise"), OK),
        {
            FIRST: [
                "wait a minute, and if nothing changes, find the cause: `inv logs"
                " --errors`"
            ]
        },
    ),
    "unexplained loss of quorum": (
        state(WAITING, WAITING, WAITING),
        {
            FIRST: [
                "wait a minute, and if nothing changes, find the cause: `inv logs"
                " --errors`"
            ]
        },
    ),
    "adopted, hung and stopped": (
        state(WAITING, hanging(), STOPPED, runtimes=ADOPTED),
        {LOSSLESS: ["on etcd02: `systemctl stop my-etcd`", "`inv start`"]},
    ),
    "adopted, binary missing": (
        state(OK, NO_BINARY, OK, runtimes=ADOPTED),
        {LOSSLESS: [f"on etcd02, {CORRECT_ERROR}", "`inv start`"]},
    ),
    "adopted, damaged": (
        state(OK, DAMAGED, OK, runtimes=ADOPTED),
        {
            LOSSLESS: [
                "remove and rejoin etcd02: docs/adopt.md#rejoin-a-member-manually"
            ]
        },
    ),
    "adopted, two damaged": (
        state(WAITING, DAMAGED, DAMAGED, runtimes=ADOPTED),
        {
            LOSSY: [
                "on etcd01, etcd02 and etcd03, undo the adoption: `mv"
                " /etc/etcd/adopted.conf /etc/etcd/adopted.conf.old`",
                "follow the steps for a dead cluster, but keep this project directory:"
                " docs/adopt.md#repair-a-cluster-before-adopting-it",
            ]
        },
    ),
    "adopted, files deleted": (
        state(OK, OK, OK, runtimes=ADOPTED, deleted_files=DELETED[:1]),
        {
            LOSSLESS: [
                BACKUP,
                "remove and rejoin etcd01: docs/adopt.md#rejoin-a-member-manually",
            ]
        },
    ),
    "kubeadm, stopped and damaged": (
        state(WAITING, STOPPED, DAMAGED, runtimes=KUBEADM),
        {
            LOSSLESS: [
                "on etcd02, check the kubelet and etcd's manifest, and restart etcd's"
                " container; to find it: `crictl ps --all --name etcd`",
                "remove and rejoin etcd03:"
                " docs/kubernetes.md#repair-a-member-that-is-down",
            ]
        },
    ),
    "kubeadm, two damaged": (
        state(DAMAGED, WAITING, DAMAGED, runtimes=KUBEADM),
        {LOSSY: ["`inv restore --from-member=etcd02`"]},
    ),
    "Docker, stopped": (
        state(OK, STOPPED, OK, runtimes=DOCKER),
        {
            LOSSLESS: [
                "on etcd02, restart etcd's container; to find it: `docker ps --all`"
            ]
        },
    ),
    "Docker, two damaged": (
        state(WAITING, DAMAGED, DAMAGED, runtimes=DOCKER),
        {
            LOSSY: [
                "rebuild a snapshot from the newest data: docs/rebuild.md",
                "restore that snapshot or a backup:"
                " docs/restore.md#restore-etcd-that-runs-in-containers",
            ]
        },
    ),
    "foreign, healthy": (state(OK, OK, OK, facts=foreign(OK)), {}),
    "foreign, full quota": (
        state(NOSPACE, NOSPACE, NOSPACE, facts=foreign(NOSPACE)),
        {FIRST: ["to import it without changing it: `inv adopt`"]},
    ),
    "foreign, stopped": (
        state(NEW, facts={"etcd01": fresh("etcd01", other_data=("/srv",))}),
        {
            FIRST: [
                "etcd01: start it, and run `inv adopt`; if it does not start, see"
                " docs/adopt.md#repair-a-cluster-before-adopting-it"
            ]
        },
    ),
    "foreign, next to our members": (
        state(NEW, OK, OK, facts=three(serving, fresh("etcd01", other_data=("/srv",)))),
        {FIRST: ["to see how to adopt or remove it: `inv check`"]},
    ),
}


@pytest.mark.parametrize(("cluster", "procedures"), PLANS.values(), ids=PLANS)
def test_plan_has_the_expected_steps(cluster: ClusterState, procedures) -> None:
    assert [*plan_repair(cluster).procedures.items()] == [*procedures.items()]


@pytest.mark.parametrize(
    ("case", "expected"),
    [
        ("empty and damaged", [False, True]),
        ("unexplained error", [None]),
        ("new hosts and a backup", [True, None]),
    ],
)
def test_document_states_whether_each_route_may_lose_writes(case, expected) -> None:
    routes = plan_repair(PLANS[case][0]).document["routes"]
    assert [route["may_lose_writes"] for route in routes] == expected


OLDER, NEWER = base(5, 2, size=500), base(9, 1, size=900)
ON_HOST = RestoreSource((NEWER.name,), show(NEWER.taken), size=900)
IN_STORE = RestoreSource(end=show(NEWER.taken), size=900)
# The backups in the store, the newest backup on a host, and the one to restore.
SOURCES = {
    "no backup": ([], None, NO_BACKUP),
    "only on a host": ([], NEWER, ON_HOST),
    "newer on a host": ([OLDER], NEWER, ON_HOST),
    "newer in the store": ([NEWER], OLDER, IN_STORE),
    "several in the store": ([base(3, 3, size=300), OLDER, NEWER], None, IN_STORE),
    "different cluster on a host": (
        [OLDER],
        base(9, 1, cluster_id="c2"),
        RestoreSource(end=show(OLDER.taken), size=500),
    ),
}


def source_in(store, on_host=None, *, has_schedule=True) -> RestoreSource:
    schedule = HostSchedule(HOUR, HOUR, True, False, on_host, HOUR, "", ())
    host = replace(EMPTY, probed={SCHEDULE: schedule if has_schedule else None})
    views = HostResults({"etcd01": host})
    situation = SimpleNamespace(store=store, store_error=None, views=views)
    return restore_source(situation)


def source_among(stored, on_host) -> RestoreSource:
    return source_in(health([], stored, running=""), on_host)


@pytest.mark.parametrize(("stored", "on_host", "source"), SOURCES.values(), ids=SOURCES)
def test_restore_uses_the_newest_backup(stored, on_host, source) -> None:
    assert source_among(stored, on_host) == source


@pytest.mark.parametrize(("stored", "source"), [([], NO_BACKUP), ([NEWER], IN_STORE)])
def test_restore_uses_the_store_without_a_schedule(stored, source) -> None:
    assert source_in(health([], stored, running=""), has_schedule=False) == source


DISPUTED = base(7, 1.5, size=700, disputed=True)
AVOIDED = f"to avoid the disputed backup {DISPUTED.name}: `inv restore --revision=5`"
BETWEEN = base(6, 1.7)


def by_name(backup) -> tuple[str, str]:
    label = "the members' data differed, so check it afterward"
    return show(backup.taken), f"{label}: `inv restore {backup.name}`"


@pytest.mark.parametrize(
    ("stored", "on_host", "end", "step"),
    [
        ([OLDER], None, "revision 5", AVOIDED),
        ([OLDER], base(7, 1.5), "revision 5", AVOIDED),  # the disputed one's original
        ([OLDER], OLDER, "revision 5", AVOIDED),
        ([OLDER], base(9, 1, cluster_id="c2"), "revision 5", AVOIDED),
        ([OLDER], BETWEEN, *by_name(BETWEEN)),
        ([], None, *by_name(DISPUTED)),
        ([], NEWER, *by_name(NEWER)),
        ([NEWER], None, show(NEWER.taken), "`inv restore latest`"),
    ],
)
def test_restore_step_is_not_refused_for_a_dispute(stored, on_host, end, step) -> None:
    source = source_among([*stored, DISPUTED], on_host)
    assert plan_repair(state(EMPTY, NEW, NEW, backup=source)).procedures == {
        f"To repair the cluster (writes after {end} are lost):": [step]
    }


@pytest.mark.parametrize("stored", [[OLDER, DISPUTED], [DISPUTED]])
def test_space_for_a_restore_is_known_despite_a_dispute(stored) -> None:
    assert source_among(stored, None).size == 700


def test_dispute_does_not_hide_an_unreadable_backup() -> None:
    damage = Damage({OLDER.name: "permission denied"})
    store = replace(health([], [OLDER, DISPUTED], running=""), damage=damage)
    source = source_in(store)
    assert source.arguments == ("latest",)
    assert "permission denied" in source.obstacle.message
    assert source.obstacle.hint == store.latest.hint


def test_store_is_the_source_while_an_unchosen_cluster_runs() -> None:
    store = health([], [NEWER], running="c2")
    assert not store.timeline and source_in(store) == IN_STORE


def test_missing_store_is_not_mistaken_for_an_empty_one() -> None:
    store = health()
    missing = replace(store.catalog.listing, is_missing=True)
    store = replace(store, catalog=replace(store.catalog, listing=missing))
    assert source_in(store, NEWER) == RestoreSource(
        obstacle=Reason(f"{missing.where} does not exist", MISSING_STORE_HINT)
    )


def test_unreadable_store_is_not_mistaken_for_an_empty_one() -> None:
    error = OpsError("access denied", hint="log in")
    source = restore_source(SimpleNamespace(store=health(), store_error=error))
    assert source.arguments == ("latest",)
    assert source.obstacle == Reason("repair the store: access denied", "log in")


def listing(*others, **known) -> View:
    """Return a healthy view whose member list has three voters and ``others``."""
    return view("etcd01", members=(*map(member, NAMES), *others), **known)


def closed(name: str, *sources: str, rule: str = "") -> list[ClosedPort]:
    reason = Reason("port 2380 is closed", host=name)
    return [ClosedPort((name, 2380), reason, True, sources, True, False, rule)]


def added(name: str) -> str:
    return f"`inv add-member {name} --address={address(name)}`"


def faulty(fault: Fault, fix: str = "") -> View:
    return replace(STOPPED, cause=Cause(fault, "is faulty", fix))


WITH_LEARNER = listing(member("etcd04", learner=True))
OLD_FIVE = listing(
    member("etcd04"), member("etcd05"), status=status("etcd01", version=OLD_RELEASE)
)
EXPIRED = [Reason("has expired", "`inv distribute`", "etcd01", kind=RENEWABLE)]
UNCLEAR = faulty(Fault.UNCLEAR)
OLD_WITH_LEARNER = replace(WITH_LEARNER, status=OLD_FIVE.status)
ALARMED = replace(WAITING, status=status("etcd01", errors=("alarm CORRUPT",)))
RESTORING = replace(EMPTY, restore=RestoreState(running="restore by ann"))
# The start of each step of the first route.
STEPS = {
    "running restore": (state(RESTORING, EMPTY, AWAY), ["wait until"]),
    "learner": (state(*4 * [WITH_LEARNER]), ["`inv add-member etcd04`"]),
    "learner that is not in config.yaml": (
        state(*3 * [WITH_LEARNER]),
        [added("etcd04")],
    ),
    "learner whose port is taken": (
        state(*3 * [WITH_LEARNER], silent(port="2380", port_owner="nc (pid 12)")),
        ["on etcd04, free that port permanently", "`inv add-member etcd04`"],
    ),
    "learner without a name": (
        state(*3 * [listing(unstarted("etcd04"))]),
        ["`inv remove-member "],
    ),
    "learner and a damaged voter": (
        state(WITH_LEARNER, DAMAGED, WITH_LEARNER, WITH_LEARNER),
        ["`inv remove-member etcd04`", "`inv replace-member etcd02`", added("etcd04")],
    ),
    "old release that needs all voters": (
        state(*3 * [OLD_FIVE], DAMAGED, DAMAGED),
        ["`inv remove-member etcd05`", "`inv replace-member etcd04`", added("etcd05")],
    ),
    "quorum comes before a missing host": (
        state(WAITING, STOPPED, AWAY),
        ["`inv start etcd02`", "bring the host of etcd03"],
    ),
    "quorum comes before a closed port": (
        state(
            WAITING,
            STOPPED,
            AWAY,
            closed_ports=closed("etcd01", "etcd03", rule="add a rule"),
        ),
        ["`inv start etcd02`", "bring the host", "add a rule"],
    ),
    "closed port prevents a quorum": (
        state(WAITING, STOPPED, AWAY, closed_ports=closed("etcd01", "etcd02")),
        [
            "bring the host",
            "reconnect etcd01 to etcd02: check the routes, and the firewalls for port 2380",
            "`inv start`",
        ],
    ),
    "failed login prevents a start": (
        state(WAITING, STOPPED, NO_LOGIN),
        ["etcd03: correct the SSH", "`inv start`"],
    ),
    "deploy needs every host": (
        state(WAITING, NO_BINARY, AWAY),
        ["bring the host", "`inv deploy`"],
    ),
    "deploy skips a damaged member": (
        state(WAITING, NO_BINARY, DAMAGED),
        ["`inv deploy --without=etcd03`", "`inv replace-member etcd03`"],
    ),
    "expired": (
        state(STOPPED, WAITING, DAMAGED, expired=EXPIRED),
        [
            "`inv distribute --without=etcd03`",
            "`inv start etcd01`",
            "`inv replace-member etcd03`",
        ],
    ),
    "expired, and the data is only unmounted": (
        state(STOPPED, EMPTY, expired=EXPIRED),
        ["on etcd02, mount the data disk", "`inv distribute`", "`inv start`"],
    ),
    "expired, adopted": (
        state(STOPPED, OK, OK, expired=EXPIRED, runtimes=ADOPTED),
        [f"renew the certificates manually: {REPAIR_BEFORE_ADOPTING}", "`inv start`"],
    ),
    "expired, kubeadm": (
        state(
            STOPPED,
            STOPPED,
            WAITING,
            expired=[Reason("", "use kubeadm")],
            runtimes=KUBEADM,
        ),
        ["use kubeadm", "on etcd01 and etcd02, check the kubelet"],
    ),
    "full disk of a running member": (
        state(OK, STOPPED, OK, full_disks=[Reason("is full", host="etcd01")]),
        [f"on etcd01, {FREE_SPACE}", "`inv start`"],
    ),
    "urgent backup comes first": (
        state(OK, OK, STOPPED, deleted_files=DELETED[:2]),
        [BACKUP, "`inv start etcd03`", *2 * ["`inv replace-member"]],
    ),
    "urgent backup waits for a quorum": (
        state(WAITING, STOPPED, DAMAGED, deleted_files=DELETED[:1]),
        ["`inv start etcd02`", BACKUP, *2 * ["`inv replace-member"]],
    ),
    "decision comes before any repair": (
        state(
            faulty(Fault.UNDECIDED, TaskHint.of("to keep X", "inv check")),
            STOPPED,
            WAITING,
        ),
        ["to keep X: `inv check`"],
    ),
    "damaged data shows that a cluster existed": (
        state(DAMAGED, NEW, NEW, has_formed=False),
        ["`inv recover`"],
    ),
    "never started, and misconfigured": (
        state(faulty(Fault.MISCONFIGURED, "edit it"), STOPPED, has_formed=False),
        ["edit it", "`inv deploy`"],
    ),
    "observed quorum rules out a rebuild": (
        state(OK, DAMAGED, DAMAGED),
        2 * ["`inv replace-member"],
    ),
    "cut-off member is no help for a quorum": (
        state(faulty(Fault.CUT_OFF), STOPPED, AWAY),
        ["bring the host", "`inv start`"],
    ),
    "unexplained member is no help for a quorum": (
        state(UNCLEAR, STOPPED, AWAY),
        ["bring the host", "wait a minute", "`inv start`"],
    ),
    "disabled": (state(OK, OK, silent(is_disabled=True)), ["`inv start`"]),
    "host is repaired before a recovery": (
        state(faulty(Fault.DAMAGED, "check the disk")),
        ["on etcd01, check the disk", "`inv recover`"],
    ),
    "unexplained, with a hint": (
        state(OK, *2 * [faulty(Fault.UNCLEAR, "check the clock")]),
        ["etcd02, etcd03: check the clock"],
    ),
    "unexplained, in Docker": (
        state(UNCLEAR, OK, OK, runtimes=DOCKER),
        ["etcd01: wait a minute, and if nothing changes, find the cause in its"],
    ),
    "expiry explains an error": (
        state(UNCLEAR, OK, OK, expired=EXPIRED),
        ["`inv distribute`"],
    ),
    "learner and a damaged voter of an old release": (
        state(DAMAGED, *3 * [OLD_WITH_LEARNER]),
        ["`inv remove-member etcd04`", "`inv replace-member etcd01`", added("etcd04")],
    ),
    "CORRUPT without a quorum": (
        state(ALARMED, STOPPED, STOPPED),
        ["`inv start etcd02 etcd03`", "`inv check-data`"],
    ),
    "deploy skips two damaged members": (
        state(WAITING, WAITING, NO_BINARY, DAMAGED, DAMAGED),
        ["`inv deploy --without=etcd04,etcd05`", *2 * ["`inv replace-member"]],
    ),
    "restore from the furthest member": (
        state(
            replace(WAITING, status=status("etcd01", index=9000)),
            WAITING,
            *3 * [DAMAGED],
            deleted_files=DELETED[:1],
        ),
        ["`inv restore --from-member=etcd01`"],
    ),
    "restore from the member that responds": (
        state(
            STOPPED,
            replace(WAITING, status=status("etcd01", index=1)),
            *3 * [DAMAGED],
            deleted_files=DELETED[1:2],
        ),
        ["`inv restore --from-member=etcd02`"],
    ),
}


@pytest.mark.parametrize(("cluster", "starts"), STEPS.values(), ids=STEPS)
def test_first_route_has_its_steps_in_order(cluster: ClusterState, starts) -> None:
    plan = plan_repair(cluster)
    for step, start in zip(plan.routes[0].steps, starts, strict=True):
        assert str(step).startswith(start), str(plan)


def test_running_restore_is_reported_instead_of_the_empty_members() -> None:
    plan = plan_repair(state(RESTORING, EMPTY, AWAY))
    assert plan.problems == [Reason(str(AWAY)), Reason("restore by ann is in progress")]
    assert plan.routes[0].is_complete is False


@pytest.mark.parametrize(
    ("case", "is_outage", "needs_diagnosis"),
    [
        ("stopped", False, False),
        ("two damaged", True, False),
        ("never deployed", False, False),
        ("new hosts and a backup", True, False),
        ("CORRUPT", False, False),
        ("foreign, full quota", True, False),
        ("unexplained error", False, True),
    ],
)
def test_plan_states_its_urgency(case, is_outage, needs_diagnosis) -> None:
    plan = plan_repair(PLANS[case][0])
    assert (plan.is_outage, plan.needs_diagnosis) == (is_outage, needs_diagnosis)


def test_document_has_each_problem_and_command() -> None:
    command = "inv add-member etcd04"
    assert plan_repair(state(*4 * [WITH_LEARNER])).document == {
        "problems": [
            {"member": "etcd04", "problem": "has not finished joining the cluster"}
        ],
        "routes": [
            {
                "heading": LOSSLESS.removesuffix(":"),
                "condition": None,
                "may_lose_writes": False,
                "complete": True,
                "steps": [{"text": f"`{command}`", "command": command, "hosts": ()}],
            }
        ],
    }


def test_ssh_hint_is_omitted_if_the_host_is_probably_down() -> None:
    away = Unreachable("no answer", hint="check SSH")

    def hint(*views) -> str:
        problem = plan_repair(state(*views)).problems[0]
        assert problem.message
        return problem.hint

    assert hint(away, OK, OK) == away.hint
    assert hint(away, STOPPED, STOPPED) == ""
    assert hint(NO_LOGIN, STOPPED, STOPPED) == NO_LOGIN.hint


def test_lossy_route_requires_that_empty_members_are_lost_too() -> None:
    last = plan_repair(state(WAITING, EMPTY, AWAY)).routes[-1]
    assert last.document["condition"] == "etcd02 and etcd03 are both permanently lost"


# Some text of the route that assumes the worst.
LAST_ROUTES = {
    "lossless despite an empty member": (
        state(*3 * [STOPPED], EMPTY, AWAY),
        "If etcd05 is permanently lost",
    ),
    "all lost": (state(EMPTY, AWAY, AWAY), "are all permanently lost"),
    "incomplete": (state(UNCLEAR, OK, AWAY), "If etcd03 is permanently lost"),
    "lost voter that is not in config.yaml": (
        state(STOPPED, STOPPED, recorded_members=[NAMES]),
        "`inv start etcd01 etcd02`; then `inv remove-member etcd03`",
    ),
    "empty, on a read-only disk": (
        state(silent(lost_data=True, read_only="/var/lib/etcd"), OK, OK),
        "If etcd01 is beyond repair",
    ),
    "renewal skips a lost host": (
        state(OK, OK, AWAY, expired=EXPIRED),
        "`inv distribute --without=etcd03`",
    ),
    "last copy in a process": (
        state(WAITING, AWAY, AWAY, deleted_files=DELETED[:1]),
        "remove them from config.yaml",
    ),
    "kubeadm without data": (
        state(NEW, NEW, AWAY, runtimes=KUBEADM),
        "backup are lost): keep etcd03 powered off, and remove it from config.yaml",
    ),
}


@pytest.mark.parametrize(("cluster", "text"), LAST_ROUTES.values(), ids=LAST_ROUTES)
def test_last_route_does_without_the_lost_hosts(cluster: ClusterState, text) -> None:
    *_, last = re.split(r"\. (?=If|Only if)", str(plan_repair(cluster)))
    assert last.startswith(("If", "Only if"))
    assert text in last


@pytest.mark.parametrize(
    ("cluster", "hosts"),
    [
        (state(UNCLEAR, UNCLEAR, OK, expired=EXPIRED), ["etcd01", "etcd02"]),
        (state(STOPPED, OK, OK, expired=EXPIRED), ["etcd01", "etcd01"]),
        (state(NOSPACE, OK, OK), ["etcd01"]),
    ],
)
def test_each_problem_is_reported_once(cluster: ClusterState, hosts) -> None:
    assert [problem.host for problem in plan_repair(cluster).problems] == hosts


@pytest.mark.parametrize("case", ["CORRUPT", "never deployed, one unreachable"])
def test_document_marks_a_first_step_as_incomplete(case: str) -> None:
    assert plan_repair(PLANS[case][0]).document["routes"][0]["complete"] is False


ALL_CASES = {name: case[0] for name, case in (PLANS | STEPS | LAST_ROUTES).items()}


@pytest.mark.parametrize("cluster", ALL_CASES.values(), ids=ALL_CASES)
def test_step_lists_the_hosts_that_it_names(cluster: ClusterState) -> None:
    for route in plan_repair(cluster).routes:
        for step in route.steps:
            assert_lists_its_hosts(step)


@pytest.mark.parametrize(
    ("cluster", "hosts"),
    [
        (STEPS["expired, adopted"][0], ("etcd01",)),
        (state(OK, *2 * [faulty(Fault.MISCONFIGURED, "edit it")]), NAMES[1:]),
        (
            state(*3 * [WAITING], closed_ports=closed("etcd02", rule="do it")),
            ("etcd02",),
        ),
    ],
    ids=["certificate", "setting", "firewall rule"],
)
def test_step_lists_hosts_that_it_does_not_name(cluster: ClusterState, hosts) -> None:
    assert plan_repair(cluster).document["routes"][0]["steps"][0]["hosts"] == hosts


@pytest.mark.parametrize(
    ("hint", "command", "hosts"),
    [
        (TaskHint.of("to keep X", "inv check"), "inv check", ()),
        ("to keep X: `inv check`", None, ("etcd01",)),
    ],
    ids=["task", "prose"],
)
def test_command_of_a_step_is_not_read_from_its_text(hint, command, hosts) -> None:
    plan = plan_repair(state(faulty(Fault.UNDECIDED, hint), OK, OK))
    (step,) = plan.document["routes"][0]["steps"]
    assert step["text"].endswith(hint)
    assert (step["command"], step["hosts"]) == (command, hosts)


ROLLBACK = rollback.mark_from_backup(OLDER)


@pytest.mark.parametrize(
    ("hint", "command"),
    [
        (ALARM_HINTS["CORRUPT"], "inv check-data"),
        (UNFINISHED_RECOVERY_HINT, "inv recover"),
        (ADOPT_HINT, "inv adopt"),
        (CA_HINT, "inv rotate-ca"),
        (ROLLBACK.command, f"inv restore {OLDER.name}"),
        (rollback.ClusterRollback(1, ROLLBACK, "").reason.hint, "inv snapshot.list"),
    ],
)
def test_hint_for_a_single_task_gives_the_step_its_command(hint, command) -> None:
    plan = plan_repair(state(OK, OK, OK, decisions=[Reason("a problem", hint)]))
    assert plan.routes[0].steps[0].command == command


@pytest.mark.parametrize(
    ("case", "kinds"),
    [
        ("running restore", ["host-failed", "restoring"]),
        ("learner", ["joining"]),
        ("CORRUPT without a quorum", ["waiting", "stopped", "stopped", "active-alarm"]),
        ("removed member in config.yaml", ["not-a-member"]),
    ],
)
def test_every_problem_has_a_kind(case: str, kinds) -> None:
    assert [problem.kind for problem in plan_repair(ALL_CASES[case]).problems] == kinds


def test_unrelated_broken_links_each_have_a_step() -> None:
    first, second = closed("etcd01", "etcd02") + closed("etcd03", "etcd04")
    _, last = reconnect([first, replace(second, target=("etcd03", 2480))])
    assert last.text.startswith("reconnect etcd03 to etcd04")
    assert last.text.endswith(" ports 2380 and 2480")
