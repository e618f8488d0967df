"""The moves of the random walk: ordinary tasks, permanent failures and their table."""

import copy
import threading
from collections.abc import Callable
from pathlib import Path

from tests.chaos.clients import ALL, Origin
from tests.chaos.controllers import (
    INTERRUPTED,
    KILLED,
    backup_by_wrong_clock,
    cut_short,
    lost_folder,
    old_folder,
    renewing_copy,
    two_operators,
    wrong_clock,
)
from tests.chaos.meanwhile import meanwhile
from tests.chaos.questions import answered_late
from tests.chaos.rehearsals import as_copy, under_own_name
from tests.chaos.walk import DATA, LONGEST, NEW, OLD, PATIENCE, Move, Walk
from tests.chaos.words import (
    a_backup,
    a_replacement,
    a_setting,
    a_spare,
    another_release,
)
from tests.support.cluster import kept
from tests.support.cluster.addresses import CHANGE, FURTHER, new_address
from tests.support.cluster.members import address
from tests.support.cluster.points_in_time import DAMAGE_DATABASE
from tests.support.hosts import BARE
from tests.support.phrases import phrase
from tests.support.process import Process

# Tasks on a healthy cluster


def simple(name: str, *words: str) -> Callable[[Walk], tuple[str, str]]:
    """Return a move that runs one task, which must succeed."""

    def make(walk: Walk) -> tuple[str, str]:
        walk.inv(*words).ok()
        return name, "done"

    return make


def deploy(walk: Walk) -> tuple[str, str]:
    assert walk.inv(*a_setting(walk), "--json").ok().json()["changes"]
    return "deploy with a changed setting", "done"


def backup(walk: Walk) -> tuple[str, str]:
    name = walk.inv("backup", "--json").ok().json()["name"]
    walk.inv(
        "snapshot.verify", name, *(["--drill"] if walk.chance.random() < 0.3 else [])
    ).ok()
    return "backup and snapshot.verify", "done"


def restore(walk: Walk) -> tuple[str, str]:
    words = a_backup(walk)
    walk.inv(*words).ok()
    walk.restored(words[1])
    return "restore", "done"


def add(walk: Walk) -> tuple[str, str]:
    walk.inv(*a_spare(walk)).ok()
    return "add-member", "done"


def remove(walk: Walk) -> tuple[str, str]:
    walk.inv("remove-member", walk.choose(walk.names), "--yes").ok()
    return "remove-member", "done"


def move(walk: Walk) -> tuple[str, str]:
    """Change a host's address, then change it back."""
    name = walk.choose(walk.names)
    here, there = address(name), new_address(name)
    # One host has a second address that no certificate includes. Remove it, so that
    # etcd's connections cannot originate from it.
    further = walk.hosts.sh(
        name, f"ip address del {FURTHER} 2>/dev/null && echo yes; true"
    )
    for old, new in ((here, there), (there, here)):
        walk.hosts.sh(name, CHANGE.format(old=old, new=new))
        walk.inv("move-member", name, f"--address={new}").ok()
        walk.clients.go_on()
    if further:
        walk.hosts.sh(name, f"ip address add {FURTHER}")
    return "move-member, there and back", "done"


def lead(walk: Walk) -> tuple[str, str]:
    walk.inv("move-leader", f"--to={walk.choose(walk.names)}").ok()
    return "move-leader", "done"


def release(walk: Walk) -> tuple[str, str]:
    words = another_release(walk)
    walk.inv(*words).ok()
    return f"{words[0]} {OLD} and {NEW}", "done"


def transport(walk: Walk) -> tuple[str, str]:
    """Disable TLS and enable it again.

    The clients follow config.yaml, which changes while both schemes are accepted.
    """
    for words in (("disable-tls", "--close-https"), ("enable-tls", "--close-http")):
        walk.inv(*words, "--yes").ok()
        walk.clients.go_on()
    return "disable-tls and enable-tls", "done"


# Permanent failures and their recovery


def lost_disk(walk: Walk) -> tuple[str, str]:
    name = walk.choose(walk.names)
    walk.hosts.sh(
        name, f"systemctl kill --signal=KILL etcd; rm -rf {DATA}/default.etcd"
    )
    walk.clients.go_on()
    walk.inv("replace-member", name, "--yes").ok()
    return "disk lost, replace-member", "done"


def lost_host(walk: Walk) -> tuple[str, str]:
    name = walk.choose(walk.names)
    walk.hosts.lab.off(name)
    try:
        walk.clients.go_on()
        walk.inv(*a_replacement(walk, name)).ok()
    finally:
        walk.hosts.lab.on(name)
    # The other members reject its etcd, so it never becomes ready.
    walk.hosts.eventually(
        lambda: walk.hosts.sh(name, "systemctl is-active etcd; true") == "activating",
        PATIENCE,
    )
    walk.clients.go_on(20)
    assert walk.hosts.sh(name, "systemctl is-active etcd; true") == "activating"
    walk.hosts.sh(name, BARE)  # reuse it as a new machine
    return "host lost, replace-member --with", "done"


