"""rotate-ca leaves members out only if expired CAs keep the cluster from serving."""

from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.errors import Refused
from etcdops.tasks.certificates import rotate_ca
from etcdops.tasks.certificates.rotate_ca import Rotation
from tests.support.builders.cluster_state import config, serving, silent, three

ALL_STOPPED = three(lambda name: serving(name, view=silent()))


def inspect(
    facts: Any, *, is_expired: bool, stage: str = "", excluded: tuple[str, ...] = ()
) -> Rotation:
    run = Mock(config=config(), excluded=excluded)
    run.fleet.try_all.return_value = facts.without(excluded)
    rotation = Rotation(run)
    rotation.files = Mock(stage=stage, old_ca_expired=lambda now: is_expired)
    rotation.inspect()
    return rotation


@pytest.fixture(autouse=True)
def passing_preflight(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rotate_ca, "inspect_cluster", Mock())
    monkeypatch.setattr(rotate_ca.preflight, "for_deploy", lambda *_: ())


def test_members_that_are_only_stopped_are_not_lost() -> None:
    assert not inspect(ALL_STOPPED, is_expired=True).lost


def test_damaged_and_excluded_members_are_lost() -> None:
    damaged = silent(failure="invalid database")
    facts = three(
        lambda name: serving(name, view=damaged if name == "etcd01" else silent())
    )
    lost = inspect(facts, is_expired=True, excluded=("etcd03",)).lost
    assert lost == ["etcd01", "etcd03"]


@pytest.mark.parametrize(("is_expired", "stage"), [(False, ""), (True, "retire")])
def test_without_is_refused_while_the_cluster_serves(is_expired, stage) -> None:
    with pytest.raises(Refused, match="--without works only"):
        inspect(
            three(serving), is_expired=is_expired, stage=stage, excluded=("etcd03",)
        )
