"""The sections and keys of config.yaml.

`inv config` checks a suggestion with the ``examples`` of the other required keys. It
never puts an example into a command.
"""

from __future__ import annotations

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
from etcdops.formats.etcd.releases import LATEST_PATCHES, minor

LOOPBACK = "127.0.0.1"
EXAMPLE_RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
# cluster.settings must not have these, because they follow from the rest of the file.
MANAGED_SETTINGS = re.compile(
    r"name|data-dir|wal-dir|config-file|force-new-cluster|initial-(advertise|cluster).*|.*advertise-.*"
    r"|listen-(peer|client)-urls"
    r"|(peer-)?(cert-file|key-file|trusted-ca-file|client-cert-auth|auto-tls)"
    r"|(peer-)?client-(cert|key)-file|discovery.*|unsafe-no-fsync|proxy.*"
)
# The keys of cluster.unit for limits, permissions and the start order. Other keys can
# run a command, start another unit, or name an address.
PLAIN_UNIT_KEYS = re.compile(
    "(Memory|Limit|CPU|IO|OOM|Tasks|Timeout|Restart|Protect).*|Nice"
    "|User|Group|.*Capabilit.*|.*Paths|.*Directory|After|Before|RequiresMountsFor"
)
# The settings with further URLs on which etcd listens
LISTEN_SETTINGS = ("listen-metrics-urls", "listen-client-http-urls")


def listeners(urls: str) -> list[types.HostPort]:
    """The TCP ports in the value of a setting such as listen-metrics-urls."""
    matches = re.findall(r"https?://\[?([\w.:-]+?)\]?:(\d+)(?:,|$)", urls)
    return [types.HostPort(host, int(port)) for host, port in matches]


def resolve_path(config_path: Path, name: str) -> Path:
    """Return ``name`` as an absolute path, starting at the config file's directory."""
    return (config_path.parent / Path(name).expanduser()).absolute()


class Section(BaseModel):
    """A mapping in the file, which cannot be changed later.

    Unknown keys and values of the wrong type are errors.
    """

    model_config = ConfigDict(extra="forbid", frozen=True, strict=True)


class MemberDefaults(Section):
    """Keys of ``cluster`` that hold for all members.

    A member with a key of the same name has its own value.
    """

    client_port: types.Port = paths.CLIENT_PORT
    peer_port: types.Port = paths.PEER_PORT
    listen: list[types.ListenAddress] = Field(
        default_factory=list, examples=[[types.ANY_ADDRESS]]
    )
    data_dir: types.DataDir = paths.STATE_DIR
    wal_dir: types.WalDir = Field(default="", examples=["/fast/etcd-wal"])

    @property
    def extra_listen_urls(self) -> str:
        """Where the members listen, beside their client and peer ports."""
        return f"http://{LOOPBACK}:{paths.METRICS_PORT}"


class Member(Section):
    """An etcd member. ``ssh`` and ``port`` are for SSH if ``address`` and ssh.port do
    not reach its host.

    ``names``: other names and addresses that clients use for it. None: those that its
    certificates have already.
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
        """The member itself, which takes from ``cluster`` every value that it does not
        have."""
        # only these, so that members stay equal when another key of the cluster changes
        values = {key: getattr(cluster, key) for key in MemberDefaults.model_fields}
        self._defaults = MemberDefaults(**values)
        self._extra_listen_urls = cluster.extra_listen_urls
        return self

    @property
    def placeholders(self) -> dict[str, str]:
        """What a value of cluster.settings may have in place of this member's own."""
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
        """A value of cluster.settings, such as http://{address}:2381, for this
        member."""
        for placeholder, replacement in self.placeholders.items():
            value = value.replace(placeholder, replacement)
        return value

    @property
    def extra_listeners(self) -> list[types.HostPort]:
        """Where it listens because of ``LISTEN_SETTINGS``."""
        return listeners(self.expand_placeholders(self._extra_listen_urls))

    def own_or_default(self, key: str) -> Any:
        """Its value for a key of ``MemberDefaults``: its own, or else that of the
        cluster."""
        own = getattr(self, key)
        return getattr(self._defaults, key) if own is None else own

    @property
    def data_path(self) -> str:
        """The folder on its host that has the data.

        If it is not /var/lib/etcd, it is mounted there.
        """
        return str(self.own_or_default("data_dir"))

    @property
    def wal_path(self) -> str:
        """The folder on its host that has the write-ahead log, '' if that is beside the
        data."""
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
        """Where clients on its own host reach it."""
        return self.client_endpoint._replace(host=LOOPBACK)

    @property
    def own_addresses(self) -> tuple[str, ...]:
        """The addresses that its host must have."""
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
        """The URL on which it listens for the other members.

        etcd can only listen on IP addresses, and the address behind a DNS name may
        change. So a member with a DNS name listens on all addresses.
        """
        endpoint = self.peer_endpoint
        if not types.is_ip_address(endpoint.host):
            endpoint = endpoint._replace(host=types.ANY_ADDRESS)
        return endpoint.url(scheme)


