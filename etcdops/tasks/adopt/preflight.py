"""Preflight checks that decide whether a running cluster can be adopted.

The checks run in three stages: each host before its member is queried, then each
member, and then the cluster as a whole.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from urllib.parse import urlsplit

from etcdops import paths
from etcdops.config.settings import LOOPBACK
from etcdops.config.types import HostPort
from etcdops.errors import Refused
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.cluster_health import (
    cluster_id_mismatch,
    member_list_differences,
)
from etcdops.formats.etcd.quorum_and_leader import member_list
from etcdops.formats.etcd.releases import SUPPORTED_MINORS, minor, parse_version
from etcdops.formats.etcd.runtime import MANUAL_REJOIN, REPAIR_BEFORE_ADOPTING
from etcdops.pki.ca import CA, USAGES
from etcdops.pki.ca_validation import missing_usages
from etcdops.pki.read_certificate import PemError, read_certificate
from etcdops.tasks.adopt.running_etcd import (
    CA_SETTINGS,
    CERTIFICATE_SETTINGS,
    EtcdHost,
    RunningMember,
    is_routable_address,
    newest_version,
)

SAFE_IN_SHELL = re.compile(r"[A-Za-z0-9/._@:+,=\[\]-]*")
CHANGE_SETTING = "docs/adopt.md#change-a-setting-before-adopting"
MOVE_PEERS_TO_TLS = "docs/adopt.md#move-peers-to-tls-before-adopting"
MIGRATE_HINT = (
    "to move the data into a new cluster instead, see"
    " docs/adopt.md#migrate-with-a-snapshot-instead"
)
# Tools that manage their own etcd, by a part of their paths, with their backup and
# restore commands.
OTHER_TOOLS = {
    "/k3s/": "`k3s etcd-snapshot save`; to restore: `k3s server --cluster-reset`",
    "/rke2/": "`rke2 etcd-snapshot save`; to restore: `rke2 server --cluster-reset`",
    "/k0s/": "`k0s backup`; to restore: `k0s restore`",
}


def host_refusals(host: EtcdHost) -> list[Refused]:
    """Return the reasons why the etcd on a host cannot be inspected further."""
    return _with_host(host.address, _check_host(host))


def member_refusals(member: RunningMember) -> list[Refused]:
    """Return the reasons why a member cannot be adopted."""
    return _with_host(member.name, _check_member(member))


def _with_host(name: str, reasons: Iterator[Refused]) -> list[Refused]:
    return [
        Refused(reason.message, host=name, hint=reason.hint, kind=reason.kind)
        for reason in reasons
    ]


def _check_other_tools(host: EtcdHost) -> Iterator[Refused]:
    markers = " ".join(process.executable for process in host.processes)
    # k3s embeds etcd in its own process, so only its files reveal it. Ignore such files
    # if an etcd runs outside a container, because they may be leftovers.
    if all(process.manager for process in host.processes):
        markers += host.files
    for path, commands in OTHER_TOOLS.items():
        if path in markers:
            tool = path.strip("/")
            yield Refused(
                f"{tool} runs its own etcd here, which only {tool} can manage",
                hint=f"to back it up: {commands}",
                kind="managed-elsewhere",
            )


def _check_host(host: EtcdHost) -> Iterator[Refused]:
    if reasons := list(_check_other_tools(host)):
        yield from reasons
        return
    if not host.processes:
        yield Refused(
            "etcd is not running on this host",
            hint=(
                "adopt needs a running cluster: start it, or correct --hosts; if it"
                f" does not start, see {REPAIR_BEFORE_ADOPTING}"
            ),
            kind="no-etcd-runs",
        )
        return
    if len(host.processes) > 1:
        shown = ", ".join(
            f"pid {process.pid} ({process.service or 'no service'})"
            for process in host.processes
        )
        yield Refused(
            f"{len(host.processes)} etcd processes run here: {shown}",
            hint=f"adopt supports one etcd per host; {MIGRATE_HINT}",
            kind="several-etcds",
        )
        return
    (etcd,) = host.processes
    if not etcd.has_persistent_data:
        yield Refused(
            f"its data, {etcd.data_dir}, is inside its container, and would be lost"
            " with it",
            hint=f"adopt needs it in a directory on the host; {MIGRATE_HINT}",
            kind="data-in-container",
        )
    elif etcd.manager:
        pass
    # Without logind, the processes of a login stay in the SSH server's unit.
    elif re.fullmatch(
        r"|(sshd?|user|getty|crond?|rc-local)(@.*)?\.service", etcd.service
    ):
        yield Refused(
            f"its etcd (pid {etcd.pid}) does not run as a systemd service",
            hint=(
                "adopt cannot take over an etcd that was started by hand;"
                f" {MIGRATE_HINT}"
            ),
            kind="not-a-service",
        )
    elif etcd.unit.get("MainPID") != str(etcd.pid):
        yield Refused(
            (
                f"etcd (pid {etcd.pid}) is not the main process of {etcd.service}, but"
                " a child of it"
            ),
            hint=f"the script that starts etcd must use 'exec': see {CHANGE_SETTING}",
            kind="not-main-process",
        )
    if why := etcd.settings.unreadable:
        yield Refused(
            f"its configuration file cannot be read: {why}",
            hint="put back the file that etcd was started with, then run adopt again",
            kind="unreadable-etcd-config",
        )
    # These values end up in a script that runs as root, so reject anything that could
    # inject a command.
    values = [
        *etcd.certificate_files,
        etcd.data_dir,
        etcd.wal_dir,
        etcd.client_url,
        host.etcdctl,
    ]
    if unsafe := [text for text in values if not SAFE_IN_SHELL.fullmatch(text)]:
        yield Refused(
            (
                f"{unsafe[0]!r}: adopt does not accept spaces or special characters in"
                " a path or URL"
            ),
            hint=f"see {CHANGE_SETTING}",
            kind="special-characters",
        )
    if not host.etcdctl:
        yield Refused(
            "etcdctl was not found",
            hint=f"install the etcdctl of the same release next to {etcd.executable}",
            kind="no-etcdctl",
        )


def _check_member(member: RunningMember) -> Iterator[Refused]:
    # deploy will not touch a container, so its settings do not matter.
    if not member.manager:
        yield from _check_settings(member)
        client_refusals = [*_check_client_access(member)]
        yield from client_refusals
        # These settings can keep adopt from connecting to a healthy member.
        is_expired = messages.CERTIFICATE_EXPIRED in member.view.error
        if client_refusals and member.view.status is None and not is_expired:
            return
    view = member.view
    # The space task repairs a full database, but only after the adoption.
    if (
        not view.without_nospace().healthy
        or view.status is None
        or member.listed is None
    ):
        why = view.error or "it does not report its status and members"
        yield Refused(
            f"is not healthy: {why}",
            hint=f"adopt needs a healthy cluster: see {REPAIR_BEFORE_ADOPTING}",
            kind="unhealthy",
        )
        return
    if minor(member.version) not in SUPPORTED_MINORS:
        yield Refused(
            f"runs etcd {member.version}",
            hint=f"only {', '.join(SUPPORTED_MINORS)} are supported",
            kind="unsupported-release",
        )
    yield from _check_single_host_defaults(member)
    if member.manager:
        return
    yield from _check_peer_access(member)
    if not member.is_ours:  # etcdops itself creates the symlink to a WAL in wal_dir
        yield from _check_data_dir(member)
    yield from _check_drop_ins(member)


def _check_settings(member: RunningMember) -> Iterator[Refused]:
    hint = f"adopt does not support this setting: see {CHANGE_SETTING}"
    if member.settings.is_true("force-new-cluster"):
        yield Refused(
            (
                "was started with force-new-cluster: its next start would remove the"
                " other members"
            ),
            hint=hint,
            kind="force-new-cluster",
        )
    for name in member.settings.values:
        if "cert-allowed-" in name:
            yield Refused(
                (
                    f"{name} is set, but the certificates that deploy issues have"
                    " different names"
                ),
                hint=hint,
                kind="allowed-names",
            )


def _check_single_host_defaults(member: RunningMember) -> Iterator[Refused]:
    """Refuse etcd's default name and loopback peer URL, which work only standalone."""
    assert member.listed is not None
    if member.name == "default":
        directory = "" if member.settings.get("data-dir") else member.data_dir
        also = directory and f", and data-dir to {directory}"
        yield Refused(
            "has the name 'default', which etcd gives to every member without a name",
            hint=(
                f"where it is configured, set name (ETCD_NAME) to etcd01{also};"
                " restart it, which keeps its data; then run adopt again"
            ),
            kind="default-name",
        )
    if member.address in {LOOPBACK, "localhost", "::1"}:
        known = filter(is_routable_address, (member.client_address, member.host))
        at = member.peer_endpoint._replace(host=next(known, "ADDRESS"))
        url = at.url(urlsplit(member.listed.peer_urls[0]).scheme)
        etcdctl = f"etcdctl --endpoints={member.client_url} {member.tls_flags}".strip()
        yield Refused(
            f"its peer URL is {member.listed.peer_urls[0]}, and a member needs an"
            " address that other hosts can reach",
            hint=(
                f"on the host: `{etcdctl} member update {member.listed.id:x}"
                f" --peer-urls={url}`; then run adopt again"
            ),
            kind="loopback-peer-url",
        )


