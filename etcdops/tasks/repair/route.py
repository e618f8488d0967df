"""Order the steps of one route of a repair plan; see plan.py."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any
from urllib.parse import urlsplit

from etcdops.errors import Reason
from etcdops.formats.etcd.etcdctl_output import CORRUPT, NOSPACE
from etcdops.formats.etcd.quorum_and_leader import statuses_of
from etcdops.formats.etcd.releases import needs_all_voters_to_add_member
from etcdops.formats.etcd.why_down import FREE_SPACE, WAL_FILE_SIZE, Fault
from etcdops.formats.etcd_files.stored_data import SPACE_FOR_DATA, space_to_restore
from etcdops.remote.hosts.runtime_support import is_supported
from etcdops.tasks.repair import steps
from etcdops.tasks.repair.cluster_state import ClusterState
from etcdops.tasks.repair.membership import WITHOUT_DATA
from etcdops.tasks.repair.steps import RepairStep, join_names, task

NEEDING_START = (
    Fault.STOPPED,
    Fault.FAILING,
    Fault.BAD_DISK,
    Fault.MISCONFIGURED,
    Fault.HUNG,
)
NEW_HOST = "ADDRESS"  # the placeholder for the address of a new host
ACCESS_HINT = "correct the SSH or sudo error above"
STALLED_HINT = "find out why commands do not finish there"
# etcd purges old files every 30 s, and exits if their directory is missing.
URGENT_BACKUP = task("backup", label="right now, because etcd may exit within 30 s")


@dataclass(frozen=True)
class Route:
    """The steps that lead to a healthy cluster.

    Attributes:
        condition: What the operator must check before taking this route, or ''.
        loss: The writes that the steps can lose, or '' if they lose none.
        is_complete: False if the rest of the repair depends on what these steps find,
            or on what the operator chooses.
    """

    steps: Sequence[RepairStep]
    condition: str = ""
    loss: str = ""
    is_complete: bool = True
    goal: str = ""

    @property
    def heading(self) -> str:
        if self.goal:
            return f"{self.goal}:"
        if not (self.is_complete or self.condition or self.loss):
            return "Do this first, and then check the status again:"
        start = "To repair the cluster"
        if self.condition:
            start = f"{'Only if' if self.loss else 'If'} {self.condition}"
        return f"{start} ({self.loss or 'no writes are lost'}):"

    @property
    def document(self) -> dict[str, Any]:
        is_known = self.is_complete and not self.goal
        return {
            "heading": self.heading.removesuffix(":"),
            "condition": self.condition or None,
            "may_lose_writes": bool(self.loss) if self.loss or is_known else None,
            "complete": self.is_complete,
            "steps": [step.document for step in self.steps],
        }


@dataclass(frozen=True)
class Scenario:
    """The cluster under assumptions that cannot be checked from here.

    Attributes:
        gone: The members that will never run again. All others can be reached and
            repaired.
        unmounted: The empty members whose data is intact. All others have lost it.
    """

    state: ClusterState
    gone: Sequence[str] = ()
    unmounted: Sequence[str] = ()

    def _having(self, *faults: Fault) -> list[str]:
        settled = (*self.gone, *self.unmounted)
        return [name for name in self.state.having(*faults) if name not in settled]

    @cached_property
    def intact(self) -> list[str]:
        return self.state.intact(self.gone, self.unmounted)

    @cached_property
    def left_out(self) -> list[str]:
        """The hosts that tasks must skip until their members have joined again."""
        state = self.state
        members = {*state.voters, *state.joining} - state.lost(
            self.gone, self.unmounted
        )
        return [name for name in state.views.names if name not in members]

    @property
    def is_lossless(self) -> bool:
        """Whether a quorum is intact. Every quorum has every acknowledged write."""
        is_observed = self.state.has_quorum and not self.gone
        return is_observed or self.state.is_quorum(self.intact)

    def route(self, condition: str = "") -> Route:
        if not self.is_lossless:
            return self._rebuild(condition)
        state = self.state
        if state.deleted_files and len(state.voters) == 1:
            last_copy = [
                URGENT_BACKUP,
                task(
                    "backup", label="stop all writers, and repeat it if etcd still runs"
                ),
                *self._restore([task("restore", "latest")]),
            ]
            return Route(last_copy, loss="writes after the backup are lost")
        later = [*self._change_members(), *self._clear_alarms()]
        first = [*self._regain_quorum(is_last=not later)]
        on_disk = {*self.intact} - {*state.without_files}
        is_safe = state.is_quorum(on_disk) and not state.runtime.is_adopted
        if state.without_files and not is_safe:
            first.insert(0 if state.has_quorum else len(first), URGENT_BACKUP)
        return Route(
            [*first, *later],
            condition,
            is_complete=not self._unexplained and CORRUPT not in state.alarms,
        )

    def _regain_quorum(self, *, is_last: bool) -> Iterator[RepairStep]:
        """Yield the steps after which every intact member is serving."""
        state = self.state
        candidates = [*self._having(*NEEDING_START), *self.unmounted]
        down = [name for name in self.intact if name in candidates]
        expired = [
            reason for reason in state.expired if reason.host not in self.left_out
        ]
        network = [*self._reconnect()]
        # Clients should not have to wait for a host if the others can serve without it.
        is_delayed = network or self._unexplained or self._with_hung_data
        first = self._startable_now(down) if is_delayed and not expired else []
        rest = [name for name in down if name not in first]
        yield from self._fix_hosts([*first, *self._full_but_running])
        yield from self._start(first)
        yield from network
        new_data = dict.fromkeys(self._having(*WITHOUT_DATA), SPACE_FOR_DATA)
        yield from self._fix_hosts([*rest, *new_data], new_data)
        yield from self._renew(expired)
        yield from steps.follow_hints(self._unexplained)
        yield from self._start(rest, is_last=is_last)

    def _renew(self, expired: Sequence[Reason]) -> list[RepairStep]:
        state = self.state
        unusable = (*self.gone, *state.views.errors)
        away = [name for name in self.left_out if name in unusable]
        return steps.renew(expired, state.runtime, self.left_out, away)

    @property
    def _with_hung_data(self) -> list[str]:
        """The hosts that no task can inspect until their disks respond."""
        errors = self.state.views.errors
        return [name for name in self._having(Fault.BAD_DISK) if name in errors]

    @property
    def _full_but_running(self) -> list[str]:
        return [disk.host for disk in self.state.full_disks]

    def _startable_now(self, down: Sequence[str]) -> list[str]:
        """Return the members of ``down`` that would find a quorum right away."""
        state = self.state
        if state.having(Fault.INACCESSIBLE):
            return []
        unable = state.having(
            Fault.UNREACHABLE, Fault.CUT_OFF, Fault.MISCONFIGURED, Fault.UNCLEAR
        )
        able = {*self.intact} - {*unable, *self._with_hung_data}
        is_connected = not any(
            port.target[0] in able and able.intersection(port.sources)
            for port in state.closed_ports
        )
        if is_connected and state.is_quorum(able):
            return [name for name in down if name in able]
        return []

    def _start(
        self, names: Sequence[str], *, is_last: bool = False
    ) -> Iterator[RepairStep]:
        state = self.state
        manual = []
        units = []
        for name in names:
            runtime = state.runtime_of(name)
            if runtime.in_container:
                manual.append(steps.restart_container(name, runtime))
                continue
            units.append(name)
            # The start task restarts a hung member only while there is a quorum.
            if name in state.having(Fault.HUNG) and not state.has_quorum:
                manual.append(steps.stop_unit(name, runtime))
            # Given names, it also skips a disabled unit of ours.
            service = state.views[name].service if name in state.views else None
            if service and service.is_disabled and not (is_last or runtime.is_adopted):
                manual.append(steps.enable_unit(name))
        yield from steps.merged(manual)
        needs_files = {*units} & {*state.having(Fault.MISCONFIGURED)}
        if needs_files and not state.runtime.is_adopted:
            yield task("deploy", without=self.left_out)
        elif units:
            # Without names, the task fails unless the whole cluster becomes healthy.
            yield task("start", *([] if is_last else units))

    def _fix_hosts(
        self, names: Sequence[str], space_needed: Mapping[str, int] = {}
    ) -> list[RepairStep]:
        """Return the manual work on ``names``, and on hosts without enough space.

        ``space_needed`` has the free bytes that the next task requires on each host.
        """
        state = self.state
        fixes = []
        for name in dict.fromkeys(names):
            if name in self.unmounted:
                fixes.append(RepairStep("mount the data disk", hosts=(name,)))
            elif name in self._full_but_running:
                fixes.append(RepairStep(FREE_SPACE, hosts=(name,)))
            else:
                fixes += steps.fix_host(
                    name, state.causes[name], state.runtime_of(name)
                )
        for name, stored in state.stored.items():
            unspecific = RepairStep(FREE_SPACE, hosts=(name,))
            # etcd preallocates one WAL file at its start, and needs room for the next.
            to_start = 2 * WAL_FILE_SIZE if unspecific in fixes else 0
            needed = space_needed.get(name, to_start)
            if stored.free < needed:
                fixes = [fix for fix in fixes if fix != unspecific]
                fixes.append(steps.free_space(name, stored.free, needed))
        return steps.merged(fixes)

    def _reconnect(self) -> Iterator[RepairStep]:
        state = self.state
        members = (*state.voters, *state.joining)
        away = [name for name in self._having(Fault.UNREACHABLE) if name in members]
        if away:
            yield steps.bring_back(away)
        yield from steps.reconnect(state.closed_ports)

    def prepare_hosts(self, space_needed: Mapping[str, int] = {}) -> list[RepairStep]:
        """Return the steps after which every host can run a member of a new cluster."""
        names = self._having(*NEEDING_START, *WITHOUT_DATA)
        return [
            *self._reconnect(),
            *steps.follow_hints(self._inaccessible),
            *self._fix_hosts([*names, *self._full_but_running], space_needed),
        ]

    def _space_to_rebuild(self) -> dict[str, int]:
        """Return the free bytes that recover or restore needs on each host."""
        state = self.state
        stored = {
            name: data for name, data in state.stored.items() if name not in self.gone
        }
        sizes = [data.database_size for data in stored.values()]
        size = max(sizes, default=0) or state.backup.size
        empty = self._having(Fault.EMPTY, Fault.NEW)
        return {
            name: max(
                space_to_restore(size, data.files_size if name in self.intact else 0),
                SPACE_FOR_DATA if name in empty else 0,
            )
            for name, data in stored.items()
        }

    @property
    def _inaccessible(self) -> list[Reason]:
        stalled = self.state.stalled
        return [
            Reason("", STALLED_HINT if name in stalled else ACCESS_HINT, name)
            for name in self._having(Fault.INACCESSIBLE)
        ]

    @cached_property
    def _unexplained(self) -> list[Reason]:
        """The intact members whose repair is unknown, with hints on how to find it."""
        state = self.state
        names = self._having(Fault.UNCLEAR)
        waiting = self._having(Fault.WAITING)
        if not state.closed_ports and (state.has_quorum or state.is_quorum(waiting)):
            names += waiting
        reasons = self._inaccessible
        for name in names:
            fix = state.causes[name].fix
            if name in self.intact and (fix or not state.expired):
                reasons.append(Reason("", fix or steps.read_log(state.runtime), name))
        return reasons

    def _change_members(self) -> Iterator[RepairStep]:
        """Yield the membership changes, which need a quorum."""
        state = self.state
        deleted = state.without_files
        joining = state.joining
        lost = [
            name
            for name in state.voters
            if name not in (*self.intact, *joining) or name in deleted
        ]
        # Adding a member needs the vote of one that is still running.
        lost.sort(key=lambda name: name in deleted)
        outside = [
            name for name in state.causes if name not in (*state.voters, *joining)
        ]
        if state.runtime.is_adopted:
            if names := [*lost, *joining, *outside]:
                yield steps.rejoin_manually(names, state.runtime)
            return
        abandoned = [
            name for name in outside if name in state.having(Fault.UNREACHABLE)
        ]
        for name in abandoned:
            yield task("remove-member", name, label="do not start its etcd again")
        # etcd adds one member at a time, and old releases only while all voters are up.
        removed = [name for name in joining if lost or not self._can_rejoin(name)]
        if self._needs_all_voters:
            removed += [name for name in lost[1:] if name not in deleted]
        yield from (task("remove-member", name) for name in removed)
        yield from (self._replace(name) for name in lost if name not in removed)
        added = [*filter(self._can_rejoin, joining)]
        added += [name for name in lost if name in removed]
        added += [name for name in outside if name not in abandoned]
        for name in added:
            if name in self._having(*NEEDING_START):
                yield from self._fix_hosts([name])
            is_configured = name in state.views.names and name not in removed
            address = [] if is_configured else [f"--address={self._address(name)}"]
            yield task("add-member", name, *address)

    def _can_rejoin(self, name: str) -> bool:
        """Return whether a member that has not finished joining has a name and host."""
        state = self.state
        has_name = name in state.views.names or bool(state.listed[name].name)
        return has_name and name not in self.gone

    @property
    def _needs_all_voters(self) -> bool:
        state = self.state
        versions = [status.version for status in statuses_of(state.views).values()]
        versions = versions or [state.config.cluster.version]
        return any(map(needs_all_voters_to_add_member, versions))

    def _address(self, name: str) -> str:
        state = self.state
        if name in self.gone and name not in state.having(Fault.FAILING):
            return NEW_HOST
        if name in state.views.names:
            return state.config.member(name).address
        return urlsplit(state.listed[name].peer_urls[0]).hostname or NEW_HOST

    def _replace(self, name: str) -> RepairStep:
        if name not in self.state.views.names:
            return task("remove-member", name)
        if self._address(name) == NEW_HOST:
            return task("replace-member", name, NEW_HOST, label="with a new host")
        is_empty = name in self.state.having(Fault.EMPTY)
        label = "unless its data disk is only unmounted" if is_empty else ""
        return task("replace-member", name, label=label)

    def _clear_alarms(self) -> Iterator[RepairStep]:
        if CORRUPT in self.state.alarms:
            yield task("check-data")
        elif NOSPACE in self.state.alarms:
            yield task("space")

    def _rebuild(self, condition: str) -> Route:
        """Return the route that creates a new cluster from the best remaining data."""
        state = self.state
        loss = "the newest writes may be lost"
        route = self.prepare_hosts(self._space_to_rebuild())
        # A member with a damaged database still has its WAL, and vice versa.
        empty = [*self.gone, *self._having(Fault.EMPTY, Fault.NEW)]
        has_data = any(name not in empty for name in (*state.voters, *state.joining))
        if has_data:  # both tasks issue certificates, but not from an expired CA
            renewals = self._renew(state.expired)
            route += [
                step for step in renewals if step.command.startswith(steps.ROTATE_CA)
            ]
        # Unlike restore, recover stops a member before it reads its data.
        must_keep_running = {*self.intact} & {*state.without_files}
        if has_data and not (state.runtime.is_adopted or must_keep_running):
            return Route([*route, *self._recover()], condition, loss)
        failing = state.having(Fault.FAILING)
        if lost_hosts := [name for name in self.gone if name not in failing]:
            edit = "put new hosts in"
            if has_data or state.runtime.is_adopted:
                edit = f"remove {'them' if lost_hosts[1:] else 'it'} from"
            text = f"{_keep_off(lost_hosts)}, and {edit} config.yaml"
            route.append(steps.by_hand(text, lost_hosts))
        if self.intact:
            newest = max(self.intact, key=self._raft_position)
            restore = [task("restore", f"--from-member={newest}")]
        elif failing:  # recover refuses data whose fault it does not recognize
            restore = [steps.REBUILD_SNAPSHOT, task("restore", "FILE")]
        else:
            restore = [*steps.restore(state.backup)]
            if is_supported("restore", state.runtime):
                loss = f"writes after {state.backup.end or 'the backup'} are lost"
        return Route([*route, *self._restore(restore)], condition, loss)

    def _recover(self) -> Iterator[RepairStep]:
        label = f"{_keep_off(self.gone)}, and run" if self.gone else ""
        yield task("recover", label=label)
        gone = [name for name in self.gone if name in self.state.views.names]
        yield from (task("remove-member", name) for name in gone)
        yield from self._clear_alarms()
        if gone:
            yield task("add-member", NEW_HOST, label="later, for each new host")

    def _restore(self, with_task: Iterable[RepairStep]) -> Iterable[RepairStep]:
        """Return these steps, or manual ones if the task rejects the runtime."""
        if is_supported("restore", self.state.runtime):
            return with_task
        return steps.rebuild_manually(self.state.runtimes)

    def _raft_position(self, name: str) -> int:
        status = statuses_of(self.state.views).get(name)
        return status.index if status else 0


def _keep_off(names: Sequence[str]) -> str:
    # With a quorum of their own, lost members would serve the old data again.
    return f"keep {join_names(names)} powered off"
