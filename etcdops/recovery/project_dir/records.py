"""Read and write the store's records of a project directory.

Records are numbered and append-only, so they work in a bucket that forbids overwriting.
Each has two lines: a ``ProjectRecord`` and its seals. See docs/store-format.md for the
format.
"""

import base64
import hashlib
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import filterfalse
from typing import Literal

from pydantic import BaseModel, ConfigDict, TypeAdapter, ValidationError

from etcdops import file_encoding
from etcdops.config import invisible
from etcdops.errors import DamagedData, OpsError
from etcdops.recovery.project_dir import seals
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.seals import Seal
from etcdops.recovery.project_dir.versions import Version
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.host_trust import HostTrust
from etcdops.recovery.store.store import ReadAhead, Store
from etcdops.tolerated import tolerate

RECORDS_DIR = "folder"
NAME = re.compile(r"(?P<cluster>.+)-(?P<number>\d{6,})-[0-9a-f]{8}\.jsonl")
MAX_SIZE = 32 << 20  # bytes
CONFIG = "config.yaml"
PKI = "pki/"  # prefix of all other file names, regardless of pki.dir
# No path component may be empty or start with a dot, which prevents path traversal.
FILE_NAME = re.compile(r"config\.yaml|pki(/[^./\0][^/\0]*)+")
STRING_MAP = TypeAdapter(dict[str, str])

Files = Mapping[str, bytes]


