"""Start members side by side, but some of them first: in the wrong order, a start takes
many seconds longer."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from etcdops import host_scripts
from etcdops.config.settings import Config
from etcdops.errors import HostsFailed
from etcdops.formats.etcd.messages import is_damage
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.remote.hosts import apply
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import timeout_for_size

# Seconds that a member gets to answer its peers. It takes nearly as long if one of them
# is away.
PEER_RESPONSE_TIMEOUT = 8
MESSAGE_DELAY = 5  # seconds of waiting before the operator is told so


def start_members(
    run: Run, verbs: Mapping[str, str], with_data: Collection[str], size: int = 0
) -> None:
    """Start members, and wait until all are ready; ``verbs``: start or restart, for
    systemctl, by member. ``size``: of their database, if it is known.

    Some must answer their peers before the others are started: a cluster with data then
    serves in half a second instead of 7 to 15 s, and a new one of nine members in one
    second instead of nine.
    """
    # An upgrade that was killed may have left its temporary setting there, which makes
    # etcd slow.
    run.fleet.all(lambda host: host.run(host_scripts.RAFT_SNAPSHOT, "end"), verbs)
    for name in start_first(run.config, verbs, with_data):
        run.fleet.on(
            name,
            lambda host: apply.control_etcd(
                host, "begin", seconds=PEER_RESPONSE_TIMEOUT
            ),
        )
    seconds = run.timeout + timeout_for_size(size)
    wait_message = f"waiting: etcd is not ready yet; it gets up to {seconds} s"
    try:
        with run.ui.line_after(MESSAGE_DELAY, wait_message):
            run.fleet.all(
                lambda host: apply.control_etcd(
                    host, verbs[host.name], seconds=seconds
                ),
                verbs,
            )
    except HostsFailed as error:
        damaged = [failure for failure in error.reasons if is_damage(failure.message)]
        # no other member can replace them
        if len(run.names) - len(damaged) < quorum(len(run.names)):
            for failure in damaged:
                failure.hint = "its data is damaged; to see the fix: `inv status`"
        raise


def restart_unresponsive(run: Run, names: Collection[str]) -> None:
    """Restart members that run and do not answer clients.

    One after the other, because they may still vote, and be needed for the quorum.
    """
    for name in names:
        run.ui.step(f"Restart {name}, where etcd does not answer")
        start_members(run, {name: "restart"}, [name])


def start_first(
    config: Config, start: Mapping[str, str], with_data: Collection[str]
) -> list[str]:
    """The members of ``start`` to start before the others, each once the one before it
    answers its peers.

    A starting etcd asks its peers. A peer that has opened its port and does not answer
    yet delays it:

    - With data, by 7 s for each peer, because it compares their hashes with its own
      (InitialCorruptCheck). So all members with data start one by one.
    - Without data, by 1 s for each peer, in the order of their URLs, until one knows
      the cluster (getClusterFromRemotePeers). So the member with the first URL starts
      before the others.
    """
    stopped = [name for name, command in start.items() if command == "start"]
    if len(stopped) < 2:
        return []
    old = [name for name in stopped if name in with_data]
    new = [name for name in stopped if name not in with_data]
    new.sort(key=lambda name: config.member(name).peer_endpoint.url("https"))
    return [*old, *new[:1]]
