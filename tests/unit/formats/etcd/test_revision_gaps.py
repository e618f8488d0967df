"""Telling a member that has skipped writes from one that only lags."""

import pytest

from etcdops.formats.etcd.revision_gaps import minimum_revision, minority_behind
from etcdops.host_results import HostResults
from tests.support.builders.cluster_state import status, view

CURRENT = status(revision=50, applied=100)
SKIPPED = status(revision=49, applied=100)


@pytest.mark.parametrize(
    ("second", "third", "behind"),
    [
        (CURRENT, SKIPPED, {"c"}),
        (CURRENT, status(revision=45, applied=95), set()),
        (CURRENT, status(revision=44, applied=95), {"c"}),
        (CURRENT, status(revision=50, applied=105), set()),
        (CURRENT, status(revision=1, applied=100, cluster_id=1), set()),
        (SKIPPED, SKIPPED, set()),
    ],
)
def test_minority_is_behind_if_lag_cannot_explain_its_revision(
    second, third, behind
) -> None:
    statuses = {"a": CURRENT, "b": second, "c": third}
    views = HostResults({name: view(status=own) for name, own in statuses.items()})
    assert minority_behind(views) == behind


def test_lone_member_has_no_minimum_revision() -> None:
    assert minimum_revision(CURRENT) == 0
