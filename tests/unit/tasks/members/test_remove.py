"""Whether a member can be removed safely, before and after confirmation."""

from collections.abc import Iterable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.load import load_config
from etcdops.errors import OtherCluster, Refused, Unreachable, UsageError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from etcdops.host_results import HostResults
from etcdops.remote.cluster.revoked_connections import RESTART, Closing
from etcdops.remote.firewall.ports import RuleChanges
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.tasks.members import remove
from etcdops.tasks.members.member_list import ClusterSurvey
from etcdops.tasks.members.remove import (
    _cleanup_skip_reason,
    remove_member,
    require_removable,
    require_still_removable,
)
from tests.support.builders.cluster_state import (
    LAYOUTS,
    NAMES,
    address,
    config,
    fresh,
    member,
    serving,
    three,
    unstarted,
    view,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import EtcdctlFleet, PresetFleet, ended, run_of


@pytest.mark.parametrize(
    ("voters", "learners", "healthy", "gone", "words"),
    [
        (3, (), (1, 2, 3), 3, ""),
        (3, (), (1, 2), 3, ""),  # the failed member is removed
        (
            3,
            (),
            (1, 2),
            1,
            (
                "only 1 of the 2 voters that would remain can commit, but a quorum"
                " needs 2, so the cluster would stop"
            ),
        ),
        (2, (), (1, 2), 2, ""),
        (
            2,
            (),
            (1,),
            1,
            (
                "only 0 of the 1 voter that would remain can commit, but a quorum"
                " needs 1, so the cluster would stop"
            ),
        ),
        (1, (), (1,), 1, "it is the only voter, and a cluster needs at least one"),
        (2, (2,), (1, 2), 1, "it is the only voter, and a cluster needs at least one"),
        (3, (3,), (1, 2), 3, ""),  # a learner does not count
        (
            4,
            (4,),
            (1, 2, 4),
            2,
            (
                "only 1 of the 2 voters that would remain can commit, but a quorum"
                " needs 2, so the cluster would stop"
            ),
        ),
        (5, (), (1, 2, 3, 4), 1, ""),
        (5, (), (1, 2, 3), 4, ""),
        (
            5,
            (),
            (1, 2, 3),
            1,
            (
                "only 2 of the 4 voters that would remain can commit, but a quorum"
                " needs 3, so the cluster would stop"
            ),
        ),
    ],
)
def test_member_is_removable_if_the_remaining_voters_have_a_quorum(
    voters: int,
    learners: tuple[int, ...],
    healthy: tuple[int, ...],
    gone: int,
    words: str,
) -> None:
    cluster = [
        member(f"etcd{n:02d}", learner=n in learners) for n in range(1, voters + 1)
    ]
    survey = ClusterSurvey(HostResults({}), tuple(cluster))
    refused = pytest.raises(Refused) if words else nullcontext()
    with refused as caught:
        require_removable(survey, healthy, cluster[gone - 1], "gone")
    assert not caught or caught.value.message == f"cannot be removed: {words}"


def test_member_that_hangs_after_the_prompt_counts_as_down() -> None:
    survey = ClusterSurvey(three(serving), tuple(member(name) for name in NAMES))
    now = {name: view(name) for name in NAMES}
    run = build_run(fleet=PresetFleet(now))
    require_still_removable(run, survey, member("etcd01"), "etcd01")
    now["etcd03"] = View(False)
    with pytest.raises(
        Refused, match="etcd01: cannot be removed: only 1 of the 2 voters"
    ):
        require_still_removable(run, survey, member("etcd01"), "etcd01")


def test_unreachable_host_is_not_cleaned() -> None:
    survey = ClusterSurvey(HostResults({"etcd03": Unreachable("no route")}), ())
    assert (
        _cleanup_skip_reason(config(), survey, "etcd03")
        == "is not responding (no route)"
    )


def test_unnamed_member_is_not_overlooked() -> None:
    """Its first start was interrupted, so only its ID identifies it."""
    listed = (
        *(member(name) for name in NAMES),
        unstarted("etcd04", learner=True, id=0xABCD),
    )
    run: Any = run_of(EtcdctlFleet(ended("")))
    run._fleet = PresetFleet({name: view(name, members=listed) for name in NAMES})
    with pytest.raises(
        Refused, match="no member is named etcd04, but one has never started"
    ) as caught:
        remove_member(run, "etcd04")
    assert caught.value.message.endswith("abcd at https://192.0.2.14:2380")
    assert caught.value.hint == (
        "if that is etcd04, which has no data yet: `inv remove-member abcd`; then run"
        " the same command again"
    )


class Cluster:
    """A cluster that records the effects of remove-member, in order, in ``events``.

    Attributes:
        facts: The facts or error of each host, by name.
        with_keys: The names that have certificates in pki.dir.
        queried: The members that were queried most recently.
    """

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.members = [member(name) for name in NAMES]
        self.facts: dict[str, Any] = dict(three(serving))
        self.with_keys: set[str] = set()
        self.events: list[str] = []
        self.queried: list[str] = []
        self.run = Run(directory / "config.yaml", yes=True)
        self.configure(*NAMES)
        for module, stubs in {
            remove: {"query_members": self._query},
            remove.last_copy: {"refuse_if_last_copy": self._check_last_copy},
            remove.member_list: {
                "survey_cluster": self._survey,
                "leadership_transfer": lambda run, name, leads: self._step(
                    run, f"transfer {name}" if leads else ""
                ),
                "removal": lambda run, via, member, name: self._step(
                    run, f"remove {name} ({member.id}) via {numbers(via)}"
                ),
                "propagation_steps": self._propagate,
            },
            remove.revoke_member: {
                "has_keys": lambda run, name, own=None: (
                    run.config
                    and (name in self.with_keys or bool(own and own.certificates))
                ),
                "refuse_stale_crl": lambda run, others: self._step(
                    run, f"check CRL on {numbers(others)}"
                ).do(),
                "steps": lambda run, name, others, own: [
                    self._step(
                        run,
                        f"revoke {name}{' and its host' * bool(own)} on"
                        f" {numbers(others)}",
                    )
                ],
            },
            remove.revoked_connections: {
                "plan": lambda run, facts, revokes: Closing(run, {})
            },
            remove.clean_host: {
                "clean": lambda run, name, fact: self._step(
                    run, f"clean {name} at {run.config.member(fact.name).address}"
                ).do()
            },
            remove.ports: {
                "remove_all_rules": lambda run, name: self._step(run, f"close {name}"),
                "plan_rules": lambda run, names: RuleChanges(
                    remove=self._step(run, f"prune rules on {numbers(names)}")
                ),
            },
        }.items():
            for name, stub in stubs.items():
                monkeypatch.setattr(module, name, stub)

    def configure(self, *names: str) -> None:
        members = [
            f"  - name: {name}\n    address: {address(name)}\n"
            + "".join(
                f"    {key}: {own}\n" for key, own in LAYOUTS.get(name, {}).items()
            )
            for name in names
        ]
        head = "cluster:\n  name: etcd-cluster\n  version: 3.6.16\nmembers:\n"
        self.run.path.write_text(head + "".join(members))
        self.run.reload_config()

    def remove(self, name: str) -> list[str]:
        remove_member(self.run, name)
        return self.events

    def _step(self, run: Run, event: str) -> Step:
        assert run.path == self.run.path
        return Step([event], partial(self.events.append, event))

    def _check_last_copy(self, run: Run, name: str) -> None:
        self.events.append(f"check data of {run.config.member(name).name}")

    def _facts(self, names: Iterable[str]) -> HostResults[HostFacts]:
        return HostResults({name: self.facts[name] for name in names})

    def _query(self, run: Run, names: Iterable[str] | None = None) -> Views:
        assert run.path == self.run.path
        self.queried = list(names or run.names)
        facts = self._facts(self.queried)
        return facts.map(lambda fact: replace(fact.view, members=tuple(self.members)))

    def _survey(self, run: Run, changed: str) -> ClusterSurvey:
        assert changed
        return ClusterSurvey(self._facts(run.names), tuple(self.members))

    def _propagate(self, run: Run, others: Facts, edit: Any, edited: str) -> list[Step]:
        assert edited
        event = f"list {numbers(run.names)} on {numbers(others)}"
        return [self._step(run, event), *([Step([], edit.write)] if edit else [])]


def numbers(names: Iterable[str]) -> str:
    """Abbreviate member names: etcd01 and etcd02 become '12'."""
    return "".join(name[-1] for name in names)


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    return Cluster(tmp_path, monkeypatch)


@pytest.mark.parametrize("name", ["etcd01", "1", "192.0.2.11"])
def test_member_is_checked_then_removed_revoked_and_cleaned(cluster, name) -> None:
    assert cluster.remove(name) == [
        "check data of etcd01",
        "check CRL on 23",
        "transfer etcd01",
        "remove etcd01 (1) via 23",
        "revoke etcd01 and its host on 23",
        "clean etcd01 at 192.0.2.11",
        "close etcd01",
        "prune rules on 23",
        "list 23 on 23",
    ]
    assert load_config(cluster.run.path).names == ["etcd02", "etcd03"]


def verbs(events: Iterable[str]) -> str:
    """Return the first word of each event that affects the member, or its host."""
    words = (event.split()[0] for event in events if "CRL" not in event)
    return " ".join(word for word in words if word not in {"prune", "list", "close"})


OTHER_CLUSTER = {"ETCD_INITIAL_CLUSTER_TOKEN": "other"}


@pytest.mark.parametrize(
    ("listed", "host", "has_keys", "expected"),
    [
        (member("etcd03"), Unreachable("down"), False, "check remove revoke"),
        (member("etcd03"), serving("etcd03", running={}), False, "check remove revoke"),
        (None, serving("etcd03"), False, "check revoke clean"),
        (unstarted("etcd03"), fresh("etcd03"), False, "check remove clean"),
        (unstarted("etcd03"), fresh("etcd03"), True, "check remove revoke clean"),
        (
            unstarted("etcd03"),
            fresh("etcd03", certificates={"peer.pem": ""}),
            False,
            "check remove revoke clean",
        ),
    ],
)
def test_plan_for_a_configured_member_follows_its_state(
    cluster: Cluster, listed, host, has_keys: bool, expected: str
) -> None:
    cluster.members[2:] = filter(None, [listed])
    cluster.facts["etcd03"] = host
    cluster.with_keys = {"etcd03"} if has_keys else set()
    assert verbs(cluster.remove("etcd03")) == expected


@pytest.mark.parametrize(
    ("listed", "host", "expected"),
    [
        (member("etcd04"), serving("etcd04"), "check remove revoke clean"),
        (member("etcd04"), serving("etcd04", conf=OTHER_CLUSTER), "remove revoke"),
        (member("etcd04"), fresh("etcd04"), "remove revoke"),
        (member("etcd04"), Unreachable("down"), "remove revoke"),
        (member("etcd04", peer_urls=("https://192.0.2.12:9",)), None, "remove revoke"),
    ],
)
def test_host_missing_from_config_yaml_is_cleaned_only_if_it_is_ours(
    cluster: Cluster, listed, host, expected: str
) -> None:
    cluster.members.append(listed)
    cluster.facts = {"etcd04": host, **cluster.facts}
    assert verbs(cluster.remove("etcd04")) == expected
    assert "remove etcd04 (4) via 123" in cluster.events
    assert "prune rules on 123" in cluster.events
    assert load_config(cluster.run.path).names == list(NAMES)


def test_host_does_not_vouch_for_its_own_token(cluster: Cluster) -> None:
    """None of the configured hosts records a token."""
    cluster.members.append(member("etcd04"))
    cluster.facts = {name: serving(name, conf={}, identity={}) for name in NAMES}
    cluster.facts["etcd04"] = serving("etcd04")
    assert verbs(cluster.remove("etcd04")) == "remove revoke"


@pytest.mark.parametrize(("has_keys", "expected"), [(True, "revoke"), (False, "")])
def test_former_member_only_has_its_keys_revoked(cluster, has_keys, expected) -> None:
    cluster.members[2] = unstarted("etcd03")
    cluster.with_keys = {"etcd09"} if has_keys else set()
    assert verbs(cluster.remove("etcd09")) == expected
    assert ("revoke etcd09 on 123" in cluster.events) is has_keys


def test_firewall_rules_are_kept_for_a_member_missing_from_config_yaml(cluster) -> None:
    cluster.members.append(member("etcd04", learner=True))
    assert not any(event.startswith("prune") for event in cluster.remove("etcd03"))


def refusal(cluster: Cluster, name: str) -> tuple[str, str]:
    """Return the kind and host of a refusal that must precede every change."""
    with pytest.raises(Refused) as refused:
        cluster.remove(name)
    assert all(event.startswith("check") for event in cluster.events)
    return refused.value.kind, refused.value.host


@pytest.mark.parametrize("name", ["etcd03", "etcd04"])
def test_dry_run_refuses_a_removal_that_would_lose_the_quorum(cluster, name) -> None:
    cluster.run.dry_run = True
    cluster.members.append(member("etcd04"))
    cluster.facts |= dict.fromkeys(["etcd02", "etcd03", "etcd04"], Unreachable("down"))
    assert refusal(cluster, name) == ("would-lose-quorum", name)


def test_quorum_is_checked_again_after_the_prompt(cluster: Cluster) -> None:
    def confirm(question: str, facts: Facts) -> None:
        assert "etcd03 from cluster etcd-cluster" in question
        assert facts == three(serving)
        cluster.facts["etcd02"] = serving("etcd02", view=View(False))

    cluster.run.confirm = confirm
    assert refusal(cluster, "etcd03") == ("would-lose-quorum", "etcd03")
    assert cluster.queried == ["etcd01", "etcd02"]


def test_removal_requires_confirmation(cluster: Cluster) -> None:
    cluster.run.yes = False
    assert refusal(cluster, "etcd03") == ("no-terminal", "")


def test_only_member_is_not_removed(cluster: Cluster) -> None:
    cluster.configure("etcd01")
    assert refusal(cluster, "etcd01") == ("only-member", "etcd01")


def test_unknown_name_is_refused_while_a_member_has_no_name(cluster: Cluster) -> None:
    cluster.members.append(unstarted("etcd04"))
    assert refusal(cluster, "etcd09") == ("nameless-member", "")


@pytest.mark.parametrize(("name", "has_quorum"), [("", True), ("etcd09", False)])
def test_name_that_cannot_be_looked_up_is_a_usage_error(cluster, name, has_quorum):
    """The empty name would match a member that has never started."""
    cluster.members = [*cluster.members, unstarted("etcd04")] if has_quorum else []
    with pytest.raises(UsageError, match=name or "empty"):
        cluster.remove(name)
    assert cluster.events == []


@pytest.mark.parametrize("dry_run", [False, True])
def test_removal_announces_an_interruption(cluster, dry_run: bool) -> None:
    effects = []
    cluster.run.listener = SimpleNamespace(announce=lambda _, new: effects.extend(new))
    cluster.run.dry_run = dry_run
    assert (verbs(cluster.remove("etcd03")) == "check") is dry_run
    assert effects == [ClientImpact.INTERRUPTION]


@pytest.mark.parametrize(
    ("configured", "result"),
    [(NAMES[:2], "is left, and config.yaml is updated"), (NAMES[:1], "is left")],
)
def test_result_reports_whether_config_yaml_changed(
    cluster, capsys, configured, result
):
    cluster.configure(*configured)
    del cluster.members[2]
    cluster.remove("etcd02")
    assert capsys.readouterr().out == f"etcd02 is removed: 1 member {result}\n"


def test_result_counts_the_remaining_voters(cluster: Cluster, capsys) -> None:
    cluster.remove("etcd03")
    assert "etcd03 is removed: 2 members are left" in capsys.readouterr().out


def test_dry_run_lists_the_files_to_remove(cluster: Cluster, capsys) -> None:
    cluster.run.dry_run = True
    cluster.facts["etcd03"] = serving("etcd03", paths={paths.CONF: None})
    cluster.remove("etcd03")
    assert f"etcd03  remove {paths.CONF}" in capsys.readouterr().out.splitlines()


@pytest.mark.parametrize(
    ("host", "warned"),
    [
        (Unreachable("down"), ["etcd03"]),
        (serving("etcd03", running={}), []),
        (OtherCluster("prod", "etcd03"), []),
    ],
)
def test_manual_cleanup_is_advised_only_for_an_unreachable_host(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, host, warned: list[str]
) -> None:
    warnings: list[str] = []
    monkeypatch.setattr(cluster.run.ui, "warn", warnings.append)
    cluster.facts["etcd03"] = host
    cluster.remove("etcd03")
    advice = [text for text in warnings if RETIRE_MEMBER in text]
    assert [text.split()[0] for text in advice] == warned


def test_removal_checks_for_certificates_that_still_grant_access(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = []
    for check in ("warn_of_other_copy", "warn_of_ignored_crl"):
        monkeypatch.setattr(remove.revoke_member, check, lambda _, *a: calls.append(a))
    cluster.remove("etcd03")
    others = three(serving).without(["etcd03"])
    assert calls == [("etcd03", serving("etcd03"), others), ("etcd03",)]


@pytest.mark.parametrize("is_member", [True, False])
def test_only_the_host_of_a_member_is_expected_back(cluster, capsys, is_member) -> None:
    cluster.facts |= dict.fromkeys(["etcd02", "etcd03"], Unreachable("down"))
    cluster.members = [member("etcd01"), *[member("etcd02", learner=True)] * is_member]
    cluster.remove("etcd03")
    assert ("when it is back" in capsys.readouterr().err) == is_member


def test_member_without_a_status_is_not_asked_to_remove_itself(cluster) -> None:
    cluster.facts["etcd03"] = serving("etcd03", view=view("etcd03", status=None))
    assert "remove etcd03 (3) via 12" in cluster.remove("etcd03")


@pytest.mark.parametrize(
    ("with_keys", "certificates", "restarted"),
    [({"etcd04"}, {}, NAMES), (set(), {"peer.pem": ""}, NAMES), (set(), {}, ())],
    ids=["keys in pki.dir", "keys on the host", "no keys"],
)
def test_connections_are_closed_only_if_keys_are_revoked(
    cluster: Cluster, monkeypatch, capsys, with_keys, certificates, restarted
) -> None:
    def plan(run: Run, facts: Facts, revokes: bool) -> Closing:
        return Closing(run, facts, [*facts] if revokes else [])

    monkeypatch.setattr(remove.revoked_connections, "plan", plan)
    cluster.members.append(member("etcd04"))
    cluster.facts["etcd04"] = serving("etcd04", certificates=certificates)
    cluster.with_keys = with_keys
    cluster.run.dry_run = True
    cluster.remove("etcd04")
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines if RESTART in line] == [*restarted]


@pytest.mark.parametrize("has_connections", [False, True])
def test_repeated_removal_has_nothing_to_do_unless_it_closes_connections(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, capsys, has_connections: bool
) -> None:
    monkeypatch.setattr(remove.revoked_connections, "resume", lambda _: has_connections)
    cluster.remove("etcd09")
    assert ("nothing to do" in capsys.readouterr().out) is not has_connections
