"""Choose the permissions of directories that an adopted cluster shares with etcdops.

The previous installation may keep its own certificates in them. Applications must still
be able to read those, and a directory that protects old keys must not be opened.
"""

import stat

from etcdops import paths
from etcdops.remote.hosts.resources import Directory

SHARED_DIRS = (paths.CONF_DIR, paths.SSL_DIR, paths.RELEASES)


def admit_etcd(path: str, mode: int, owner: str, *, has_acl: bool = False) -> Directory:
    """Return an existing directory with the permissions that also let etcd enter it.

    Other accounts keep their read access. The exception is an owner outside the
    directory's group, if that group has access too, and the owner of a directory with a
    masked ACL: etcd must take their place.
    """
    # An unpacked archive often has IDs without an account.
    user, group = owner.replace("UNKNOWN", "root").split(":")
    mode &= ~(stat.S_IWGRP | stat.S_IWOTH)
    if mode & stat.S_IXOTH:
        # An ACL's entry for the group may be empty, whatever the mode shows.
        needs_to_own = has_acl and user == group == paths.USER
        return Directory(path, mode, f"{user if needs_to_own else 'root'}:{group}")
    # These bits may be the mask of an ACL, so changing the group may not admit etcd.
    if mode & stat.S_IXGRP:
        user = user if group == paths.USER else paths.USER
        return Directory(path, mode, f"{user}:{group}")
    # With an ACL, group bits would unmask its entries, and still not admit etcd.
    if has_acl:
        return Directory(path, mode, f"{paths.USER}:{group}")
    if user == paths.USER:
        user = "root"
    return Directory(path, mode | stat.S_IRGRP | stat.S_IXGRP, f"{user}:{paths.USER}")
