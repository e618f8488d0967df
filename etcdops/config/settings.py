"""The sections and keys of config.yaml, as pydantic models.

docs/config.md describes every key.
"""

import math
import re
from collections.abc import Iterable
from datetime import timedelta
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Discriminator, Field, PrivateAttr, Tag

from etcdops import paths
from etcdops.config import types
from etcdops.errors import UsageError
from etcdops.formats.etcd.default_settings import default_settings
from etcdops.formats.etcd.flag_values import convert_units
from etcdops.formats.etcd.flags import format_flag_value
from etcdops.formats.etcd.releases import minor

LOOPBACK = "127.0.0.1"
# The pki.leaf_lifetime that is written to every new config.yaml: ten years. The default
# stays at one year, so that existing files keep their meaning.
NEW_LIFETIME_HOURS = 87600
EXAMPLE_RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
# Flags that cluster.settings must not contain, because etcdops controls them.
MANAGED_SETTINGS = re.compile(
    r"name|data-dir|wal-dir|config-file|force-new-cluster|initial-(advertise|cluster).*|.*advertise-.*"
    r"|listen-(peer|client)-urls"
    r"|(peer-)?(cert-file|key-file|trusted-ca-file|client-cert-auth|auto-tls)"
    r"|(peer-)?client-(cert|key)-file|discovery.*|unsafe-no-fsync|proxy.*"
)
# The keys of cluster.unit that only set limits, permissions or the start order. Other
# keys may run a command, start another unit or contain an address.
PLAIN_UNIT_KEYS = re.compile(
    "(Memory|Limit|CPU|IO|OOM|Tasks|Timeout|Restart|Protect).*|Nice"
    "|User|Group|.*Capabilit.*|.*Paths|.*Directory|After|Before|RequiresMountsFor"
)
# The flags that make etcd listen on additional URLs.
LISTEN_SETTINGS = ("listen-metrics-urls", "listen-client-http-urls")


def listeners(urls: str) -> list[types.HostPort]:
    """Parse the TCP endpoints in the value of a flag such as listen-metrics-urls."""
    matches = re.findall(r"https?://\[?([\w.:-]+?)\]?:(\d+)(?:,|$)", urls)
    return [types.HostPort(host, int(port)) for host, port in matches]


def resolve_path(config_path: Path, name: str) -> Path:
    """Return ``name`` as an absolute path, starting at the config file's directory."""
    return (config_path.parent / Path(name).expanduser()).absolute()


class Section(BaseModel):
    """An immutable mapping in config.yaml.

    Unknown keys and values of the wrong type are errors.
    """

    model_config = ConfigDict(extra="forbid", frozen=True, strict=True)


class MemberDefaults(Section):
    """The keys of ``cluster`` that apply to all members unless one overrides them."""

    client_port: types.Port = paths.CLIENT_PORT
    peer_port: types.Port = paths.PEER_PORT
    listen: list[types.ListenAddress] = Field(default_factory=list)
    data_dir: types.DataDir = paths.STATE_DIR
    wal_dir: types.WalDir = ""

    @property
    def extra_listen_urls(self) -> str:
        """The comma-separated listen URLs other than the client and peer URLs."""
        return f"http://{LOOPBACK}:{paths.METRICS_PORT}"


