"""The distinct shapes of hand-built installations, each with a client of its own.

The client runs on the member's host under an ordinary account, and keeps its endpoint
and files unless etcdops advises a change.
"""

from collections.abc import Collection
from dataclasses import dataclass, replace

from tests.support.scenarios import guide
from tests.support.scenarios.installations import (
    AS_ETCD,
    CLUSTER,
    DEBIAN,
    HARD_WAY,
    IN_BASH,
    INSTALLATIONS,
    Installation,
    files_in,
)

ACCOUNT = "daemon"
VERSION = "3.5.30"
SIMPLE = ("Type=simple",)
PLAIN = Installation(VERSION, CLUSTER)
OWN_NAMES = "ca.pem ca-key.pem etcd.pem etcd-key.pem"
GUIDE_NAMES = "ca.pem ca-key.pem server.pem server-key.pem"
HTTP_LOOPBACK = "http://127.0.0.1:2379"
WITH_HTTP = {"listen-client-urls": f"https://{{address}}:2379,{HTTP_LOOPBACK}"}
EVERYWHERE = {
    "listen-client-urls": "{scheme}://0.0.0.0:2379",
    "listen-peer-urls": "{scheme}://0.0.0.0:2380",
}


@dataclass(frozen=True)
class Layout:
    """An installation and its client.

    Attributes:
        endpoint: The client's URL, if it is not the advertised one.
        advice: What the operator must act on: "peer URL", "exposure", "listener" or
            "files".
        password: The root user's password, if authentication is enabled.
    """

    installation: Installation
    endpoint: str = ""
    advice: Collection[str] = ()
    password: str = ""


def shape(settings=(), without=(), **fields) -> Installation:
    """Return a plain cluster with some settings added or omitted."""
    merged = {**CLUSTER, **dict(settings)}
    kept = {key: value for key, value in merged.items() if key not in without}
    return replace(PLAIN, settings=kept, **fields)


PEER_SETTINGS = ("listen-peer-urls", "initial-advertise-peer-urls", "initial-cluster")
CLIENT_SETTINGS = ("listen-client-urls", "advertise-client-urls")
BELOW_OPT = shape(
    {"data-dir": "/var/lib/etcd/default.etcd"},
    programs="/opt/etcd/bin",
    variables="/opt/etcd/cfg/etcd.conf",
    tls=files_in("/opt/etcd/ssl", GUIDE_NAMES),
)
LAYOUTS = {
    **{name: Layout(installation) for name, installation in INSTALLATIONS.items()},
    "second peer port and v2": Layout(DEBIAN, "http://localhost:2379"),
    "one pair in etc": Layout(
        shape(service=SIMPLE, tls=files_in("/etc/etcd", OWN_NAMES))
    ),
    "loopback only": Layout(HARD_WAY, advice=("peer URL", "exposure")),
    "default listeners": Layout(
        shape(without=PEER_SETTINGS + CLIENT_SETTINGS), advice=("peer URL", "exposure")
    ),
    "no peer settings": Layout(
        shape({"listen-client-urls": "http://{address}:2379"}, PEER_SETTINGS),
        advice=("peer URL",),
    ),
    "password": Layout(
        shape({"snapshot-cuont": 1}, service=AS_ETCD, yaml="/etc/etcd/etcd.yml"),
        password="secret",
    ),
    "below opt": Layout(replace(BELOW_OPT, version="3.4.23")),
    "linked certificates": Layout(
        shape(
            {**WITH_HTTP, "wal-dir": "/var/lib/etcd/wal"},
            yaml="/etc/etcd/etcd.config.yml",
            head="[Install]\nAlias=etcd3.service",
            tls=files_in("/etc/kubernetes/pki", OWN_NAMES),
            prepare="mkdir -p /etc/etcd/ssl; cd /etc/kubernetes/pki;"
            " mv * /etc/etcd/ssl; ln -s /etc/etcd/ssl/* .",
        )
    ),
    "client on http loopback": Layout(
        shape(
            WITH_HTTP,
            variables="/etc/etcd/etcd.conf",
            tls=files_in("/etc/etcd/ssl", OWN_NAMES),
        ),
        HTTP_LOOPBACK,
        advice=("listener",),
    ),
    "no data-dir, path or CA key": Layout(
        shape(
            without=["data-dir"],
            programs="/usr/local/sbin",
            command="etcd",
            tls=files_in("/etc/etcd/pki", OWN_NAMES),
            prepare="rm /etc/etcd/pki/ca-key.pem",
        )
    ),
    "dots in the name": Layout(
        shape(
            {"name": "a.example", "initial-cluster": "a.example=http://{address}:2380"}
        )
    ),
    "client uses a DNS name": Layout(
        shape(
            {"advertise-client-urls": "http://etcd.test:2379"},
            prepare=f"echo {guide.ALL[0]} etcd.test >>/etc/hosts",
        )
    ),
    "all addresses": Layout(shape(EVERYWHERE, service=AS_ETCD), HTTP_LOOPBACK),
    "data in opt": Layout(
        shape(
            {"data-dir": "/opt/etcd"},
            service=AS_ETCD,
            command=IN_BASH,
            variables="/etc/etcd/etcd.conf",
        )
    ),
    "key for a group": Layout(
        shape(
            EVERYWHERE,
            service=AS_ETCD,
            variables="/etc/etcd/etcd.env",
            tls=files_in("/etc/etcd/ssl", "ca.crt ca.key node.crt node.key"),
            prepare=f"cd /etc/etcd/ssl; rm ca.key; chown etcd:{ACCOUNT} node.key;"
            " chmod 640 node.key",
        )
    ),
    "directory for a group": Layout(
        shape(
            tls=files_in("/etc/etcd/ssl", OWN_NAMES),
            prepare=f"chgrp {ACCOUNT} /etc/etcd /etc/etcd/ssl; chmod 750 /etc/etcd/ssl",
        )
    ),
    "client uses the guide's files": Layout(
        shape(tls=files_in("/etc/etcd/ssl", GUIDE_NAMES)), advice=("files",)
    ),
    "certificates with the data": Layout(
        shape(
            tls=files_in("/var/lib/etcd/ssl", OWN_NAMES),
            prepare="chmod 755 /var/lib/etcd",
        ),
        advice=("files",),
    ),
    "directory named after the release": Layout(
        shape(
            {"data-dir": f"/opt/etcd/{VERSION}/data"},
            programs=f"/opt/etcd/{VERSION}",
            tls=files_in(f"/opt/etcd/{VERSION}/ssl", OWN_NAMES),
        )
    ),
    "private directory named after the release": Layout(
        shape(
            programs=f"/opt/etcd/{VERSION}",
            prepare=f"install -d -m 700 /opt/etcd/{VERSION}",
        )
    ),
    "directory named current": Layout(shape(programs="/opt/etcd/current")),
    "opt is a link": Layout(
        shape(
            programs="/opt/etcd",
            prepare="mkdir /opt/etcd-v3; chown 4711:4711 /opt/etcd-v3;"
            " ln -s etcd-v3 /opt/etcd",
        )
    ),
}
