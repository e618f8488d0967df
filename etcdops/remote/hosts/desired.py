"""Compute the desired state of a host as a list of resources.

The inputs are config.yaml, the templates, the certificates and the host facts. Each
step of a deploy has a function of the same name that returns its resources:
``install``, ``distribute``, ``configure`` and ``start``.
"""

import hashlib
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from etcdops import paths
from etcdops.config.settings import Config, Member
from etcdops.formats.etcd.flags import flag_for_variable, variable_for_flag
from etcdops.formats.etcd.releases import architecture, binary_names, supports_arm64
from etcdops.formats.etcd.runtime import MANAGED_UNIT
from etcdops.pki import revocation
from etcdops.pki.ca import CertPair
from etcdops.pki.keystore import MemberPki
from etcdops.remote.hosts import backup_units, revision_times, tls_stage
from etcdops.remote.hosts.facts import (
    CA_VARIABLES,
    REPLACED,
    HostFacts,
    differing_keys,
    fingerprints,
)
from etcdops.remote.hosts.render import render
from etcdops.remote.hosts.resources import (
    ETCD_OWNER,
    DaemonReload,
    DataDirMount,
    Directory,
    Enabled,
    File,
    Release,
    Resource,
    Symlink,
    Takeover,
    User,
    WalDir,
)
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.hosts.shared_dirs import admit_etcd
from etcdops.remote.hosts.tls_stage import TlsStage

# The etcd.conf variables and flags that set the revocation list (CRL) for each port.
REVOCATION_SETTINGS = {
    "ETCD_CLIENT_CRL_FILE": "client-crl-file",
    "ETCD_PEER_CRL_FILE": "peer-crl-file",
}
CLIENT_CRL_VARIABLE, PEER_CRL_VARIABLE = REVOCATION_SETTINGS
GUARDED_KEYS = {"Type", "User", "Group", "Environment", "EnvironmentFile", "ExecStart"}
CUSTOM_LINES_COMMENT = "# From config.yaml\n"
# How a restart reason names the variables that are not settings of etcd.
RESTART_CAUSES = {
    "ETCDOPS_STARTED_WITH": "unit",
    CA_VARIABLES[paths.CLIENT_CA]: "client CA",
    CA_VARIABLES[paths.PEER_CA]: "peer CA",
}


@dataclass(frozen=True)
class DesiredHost:
    """The inputs that determine the desired state of one host.

    Attributes:
        token: The initial cluster token.
        pki: The member's CAs and certificates, or None for a cluster without TLS.
        joining: Whether the member is joining a running cluster.
        stage: The new TLS stage, or None to keep the current one.
        peer_schemes: By member name, the peer URL scheme of members that are at a
            different TLS stage.
        was_adopted: Whether another tool set up the cluster, even on different hosts.
    """

    config: Config
    member: Member
    facts: HostFacts
    token: str
    pki: MemberPki | None = None
    joining: bool = False
    stage: TlsStage | None = None
    peer_schemes: Mapping[str, str] = field(default_factory=dict)
    was_adopted: bool = False

    @property
    def has_newer_certificates(self) -> bool:
        return bool(self.pki and self.pki.newer_on_host)

    @property
    def target_stage(self) -> TlsStage:
        return (
            tls_stage.stage_to_keep(self.facts, self.config.cluster.tls)
            if self.stage is None
            else self.stage
        )


def _shared(target: DesiredHost, new: Directory) -> Directory:
    """Return ``new``, unless a previous installation may have files in that place."""
    fact = target.facts.paths.get(new.path)
    # An old data directory is opened, so that every account can still run etcdctl.
    # takeover.sh keeps its other content private.
    is_data_dir = new.path == target.facts.runtime.data_dir == paths.RELEASES
    if fact and target.was_adopted and not is_data_dir:
        return admit_etcd(new.path, fact.mode, fact.owner, has_acl=fact.has_acl)
    return new


