"""Rolling back a member that fails to start with the new release.

There is no rollback if the old release may be unable to start.
"""

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from etcdops import paths
from etcdops.errors import (
    HostError,
    HostsFailed,
    OpsError,
    Reason,
    Refused,
    Unhealthy,
)
from etcdops.formats.etcd.cluster_health import ClusterHealth
from etcdops.formats.etcd.etcdctl_output import NOSPACE, View
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.remote.cluster import rolling_restart
from etcdops.remote.cluster.rolling_restart import restart_error
from etcdops.remote.hosts import apply
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import run_steps
from etcdops.tasks.upgrade import raft_log, rolling_upgrade
from etcdops.tasks.upgrade.raft_log import RaftLog
from etcdops.tasks.upgrade.rolling_upgrade import RollingUpgrade
from tests.support.builders.cluster_state import (
    NAMES,
    VERSION,
    config,
    path,
    serving,
    status,
    three,
    view,
)
from tests.support.fakes.fleet import (
    EtcdctlFleet,
    FakeFleet,
    PresetFleet,
    ended,
    run_of,
)
from tests.support.releases import UNSUPPORTED, and_newer

pytestmark = pytest.mark.usefixtures("no_dependents")

LAST = "etcd01"
MUTE = HostError("cannot be reached")


def said(cluster: str) -> RaftLog:
    return RaftLog(
        started=100,
        snapshot=0,
        removed=(),
        cluster_version=cluster,
        unknown_settings="",
    )


def with_release(step: VersionStep, ahead: Sequence[str] = ()) -> dict[str, HostFacts]:
    """Return members on the old release, except for those in ``ahead``."""
    releases = {name: step.end if name in ahead else step.start for name in NAMES}
    return {
        name: serving(name, executable=f"/opt/etcd/{release}/etcd")
        for name, release in releases.items()
    }


@pytest.fixture
def given_up(
    monkeypatch: pytest.MonkeyPatch,
) -> Callable[..., tuple[OpsError, list[str]]]:
    def give_up(
        change: VersionStep,
        logs: Mapping[str, RaftLog | OpsError],
        rest: Sequence[str] = (),
        *,
        ahead: Sequence[str] = (),
        stops: bool = True,
        back: OpsError | None = None,
        serves: str = "",
    ) -> tuple[OpsError, list[str]]:
        done: list[str] = []

        def look(host: Any) -> RaftLog:
            log = logs[host.name]
            if isinstance(log, OpsError):
                raise log
            return log

        def service(host: Any, verb: str, *, seconds: int) -> None:
            done.append(verb)
            if verb == "stop" and not stops:
                raise MUTE

        def put_back(self: RollingUpgrade, name: str) -> None:
            done.append("put back")
            if back:
                raise back

        monkeypatch.setattr(raft_log, "read", look)
        monkeypatch.setattr(apply, "control_etcd", service)

        def restart_and_wait(run: Run, name: str) -> None:
            raise HostError("broken")

        monkeypatch.setattr(rolling_restart, "wait_until_safe", lambda run, name: None)
        monkeypatch.setattr(rolling_restart, "restart_and_wait", restart_and_wait)
        monkeypatch.setattr(rolling_upgrade.host_changes, "push", lambda *known: None)
        monkeypatch.setattr(RollingUpgrade, "_revert", put_back)
        monkeypatch.setattr(
            RollingUpgrade, "_can_commit", lambda self, name, version: version == serves
        )
        run = Run(Path("config.yaml"), command="inv upgrade", _fleet=FakeFleet())
        run.config = config(change.start)
        with pytest.raises(HostError) as error:
            upgrade = RollingUpgrade(
                run, change, run.config, with_release(change, ahead)
            )
            upgrade._restart(LAST, (), rest)
        return error.value, done

    return give_up


UP = VersionStep("3.5.35", "3.6.16")
OLD = {name: said("3.5") for name in NAMES if name != LAST}


@pytest.mark.parametrize(
    "others",
    [
        dict.fromkeys(OLD, said("3.6")),
        {**OLD, "etcd02": said("3.6")},
        {**OLD, "etcd02": said("")},  # with log-level warn
        {**OLD, "etcd02": MUTE},
    ],
)
def test_no_rollback_if_the_cluster_version_may_have_changed(
    given_up: Any, others: dict[str, RaftLog | OpsError]
) -> None:
    error, done = given_up(UP, others)
    assert done == ["stop", "start"]
    assert (
        str(error) == "etcd01: did not come back with etcd 3.6.16: broken; the cluster"
        " version may already be 3.6: not rolling back to etcd 3.5.35"
    )
    assert "`inv start etcd01`" in error.hint


