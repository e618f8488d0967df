"""Let the backup timer elapse, and see which member has made a backup."""

from __future__ import annotations

from pathlib import Path

from tests.hosts import NAMES, Hosts, Project
from tests.process import Done

DIR = "/var/backups/etcd"
UNIT = "etcdops-backup.service"
START = f"systemctl start {UNIT} 2>/dev/null; systemctl show -P Result {UNIT}"


def backups(hosts: Hosts) -> set[tuple[str, str]]:
    """Every whole backup: on which host, and its name."""
    whole = set()
    for name, text in hosts.each(f"ls -A {DIR} 2>/dev/null; true").items():
        files = set(text.split())
        assert {file for file in files if not file.endswith((".db", ".json"))} == set()
        assert {Path(file).stem for file in files if file.endswith(".db")} == {
            Path(file).stem for file in files if file.endswith(".json")
        }
        whole |= {(name, Path(file).stem) for file in files}
    return whole


def run(
    hosts: Hosts, names: tuple[str, ...] = NAMES
) -> tuple[dict[str, str], set[tuple[str, str]]]:
    """The timer elapses on all members at once: how each run ended, and the backups
    that came of it."""
    before = backups(hosts)
    results = hosts.each(START, names)
    return results, backups(hosts) - before


def said(hosts: Hosts, name: str) -> str:
    """What the last run on a host put into the journal, and on a busy host whatever ran
    in the minute before."""
    return hosts.sh(
        name,
        # journald looks up whose line it is only when it gets to it: a script that has
        # ended by then has no invocation
        f"journalctl --sync; id=$(systemctl show -P InvocationID {UNIT})\n"
        'said=$(journalctl -q -o cat "_SYSTEMD_INVOCATION_ID=$id")\n'
        f'[ -n "$said" ] || said=$(journalctl -q -o cat -u {UNIT} --since=-1min)\n'
        'printf "%s\n" "$said"',
    )


def one(hosts: Hosts, names: tuple[str, ...] = NAMES) -> str:
    """Who made the backup: exactly one did, and all ended well."""
    results, made = run(hosts, names)
    assert set(results.values()) == {"success"}, {
        name: said(hosts, name) for name in names
    }
    assert len(made) == 1, {name: said(hosts, name) for name in names}
    ((name, _),) = made
    return name


def schedule_only(project: Project) -> Done:
    """`snapshot.schedule`, and then no backup on the hosts, not even its first one."""
    done = project.inv("snapshot.schedule").ok()
    project.hosts.each(f"rm -f {DIR}/*")
    return done
