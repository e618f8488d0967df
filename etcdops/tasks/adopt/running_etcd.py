"""An etcd that somebody else has set up, from what find-etcd.sh and
inspect-etcd.sh report."""

from __future__ import annotations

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
from etcdops.pki.layout import CLIENT_CA, PEER_CA
from etcdops.remote.hosts import effective_settings
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.script_report import Report, decode

DEFAULT_TOKEN = "etcd-cluster"  # etcd's own  # noqa: S105
CA_SETTINGS = {CLIENT_CA: "trusted-ca-file", PEER_CA: "peer-trusted-ca-file"}
CERTIFICATE_SETTINGS = {
    "server": ("cert-file", "key-file"),
    "peer": ("peer-cert-file", "peer-key-file"),
}
# Who runs a container, by a file on its host or a word in its control group
MANAGERS = {
    "/etc/kubernetes/manifests/etcd.yaml": "kubeadm",
    "libpod": "Podman",
    "docker": "Docker",
}


@dataclass(frozen=True)
class EtcdProcess:
    """``service``: the systemd unit, '' if etcd runs in a container or was started by
    hand. ``manager``: who runs its container, '' if it is in none.

    ``config``: the text of its configuration file. ``other_variables``: the names of
    variables that are not etcd's. ``mounts``: the folders that its container has from
    elsewhere.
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
        """The folder on the host that etcd sees as /, '' if it is the same."""
        return f"/proc/{self.pid}/root" if self.manager else ""

    @property
    def has_persistent_data(self) -> bool:
        """Whether its data stays when its container is removed."""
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
        """Its release, '' until it has been asked."""
        return ""

    @property
    def settings(self) -> EffectiveSettings:
        """Its settings, without variables that its release does not know."""
        return effective_settings.read(
            self.argv, self.environ, self.config, self.version
        )

    def file(self, setting: str, default: str = "") -> str:
        """The absolute path that a setting or else ``default`` names, '' for none."""
        path = self.settings.get(setting) or default
        return posixpath.normpath(posixpath.join(self.cwd, path)) if path else ""

    @property
    def data_dir(self) -> str:
        """The data directory; by default etcd uses NAME.etcd in the folder where it was
        started."""
        name = self.settings.get("name", "default")
        return self.file("data-dir", f"{name}.etcd")

    @property
    def wal_dir(self) -> str:
        return self.file("wal-dir") or self.default_wal_dir

    @property
    def default_wal_dir(self) -> str:
        """Where etcd has its write-ahead log without the setting wal-dir."""
        return f"{self.data_dir}/member/wal"

    @property
    def dirs_to_inspect(self) -> list[str]:
        """Every folder where it has data, and the one where deploy will put it."""
        directories = [
            self.data_dir,
            paths.DATA_DIR,
            self.wal_dir,
            self.default_wal_dir,
        ]
        return list(dict.fromkeys(directories))

    @property
    def client_url(self) -> str:
        """The URL that it advertises to clients."""
        urls = self.settings.get("advertise-client-urls", "http://localhost:2379")
        return urls.split(",")[0]

    @property
    def uses_tls(self) -> bool:
        return self.client_url.startswith("https:")

    @property
    def tls_flags(self) -> str:
        """The flags with which etcdctl on its host reaches it."""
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
    """A host with each etcd that runs there.

    ``keys``: files that may be the key of a CA. ``files``: signs of tools that run etcd
    themselves.
    """

    address: str
    processes: tuple[EtcdProcess, ...]
    etcdctl: str
    keys: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    files: str = ""


@dataclass(frozen=True)
class DirectoryInfo:
    """``inode`` and ``device`` are those of the parent folder if there is no such
    folder yet."""

    has_data: bool
    inode: str
    device: str


@dataclass(frozen=True, kw_only=True)
class RunningMember(EtcdProcess):
    """An etcd that has told what it knows of itself and its cluster.

    ``files``: its certificates and keys. ``links``: symlinks in its data folders.
    """

    host: str
    view: View
    etcdctl: str = ""
    files: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    data_folders: Mapping[str, DirectoryInfo] = field(default_factory=dict)
    links: Mapping[str, str] = field(default_factory=dict)
    keys: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    # addresses that deploy will not use, because its certificate lacks them
    uncertified_addresses: frozenset[str] = frozenset()

    @property
    def listed(self) -> ClusterMember | None:
        """Its entry in the member list."""
        status = self.view.status
        for member in self.view.members or ():
            if status and member.id == status.member_id:
                return member
        return None

    @property
    def name(self) -> str:
        """Its name in the member list, or the address of its host."""
        return (self.listed and self.listed.name) or self.host

    @property
    def version(self) -> str:
        return self.view.status.version if self.view.status else ""

    @property
    def cluster_token(self) -> str:
        return self.settings.get("initial-cluster-token") or DEFAULT_TOKEN

    @property
    def address(self) -> str:
        """The host in its peer URL."""
        return self.peer_endpoint.host

    @property
    def client_address(self) -> str:
        """Where clients reach it: the address that it advertises to them, or that of
        its peer URL."""
        host = host_of(self.client_url)
        return host if is_routable_address(host) else self.address

    @property
    def listen_addresses(self) -> list[str]:
        """The other addresses on which it serves clients, or only ``ANY_ADDRESS``."""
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
        """The addresses that deploy wants in both of its certificates."""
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
        """``data_dir`` for config.yaml: the disk that has its data keeps it."""
        old = self.data_dir
        return old if self._differ("device", old, paths.DATA_DIR) else paths.STATE_DIR

    @property
    def has_separate_wal(self) -> bool:
        """Whether its write-ahead log is not in its data directory."""
        return self._differ("inode", self.wal_dir, self.default_wal_dir)

    @property
    def wal_path(self) -> str:
        """``wal_dir`` for config.yaml: a WAL that is on another disk than the data
        stays there."""
        wal_path = self.wal_dir
        is_on_other_device = self.has_separate_wal and self._differ(
            "device", wal_path, self.data_dir
        )
        return wal_path if is_on_other_device else ""

    def _differ(self, what: Literal["device", "inode"], *directories: str) -> bool:
        """Whether two folders, if both are known, are on two devices, or are two
        folders."""
        known = {
            getattr(self.data_folders[directory], what)
            for directory in directories
            if directory in self.data_folders
        }
        return len(known) > 1

    def file_content(self, setting: str) -> bytes:
        """The file that a setting names, b'' if there is none."""
        return self.files.get(self.file(setting), b"")


def is_routable_address(text: str) -> bool:
    """Whether it is an IP address that other hosts can reach."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return False
    return not (address.is_loopback or address.is_unspecified)


def host_of(url: str) -> str:
    """The host in a URL, without brackets."""
    try:
        return urlsplit(url).hostname or ""
    except ValueError:
        return ""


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
    """``files``: signs of tools that run etcd themselves."""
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
        data_folders=directories,
        links=dict(report.of_kind("link")),
        keys=host.keys,
    )


def _contents(report: Report, kind: str) -> dict[str, bytes]:
    return {path: base64.b64decode(content) for path, content in report.of_kind(kind)}
