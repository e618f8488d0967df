"""Infer a member's deployment settings from the files on its host.

This lets adopt recreate a lost config.yaml for a cluster that etcdops deployed.
"""

import json
import re
from contextlib import suppress
from pathlib import PurePosixPath

from etcdops import paths
from etcdops.formats.etcd.default_settings import default_settings
from etcdops.remote.hosts.unit_file import unit_lines
from etcdops.tasks.adopt.running_etcd import RunningMember

FILES = (paths.IDENTITY, paths.MOUNT)  # the files to fetch from the host
# In etcd.service, the lines from cluster.unit are at the end of each section.
CUSTOM_UNIT_LINES = re.compile(
    r"(?ms)^(\[\w+\]\n)(?:(?!^\[).)*?^# From config.yaml\n(.*?)^$"
)


def cluster_name(member: RunningMember) -> str:
    """Return the cluster name recorded on the host, or '' if there is none."""
    with suppress(ValueError, LookupError):
        return str(json.loads(member.files[paths.IDENTITY])["cluster"])
    return ""


def data_path(member: RunningMember) -> str:
    """Return the directory that etcdops mounted at /var/lib/etcd.

    Return /var/lib/etcd itself if there is no such mount.
    """
    unit = member.files.get(paths.MOUNT, b"").decode(errors="replace")
    mounted = re.match(r"(?s)# Written by etcdops.*\nWhat=([^\n]+)", unit)
    return mounted[1] if mounted else paths.STATE_DIR


def wal_path(member: RunningMember) -> str:
    """Return the member's ``wal_dir``, or '' if its WAL is not a symlink.

    For example, a link to /disks/log/etcd-20261220T143102Z/wal gives /disks/log.
    """
    target = member.links.get(member.default_wal_dir)
    return str(PurePosixPath(target).parent.parent) if target else ""


def is_default(member: RunningMember, name: str, value: str) -> bool:
    """Return whether deploy sets this value even if config.yaml does not."""
    return value in (default_settings(member.version).get(name), paths.REVOKED)


def unit(member: RunningMember) -> dict[str, dict[str, str | list[str]]]:
    """Return ``cluster.unit``, such as ``{"Service": {"MemoryMax": "2G"}}``."""
    text = "".join(map("".join, CUSTOM_UNIT_LINES.findall(f"{member.unit_text}\n\n")))
    sections: dict[str, dict[str, list[str]]] = {}
    for section, key, value in unit_lines(text):
        sections.setdefault(section, {}).setdefault(key, []).append(value)
    return {
        section: {
            key: values if len(values) > 1 else values[0]
            for key, values in lines.items()
        }
        for section, lines in sections.items()
    }
