"""What this machine remembers of a cluster, in JSON files beside config.yaml."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import ClassVar, Self

from pydantic import BaseModel, ConfigDict, ValidationError

from etcdops import atomic_file
from etcdops.config.settings import Config
from etcdops.errors import OpsError


class LocalRecord(BaseModel):
    """A file for each cluster. ``kind`` is in its name."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    kind: ClassVar[str]

    @classmethod
    def path(cls, config: Config) -> Path:
        return config.resolve(".etcdops") / f"{cls.kind}-{config.cluster.name}.json"

    @classmethod
    def read(cls, config: Config) -> Self | None:
        """What was written last for this cluster; None if that is nothing, or if it
        cannot be read."""
        try:
            return cls.model_validate_json(cls.path(config).read_bytes())
        except (OSError, ValidationError):
            return None

    def write(self, config: Config) -> None:
        path = self.path(config)
        data = self.model_dump_json(indent=2).encode() + b"\n"
        atomic_file.create_secret_dir(path.parent)
        with atomic_file.locked(path.parent):
            # root may write it, from a timer or cron, and the user of the folder reads
            atomic_file.write([atomic_file.NewFile(path, data, 0o644)])

    def try_write(self, config: Config) -> None:
        """Who may not write beside config.yaml can run the task nevertheless."""
        with suppress(OpsError):
            self.write(config)


def delete_unfinished(config: Config) -> None:
    """Delete the temporary files of records whose runs were killed."""
    directory = config.resolve(".etcdops")
    if unfinished := list(directory.glob(".*.json.new")):
        with suppress(OpsError), atomic_file.locked(directory):
            for path in unfinished:
                atomic_file.remove(path)
