"""Point-in-time recovery.

    archiver/ -> archive/ -> listing -> catalog -> planner -> executor -> replay/

The archiver copies the members' write-ahead log (WAL) to the WAL archive in the store.
A catalog sorts the archive and the backups into timelines. The planner chooses from it
what leads to a recovery target, and the executor fetches and replays that.
"""