class ClusterSection(MemberDefaults):
    """Name and version of the cluster, TLS, and settings for etcd and systemd."""

    name: types.Name = Field(examples=["prod"])
    version: types.Version = Field(examples=[LATEST_PATCHES["3.6"]])
    tls: bool = True
    # None: ssh.command_timeout
    start_timeout: types.Seconds | None = Field(
        default=None, gt=0, le=86400, examples=["10m"]
    )
    settings: dict[str, types.Scalar] = Field(
        default_factory=dict, examples=[{"quota-backend-bytes": "8GiB"}]
    )
    unit: types.Unit = Field(
        default_factory=dict, examples=[{"Service": {"MemoryMax": "8G"}}]
    )

    @property
    def minor(self) -> str:
        return minor(self.version)

    @property
    def all_settings(self) -> dict[str, Any]:
        """The flags for etcd: our defaults, and what the file says instead."""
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
        """``all_settings`` as they stand in the etcd.conf of a member."""
        return {
            name: member.expand_placeholders(format_flag_value(value))
            for name, value in self.all_settings.items()
        }


class SshSection(Section):
    """How to reach the hosts.

    ~/.ssh/config overrides these defaults, but not what is in the file.
    """

    user: types.HostName = Field(default="root", examples=["ops"])
    key: types.PathName = Field(default="", examples=["~/.ssh/id_ed25519"])
    port: int = Field(default=22, ge=1, le=65535)
    gateway: types.HostName = Field(default="", examples=["ops@bastion.example.net"])
    known_hosts: types.NonEmptyPath = "~/.ssh/known_hosts"
    host_keys: Literal["strict", "accept-new"] = "accept-new"
    connect_timeout: types.Seconds = Field(default=10, gt=0, le=600)
    command_timeout: types.Seconds = Field(default=120, gt=0, le=86400)


class FirewallSection(Section):
    """Lets etcdops keep the rules of firewalld or ufw for etcd's ports.

    ``clients``: who may connect to the client port, beside the members.
    """

    clients: types.Networks = Field(examples=[["10.0.0.0/24"]])


class ReleaseSection(Section):
    """Where to get the etcd archive."""

    url: types.Url = "https://github.com/etcd-io/etcd/releases/download/v{version}/etcd-v{version}-linux-{arch}.tar.gz"
    sha256: Annotated[
        Annotated[types.Sha256, Tag("one")]
        | Annotated[types.Sha256ByArch, Tag("each")],
        Discriminator(lambda value: "each" if isinstance(value, dict) else "one"),
    ] = Field(default="", examples=[{"amd64": "0123456789abcdef" * 4}])
    archive: types.PathName = Field(
        default="", examples=["etcd-v{version}-linux-{arch}.tar.gz"]
    )

    def sha256_for(self, architecture: str | None) -> str:
        """The SHA-256 of the archive for this architecture, '' if the file does not
        have it."""
        if isinstance(self.sha256, str):
            return self.sha256
        digests: dict[Any, str] = self.sha256
        return digests.get(architecture, "")


