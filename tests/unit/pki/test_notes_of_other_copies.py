"""Files that record what other copies of the project directory have issued.

No compatibility sample contains these files, so their contents appear here as 0.2.0
writes them. Users have such files: if a test fails, fix the code, not the test.
"""

from pathlib import Path

from etcdops.pki import passwords, revocation


def write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


def test_the_passwords_of_another_copy_are_counted(tmp_path: Path) -> None:
    write(tmp_path / "clients/shop/password", b"secret\n")
    write(tmp_path / "clients/shop/other-passwords", b"12\n")

    assert passwords.counts(tmp_path) == {"shop": 13}


def test_the_certificates_of_another_copy_are_known(tmp_path: Path) -> None:
    write(tmp_path / "other-serials", b"10\nA1\n")

    assert revocation.serials_in(tmp_path) == {0x10, 0xA1}
