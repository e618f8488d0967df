"""Tests for using a copy of pki.dir from any stage of a CA rotation.

The members may be at a different stage than the copy.
"""

import shutil
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from etcdops import paths
from etcdops.pki import revocation
from etcdops.pki.ca import CA
from etcdops.pki.ca_rollover import CaRollover
from etcdops.pki.keystore import Keystore, MemberPki
from etcdops.remote.hosts.facts import CA_VARIABLES, HostFacts, UnitFact, fingerprints
from etcdops.remote.hosts.preflight import trusted_cas
from tests.support.builders.cluster_state import config, serving
from tests.support.builders.keystore import make_ca

CONFIG = config()
NOW = datetime.now(UTC)
BEFORE, TRUST, LEAVES, RETIRE, AFTER = STAGES = (
    "before",
    "trust",
    "leaves",
    "retire",
    "after",
)
DOWN = UnitFact("activating", "enabled", paths.UNIT, pid=700)


def read(directory: Path) -> MemberPki:
    return Keystore(directory, CONFIG.pki).member_files(CONFIG.members[0], NOW)


def rotated(directory: Path, copies: Path) -> dict[str, MemberPki]:
    """Rotate the CAs in ``directory``, and return a member's files for each stage."""
    rollover = CaRollover(Keystore(directory, CONFIG.pki))
    steps = {
        BEFORE: lambda: None,
        TRUST: lambda: rollover.add_new_cas(NOW),
        LEAVES: rollover.issue_with_new_cas,
        RETIRE: rollover.trust_only_new_cas,
        AFTER: lambda: rollover.retire_old_cas(NOW),
    }
    for stage, step in steps.items():
        step()
        shutil.copytree(directory, copies / stage)
    return {stage: read(copies / stage) for stage in steps}


@pytest.fixture
def pki() -> dict[str, MemberPki]:
    return all_stages()


@cache
def all_stages() -> dict[str, MemberPki]:
    with TemporaryDirectory() as copies:
        directory = Path(copies, "pki")
        make_ca(Keystore(directory, CONFIG.pki), NOW - timedelta(days=1))
        return rotated(directory, Path(copies))


def member(
    files: MemberPki, loaded: MemberPki | None = None, **known: Any
) -> HostFacts:
    """Return facts for a member that has the CAs from ``files`` on disk.

    The process has loaded the CAs from ``loaded``, which defaults to ``files``.
    """

    def cas(pki: MemberPki) -> dict[str, str]:
        return {
            path: (pem or b"").decode()
            for path, pem in (
                (paths.CLIENT_CA, pki.client_ca),
                (paths.PEER_CA, pki.peer_ca),
            )
        }

    read_by_etcd = {
        CA_VARIABLES[path]: ",".join(fingerprints(pem))
        for path, pem in cas(loaded or files).items()
    }
    return serving(
        "etcd01",
        ca_files=cas(files),
        running={**serving("etcd01").running, **read_by_etcd},
        **known,
    )


OTHER, OLDER = (
    "does not contain the CA in pki.dir",
    "with a newer copy of pki.dir than the one on the control machine",
)
REFUSED = {  # keyed by the stage of the copy and the stage of the members
    (BEFORE, TRUST): OLDER,
    (BEFORE, LEAVES): OLDER,
    (BEFORE, RETIRE): OTHER,
    (BEFORE, AFTER): OTHER,
    (TRUST, RETIRE): OTHER,
    (TRUST, AFTER): OTHER,
    (LEAVES, BEFORE): OTHER,
    (LEAVES, RETIRE): OLDER,
    (LEAVES, AFTER): OLDER,
    (RETIRE, BEFORE): OTHER,
    (AFTER, BEFORE): OTHER,
}


@pytest.mark.parametrize("of_members", STAGES)
@pytest.mark.parametrize("of_copy", STAGES)
def test_copy_that_would_undo_a_rotation_is_refused(
    pki: dict[str, MemberPki], of_copy: str, of_members: str
) -> None:
    reasons = list(trusted_cas.pki_mismatch(member(pki[of_members]), pki[of_copy]))
    why = REFUSED.get((of_copy, of_members))
    assert [why in str(reason) for reason in reasons if why] == (
        [True, True] if why else []
    )
    assert bool(reasons) == bool(why)
    is_undone = of_members == BEFORE and of_copy in {LEAVES, RETIRE}
    hint = (
        "docs/certificates.md#undo-a-ca-rotation"
        if is_undone
        else "use the newest copy of this cluster's pki directory"
    )
    assert all(hint in reason.hint for reason in reasons)


