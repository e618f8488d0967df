"""etcd as public roles, packages and guides install it: paths, units and settings.

Ansible, Puppet and the package managers are not run. The tests write equivalent files
instead.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

from etcdops.formats.etcd.flags import variable_for_flag
from etcdops.pki.ca import CA, LeafRequest
from tests.support.cluster.adoption import skeleton
from tests.support.cluster.releases import archives
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.scenarios import guide

RELEASE = "/root/kubernetes/release"  # guide.CLEAN deletes it
CLEAN = """
systemctl disable --now etcd3 2>/dev/null
rm -rf /etc/etcd.env /etc/etcd.yaml /etc/default/etcd /etc/ssl/etcd /etc/kubernetes \
    /opt/kube /var/log/etcd.log /etc/systemd/system/etcd[23].service /etcd01.etcd
systemctl stop 'test-*'
sed -i /etcd.test/d /etc/hosts
rm -f /etc/systemd/system/test-* /etc/systemd/system/*.wants/test-*
[ "$(stat -c %a:%u /opt/etcd)" = 755:0 ] && ! ls /opt/etcd/*/before-etcdops || rm -rf /opt/etcd*
"""
OF_PACKAGE = "/usr/lib/systemd/system/etcd.service"
NOTIFY = "Type=notify"
CLUSTER = {
    "name": "{name}",
    "data-dir": "/var/lib/etcd",
    "listen-client-urls": "{scheme}://{address}:2379,{scheme}://127.0.0.1:2379",
    "advertise-client-urls": "{scheme}://{address}:2379",
    "listen-peer-urls": "{scheme}://{address}:2380",
    "initial-advertise-peer-urls": "{scheme}://{address}:2380",
    "initial-cluster": "{cluster}",
    "initial-cluster-token": "by-hand",
    "initial-cluster-state": "new",
}


@dataclass(frozen=True)
class Installation:
    """One way of installing etcd.

    Attributes:
        settings: Written to the file ``variables`` or ``yaml``, or passed as flags if
            neither is set.
        tls: The paths of the CA certificate, the CA key, the certificate and its key.
    """

    version: str
    settings: Mapping[str, object]
    service: Sequence[str] = (NOTIFY,)
    programs: str = "/usr/local/bin"
    command: str = "{etcd}"
    unit: str = "/etc/systemd/system/etcd.service"
    variables: str = ""
    yaml: str = ""
    tls: Sequence[str] = ()
    more_tls: Mapping[str, object] = field(default_factory=dict)
    head: str = ""  # first lines of the unit file
    prepare: str = ""  # commands that adjust the certificates and directories

    @property
    def unit_name(self) -> str:
        return self.unit.rpartition("/")[2]

    def etcdctl(self, name: str) -> str:
        """Return the etcdctl command with which clients reach this host's member."""
        url = self._settings(name, [name]).get(
            "advertise-client-urls", "http://localhost:2379"
        )
        command = f"{RELEASE}/etcdctl --endpoints={url}"
        if self.tls:
            ca, _, certificate, key = self.tls
            command += f" --cacert={ca} --cert={certificate} --key={key}"
        return command

    def build(self, hosts: Hosts, names: Sequence[str]) -> None:
        guide.programs(hosts, self.version, RELEASE.lstrip("/"))
        if self.tls:
            for name in names:
                for path, pem in zip(self.tls, _CERTIFICATES, strict=True):
                    hosts.put(name, path, pem.decode().strip(), 0o644)
        directory = self.settings.get("data-dir", "/var/lib/etcd")
        hosts.each(
            "useradd --system --user-group etcd; install -o etcd /dev/null"
            f" /var/log/etcd.log; install -d -o etcd -m 700 /var/lib/etcd"
            f" '{directory}'; {self.prepare}",
            names,
        )
        for name in names:
            self.write(hosts, name, names)
        hosts.each(f"systemctl enable --quiet --now {self.unit_name}", names)
        health = f"{self.etcdctl(names[0])} endpoint health && echo healthy"
        hosts.eventually(lambda: hosts.sh(names[0], health, check=False))

    def write(self, hosts: Hosts, name: str, names: Sequence[str]) -> None:
        """Write the files that each run of the installer writes before a restart."""
        settings = self._settings(name, names)
        command = self.command.replace("{etcd}", f"{self.programs}/etcd")
        service = [*self.service]
        if self.variables:
            lines = [
                f'{variable_for_flag(key)}="{value}"' for key, value in settings.items()
            ]
            hosts.put(name, self.variables, "\n".join(lines), 0o644)
            service.append(f"EnvironmentFile={self.variables}")
        elif self.yaml:
            lines = [f"{key}: {json.dumps(value)}" for key, value in settings.items()]
            hosts.put(name, self.yaml, "\n".join(lines), 0o644)
            command += f" --config-file {self.yaml}"
        else:
            command += "".join(f" --{key}={value}" for key, value in settings.items())
        unit = [self.head, "[Service]", *service, f"ExecStart={command}"]
        unit += ["[Install]", "WantedBy=multi-user.target"]
        hosts.put(name, self.unit, "\n".join(unit), 0o644)
        hosts.sh(
            name,
            f"mkdir -p {self.programs}; cp --remove-destination {RELEASE}/*"
            f" {self.programs}; systemctl daemon-reload",
        )

    def _settings(self, name: str, names: Sequence[str]) -> dict[str, object]:
        scheme = "https" if self.tls else "http"
        urls = (f"{other}={scheme}://{guide.ADDRESS[other]}:2380" for other in names)
        own = {
            "name": name,
            "address": guide.ADDRESS[name],
            "scheme": scheme,
            "cluster": ",".join(urls),
        }
        settings = {
            key: value.format(**own) if isinstance(value, str) else value
            for key, value in self.settings.items()
        }
        if not self.tls:
            return settings
        ca, _, certificate, key = self.tls
        tls = {"trusted-ca-file": ca, "cert-file": certificate, "key-file": key}
        section = {**tls, **self.more_tls}
        if self.yaml:
            sides = ("client-transport-security", "peer-transport-security")
            return settings | dict.fromkeys(sides, section)
        of_peers = {f"peer-{key}": value for key, value in section.items()}
        return settings | section | of_peers


