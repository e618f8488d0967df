"""The recovery window that this machine has seen.

A store cannot say what it has lost. Without this record, an archive whose old files a
lifecycle rule or another machine deletes would look like a young one.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from typing import ClassVar

from etcdops.config.settings import Config
from etcdops.errors import OpsError, Reason
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.recovery_window import Span, stored_window
from etcdops.recovery.repository import last_backup
from etcdops.remote.runs.local_record import LocalRecord
from etcdops.remote.runs.typed_times import show


class KnownWindow(LocalRecord):
    kind: ClassVar = "window"
    store: str
    spans: list[Span]


def shortfall(config: Config, catalog: Catalog, now: datetime) -> Reason | None:
    """What the store has lost of that which the control machine has seen in it."""
    if catalog.listing.why_gone:
        return Reason(catalog.listing.why_gone, last_backup.WAY)
    promised = _promised(config, catalog.listing.where, now)
    if not promised:
        return None
    since, _ = min(promised)
    if any(begin <= since for begin, _ in stored_window(catalog)):
        return None
    return Reason(
        f"the store no longer goes back to {show(since)}, as backup.continuous.keep"
        " says: a lifecycle rule, a person or another machine has deleted files",
        "put them back; or to go on without them: inv backup --new-store",
    )


def remember_window(config: Config, catalog: Catalog, now: datetime) -> None:
    """Unless the store falls short: that must not be forgotten."""
    if not shortfall(config, catalog, now):
        spans = _within_keep(config, stored_window(catalog), now)
        _save(config, catalog.listing.where, spans)


def forget_expired(config: Config, where: str, now: datetime) -> None:
    """Call it before old files are deleted: ``keep`` may be raised afterwards."""
    _save(config, where, _promised(config, where, now))


def forget_window(config: Config, where: str) -> None:
    _save(config, where, [])


def _promised(config: Config, where: str, now: datetime) -> list[Span]:
    known = KnownWindow.read(config)
    spans = known.spans if known and known.store == where else []
    return _within_keep(config, spans, now)


def _within_keep(config: Config, spans: Iterable[Span], now: datetime) -> list[Span]:
    if not config.backup.continuous:
        return []
    since = now - config.backup.continuous.keep
    return [(max(begin, since), end) for begin, end in spans if end >= since]


def _save(config: Config, where: str, spans: list[Span]) -> None:
    with suppress(OpsError):  # not everybody may write beside config.yaml
        KnownWindow(store=where, spans=spans).write(config)
