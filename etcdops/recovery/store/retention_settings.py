"""The retention settings of a project directory, as recorded in its backups."""

import platform

from pydantic import BaseModel, ConfigDict

from etcdops.config.settings import Config, KeepSection


class RetentionSettings(BaseModel):
    """The values of backup.keep and backup.continuous.keep, where 0 means not set.

    ``folder`` identifies the project directory, such as 'admin1:/srv/prod'.
    """

    model_config = ConfigDict(frozen=True, extra="ignore")

    folder: str
    last: int = 0
    daily: int = 0
    weekly: int = 0
    monthly: int = 0
    wal_s: int = 0  # backup.continuous.keep, in seconds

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
        return KeepSection(**self.model_dump(include=set(KeepSection.model_fields)))

    def at_least(self, other: RetentionSettings) -> RetentionSettings:
        """Return these settings, raised to at least the values in ``other``.

        If these settings never delete backups, or never delete WAL, that is preserved.
        """
        names = list(KeepSection.model_fields) if self.keep.deletes_backups else []
        names += ["wal_s"] if self.wal_s else []
        larger = {
            name: max(getattr(self, name), getattr(other, name)) for name in names
        }
        return self.model_copy(update=larger)