def lost_quorum(walk: Walk) -> tuple[str, str]:
    """Power off hosts until the quorum is lost, recover, and restore on all hosts.

    Before the last host goes down, the remaining members are exactly a quorum, so every
    survivor has all acknowledged writes.
    """
    names, old = (
        walk.chance.sample(walk.names, len(walk.names)),
        kept.cluster_id(walk.project, walk.names[0]),
    )
    lost, survivors = names[len(names) // 2 :], names[: len(names) // 2]
    for name in lost:
        walk.clients.go_on(20)
        walk.hosts.lab.off(name)
    walk.inv("recover", "--yes").ok()
    walk.clients.restored(
        str(kept.cluster_id(walk.project, survivors[0])), Origin(str(old), ALL)
    )
    walk.clients.go_on()
    for name in lost:  # one at a time, or they would resume the old cluster
        walk.hosts.lab.on(name)
        walk.hosts.sh(name, BARE)
    taken = walk.inv("backup", "--json").ok().json()["name"]
    walk.inv("restore", taken, "--yes").ok()
    walk.restored(taken)
    return "quorum lost, recover and restore", "done"


def going_back(after: str) -> Callable[[Walk], tuple[str, str]]:
    """Return a move that restores to a random revision found only in the WAL.

    If ``after`` names one of ``DISASTERS``, that disaster happens first.
    """

    def make(walk: Walk) -> tuple[str, str]:
        old = str(kept.cluster_id(walk.project, walk.names[0]))
        walk.inv("backup").ok()
        first = len(walk.clients.writes)
        walk.clients.go_on(60)
        writes = [
            write for write in walk.clients.writes[first:] if write.cluster == old
        ]
        revision = walk.chance.choice(writes).revision
        walk.inv("compact", "--keep=0").ok()
        if after:
            DISASTERS[after](walk)
            walk.clients.restored(
                str(kept.cluster_id(walk.project, walk.names[0])), Origin(old, ALL)
            )
            walk.nothing_lost()
        walk.inv("restore", f"--revision={revision}", "--yes").ok()
        walk.clients.restored(
            str(kept.cluster_id(walk.project, walk.names[0])), Origin(old, revision)
        )
        walk.nothing_lost()
        return f"go back{after and f' after {after}'}", "done"

    return make


def _recover_from_damage(walk: Walk, names: list[str]) -> None:
    walk.hosts.each("systemctl kill --signal=KILL etcd; systemctl stop etcd", names)
    walk.hosts.each(DAMAGE_DATABASE, names)
    words = "recover", "--dry-run"
    damaged = phrase("its data is damaged")
    walk.hosts.eventually(lambda: walk.inv(*words).stderr.count(damaged) == len(names))
    walk.inv("recover", "--yes").ok()


DISASTERS: dict[str, Callable[[Walk], None]] = {
    "a recovery": lambda walk: _recover_from_damage(walk, walk.names[1:]),
    "damage to all databases": lambda walk: _recover_from_damage(walk, walk.names),
}


def away_during_a_restore(walk: Walk) -> tuple[str, str]:
    """Restore a backup while a majority of the hosts is off.

    When those hosts return, they serve the old cluster until each is added to the new
    one.
    """
    taken = walk.inv("backup", "--json").ok().json()["name"]
    names, members = (
        walk.chance.sample(walk.names, len(walk.names)),
        walk.project.config["members"],
    )
    away, here = names[: len(names) // 2 + 1], names[len(names) // 2 + 1 :]
    for name in away:
        walk.hosts.lab.off(name)
    walk.project.config["members"] = [it for it in members if it["name"] in here]
    walk.project.write()
    done = walk.inv("restore", taken, "--yes").ok()
    assert all(f"{name} (https://" in done.stderr for name in away), done
    walk.restored(taken)
    walk.project.config["members"] = members
    walk.project.write()
    for name in away:
        walk.hosts.lab.on(name)
    in_old_cluster = phrase("still belongs to the old cluster")
    walk.hosts.eventually(lambda: in_old_cluster in walk.inv("status").stderr, PATIENCE)
    for name in away:
        walk.inv("add-member", name, "--yes").ok()
    return "hosts off during a restore, add-member", "done"


def addresses_changed(walk: Walk) -> tuple[str, str]:
    """Swap two hosts' addresses, as after a power cut, then swap them back."""
    pair = walk.chance.sample(walk.names, 2)
    with_further = [
        name
        for name in pair
        if walk.hosts.sh(
            name, f"ip address del {FURTHER} 2>/dev/null && echo yes; true"
        )
    ]
    for _ in ("there", "back"):
        _change_addresses(walk, pair)
        for name in pair:
            walk.inv("move-member", name).ok()
        walk.clients.go_on()
    for name in with_further:
        walk.hosts.sh(name, f"ip address add {FURTHER}")
    return "two hosts change addresses, move-member", "done"


def _change_addresses(walk: Walk, pair: list[str]) -> None:
    """Swap the pair's addresses on the hosts, in config.yaml and in known_hosts."""
    members = {member["name"]: member for member in walk.project.config["members"]}
    one, other = (members[name]["address"] for name in pair)
    for name, old in zip(pair, (one, other), strict=True):
        walk.hosts.sh(
            name,
            f"systemctl kill --signal=KILL etcd; ip address del {old}/24 dev host0",
        )
    for name, new in zip(pair, (other, one), strict=True):
        walk.hosts.sh(name, f"ip address add {new}/24 dev host0")
        members[name]["address"] = new
    walk.project.write()
    known = Path(walk.project.config["ssh"]["known_hosts"])
    lines = [
        line.replace(one, "?").replace(other, one).replace("?", other)
        for line in known.read_text().splitlines()
    ]
    known.write_text("\n".join([*lines, ""]))
    # The ARP caches still map the addresses to the old hosts.
    walk.hosts.eventually(lambda: walk.inv("status").code != 4, PATIENCE)


def by_cron(walk: Walk) -> tuple[str, str]:
    """Start a backup, as cron would, in the middle of another move.

    The backup may fail only during a fault or a restore.
    """
    left_out = by_cron, lost_folder  # the cron job is lost with the directory
    move = walk.chance.choice(
        [move for move in MOVES if move.make not in left_out and move.may(walk)]
    )
    runs: list[Process] = []
    # Start from a copy, so that refusal_kinds() still refers to the move's own run.
    for_cron = copy.copy(walk.project)
    cron = threading.Timer(
        walk.chance.uniform(0, 5),
        lambda: runs.append(for_cron.start("backup", "--json")),
    )
    cron.start()
    with walk.watching(move):
        name, outcome = move.make(walk)
    cron.join()
    done = runs[0].end(LONGEST)
    walk.say(
        f"     {outcome}; backup: {done.code} after {done.seconds:.1f} s"
        f" {done.stderr.splitlines()[-1:]}"
    )
    assert done.code == 0 or (
        (move.harm or "restore" in name) and done.code in {3, 4, 5}
    ), (name, done)
    if done.code == 0:
        walk.inv("snapshot.verify", done.json()["name"]).ok()
    return "backup by cron", f"{outcome}: {name}"


MOVES: tuple[Move, ...] = (
    Move("restart", 3, simple("restart", "restart", "--canary")),
    Move("deploy with a changed setting", 3, deploy),
    Move("deploy", 1, simple("deploy with nothing to do", "deploy")),
    Move("defrag", 3, simple("defrag", "defrag", "--force")),
    Move("compact", 2, simple("compact", "compact")),
    Move("backup", 3, backup),
    Move("restore", 2, restore, lambda walk: bool(walk.backups)),
    Move("go back", 2, going_back("")),
    *(Move(f"go back after {one}", 1, going_back(one), harm=True) for one in DISASTERS),
    Move("add-member", 4, add, lambda walk: bool(walk.spare)),
    Move("remove-member", 3, remove, lambda walk: len(walk.names) > 3),
    Move("move-member", 2, move),
    Move("move-leader", 2, lead),
    Move("upgrade or downgrade", 2, release),
    Move("rotate-certs", 2, simple("rotate-certs", "rotate-certs")),
    Move("rotate-ca", 2, simple("rotate-ca", "rotate-ca", "--yes")),
    Move("disable-tls and enable-tls", 1, transport),
    Move("two operators", 2, two_operators),
    Move("old folder", 5, old_folder),
    Move("wrong clock", 3, wrong_clock),
    Move("backup by a wrong clock", 3, backup_by_wrong_clock),
    Move("rehearsal", 4, as_copy, lambda walk: bool(walk.spare)),
    Move("rehearsal under our name", 2, under_own_name, lambda walk: bool(walk.spare)),
    Move("folder lost", 3, lost_folder, harm=True),
    Move("copy that renews", 3, renewing_copy, harm=True),
    Move("backup by cron", 5, by_cron),
    Move("question answered late", 5, answered_late, harm=True),
    Move("disk lost", 2, lost_disk, harm=True),
    Move("host lost", 2, lost_host, lambda walk: bool(walk.spare), harm=True),
    Move("quorum lost", 2, lost_quorum, harm=True),
    Move("hosts off during a restore", 2, away_during_a_restore, harm=True),
    Move("two hosts change addresses", 2, addresses_changed, harm=True),
    Move("controller killed", 4, cut_short(KILLED), harm=True),
    Move("controller interrupted", 3, cut_short(INTERRUPTED), harm=True),
    Move("a fault", 14, meanwhile, harm=True),
)