def test_no_rollback_if_the_member_cannot_be_stopped(
    given_up: Any,
) -> None:
    error, done = given_up(UP, OLD, stops=False)
    assert "not rolling back to etcd 3.5.35" in str(error)
    assert "put back" not in done


@pytest.mark.parametrize(
    ("change", "logs", "rest", "first"),
    [
        (UP, OLD, (), ["stop"]),
        # etcd02 still runs the old release, so the cluster version is unchanged.
        (UP, {}, ("etcd02",), []),
        (VersionStep("3.6.14", "3.6.16"), {}, (), []),
        (VersionStep("3.6.16", "3.5.35"), {}, (), []),
    ],
)
def test_member_is_rolled_back_if_the_old_release_can_start(
    given_up: Any,
    change: VersionStep,
    logs: Mapping[str, RaftLog],
    rest: Sequence[str],
    first: list[str],
) -> None:
    error, done = given_up(change, logs, rest)
    assert done == [*first, "put back"]
    assert f"rolled back to etcd {change.start}" in str(error)


def test_upgraded_members_do_not_hold_back_the_cluster_version(
    given_up: Any,
) -> None:
    """Such members are restarted only to apply a corrected configuration."""
    _, done = given_up(UP, OLD, ("etcd02",), ahead=["etcd02"])
    assert done == ["stop", "put back"]


def rolling(change: VersionStep, facts: Mapping[str, HostFacts] = {}) -> RollingUpgrade:
    run = Run(Path("config.yaml"), command="inv upgrade", _fleet=PresetFleet(facts))
    run.config = config(change.start)
    return RollingUpgrade(run, change, run.config, facts)


NEXT = VersionStep(VERSION, "3.7.3")
CRAMPED = serving("etcd02", free_space={paths.DATA_DIR: 0, paths.RELEASES: 1 << 20})
AHEAD = serving("etcd01", executable="/opt/etcd/3.7.3/etcd")


@pytest.mark.parametrize(
    ("facts", "due", "expected"),
    [
        (three(serving), {}, []),
        (
            three(serving),
            {"etcd03": "quota"},
            ["etcd03: a restart would change more than the release: quota"],
        ),
        (three(serving), {"etcd03": "snapshot-count"}, []),
        # A setting was corrected after the step had started.
        (three(serving, AHEAD), {"etcd03": "quota"}, []),
    ],
    ids=["ready", "a change is pending", "a log begins anew", "under way"],
)
def test_other_pending_changes_are_refused(
    monkeypatch: pytest.MonkeyPatch,
    facts: Mapping[str, HostFacts],
    due: Mapping[str, str],
    expected: list[str],
) -> None:
    monkeypatch.setattr(
        rolling_upgrade.host_changes,
        "desired_states",
        lambda run, facts: dict.fromkeys(facts),
    )
    for check in ("unworkable_settings", "find_lockouts"):
        monkeypatch.setattr(rolling_upgrade.client_access, check, lambda *_: [])
    whose = iter(facts)

    def restart_reason(want, ignored_flags):
        flag = due.get(next(whose), "")
        return "" if flag in ignored_flags else flag

    monkeypatch.setattr(rolling_upgrade.desired, "restart_reason", restart_reason)
    assert [
        f"{reason.host}: {reason.message}"
        for reason in rolling(NEXT)._other_changes(facts)
    ] == expected


@pytest.mark.parametrize(
    ("start", "end"), [*pairwise([*and_newer("3.5.35"), UNSUPPORTED])]
)
def test_members_marked_removed_block_every_minor_upgrade_from_3_5(
    monkeypatch: pytest.MonkeyPatch, start: str, end: str
) -> None:
    refusal = Refused("marked as removed", kind="marked-removed")
    monkeypatch.setattr(raft_log, "members_with_v2_keys", lambda run: [])
    monkeypatch.setattr(raft_log, "members_marked_removed", lambda run, ids: [refusal])
    with pytest.raises(Refused) as caught:
        rolling(VersionStep(start, end))._require_supported({}, [])
    assert caught.value.failures == (refusal,)


def test_member_that_cannot_be_rolled_back_gets_its_own_release_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def revert(self: RollingUpgrade, name: str) -> None:
        raise HostError(rolling_upgrade.DATA_IS_NEWER)

    installed = {}
    monkeypatch.setattr(RollingUpgrade, "failed", ["etcd02"])
    monkeypatch.setattr(RollingUpgrade, "_revert", revert)
    monkeypatch.setattr(
        RollingUpgrade,
        "_install_on",
        lambda self, name, run: installed.update({name: run.config.cluster.version}),
    )
    with pytest.raises(HostError, match="was reinstalled"):
        rolling(UP, with_release(UP, ahead=["etcd02"]))._revert_failed()
    assert installed == {"etcd02": UP.end}