def release(target: DesiredHost) -> list[Resource]:
    """Return the release's binaries in /opt/etcd, without the activating symlinks."""
    sha256 = target.config.release.sha256_for(architecture(target.facts.machine))
    return [
        _shared(target, Directory(paths.RELEASES, 0o755)),
        Release(target.config.cluster.version, sha256),
    ]


def install(target: DesiredHost) -> list[Resource]:
    version = target.config.cluster.version
    commands = [
        Symlink(f"{paths.BIN_DIR}/{program}", f"{paths.CURRENT}/{program}")
        for program in binary_names(version)
    ]
    return [*release(target), Symlink(paths.CURRENT, version), *commands]


def distribute(target: DesiredHost) -> list[Resource]:
    pki = target.pki
    if pki is None:
        return [User()]
    files: list[Resource] = [
        User(),
        _shared(target, Directory(paths.CONF_DIR, 0o755)),
        _shared(target, Directory(paths.SSL_DIR, 0o750, f"root:{paths.USER}")),
        File(paths.CLIENT_CA, pki.client_ca),
        File(paths.PEER_CA, pki.peer_ca),
        File(paths.TRUST, _trust_env(pki)),
        *_key_pair(paths.SERVER, paths.SERVER_KEY, pki.server),
        *_key_pair(paths.CLIENT, paths.CLIENT_KEY, pki.client),
        *_key_pair(paths.PEER, paths.PEER_KEY, pki.peer),
        *([File(paths.REVOKED, crl)] if (crl := revocation_list(target)) else []),
    ]
    return [file for file in files if file.path not in pki.newer_on_host]


def _key_pair(path: str, key: str, pair: CertPair | None) -> tuple[File, Symlink]:
    """Return a combined certificate and key file, and a symlink ``key`` to it.

    ``pair`` is None in a dry run if it has yet to be generated.
    """
    content = pair.pem if pair else None
    return File(path, content, 0o600, ETCD_OWNER), Symlink(key, Path(path).name)


def revocation_list(target: DesiredHost) -> bytes | None:
    """Return the member's revocation list, or None if it should not have one.

    etcd reads the list at every handshake. A new member starts with an empty list. A
    member that already uses TLS without one gets it only at the first revocation,
    because enabling it requires a restart.
    """
    if target.pki is None:
        return None
    has_custom_crl = (
        REVOCATION_SETTINGS[CLIENT_CRL_VARIABLE] in target.config.cluster.settings
    )
    if (
        target.pki.revoked
        or has_custom_crl
        or not _crl_needs_no_restart(target.facts, CLIENT_CRL_VARIABLE)
    ):
        return target.pki.revoked
    return revocation.empty()


def _peer_port_has_crl(target: DesiredHost) -> bool:
    """Return whether the peer port should also use the revocation list.

    A member deployed without a list on that port gets one only when a certificate that
    the port would accept is revoked.
    """
    crl = revocation_list(target)
    if crl is None or _crl_needs_no_restart(target.facts, PEER_CRL_VARIABLE):
        return crl is not None
    return revocation.is_for_members(crl)


def _crl_needs_no_restart(facts: HostFacts, variable: str) -> bool:
    """Return whether the member has the setting ``variable``, or has yet to use TLS."""
    # After an interrupted disable-tls, only the running process has it.
    is_in_use = facts.running.get(variable) == paths.REVOKED
    is_plain = tls_stage.of_host(facts) is TlsStage.PLAIN
    return _is_new(facts) or is_plain or variable in facts.conf or is_in_use


def _is_new(facts: HostFacts) -> bool:
    """Return whether the host has yet to run a member with our configuration.

    An adopted member counts as new because it will be restarted anyway. So does a
    member whose etcd.conf was overwritten by the tool that originally installed it.
    """
    if facts.runtime.is_adopted or paths.CONF in facts.replaced_by_former_owner:
        return True
    return not (facts.identity or facts.has_data)