def _check_client_access(member: RunningMember) -> Iterator[Refused]:
    port = HostPort.of(member.client_url).port
    urls = member.settings.urls("listen-client-urls")
    listen_ports = [HostPort.of(url).port for url in urls]
    if listen_ports and port not in listen_ports:
        yield Refused(
            (
                f"advertises port {port} to clients, but listens on"
                f" {', '.join(map(str, listen_ports))}"
            ),
            hint=f"advertise-client-urls must use its own port: see {CHANGE_SETTING}",
            kind="advertises-other-port",
        )
    if member.uses_tls:
        yield from _check_certificates(member, "", "clients")


def _check_peer_access(member: RunningMember) -> Iterator[Refused]:
    listed = member.listed
    assert listed is not None
    scheme = "https" if member.uses_tls else "http"
    if (
        len({urlsplit(url).scheme for url in (*listed.peer_urls, member.client_url)})
        > 1
    ):
        remedy = f"see {MOVE_PEERS_TO_TLS}" if member.uses_tls else MIGRATE_HINT
        yield Refused(
            (
                f"peers use {urlsplit(listed.peer_urls[0]).scheme}, but clients use"
                f" {scheme}"
            ),
            hint=f"both must use TLS, or neither; {remedy}",
            kind="mixed-schemes",
        )
        return
    if len(listed.peer_urls) != 1:
        yield Refused(
            f"its peer URLs are {', '.join(listed.peer_urls)}, but only one is"
            " supported",
            hint=(
                "keep one that all its peers can reach:"
                f" `etcdctl member update {listed.id:x} --peer-urls=URL`"
            ),
            kind="several-peer-urls",
        )
    if member.uses_tls:
        yield from _check_certificates(member, "peer-", "peers")


