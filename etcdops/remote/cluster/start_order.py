"""Start several members in an order that keeps them from delaying each other.

Starting them all at once takes many seconds longer (see ``start_first``).
"""

from collections.abc import Collection, Mapping

from etcdops import host_scripts
from etcdops.config.settings import Config
from etcdops.remote.cluster.service import control_members
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import timeout_for_size

# Seconds to wait for a member to start responding to its peers. It needs almost this
# long if one of them is unreachable.
PEER_RESPONSE_TIMEOUT = 8
MESSAGE_DELAY = 5  # seconds before the "waiting" message


def start_without_rollback(
    run: Run, verbs: Mapping[str, str], with_data: Collection[str], size: int = 0
) -> None:
    """Start members and wait until all of them are ready.

    Use ``start_members`` instead, unless the members have no settings to return to.

    Some members are started ahead of the others. With that, a cluster with data serves
    in half a second instead of 7 to 15 s, and a new nine-member cluster in one second
    instead of nine.

    Args:
        verbs: The systemctl command for each member, "start" or "restart".
        with_data: The members that already have data.
        size: The database size in bytes, if known. It extends the timeout.
    """
    run.announce_stop(name for name, verb in verbs.items() if verb == "restart")
    # An upgrade that was killed may have left behind its temporary setting, which slows
    # etcd down.
    run.fleet.all(lambda host: host.run(host_scripts.RAFT_SNAPSHOT, "end"), verbs)
    for name in start_first(run.config, verbs, with_data):
        begin_members(run, [name])
    seconds = run.timeout + timeout_for_size(size)
    wait_message = f"waiting: etcd is not ready yet; the timeout is {seconds} s"
    with run.ui.line_after(MESSAGE_DELAY, wait_message):
        control_members(run, verbs, seconds)


def begin_members(run: Run, names: Collection[str]) -> None:
    """Start members without waiting for a quorum."""
    control_members(run, dict.fromkeys(names, "begin"), PEER_RESPONSE_TIMEOUT)


def start_first(
    config: Config, start: Mapping[str, str], with_data: Collection[str]
) -> list[str]:
    """Return the members of ``start`` that must start ahead of the rest, in order.

    Each one is started once the previous one responds to its peers. etcd queries its
    peers at startup, and is delayed by every peer whose port is open but not yet
    responding:

    - A member with data loses 7 s per peer while it compares hashes
      (InitialCorruptCheck). Members with data therefore start one at a time.
    - A member without data loses 1 s per peer, trying them in URL order until one knows
      the cluster (getClusterFromRemotePeers). The member with the first URL therefore
      starts before the others.
    """
    stopped = [name for name, command in start.items() if command == "start"]
    if len(stopped) < 2:
        return []
    old = [name for name in stopped if name in with_data]
    new = [name for name in stopped if name not in with_data]
    new.sort(key=lambda name: config.member(name).peer_endpoint.url("https"))
    return [*old, *new[:1]]