def configure(target: DesiredHost) -> list[Resource]:
    """Return the resources that configure a member.

    The main ones are etcd.conf, etcd.service and, once the member has joined,
    identity.json.
    """
    return [
        User(),
        *([Takeover()] if target.facts.runtime.is_adopted else []),
        _shared(target, Directory(paths.CONF_DIR, 0o755)),
        *_data_dir_mount(target),
        Directory(paths.STATE_DIR, 0o700, ETCD_OWNER),
        *(
            [WalDir(target.member.wal_path)]
            if target.member.wal_path and not target.facts.has_data
            else []
        ),
        *(_scheduled_backups(target) if paths.BACKUP in target.facts.paths else []),
        File(paths.CONF, etcd_conf(target)),
        File(paths.UNIT, _unit(target)),
        *(_guard(target) if target.was_adopted else []),
        *revision_times.resources(target.config),
        *identity_file(target),
        DaemonReload(),
    ]


def _guard(target: DesiredHost) -> list[Resource]:
    """Return a drop-in that protects a member from the cluster's previous installer.

    If that tool rewrites the unit, the drop-in keeps the member on its current data. It
    also overrides our own unit, so it must repeat the affected keys of cluster.unit.

    Other clusters do not get it, because it would override the operator's own drop-ins.
    The cluster token tells new members and restores that the cluster was adopted.
    """
    service = target.config.cluster.unit.get("Service", {})
    overrides = {key: value for key, value in service.items() if key in GUARDED_KEYS}
    content = render(
        "etcd-guard.conf.j2",
        own_lines=_key_lines(overrides),
        log_is_link=bool(wal_path(target.member, target.facts)),
    )
    return [Directory(paths.DROP_INS, 0o755), File(paths.GUARD, content)]


def _scheduled_backups(target: DesiredHost) -> list[Resource]:
    """Return the updates for a host that already has scheduled backups.

    The script is replaced because older versions hard-code the port and scheme. A
    member that leaves a container also gets the other files again, because its backups
    were set up to run as root.
    """
    if target.facts.runtime.in_container:
        return backup_units.resources(
            target.config, replace(target.facts, runtime=MANAGED_UNIT)
        )
    return [backup_units.program()]


def _data_dir_mount(target: DesiredHost) -> list[Resource]:
    """Return the mount for the data directory, if its location has to change.

    Existing data is never moved.
    """
    directory = target.member.data_path
    if target.facts.misplaced_data or directory == target.facts.data_path:
        return []
    return [DataDirMount(directory, render("var-lib-etcd.mount.j2", folder=directory))]


def wal_path(member: Member, facts: HostFacts) -> str:
    """Return the member's current or future WAL location, or '' for the default.

    By default, the WAL is inside the data directory.
    """
    return facts.wal_path if facts.has_data else member.wal_path


def identity_file(target: DesiredHost) -> list[Resource]:
    """Return identity.json, or nothing if the member has not joined yet.

    Once the file exists, etcd.service refuses to start without data.
    """
    known = identity(target)
    return (
        [File(paths.IDENTITY, (json.dumps(known, indent=2) + "\n").encode())]
        if known
        else []
    )


def after_joining(
    target: DesiredHost, *, keep_settings: bool = False
) -> list[Resource]:
    """Return the resources that change once a member has joined.

    These are identity.json and etcd.conf, which gets a new initial cluster state. With
    ``keep_settings``, omit etcd.conf unless that state is its only change.
    """
    conf = etcd_conf(target)
    changed = differing_keys(target.facts.conf, parse_conf(conf.decode()))
    if keep_settings and changed != ["ETCD_INITIAL_CLUSTER_STATE"]:
        return identity_file(target)
    return [*identity_file(target), File(paths.CONF, conf)]


