"""Compare who can reach a member before and after it gets new files.

This covers the URLs that etcd listens on, its firewall rules and, for the takeover of
an adopted member, the old unit's address filter and the certificates and keys that
other accounts can read. ``adopt`` and ``deploy`` report the same findings.
"""

import stat
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from posixpath import basename

from etcdops import host_scripts, paths
from etcdops.config.settings import LOOPBACK, Member
from etcdops.config.types import ANY_ADDRESS, LOOPBACK6, HostPort
from etcdops.errors import Reason
from etcdops.remote.firewall.rules_in_use import KEEP_CLIENTS_HINT, RuleInUse
from etcdops.remote.hosts.connected_clients import parse_sockets
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.hosts.shared_dirs import SHARED_DIRS, admit_etcd
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

CLIENT_URLS = "listen-client-urls"
PEER_URLS = "listen-peer-urls"
METRICS_URLS = "listen-metrics-urls"
DEFAULT_URLS = {
    CLIENT_URLS: "http://localhost:2379",
    PEER_URLS: "http://localhost:2380",
}
# With TLS, a deploy replaces these with files that only etcd and root can read.
PRIVATE_FILES = {
    paths.SERVER,
    paths.SERVER_KEY,
    paths.PEER,
    paths.PEER_KEY,
    paths.CLIENT,
    paths.CLIENT_KEY,
}
OWN_CERTIFICATE_HINT = (
    "to issue a client certificate: `inv client.add NAME PREFIX --unenforced`"
)
OWN_FILES_HINT = (
    "if a program uses them, copy them to its own directory and point it there;"
    f" {OWN_CERTIFICATE_HINT}"
)


class Harm(Enum):
    """What is known about the consequences of a change."""

    UNLIKELY = auto()  # it is only reported
    POSSIBLE = auto()  # the operator is asked, but a script continues
    OBSERVED = auto()  # it would affect a client or data, so a script needs --yes


@dataclass(frozen=True)
class AccessChange(Reason):
    """A change in who can reach etcd."""

    harm: Harm = Harm.POSSIBLE


@dataclass(frozen=True)
class Transition:
    """A member's change from its ``old`` settings to the ``new`` ones.

    Attributes:
        old_user: For a takeover, the account that etcd runs as until then.
        addresses: The host's addresses, if they are known.
        old_unit: For a takeover, the systemd unit that runs etcd until then.
    """

    member: Member
    old: EffectiveSettings
    new: EffectiveSettings
    old_user: str = ""
    addresses: Collection[str] = ()
    old_unit: str = ""

    @property
    def private_dirs(self) -> tuple[str, ...]:
        """The directories whose content other accounts lose in a takeover."""
        return paths.STATE_DIR, self.member.data_path, paths.CURRENT

    @property
    def uses_tls(self) -> bool:
        return "https:" in self.new.get(CLIENT_URLS)

    def opened(self, flag: str) -> list[str]:
        return _not_served(_listen_urls(self.new, flag), _listen_urls(self.old, flag))

    def closed(self, flag: str) -> list[str]:
        urls = _not_served(_listen_urls(self.old, flag), _listen_urls(self.new, flag))
        if self.old_user:
            return urls
        # An address that the host has lost serves nobody.
        usable = {ANY_ADDRESS, *self.addresses}
        return [url for url in urls if HostPort.of(url).host in usable]


def find(run: Run, transitions: Mapping[str, Transition]) -> list[AccessChange]:
    """Return the changes of access, querying only the hosts that can have any."""

    def query(host: Host) -> str:
        transition = transitions[host.name]
        places = []
        if transition.old_user:
            keys = (transition.old.get(flag) for flag in ("key-file", "peer-key-file"))
            places = [*SHARED_DIRS, *transition.private_dirs]
            places += [key for key in keys if key.startswith("/")]
        has_filter = "IPAddressDeny" in run.config.cluster.unit.get("Service", {})
        unit = "" if has_filter else transition.old_unit
        script = host_scripts.ACCESS.with_variables(OLD_UNIT=unit)
        return host.run(script, transition.old_user, *places).stdout

    names = [
        name
        for name, transition in transitions.items()
        if transition.old_user or transition.closed(CLIENT_URLS)
    ]
    if not names:
        return []
    changes: list[AccessChange] = []
    for name, text in run.fleet.all(query, names).items():
        changes += dict.fromkeys(compare(transitions[name], Report(text)))
    return changes