class Member(Section):
    """An etcd member.

    Attributes:
        ssh: The SSH destination, if ``address`` does not reach the host.
        port: The SSH port, if it differs from ssh.port.
        names: Additional names and addresses that clients use for the member. None
            keeps the ones that are already in its certificates.
    """

    name: types.MemberName
    address: types.Address
    ssh: types.HostName = ""
    port: int = Field(default=0, ge=0, le=65535)
    names: list[types.CertificateName] | None = None
    client_port: types.Port | None = None
    peer_port: types.Port | None = None
    peer_address: types.Address | None = None
    listen: list[types.ListenAddress] | None = None
    data_dir: types.DataDir | None = None
    wal_dir: types.WalDir | None = None
    _defaults: MemberDefaults = PrivateAttr(default_factory=MemberDefaults)
    _extra_listen_urls: str = PrivateAttr(default=MemberDefaults().extra_listen_urls)

    def with_defaults(self, cluster: MemberDefaults) -> Member:
        """Take this member's defaults from ``cluster``, and return ``self``."""
        # Copy only these keys, so that changing other cluster keys does not affect
        # whether two members are equal.
        values = {key: getattr(cluster, key) for key in MemberDefaults.model_fields}
        self._defaults = MemberDefaults(**values)
        self._extra_listen_urls = cluster.extra_listen_urls
        return self

    @property
    def placeholders(self) -> dict[str, str]:
        """The placeholders allowed in cluster.settings, with this member's values."""
        addresses = {
            "{address}": self.address,
            "{peer_address}": self.peer_endpoint.host,
        }
        in_urls = {
            placeholder: f"[{address}]" if ":" in address else address
            for placeholder, address in addresses.items()
        }
        return {**in_urls, "{name}": self.name}

    def expand_placeholders(self, value: str) -> str:
        """Fill in this member's values in a string such as http://{address}:2381."""
        for placeholder, replacement in self.placeholders.items():
            value = value.replace(placeholder, replacement)
        return value

    @property
    def extra_listeners(self) -> list[types.HostPort]:
        """The endpoints on which the member listens because of ``LISTEN_SETTINGS``."""
        return listeners(self.expand_placeholders(self._extra_listen_urls))

    def own_or_default(self, key: str) -> Any:
        """Return the member's value of a ``MemberDefaults`` key, or the cluster's."""
        own = getattr(self, key)
        return getattr(self._defaults, key) if own is None else own

    @property
    def data_path(self) -> str:
        """The directory on the host that holds the member's data.

        Any directory other than /var/lib/etcd is mounted there.
        """
        return str(self.own_or_default("data_dir"))

    @property
    def wal_path(self) -> str:
        """The directory on the host that holds the WAL; '' if it is with the data."""
        return str(self.own_or_default("wal_dir"))

    @property
    def client_endpoint(self) -> types.HostPort:
        return types.HostPort(self.address, self.own_or_default("client_port"))

    @property
    def peer_endpoint(self) -> types.HostPort:
        return types.HostPort(
            self.peer_address or self.address, self.own_or_default("peer_port")
        )

    @property
    def dns_names(self) -> tuple[str, ...]:
        return tuple(
            address
            for address in self.own_addresses
            if not types.is_ip_address(address)
        )

    @property
    def loopback_endpoint(self) -> types.HostPort:
        """The endpoint for clients on the member's own host."""
        return self.client_endpoint._replace(host=LOOPBACK)

    @property
    def own_addresses(self) -> tuple[str, ...]:
        """The member's client, peer and listen addresses that identify its host."""
        addresses = (
            self.address,
            self.peer_endpoint.host,
            *self.own_or_default("listen"),
        )
        unique = dict.fromkeys(addresses)
        return tuple(
            address
            for address in unique
            if address not in types.GENERIC_LISTEN_ADDRESSES
        )

    def client_listeners(self, schemes: Iterable[str]) -> list[str]:
        hosts = [self.address, *self.own_or_default("listen"), LOOPBACK]
        if types.ANY_ADDRESS in hosts or not types.is_ip_address(self.address):
            hosts = [types.ANY_ADDRESS]
        return [
            self.client_endpoint._replace(host=host).url(scheme)
            for host in dict.fromkeys(hosts)
            for scheme in schemes
        ]

    def peer_listener(self, scheme: str) -> str:
        """Return the URL on which the member listens for its peers.

        etcd can listen only on IP addresses, and the address behind a DNS name may
        change, so a member with a DNS name listens on all addresses.
        """
        endpoint = self.peer_endpoint
        if not types.is_ip_address(endpoint.host):
            endpoint = endpoint._replace(host=types.ANY_ADDRESS)
        return endpoint.url(scheme)


class ClusterSection(MemberDefaults):
    """The cluster's name, version and TLS mode, and its etcd and systemd settings."""

    name: types.Name
    version: types.Version
    tls: bool = True
    # None means that ssh.command_timeout applies.
    start_timeout: types.Seconds | None = Field(default=None, gt=0, le=86400)
    settings: dict[str, types.Scalar] = Field(default_factory=dict)
    unit: types.Unit = Field(default_factory=dict)

    @property
    def minor(self) -> str:
        return minor(self.version)

    @property
    def all_settings(self) -> dict[str, Any]:
        """The etcd flags: etcdops's defaults, overridden by ``settings``."""
        own = {
            name: convert_units(name, value) for name, value in self.settings.items()
        }
        return {**default_settings(self.version), **own}

    @property
    def extra_listen_urls(self) -> str:
        settings = self.all_settings
        names = filter(settings.get, LISTEN_SETTINGS)
        return ",".join(str(settings[name]) for name in names)

    def settings_of(self, member: Member) -> dict[str, str]:
        """Return ``all_settings`` as they appear in the etcd.conf of ``member``."""
        return {
            name: member.expand_placeholders(format_flag_value(value))
            for name, value in self.all_settings.items()
        }


