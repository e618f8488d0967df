"""Backups and point-in-time recovery.

    store/ -> repository/ -> plan/ -> execution/ -> replay/

The *store* holds backups (snapshots with their manifests) and an archive of the
members' write-ahead log (WAL). The *repository* lists the store and sorts its files
into a catalog of *timelines*, one for each ID that the cluster has had. The planner
picks the backup and the WAL that reach a *recovery target*, such as a time or a
revision. The executor fetches them, and the replay applies the WAL to the backup.

The other packages take and open snapshots (snapshots/), recover data from a dead
member's data directory (data_dir/), detect lost writes (lost_writes/), and keep a copy
of config.yaml and pki/ in the store (project_dir/).
"""
