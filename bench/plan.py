"""Benchmark recovery planning with up to a year of hourly backups.

    ./inv dev.bench --what=plan      # or: python bench/plan.py ROUNDS

No lab is needed. Each backup has 60 recorded revision times, and the WAL archive has
one bundle per hour. All figures are CPU seconds and include building the catalog.
Planning should take less than 2 s and scale linearly with the number of backups.
"""

import gzip
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from etcdops.config.settings import Config, KeepSection  # noqa: E402
from etcdops.formats.etcd_files.verify import RecordedMember, verify_snapshot  # noqa: E402
from etcdops.recovery.plan.catalog import Catalog, Listing, catalog_of  # noqa: E402
from etcdops.recovery.plan.coverage import NO_DAMAGE  # noqa: E402
from etcdops.recovery.plan.planner import plan  # noqa: E402
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime  # noqa: E402
from etcdops.recovery.repository.retention import plan_retention  # noqa: E402
from etcdops.recovery.repository.store_health import StoreHealth  # noqa: E402
from etcdops.recovery.snapshots.snapshot_ref import Latest  # noqa: E402
from etcdops.recovery.store.archive.file_names import ArchiveFile, end_of  # noqa: E402
from etcdops.recovery.store.manifest import Manifest  # noqa: E402

SIZES = (1000, 2000, 4000, 8760)
SNAPSHOT = ROOT / "tests/golden/snapshots/3.6.16.db.gz"
NOW = datetime.now(UTC).replace(microsecond=0)
MINUTE = timedelta(minutes=1)
ID = "c1"


def hourly_backups(snapshot: Path) -> list[Manifest]:
    """Return a year of hourly manifests, assuming one write per minute.

    Only the first manifest has the actual revision of ``snapshot``.
    """
    info = verify_snapshot(snapshot)
    size = snapshot.stat().st_size
    first = NOW - timedelta(hours=SIZES[-1])
    return [
        Manifest(
            cluster="prod",
            cluster_id=ID,
            member="etcd01",
            member_id="1",
            members=(RecordedMember("1", "etcd01", ("https://192.0.2.1:2380",)),),
            etcd_version="3.6.16",
            tool_version="0",
            taken=first + minutes * MINUTE,
            revision=info.revision + minutes,
            entry=100 + minutes,
            times=tuple(
                f"{(first + minute * MINUTE).isoformat()}"
                f" {info.revision + max(minute, 0)}"
                for minute in range(minutes - 60, minutes)
            ),
            size=size,
            sha256=info.sha256,
            stored_size=size,
            stored_sha256=info.sha256,
        )
        for minutes in range(0, 60 * SIZES[-1], 60)
    ]


def listing_of(backups: list[Manifest]) -> Listing:
    ends = map(end_of, backups[1:])
    bundles = [ArchiveFile(ID, end.entry - 59, end, "tar", 1) for end in ends]
    return Listing("backups", backups, bundles)


def fill_store(store: Path, listing: Listing, snapshot: Path) -> None:
    """Add the missing files. No replay reads the bundles, so any content will do."""
    (store / "log").mkdir(parents=True, exist_ok=True)
    for backup in listing.backups:
        if not (store / backup.file).exists():
            (store / backup.file).hardlink_to(snapshot)
            (store / backup.document).write_text(backup.model_dump_json(indent=2))
    for bundle in listing.archive:
        if not (store / bundle.path).exists():
            (store / bundle.path).hardlink_to(snapshot)


def jobs(listing: Listing, file: Path) -> dict[str, Callable[[], object]]:
    config = Config.model_validate_json(file.read_text(), context=file)
    middle = listing.backups[len(listing.backups) // 2]
    keep = KeepSection(last=24, daily=30)
    time = listing.backups[0].taken - 30 * MINUTE

    def catalog() -> Catalog:
        return catalog_of(listing, config, NOW)

    def status() -> object:
        health = StoreHealth(catalog(), NO_DAMAGE, {"etcd01": ID}, NOW)
        return health.cost, health.window

    def get() -> None:
        argv = [str(ROOT / "inv"), "get", "/", "--prefix", f"--at={time.isoformat()}"]
        done = subprocess.run(argv, cwd=file.parent, capture_output=True, text=True)
        if done.returncode or not done.stdout:
            raise SystemExit(f"inv get failed: {done.stderr}")

    return {
        "latest": lambda: plan(catalog(), Latest()),
        "a time": lambda: plan(catalog(), AtTime(middle.taken + 30 * MINUTE)),
        "a revision": lambda: plan(catalog(), AtRevision(middle.revision + 30)),
        "retention": lambda: plan_retention(
            catalog(), NO_DAMAGE, keep, timedelta(7), NOW
        ),
        "status": status,
        "inv get --at": get,
    }


def seconds_of(job: Callable[[], object]) -> float:
    before = sum(os.times()[:4])  # includes child processes
    job()
    return sum(os.times()[:4]) - before


def main(rounds: int) -> None:
    os.environ.pop("ETCDOPS_CONFIG", None)
    with tempfile.TemporaryDirectory() as directory, socket.socket() as lost_host:
        lost_host.bind(("127.0.0.1", 0))  # bound but not listening: refuses connections
        address, port = lost_host.getsockname()
        member = {
            "name": "etcd01",
            "address": "192.0.2.1",
            "ssh": address,
            "port": port,
        }
        settings = {
            "cluster": {"name": "prod", "version": "3.6.16"},
            "members": [member],
        }
        config = Path(directory, "config.yaml")
        config.write_text(json.dumps(settings))
        snapshot = Path(directory, "snapshot.db")
        snapshot.write_bytes(gzip.decompress(SNAPSHOT.read_bytes()))
        backups = hourly_backups(snapshot)
        for size in SIZES:
            listing = listing_of(backups[:size])
            fill_store(Path(directory, "backups"), listing, snapshot)
            print(f"{size} backups:", end="")
            for name, job in jobs(listing, config).items():
                seconds = statistics.median(seconds_of(job) for _ in range(rounds))
                print(f"  {name} {seconds:.2f}", end="", flush=True)
            print()


if __name__ == "__main__":
    main(int(sys.argv[1]))
