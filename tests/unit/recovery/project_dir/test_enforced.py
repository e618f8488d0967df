"""How a directory is compared with what the hosts enforced."""

from __future__ import annotations

import pytest

from etcdops.recovery.project_dir.enforced import Enforced, compare_trust
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.store.host_trust import HostTrust

OWN = PkiMetadata(cas=("a",), former_cas=("z",))
# Each letter is a CA. Timelines and their observations are listed newest first.
CASES = {
    "current": ("", [["a"]], "", ""),
    "rotated here after the last backup": ("", [["z"]], "", ""),
    "rotated elsewhere": ("", [["b", "a"]], "b", ""),
    "added elsewhere": ("", [["ax", "a"]], "x", ""),
    "removed elsewhere": ("x", [["a", "ax"]], "", "x"),
    "added here, not deployed": ("x", [["a"]], "", ""),
    "restored without pki.dir since": ("", [["n"], ["a"]], "", ""),
    "never observed": ("", [[]], "", ""),
}


@pytest.mark.parametrize(
    ("extra", "timelines", "missing", "dropped"), CASES.values(), ids=CASES
)
def test_cas_are_compared(extra, timelines, missing, dropped) -> None:
    observed = [[HostTrust(cas=tuple(cas)) for cas in seen] for seen in timelines]
    assert compare_trust(OWN, {*extra}, observed) == Enforced(
        missing_cas=frozenset(missing), dropped_cas=frozenset(dropped)
    )


def test_revocations_of_all_related_timelines_count() -> None:
    timelines = [
        [HostTrust(cas=(ca,), revoked=(serial,))] for ca, serial in ("a1", "n2", "z3")
    ]
    assert compare_trust(OWN, set(), timelines).revoked == {"1", "3"}
