"""Manage a cluster's store as a whole: its contents, health and retention.

The *store* is where backups and the WAL archive are kept; the ``store`` package reads
and writes its individual files. This package lists them, reports what could be
restored, and deletes what has expired. Start reading at repository.py. Terms:

    timeline: The life of the cluster under one cluster ID. The *chosen* timeline is the
        one that is backed up and restored.
    segment: A file in the WAL archive.
    base: A backup on top of which the WAL can be replayed.
    recovery window: The period of time to which the cluster can be restored.
    rescue: A backup of data that was about to be replaced or destroyed.
"""
