"""Parse what find-etcd.sh and inspect-etcd.sh report about a running etcd.

The first script finds the etcd processes on a host (``EtcdHost``, ``EtcdProcess``). The
second queries one of them and reads its files (``RunningMember``).
"""

import base64
import ipaddress
import posixpath
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Literal
from urllib.parse import urlsplit

from etcdops import paths
from etcdops.config.types import (
    ANY_ADDRESS,
    GENERIC_LISTEN_ADDRESSES,
    LOOPBACK6,
    HostPort,
)
from etcdops.formats.etcd.etcdctl_output import ClusterMember, View, parse_view
from etcdops.formats.etcd.releases import parse_version
from etcdops.pki.layout import CLIENT_CA, PEER_CA
from etcdops.remote.hosts import effective_settings
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.script_report import Report, decode

DEFAULT_TOKEN = "etcd-cluster"  # etcd's default  # noqa: S105
CA_SETTINGS = {CLIENT_CA: "trusted-ca-file", PEER_CA: "peer-trusted-ca-file"}
CERTIFICATE_SETTINGS = {
    "server": ("cert-file", "key-file"),
    "peer": ("peer-cert-file", "peer-key-file"),
}
# The tool that runs a container, by a file on the host or a word in the cgroup path.
MANAGERS = {
    "/etc/kubernetes/manifests/etcd.yaml": "kubeadm",
    "libpod": "Podman",
    "docker": "Docker",
}


@dataclass(frozen=True)
class EtcdProcess:
    """An etcd process on a host.

    Attributes:
        service: The systemd unit, or '' if etcd runs in a container or was started by
            hand.
        environ: The environment variables whose names start with ETCD.
        other_variables: The names of all other environment variables.
        config: The text of etcd's configuration file, if it has one.
        unit: The properties of the systemd unit.
        manager: The tool that runs the container, or '' if there is no container.
        mounts: The mount points inside the container.
    """

    pid: int
    executable: str
    user: str
    cwd: str
    service: str
    argv: tuple[str, ...] = ()
    environ: Mapping[str, str] = field(default_factory=dict)
    other_variables: tuple[str, ...] = ()
    config: str | None = None
    unit: Mapping[str, str] = field(default_factory=dict)
    unit_text: str = ""
    manager: str = ""
    mounts: tuple[str, ...] = ()

    @property
    def root(self) -> str:
        """The host path of the container's root directory; '' outside a container."""
        return f"/proc/{self.pid}/root" if self.manager else ""

    @property
    def has_persistent_data(self) -> bool:
        """Whether the data would survive the removal of the container, if any."""
        return not self.manager or any(
            f"{self.data_dir}/".startswith(f"{mount}/")
            for mount in self.mounts
            if mount != "/"
        )

    @property
    def is_ours(self) -> bool:
        return "ETCDOPS_STARTED_WITH" in self.environ

    @property
    def version(self) -> str:
        """The etcd version, which is '' until the member has been queried."""
        return ""

    @property
    def settings(self) -> EffectiveSettings:
        """The effective settings, ignoring variables unknown to this etcd release."""
        return effective_settings.read(
            self.argv, self.environ, self.config, self.version
        )

    def file(self, setting: str, default: str = "") -> str:
        """Return the absolute path in ``setting`` or ``default``, or '' if unset."""
        path = self.settings.get(setting) or default
        return posixpath.normpath(posixpath.join(self.cwd, path)) if path else ""

    @property
    def data_dir(self) -> str:
        """The data directory, which defaults to NAME.etcd in the working directory."""
        name = self.settings.get("name", "default")
        return self.file("data-dir", f"{name}.etcd")

    @property
    def wal_dir(self) -> str:
        return self.file("wal-dir") or self.default_wal_dir

    @property
    def default_wal_dir(self) -> str:
        """The WAL directory that etcd uses if wal-dir is not set."""
        return f"{self.data_dir}/member/wal"

    @property
    def dirs_to_inspect(self) -> list[str]:
        """The current data and WAL directories, and deploy's data directory."""
        directories = [
            self.data_dir,
            paths.DATA_DIR,
            self.wal_dir,
            self.default_wal_dir,
        ]
        return list(dict.fromkeys(directories))

    @property
    def client_url(self) -> str:
        """The first URL that the process advertises to clients."""
        urls = self.settings.get("advertise-client-urls", "http://localhost:2379")
        return urls.split(",")[0]

    @property
    def uses_tls(self) -> bool:
        return self.client_url.startswith("https:")

    @property
    def tls_flags(self) -> str:
        """The TLS flags that etcdctl needs to reach the process from the same host."""
        if not self.uses_tls:
            return ""
        flags = {"cacert": "trusted-ca-file", "cert": "cert-file", "key": "key-file"}
        return " ".join(
            f"--{flag}={path}"
            for flag, setting in flags.items()
            if (path := self.file(setting))
        )

    @property
    def certificate_files(self) -> list[str]:
        pairs = chain.from_iterable(CERTIFICATE_SETTINGS.values())
        names = [*CA_SETTINGS.values(), *pairs]
        return list(dict.fromkeys(path for name in names if (path := self.file(name))))


