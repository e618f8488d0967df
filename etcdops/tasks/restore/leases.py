"""Tell the operator to restart the applications whose leases a restore rolled back.

A restore brings back old lock and election keys, while a client whose lease is still
valid keeps believing that it holds the lock. Two instances can then lead indefinitely.
Revoking the leases would also hit Patroni and the holders of unchanged locks, so the
operator is only told.
"""

from __future__ import annotations

from pathlib import Path

from etcdops.errors import OpsError, Reason
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.remote.runs.run import Run
from etcdops.tolerated import tolerate

SHARED_LOCKS = "two clients of this cluster may now hold the same lock"
RESTART_LOCK_HOLDERS = "restart every application that uses locks, leases or elections"


def may_have_leases(snapshot: Path) -> bool:
    """Return whether a snapshot has a lease, or cannot be read."""
    with tolerate(OpsError), Database(snapshot) as db:
        return any(True for _ in db.bucket(b"lease"))
    return True


def request_restart(run: Run, *, may_have_patroni: bool = True) -> None:
    """List the restart of the applications as left to do, once.

    Patroni is exempt, because the cutover takes care of its leader key, and a restart
    could cause a failover.
    """
    exception = ", except Patroni" if may_have_patroni else ""
    if all(reason.message != SHARED_LOCKS for reason in run.left_to_do):
        run.left_to_do.append(Reason(SHARED_LOCKS, RESTART_LOCK_HOLDERS + exception))
