"""Reads the store for status, while the hosts are asked."""

from __future__ import annotations

from concurrent.futures import Future

from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.formats.etcd.quorum_and_leader import Views, cluster_ids_of
from etcdops.recovery.plan.catalog import Listing, catalog_of
from etcdops.recovery.repository.known_window import shortfall
from etcdops.recovery.repository.listing import read_listing
from etcdops.recovery.repository.scrub import known_damage
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.store.choose import open_store
from etcdops.remote.runs.archiver_record import LastTry
from etcdops.remote.runs.run import Run

PATIENCE = 15.0  # seconds that a store may take longer than the hosts


def list_store(config: Config) -> Listing:
    with open_store(config) as store:
        return read_listing(config, store, store.manifests())


def wait_for(listing: Future[Listing]) -> Listing | OpsError:
    try:
        return listing.result(PATIENCE)
    except TimeoutError:
        return OpsError(f"no answer within {PATIENCE:.0f} s", hint="inv snapshot.list")
    except OpsError as error:
        return error


def health_of(run: Run, listing: Listing, views: Views) -> StoreHealth:
    running = cluster_ids_of(views)
    catalog = catalog_of(listing, run.config, run.now(), running.values())
    return StoreHealth(
        catalog,
        known_damage(run.config, catalog),
        running,
        run.now(),
        shortfall(run.config, catalog, run.now()),
        LastTry.read(run.config),
    )
