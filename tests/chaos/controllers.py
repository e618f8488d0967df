"""Moves of the random walk in which something goes wrong on the control machine.

A run is interrupted, two operators work at once, the project directory is stale or
lost, a clock is wrong, or a copy of the directory renews certificates.
"""

import contextlib
import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.chaos.folders import copied, take_keys
from tests.chaos.walk import LONGEST, Walk
from tests.chaos.words import (
    a_backup,
    a_replacement,
    a_setting,
    a_spare,
    another_release,
)
from tests.compatibility.record_sample import SHIFTED_DATE
from tests.support.cluster.members import FIVE, reread
from tests.support.hosts import LISTING
from tests.support.phrases import phrase


@dataclass(frozen=True)
class Cut:
    """A task to interrupt at a random time within its first ``seconds``."""

    words: Callable[[Walk], Sequence[str]]
    seconds: float = 8.0
    may: Callable[[Walk], bool] = lambda walk: True


CUT = (
    Cut(a_setting),
    Cut(lambda walk: ["restart"]),
    Cut(lambda walk: ["backup"]),
    Cut(lambda walk: ["defrag", "--force"]),
    Cut(a_backup, may=lambda walk: bool(walk.backups)),
    Cut(a_spare, may=lambda walk: bool(walk.spare)),
    Cut(another_release, 20.0),
    Cut(lambda walk: ["rotate-certs"]),
    Cut(lambda walk: ["rotate-ca", "--yes"], 60.0),
)
KILLED, INTERRUPTED = "controller killed", "controller interrupted"
ENDS = {KILLED: (signal.SIGKILL, -signal.SIGKILL), INTERRUPTED: (signal.SIGINT, 130)}


def cut_short(name: str) -> Callable[[Walk], tuple[str, str]]:
    """Return a move that kills a task or presses Ctrl-C, then repeats the command."""
    number, code = ENDS[name]

    def make(walk: Walk) -> tuple[str, str]:
        chosen = walk.chance.choice([cut for cut in CUT if cut.may(walk)])
        words = chosen.words(walk)
        run = walk.project.start(*words)
        run.ends_within(walk.chance.uniform(0.3, chosen.seconds))
        # The task may have finished already.
        with contextlib.suppress(ProcessLookupError):
            run.signal(number)
        first = run.end(LONGEST)
        reread(walk.project)
        assert first.code in {0, code}, (words, first)
        walk.say(
            f"     {' '.join(words)}: {first.code} after {first.seconds:.1f} s"
            f" {first.stderr.splitlines()[-1:]}"
        )
        if first.code:
            walk.inv(*words).ok()
        if words[0] == "restore":
            walk.restored(words[1])
        return (
            name,
            (
                f"{words[0]} ended by the same again"
                if first.code
                else f"too late for {words[0]}"
            ),
        )

    return make


TOGETHER = (["restart"], ["defrag", "--force"], ["deploy"], ["rotate-certs"])


def two_operators(walk: Walk) -> tuple[str, str]:
    """Run two tasks at once from two directories; at most one may hit the lock."""
    ours = walk.project
    second = copied(ours, "second")
    # Only the first directory may rotate certificates.
    mine, his = walk.chance.choice(TOGETHER), walk.chance.choice(TOGETHER[:-1])
    run = ours.start(*mine)
    run.ends_within(walk.chance.uniform(0.0, 2.0))
    other = second.start(*his).end(LONGEST)
    done = run.end(LONGEST)
    codes = done.code, other.code
    assert codes in {(0, 0), (0, 3), (3, 0)}, (mine, his, done, other)
    for project, outcome in ((ours, done), (second, other)):
        if outcome.code:
            assert "locked" in project.refusal_kinds(), (mine, his, done, other)
    if done.code:
        walk.inv(*mine).ok()
    return "two operators at once", (
        "one was refused" if any(codes) else "both came to their end"
    )


