"""What a folder's config.yaml keeps in the store, as its backups record it."""

from __future__ import annotations

import platform

from pydantic import BaseModel, ConfigDict

from etcdops.config.settings import Config, KeepSection


class RetentionSettings(BaseModel):
    """``folder`` is such as 'admin1:/srv/prod'. 0 means that a key is not set."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    folder: str
    last: int = 0
    daily: int = 0
    weekly: int = 0
    wal_s: int = 0  # backup.continuous.keep

    @classmethod
    def of(cls, config: Config, keep: KeepSection | None = None) -> RetentionSettings:
        continuous = config.backup.continuous
        return cls(
            folder=f"{platform.node()}:{config.path.resolve().parent}",
            wal_s=int(continuous.keep.total_seconds()) if continuous else 0,
            **(keep or config.backup.keep).model_dump(),
        )

    @property
    def keep(self) -> KeepSection:
        return KeepSection(last=self.last, daily=self.daily, weekly=self.weekly)

    def at_least(self, other: RetentionSettings) -> RetentionSettings:
        """What deletes nothing stays so."""
        names = ["last", "daily", "weekly"] if self.keep.deletes_backups else []
        names += ["wal_s"] if self.wal_s else []
        larger = {
            name: max(getattr(self, name), getattr(other, name)) for name in names
        }
        return self.model_copy(update=larger)
