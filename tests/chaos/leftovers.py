"""Find files, units and keys that tasks left on the hosts or the control machine.

Once a run has succeeded, nothing may remain of it or of an earlier, killed run.
"""

import base64
import json
import time
from collections.abc import Sequence
from pathlib import Path

from tests.support.cluster.members import host_at
from tests.support.hosts import Project

PARTS = {".part", ".new"}
OURS = {".etcdops", ".gitignore"}  # permanent files in the project directory

# Prints one line for each staged file, work directory, start barrier, unit or process
# that etcdops left behind.
SEARCH = r"""
find /etc /opt /usr/local /var/lib /var/tmp /tmp /root /run /dev/shm -xdev \
    \( -path '/var/lib/etcd/*/member' -o -path /var/lib/systemd -o -path '/tmp/systemd-private-*' \
    -o -path '/run/systemd' -o -path '/run/credentials' -o -path /root/saved.old \) -prune \
    -o \( -name '*.etcdops-*' -o -name '.etcdops*' -o -name 'etcdops*' -o -name '*.part' -o -name 'restore-*' \
    -o -name restoring -o -name 'etcd-v*' \) -print 2>/dev/null |
    grep -vxE '/(usr/local/lib|run|var/lib)/etcdops(-dependents)?|/etc/systemd/system/.*etcdops-times\.[a-z]*'
[ ! -e /run/etcdops/lock ] || flock -n /run/etcdops/lock true || echo '/run/etcdops/lock is held'
systemctl list-units --all --plain --no-legend 'etcdops-*' 'etcd*' | cut -d' ' -f1-4 |
    grep -vE '^(etcd.service|etcdops-times\.[a-z]*) '
ls -d /run/systemd/system/etcd.service.d /etc/systemd/system/etcd.service.d/* 2>/dev/null | grep -v /zz-etcdops.conf$
pgrep -af '^timeout -k 5 ' | grep -v '^[0-9]* timeout -k 5 86400' # of backup --follow
true
"""


def left(project: Project, names: Sequence[str], seconds: float = 20.0) -> list[str]:
    """Return the leftovers on the hosts ``names``, in etcd and on this machine.

    Polls for up to ``seconds``, because a host script of a killed run may still be
    finishing.
    """
    until = time.monotonic() + seconds
    while (
        traces := [*_on_hosts(project, names), *_in_cluster(project), *_here(project)]
    ) and time.monotonic() < until:
        time.sleep(1.0)
    return traces


def _on_hosts(project: Project, names: Sequence[str]) -> list[str]:
    return [
        f"{name}: {line}"
        for name, text in project.hosts.each(SEARCH, names).items()
        for line in text.splitlines()
    ]


def _in_cluster(project: Project) -> list[str]:
    """Return the keys under /etcdops/ that have no lease.

    Keys with a lease are ignored, because a snapshot can restore those of a canary.
    """
    name = host_at(project.config["members"][0]["address"])
    # With --keys-only, etcd 3.7 omits the leases.
    pairs = json.loads(
        project.etcdctl(name, "get --prefix /etcdops/ --write-out=json")
    ).get("kvs", ())
    return [
        f"key {base64.b64decode(pair['key']).decode()}"
        for pair in pairs
        if not pair.get("lease")
    ]


def _here(project: Project) -> list[str]:
    """Return the leftovers in the project directory and the temporary directory."""
    strange = [
        path
        for path in project.directory.rglob("*")
        if path.name.startswith(".") or path.suffix in PARTS
        if path.parent.name != "log"  # backup --follow deletes them after a day
    ]
    return [
        str(path)
        for path in (*strange, *temporary(project).iterdir())
        if path.name not in OURS
    ]


def temporary(project: Project) -> Path:
    """Give ./inv a private TMPDIR, so that leftovers are visible, and return it."""
    directory = project.directory.parent / "temporary"
    directory.mkdir(exist_ok=True)
    project.env["TMPDIR"] = str(directory)
    return directory
