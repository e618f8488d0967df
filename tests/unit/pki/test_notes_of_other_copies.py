"""The files in which a folder notes what another copy of it has done.

No sample has them, so their contents stand here as 0.2.0 writes them. If a test fails,
change the code: users have such files.
"""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

from etcdops.config.load import load_config
from etcdops.pki import passwords, revocation
from etcdops.recovery.repository.folder_files import Origin, files_to_store

CONFIG = b"""\
cluster: {name: prod, version: 3.6.18}
members:
  - {name: etcd01, address: 198.18.40.11}
"""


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


def test_a_config_from_before_the_first_fetch_is_not_stored(tmp_path: Path) -> None:
    fetched = CONFIG + b"backup: {dir: elsewhere}\n"
    origin = {"kept_config": hashlib.sha256(CONFIG).hexdigest()}
    write(tmp_path / "config.yaml", CONFIG)
    write(tmp_path / ".etcdops/stored-config.yaml", fetched)
    write(tmp_path / "pki/stored.json", json.dumps(origin).encode())
    config = load_config(tmp_path / "config.yaml")

    files = files_to_store(config, Origin.read(tmp_path / "pki"))

    assert files == {"config.yaml": fetched}
