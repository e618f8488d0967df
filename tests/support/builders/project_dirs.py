"""Project directories, records and a store in memory, for testing single decisions.

An age key is identified by a letter. For complete scenarios on disk, see
fakes/control_machines.py.
"""

from functools import cache
from pathlib import Path

import pyrage
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from etcdops.config.load import parse_config
from etcdops.config.settings import AgeSection
from etcdops.pki.revocation import SIGNER
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.comparison import StoreComparison
from etcdops.recovery.project_dir.directory import Origin, ProjectDir
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.records import (
    CONFIG,
    BrokenRecord,
    ProjectRecord,
    StoredRecord,
)
from etcdops.recovery.project_dir.seals import Seal
from etcdops.recovery.store.age_keys import AgeKeys
from tests.support.builders.keystore import NOW, YEAR

IDENTITIES = {letter: pyrage.x25519.Identity.generate() for letter in "abc"}
NOWHERE = Path("/nonexistent")


def public(letters: str) -> tuple[str, ...]:
    return tuple(sorted(str(IDENTITIES[letter].to_public()) for letter in letters))


def seal(letters: str) -> Seal:
    """Return the seal from the first letter's key to the second letter's key."""
    return Seal(*public(letters[0]), *public(letters[1]))


class Keys(AgeKeys):
    """The keys of a machine, without an identity file."""

    def __init__(self, secret: str = "a", recipients: str = "a") -> None:
        section = AgeSection.model_construct(recipients=public(recipients))
        super().__init__(section, Path)
        self._secret = [IDENTITIES[letter] for letter in secret]

    def identities(self, name: str) -> list:
        return self._secret or super().identities(name)


class MemoryStore(dict):
    """File contents by path."""

    where = "memory"
    batch_size = 32
    cache = property(lambda _: {})  # tests modify the files

    def prefetch(self, files: dict[str, int]) -> dict[str, bytes]:
        return {}

    def files(self, directory: str = "") -> dict[str, int]:
        parts = ((*path.rpartition("/"), len(self[path])) for path in self)
        return {name: size for parent, _, name, size in parts if parent == directory}

    def read(self, path: str) -> list[bytes]:
        return [self[path][:9], self[path][9:]]

    put = dict.__setitem__
    delete = dict.__delitem__


def config_text(extra: str = "", *, include: bool | None = True) -> bytes:
    """Return a config.yaml. Indented ``extra`` lines belong to ``backup``."""
    setting = "" if include is None else f"  include_folder: {str(include).lower()}\n"
    return (
        "cluster: {name: test, version: 3.6.16}\n"
        "members: [{name: etcd01, address: 192.0.2.2}]\n"
        f"backup:\n  age: {{recipients: [{public('a')[0]}]}}\n{setting}{extra}\n"
    ).encode()


KEYS = Keys()
FACTS = PkiMetadata(cas=("ca",))
FILES = {CONFIG: config_text(), "pki/ca.pem": b"ca", "pki/ca-key.pem": b"key"}


def configured(extra: str = "", *, include: bool | None = True) -> dict[str, bytes]:
    """Return ``FILES`` with a different config.yaml."""
    return FILES | {CONFIG: config_text(extra, include=include)}


def path_of(number: int, rival: int = 0) -> str:
    return f"folder/test-{number:06}-{rival:08}.jsonl"


def record(
    number: int,
    files: dict[str, bytes] | None = None,
    *,
    rival: int = 0,
    seals: str = "aa",
    recipients: str | None = "a",
    reader: str = "a",
    **fields,
) -> StoredRecord:
    """Return a record that follows the previous number; with ``files``, a copy.

    Args:
        rival: Distinguishes records that have the same number.
        seals: The verified seals, separated by spaces.
        reader: The key that can decrypt the files.
    """
    fields = {"facts": FACTS, "parent": path_of(number - 1), **fields}
    if files:
        fields["digest"] = records.digest_of(files)
        fields["encrypted"] = records.encrypt(files, Keys("", reader))
    content = ProjectRecord(
        cluster="test",
        number=number,
        recipients=recipients and public(recipients),
        **fields,
    )
    verified = frozenset(map(seal, seals.split()))
    return StoredRecord(path_of(number, rival), content, verified, not seals)


def broken(number: int) -> BrokenRecord:
    return BrokenRecord(path_of(number, 99), number)


def origin_at(number: int, files: dict[str, bytes] = FILES, **fields) -> Origin:
    fields = {"path": path_of(number), "store": {}, **fields}
    return Origin(number=number, files=records.digests(files), **fields)


FIRST = record(1, FILES, parent="")
ORIGIN = origin_at(1)
_parse_config = cache(parse_config)


def directory(
    files=FILES, *, origin=ORIGIN, facts=FACTS, keys=KEYS, root=NOWHERE
) -> ProjectDir:
    """Return a directory that behaves as if it had read these values from disk."""
    config = _parse_config(files[CONFIG].decode(), NOWHERE / CONFIG)
    if root != NOWHERE:
        config = parse_config(files[CONFIG].decode(), root / CONFIG)
    project = ProjectDir(config)
    vars(project).update(files=files, origin=origin, facts=facts, keys=keys)
    return project


def compared(store=(FIRST,), **local) -> StoreComparison:
    """Compare ``directory(**local)`` with the records in ``store``, newest first."""
    return StoreComparison(directory(**local), History.of(store))


@cache
def certificate(serial: int) -> bytes:
    """Return a self-signed certificate in PEM format."""
    name = x509.Name.from_rfc4514_string("CN=test")
    key = SIGNER.public_key()
    start = NOW.replace(tzinfo=None)
    builder = x509.CertificateBuilder(name, name, key, serial, start, start + YEAR)
    return builder.sign(SIGNER, None).public_bytes(Encoding.PEM)


def write_files(root: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content)


def files_in(root: Path) -> dict[str, bytes]:
    """Return config.yaml and the files in pki/, except the origin and hidden files."""
    paths = [*root.glob(CONFIG), *root.glob("pki/**/[!.]*")]
    return {
        str(path.relative_to(root)): path.read_bytes()
        for path in paths
        if path.is_file() and path.name != "stored.json"
    }


def cases(names: str, table: dict):
    """Parametrize a test with the rows of ``table``, which are keyed by their ID."""
    return pytest.mark.parametrize(names, table.values(), ids=table)
