"""Looks after the stored log now and then: it gets bundles and a new backup, and old
files are deleted."""

from __future__ import annotations

from datetime import timedelta

from etcdops.backup import create
from etcdops.backup.log.bundles import bundle_pieces
from etcdops.backup.log.file_names import FOLDER, files_in, stretches_of, unfinished_in
from etcdops.backup.log.retention import why_backup_is_due
from etcdops.backup.log.stored_log import log_files
from etcdops.backup.of_this_cluster import has_our_address, of_our_name, own_backups
from etcdops.backup.prune import prune_log
from etcdops.backup.stores.choose import open_store
from etcdops.cluster.ask_members import ask_members
from etcdops.runs.run import Run
from etcdops.upkeep.follower.host_log import Look

ABANDONED = timedelta(days=1)


def tidy(run: Run, look: Look) -> None:
    """``look`` is what a member has said for the newest piece."""
    with open_store(run.config) as store:
        named = of_our_name(run, store.manifests())
        own = own_backups(run, named, look.cluster_id, certain=True)
        here = [one for one in named if one in own or has_our_address(run, one)]
        listing = store.files(FOLDER)
        stretches = stretches_of(files_in(listing), own)
        growing = [one for one in stretches if one.cluster_id == look.cluster_id]
        why = "the store has no backup of this cluster any more"
        if growing:
            why = why_backup_is_due(growing[-1], here, look.status.version)
        if why:
            run.ui.line(f"a backup is due: {why}")
            create.backup_without_pruning(run, ask_members(run))
        for stretch in stretches:
            bundle_pieces(store, stretch)
        for path in unfinished_in(listing, look.time - ABANDONED):
            store.delete(path)
        prune_log(run, store, own, log_files(run.config, store))
