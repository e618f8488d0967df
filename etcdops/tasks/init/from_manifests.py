"""Reconstruct config.yaml from backup manifests.

This is the fallback for a store that has no copy of the project directory.
"""

import json
from collections.abc import Collection, Iterator, Sequence
from typing import Any
from urllib.parse import urlsplit

from etcdops import paths
from etcdops.config.settings import NEW_LIFETIME_HOURS
from etcdops.config.types import LOCAL_ADDRESSES
from etcdops.config.yaml_edit import format_yaml
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.recovery.store.manifest import Manifest
from etcdops.tasks.init.new_config import EXAMPLE_ADDRESSES

HOUR = 3600  # seconds


def config_text(backups: Sequence[Manifest], recipients: Collection[str]) -> str:
    """Return a config.yaml based on ``backups``, which are sorted newest first.

    ``recipients`` must not come from the manifests: anyone with write access to the
    store could add a key there and then read all later backups.
    """
    regular = [backup for backup in backups if backup.purpose == "backup"] or backups
    newest = regular[0]
    members = next((backup.members for backup in regular if backup.members), ())
    urls = [url for member in members for url in member.peer_urls]
    is_plain = any(url.startswith("http:") for url in urls)
    lines = [
        "# What the backups know of the cluster. All else has its default.",
        "cluster:",
        f"  name: {format_yaml(newest.cluster)}",
        f"  version: {format_yaml(newest.etcd_version)}",
        f"  tls: {format_yaml(not is_plain)}",
        "members:",
        *(f"  - {json.dumps(member)}" for member in _members(members)),
        "pki:",
        f"  leaf_lifetime: {NEW_LIFETIME_HOURS}h  # ten years, as for a new cluster",
        "backup:",
        "  dir: backups",
        *(
            f"  {key}: {format_yaml(value)}"
            for key, value in _backup_settings(regular, recipients)
        ),
    ]
    return "\n".join([*lines, ""])


def _members(members: Sequence[RecordedMember]) -> list[dict[str, Any]]:
    """Return the members' entries, or an example, since the list must not be empty."""
    started = [member for member in members if member.name and member.peer_urls]
    known = [
        _member(member) for member in sorted(started, key=lambda member: member.name)
    ]
    return known or [{"name": "etcd01", "address": EXAMPLE_ADDRESSES[0]}]


def _member(member: RecordedMember) -> dict[str, Any]:
    peers = urlsplit(member.peer_urls[0])
    clients = urlsplit(member.client_urls[0]) if member.client_urls else None
    hosts = [url.hostname for url in (clients, peers) if url]
    address = next(
        (host for host in hosts if host not in LOCAL_ADDRESSES), EXAMPLE_ADDRESSES[0]
    )
    values: dict[str, Any] = {"name": member.name, "address": address}
    if peers.hostname not in (address, *LOCAL_ADDRESSES):
        values["peer_address"] = peers.hostname
    if peers.port != paths.PEER_PORT:
        values["peer_port"] = peers.port
    if clients and clients.port != paths.CLIENT_PORT:
        values["client_port"] = clients.port
    return values


def _backup_settings(
    backups: Sequence[Manifest], recipients: Collection[str]
) -> Iterator[tuple[str, object]]:
    if backups[0].compressed:
        yield "compress", True
    if recipients:
        yield "age", {"recipients": sorted(recipients)}
    retention = next((backup.retention for backup in backups if backup.retention), None)
    if retention and retention.keep.deletes_backups:
        yield "keep", retention.keep.model_dump(exclude_defaults=True)
    if retention and retention.wal_s:
        days, hours = divmod(max(1, retention.wal_s // HOUR), 24)
        yield "continuous", {"keep": f"{24 * days + hours}h" if hours else f"{days}d"}