class PkiSection(Section):
    """Where keys and certificates are on the control machine, and how new ones are
    created.

    ``names``: for the certificates of all members, such as that of a load balancer.
    """

    dir: types.NonEmptyPath = "pki"
    key: Literal["ecdsa-p256", "rsa-2048"] = "ecdsa-p256"
    ca_lifetime: types.Lifetime = timedelta(hours=87600)
    leaf_lifetime: types.Lifetime = timedelta(hours=8760)
    names: list[types.CertificateName] | None = Field(
        default=None, examples=[["etcd.example.net"]]
    )

    def names_for(self, member: Member) -> tuple[str, ...]:
        """The addresses and all names of config.yaml that the certificates of
        ``member`` must have."""
        return *member.own_addresses, *(member.names or ()), *(self.names or ())


class AuthSection(Section):
    """The user for tasks once etcd's authentication is on.

    Without one, it is the CN of the client certificates.
    """

    user: types.UserName = Field(default="", examples=["root"])


class KeepSection(Section):
    """Which backups are kept: the last ones, and the newest of each day and week
    (UTC)."""

    last: int = Field(default=0, ge=0, le=10000, examples=[7])
    daily: int = Field(default=0, ge=0, le=10000, examples=[14])
    weekly: int = Field(default=0, ge=0, le=10000, examples=[8])

    @property
    def deletes_backups(self) -> bool:
        """Whether any backup is ever deleted."""
        return bool(self.last or self.daily or self.weekly)


class S3Section(Section):
    """A bucket in S3 or a compatible store. boto3 finds the credentials."""

    bucket: types.Bucket = Field(examples=["backups"])
    prefix: types.Prefix = Field(default="", examples=["etcd/prod"])
    endpoint: types.Endpoint = Field(
        default="", examples=["https://s3.example.net:9000"]
    )
    region: types.PlainText = Field(default="", examples=["eu-central-1"])


class SftpSection(Section):
    """A folder on another host.

    Other settings come from ~/.ssh/config, and the user then from ssh.user.
    """

    host: types.NonEmptyHost = Field(examples=["backup.example.net"])
    port: int = Field(default=0, ge=0, le=65535, examples=[22])
    user: types.HostName = Field(default="", examples=["etcd-backup"])
    path: types.RemoteDir = Field(examples=["prod"])


class AgeSection(Section):
    """Who can decrypt the backups.

    ``identity`` is a file with secret keys, which is only needed to read them.
    """

    recipients: list[types.Recipient] = Field(
        min_length=1, examples=[[EXAMPLE_RECIPIENT]]
    )
    identity: types.PathName = Field(default="", examples=["~/prod-age.txt"])


class ScheduleSection(Section):
    """Backups that the members make themselves: how often, at which time of the day
    (UTC), how many are kept, and the folder on each host."""

    every: types.Interval = timedelta(hours=6)
    at: Annotated[types.TimeOfDay | None, types.NotNull] = Field(
        default=None, examples=["02:30"]
    )
    keep: int = Field(default=28, ge=1, le=10000)
    dir: types.HostDir = "/var/backups/etcd"


class ContinuousSection(Section):
    """For how long the store keeps the cluster's WAL, and how often it gets what is
    new."""

    keep: types.Lifetime = Field(examples=["7d"])
    every: types.Period = timedelta(seconds=10)


class BackupSection(Section):
    """Where backups are stored: in ``dir`` on the control machine, in ``s3``, or on an
    ``sftp`` host.

    ``old_wal_percent``: the share of a host's free space for old files of the WAL.
    ``include_folder``: None as long as nobody has decided it.
    """

    dir: types.NonEmptyPath = "backups"
    keep: KeepSection = KeepSection()
    s3: Annotated[S3Section | None, types.NotNull] = None
    sftp: Annotated[SftpSection | None, types.NotNull] = None
    compress: bool = Field(default=False, examples=[True])
    age: Annotated[AgeSection | None, types.NotNull] = None
    include_folder: Annotated[bool | None, types.NotNull] = Field(
        default=None, examples=[True, False]
    )
    schedule: ScheduleSection = ScheduleSection()
    continuous: Annotated[ContinuousSection | None, types.NotNull] = None
    old_wal_percent: int = Field(default=25, ge=0, le=90)


class CopyOfSection(Section):
    """The ``cluster`` of which this one is a copy, and its store, which is only
    read."""

    cluster: types.Name = Field(examples=["prod"])
    dir: types.NonEmptyPath = "backups"
    s3: Annotated[S3Section | None, types.NotNull] = None
    sftp: Annotated[SftpSection | None, types.NotNull] = None


