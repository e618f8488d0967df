"""The value of the ``place`` fixture."""

from dataclasses import dataclass
from pathlib import Path

from etcdops.recovery.store.store import Store


@dataclass
class StoreLocation:
    """A store and the directory that contains its files."""

    store: Store
    directory: Path
