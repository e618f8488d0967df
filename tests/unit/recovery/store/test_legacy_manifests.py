"""Which backups count as undecryptable if their manifests list no recipients."""

from unittest.mock import Mock

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.recovery.store.age_keys import NoMatchingKey
from etcdops.recovery.store.legacy_manifests import undecryptable_backups

# A backup is a letter: for our key (o), for a different key (x), truncated (t), empty
# (e), or on a host that is down (h).
ERRORS = {b"x": NoMatchingKey, b"t": OpsError, b"": OpsError, b"h": HostError}


def undecryptable(letters: str) -> list[int]:
    """Return the positions of the undecryptable backups among ``letters``."""

    def read(position: int):
        return iter([] if letters[position] == "e" else [letters[position].encode()])

    def decrypt(position: int, content: bytes) -> None:
        assert content == b"".join(read(position))
        if content in ERRORS:
            raise ERRORS[content]("failed")

    backups = [Mock(file=position) for position in range(len(letters))]
    result = undecryptable_backups(Mock(read=read), Mock(decrypt=decrypt), backups)
    return sorted(backup.file for backup in result)


@pytest.mark.parametrize(
    "letters",
    ["", "o", "x", "t", "e", "ooo", "xxx", "xooo", "xxxo", "ooox", "oxxx", "xxtto"],
)
def test_only_backups_for_a_different_key_are_undecryptable(letters: str) -> None:
    expected = [position for position, letter in enumerate(letters) if letter == "x"]
    assert undecryptable(letters) == expected


def test_unreachable_store_is_an_error() -> None:
    with pytest.raises(HostError):
        undecryptable("oh")