def _check_certificates(
    member: RunningMember, prefix: str, who: str
) -> Iterator[Refused]:
    """Check the TLS settings that start with ``prefix``, which apply to ``who``."""
    settings = member.settings
    # etcd ignores auto-tls if a certificate is configured.
    has_certificate = bool(settings.get(f"{prefix}cert-file"))
    if not has_certificate and settings.is_true(f"{prefix}auto-tls"):
        section = MOVE_PEERS_TO_TLS if prefix else CHANGE_SETTING
        yield Refused(
            f"{prefix}auto-tls: its certificates are not signed by a CA",
            hint=f"it and its {who} need certificates from one CA: see {section}",
            kind="auto-tls",
        )
    elif not has_certificate:
        yield Refused(
            f"advertises https to {who}, but has no {prefix}cert-file",
            hint=f"etcd itself must serve TLS; {MIGRATE_HINT}",
            kind="auto-tls",
        )
    elif not settings.get(f"{prefix}trusted-ca-file"):
        yield Refused(
            f"accepts {who} without a certificate, but would reject them after a"
            " deploy",
            hint=(
                f"adopt needs {prefix}trusted-ca-file, which locks out all {who} that"
                f" have no certificate yet: see {CHANGE_SETTING}"
            ),
            kind="no-client-cert-auth",
        )
    else:
        yield from _check_certificate_files(member, prefix)