def built(
    project: Callable[..., Project],
    hosts: Hosts,
    kind: Installation,
    names: Sequence[str],
) -> Project:
    """Build an installation with the key /before, and return an empty project."""
    ours = project(version=kind.version, release=archives(hosts, kind.version))
    skeleton(ours)
    kind.build(hosts, names)
    hosts.sh(names[0], f"{kind.etcdctl(names[0])} put /before 1")
    return ours


def _certificates() -> tuple[bytes, ...]:
    now = datetime.now(UTC)
    ca = CA.create("by hand", "ecdsa-p256", timedelta(days=3650), now)
    request = LeafRequest("server", NAMES[0], tuple(guide.ALL))
    pair = ca.issue(request, "ecdsa-p256", timedelta(days=365), now)
    assert ca.key_pem
    return ca.certificate_pem, ca.key_pem, pair.certificate_pem, pair.key_pem


def files_in(directory: str, names: str) -> list[str]:
    return [f"{directory}/{name}" for name in names.split()]


_CERTIFICATES = _certificates()
AS_ETCD = (NOTIFY, "User=etcd", "Restart=on-failure")
IN_BASH = '/bin/bash -c "GOMAXPROCS=$(nproc) {etcd}"'

KUBESPRAY = Installation(
    "3.5.30",
    {
        **CLUSTER,
        "metrics": "basic",
        "election-timeout": 5000,
        "heartbeat-interval": 250,
        "proxy": "off",
        "enable-v2": "true",
        "auto-compaction-retention": 8,
        "snapshot-count": 100000,
        "quota-backend-bytes": 2147483648,
        "max-snapshots": 5,
        "experimental-initial-corrupt-check": "True",
        "experimental-watch-progress-notify-interval": "5s",
        "listen-metrics-urls": "http://{address}:2381,http://127.0.0.1:2381",
    },
    service=(NOTIFY, "User=root", "Restart=always", "LimitNOFILE=40000"),
    variables="/etc/etcd.env",
    tls=files_in("/etc/ssl/etcd/ssl", "ca.pem ca-key.pem member.pem member-key.pem"),
    more_tls={"client-cert-auth": "True"},
)
# Debian's package, with the settings that older Patroni guides add
DEBIAN = Installation(
    "3.4.23",
    {
        **CLUSTER,
        "data-dir": "/var/lib/etcd/default",
        "listen-client-urls": "http://localhost:2379,http://{address}:2379",
        "listen-peer-urls": "http://{address}:2380,http://127.0.0.1:7001",
        "enable-v2": "true",
    },
    service=(*AS_ETCD, "Environment=DAEMON_ARGS=", "PermissionsStartOnly=true"),
    programs="/usr/bin",
    command="{etcd} $DAEMON_ARGS",
    unit=OF_PACKAGE,
    variables="/etc/default/etcd",
)
# The RPM, with only the client URLs changed
RPM = Installation(
    "3.5.30",
    {
        "name": "default",
        "data-dir": "/var/lib/etcd/default.etcd",
        "listen-client-urls": "http://0.0.0.0:2379",
        "advertise-client-urls": "http://{address}:2379",
    },
    service=AS_ETCD,
    programs="/usr/bin",
    command=IN_BASH,
    unit=OF_PACKAGE,
    variables="/etc/etcd/etcd.conf",
)
# "Kubernetes the Hard Way": one member, on loopback only
HARD_WAY = Installation(
    "3.6.14",
    {
        **CLUSTER,
        "listen-client-urls": "http://127.0.0.1:2379",
        "advertise-client-urls": "http://127.0.0.1:2379",
        "listen-peer-urls": "http://127.0.0.1:2380",
        "initial-advertise-peer-urls": "http://127.0.0.1:2380",
        "initial-cluster": "{name}=http://127.0.0.1:2380",
    },
)
INSTALLATIONS = {
    "kubespray": replace(KUBESPRAY, version="3.6.14"),
    "autobase": Installation(
        "3.5.30",
        {
            **CLUSTER,
            "election-timeout": 5000,
            "heartbeat-interval": 1000,
            "initial-election-tick-advance": "false",
            "auto-compaction-retention": 1,
            "tls-min-version": "TLS1.2",
        },
        service=(*AS_ETCD, "WorkingDirectory=/var/lib/etcd/"),
        command=IN_BASH,
        variables="/etc/etcd/etcd.conf",
        tls=files_in("/etc/etcd/tls", "ca.crt ca.key server.crt server.key"),
        more_tls={"client-cert-auth": "true"},
    ),
    "kubeasz": Installation(
        "3.6.14",
        {
            **CLUSTER,
            "listen-client-urls": "https://{address}:2379,http://127.0.0.1:2379",
            "wal-dir": "",
            "auto-compaction-retention": 1,
            "max-request-bytes": 10485760,
            "quota-backend-bytes": 8589934592,
        },
        programs="/opt/kube/bin",
        tls=files_in("/etc/kubernetes/ssl", "ca.pem ca-key.pem etcd.pem etcd-key.pem"),
    ),
    # etcd's sample file with all keys filled in, as in Kubernetes guides
    "sample": Installation(
        "3.6.14",
        {
            **CLUSTER,
            "wal-dir": "/var/lib/etcd/wal",
            "quota-backend-bytes": 0,
            "cors": None,
            "discovery-fallback": "proxy",
            "strict-reconfig-check": False,
            "enable-v2": True,
            "enable-pprof": True,
            "proxy": "off",
            "debug": False,
            "log-outputs": ["default"],
            "force-new-cluster": False,
        },
        unit=OF_PACKAGE,
        yaml="/etc/etcd/etcd.config.yml",
        tls=files_in(
            "/etc/etcd/ssl", "etcd-ca.pem etcd-ca-key.pem etcd.pem etcd-key.pem"
        ),
        more_tls={"client-cert-auth": True, "auto-tls": True},
    ),
    "pigsty": Installation(
        "3.6.14",
        {
            **CLUSTER,
            "data-dir": "/data/etcd",
            "quota-backend-bytes": 17179869184,
            "auto-compaction-mode": "periodic",
            "auto-compaction-retention": "24h",
            "logger": "zap",
            "log-format": "json",
            "log-outputs": ["/var/log/etcd.log"],
            "enable-log-rotation": True,
        },
        service=(*AS_ETCD, "WorkingDirectory=/data/etcd", "TimeoutStartSec=60"),
        programs="/usr/bin",
        yaml="/etc/etcd/etcd.conf",
        tls=files_in("/etc/etcd", "ca.crt ca.key server.crt server.key"),
    ),
    # The Ansible role githubixx.etcd
    "githubixx": Installation(
        "3.5.30",
        {
            **CLUSTER,
            "wal-dir": "",
            "auto-compaction-retention": 0,
            "quota-backend-bytes": 0,
            "logger": "zap",
            "log-outputs": "systemd/journal",
            "enable-v2": "true",
            "discovery-srv": "",
        },
        tls=files_in(
            "/etc/etcd",
            "ca-etcd.pem ca-etcd-key.pem cert-etcd-server.pem cert-etcd-server-key.pem",
        ),
        more_tls={"client-cert-auth": "true"},
    ),
    # Vox Pupuli's Puppet module
    "puppet": Installation(
        "3.4.23",
        CLUSTER,
        service=(NOTIFY, "User=etcd", "Group=etcd", "Restart=always"),
        programs="/usr/bin",
        yaml="/etc/etcd.yaml",
        head="# This file is being maintained by Puppet.",
    ),
    # Its unit has a different name and conflicts with ours.
    "swarmstack": Installation(
        "3.4.23",
        {
            **CLUSTER,
            "listen-client-urls": "http://0.0.0.0:2379",
            "quota-backend-bytes": 8589934592,
            "auto-compaction-retention": 3,
        },
        service=("Type=simple",),
        unit="/etc/systemd/system/etcd3.service",
        head="[Unit]\nConflicts=etcd.service\nAfter=etcd.service",
    ),
}
