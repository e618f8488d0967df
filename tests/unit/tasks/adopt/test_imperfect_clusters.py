"""Which alarms and mixtures of releases adopt accepts."""

from dataclasses import replace

import pytest

from etcdops.errors import Refused
from etcdops.tasks.adopt import adopt, preflight
from etcdops.tasks.adopt.config_yaml import ExistingConfig
from etcdops.tasks.adopt.running_etcd import RunningMember
from tests.support.builders.cluster_state import NAMES, status, view
from tests.unit.tasks.adopt.found_etcd import FILE, NEW, NOW, running


def with_versions(*versions: str) -> list[RunningMember]:
    return [
        running(name, view=view(name, status=status(name, version=version)))
        for name, version in zip(NAMES, versions, strict=True)
    ]


def plan(members: list[RunningMember], text: str = "") -> adopt.Adoption:
    old = ExistingConfig(FILE, text)
    return adopt._plan_adoption(old.parse(), old, members, "", "", NOW)


@pytest.mark.parametrize("alarms", ["NOSPACE", "CORRUPT", "NOSPACE CORRUPT"])
def test_only_nospace_may_fail_the_health_check(alarms: str) -> None:
    member = running(
        view=view("etcd01", healthy=False, error=f"Active Alarm(s): {alarms}")
    )
    assert bool(preflight.member_refusals(member)) == ("CORRUPT" in alarms)


def test_space_is_advised_if_only_the_status_reports_the_alarm() -> None:
    full = status("etcd01", version="3.4.23", errors=("alarm NOSPACE on etcd01",))
    assert (
        "inv space"
        in plan([running(view=view("etcd01", status=full))]).alarm_hints["NOSPACE"]
    )
    assert not plan([running()]).alarm_hints


@pytest.mark.parametrize(
    "text", ["", NEW.replace("3.5.30", "3.5.9")], ids=["new", "old"]
)
def test_config_gets_the_numerically_newest_patch_release(text: str) -> None:
    members = with_versions("3.5.9", "3.5.30", "3.5.16")
    assert not list(preflight.cluster_refusals(members))
    assert plan(members, text).config.cluster.version == "3.5.30"


def test_member_upgraded_during_an_interrupted_takeover_is_not_downgraded() -> None:
    members = with_versions("3.5.16", "3.5.30", "3.5.9")
    members[0] = replace(members[0], environ={"ETCDOPS_STARTED_WITH": "digest"})
    with pytest.raises(Refused) as refused:
        plan(members, NEW.replace("3.5.30", "3.5.16"))
    assert [reason.host for reason in refused.value.reasons] == ["etcd02"]
    assert plan(members, NEW).records
