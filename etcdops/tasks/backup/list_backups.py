"""The ``snapshot.list`` task: show the backups in the store and on the hosts."""

import sys
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime

from etcdops.errors import OpsError, Reason
from etcdops.output import format_duration, format_size
from etcdops.output.markup import plain_document
from etcdops.output.terminal import TerminalInfo
from etcdops.recovery.plan.catalog import Catalog, with_hosts
from etcdops.recovery.plan.coverage import Coverage, Damage
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.plan.planner import MISSING_STORE_HINT
from etcdops.recovery.plan.recovery_window import (
    Span,
    describe_earliest_time,
    describe_window,
    earliest_restore_time,
    gaps_in,
    stored_spans,
    window_document,
)
from etcdops.recovery.plan.timeline_record import TIMELINES_DIR
from etcdops.recovery.project_dir.records import RECORDS_DIR
from etcdops.recovery.repository.last_seen import known_loss
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.unreadable_files import (
    describe_cold_file,
    undecryptable_backups,
)
from etcdops.recovery.snapshots.backups_on_hosts import manifests_probe
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.recovery.store.archive.file_names import ARCHIVE_DIR
from etcdops.recovery.store.manifest import (
    Manifest,
    by_age,
    describe_age,
    is_future_dated,
)
from etcdops.recovery.store.store import Store
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.window_chart import Bar, draw
from etcdops.tolerated import tolerate


def list_(run: Run) -> None:
    """List the backups, newest first, and warn about damaged ones."""
    now = datetime.now(UTC)
    repository = Repository(run)
    store = repository.store
    health = repository.health()
    catalog = health.catalog
    damage = health.avoided
    # Measuring lists more directories, whose cold files do not affect a restore.
    cold = [describe_cold_file(path, store.archived) for path in store.archived]
    total_size, wal_size = _measure_store(store)
    manifests = catalog.listing.backups
    unusable = undecryptable_backups(catalog) | catalog.disputed
    for warning in (*store.damaged, *unusable.values(), *cold):
        run.ui.warn(warning)
    # One command usually fixes all unreadable files, so show only the first hint.
    if hints := [denial.hint for denial in store.denied.values() if denial.hint]:
        run.ui.line(hints[0])
    own_names = {
        backup.name for timeline in catalog.followed for backup in timeline.backups
    }
    window = health.window
    backups = [
        {
            **manifest.fields(),
            "age_s": int((now - manifest.taken).total_seconds()),
            "own": manifest.name in own_names,
            "protected": manifest.name in catalog.listing.protected,
        }
        for manifest in manifests
    ]
    if not run.json:  # print before querying the hosts, which may be down
        _show(run, catalog, own_names, now)
        if total_size:
            wal = f", including {format_size(wal_size)} of WAL" if wal_size else ""
            run.ui.result(f"store size: {format_size(total_size)}{wal}")
        _show_window(run, catalog, damage, window)
    back_to, on_hosts = _query_hosts(run, catalog, damage)
    document = {
        "store": store.where,
        "store_size": total_size,
        "wal_size": wal_size,
        "backups": backups,
        "on_hosts": [{**backup.fields(), "host": host} for host, backup in on_hosts],
        "damaged": store.damaged,
        "back_to": back_to and back_to.isoformat(),
        "stored_log": window_document(window),
        "timelines": [
            record.model_dump(mode="json") for record in catalog.history.records
        ],
    }

    def show_hosts() -> None:
        if on_hosts:
            _show_on_hosts(run, on_hosts)
        if not window and (manifests or back_to):
            run.ui.result(describe_earliest_time(back_to))

    run.emit(plain_document(document), show_hosts)


def _measure_store(store: Store) -> tuple[int, int]:
    """Return the total size of the store and the size of its WAL archive, in bytes.

    Damaged files and those of other clusters count. Unrelated subdirectories and old
    object versions in a bucket do not, nor do the copies of the project directory if
    they cannot be listed.
    """
    wal_size = store.size_of(ARCHIVE_DIR)
    total = store.size_of("") + store.size_of(TIMELINES_DIR) + wal_size
    # Listing backups must not require access to the copies of the project directory.
    with tolerate(OpsError):
        total += store.size_of(RECORDS_DIR)
    return total, wal_size


def _query_hosts(
    run: Run, catalog: Catalog, damage: Damage
) -> tuple[datetime | None, list[tuple[str, Manifest]]]:
    """Return the earliest restorable time, and the backups that only a host has.

    The backups are (host name, manifest) pairs, newest first.
    """
    manifests = manifests_probe(run)
    try:
        views = query_members(
            run.best_effort(), queries="status", also=(SCHEDULE, WALS, manifests)
        )
    except OpsError as error:  # e.g. a wrong password, which must not fail the listing
        run.ui.line(f"could not list the backups on the hosts: {error}")
        return None, []
    for name, failure in views.errors.items():
        reason = Reason(failure.message, failure.hint).text
        run.ui.line(f"could not list the backups on {name}: {reason}")
    stored = {backup.name for backup in catalog.listing.backups}
    on_hosts = [
        (host, backup)
        for host, view in views.items()
        for backup in manifests.of(view)
        if backup.name not in stored
    ]
    on_hosts.sort(key=lambda pair: by_age(pair[1]), reverse=True)
    catalog = with_hosts(catalog, views, [], known_loss(run.config), run.now())
    return earliest_restore_time(catalog, views, damage), on_hosts