@pytest.mark.parametrize("of_copy", [LEAVES, RETIRE])
def test_member_that_an_older_copy_has_cut_off_gets_the_new_files(
    pki: dict[str, MemberPki], of_copy: str
) -> None:
    down = member(pki[BEFORE], unit=DOWN)
    assert not list(trusted_cas.pki_mismatch(down, pki[of_copy]))
    (reason,) = trusted_cas.member_has_stale_cas(down, pki[of_copy])
    assert reason.hint.endswith(": `inv deploy`")
    # `inv distribute` sends the files but does not restart any member.
    sent = member(pki[of_copy], loaded=pki[BEFORE], unit=DOWN)
    assert not list(trusted_cas.new_ca_not_loaded(sent, pki[of_copy]))
    assert not list(
        trusted_cas.member_has_stale_cas(member(pki[of_copy]), pki[of_copy])
    )


def test_files_of_an_older_copy_do_no_harm_until_a_restart(
    pki: dict[str, MemberPki],
) -> None:
    sent = member(pki[BEFORE], loaded=pki[LEAVES])
    assert not list(trusted_cas.pki_mismatch(sent, pki[LEAVES]))
    assert not list(trusted_cas.new_ca_not_loaded(sent, pki[LEAVES]))


@pytest.mark.parametrize(("of_copy", "of_members"), [(TRUST, TRUST), (LEAVES, BEFORE)])
def test_rotation_can_be_undone(tmp_path: Path, of_copy: str, of_members: str) -> None:
    """The new CAs move to another directory, as docs/certificates.md describes.

    This is possible in stage 1, or if an older copy has reverted all members.
    """
    directory = tmp_path / "pki"
    make_ca(Keystore(directory, CONFIG.pki), NOW - timedelta(days=1))
    stages = rotated(directory, tmp_path)
    undone = tmp_path / of_copy
    for path in (undone / "old").iterdir():
        path.replace(undone / path.name)
    (undone / "next").rename(undone / "unused-cas")
    (undone / "old").rmdir()
    assert not list(trusted_cas.pki_mismatch(member(stages[of_members]), read(undone)))


@pytest.mark.parametrize("age", [-9, 9], ids=["older", "newer"])
def test_second_user_provided_ca_may_be_removed(tmp_path: Path, age: int) -> None:
    """A company may trust two of its CAs for a while, in an unknown order."""
    own, other = (
        CA.create(name, "ecdsa-p256", timedelta(days=99), NOW - timedelta(days=days))
        for name, days in (("Company CA", 10), ("Company CA 2026-12-20", 10 + age))
    )
    (tmp_path / "ca.pem").write_bytes(own.certificate_pem)
    (tmp_path / "ca-key.pem").write_bytes(own.key_pem or b"")
    one = read(tmp_path)
    (tmp_path / "ca.pem").write_bytes(own.certificate_pem + other.certificate_pem)
    assert not list(trusted_cas.pki_mismatch(member(read(tmp_path)), one))


def test_rotation_is_recognized_after_retired_cas_were_removed(
    tmp_path: Path,
) -> None:
    """A host is restored from an image that was taken during a second rotation."""
    directory = tmp_path / "pki"
    store = Keystore(directory, CONFIG.pki)
    make_ca(store, NOW - timedelta(days=9), " 2026-12-01")
    stages = rotated(directory, tmp_path)
    for path in directory.glob("retired-*"):
        shutil.rmtree(path)
    assert not list(trusted_cas.pki_mismatch(member(stages[LEAVES]), read(directory)))


def bundle(letters: str) -> bytes:
    """Return a placeholder CA for each letter. It has only a fingerprint."""
    return "".join(
        f"-----BEGIN CERTIFICATE-----{letter}-----END CERTIFICATE-----"
        for letter in letters
    ).encode()