def _check_certificate_files(member: RunningMember, prefix: str) -> Iterator[Refused]:
    """Refuse missing TLS files, and certificates not signed by the trusted CA."""
    trusted = f"{prefix}trusted-ca-file"
    certificate, key = CERTIFICATE_SETTINGS["peer" if prefix else "server"]
    places = {name: member.file(name) for name in (trusted, certificate, key)}
    missing = [name for name, path in places.items() if path not in member.files]
    for name in missing:
        yield Refused(
            f"{places[name]} ({name}) is missing",
            hint="put it back",
            kind="certificate-file-missing",
        )
    if missing:
        return
    ca_path = places[trusted]
    cert_path = places[certificate]
    try:
        ca = CA.load(member.files[ca_path], None)
    except PemError as error:
        # The error's own hint is for a file in pki.dir. etcd needs this one to start.
        hint = f"leave that file as it is; {MIGRATE_HINT}"
        yield Refused(error.describe(ca_path), hint=hint, kind="unusable-ca")
        return
    if not ca.has_signed(member.files[cert_path]):
        yield Refused(
            f"{cert_path} was not signed by the CA in {ca_path}",
            hint=f"adopt needs one CA for both ends of a connection; {MIGRATE_HINT}",
            kind="signed-by-other-ca",
        )
    elif member.view.status is None and (
        usage := missing_usages(
            read_certificate(member.files[cert_path]), USAGES["client"]
        )
    ):
        yield Refused(
            f"adopt connects with {cert_path}, which does not allow {usage}",
            hint=f"the certificate must allow it: see {CHANGE_SETTING}",
            kind="unusable-certificate",
        )


def _check_data_dir(member: RunningMember) -> Iterator[Refused]:
    """Refuse data that deploy cannot move into its own data directory by renaming."""
    old = member.data_dir
    new = paths.DATA_DIR
    source = member.data_dirs[old]
    target_dir = member.data_dirs[new]
    if not source.has_data:
        yield Refused(
            f"{old} contains no member data",
            hint="check data-dir: it may have changed since etcd was started",
            kind="no-data",
        )
        return
    # deploy does not follow symlinks when it changes the data's owner, so etcd could
    # not read their targets.
    directories = (new, f"{old}/member", f"{old}/member/wal", f"{old}/member/snap")
    links = {path: member.links[path] for path in directories if path in member.links}
    for path, target in links.items():
        yield Refused(
            f"{path} is a symlink to {target}",
            hint=f"adopt needs a real directory: see {CHANGE_SETTING}",
            kind="data-is-symlink",
        )
    if links:
        return
    wal_path = member.wal_dir
    # deploy would not find the WAL after renaming the data directory.
    if member.has_separate_wal and wal_path.startswith(f"{old}/member/"):
        yield Refused(
            f"its write-ahead log is in {wal_path}, inside {old}/member",
            hint=f"wal-dir must be outside that directory: see {CHANGE_SETTING}",
            kind="wal-inside-member",
        )
    # Two paths with the same inode are the same directory.
    if target_dir.has_data and source.inode != target_dir.inode:
        yield Refused(
            f"its data is in {old}, but {new} has data, too",
            hint=f"if that is an unused copy: `mv {new} {new}.old`",
            kind="data-in-both-folders",
        )