@dataclass(frozen=True)
class EtcdHost:
    """A host and the etcd processes that run on it.

    Attributes:
        keys: The files that may be a CA's private key, by path.
        files: Paths on the host that reveal tools that manage their own etcd.
    """

    address: str
    processes: tuple[EtcdProcess, ...]
    etcdctl: str
    keys: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    files: str = ""


@dataclass(frozen=True)
class DirectoryInfo:
    """Facts about a directory on a host.

    If the directory does not exist yet, ``inode`` and ``device`` describe its parent.
    """

    has_data: bool
    inode: str
    device: str


@dataclass(frozen=True, kw_only=True)
class RunningMember(EtcdProcess):
    """An etcd process that has been queried for its status and member list.

    Attributes:
        files: The files read from the host, such as certificates and keys, by path.
        links: The targets of the symlinks in its data directories, by path.
        rejects_peers: Whether it is logging requests from a different cluster.
    """

    host: str
    view: View
    etcdctl: str = ""
    files: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    data_dirs: Mapping[str, DirectoryInfo] = field(default_factory=dict)
    links: Mapping[str, str] = field(default_factory=dict)
    keys: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    # Addresses that deploy will not use, because they are not in the certificate.
    uncertified_addresses: frozenset[str] = frozenset()
    rejects_peers: bool = False

    @property
    def listed(self) -> ClusterMember | None:
        """The member's own entry in the member list."""
        status = self.view.status
        for member in self.view.members or ():
            if status and member.id == status.member_id:
                return member
        return None

    @property
    def name(self) -> str:
        """The name in the member list, or else the address of the host."""
        return (self.listed and self.listed.name) or self.host

    @property
    def version(self) -> str:
        return self.view.status.version if self.view.status else ""

    @property
    def cluster_token(self) -> str:
        return self.settings.get("initial-cluster-token") or DEFAULT_TOKEN

    @property
    def address(self) -> str:
        """The host part of the member's peer URL."""
        return self.peer_endpoint.host

    @property
    def client_address(self) -> str:
        """The advertised client address if it is a routable IP, else ``address``."""
        host = host_of(self.client_url)
        return host if is_routable_address(host) else self.address

    @property
    def listen_addresses(self) -> list[str]:
        """The additional addresses that serve clients, or just ``ANY_ADDRESS``."""
        urls = self.settings.urls("listen-client-urls")
        hosts = dict.fromkeys(map(host_of, urls))
        if hosts.keys() & {ANY_ADDRESS, "::"}:
            return [ANY_ADDRESS]
        unused = {self.client_address, *self.uncertified_addresses}
        return [
            host
            for host in hosts
            if (is_routable_address(host) or host == LOOPBACK6) and host not in unused
        ]

    @property
    def own_addresses(self) -> tuple[str, ...]:
        """The addresses that deploy requires in the server and peer certificates."""
        addresses = dict.fromkeys(
            (self.client_address, self.address, *self.listen_addresses)
        )
        return tuple(
            address for address in addresses if address not in GENERIC_LISTEN_ADDRESSES
        )

    @property
    def peer_endpoint(self) -> HostPort:
        return HostPort.of(self.listed.peer_urls[0]) if self.listed else HostPort("", 0)

    @property
    def data_path(self) -> str:
        """The ``data_dir`` for config.yaml that keeps the data on the same disk."""
        old = self.data_dir
        if not self._differ("device", old, paths.DATA_DIR):
            return paths.STATE_DIR
        return f"{old}/data" if old == paths.RELEASES else old

    @property
    def has_separate_wal(self) -> bool:
        """Whether the WAL is somewhere other than its default location."""
        return self._differ("inode", self.wal_dir, self.default_wal_dir)

    @property
    def wal_path(self) -> str:
        """The ``wal_dir`` for config.yaml; '' unless the WAL is on its own disk."""
        wal_path = self.wal_dir
        is_on_other_device = self.has_separate_wal and self._differ(
            "device", wal_path, self.data_dir
        )
        return wal_path if is_on_other_device else ""

    def _differ(self, what: Literal["device", "inode"], *directories: str) -> bool:
        """Return whether the directories are known to differ in device or inode."""
        known = {
            getattr(self.data_dirs[directory], what)
            for directory in directories
            if directory in self.data_dirs
        }
        return len(known) > 1

    def file_content(self, setting: str) -> bytes:
        """Return the content of the file that ``setting`` names, or b'' if none."""
        return self.files.get(self.file(setting), b"")