class MonitoringSection(Section):
    """The folder on each host where node-exporter reads files.

    Empty: the one that the running node-exporter has. ``runbook_url``: a copy of
    docs/monitoring.md on a web server, to which the alerts link.
    """

    textfiles: types.MetricsDir = Field(
        default="", examples=["/var/lib/prometheus/node-exporter"]
    )
    runbook_url: types.Endpoint = Field(
        default="", examples=["https://wiki.example.net/etcd"]
    )


class UpkeepSection(Section):
    """How often `inv upkeep` runs by itself, and after which time it makes a backup,
    tests one, deletes old data."""

    every: types.Interval = timedelta(hours=6)
    backup: types.Lifetime = timedelta(hours=24)
    drill: types.Lifetime = timedelta(days=30)
    delete_old_data: Annotated[types.Lifetime | None, types.NotNull] = Field(
        default=None, examples=["30d"]
    )


class NotifySection(Section):
    """Who is told how `inv upkeep` and scheduled backups end: a service for cron jobs,
    or a shell command."""

    url: types.NotificationUrl = Field(
        default="", examples=["https://hc-ping.com/PING_KEY/prod-{job}"]
    )
    command: types.Command = Field(
        default="", examples=["mail -s etcd ops@example.net"]
    )

    def __bool__(self) -> bool:
        return bool(self.url or self.command)

    def urls(self, job: Literal["upkeep", "backup", "log"]) -> dict[str, str]:
        """The URL for each event: ``URL/start``, ``URL`` and ``URL/fail``, all with the
        query of ``url``."""
        path, separator, query = self.url.replace("{job}", job).partition("?")
        suffixes = {"start": "/start", "success": "", "fail": "/fail"}
        return {
            event: f"{path.rstrip('/')}{suffix}{separator}{query}" if path else ""
            for event, suffix in suffixes.items()
        }


class Config(Section):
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
        """Keep the path of the file, which is the context of the validation, and
        complete the members."""
        for member in self.members:
            member.with_defaults(self.cluster)
        if isinstance(context, Path):
            self._path = context

    @property
    def path(self) -> Path:
        return self._path

    def resolve(self, name: str) -> Path:
        """The absolute path for a path in the file.

        Relative ones start at the file's folder.
        """
        return resolve_path(self.path, name)

    def display_path(self, name: str) -> str:
        """A path in the file, as it is reached from the current folder."""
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
        """The member with this address, or the same text if none has it: users name a
        member by either."""
        named = (member.name for member in self.members if member.address == address)
        return next(named, address)

    def require_address(self, word: str) -> None:
        """``UsageError`` if ``word`` is named like the members, as etcd05 is: somebody
        has typed two names, or forgotten the address."""
        stems = {name.rstrip("0123456789") for name in self.names}
        has_names = any(member.address == member.name for member in self.members)
        if word[-1:].isdigit() and word.rstrip("0123456789") in stems and not has_names:
            raise UsageError(
                f"{word} is a name, and an address is needed",
                hint="one member at a time: NAME ADDRESS",
            )

    def selected_names(self, members: str) -> list[str]:
        """The names of ``members``, which have commas between them, each by its name or
        address.

        ``UsageError`` if there is no such member.
        """
        if members == "all" and members not in self.names:
            raise UsageError("no member is called 'all'", hint="for all, leave it out")
        names = [self.name_of(word.strip()) for word in members.split(",") if word]
        return [self.member(name).name for name in names]

    @property
    def client_urls(self) -> list[str]:
        """The endpoints of the whole cluster, for etcdctl and other clients."""
        scheme = "https" if self.cluster.tls else "http"
        return [member.client_endpoint.url(scheme) for member in self.members]

    @property
    def gateway_urls(self) -> list[str]:
        """The endpoints for programs that speak JSON with etcd's gateway, which can
        have a port of its own."""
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
        """The member called ``name``.

        ``UsageError`` lists the names if there is none.
        """
        for member in self.members:
            if member.name == name:
                return member
        known = ", ".join(self.names)
        raise UsageError(
            f"no member is called '{name}' in {self.path}", hint=f"members: {known}"
        )
