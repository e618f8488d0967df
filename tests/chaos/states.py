"""Save host states, return to them within seconds, and compare them."""

import base64
import json
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.cluster.members import FIVE, reread
from tests.support.hosts import Hosts, Project

# With this suffix, deploy treats the saved data as set aside, not as a stopped etcd.
SAVED = "/root/saved.old"

# Everything that a task may change on a host. Releases are saved separately as hard
# links, because an installed release is never modified.
PLACES = (
    "etc/etcd etc/systemd/system usr/local var/lib/etcd var/backups/etcd"
    " var/lib/etcdops var/lib/systemd/timers"
)
# Each phase must finish on all hosts before the next one starts. A member that was
# still running next to restarted ones would commit writes that are not in the saved
# state.
STOP = "systemctl stop etcd.service 2>/dev/null; true"
START = """
[ ! -e /etc/systemd/system/multi-user.target.wants/etcd.service ] || systemctl start --no-block etcd.service
"""
END = r"""
for pid in $(pgrep -f '^timeout (-k 5|100) '); do kill -9 -$pid 2>/dev/null; done
systemctl kill --signal=KILL etcd.service 'etcdops-*' 2>/dev/null
systemctl stop etcd.service 'etcdops-*' 2>/dev/null
true
"""
SAVE = f"""
rm -rf {SAVED}/STATE && mkdir -p {SAVED}/STATE && cd /
for each in {PLACES}; do [ ! -e $each ] || cp -a --sparse=always --parents $each {SAVED}/STATE; done
rm -rf {SAVED}/STATE.opt && {{ [ ! -d opt/etcd ] || cp -al opt/etcd {SAVED}/STATE.opt; }}
id -u etcd >{SAVED}/STATE.uid 2>/dev/null; id -g etcd >{SAVED}/STATE.gid 2>/dev/null; true
"""
COME_BACK = f"""
ls {SAVED}/STATE >/dev/null || exit
cd /
rm -rf {PLACES} opt/etcd opt/.etcdops.* run/etcdops* run/systemd/system/etcd.service.d \\
    var/tmp/.etcdops-* dev/shm/.etcdops-*
cp -a --sparse=always {SAVED}/STATE/. /
[ ! -d {SAVED}/STATE.opt ] || cp -al {SAVED}/STATE.opt opt/etcd
if [ -s {SAVED}/STATE.uid ]; then
    id -u etcd >/dev/null 2>&1 || {{ groupadd -r -g $(cat {SAVED}/STATE.gid) etcd
    useradd -r -u $(cat {SAVED}/STATE.uid) -g etcd -M -d /var/lib/etcd -s /usr/sbin/nologin etcd; }}
else
    userdel etcd 2>/dev/null
fi
systemctl daemon-reload
systemctl reset-failed
"""

# Prints each path with its type, mode, owner and digest (or contents, for small text
# files), followed by the units, etcd's environment and its account.
PORTRAIT = r"""
cd /
for each in etc/etcd opt usr/local/bin usr/local/lib usr/local/sbin etc/systemd/system var/backups/etcd; do
    [ -e $each ] || continue
    find $each -xdev -type d -printf '%p\t%M %u:%g\t\n' -o -type l -printf '%p\t%M %u:%g\t%l\n'
    find $each -xdev -type f -exec sh -c 'for path; do
        printf "%s\t%s\t" "$path" "$(stat -c "%A %U:%G" "$path")"
        case $path in *.json | */etcd.conf | *.env) base64 -w0 <"$path"; echo ;;
        */written.sha256) echo ;;
        opt/etcd/*/etcd*) stat -c %s "$path" ;; *) sha256sum <"$path" ;; esac
    done' sh {} +
done
find var/lib/etcd -xdev -maxdepth 3 ! -name 'aside-*' ! -path '*/aside-*/*' ! -path '*/snap/*' ! -path '*/wal/*' \
    ! -name old-wal \
    -printf '%p\t%M %u:%g\t\n' 2>/dev/null
for each in etcd.service etcdops-backup.timer; do
    systemctl show $each -p ActiveState -p UnitFileState -p NeedDaemonReload -p FragmentPath | sed "s/^/$each\t/"
done
pid=$(systemctl show etcd.service -P MainPID)
[ "${pid:-0}" = 0 ] || printf 'process.env\t%s\t%s\n' "$(readlink /proc/$pid/exe)" \
    "$(tr '\0' '\n' </proc/$pid/environ | grep ^ETCD | grep -v ^ETCD_INITIAL_ | sort | base64 -w0)"
echo "account	$(getent passwd etcd | cut -d: -f1,6,7)"
"""
TIME = re.compile(r"\b\d{8}T\d{6}Z\b")  # in the names of retired files
MASKS = (
    (re.compile(r"test-\d{8}T\d{6}Z-[0-9a-f]{8}"), "TOKEN"),
    (re.compile(r"\b[0-9a-f]{12,64}\b"), "ID"),
    (re.compile(r'("(?:cluster|member)_id": ?")[0-9a-f]*'), r"\1ID"),
)


