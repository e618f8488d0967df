"""Checks for cluster.settings that would prevent etcd from starting or writing.

etcd's own validation (test-config.sh) exits before it would detect these problems. A
listen address or quota that members already use is not refused, because it either works
or is not a new error.
"""

import ipaddress
import re
from collections.abc import Iterator

from etcdops import paths
from etcdops.config.settings import LISTEN_SETTINGS, ClusterSection, Config, listeners
from etcdops.config.types import ANY_ADDRESS, HostPort, is_ip_address
from etcdops.errors import Refused
from etcdops.formats.etcd import quota_and_defrag
from etcdops.formats.etcd.flags import LOG_STREAMS, variable_for_flag
from etcdops.output import format_size
from etcdops.remote.hosts.facts import Facts, HostFacts

GIB = 1 << 30
EMPTY_DATABASE = 20 << 10  # bytes
LOWEST_PORT = 1024  # the lowest port that an unprivileged account can bind
# Any of these keys in cluster.unit may give etcd more access than our unit does.
PRIVILEGE_KEYS = re.compile(
    "User|.*Groups?|.*Capabilit.*|Protect(Home|System)|PrivateTmp|.*Paths|.*Directory"
    "|.*Credential.*"
)
HIDDEN_BY_UNIT = ("/root/", "/home/", "/tmp/", "/var/tmp/")  # noqa: S108


def invalid_settings(config: Config, facts: Facts) -> Iterator[Refused]:
    """Run all the checks of cluster.settings against these hosts."""
    for fact in facts.values():
        yield from cannot_listen(config, fact)
    yield from path_outside_sandbox(config.cluster)
    yield from new_quota_too_small(config, facts)


def cannot_listen(config: Config, facts: HostFacts) -> Iterator[Refused]:
    """Refuse if a setting has an address or port that etcd could not listen on."""
    member = config.member(facts.name)
    own_urls = [*member.client_listeners(["http"]), member.peer_listener("http")]
    taken = listeners(",".join(own_urls))
    for name in LISTEN_SETTINGS:
        urls = member.expand_placeholders(
            str(config.cluster.all_settings.get(name, ""))
        )
        for address_port in listeners(urls):
            problem = _listen_error(address_port, taken, config.cluster, facts)
            taken.append(address_port)
            if problem and urls != facts.running.get(variable_for_flag(name)):
                yield facts.refused(
                    f"etcd cannot listen on {address_port} ({name}): {problem}",
                    "correct it under cluster.settings in config.yaml, where {address}"
                    " stands for the address of each member",
                    kind="cannot-listen",
                )


def _listen_error(
    address_port: HostPort,
    taken: list[HostPort],
    cluster: ClusterSection,
    facts: HostFacts,
) -> str:
    if address_port.host != "localhost" and not is_ip_address(address_port.host):
        return "it needs an IP address"
    if not _is_local(address_port.host, facts):
        return "this host does not have that address"
    if 0 < address_port.port < LOWEST_PORT and not has_custom_privileges(cluster):
        return f"it is not allowed to bind a port below {LOWEST_PORT}"
    for other in taken:
        hosts = {address_port.host, other.host}
        if address_port.port == other.port and (
            len(hosts) == 1 or hosts & {ANY_ADDRESS, "::"}
        ):
            return f"it also listens on {other}"
    return ""


def _is_local(host: str, facts: HostFacts) -> bool:
    if host == "localhost":
        return True
    address = ipaddress.ip_address(host)
    is_on_every_host = address.is_loopback or address.is_unspecified
    return is_on_every_host or str(address) in facts.addresses


def has_custom_privileges(cluster: ClusterSection) -> bool:
    return any(map(PRIVILEGE_KEYS.fullmatch, cluster.unit.get("Service", {})))


def files_to_read(cluster: ClusterSection) -> list[str]:
    """Return the operator's own files that the settings require etcd to read.

    Return no files if the unit's privileges are customized, since its access is then
    unknown.
    """
    if has_custom_privileges(cluster):
        return []
    token = str(cluster.settings.get("auth-token", ""))
    files = re.findall(r"(?:pub|priv)-key=([^,]+)", token)
    for name in ("client-crl-file", "peer-crl-file"):
        files.append(str(cluster.settings.get(name, "")))
    return [path for path in files if path not in {"", paths.REVOKED}]


def path_outside_sandbox(cluster: ClusterSection) -> Iterator[Refused]:
    """Refuse if a setting refers to a file that the unit's sandbox blocks."""
    for path in files_to_read(cluster):
        if path.startswith(HIDDEN_BY_UNIT):
            yield Refused(
                f"cluster.settings refers to {path}, which the unit's sandbox hides"
                " from etcd",
                hint=f"copy it to {paths.CONF_DIR} on each host, and use that path",
                kind="outside-of-sandbox",
            )
    outputs = str(cluster.all_settings["log-outputs"]).split(",")
    writable = (f"{paths.STATE_DIR}/", "/dev/", *HIDDEN_BY_UNIT[2:])
    for path in outputs:
        is_allowed = path in {"", *LOG_STREAMS} or path.startswith(writable)
        if not is_allowed and not has_custom_privileges(cluster):
            yield Refused(
                f"log-outputs is {path}, but the unit lets etcd write only to its data"
                " directory",
                hint="for a log in /var/log/etcd, set LogsDirectory: etcd under"
                " cluster.unit.Service",
                kind="outside-of-sandbox",
            )


def new_quota_too_small(config: Config, facts: Facts) -> Iterator[Refused]:
    """Run ``exceeds_quota``, unless the members already have the configured quota."""
    wanted = quota_and_defrag.quota_in_config(config.cluster.all_settings)
    current_quotas = set()
    sizes = [EMPTY_DATABASE]
    for fact in facts.values():
        if fact.has_data:
            value = (fact.running or fact.conf).get("ETCD_QUOTA_BACKEND_BYTES", "")
            current_quotas.add(
                quota_and_defrag.quota_in_config({"quota-backend-bytes": value})
            )
        status = fact.view.status
        sizes.append(status.db_size if status else fact.database_size)
    if current_quotas != {wanted}:
        yield from exceeds_quota(config, max(sizes))


def exceeds_quota(config: Config, size: int) -> Iterator[Refused]:
    """Refuse if a database of ``size`` bytes would fill the configured quota.

    The members would start but reject every write.
    """
    limit = quota_and_defrag.quota_in_config(config.cluster.all_settings)
    if limit and size >= limit:
        # Suggest 25% headroom, rounded up to a whole GiB.
        suggested = max(
            quota_and_defrag.DEFAULT_QUOTA, -(-(size + size // 4) // GIB) * GIB
        )
        yield Refused(
            f"the data takes up {format_size(size)}, so with a quota of"
            f" {format_size(limit)} etcd would reject every write",
            hint=(
                "set quota-backend-bytes under cluster.settings in config.yaml, for"
                f" example to {suggested}"
            ),
            kind="exceeds-quota",
        )