def copy_of(sent: str, replaced: str = "", other: str = "") -> MemberPki:
    """Return a copy of pki.dir in which the first CA of ``sent`` signs everything."""
    cas, issuer = bundle(sent) or None, bundle(sent[:1]) or None
    return MemberPki(
        cas,
        cas,
        None,
        None,
        client_issuer=issuer,
        peer_issuer=issuer,
        known_cas=bundle(sent + replaced + other),
        replaced_cas=bundle(replaced),
        other_cas=bundle(other),
    )


FOREIGN, STALE = "pki-of-other-cluster", "member-has-older-cas"
# The copy of pki.dir, the member's CAs on disk and in memory, its other facts, and the
# kinds of refusal.
DECISIONS = {
    "same CA": (copy_of("a"), "a", "a", {}, set()),
    "different CA": (copy_of("a"), "b", "b", {}, {FOREIGN}),
    "different CA, down": (copy_of("a"), "b", "b", {"unit": DOWN}, {FOREIGN}),
    "different CA, no data": (copy_of("a"), "b", "b", {"data": ""}, set()),
    "no local CA": (copy_of(""), "a", "a", {}, {FOREIGN}),
    "no CA files": (copy_of("a"), "", "", {}, set()),
    "not loaded": (copy_of("a"), "ab", "b", {}, {"new-ca-not-loaded"}),
    "replaced CA, running": (copy_of("ab", "b"), "b", "b", {}, {FOREIGN}),
    "replaced CA, down": (copy_of("ab", "b"), "b", "b", {"unit": DOWN}, {STALE}),
    "extra CA, down": (copy_of("ab", other="b"), "b", "b", {"unit": DOWN}, {STALE}),
    "also unknown CA": (copy_of("ab", "b"), "bc", "bc", {"unit": DOWN}, {FOREIGN}),
    "still signs, down": (copy_of("ba", "b"), "b", "b", {"unit": DOWN}, set()),
    "already retired": (copy_of("ab", "b"), "a", "a", {}, {"older-pki"}),
    "retired, not loaded": (copy_of("ab", "b"), "c", "a", {}, set()),
    "revocation is missing": (
        copy_of("a"),
        "a",
        "a",
        {"revocation_list": revocation.build_crl({5}, NOW)},
        {"revocation-list-lost"},
    ),
    "revocation is known": (
        replace(copy_of("a"), revoked=revocation.build_crl({5, 6}, NOW)),
        "a",
        "a",
        {"revocation_list": revocation.build_crl({5}, NOW)},
        set(),
    ),
}


@pytest.mark.parametrize("case", DECISIONS)
def test_refusal_kind_follows_from_the_cas(case: str) -> None:
    local, on_disk, loaded, known, kinds = DECISIONS[case]
    facts = member(copy_of(on_disk), copy_of(loaded), **known)
    checks = (
        trusted_cas.pki_mismatch,
        trusted_cas.member_has_stale_cas,
        trusted_cas.new_ca_not_loaded,
    )
    assert {reason.kind for check in checks for reason in check(facts, local)} == kinds


@pytest.mark.parametrize(
    ("on_host", "hints"),
    [("a", [trusted_cas.SINGLE_CA_HINT]), ("c", [trusted_cas.NEWEST_PKI_HINT] * 2)],
)
def test_separate_peer_ca_is_refused_by_a_cluster_with_one_ca(on_host, hints) -> None:
    local = replace(copy_of("a"), peer_ca=bundle("b"), peer_issuer=bundle("b"))
    reasons = trusted_cas.pki_mismatch(member(copy_of(on_host)), local)
    assert [reason.hint for reason in reasons] == hints


@pytest.mark.parametrize(
    "traces",
    [{"other_data": ("/srv/kv",)}, {"other_units": ("kv.service",)}],
    ids=["data", "unit"],
)
def test_hint_explains_how_to_keep_the_cas_of_another_installation(traces) -> None:
    facts = replace(member(copy_of("b"), **traces), name="etcd02")
    client, peer = trusted_cas.pki_mismatch(facts, copy_of("a"))
    copy = "copy {} and its key into pki.dir as {}.pem".format
    assert copy(paths.CLIENT_CA, "ca") in client.hint
    assert copy(paths.PEER_CA, "peer-ca") in peer.hint
    assert not list(trusted_cas.pki_mismatch(facts, copy_of("b")))