@dataclass(frozen=True)
class State:
    """A saved state of all hosts and of the project."""

    name: str
    directory: Path
    members: Sequence[str]  # hosts that run a member
    hosts: Sequence[str]  # hosts whose state is saved

    @classmethod
    def save(cls, project: Project, name: str, hosts: Sequence[str] = FIVE) -> State:
        """Save the current state as ``name``, stopping the members for the copy."""
        directory = project.directory.parent / "saved" / name
        shutil.copytree(project.directory, directory, symlinks=True)
        active = project.hosts.each("systemctl is-active etcd; true", hosts)
        for script in (STOP, SAVE, START):
            _each(project, script, name, hosts)
        members = [host for host, text in active.items() if text == "active"]
        return cls(name, directory, members, hosts)

    def is_kept(self, hosts: Hosts) -> bool:
        """Whether every host still has its copy, which a recreated host has lost."""
        check = f"test -d {SAVED}/{self.name} && echo kept; true"
        return all(hosts.each(check, self.hosts).values())

    def come_back(self, project: Project) -> None:
        """Return to this state, and wait until its cluster, if any, can commit."""
        for script in (END, COME_BACK, START):
            _each(project, script, self.name, self.hosts)
        shutil.rmtree(project.directory)
        shutil.copytree(self.directory, project.directory, symlinks=True)
        reread(project)
        if self.members:
            commit(project, self.members)


def commit(project: Project, names: Sequence[str]) -> None:
    """Wait until the member on each of these hosts can commit."""
    where, secure = "http://127.0.0.1:2379", ""
    if project.config["cluster"]["tls"]:
        ssl = "/etc/etcd/ssl"
        where, secure = (
            "https://127.0.0.1:2379",
            f"--cacert={ssl}/ca.pem --cert={ssl}/client.pem --key={ssl}/client-key.pem",
        )
    asked = f"""
flags=$(sed -n 's/^ENDPOINT=/--endpoints=/p; s/^SECURE=//p' /etc/etcd/adopted.conf 2>/dev/null) ||
    flags='--endpoints={where} {secure}'
ETCDCTL_API=3 /usr/local/bin/etcdctl $flags --command-timeout=5s endpoint health >/dev/null 2>&1 &&
    echo yes || echo no
"""
    project.hosts.eventually(
        lambda: set(project.hosts.each(asked, names).values()) == {"yes"}, 120
    )


def _each(project: Project, script: str, name: str, hosts: Sequence[str]) -> None:
    project.hosts.each(script.replace("STATE", name), hosts)


def portrait(project: Project) -> Portrait:
    """Capture the current state of the hosts and the project."""
    raw = project.hosts.each(PORTRAIT, FIVE)
    pki = project.directory / "pki"
    files = (
        {
            str(path.relative_to(project.directory)): path
            for path in sorted(pki.rglob("*"))
        }
        if pki.exists()
        else {}
    )
    here = {
        name: (
            oct(path.lstat().st_mode & 0o7777),
            path.read_bytes().hex() if path.is_file() else "",
        )
        for name, path in files.items()
    }
    return Portrait(raw, here, (project.directory / "config.yaml").read_text())


@dataclass(frozen=True)
class Portrait:
    """The observable state of the hosts and the project."""

    hosts: Mapping[str, str]
    pki: Mapping[str, tuple[str, str]]
    config: str

    def lines(self, before: Portrait) -> dict[str, str]:
        """Return a normalized description, keyed by location, for comparing runs.

        IDs are masked. Keys and certificates are reduced to whether they differ from
        ``before``.
        """
        lines = {"config.yaml": self.config}
        for name, (mode, content) in self.pki.items():
            # A repeated replace-member also revokes what the interrupted run issued.
            if re.fullmatch(r"pki/revoked/etcd\d+-[^/]+/serials", name):
                continue
            # Only the first certificates need no record. Those that a repeated first
            # deploy adds are no longer the first.
            if not before.pki and re.fullmatch(r"pki/members/etcd\d+/serials", name):
                continue
            lines[TIME.sub("TIME", name)] = (
                f"{mode}"
                f" {'as before' if before.pki.get(name, ('', ''))[1] == content else 'new'}"
            )
        for host, text in self.hosts.items():
            old = _rows(before.hosts[host])
            for place, (what, content) in _rows(text).items():
                if place.endswith(".pem"):
                    content = (
                        "as before" if old.get(place, ("", ""))[1] == content else "new"
                    )
                lines[f"{host} {place}"] = f"{what} {_masked(content)}"
        return lines


def differences(one: Mapping[str, str], other: Mapping[str, str]) -> list[str]:
    """Describe each location at which two portraits differ."""
    lines = []
    for place in sorted({*one, *other}):
        if one.get(place) != other.get(place):
            lines.append(
                f"{place}: {one.get(place, 'not there')!r} is"
                f" {other.get(place, 'not there')!r}"
            )
    return lines


def _rows(text: str) -> dict[str, tuple[str, str]]:
    rows = {}
    for line in text.splitlines():
        place, what, content = [*line.split("\t"), "", ""][:3]
        if place.startswith("etcd") and "=" in what:
            key, _, value = what.partition("=")
            place, what = f"{place} {key}", value
        if (
            place.endswith((".json", "/etcd.conf", ".env"))
            and content
            and "link" not in what
        ):
            content = base64.b64decode(content).decode()
        rows[place] = (what, content)
    return rows


def _masked(text: str) -> str:
    for pattern, by in MASKS:
        text = pattern.sub(by, text)
    return text


def members_of(project: Project, name: str) -> list[tuple[object, ...]]:
    """Return the member list without IDs, according to the member on host ``name``."""
    members: Sequence[dict[str, Any]] = json.loads(
        project.etcdctl(name, "member list --write-out=json")
    )["members"]
    return sorted(
        (
            member.get("name", ""),
            tuple(member["peerURLs"]),
            tuple(member.get("clientURLs", ())),
            member.get("isLearner", False),
        )
        for member in members
    )