def compare(transition: Transition, report: Report) -> Iterator[AccessChange]:
    """Yield a member's changes of access, given the ``report`` of access.sh."""
    yield from _closed_client_urls(transition, report)
    # After the takeover, a new listener is one that the operator has asked for.
    if transition.old_user:
        yield from _closed_metrics_urls(transition, report)
        yield from _other_listeners(transition)
        yield from _lost_address_filter(transition, report)
        yield from _lost_files(transition, report)
        yield from _replaced_files(transition, report)


def removed_rules(in_use: Iterable[RuleInUse]) -> Iterator[AccessChange]:
    for used in in_use:
        message = f"removes {used}, locking out its clients when they reconnect"
        yield AccessChange(message, KEEP_CLIENTS_HINT, used.host, Harm.OBSERVED)


def _listen_urls(settings: EffectiveSettings, flag: str) -> list[str]:
    """Return the URLs in ``flag`` or etcd's default, with one spelling per address."""
    urls = settings.get(flag) or DEFAULT_URLS.get(flag, "")
    urls = urls.replace("//localhost:", f"//{LOOPBACK}:")
    # Go accepts both IPv4 and IPv6 on either wildcard address.
    urls = urls.replace("//[::]:", f"//{ANY_ADDRESS}:")
    return [url.strip() for url in urls.split(",") if url]


def _at(url: str, address: str) -> str:
    """Return ``url`` with a different host."""
    return HostPort.of(url)._replace(host=address).url(url.partition(":")[0])


def _not_served(urls: Iterable[str], listeners: Collection[str]) -> list[str]:
    return [url for url in urls if {url, _at(url, ANY_ADDRESS)}.isdisjoint(listeners)]


def _closed_client_urls(
    transition: Transition, report: Report
) -> Iterator[AccessChange]:
    for url in transition.closed(CLIENT_URLS):
        hint = "move its clients to the member's client URL first"
        if transition.uses_tls and url.startswith("http:"):
            hint += f", where they need a certificate; {OWN_CERTIFICATE_HINT}"
        yield _closed_url(transition, report, CLIENT_URLS, url, hint)


def _closed_metrics_urls(
    transition: Transition, report: Report
) -> Iterator[AccessChange]:
    hint = f"to keep it, use {ANY_ADDRESS} in cluster.settings.{METRICS_URLS}"
    for url in transition.closed(METRICS_URLS):
        yield _closed_url(transition, report, METRICS_URLS, url, hint)


def _closed_url(
    transition: Transition, report: Report, flag: str, url: str, hint: str
) -> AccessChange:
    remaining = _listen_urls(transition.new, flag)
    clients = sorted({*_stranded_clients(url, remaining, report)})
    return AccessChange(
        f"stops listening on {url}, locking out its clients (connected now:"
        f" {', '.join(clients) or 'none'})",
        hint,
        transition.member.name,
        Harm.OBSERVED if clients else Harm.POSSIBLE,
    )


def _lost_address_filter(
    transition: Transition, report: Report
) -> Iterator[AccessChange]:
    if "address_filter" in report:
        yield AccessChange(
            "starts accepting the addresses that its unit blocks",
            "to keep blocking them, copy IPAddressAllow and IPAddressDeny to"
            " cluster.unit.Service",
            transition.member.name,
            Harm.POSSIBLE if transition.uses_tls else Harm.OBSERVED,
        )


def _stranded_clients(
    url: str, remaining: Collection[str], report: Report
) -> Iterator[str]:
    """Yield the clients of ``url`` that no ``remaining`` listener would accept."""
    listener = HostPort.of(url)
    for address, port, remote in parse_sockets(report):
        if (
            port == listener.port
            and listener.host in {address, ANY_ADDRESS}
            and _not_served([_at(url, address)], remaining)
        ):
            yield remote