def old_folder(walk: Walk) -> tuple[str, str]:
    """Run a task from a stale copy of the directory; it succeeds or changes nothing."""
    theirs = walk.chance.choice(walk.copies[-10:])
    tasks: list[Sequence[str]] = [["deploy"], ["start"], ["restart"], ["rotate-certs"]]
    if walk.backups:
        tasks.append(a_backup(walk))
    if walk.spare:
        tasks.append(
            a_replacement(
                walk,
                walk.choose([member["name"] for member in theirs.config["members"]]),
            )
        )
    words = walk.chance.choice(tasks)
    before = walk.hosts.each(LISTING, FIVE)
    done = theirs.start(*words).end(LONGEST)
    walk.say(f"     {' '.join(words)}: {done.code} {done.stderr.splitlines()[-1:]}")
    assert done.code in {0, 2, 3}, (words, done)
    if done.code:
        assert walk.hosts.each(LISTING, FIVE) == before, (words, done)
        return f"{words[0]} with an old folder", "refused"
    reread(theirs)
    for section in ("cluster", "members"):
        walk.project.config[section] = theirs.config[section]
    walk.project.write()
    if words[0] == "restore":
        walk.restored(words[1])
    store = walk.project.directory / "backups"
    identity = walk.project.config["backup"]["age"]["identity"]
    # What is taken from the old copy may be a removed CA, which is a conflict.
    keep = ("init", f"--from={store}", f"--identity={identity}", "--keep=mine")
    walk.inv(*keep)
    ours = walk.inv("deploy")
    if ours.code:
        ours.failed(3)
        # The copy does not share its CAs and revocations through the store.
        stale = {"pki-of-other-cluster", "new-ca-not-loaded", "revocation-list-lost"}
        assert walk.project.refusal_kinds().keys() & stale, (words, ours)
        take_keys(theirs, walk.project)
        walk.inv(*keep)
        walk.inv("deploy").ok()
    return f"{words[0]} with an old folder", "done"


HOUR, YEAR = 3600, 365 * 86400
DATE = "/usr/local/sbin/date"


def wrong_clock(walk: Walk) -> tuple[str, str]:
    """Issue certificates with a wrong local clock; the hosts must accept them."""
    words = walk.chance.choice((["rotate-certs"], ["rotate-ca", "--yes"]))
    ahead = walk.chance.choice((2 * HOUR, -2 * HOUR, 2 * YEAR, -2 * YEAR))
    walk.say(f"     {' '.join(words)}, {ahead / HOUR:.0f} h ahead")
    with walk.project.wrong_clock(ahead):
        walk.inv(*words).ok()
    walk.clients.go_on()
    walk.inv("deploy").ok()
    return "a wrong clock here", "done"


def backup_by_wrong_clock(walk: Walk) -> tuple[str, str]:
    """Take one backup while the hosts' clocks are wrong.

    Afterwards, status must not report lost writes, and `restore latest` must have a
    plan.
    """
    ahead = walk.chance.choice((20 * 60, -20 * 60, 90, -90))
    walk.say(f"     the hosts are {ahead} s ahead")
    for name in walk.names:
        walk.hosts.put(name, DATE, SHIFTED_DATE.format(ahead=ahead))
    try:
        walk.inv("backup").ok()
    finally:
        walk.hosts.each(f"rm {DATE}", walk.names)
    walk.clients.go_on()
    walk.inv("backup").ok()
    status = walk.inv("status")
    for false_alarm in (
        phrase("has lost writes"),
        phrase("after the cluster lost writes"),
    ):
        assert false_alarm not in status.stderr, status
    walk.inv("restore", "latest", "--dry-run").ok()
    return "a backup by a wrong clock", "done"


def lost_folder(walk: Walk) -> tuple[str, str]:
    """Recover the project directory from the store; it must match the hosts."""
    walk.inv("backup").ok()  # the walk also edits config.yaml by hand
    walk.lose_folder()
    assert walk.inv("deploy", "--json").ok().json()["changes"] == []
    return "folder lost, init --from", "done"


def renewing_copy(walk: Walk) -> tuple[str, str]:
    """Rotate certificates from a copy of the directory, then replace a member.

    The replacement runs in the original directory, and must still revoke the
    certificate that the member got from the copy.
    """
    name = walk.choose(walk.names)
    theirs = copied(walk.project, "second")
    theirs.start("rotate-certs").end(LONGEST).ok()
    reaches = (
        f"{GET_IN.format(pem=walk.hosts.sh(name, 'cat /etc/etcd/ssl/client.pem'))}"
    )
    other = next(host for host in walk.names if host != name)
    assert walk.hosts.sh(other, reaches) == "yes"
    walk.hosts.sh(name, LOSE_DATA)
    walk.clients.go_on()
    walk.inv("replace-member", name, "--yes").ok()
    assert walk.hosts.sh(other, reaches) == "no"
    walk.inv("deploy").ok()  # the others still have the copy's certificates
    assert walk.hosts.sh(other, reaches) == "no"
    return "a copy that renews, replace-member", "done"


LOSE_DATA = "systemctl kill --signal=KILL etcd; rm -rf /var/lib/etcd/default.etcd; true"
# Prints whether etcd accepts this certificate and key.
GET_IN = """
file=$(mktemp) && cat >$file <<'END'
{pem}
END
ETCDCTL_API=3 /usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/etcd/ssl/ca.pem --cert=$file \\
    --key=$file --command-timeout=5s get / >/dev/null 2>&1 && echo yes || echo no
rm -f $file
"""