class SshSection(Section):
    """The SSH settings for reaching the hosts.

    ~/.ssh/config overrides these defaults, but not values set in config.yaml.
    """

    user: types.HostName = "root"
    key: types.PathName = ""
    port: int = Field(default=22, ge=1, le=65535)
    gateway: types.HostName = ""
    known_hosts: types.NonEmptyPath = "~/.ssh/known_hosts"
    host_keys: Literal["strict", "accept-new"] = "accept-new"
    connect_timeout: types.Seconds = Field(default=10, gt=0, le=600)
    command_timeout: types.Seconds = Field(default=120, gt=0, le=86400)
    _max_tcp_timeout: float = PrivateAttr(default=math.inf)

    @property
    def tcp_timeout(self) -> float:
        """The seconds to wait for the TCP connection, which precedes the login."""
        return min(self.connect_timeout, self._max_tcp_timeout)

    def with_brief_wait(self, seconds: float) -> SshSection:
        """Return a copy that gives up on a silent host after ``seconds``.

        If connect_timeout is set, the login may still take that long.
        """
        is_set = "connect_timeout" in self.model_fields_set
        brief = self.model_copy(update={} if is_set else {"connect_timeout": seconds})
        brief._max_tcp_timeout = seconds
        return brief


class FirewallSection(Section):
    """The firewalld or ufw rules that etcdops manages for etcd's ports.

    ``clients`` lists the networks that may connect to the client port, in addition to
    the members.
    """

    clients: types.Networks


class ReleaseSection(Section):
    """The source and checksum of the etcd release archive."""

    url: types.Url = "https://github.com/etcd-io/etcd/releases/download/v{version}/etcd-v{version}-linux-{arch}.tar.gz"
    sha256: Annotated[
        Annotated[types.Sha256, Tag("one")]
        | Annotated[types.Sha256ByArch, Tag("each")],
        Discriminator(lambda value: "each" if isinstance(value, dict) else "one"),
    ] = ""
    archive: types.PathName = ""

    def sha256_for(self, architecture: str | None) -> str:
        """Return the archive's configured SHA-256 for ``architecture``, or ''."""
        if isinstance(self.sha256, str):
            return self.sha256
        digests: dict[Any, str] = self.sha256
        return digests.get(architecture, "")


class PkiSection(Section):
    """Where the control machine keeps keys and certificates, and how it creates them.

    ``names`` are added to every member's certificates, for example for a load balancer.
    """

    dir: types.NonEmptyPath = "pki"
    key: Literal["ecdsa-p256", "rsa-2048"] = "ecdsa-p256"
    ca_lifetime: types.Lifetime = timedelta(hours=87600)
    leaf_lifetime: types.Lifetime = timedelta(hours=8760)
    names: list[types.CertificateName] | None = None

    def names_for(self, member: Member) -> tuple[str, ...]:
        """Return the addresses and names that the certificates of ``member`` need."""
        return *member.own_addresses, *(member.names or ()), *(self.names or ())


class AuthSection(Section):
    """The etcd user that tasks log in as when authentication is enabled.

    By default, the user is the CN of the client certificate.
    """

    user: types.UserName = ""


class KeepSection(Section):
    """The retention policy: the last backups, and one per UTC day, week and month."""

    last: int = Field(default=0, ge=0, le=10000)
    daily: int = Field(default=0, ge=0, le=10000)
    weekly: int = Field(default=0, ge=0, le=10000)
    monthly: int = Field(default=0, ge=0, le=10000)

    @property
    def deletes_backups(self) -> bool:
        """Whether any backup is ever deleted."""
        return bool(self.last or self.daily or self.weekly or self.monthly)


