"""What should be on a host, as a list of resources: the result of config.yaml, the
templates and the certificates.

Each step of a deploy (install, distribute, configure, start) is one function.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from etcdops import paths
from etcdops.config.settings import Config, Member
from etcdops.formats.etcd.flags import flag_for_variable
from etcdops.formats.etcd.releases import architecture, binary_names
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
from etcdops.remote.hosts.tls_stage import TlsStage

# What names the revocation list in etcd.conf, for the client port and the peer port.
REVOCATION_SETTINGS = {
    "ETCD_CLIENT_CRL_FILE": "client-crl-file",
    "ETCD_PEER_CRL_FILE": "peer-crl-file",
}
CLIENT_CRL_VARIABLE, PEER_CRL_VARIABLE = REVOCATION_SETTINGS
GUARDED_KEYS = {"Type", "User", "Group", "Environment", "EnvironmentFile", "ExecStart"}


@dataclass(frozen=True)
class DesiredHost:
    """Everything that the desired state of one host depends on.

    ``token`` is the cluster's token; ``pki`` is None for a cluster without TLS.
    ``joining``: the member joins a cluster that runs already. ``stage``: the new TLS
    stage, None for no change. ``peer_schemes``: the schemes in the peer URLs of members
    at another stage.
    """

    config: Config
    member: Member
    facts: HostFacts
    token: str
    pki: MemberPki | None = None
    joining: bool = False
    stage: TlsStage | None = None
    peer_schemes: Mapping[str, str] = field(default_factory=dict)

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


def release(target: DesiredHost) -> list[Resource]:
    """The binaries in /opt/etcd, with no link that makes them the ones that run."""
    sha256 = target.config.release.sha256_for(architecture(target.facts.machine))
    return [
        Directory(paths.RELEASES, 0o755),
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
        Directory(paths.CONF_DIR, 0o755),
        Directory(paths.SSL_DIR, 0o750, f"root:{paths.USER}"),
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
    """The file with certificate and key, and the link ``key`` to it.

    ``pair``: None in a dry run that would make it.
    """
    content = pair.pem if pair else None
    return File(path, content, 0o600, ETCD_OWNER), Symlink(key, Path(path).name)


def revocation_list(target: DesiredHost) -> bytes | None:
    """What etcd reads at each handshake; None for a member without such a list.

    A new member begins with an empty one. A member from before there were lists gets
    one with the first revocation, because it needs a restart for that.
    """
    if target.pki is None:
        return None
    has_custom_crl = (
        REVOCATION_SETTINGS[CLIENT_CRL_VARIABLE] in target.config.cluster.settings
    )
    if (
        target.pki.revoked
        or has_custom_crl
        or not (_is_new(target.facts) or CLIENT_CRL_VARIABLE in target.facts.conf)
    ):
        return target.pki.revoked
    return revocation.empty()


def _peer_port_has_crl(target: DesiredHost) -> bool:
    """Whether the peer port has the list, too.

    A member from before that port had one gets it once somebody is on the list whom the
    port would let in.
    """
    crl = revocation_list(target)
    if crl is None or _is_new(target.facts) or PEER_CRL_VARIABLE in target.facts.conf:
        return crl is not None
    return revocation.is_for_members(crl)


def _is_new(facts: HostFacts) -> bool:
    """Whether no member of etcdops has ever run there.

    An adopted one is restarted anyway. So is one with the etcd.conf of its former
    owner.
    """
    if facts.runtime.is_adopted or paths.CONF in facts.replaced_by_former_owner:
        return True
    return not (facts.identity or facts.has_data)


def configure(target: DesiredHost) -> list[Resource]:
    """etcd.conf and etcd.service; and identity.json if the member has joined."""
    return [
        User(),
        *([Takeover()] if target.facts.runtime.is_adopted else []),
        Directory(paths.CONF_DIR, 0o755),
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
        *(_guard(target) if target.facts.was_adopted else []),
        *revision_times.resources(target.config),
        *identity_file(target),
        DaemonReload(),
    ]


def _guard(target: DesiredHost) -> list[Resource]:
    """A drop-in that keeps the member on its data if its former owner writes a unit
    again. It overrides our own unit, too, so it repeats those keys of cluster.unit."""
    service = target.config.cluster.unit.get("Service", {})
    overrides = {key: value for key, value in service.items() if key in GUARDED_KEYS}
    content = render(
        "etcd-guard.conf.j2",
        own_lines=_key_lines(overrides),
        log_is_link=bool(wal_path(target.member, target.facts)),
    )
    return [Directory(paths.DROP_INS, 0o755), File(paths.GUARD, content)]


def _scheduled_backups(target: DesiredHost) -> list[Resource]:
    """What changes about them: the program of an earlier release only knows the port
    and the scheme of its time, and those of a container are root's."""
    if target.facts.runtime.in_container:
        return backup_units.resources(
            target.config, replace(target.facts, runtime=MANAGED_UNIT)
        )
    return [backup_units.program()]


