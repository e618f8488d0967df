"""What etcdctl prints, and etcd's versions, flags and known bugs.

Nothing here connects to a host.
"""
