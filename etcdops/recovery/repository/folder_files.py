"""The files of the cluster's folder that the store keeps, and which copy in the store
they come from."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Self

from pydantic import BaseModel, ConfigDict, ValidationError

from etcdops import atomic_file
from etcdops.atomic_file import NewFile, file_errors
from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.recovery.store.folder_record import CONFIG, MAX_SIZE, PKI, Files, digests

ORIGIN = "stored.json"
# Whoever has stolen the age key and the store must not get further keys with them.
OTHER_SECRETS = re.compile(
    rb"AGE-SECRET-KEY-|OPENSSH PRIVATE KEY|PuTTY-User-Key|(?i:aws_secret_access_key)"
)


class Origin(BaseModel):
    """The record that this folder has stored or fetched last, and the digest of each
    file at that time. It is in pki.dir, so that each copy of that has its own.

    ``kept_config``: the digest of a config.yaml that was here before the first fetch.
    It may be older than the stored one, so it is not stored until it is deployed.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    path: str = ""
    number: int = 0
    files: dict[str, str] = {}
    kept_config: str = ""

    @classmethod
    def read(cls, pki: Path) -> Self:
        try:
            return cls.model_validate_json((pki / ORIGIN).read_bytes())
        except (FileNotFoundError, ValidationError):
            return cls()

    def write(self, pki: Path) -> None:
        content = f"{self.model_dump_json(indent=2)}\n".encode()
        atomic_file.secret_folder(pki)
        with atomic_file.locked(pki):
            atomic_file.write([NewFile(pki / ORIGIN, content, 0o644)])


def fetched_config(path: Path) -> Path:
    """Where the store's config.yaml is put if the one at ``path`` stays."""
    return path.parent / ".etcdops" / f"stored-{path.name}"


def files_to_store(config: Config, origin: Origin) -> Files:
    files = dict(read_files(config))
    if digests(files).get(CONFIG) == origin.kept_config:
        with suppress(FileNotFoundError):
            files[CONFIG] = fetched_config(config.path).read_bytes()
    return files


def accept_config(config: Config) -> None:
    """From now on, this folder's own config.yaml is stored."""
    pki = config.resolve(config.pki.dir)
    origin = Origin.read(pki)
    if origin.kept_config:
        origin.model_copy(update={"kept_config": ""}).write(pki)


def read_files(config: Config) -> Files:
    """config.yaml and what is in pki.dir, but for the keys of age, SSH and S3."""
    pki = config.resolve(config.pki.dir)
    files = {}
    with file_errors(config.path, "read"), suppress(FileNotFoundError):
        files[CONFIG] = config.path.read_bytes()
    if not pki.is_dir():
        return files
    size = 0
    with file_errors(pki, "read"), atomic_file.locked(pki):
        for path in _paths_in(pki, config):
            size += path.stat().st_size
            if size > MAX_SIZE // 2:  # it is encoded twice
                raise OpsError(
                    f"{pki} is too large to be stored",
                    hint="move what is no certificate to another folder",
                )
            content = path.read_bytes()
            if not OTHER_SECRETS.search(content):
                files[f"{PKI}{path.relative_to(pki)}"] = content
    return files


def _paths_in(pki: Path, config: Config) -> Iterator[Path]:
    identity = config.backup.age.identity if config.backup.age else ""
    names = filter(None, (identity, config.ssh.key, config.backup.dir))
    others = [*map(config.resolve, names), config.path, pki / ORIGIN]
    left_out = {path.resolve() for path in others}

    def is_wanted(path: Path) -> bool:
        is_ssh_key = path.with_name(f"{path.name}.pub").exists()
        is_hidden = path.name.startswith(".")
        return not (is_ssh_key or is_hidden or path.resolve() in left_out)

    for folder, below, files in os.walk(pki, onerror=_raise, followlinks=True):
        below[:] = [name for name in below if is_wanted(Path(folder, name))]
        paths = (Path(folder, name) for name in files)
        yield from (path for path in paths if path.is_file() and is_wanted(path))


def _raise(error: OSError) -> None:
    """A folder that cannot be read is not an empty one."""
    raise error
