"""The manifest of a backup: a small JSON file beside the snapshot that describes it."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated, Any, Literal
from urllib.parse import urlsplit

from pydantic import (
    AfterValidator,
    AwareDatetime,
    BaseModel,
    ConfigDict,
    Field,
    ValidationError,
)

from etcdops import file_encoding
from etcdops.atomic_file import file_errors
from etcdops.config.types import Name
from etcdops.errors import OpsError
from etcdops.formats.etcd_files.verify import RecordedMember, SnapshotInfo
from etcdops.output import format_duration
from etcdops.recovery.store.host_trust import HostTrust
from etcdops.recovery.store.retention_settings import RetentionSettings
from etcdops.remote.cluster.compare_data import DataByMember, compare

MAX_SIZE = 1 << 20  # bytes of a manifest; one with the times of three days has 200 KB
# a tolerated difference between the clocks of two machines
CLOCK_SKEW = timedelta(minutes=5)
NAME = (
    r"(?P<cluster>[A-Za-z0-9][A-Za-z0-9._-]*)-(?P<taken>\d{8}T\d{6}Z)"
    r"-r(?P<revision>\d+)(-\d{4})?(-rescue)?"
)
FILE_NAME = re.compile(rf"(?P<name>{NAME})\.(?P<kind>json|db(\.gz)?(\.age)?)")

HexDigest = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$")]
Hex = Annotated[str, Field(pattern=r"^[0-9a-f]{0,16}$")]


def _to_utc(time: datetime) -> datetime:
    try:
        return time.astimezone(UTC).replace(microsecond=0)
    except OverflowError as error:  # pydantic reports only a ValueError
        raise ValueError(error) from None


UtcTime = Annotated[AwareDatetime, AfterValidator(_to_utc)]


class InvalidManifest(OpsError):
    """A file has the name of a manifest, but is none."""


class Manifest(BaseModel):
    """Describes one backup. ``stored_*`` describe the file in the store, ``size`` and
    ``sha256`` the same, decrypted and decompressed.

    Keys from a newer release are ignored. A value is ``None`` if it was unknown when
    the backup was made.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    format: int = 1
    # A rescue is a snapshot of data that a restore or a recovery replaced: never the
    # latest backup, and never pruned.
    purpose: Literal["backup", "rescue"] = "backup"
    cluster: Name
    cluster_id: Hex = ""
    token: str = ""
    member: str
    member_id: Hex
    etcd_version: str
    taken: UtcTime
    revision: int = Field(ge=0)
    # Random, so that no two runs write the same files. Scheduled backups have none, and
    # earlier releases had none.
    digits: str = Field("", pattern=r"^(\d{4})?$")
    entry: int | None = None  # the last entry of the WAL whose effect it has
    keys: int | None = None  # number of live keys at that revision
    hash: int | None = None  # etcd's hashkv at that revision
    # where the hash begins: only hashes with the same one can be compared
    compact_revision: int | None = None
    members: tuple[RecordedMember, ...] = ()
    # when the cluster was at which revision: '2026-12-20T14:31:02Z 81240', one a minute
    times: tuple[str, ...] = ()
    scheduled: bool = False  # the member's host made backups by itself then
    retention: RetentionSettings | None = None  # of the folder that stored it
    trust: HostTrust | None = None  # what the hosts enforced; None without TLS
    # What the store had said of its timeline right before: whether that may be backed
    # up, and its highest revision. No clock is needed to compare with that.
    accepted: bool | None = None
    stored_revision: int | None = None
    size: int = Field(ge=0)
    sha256: HexDigest
    tool_version: str
    compressed: bool = False
    encrypted: bool = False
    # the public keys of age for which it is encrypted; earlier releases noted none
    recipients: tuple[str, ...] = ()
    stored_size: int = Field(ge=0)
    stored_sha256: HexDigest

    @property
    def name(self) -> str:
        """The name of the backup, and of its files."""
        name = f"{self.cluster}-{self.taken:%Y%m%dT%H%M%SZ}-r{self.revision}"
        if self.digits:
            name += f"-{self.digits}"
        if self.purpose == "rescue":
            name += "-rescue"
        return name

    @property
    def file(self) -> str:
        """The name of the snapshot file in the store."""
        file = f"{self.name}.db.gz" if self.compressed else f"{self.name}.db"
        return f"{file}.age" if self.encrypted else file

    @property
    def document(self) -> str:
        """The name of the manifest's own file."""
        return f"{self.name}.json"

    @property
    def since(self) -> datetime | None:
        """The earliest time to which a restore can go back with it; None if no times
        were recorded."""
        with suppress(ValueError, IndexError):
            return datetime.fromisoformat(self.times[0].split()[0])
        return None

    @property
    def addresses(self) -> set[str]:
        """At which the members reached each other."""
        addresses = set()
        for url in (url for member in self.members for url in member.peer_urls):
            with suppress(ValueError):  # such as http://[
                addresses.add(urlsplit(url).hostname or "")
        return addresses

    def fields(self) -> dict[str, Any]:
        """For --json: its names and all that it says, but for the list of times, which
        is long."""
        since = self.since and self.since.isoformat()
        return {
            "name": self.name,
            "file": self.file,
            **self.model_dump(mode="json", exclude={"times"}),
            "since": since,
        }

    @classmethod
    def load(cls, data: bytes, where: object) -> Manifest:
        """Parse a manifest; ``InvalidManifest`` names ``where`` it came from."""
        try:
            # Editors and PowerShell put a byte-order mark before the text.
            return cls.model_validate_json(
                data if data.startswith(b"{") else file_encoding.decode(data)
            )
        except ValidationError as error:
            first = error.errors()[0]
            key = ".".join(str(part) for part in first["loc"])
            problem = f"{key}: {first['msg']}" if key else first["msg"]
            hint = "copy it again from where the backup was made, or use another backup"
            raise InvalidManifest(
                f"{where}: is not a manifest: {problem}", hint=hint
            ) from None

    @classmethod
    def read(cls, path: Path) -> Manifest:
        with file_errors(path, "read"), path.open("rb") as stream:
            return cls.load(stream.read(MAX_SIZE), path)

    def dump(self) -> bytes:
        # where these are not used, the file stays as it was before they came
        omitted = {
            key for key in ("compressed", "recipients") if not getattr(self, key)
        }
        optional = ("retention", "trust", "accepted", "stored_revision")
        omitted |= {key for key in optional if getattr(self, key) is None}
        values = self.model_dump(mode="json", exclude=omitted)
        return json.dumps(values, indent=2).encode() + b"\n"

    def check_file(self, info: SnapshotInfo, where: object) -> None:
        """``OpsError`` if ``info`` is not of the snapshot that this manifest describes;
        ``where`` names the file."""
        if info.sha256 != self.sha256:
            raise OpsError(
                f"{where}: is not the file that {self.document} describes: its SHA-256"
                f" is {info.sha256}, not {self.sha256}",
                hint="copy both again, or use another backup: `inv snapshot.list`",
            )