def test_rollback_ignores_the_checksum_of_the_new_archive() -> None:
    step = replace(rolling(NEXT), config=config(release={"sha256": "b" * 64}))
    assert step.old.config.release.sha256 == ""


@pytest.mark.parametrize("ready", [{}, {"3.7.3": "aa"}], ids=["to come", "there"])
def test_host_without_space_for_the_release_is_refused(
    monkeypatch: pytest.MonkeyPatch, ready: Mapping[str, str]
) -> None:
    """The release would fill the disk that etcd needs."""
    facts = three(serving, replace(CRAMPED, releases={VERSION: "aa", **ready}))
    done: list[str] = []
    monkeypatch.setattr(rolling_upgrade, "check_health", lambda names, views: True)
    monkeypatch.setattr(RollingUpgrade, "changes", dict.fromkeys(facts, ()))
    monkeypatch.setattr(
        rolling_upgrade.host_changes, "fetch_archives", lambda *known: {}
    )
    monkeypatch.setattr(
        rolling_upgrade.host_changes, "push", lambda *known: done.append("pushed")
    )
    monkeypatch.setattr(
        rolling_upgrade.host_changes, "test_config", lambda *known: sys.exit(9)
    )
    with pytest.raises((OpsError, SystemExit)) as caught:
        run_steps(rolling(NEXT, facts).steps())
    assert done == (["pushed"] if ready else [])
    reasons = [
        f"{reason.host}: {reason.message}"
        for reason in getattr(caught.value, "reasons", ())
    ]
    assert reasons == (
        [] if ready else ["etcd02: 1.0 MiB free for /opt/etcd, 256.0 MiB needed"]
    )


def test_down_member_in_a_mixed_cluster_gets_a_systemctl_hint() -> None:
    """`inv start` would refuse, regardless of the version in config.yaml."""
    down = serving(
        "etcd02",
        view=View(),
        unit=UnitFact(),
        executable="",
        paths={paths.CURRENT: path("link", target=VERSION)},
    )
    with pytest.raises(
        Unhealthy, match=f"^etcd02 is down, with etcd {VERSION} installed$"
    ) as caught:
        rolling(NEXT, three(serving, AHEAD, down))._require_ready()
    assert caught.value.hint.startswith("`inv start etcd02`")


def test_member_that_was_not_restarted_yet_is_not_stopped(given_up: Any) -> None:
    """It is still serving, for example because its files could not be written."""
    _, done = given_up(UP, {}, serves=UP.start)
    assert done == ["put back"]


@pytest.mark.parametrize(
    ("down", "expected"),
    [
        ({"etcd02": UP.end}, ["etcd02"]),
        ({"etcd02": UP.start}, []),  # down for a different reason
        # Without a quorum, nothing is restarted.
        ({"etcd02": UP.end, "etcd03": UP.start}, []),
        ({}, []),
    ],
)
def test_only_a_single_down_upgraded_member_is_rolled_back(
    monkeypatch: pytest.MonkeyPatch, down: Mapping[str, str], expected: list[str]
) -> None:
    """The other members have a full quota, which does not count as being down."""
    done: list[str] = []

    def fact(name: str) -> Any:
        answer = (
            View()
            if name in down
            else view(name, healthy=False, error=f"Active Alarm(s): {NOSPACE}")
        )
        return serving(
            name, view=answer, executable=f"/opt/etcd/{down.get(name, UP.end)}/etcd"
        )

    monkeypatch.setattr(RollingUpgrade, "_revert", lambda self, name: done.append(name))
    monkeypatch.setattr(
        rolling_upgrade,
        "check_health",
        lambda config, views: ClusterHealth((Reason("stop here"),)),
    )
    monkeypatch.setattr(RollingUpgrade, "changes", dict.fromkeys(NAMES, ()))
    monkeypatch.setattr(rolling_upgrade, "facts_with_release", lambda run, facts: facts)
    with pytest.raises(Refused, match="stop here"):
        run_steps(rolling(UP, {name: fact(name) for name in NAMES}).steps())
    assert done == expected