def _check_drop_ins(member: RunningMember) -> Iterator[Refused]:
    """Refuse a package's drop-ins, which would also modify the etcdops unit."""
    for path in shlex.split(member.unit.get("DropInPaths", "")):
        if f"/{paths.SERVICE}.d/" in path and not path.startswith(
            ("/etc/systemd/system/", "/run/systemd/system/")
        ):
            yield Refused(
                f"{path} would also change the unit that deploy writes",
                hint=(
                    "its settings must move into the unit before it is removed: see"
                    f" {CHANGE_SETTING}"
                ),
                kind="drop-in",
            )


def downgrade_refusals(
    members: Sequence[RunningMember], version: str
) -> Iterator[Refused]:
    """Refuse members that a takeover with etcd ``version`` would downgrade."""
    for member in members:
        is_newer = parse_version(member.version) > parse_version(version)
        if is_newer and not member.is_ours:
            yield Refused(
                f"runs etcd {member.version}, and deploy would downgrade it to"
                f" {version}",
                host=member.name,
                hint=(
                    f"set cluster.version to {newest_version(members)}; then run adopt"
                    " again"
                ),
                kind="mixed-releases",
            )


def cluster_refusals(members: Sequence[RunningMember]) -> Iterator[Refused]:
    """Yield refusals unless the members form one complete, uniformly set up cluster."""
    views = {member.name: member.view for member in members}
    if shown := cluster_id_mismatch(views):
        yield Refused(
            f"the hosts are in different clusters ({shown})",
            hint="pass the hosts of one cluster only",
            kind="different-clusters",
        )
        return
    for reason in member_list_differences(views):
        yield Refused(
            reason.message,
            hint="wait a moment, then run adopt again",
            kind="member-lists-differ",
        )
    running_ids = {member.listed.id for member in members if member.listed}
    # These hosts were checked, and are refused as unhealthy.
    unresponsive = {
        member.settings.get("name") for member in members if not member.listed
    }
    for listed in member_list(views):
        if not listed.started:
            yield Refused(
                f"member {listed.id:x} at {', '.join(listed.peer_urls)} has never"
                " started",
                hint=(
                    f"etcdctl member remove {listed.id:x}, or start it; if it already"
                    f" runs, the cluster is split: see {MANUAL_REJOIN}"
                ),
                kind="member-never-started",
            )
        elif listed.learner:
            yield Refused(
                "is a learner",
                host=listed.name,
                hint=f"to make it a voter: `etcdctl member promote {listed.id:x}`",
                kind="learner",
            )
        elif listed.id not in running_ids and listed.name not in unresponsive:
            yield Refused(
                "is a member, but its host was not checked",
                host=listed.name,
                hint=(
                    f"its peer URL is {', '.join(listed.peer_urls)}: add the host to"
                    " --hosts"
                ),
                kind="host-not-checked",
            )
    versions = {member.name: member.version for member in members if member.version}
    if len({minor(version) for version in versions.values()}) > 1:
        shown = ", ".join(f"{name}: {version}" for name, version in versions.items())
        yield Refused(
            f"the members run different minor releases ({shown})",
            hint="adopt needs the same minor release on all members",
            kind="mixed-releases",
        )
    if len({member.uses_tls for member in members}) > 1:
        yield Refused(
            "some members serve clients with TLS, others without",
            hint="adopt needs TLS on all members, or on none",
            kind="mixed-tls",
        )
    for setting in CA_SETTINGS.values():
        if len({member.file_content(setting).strip() for member in members}) > 1:
            yield Refused(
                f"the members do not trust the same CA ({setting})",
                hint=(
                    "they need identical files, with every CA that is in use: see"
                    f" {CHANGE_SETTING}"
                ),
                kind="different-cas",
            )
