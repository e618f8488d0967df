"""How a directory is compared with what the hosts enforced."""

from types import SimpleNamespace

import pytest

from etcdops.pki.extra_cas import fingerprints_in
from etcdops.recovery.project_dir.enforced import Enforced, check, compare_trust
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.store.host_trust import HostTrust
from tests.support.builders.project_dirs import (
    certificate,
    compared,
    record,
    write_files,
)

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
    "added here and deployed": ("x", [["ax"]], "", ""),
    "added elsewhere, then here": ("x", [["ax", "a"]], "", ""),
    "removed on both sides": ("", [["a", "ax"]], "", ""),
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


def catalog(*observed: HostTrust | None) -> SimpleNamespace:
    """Return one timeline with the backups '0', '1' and so on."""
    bases = [
        SimpleNamespace(name=str(number), trust=trust)
        for number, trust in enumerate(observed)
    ]
    return SimpleNamespace(followed=[SimpleNamespace(bases=bases)])


@pytest.mark.parametrize(
    ("store", "newest"),
    [
        ([], "backup"),
        ([record(1, trust_after="1")], "backup"),
        ([record(1, trust=HostTrust(cas=("record",)), trust_after="0")], "backup"),
        ([record(1, trust=HostTrust(cas=("record",)), trust_after="1")], "record"),
    ],
)
def test_record_is_newer_than_the_backup_that_it_names(store, newest) -> None:
    backups = catalog(HostTrust(cas=("ca",)), HostTrust(cas=("backup",)), None)
    assert check(compared(store), backups).missing_cas == {newest}


def test_extra_cas_of_clients_and_peers_are_checked(tmp_path) -> None:
    pems = {"trusted/a.pem": certificate(1), "trusted-peers/a.pem": certificate(2)}
    write_files(tmp_path / "pki", pems)
    extra = fingerprints_in(b"".join(pems.values()))
    backups = catalog(HostTrust(cas=("ca", *extra)), HostTrust(cas=("ca",)))
    assert check(compared(root=tmp_path), backups).dropped_cas == extra
