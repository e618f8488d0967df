"""The password history, which shows which copy of pki.dir has the newer password."""

from pathlib import Path

import pytest

from etcdops.atomic_file import NewFile
from etcdops.pki import passwords


@pytest.fixture
def pki(tmp_path: Path) -> Path:
    """A pki.dir in which shop has had four passwords, and shop-eu two."""
    for name, content in {
        "clients/shop/password": b"d\n",
        "clients/shop/former-passwords": b"c\n\nd\n",
        "revoked/shop-20260101T000000Z/password": b"b\n",
        "revoked/shop-20260101T000000Z/former-passwords": b"a\n",
        "clients/shop-eu/password": b"y\n",
        "revoked/shop-eu-20260101T000000Z/password": b"x\n",
        "clients/web/client.pem": b"",
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    return tmp_path


def test_history_keeps_every_password_of_one_application(pki: Path) -> None:
    assert passwords.history(pki, "shop") == NewFile(
        pki / "clients/shop/former-passwords", b"a\nb\nc\nd\n", 0o600
    )


@pytest.mark.parametrize(
    ("recorded", "predecessors", "count", "stored"),
    [
        (None, 2, 4, None),
        (None, 3, 4, None),
        (None, 4, 5, b"1\n"),
        (b"3\n", 4, 7, b"3\n"),
        (b"3\n", 7, 8, b"4\n"),
        (b"corrupt", 3, 4, b"corrupt"),
    ],
)
def test_passwords_from_other_copies_only_raise_the_count(
    pki: Path,
    recorded: bytes | None,
    predecessors: int,
    count: int,
    stored: bytes | None,
) -> None:
    path = pki / "clients/shop/other-passwords"
    if recorded:
        path.write_bytes(recorded)
    passwords.record_predecessors(pki, "shop", predecessors)
    assert passwords.counts(pki) == {"shop": count, "shop-eu": 2}
    assert (path.read_bytes() if path.exists() else None) == stored
    if stored != recorded:
        assert path.stat().st_mode & 0o777 == 0o600
