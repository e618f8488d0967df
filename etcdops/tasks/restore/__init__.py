"""Tasks that restore a whole cluster or recover quorum.

``restore`` replaces the data of every member with a snapshot. ``recover`` builds a new
cluster from the surviving members after quorum is permanently lost. Both use the data
swap in swap_data.py, which sets the old data aside: it stays on each host, under
/var/lib/etcd/aside-ID, until it is dropped. Both also try to save the old data to the
store (the backup location) as a rescue backup.
"""