class S3Section(Section):
    """A bucket in S3 or a compatible service. boto3 finds the credentials."""

    bucket: types.Bucket
    prefix: types.Prefix = ""
    endpoint: types.Endpoint = ""
    region: types.PlainText = ""


class SftpSection(Section):
    """A directory on an SFTP server.

    Omitted settings come from ~/.ssh/config. The user falls back to ssh.user after
    that.
    """

    host: types.NonEmptyHost
    port: int = Field(default=0, ge=0, le=65535)
    user: types.HostName = ""
    path: types.RemoteDir


class AgeSection(Section):
    """The age keys that encrypt and decrypt the backups.

    ``identity`` is a file of secret keys, which is needed only to read backups.
    """

    recipients: list[types.Recipient] = Field(min_length=1)
    identity: types.PathName = ""


class ScheduleSection(Section):
    """The backups that the members take on their own hosts.

    Attributes:
        every: The interval between backups.
        at: The time of day, in UTC.
        keep: The number of backups to keep.
        dir: The backup directory on each host.
    """

    every: types.Interval = timedelta(hours=6)
    at: Annotated[types.TimeOfDay | None, types.NotNull] = None
    keep: int = Field(default=28, ge=1, le=10000)
    dir: types.HostDir = "/var/backups/etcd"


class ContinuousSection(Section):
    """The WAL archive's retention period (``keep``) and update interval (``every``)."""

    keep: types.Lifetime
    every: types.Period = timedelta(seconds=10)


class BackupSection(Section):
    """The backup store: ``dir`` on the control machine, ``s3`` or ``sftp``.

    Attributes:
        include_folder: Whether to keep a copy of the project directory in the store;
            None if the operator has not decided yet.
        old_wal_percent: The percentage of a host's free space that old WAL files may
            use.
    """

    dir: types.NonEmptyPath = "backups"
    keep: KeepSection = KeepSection()
    s3: Annotated[S3Section | None, types.NotNull] = None
    sftp: Annotated[SftpSection | None, types.NotNull] = None
    compress: bool = False
    age: Annotated[AgeSection | None, types.NotNull] = None
    include_folder: Annotated[bool | None, types.NotNull] = None
    schedule: ScheduleSection = ScheduleSection()
    continuous: Annotated[ContinuousSection | None, types.NotNull] = None
    old_wal_percent: int = Field(default=25, ge=0, le=90)


class CopyOfSection(Section):
    """The cluster that this one is a copy of, and its store, which is only read."""

    cluster: types.Name
    dir: types.NonEmptyPath = "backups"
    s3: Annotated[S3Section | None, types.NotNull] = None
    sftp: Annotated[SftpSection | None, types.NotNull] = None


class MonitoringSection(Section):
    """The settings for Prometheus.

    Attributes:
        textfiles: The directory of node-exporter's textfile collector on each host. If
            empty, it is taken from the running node-exporter.
        runbook_url: The URL of a copy of docs/monitoring.md, to which alerts link.
    """

    textfiles: types.MetricsDir = ""
    runbook_url: types.Endpoint = ""


class UpkeepSection(Section):
    """The schedule of `inv upkeep`.

    Attributes:
        every: The interval of the upkeep timer.
        backup: The time after which a new backup is due.
        drill: The time after which a test restore is due.
        delete_old_data: The age at which data that was set aside is deleted; None to
            keep it.
    """

    every: types.Interval = timedelta(hours=6)
    backup: types.Lifetime = timedelta(hours=24)
    drill: types.Lifetime = timedelta(days=30)
    delete_old_data: Annotated[types.Lifetime | None, types.NotNull] = None


class NotifySection(Section):
    """Where to report the outcome of `inv upkeep` and of scheduled backups.

    ``url`` belongs to a cron monitoring service, and ``command`` is a shell command.
    """

    url: types.NotificationUrl = ""
    command: types.Command = ""

    def __bool__(self) -> bool:
        return bool(self.url or self.command)

    def urls(self, job: Literal["upkeep", "backup", "log"]) -> dict[str, str]:
        """Return the URL for each event: ``URL/start``, ``URL`` and ``URL/fail``.

        Each one keeps the query string of ``url``.
        """
        path, separator, query = self.url.replace("{job}", job).partition("?")
        suffixes = {"start": "/start", "success": "", "fail": "/fail"}
        return {
            event: f"{path.rstrip('/')}{suffix}{separator}{query}" if path else ""
            for event, suffix in suffixes.items()
        }