def _other_listeners(transition: Transition) -> Iterator[AccessChange]:
    name = transition.member.name
    opened = transition.opened(CLIENT_URLS) + transition.opened(PEER_URLS)
    exposed = [url for url in opened if _exposes_data(url, transition)]
    if exposed:
        yield AccessChange(
            f"starts listening on {' and '.join(exposed)} without TLS, which exposes"
            " its data to anyone on that network",
            "restrict access with a firewall first; backups work without a takeover",
            name,
            Harm.OBSERVED,
        )
    messages = [f"starts listening on {url}" for url in opened if url not in exposed]
    if closed := transition.closed(PEER_URLS):
        messages.append(
            f"listens for peers only on {transition.new.get(PEER_URLS)}, instead of"
            f" {' and '.join(closed)}"
        )
    for message in messages:
        yield AccessChange(message, host=name, harm=Harm.UNLIKELY)


def _exposes_data(url: str, transition: Transition) -> bool:
    """Return whether ``url`` serves plain HTTP on a network that had no access."""
    old_urls = _listen_urls(transition.old, CLIENT_URLS)
    served = {HostPort.of(old).host for old in old_urls if old.startswith("http:")}
    if not url.startswith("http:") or ANY_ADDRESS in served:
        return False
    addresses = {HostPort.of(url).host}
    if ANY_ADDRESS in addresses and transition.addresses:
        # A link-local address is on the same network as the interface's other ones.
        addresses = {ip for ip in transition.addresses if not ip.startswith("fe80:")}
    return not addresses <= {LOOPBACK, LOOPBACK6, *served}


def _lost_files(transition: Transition, report: Report) -> Iterator[AccessChange]:
    """Yield the certificates and keys that become unreadable.

    Anyone may read a certificate, but an account that can also read a private key was
    probably given access on purpose.
    """
    name = transition.member.name
    keys = {path for (path,) in report.of_kind("key")}
    readable: dict[str, set[str]] = {}
    for account, path in report.of_kind("reader"):
        readable.setdefault(account, set()).add(path)
    public = readable.get("nobody")
    for account, files in readable.items():
        who = "other accounts" if files == public else f"the account {account}"
        if lost := sorted(_lost_by(account, files, transition, report)):
            yield AccessChange(
                f"{who} will no longer be able to read {', '.join(lost)}",
                OWN_FILES_HINT,
                name,
                Harm.OBSERVED if files & keys else Harm.UNLIKELY,
            )
    if "unchecked" in report:
        yield AccessChange("could not check who reads its keys", OWN_FILES_HINT, name)


def _replaced_files(transition: Transition, report: Report) -> Iterator[AccessChange]:
    """Yield the certificates and keys that change even for root."""
    name = transition.member.name
    files = {path for (path,) in report.of_kind("pem")}
    written = {*PRIVATE_FILES, paths.CLIENT_CA, paths.PEER_CA}
    replaced = files & written if transition.uses_tls else set()
    # Only the names are compared, because etcd may reach the files through symlinks.
    used = {*map(basename, transition.old.values.values())}
    lost = {path for path in replaced if basename(path) not in used}
    lost |= {path for path in files if path.startswith(f"{paths.CURRENT}/")}
    if lost:
        message = f"replaces or moves {', '.join(sorted(lost))}"
        yield AccessChange(message, OWN_FILES_HINT, name)
    if reused := ", ".join(sorted((replaced - lost) & PRIVATE_FILES)):
        message = f"replaces {reused} with files that last only as long as this member"
        yield AccessChange(message, OWN_FILES_HINT, name, Harm.UNLIKELY)


def _lost_by(
    account: str, files: Iterable[str], transition: Transition, report: Report
) -> Iterator[str]:
    """Yield the ``files`` that ``account`` cannot read after the takeover."""
    closed = [f"{path}/" for path in transition.private_dirs]
    for path, mode, owner, groups in report.of_kind("directory"):
        user, group = owner.split(":")
        has_acl = path in {with_acl for (with_acl,) in report.of_kind("acl")}
        new = admit_etcd(path, int(mode, 8), owner, has_acl=has_acl)
        has_group_access = group in groups.split() and new.mode & stat.S_IXGRP
        is_displaced = user == account and new.owner == f"{paths.USER}:{group}"
        if is_displaced and not has_group_access:
            closed.append(f"{path}/")
    for path in files:
        is_replaced = transition.uses_tls and path in PRIVATE_FILES
        if is_replaced or path.startswith(tuple(closed)):
            yield path