class ProjectRecord(BaseModel):
    """The first line of a record.

    Attributes:
        facts: The public PKI metadata.
        timers: The tasks whose timers are installed on the hosts, or None if unknown.
        digest: The digest of the files in the copy.
        encrypted: The encrypted files, or '' if the record is not a copy.
        parent: The path of the copy that this record replaces or follows, or '' if
            there is none. 0.2.0 omitted it, so ``History`` infers it.
        recipients: The writer's backup.age.recipients. None if 0.2.0 wrote the record.
        trust: What the hosts enforced when they were last inspected.
        trust_after: The name of the newest backup at that time.
        moved_to: The address of the store that replaces this one.
        ends_copies: The writer has disabled backup.include_folder.
        version: The version of the copy, or None if 0.3.0 or earlier wrote it.
        commits: The commits of config.yaml that any directory has synced.
        owner: The directory whose per-machine settings the copy has, as HOST:PATH.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    format: Literal[1] = 1
    cluster: str
    number: int
    facts: PkiMetadata
    timers: tuple[str, ...] | None = None
    digest: str = ""
    encrypted: str = ""
    parent: str | None = None
    recipients: tuple[str, ...] | None = None
    trust: HostTrust | None = None
    trust_after: str = ""
    moved_to: str = ""
    ends_copies: bool = False
    version: Version | None = None
    commits: frozenset[str] = frozenset()
    owner: str = ""


@dataclass(frozen=True)
class StoredRecord:
    """An intact record.

    Attributes:
        seals: The seals that this machine has verified.
        is_keyless: The record has no seals at all, because its writer had no secret
            key.
        checksum: The SHA-256 of its first line.
        enables_sync: As a copy, it turns on the sync in directories that do not set
            backup.include_folder.
    """

    path: str
    record: ProjectRecord
    seals: frozenset[Seal] = frozenset()
    is_keyless: bool = False
    checksum: str = field(default="", compare=False)
    enables_sync: bool = True

    @property
    def number(self) -> int:
        return self.record.number


@dataclass(frozen=True)
class BrokenRecord:
    """A file that is named like a record, but is damaged or forged."""

    path: str
    number: int


def clusters_in(store: Store) -> set[str]:
    names = map(NAME.fullmatch, store.files(RECORDS_DIR))
    return {name["cluster"] for name in names if name}


def read_records(
    store: Store, cluster: str, keys: AgeKeys
) -> Iterator[StoredRecord | BrokenRecord]:
    """Yield the records of a cluster, newest first, fetching them on demand."""
    sizes = store.files(RECORDS_DIR)
    numbered = [
        (int(parts["number"]), name)
        for name in sizes
        if (parts := NAME.fullmatch(name)) and parts["cluster"] == cluster
    ]
    numbered.sort(reverse=True)
    readable = {
        f"{RECORDS_DIR}/{name}": sizes[name]
        for _, name in numbered
        if sizes[name] <= MAX_SIZE
    }
    reader = ReadAhead(store, readable, first_batch=4)  # usually enough for a sync
    for number, name in numbered:
        path = f"{RECORDS_DIR}/{name}"
        content = reader.read_record(path) if path in readable else b""
        yield _parse(path, content, keys) or BrokenRecord(path, number)


def _parse(path: str, content: bytes, keys: AgeKeys) -> StoredRecord | None:
    line, _, rest = content.partition(b"\n")
    try:
        record = ProjectRecord.model_validate_json(line)
        claimed_seals = STRING_MAP.validate_json(rest)
    except ValidationError:
        return None
    verified = seals.verify(line, claimed_seals, keys)
    # Check the file name too, so that a renamed old record cannot pass for a new one.
    stored = _stored(record, line)
    if verified is None or path != stored.path:
        return None
    return replace(stored, seals=verified, is_keyless=not claimed_seals)


def add_record(store: Store, record: ProjectRecord, keys: AgeKeys) -> StoredRecord:
    """Seal and store a record."""
    line = record.model_dump_json().encode()
    stored = _stored(record, line)
    sealed = json.dumps(seals.create(line, keys)).encode()
    store.put(stored.path, b"%b\n%b\n" % (line, sealed))
    # The cleanup is optional, and the account may not be allowed to delete files.
    with tolerate(OpsError):
        for name in store.files(RECORDS_DIR):
            parts = NAME.match(name)
            is_own = parts and parts["cluster"] == record.cluster
            if is_own and name.endswith(".part"):  # left by a killed run
                store.delete(f"{RECORDS_DIR}/{name}")
    return stored


def _stored(record: ProjectRecord, line: bytes) -> StoredRecord:
    """Give a record its path, which is unique even if two writers pick one number."""
    checksum = hashlib.sha256(line).hexdigest()
    path = f"{RECORDS_DIR}/{record.cluster}-{record.number:06}-{checksum[:8]}.jsonl"
    return StoredRecord(path, record, checksum=checksum)


def digests(files: Files) -> dict[str, str]:
    return {name: hashlib.sha256(files[name]).hexdigest() for name in sorted(files)}


def digest_of(files: Files) -> str:
    return hashlib.sha256(json.dumps(digests(files)).encode()).hexdigest()


def encrypt(files: Files, keys: AgeKeys) -> str:
    texts = {name: base64.b64encode(data).decode() for name, data in files.items()}
    return base64.b64encode(keys.encrypt(json.dumps(texts).encode())).decode()


def decrypt(copy: StoredRecord, keys: AgeKeys) -> Files:
    """Return the files in a copy, with a config.yaml that this release can read."""
    files = decrypt_unchanged(copy, keys)
    return {**files, CONFIG: _without_invisible_characters(files[CONFIG])}


def _without_invisible_characters(config: bytes) -> bytes:
    """Return config.yaml as the release that stored it understood it.

    Releases up to 0.7.0 read any kind of space as a plain one, and dropped the other
    invisible characters. Later ones refuse such a file, and so never store one.
    """
    text = file_encoding.decode(config)
    hidden = invisible.find(text)
    lines = text.split("\n")
    for number in hidden:
        line = re.sub(r"[^\S\t]", " ", lines[number - 1])
        lines[number - 1] = "".join(filterfalse(invisible.is_invisible, line))
    return file_encoding.encode("\n".join(lines), config) if hidden else config


def decrypt_unchanged(copy: StoredRecord, keys: AgeKeys) -> Files:
    """Return the files in a copy, byte for byte.

    Raise ``DamagedData`` if the contents are malformed, a file name is unsafe, or
    config.yaml is missing.
    """
    path = copy.path
    try:
        content = keys.decrypt(path, base64.b64decode(copy.record.encrypted))
        texts = STRING_MAP.validate_json(content)
        files = {name: base64.b64decode(text) for name, text in texts.items()}
    except ValueError:
        raise DamagedData(f"{path}: could not read the files in this record") from None
    for name in files:
        is_also_directory = any(other.startswith(f"{name}/") for other in files)
        if is_also_directory or not FILE_NAME.fullmatch(name):
            raise DamagedData(
                f"{path}: {name!r} is not a valid file name in a project directory"
            )
    if CONFIG not in files:
        raise DamagedData(f"{path}: {CONFIG} is missing")
    return files
