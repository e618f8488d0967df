"""What the public metadata reveals about which pki.dir is newer."""

from pathlib import Path

from etcdops.pki import revocation
from etcdops.pki.extra_cas import fingerprints_in
from etcdops.pki.layout import PkiDir
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from tests.support.builders import keystore
from tests.support.builders.project_dirs import cases, certificate, write_files


def cas(current: str, former: str = "", **fields) -> PkiMetadata:
    return PkiMetadata(cas=tuple(current), former_cas=tuple(former), **fields)


def test_metadata_describes_the_directory(tmp_path: Path) -> None:
    write_files(
        tmp_path,
        {
            "ca.pem": certificate(1),
            "peer-ca.pem": certificate(2),
            "old/ca.pem": certificate(3) + certificate(1),
            "old/peer-ca.pem": certificate(4),
            "next/ca.pem": certificate(5),
            "trusted/ca.pem": certificate(6),
            "trusted-peers/ca.pem": certificate(7),
            "revoked.crl": revocation.build_crl([26], keystore.NOW),
            "clients/lost/application.json": b"",
        },
    )
    for name, serial in (("shop", 10), ("shop (old)", 11)):
        files = {"application.json": b"", "password": b"a"}
        write_files(
            tmp_path / "clients" / name, files | {"client.pem": certificate(serial)}
        )
    assert PkiMetadata.of(PkiDir(tmp_path)) == PkiMetadata(
        cas=sorted(fingerprints_in(certificate(1) + certificate(2))),
        former_cas=sorted(fingerprints_in(certificate(3) + certificate(4))),
        revoked=["1A"],
        passwords={"shop": 1},
        applications={"A": "shop"},
    )


@cases(
    "own, stored, is_related, is_missing",
    {
        "same": (cas("a"), cas("a"), True, False),
        "rotated here": (cas("b", "a"), cas("a"), True, False),
        "rotated there": (cas("a"), cas("b", "a"), True, True),
        "midway there": (cas("a"), cas("ab"), True, True),
        "midway here": (cas("ab"), cas("b", "a"), True, True),
        "unrelated": (cas("a"), cas("b"), False, True),
    },
)
def test_newer_cas_are_recognized_and_kept(own, stored, is_related, is_missing):
    assert own.is_related_to(stored) is is_related
    assert own.is_missing_cas_of(stored) is is_missing
    assert bool(own.describe_outdated(stored, "it")) is is_missing
    assert own.merged_with(stored) == (stored if is_missing else own)


OWN = PkiMetadata(
    revoked=("1", "2"),
    passwords={"older": 1, "newer": 3, "same": 2, "ours": 0},
    applications={"1": "gone", "A": "shop", "C": "ours"},
)
STORED = PkiMetadata(
    revoked=("2", "1F"),
    passwords={"older": 2, "newer": 2, "same": 2, "theirs": 0},
    applications={"1": "gone", "B": "shop", "D": "theirs", "1F": "revoked"},
)


def test_only_what_the_store_added_is_missing() -> None:
    assert OWN.missing_revocations(STORED) == {31}
    assert OWN.outdated_passwords(STORED) == ["older"]
    assert OWN.missing_applications(STORED) == ["theirs"]
    assert all(
        part in OWN.describe_outdated(STORED, "it") for part in ("1 cert", "older")
    )


def test_merged_metadata_loses_nothing() -> None:
    assert OWN.merged_with(STORED) == PkiMetadata(
        revoked=("1", "1F", "2"),
        passwords={"older": 2, "newer": 3, "same": 2, "ours": 0, "theirs": 0},
        applications=OWN.applications | STORED.applications,
    )