def start(_: DesiredHost) -> list[Resource]:
    """Return the resource that enables etcd.service at boot.

    Starting the member must be coordinated across the cluster, so it is not a resource.
    """
    return [Enabled()]


# Returns the resources of one deploy step.
ResourceGroup = Callable[[DesiredHost], list[Resource]]
GROUPS: tuple[ResourceGroup, ...] = (install, distribute, configure, start)


def resources(target: DesiredHost, *groups: ResourceGroup) -> list[Resource]:
    """Return the resources of ``groups`` (default: all), without duplicates.

    The user account comes first.
    """
    wanted = dict.fromkeys(
        resource for group in groups or GROUPS for resource in group(target)
    )
    return sorted(wanted, key=lambda resource: not isinstance(resource, User))


def identity(target: DesiredHost) -> dict[str, Any]:
    """Return the content of identity.json, or {} if the member has not joined yet.

    The content never changes once it is written. A member that has the file never
    starts without data: if it rejoined empty under its old ID, acknowledged writes
    could be lost.
    """
    if target.facts.identity:
        return dict(target.facts.identity)
    status = target.facts.view.status
    if target.facts.unit.active != "active" or status is None or not status.leader:
        return {}
    return {
        "cluster": target.config.cluster.name,
        "token": target.token,
        "cluster_id": f"{status.cluster_id:x}",
        "name": target.member.name,
        "member_id": f"{status.member_id:x}",
    }


def etcd_conf(target: DesiredHost) -> bytes:
    cluster = target.config.cluster
    member = target.member
    stage = target.target_stage
    initial_cluster = []
    for other in target.config.members:
        scheme = target.peer_schemes.get(other.name, stage.peers)
        initial_cluster.append(f"{other.name}={other.peer_endpoint.url(scheme)}")
    return render(
        "etcd.conf.j2",
        member=member,
        log_folder=wal_path(member, target.facts),
        stage=stage,
        minor=cluster.minor,
        peer_url=member.peer_endpoint.url(stage.peers),
        peer_listener=member.peer_listener(stage.peers),
        client_urls=member.client_listeners(stage.clients),
        advertised_urls=[
            member.client_endpoint.url(scheme) for scheme in stage.advertised
        ],
        initial_cluster=",".join(initial_cluster),
        clients_have_list=revocation_list(target) is not None,
        members_have_list=_peer_port_has_crl(target),
        token=target.token,
        state="existing" if target.joining or identity(target) else "new",
        settings=cluster.settings_of(member),
        is_unsupported=(
            architecture(target.facts.machine) == "arm64"
            and not supports_arm64(cluster.version)
        ),
        fingerprint=_fingerprint(target),
    )


def restart_reason(
    target: DesiredHost, *, sends_cas: bool = False, ignored_flags: Sequence[str] = ()
) -> str:
    """Return why the running etcd needs a restart, or '' if it does not.

    The reason is a short phrase, such as the names of the changed settings. Pass
    ``sends_cas`` if the run replaces the CA files before the restart.
    """
    facts = target.facts
    version = target.config.cluster.version
    if facts.runtime.is_adopted:
        return "adopted"
    if paths.UNIT in facts.replaced_by_former_owner:
        return "another tool has replaced its unit"
    if facts.executable.endswith("(deleted)") or REPLACED in facts.executable:
        return "its binary was replaced"
    if facts.running_version != version:
        return f"etcd {facts.running_version or 'of unknown version'} -> {version}"
    settings = etcd_conf(target)
    # These settings matter only at the first start.
    ignored: tuple[str, ...] = ("ETCD_INITIAL_ADVERTISE_", "ETCD_INITIAL_CLUSTER")
    ignored += tuple(map(variable_for_flag, ignored_flags))
    if target.target_stage is TlsStage.PLAIN:
        # Plain http does not use the CAs, even if `inv enable-tls` has installed them.
        ignored += tuple(CA_VARIABLES.values())
    elif target.pki:
        settings += _trust_env(target.pki) or b""
    names = [
        name
        for name in differing_keys(facts.running, parse_conf(settings.decode()))
        if not name.startswith(ignored)
    ]
    uses_cas = target.target_stage is not TlsStage.PLAIN
    if uses_cas and target.pki:
        names += _losing_cas(facts, target.pki, sends_cas)
    flags = [flag_for_variable(name) for name in names if name.startswith("ETCD_")]
    others = [
        f"{RESTART_CAUSES.get(name, name)} changed"
        for name in dict.fromkeys(names)
        if not name.startswith("ETCD_")
    ]
    return ", ".join([*flags, *others])