class Config(Section):
    """A validated config.yaml."""

    cluster: ClusterSection
    members: list[Member] = Field(min_length=1)
    ssh: SshSection = SshSection()
    firewall: Annotated[FirewallSection | None, types.NotNull] = None
    release: ReleaseSection = ReleaseSection()
    pki: PkiSection = PkiSection()
    auth: AuthSection = AuthSection()
    backup: BackupSection = BackupSection()
    copy_of: Annotated[CopyOfSection | None, types.NotNull] = None
    monitoring: MonitoringSection = MonitoringSection()
    upkeep: UpkeepSection = UpkeepSection()
    notify: NotifySection = NotifySection()
    _path: Path = PrivateAttr(default=Path("config.yaml"))

    def model_post_init(self, context: Any) -> None:
        """Give the members the cluster's defaults, and remember the file's path.

        The path is passed as pydantic's validation context.
        """
        for member in self.members:
            member.with_defaults(self.cluster)
        if isinstance(context, Path):
            self._path = context

    @property
    def path(self) -> Path:
        return self._path

    def resolve(self, name: str) -> Path:
        """Return the absolute form of a path that appears in config.yaml.

        Relative paths start at the file's directory.
        """
        return resolve_path(self.path, name)

    def display_path(self, name: str) -> str:
        """Return a path from config.yaml in a form valid in the working directory."""
        if self.path.parent.absolute() == Path.cwd():
            return name
        return str(self.resolve(name))

    def with_members(self, members: Iterable[Member]) -> Config:
        return self.model_copy(update={"members": list(members)})

    @property
    def names(self) -> list[str]:
        return [member.name for member in self.members]

    @property
    def peer_hosts(self) -> set[str]:
        """The addresses at which the members reach each other."""
        return {member.peer_endpoint.host for member in self.members}

    def name_of(self, address: str) -> str:
        """Return the name of the member at ``address``, or ``address`` if none is.

        This lets users identify a member by either its name or its address. If a member
        is named after another's address, the name wins, because messages show names.
        """
        if address in self.names:
            return address
        named = (member.name for member in self.members if member.address == address)
        return next(named, address)

    def require_address(self, word: str) -> None:
        """Raise ``UsageError`` if ``word`` looks like a member name, such as etcd05.

        The user has probably typed two names or forgotten the address.
        """
        if types.is_ip_address(word):
            return
        stems = {name.rstrip("0123456789") for name in self.names}
        has_names = any(member.address == member.name for member in self.members)
        if word[-1:].isdigit() and word.rstrip("0123456789") in stems and not has_names:
            raise UsageError(
                f"{word} looks like a member name, but an address is required",
                hint="one member at a time: NAME ADDRESS",
            )

    def selected_names(self, members: str) -> list[str]:
        """Resolve a comma-separated list of member names or addresses to names.

        Raise ``UsageError`` if one of them is unknown.
        """
        if members == "all" and members not in self.names:
            raise UsageError(
                "no member is called 'all'", hint="omit it to select all members"
            )
        names = [self.name_of(word.strip()) for word in members.split(",") if word]
        return [self.member(name).name for name in names]

    @property
    def client_urls(self) -> list[str]:
        """The client URLs of all members."""
        scheme = "https" if self.cluster.tls else "http"
        return [member.client_endpoint.url(scheme) for member in self.members]

    @property
    def gateway_urls(self) -> list[str]:
        """The URLs of etcd's JSON gateway, which may have a separate port."""
        setting = str(self.cluster.settings.get("listen-client-http-urls", ""))
        if not setting:
            return self.client_urls
        url = setting.partition(",")[0]
        scheme = url.partition("://")[0]
        port = types.HostPort.of(self.members[0].expand_placeholders(url)).port
        return [
            member.client_endpoint._replace(port=port).url(scheme)
            for member in self.members
        ]

    def member(self, name: str) -> Member:
        """Return the member called ``name``, or raise ``UsageError``."""
        for member in self.members:
            if member.name == name:
                return member
        known = ", ".join(self.names)
        raise UsageError(
            f"no member is called '{name}' in {self.path}", hint=f"members: {known}"
        )