def _data_dir_mount(target: DesiredHost) -> list[Resource]:
    """Where the data will be, if that has to change.

    Data that is there already stays where it is.
    """
    directory = target.member.data_path
    if target.facts.misplaced_data or directory == target.facts.data_path:
        return []
    return [DataDirMount(directory, render("var-lib-etcd.mount.j2", folder=directory))]


def wal_path(member: Member, facts: HostFacts) -> str:
    """The folder of the member's write-ahead log, or the one in which it will be; '' if
    that is beside the data."""
    return facts.wal_path if facts.has_data else member.wal_path


def identity_file(target: DesiredHost) -> list[Resource]:
    """identity.json, once the member has joined.

    With it, etcd.service refuses to start without data.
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
    """What changes after a member has joined: identity.json, and the initial cluster
    state in etcd.conf.

    With ``keep_settings``, etcd.conf stays as it is when other settings would change
    with it.
    """
    conf = etcd_conf(target)
    changed = differing_keys(target.facts.conf, parse_conf(conf.decode()))
    if keep_settings and changed != ["ETCD_INITIAL_CLUSTER_STATE"]:
        return identity_file(target)
    return [*identity_file(target), File(paths.CONF, conf)]


def start(_: DesiredHost) -> list[Resource]:
    """etcd.service starts at boot.

    The start itself concerns the whole cluster, and is not a resource.
    """
    return [Enabled()]


# what one of the tasks install, distribute, configure and start puts on a host
ResourceGroup = Callable[[DesiredHost], list[Resource]]
GROUPS: tuple[ResourceGroup, ...] = (install, distribute, configure, start)


def resources(target: DesiredHost, *groups: ResourceGroup) -> list[Resource]:
    """The resources of these groups, or of all, each once, and the account first."""
    wanted = dict.fromkeys(
        resource for group in groups or GROUPS for resource in group(target)
    )
    return sorted(wanted, key=lambda resource: not isinstance(resource, User))


def identity(target: DesiredHost) -> dict[str, Any]:
    """The content of identity.json: {} until the member has joined, and never changed
    after that.

    A member that has it never starts without data: if it came back empty with its old
    id, acknowledged writes could be lost.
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
            cluster.minor == "3.4" and architecture(target.facts.machine) == "arm64"
        ),
        fingerprint=_fingerprint(target),
    )


