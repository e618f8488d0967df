"""Minor etcd bugs, which doctor reports only as notes."""

import pytest

from etcdops.formats.etcd import known_bugs
from etcdops.formats.etcd.known_bugs import MINOR_BUGS, minor_bugs


@pytest.mark.parametrize(
    ("last", "fixed"), [("3.5.36", "3.5.37"), ("3.6.17", "3.6.18"), ("3.7.4", "3.7.5")]
)
def test_minor_bugs_are_reported_until_their_fix(
    monkeypatch: pytest.MonkeyPatch, last: str, fixed: str
) -> None:
    monkeypatch.setattr(known_bugs, "MINOR_BUGS", MINOR_BUGS)  # cleared by conftest.py
    assert [bug.fixed_in for bug in minor_bugs(last)] == [fixed, fixed]
    assert minor_bugs(fixed) == []