@pytest.mark.parametrize(
    ("answer", "way_out"),
    [
        (
            HostError("tocommit(7) is out of range", hint="inv replace-member etcd02"),
            "inv replace-member etcd02",
        ),
        (
            HostsFailed([HostError("it is full", hint="make room there")]),
            "make room there",
        ),
        (HostError("no reason given"), "on the host: `journalctl -u etcd -e`"),
    ],
)
def test_restart_error_has_the_hint_of_its_cause(
    answer: OpsError, way_out: str
) -> None:
    raised = restart_error(
        Run(Path("config.yaml"), command="inv restart"), "etcd02", answer
    )
    assert raised.hint == f"{way_out}; once that is fixed: `inv restart`"


def test_failed_rollback_is_reported(given_up: Any) -> None:
    error, _ = given_up(UP, OLD, back=MUTE)
    assert str(error).endswith(
        "; the rollback to etcd 3.5.35 also failed: cannot be reached"
    )


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (
            view(LAST, status=status(LAST, version=UP.end)),
            (
                "the cluster is not healthy after restarting etcd01: etcd02: no route;"
                " etcd03 not"
            ),
        ),
        (view(LAST, status=status(LAST, version=UP.start)), "given up"),
        (View(error="etcd is not responding"), "given up"),
        (MUTE, "given up"),
    ],
    ids=["runs", "runs the old one", "does not commit", "cannot be asked"],
)
def test_member_serving_the_new_release_is_not_rolled_back(
    monkeypatch: pytest.MonkeyPatch, answer: View | OpsError, expected: str
) -> None:
    """If a different member has failed, the cluster needs this one for its quorum."""

    def restart_and_wait(run: Run, name: str) -> None:
        raise Unhealthy("etcd02: no route")

    monkeypatch.setattr(rolling_restart, "wait_until_safe", lambda run, name: None)
    monkeypatch.setattr(rolling_restart, "restart_and_wait", restart_and_wait)
    monkeypatch.setattr(rolling_upgrade.host_changes, "push", lambda *known: None)
    monkeypatch.setattr(
        rolling_restart, "roll_back", lambda *known: OpsError("given up")
    )
    run = Run(
        Path("config.yaml"), command="inv upgrade", _fleet=PresetFleet({LAST: answer})
    )
    run.config = config(UP.start)
    with pytest.raises(OpsError, match=expected):
        RollingUpgrade(run, UP, run.config, with_release(UP))._restart(
            LAST, (), ("etcd03",)
        )


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (
            Unhealthy("etcd03: no route"),
            (
                "5 the cluster is not healthy after restarting etcd02: etcd03: no"
                " route; etcd01 not changed"
            ),
        ),
        (
            HostsFailed([HostError("did not start", host="etcd02")]),
            "4 etcd02: did not start; etcd01 not changed",
        ),
    ],
)
def test_restart_error_lists_the_unchanged_members(
    monkeypatch: pytest.MonkeyPatch, error: OpsError, expected: str
) -> None:
    def fail() -> None:
        raise error

    monkeypatch.setattr(rolling_restart, "wait_until_safe", lambda run, name: None)
    run = Run(Path("config.yaml"), command="inv restart")
    with pytest.raises(OpsError) as caught:
        rolling_restart.restart_member(run, "etcd02", ["etcd01"], fail, None)
    assert f"{caught.value.exit_code} {caught.value}" == expected
    assert caught.value.hint.endswith("`inv restart`")


def test_member_that_reports_no_version_fails_verification(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    step = VersionStep("3.5.35", "3.6.16")
    rolling = RollingUpgrade(run_of(EtcdctlFleet(ended(""))), step, config(), {})
    monkeypatch.setattr(rolling_upgrade, "query_member", lambda host, _: View())
    with pytest.raises(HostError, match=r"^it does not report its version$"):
        rolling._verify(LAST)


@pytest.mark.parametrize(
    ("change", "kinds"),
    [(UP, ["other-changes"]), (VersionStep("3.6.15", "3.6.16"), [])],
)
def test_pending_files_are_refused_only_if_a_restart_would_load_them(
    monkeypatch: pytest.MonkeyPatch, change: VersionStep, kinds: list[str]
) -> None:
    """config.yaml was reverted after configure, so it matches the running member."""
    monkeypatch.setattr(
        rolling_upgrade.host_changes, "desired_states", lambda _, facts: facts
    )
    monkeypatch.setattr(rolling_upgrade.desired, "restart_reason", lambda *_, **__: "")
    conf = {"ETCD_LOG_LEVEL": "loud"}
    fact = serving(
        "etcd01",
        executable=f"/opt/etcd/{change.start}/etcd",
        conf=conf,
        previous_settings={"pending": conf, "files": {paths.CONF: ""}},
    )
    refusals = rolling(change)._other_changes({"etcd01": fact})
    assert [refusal.kind for refusal in refusals] == kinds
