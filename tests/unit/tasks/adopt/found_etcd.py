"""Test data for `adopt`: a manually built cluster and its expected config.yaml.

"The guide" stands for a typical installation guide. The default member follows it.
"""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from etcdops import paths
from etcdops.pki.ca import CA, LeafRequest
from etcdops.tasks.adopt.running_etcd import DirectoryInfo, EtcdProcess, RunningMember
from tests.support.builders.cluster_state import NAMES, address, member, status, view

NOW = datetime.now(UTC)
VERSION = "3.5.30"
FILE = Path("/etcdops/config.yaml")
DATA = paths.DATA_DIR
SSL = "/etc/etcd/ssl"
TLS = {
    "cert-file": f"{SSL}/server.pem",
    "key-file": f"{SSL}/server-key.pem",
    "peer-cert-file": f"{SSL}/server.pem",
    "peer-key-file": f"{SSL}/server-key.pem",
    "trusted-ca-file": f"{SSL}/ca.pem",
    "peer-trusted-ca-file": f"{SSL}/ca.pem",
}
UNIT = """# /usr/lib/systemd/system/etcd.service
[Unit]
Description=Etcd Server
After=network.target
After=network-online.target
Wants=network-online.target

[Service]
Type=notify
EnvironmentFile=/etc/etcd/etcd.conf
ExecStart=/usr/bin/etcd \\
        --cert-file=/etc/etcd/ssl/server.pem
Restart=on-failure
LimitNOFILE=65536

[Install]
WantedBy=multi-user.target
"""
_CA = CA.create("etcd ca", "ecdsa-p256", timedelta(days=3650), NOW)
# As in the guide, all members share one certificate. It has every member's address,
# but no member name or loopback address.
_LEAF = _CA.issue(
    LeafRequest("server", "etcd", tuple(map(address, NAMES))),
    "ecdsa-p256",
    timedelta(days=365),
    NOW,
)
FILES = {
    f"{SSL}/ca.pem": _CA.certificate_pem,
    f"{SSL}/server.pem": _LEAF.certificate_pem,
    f"{SSL}/server-key.pem": _LEAF.key_pem,
}
NEW = """# Written by `inv adopt` from the cluster that runs on these hosts. Every key: docs/config.md
cluster:
  name: etcd-cluster
  version: 3.5.30
  tls: true
  settings:
    auto-compaction-retention: "0"
members:
  - {name: etcd01, address: 192.0.2.11}
  - {name: etcd02, address: 192.0.2.12}
  - {name: etcd03, address: 192.0.2.13}
"""


def guide(name: str, scheme: str = "https", **more: str | None) -> dict[str, str]:
    """Return a member's settings according to the guide.

    ``more`` overrides settings, with underscores in place of hyphens. A value of None
    removes the setting.
    """
    url = f"{scheme}://{address(name)}"
    usual = {
        "name": name,
        "data-dir": DATA,
        "listen-peer-urls": f"{url}:2380",
        "listen-client-urls": f"{url}:2379,{scheme}://127.0.0.1:2379",
        "initial-advertise-peer-urls": f"{url}:2380",
        "advertise-client-urls": f"{url}:2379",
        "initial-cluster": ",".join(
            f"{peer}={scheme}://{address(peer)}:2380" for peer in NAMES
        ),
        "initial-cluster-token": "etcd-cluster",
        "initial-cluster-state": "new",
        **(TLS if scheme == "https" else {}),
    }
    changed = {**usual, **{key.replace("_", "-"): value for key, value in more.items()}}
    return {key: value for key, value in changed.items() if value is not None}


def process(settings: dict[str, str], **known: Any) -> EtcdProcess:
    """Return an etcd process that was started with ``settings`` as flags."""
    usual = EtcdProcess(
        pid=700,
        executable="/usr/bin/etcd",
        user="root",
        cwd="/",
        service="etcd.service",
        argv=(
            "/usr/bin/etcd",
            *(f"--{key}={value}" for key, value in settings.items()),
        ),
        unit={
            "MainPID": "700",
            "FragmentPath": "/usr/lib/systemd/system/etcd.service",
            "DropInPaths": "",
        },
        unit_text=UNIT,
    )
    return replace(usual, **known)


def directories(**known: DirectoryInfo) -> dict[str, DirectoryInfo]:
    return {
        DATA: DirectoryInfo(True, "8:1", "8"),
        f"{DATA}/member/wal": DirectoryInfo(False, "8:2", "8"),
        **known,
    }


def running(
    name: str = "etcd01", *, scheme: str = "https", of: Any = (), **more: Any
) -> RunningMember:
    """Return a member that was built according to the guide.

    ``of`` overrides fields of its process. ``more`` overrides fields of the member, and
    any remaining keywords override settings.
    """
    known = {
        key: more.pop(key)
        for key in ("view", "files", "data_dirs", "links", "keys", "host", "etcdctl")
        if key in more
    }
    said = view(name, status=status(name, version=VERSION))
    # The guide uses the default ports on every host.
    listed = [
        replace(
            member(peer),
            peer_urls=(f"{scheme}://{address(peer)}:2380",),
            client_urls=(f"{scheme}://{address(peer)}:2379",),
        )
        for peer in NAMES
    ]
    said = replace(said, members=tuple(listed))
    usual = RunningMember(
        **vars(process(guide(name, scheme, **more), **dict(of))),
        host=address(name),
        view=said,
        etcdctl="/usr/bin/etcdctl",
        files=FILES,
        data_dirs=directories(),
    )
    return replace(usual, **known)