def _show(
    run: Run,
    catalog: Catalog,
    own_names: Collection[str],
    now: datetime,
) -> None:
    manifests = catalog.listing.backups
    if not manifests:
        explanation = f", because the directory does not exist; {MISSING_STORE_HINT}"
        missing = explanation if catalog.listing.is_missing else ""
        run.ui.result(f"{catalog.listing.where}: no backup{missing}")
        return
    columns = [
        "name",
        "age",
        "history",
        "revision",
        "keys",
        "size",
        "etcd",
        "member",
        "encrypted",
    ]
    rows = []
    has_namesakes = False
    for manifest in manifests:
        member = manifest.member
        is_own = manifest.name in own_names
        if manifest.cluster == run.config.cluster.name and not is_own:
            # For example, a backup from a restore that was later undone or lost.
            is_here = manifest.addresses & run.config.peer_hosts
            other = "on another timeline" if is_here else "of another cluster"
            member += f" {other}, {manifest.cluster_id}"
            has_namesakes = True
        age = now - manifest.taken
        is_ahead = is_future_dated(manifest, now)
        history = manifest.since and format_duration(manifest.taken - manifest.since)
        rows.append(
            [
                manifest.name,
                describe_age(age) if is_ahead else format_duration(age),
                history or "",
                str(manifest.revision),
                "" if manifest.keys is None else str(manifest.keys),
                format_size(manifest.stored_size),
                manifest.etcd_version,
                member,
                "age" if manifest.encrypted else "no",
            ]
        )
    if len(catalog.timelines) > 1:
        columns.append("timeline")
        for row, manifest in zip(rows, manifests, strict=True):
            row.append(manifest.cluster_id)
    if has_namesakes:  # a narrow terminal omits the member column, which explains this
        columns.append("own")
        for row, manifest in zip(rows, manifests, strict=True):
            row.append("yes" if manifest.name in own_names else "no")
    if catalog.listing.protected:
        columns.append("protected")
        for row, manifest in zip(rows, manifests, strict=True):
            row.append("yes" if manifest.name in catalog.listing.protected else "no")
    run.ui.table(columns, rows)


def _show_on_hosts(run: Run, on_hosts: Sequence[tuple[str, Manifest]]) -> None:
    run.ui.result("only on the hosts, and lost with them; latest does not use these:")
    rows = [
        (backup.name, describe_age(run.now() - backup.taken), host, backup.cluster_id)
        for host, backup in on_hosts
    ]
    run.ui.table(("name", "age", "host", "timeline"), rows)


def _show_window(
    run: Run, catalog: Catalog, damage: Damage, window: Sequence[Span]
) -> None:
    bars = list(timeline_bars(catalog, damage))
    # For one timeline without a WAL archive, the chart would only repeat the table.
    if (window or len(bars) > 1) and any(bar.times for bar in bars):
        title = "recovery window of the store" if window else "backups"
        run.ui.result(f"{title}, by timeline:")
        for line in ("", *draw(bars, window, TerminalInfo.of(sys.stdout)), ""):
            run.ui.data(line)
    if len(bars) > 1:
        run.ui.result("to restore another timeline: `inv restore latest --timeline=ID`")
    if run.config.backup.continuous and not window:
        run.ui.result(describe_window(window))


def timeline_bars(catalog: Catalog, damage: Damage) -> Iterator[Bar]:
    """Yield a bar for each timeline of this cluster, newest first."""
    history = catalog.history
    window = [
        (timeline.id, span)
        for timeline, start, end in catalog.periods
        for span in stored_spans(timeline, damage, start, end)
    ]
    gaps = gaps_in([span for _, span in window])
    id_by_span_end = {last: id_ for id_, (_, last) in window}
    followed = [timeline.id for timeline in catalog.followed]
    for id_ in filter(None, dict.fromkeys([*followed, *catalog.timelines])):
        state = "replaced" if id_ in followed else "never chosen"
        if id_ in history.chosen:
            state = "in doubt" if history.chosen[1:] else "chosen"
        timeline = catalog.timeline(id_)
        yield Bar(
            id_,
            state,
            spans=list(stored_spans(timeline, damage)),
            gaps=[(start, end) for start, end in gaps if id_by_span_end[start] == id_],
            backups=[
                backup.taken
                for backup in Coverage(timeline, damage).backups
                if backup.name not in catalog.from_future
            ],
            fork=history.fork_of(id_),
        )
