"""Member list changes: which errors are retried, and when a change is complete."""

import dataclasses
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.errors import HostError
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.host_results import HostResults
from etcdops.pki import revocation
from etcdops.pki.keystore import Keystore
from etcdops.remote.cluster import health_gate, host_changes
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.resources import File
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.tasks.members import member_list
from tests.support.builders.cluster_state import (
    NAMES,
    TOKEN,
    config,
    member,
    serving,
    status,
    three,
    unstarted,
    view,
)
from tests.support.builders.keystore import make_ca, make_leaves
from tests.support.builders.runs import build_run

BEFORE = tuple(member(name) for name in NAMES)
AFTER = BEFORE[:2]


class Cluster:
    """A fake cluster whose member list changes after ``works`` commands.

    ``answers`` are the error messages of the successive commands.
    """

    def __init__(self, *answers: str, works: int) -> None:
        self.answers, self.works, self.given = answers, works, 0
        self.leader, self.asked = "", ""

    def try_all(self, *_: object) -> Views:
        members = AFTER if self.given >= self.works else BEFORE
        return HostResults(
            {
                name: view(
                    name, members=members, status=status(name, leader=self.leader)
                )
                for name in NAMES[:2]
            }
        )

    def run_command(self, run: object, via: str, words: object) -> str:
        self.asked = via
        self.given += 1
        return self.answers[min(self.given, len(self.answers)) - 1]


pytestmark = pytest.mark.usefixtures("clock")


def remove(monkeypatch: pytest.MonkeyPatch, cluster: Cluster) -> tuple[Any, list[str]]:
    monkeypatch.setattr(member_list, "run_command", cluster.run_command)
    said: list[str] = []
    run = build_run(fleet=cluster, timeout=60)
    done = lambda members: len(members) == 2  # noqa: E731
    return (
        member_list.change(
            run, NAMES[:2], ("remove", "1"), done, "could not remove etcd03"
        ),
        said,
    )


CASES = {
    "at once": (Cluster("", works=1), 1),
    "done already": (Cluster("never", works=0), 0),
    "connected for too short": (
        Cluster("etcdserver: unhealthy cluster", "", works=2),
        2,
    ),
    "cut off": (
        Cluster(
            "rpc error: code = Unavailable desc = error reading from server: EOF",
            "",
            works=2,
        ),
        2,
    ),
    "failed, and took effect": (Cluster("context deadline exceeded", works=1), 1),
    "refused, and took effect before": (
        Cluster("etcdserver: request timed out", "member not found", works=2),
        2,
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_member_list_decides_whether_a_change_was_made(
    monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    cluster, given = CASES[case]
    members, _ = remove(monkeypatch, cluster)
    assert (members, cluster.given) == (AFTER, given)


def test_change_is_sent_to_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    """With authentication enabled, a follower cannot promote a learner."""
    cluster = Cluster("", works=1)
    cluster.leader = "etcd02"
    remove(monkeypatch, cluster)
    assert cluster.asked == "etcd02"


@pytest.mark.parametrize(
    ("error", "asked"), [("unhealthy cluster", "etcd01"), ("no leader", "etcd02")]
)
def test_follower_is_asked_only_if_the_leader_regards_a_peer_as_inactive(
    monkeypatch: pytest.MonkeyPatch, error: str, asked: str
) -> None:
    cluster = Cluster(f"etcdserver: {error}", "", works=2)
    cluster.leader = "etcd02"
    remove(monkeypatch, cluster)
    assert cluster.asked == asked


def test_temporary_error_is_retried_until_the_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = Cluster("etcdserver: unhealthy cluster", works=10**6)
    with pytest.raises(HostError) as caught:
        remove(monkeypatch, cluster)
    assert (
        str(caught.value)
        == f"{cluster.asked}: could not remove etcd03: etcdserver: unhealthy cluster"
    )
    assert cluster.given == pytest.approx(
        member_list.RETRY_TIMEOUT / health_gate.POLL_INTERVAL, abs=2
    )


def test_change_by_the_last_attempt_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    """The change takes effect after the timeout has expired."""
    most = round(member_list.RETRY_TIMEOUT / health_gate.POLL_INTERVAL)
    members, _ = remove(
        monkeypatch,
        Cluster(*["etcdserver: unhealthy cluster"] * (most - 1), "", works=most),
    )
    assert members == AFTER


def test_permanent_error_is_not_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster("etcdserver: too many learner members in cluster", works=10**6)
    with pytest.raises(
        HostError, match="etcd01: could not remove etcd03: etcdserver: too many learner"
    ):
        remove(monkeypatch, cluster)
    assert cluster.given == 1


def test_revocation_list_is_sent_with_the_settings_that_use_it(
    tmp_path: Path,
) -> None:
    """An interrupted revocation may have written the list only locally.

    If the file is configured but missing, etcd rejects all clients.
    """
    now, settings = datetime.now(UTC), config()
    run = build_run(
        now=lambda: now, config=settings, keystore=Keystore(tmp_path, settings.pki)
    )
    make_ca(run.keystore, now)
    make_leaves(run.keystore, settings.members, now)

    def conf(facts: HostFacts) -> dict[str, str]:
        (want,) = host_changes.desired_states(run, {facts.name: facts}, TOKEN).values()
        (file,) = (
            file
            for file in desired.configure(want)
            if isinstance(file, File) and file.path == paths.CONF
        )
        return {
            **parse_conf((file.content or b"").decode()),
            "ETCD_INITIAL_CLUSTER": "without etcd03",
        }

    facts = three(lambda name: serving(name, conf=conf(serving(name))))
    revocation.add(tmp_path, {1}, now, for_members=False)
    changes = member_list.initial_cluster_changes(run, facts.without(["etcd03"]))
    written = {
        name: [str(change.resource) for change in planned]
        for name, planned in changes.items()
    }
    assert written == {name: [paths.REVOKED, paths.CONF] for name in NAMES[:2]}


def test_member_is_found_by_name_or_by_url_if_never_started() -> None:
    moved = member("etcd03", peer_urls=("https://192.0.2.99:2380",))
    for listed, is_found in (
        (member("etcd03"), True),
        (moved, True),
        (unstarted("etcd03"), True),
        (unstarted("etcd03", peer_urls=("https://192.0.2.99:2380",)), False),
        # A member that has started is matched only by name.
        (dataclasses.replace(member("etcd03"), name="other"), False),
    ):
        cluster = (member("etcd01"), member("etcd02"), listed)
        assert member_list.find(config(), cluster, "etcd03") == (
            listed if is_found else None
        )


@pytest.mark.parametrize(
    "who", ["etcd04", "abcd", "000000000000abcd", "192.0.2.14", "2001:db8::4"]
)
def test_member_is_found_by_name_id_or_address(who: str) -> None:
    added = member(
        "etcd04",
        id=0xABCD,
        peer_urls=("https://192.0.2.14:2380", "https://[2001:DB8::4]:2380"),
    )
    assert member_list.find_any((*BEFORE, added), who) == added
    assert member_list.find_any((*BEFORE, added), "etcd09") is None
    assert member_list.find_any(BEFORE, who) is None


def test_stale_address_warning_has_a_command_for_each_application(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        member_list.application, "with_stale_endpoints", lambda *_: ["blog", "shop"]
    )
    warnings: list[str] = []
    ui = SimpleNamespace(warn=warnings.append)
    member_list._warn_stale_addresses(build_run(ui=ui))
    assert warnings[0].endswith("`inv client.add blog`; and `inv client.add shop`")
