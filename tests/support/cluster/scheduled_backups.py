"""Trigger the scheduled backup, and find out which member took it."""

from pathlib import Path

from etcdops import paths
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.process import Done

DIR = "/var/backups/etcd"
UNIT = "etcdops-backup.service"
START = f"systemctl start {UNIT} 2>/dev/null; systemctl show -P Result {UNIT}"


def backups(hosts: Hosts) -> set[tuple[str, str]]:
    """Return the host and name of each backup, and assert that all are complete."""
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
    """Start the backup service on all members at once, as their timers would.

    Returns each host's systemd result and the new backups.
    """
    before = backups(hosts)
    results = hosts.each(START, names)
    return results, backups(hosts) - before


def said(hosts: Hosts, name: str) -> str:
    """Return the journal of a host's last run, or else that of the last minute."""
    return hosts.sh(
        name,
        # journald attributes a line only when it processes it. If the script has exited
        # by then, the line has no invocation ID.
        f"journalctl --sync; id=$(systemctl show -P InvocationID {UNIT})\n"
        'said=$(journalctl -q -o cat "_SYSTEMD_INVOCATION_ID=$id")\n'
        f'[ -n "$said" ] || said=$(journalctl -q -o cat -u {UNIT} --since=-1min)\n'
        'printf "%s\n" "$said"',
    )


def one(hosts: Hosts, names: tuple[str, ...] = NAMES) -> str:
    """Run the scheduled backup, and return the one member that took a backup."""
    results, made = run(hosts, names)
    assert set(results.values()) == {"success"}, {
        name: said(hosts, name) for name in names
    }
    assert len(made) == 1, {name: said(hosts, name) for name in names}
    ((name, _),) = made
    return name


def on_turn_of(hosts: Hosts, turn: str) -> str:
    """Run the scheduled backup on the turn of one member, and return who took it."""
    choice = f'next=$(echo "$voters" | grep "|{turn}|")'
    hosts.each(f"sed -i.orig 's/^next=.*/{choice}/' {paths.BACKUP}")
    _, ((source, _),) = run(hosts)
    hosts.each(f"mv {paths.BACKUP}.orig {paths.BACKUP}")
    return source


def schedule_only(project: Project) -> Done:
    """Run `snapshot.schedule`, and delete the initial backup that it takes."""
    done = project.inv("snapshot.schedule").ok()
    project.hosts.each(f"rm -f {DIR}/*")
    return done
