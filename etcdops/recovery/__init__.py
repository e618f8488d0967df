"""Backups and point-in-time recovery.

    store/ -> repository/ -> plan/ -> execution/ -> replay/

The store has snapshots and the members' write-ahead log (WAL). The repository lists it,
and sorts its files into a catalog of timelines. The planner chooses from the catalog
what leads to a recovery target, and the executor fetches and replays that.
"""