def _losing_cas(facts: HostFacts, pki: MemberPki, sends_cas: bool) -> list[str]:
    """Return the variable of each CA file from which etcd may lose a CA at a restart.

    This happens with a CA that was added by hand. Restarting now makes the loss
    visible; otherwise the CA's clients might be locked out months later.
    """
    sent = {paths.CLIENT_CA: pki.client_ca, paths.PEER_CA: pki.peer_ca}
    remaining = {} if sends_cas else facts.ca_files
    return [
        CA_VARIABLES[path]
        for path, pem in sent.items()
        if pem
        and fingerprints(facts.trusted_pem(path))
        - fingerprints(pem.decode())
        - fingerprints(remaining.get(path, ""))
    ]


def _unit(target: DesiredHost) -> bytes:
    return unit(target.config, target.facts)


def unit(config: Config, facts: HostFacts, *, for_fingerprint: bool = False) -> bytes:
    """Render etcd.service for a host.

    With ``for_fingerprint``, render it as earlier etcdops releases did: systemd itself
    follows the symlink to the WAL, and nothing deletes the previous settings. Both
    matter only during a start, so they require no restart.
    """
    cluster = config.cluster
    directory = wal_path(config.member(facts.name), facts)
    return render(
        "etcd.service.j2",
        cluster=cluster,
        log_folder=directory,
        log_is_link=bool(directory) and not for_fingerprint,
        for_fingerprint=for_fingerprint,
        extra=partial(_unit_lines, cluster.unit),
    )


def _fingerprint(target: DesiredHost) -> str:
    """Return a hash of the unit, used to detect a member started with an older unit.

    The missing-data guard is hashed in the form that earlier etcdops releases wrote.
    systemd evaluates it only before a start, so changing it requires no restart.
    """
    guard = f"AssertPathExistsGlob=|{paths.WAL_DIR}/*.wal".encode()
    earlier = f"AssertPathExists=|{paths.WAL_DIR}".encode()
    text = unit(target.config, target.facts, for_fingerprint=True)
    return hashlib.sha256(text.replace(guard, earlier)).hexdigest()[:16]


def _trust_env(pki: MemberPki) -> bytes | None:
    """Return an environment file with the fingerprints of the CAs in both CA files.

    The environment of a running etcd then shows which CAs it has loaded.
    """
    if pki.client_ca is None or pki.peer_ca is None:
        return None
    lines = ["# For the environment of etcd, which reads its CA files at start only"]
    for path, pem in ((paths.CLIENT_CA, pki.client_ca), (paths.PEER_CA, pki.peer_ca)):
        names = ",".join(sorted(fingerprints(pem.decode())))
        lines.append(f"{CA_VARIABLES[path]}={names}")
    return "\n".join([*lines, ""]).encode()


def _unit_lines(sections: Mapping[str, Mapping[str, Any]], section: str) -> str:
    lines = _key_lines(sections.get(section, {}))
    return lines and CUSTOM_LINES_COMMENT + lines


def _key_lines(keys: Mapping[str, Any]) -> str:
    lines = ""
    for key, value in keys.items():
        for item in value if isinstance(value, list) else [value]:
            word = ("yes" if item else "no") if isinstance(item, bool) else item
            lines += f"{key}={word}\n"
    return lines