def by_age(manifest: Manifest) -> tuple[datetime, int, str]:
    """Sorts manifests, the oldest first."""
    return manifest.taken, manifest.revision, manifest.name


def is_future_dated(manifest: Manifest, now: datetime) -> bool:
    """Whether a backup is dated in the future, so that one of two clocks is wrong."""
    return manifest.taken > now + CLOCK_SKEW


def describe_age(age: timedelta) -> str:
    """The age of a backup, which is negative if it is dated in the future."""
    return (
        f"dated {format_duration(-age)} ahead"
        if age < -CLOCK_SKEW
        else f"{format_duration(age)} old"
    )


def describe_other_cluster(manifest: Manifest) -> str:
    where = ", ".join(sorted(manifest.addresses))
    return (
        "of another cluster of this name, with the id"
        f" {manifest.cluster_id or 'unknown'}, at {where or 'unknown'}"
    )


def manifest_path(snapshot: Path) -> Path:
    stem = snapshot.name.removesuffix(".age").removesuffix(".gz").removesuffix(".db")
    return snapshot.with_name(f"{stem}.json")


def check_restored_data(
    by_member: DataByMember,
    manifest: Manifest | None,
    revision: int,
    *,
    bumped: bool = False,
) -> bool:
    """``OpsError`` unless all members have reached ``revision`` and hold what the
    manifest describes. Returns whether their hash is that of the manifest.

    ``bumped``: the restore has raised the revisions. That changes the hash, so only
    members can be compared by it.
    """
    for name, data in by_member.items():
        if data.revision is None or data.revision < revision:
            raise OpsError(f"{name}: is at revision {data.revision}, not at {revision}")
        if (
            manifest
            and None not in (manifest.keys, data.keys)
            and manifest.keys != data.keys
        ):
            raise OpsError(
                f"{name}: has {data.keys} keys, but the manifest says {manifest.keys}"
            )
    comparison = compare(by_member, revision)
    if comparison.bad:
        raise OpsError(comparison.reason)
    if manifest is None or bumped:
        return False
    restored = next(iter(by_member.values()))
    if (
        None in (restored.hash, manifest.hash)
        or restored.compact_revision != manifest.compact_revision
    ):
        return False
    if restored.hash != manifest.hash:
        raise OpsError(
            "the restored data differs from the data that the cluster had when"
            f" {manifest.name} was taken: hash {restored.hash} at revision"
            f" {manifest.revision}, not {manifest.hash}"
        )
    return True