def restart_reason(target: DesiredHost, *, sends_cas: bool = False) -> str:
    """Why the running etcd must be restarted, such as the names of changed settings; ''
    if it need not be. ``sends_cas``: the run replaces the files of CAs before."""
    facts = target.facts
    version = target.config.cluster.version
    if facts.runtime.is_adopted:
        return "adopted"
    if paths.UNIT in facts.replaced_by_former_owner:
        return "another tool has replaced its unit"
    if facts.executable.endswith("(deleted)") or REPLACED in facts.executable:
        return "its program was replaced"
    if facts.running_version != version:
        return f"etcd {facts.running_version or 'of unknown version'} -> {version}"
    settings = etcd_conf(target)
    # what counts at the first start only
    ignored: tuple[str, ...] = ("ETCD_INITIAL_ADVERTISE_", "ETCD_INITIAL_CLUSTER")
    if target.target_stage is TlsStage.PLAIN:
        # it does not use the CAs, even if `inv enable-tls` has installed them
        ignored += tuple(CA_VARIABLES.values())
    elif target.pki:
        settings += _trust_env(target.pki) or b""
    names = [
        name
        for name in differing_keys(facts.running, parse_conf(settings.decode()))
        if not name.startswith(ignored)
    ]
    uses_cas = target.target_stage is not TlsStage.PLAIN
    if uses_cas and target.pki and _loses_ca(facts, target.pki, sends_cas):
        names.append(CA_VARIABLES[paths.CLIENT_CA])
    flags = [flag_for_variable(name) for name in names if name.startswith("ETCD_")]
    return ", ".join(flags) or ("unit or CA changed" if names else "")


def _loses_ca(facts: HostFacts, pki: MemberPki, sends_cas: bool) -> bool:
    """Whether etcd may have read a CA that was added by hand, and will not find it at
    its next start. Without a restart now, its clients would be locked out months later.
    """
    sent = {paths.CLIENT_CA: pki.client_ca, paths.PEER_CA: pki.peer_ca}
    remaining = {} if sends_cas else facts.ca_files
    return any(
        fingerprints(facts.trusted_pem(path))
        - fingerprints(pem.decode())
        - fingerprints(remaining.get(path, ""))
        for path, pem in sent.items()
        if pem
    )


def _unit(target: DesiredHost) -> bytes:
    return unit(target.config, target.facts)


def unit(config: Config, facts: HostFacts, *, follows_links: bool = False) -> bytes:
    """``follows_links``: with the guard of earlier releases, in which systemd itself
    follows the link to the WAL."""
    cluster = config.cluster
    directory = wal_path(config.member(facts.name), facts)
    return render(
        "etcd.service.j2",
        cluster=cluster,
        log_folder=directory,
        log_is_link=bool(directory) and not follows_links,
        extra=partial(_unit_lines, cluster.unit),
    )


def _fingerprint(target: DesiredHost) -> str:
    """What tells whether a member runs with its unit.

    The guard counts as earlier releases wrote it. systemd only asks it before a start,
    so another one needs no restart.
    """
    guard = f"AssertPathExistsGlob=|{paths.WAL_DIR}/*.wal".encode()
    earlier = f"AssertPathExists=|{paths.WAL_DIR}".encode()
    text = unit(target.config, target.facts, follows_links=True)
    return hashlib.sha256(text.replace(guard, earlier)).hexdigest()[:16]


def _trust_env(pki: MemberPki) -> bytes | None:
    """Variables that name the CAs in both CA files, so that the environment of etcd
    shows which ones it has read."""
    if pki.client_ca is None or pki.peer_ca is None:
        return None
    lines = ["# For the environment of etcd, which reads its CA files at start only"]
    for path, pem in ((paths.CLIENT_CA, pki.client_ca), (paths.PEER_CA, pki.peer_ca)):
        names = ",".join(sorted(fingerprints(pem.decode())))
        lines.append(f"{CA_VARIABLES[path]}={names}")
    return "\n".join([*lines, ""]).encode()


def _unit_lines(sections: Mapping[str, Mapping[str, Any]], section: str) -> str:
    lines = _key_lines(sections.get(section, {}))
    return lines and f"# From config.yaml\n{lines}"


def _key_lines(keys: Mapping[str, Any]) -> str:
    lines = ""
    for key, value in keys.items():
        for item in value if isinstance(value, list) else [value]:
            word = ("yes" if item else "no") if isinstance(item, bool) else item
            lines += f"{key}={word}\n"
    return lines
