"""A configuration with scheduled backups."""

from typing import Any

from etcdops.config.settings import Config
from tests.support.builders.cluster_state import config


def config_with_schedule(
    *, tls: bool = True, notify: dict[str, str] | None = None, **section: Any
) -> Config:
    plain = config(tls=tls).model_dump(exclude={"backup"})
    cluster = {**plain["cluster"], "settings": {}, "unit": {}}
    text = {
        "cluster": cluster,
        "members": plain["members"],
        "backup": {"schedule": section},
    }
    text["notify"] = notify or {}
    return Config.model_validate(text)
