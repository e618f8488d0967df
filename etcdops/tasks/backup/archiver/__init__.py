"""The WAL archiver (``backup --follow``), which enables point-in-time recovery.

Every few seconds, the archiver reads the newly committed entries from one member's
write-ahead log (WAL), and writes them to the store as a *segment*. Periodic maintenance
merges segments into *bundles*. Together, these files form the WAL archive. A *gap* is a
range of entries that is missing from it.

The layers, from the top: ``follow`` (the main loop), ``archiver`` (chooses a member and
stores segments), ``tail`` (parses one member's WAL) and ``remote_wal`` (talks to that
member's host).
"""
