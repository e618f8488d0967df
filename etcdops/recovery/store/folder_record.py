"""The records of a cluster's folder in the store. docs/store-format.md has the format.

Each has the public facts of pki.dir, and may have an encrypted copy of the folder. They
are numbered, and only ever added, so they work in a bucket that refuses to overwrite.

age does not say who has written a file. So a record has a seal for each secret key of
its writer: an HMAC of the record, with a key that HKDF derives from the secret key.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from hmac import compare_digest
from typing import Literal

from cryptography.hazmat.primitives import hashes, hmac
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from pydantic import BaseModel, ConfigDict, TypeAdapter, ValidationError

from etcdops.errors import DamagedData, OpsError
from etcdops.pki.public_facts import PublicFacts
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.store import Store

FOLDER = "folder"
NAME = re.compile(r"(?P<cluster>.+)-(?P<number>\d{6,})-[0-9a-f]{8}\.jsonl")
MAX_SIZE = 32 << 20  # bytes
CONFIG = "config.yaml"
PKI = "pki/"  # how the names of the other files begin, whatever pki.dir is
# No part is empty or begins with a dot, so no name leads out of the folder.
FILE_NAME = re.compile(r"config\.yaml|pki(/[^./\0][^/\0]*)+")
TEXTS = TypeAdapter(dict[str, str])

Files = Mapping[str, bytes]


class FolderRecord(BaseModel):
    """``timers``: the tasks whose timers the hosts have; None if that is not known.
    ``digest``: of the files in the copy. ``encrypted``: that copy, or ''."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    format: Literal[1] = 1
    cluster: str
    number: int
    facts: PublicFacts
    timers: tuple[str, ...] | None = None
    digest: str = ""
    encrypted: str = ""


class Seal(Enum):
    GENUINE = auto()  # its writer had one of our secret keys
    MISSING = auto()  # anybody may have written it
    BROKEN = auto()  # it is damaged or forged


@dataclass(frozen=True)
class StoredRecord:
    """``record`` is None if the seal is broken."""

    path: str
    number: int
    seal: Seal
    record: FolderRecord | None = None


def clusters_in(store: Store) -> set[str]:
    names = map(NAME.fullmatch, store.files(FOLDER))
    return {name["cluster"] for name in names if name}


def read_records(store: Store, cluster: str, keys: AgeKeys) -> Iterator[StoredRecord]:
    """The newest first. Each is fetched when it is asked for."""
    sizes = store.files(FOLDER)
    numbered = [
        (int(parts["number"]), name)
        for name in sizes
        if (parts := NAME.fullmatch(name)) and parts["cluster"] == cluster
    ]
    for number, name in sorted(numbered, reverse=True):
        path = f"{FOLDER}/{name}"
        content = b"".join(store.read(path)) if sizes[name] <= MAX_SIZE else b""
        yield StoredRecord(path, number, *_parse(path, content, keys))


def _parse(
    path: str, content: bytes, keys: AgeKeys
) -> tuple[Seal, FolderRecord | None]:
    line, _, rest = content.partition(b"\n")
    try:
        record = FolderRecord.model_validate_json(line)
        seals = TEXTS.validate_json(rest)
    except ValidationError:
        return Seal.BROKEN, None
    matches = [
        compare_digest(seals[key].encode(), seal.encode())
        for key, seal in _seals(line, keys).items()
        if key in seals
    ]
    # The name counts, too: an old record must not pass for a new one.
    if path != _path(record, line) or not all(matches):
        return Seal.BROKEN, None
    return Seal.GENUINE if matches else Seal.MISSING, record


def add_record(store: Store, record: FolderRecord, keys: AgeKeys) -> str:
    """Returns its path in the store."""
    line = record.model_dump_json().encode()
    seals = json.dumps(_seals(line, keys)).encode()
    path = _path(record, line)
    store.put(path, line + b"\n" + seals + b"\n")
    with suppress(OpsError):  # the login need not have the right to delete
        for name in store.files(FOLDER):
            parts = NAME.match(name)
            is_own = parts and parts["cluster"] == record.cluster
            if is_own and name.endswith(".part"):  # of a run that was killed
                store.delete(f"{FOLDER}/{name}")
    return path


def _path(record: FolderRecord, line: bytes) -> str:
    """Two machines may choose the same number, but not the same name."""
    digest = hashlib.sha256(line).hexdigest()[:8]
    return f"{FOLDER}/{record.cluster}-{record.number:06}-{digest}.jsonl"


def _seals(line: bytes, keys: AgeKeys) -> dict[str, str]:
    """By the public key of each secret key that this machine has."""
    seals = {}
    for identity in keys.identities("") if keys.own_keys else ():
        kdf = HKDF(hashes.SHA256(), 32, salt=None, info=b"etcdops folder record 1")
        seal = hmac.HMAC(kdf.derive(str(identity).encode()), hashes.SHA256())
        seal.update(line)
        seals[str(identity.to_public())] = seal.finalize().hex()
    return seals


def digests(files: Files) -> dict[str, str]:
    return {name: hashlib.sha256(files[name]).hexdigest() for name in sorted(files)}


def digest_of(files: Files) -> str:
    return hashlib.sha256(json.dumps(digests(files)).encode()).hexdigest()


def encrypt(files: Files, keys: AgeKeys) -> str:
    texts = {name: base64.b64encode(data).decode() for name, data in files.items()}
    return base64.b64encode(keys.encrypt(json.dumps(texts).encode())).decode()


def decrypt(path: str, encrypted: str, keys: AgeKeys) -> Files:
    """The files in the record ``path``. ``DamagedData`` if they are no folder."""
    try:
        texts = TEXTS.validate_json(keys.decrypt(path, base64.b64decode(encrypted)))
        files = {name: base64.b64decode(text) for name, text in texts.items()}
    except ValueError:
        raise DamagedData(f"{path}: its files cannot be read") from None
    for name in files:
        is_folder_too = any(other.startswith(f"{name}/") for other in files)
        if is_folder_too or not FILE_NAME.fullmatch(name):
            raise DamagedData(f"{path}: {name!r} is no file of a cluster's folder")
    if CONFIG not in files:
        raise DamagedData(f"{path}: has no {CONFIG}")
    return files