def is_routable_address(text: str) -> bool:
    """Return whether ``text`` is an IP address that is not loopback or a wildcard."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_unspecified)


def host_of(url: str) -> str:
    """Return the host part of a URL without brackets, or '' if the URL is invalid."""
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


def newest_version(members: Sequence[RunningMember]) -> str:
    return max((member.version for member in members), key=parse_version)


def parse_host(address: str, text: str) -> EtcdHost:
    """Parse the report of find-etcd.sh."""
    report = Report(text)
    files = report.get("files", "")
    processes = tuple(
        _parse_process(fields, report, files) for fields in report.of_kind("process")
    )
    etcdctl = report.get("etcdctl", "")
    return EtcdHost(address, processes, etcdctl, _contents(report, "key"), files)


def _parse_process(fields: Sequence[str], report: Report, files: str) -> EtcdProcess:
    """Parse one process of the report. ``files`` is as in ``EtcdHost``."""
    pid, executable, user, cwd, service = fields
    process_fields = {
        row[0]: row[2] for row in report.rows if len(row) == 3 and row[1] == pid
    }

    def text(kind: str) -> str:
        return decode(process_fields.get(kind, ""))

    variables = text("environ").split("\n")
    return EtcdProcess(
        pid=int(pid),
        executable=executable,
        user=user,
        cwd=cwd,
        service=service,
        argv=tuple(text("argv").split("\0")[:-1]),
        environ=dict(
            line.split("=", 1)
            for line in variables
            if line.startswith("ETCD") and "=" in line
        ),
        other_variables=tuple(
            line for line in variables if line and not line.startswith("ETCD")
        ),
        config=text("config") if "config" in process_fields else None,
        unit={row[2]: row[3] for row in report.rows if row[:2] == ["unit", pid]},
        unit_text=text("text"),
        manager=_manager(files + process_fields["cgroup"])
        if "cgroup" in process_fields
        else "",
        mounts=tuple(process_fields.get("mounts", "").split()),
    )


def _manager(markers: str) -> str:
    for marker, name in MANAGERS.items():
        if marker in markers:
            return name
    return "containerd"


def parse_member(host: EtcdHost, process: EtcdProcess, text: str) -> RunningMember:
    """Parse the report of inspect-etcd.sh and etcd-status.sh."""
    report = Report(text)
    devices = dict(report.of_kind("member"))
    directories = {}
    for path, content, inode in report.of_kind("data"):
        device = devices.get(path, inode.partition(":")[0])
        directories[path] = DirectoryInfo(content == "member", inode, device)
    return RunningMember(
        **vars(process),
        host=host.address,
        view=parse_view(report.texts("answer"), report.texts("complaint")),
        etcdctl=host.etcdctl,
        files=_contents(report, "file"),
        data_dirs=directories,
        links=dict(report.of_kind("link")),
        keys=host.keys,
        rejects_peers=report.get("mismatches", "0") != "0",
    )


def _contents(report: Report, kind: str) -> dict[str, bytes]:
    return {path: base64.b64decode(content) for path, content in report.of_kind(kind)}
