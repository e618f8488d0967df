"""Per-cluster state on the control machine, kept in .etcdops/ next to config.yaml.

Different processes write these records, so each kind has its own file.
"""

from pathlib import Path
from typing import ClassVar, Self

from pydantic import BaseModel, ConfigDict, ValidationError

from etcdops import atomic_file
from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.tolerated import tolerate


class LocalRecord(BaseModel):
    """Base class for a record that is stored as ``KIND-CLUSTER.json``."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    kind: ClassVar[str]

    @classmethod
    def path(cls, config: Config) -> Path:
        return config.resolve(".etcdops") / f"{cls.kind}-{config.cluster.name}.json"

    @classmethod
    def read(cls, config: Config) -> Self | None:
        """Return the stored record, or None if it is missing or unreadable."""
        try:
            return cls.model_validate_json(cls.path(config).read_bytes())
        except OSError, ValidationError:
            return None

    def write(self, config: Config) -> None:
        path = self.path(config)
        data = self.model_dump_json(indent=2).encode() + b"\n"
        atomic_file.create_secret_dir(path.parent)
        with atomic_file.locked(path.parent):
            # World-readable, because root may write the file from a timer or cron job,
            # and the owner of the project directory must be able to read it.
            atomic_file.write([atomic_file.NewFile(path, data, 0o644)])

    def try_write(self, config: Config) -> None:
        """Write the record, ignoring errors.

        Tasks must also work for users who cannot write to the project directory.
        """
        with tolerate(OpsError):
            self.write(config)


def delete_unfinished(config: Config) -> None:
    """Delete the temporary files left by runs that were killed while writing a record.

    This is only cleanup, so errors are ignored.
    """
    directory = config.resolve(".etcdops")
    if unfinished := list(directory.glob(".*.json.new")):
        with tolerate(OpsError), atomic_file.locked(directory):
            for path in unfinished:
                atomic_file.remove(path)
