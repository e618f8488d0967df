"""Refuse or confirm the etcd settings that decide who can connect.

A healthy cluster does not show that applications still have access, because the health
check uses only etcdctl with our own certificate. A value that cannot work with the
members' certificates is refused. A change that would harm a client or data that was
observed needs a confirmation. Any other new restriction gets a warning, because etcdops
cannot know what the clients support.

These checks apply to every task that writes etcd.conf, not only to deploy: config.yaml
may have changes that have not been deployed yet.
"""

import re
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from fnmatch import fnmatch
from typing import NamedTuple

from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey

from etcdops import host_scripts, paths
from etcdops.errors import OpsError, Reason, Refused, reason_lines
from etcdops.formats.etcd.api_v2 import MOVE_CLIENTS_HINT
from etcdops.formats.etcd.flags import flags_of_minor
from etcdops.pki.read_certificate import PemError, inspect, read_certificate
from etcdops.remote.cluster import auth_state
from etcdops.remote.firewall.rules_in_use import RuleInUse
from etcdops.remote.hosts import effective_settings, preflight
from etcdops.remote.hosts.desired import DesiredHost, etcd_conf
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import access_changes
from etcdops.tasks.deploy.access_changes import (
    CLIENT_URLS,
    AccessChange,
    Harm,
    Transition,
)
from etcdops.tasks.deploy.unused_settings import ONLY_WITH_TLS
from etcdops.tolerated import report_tolerated, tolerate

# For each flag, a pattern for its harmless values, and whom other values lock out.
RESTRICTIONS = {
    "cipher-suites": ("", "clients that support none of its suites"),
    "tls-min-version": ("|TLS1.2", "clients that support only TLS 1.2"),
    "tls-max-version": ("|TLS1.3", "clients that require TLS 1.3"),
    "client-cert-allowed-hostname": ("", "clients whose certificate has no such name"),
    "client-crl-file": (f"|{paths.REVOKED}", "the clients that this file revokes"),
    "auth-token": ("|simple.*|.*priv-key=.*", "clients that log in with a password"),
    "enable-grpc-gateway": ("(?i)|true|t|1", "JSON gateway clients, such as Patroni"),
    "host-whitelist": (r"|\*", "plain HTTP clients that use a different host name"),
    "cors": (r"|\*", "web pages from other origins"),
    # Removing this flag also moves the HTTP API, so the pattern matches nothing.
    "listen-client-http-urls": (
        "(?!)",
        "HTTP clients, such as Patroni, at the old URL",
    ),
}
# A restriction in these flags locks out every client of the JSON gateway.
GATEWAY_FLAGS = ("enable-grpc-gateway", "listen-client-http-urls")
# Lists the top-level v2 keys. In this mode, etcdctl has other names for its TLS flags.
LIST_V2_KEYS = host_scripts.CLIENT.then(
    'ETCDCTL_API=2 etcdctl --no-sync --endpoints="$ENDPOINT" $(echo "$SECURE" |'
    r" sed -E 's/--(ca|cert|key)(cert)?=/--\1-file=/g') ls /"
)
# Keeping client-cert-auth off is no alternative: scheduled backups, restores and most
# applications of client.add log in by certificate.
CERTIFICATE_LOGINS = AccessChange(
    "this turns on client-cert-auth, which locks out Patroni and other JSON gateway"
    " clients if their certificate has a common name (CN); for other clients, a CN"
    " then logs in as that user without a password",
    "first switch each gateway client to a certificate without a CN, and keep its"
    " password (docs/adopt.md#pigsty); to create one on the machine that has the CA"
    " key: `openssl req -newkey rsa:2048 -nodes -subj /O=etcd-client -keyout NEW_KEY |"
    " openssl x509 -req -CA CA_CERT -CAkey CA_KEY -CAcreateserial -days 3650 -out"
    " NEW_CERT`",
    harm=Harm.OBSERVED,
)


class Identity(NamedTuple):
    """What etcd's settings can require of the certificate in the file ``path``."""

    path: str
    common_name: str
    sans: Collection[str]
    is_rsa: bool


def _old_and_new(target: DesiredHost) -> tuple[EffectiveSettings, EffectiveSettings]:
    """Return the settings that a member runs or would start with, and the new ones."""
    state = target.facts.next_start
    new = effective_settings.read([], parse_conf(etcd_conf(target).decode()), None)
    return state.running if state.running.values else state.settings, new


def unworkable_settings(wanted: Mapping[str, DesiredHost]) -> Iterator[Refused]:
    """Refuse settings that reject the certificates that the members will have.

    A conflict that some member already has is tolerated, so that it does not block a
    renewal or a repair.
    """
    targets = [target for target in wanted.values() if target.pki]
    planned = [identity for target in targets for identity in _planned(target)]
    installed = []
    for target in targets:
        for path, pem in target.facts.certificates.items():
            with tolerate(PemError):  # a damaged certificate is about to be replaced
                installed.append(_identity(path, pem.encode()))
    settings = [_old_and_new(target) for target in targets]
    existing = {flag for old, _ in settings for flag, _ in conflicts(old, installed)}
    for target, (_, new) in zip(targets, settings, strict=True):
        for flag, hint in dict(conflicts(new, planned)).items():
            if flag not in existing:
                yield target.facts.refused(
                    f"cluster.settings.{flag} cannot work with the members'"
                    " certificates",
                    hint,
                    kind="config-rejected",
                )


def _identity(path: str, pem: bytes) -> Identity:
    info = inspect(pem)
    is_rsa = isinstance(read_certificate(pem).public_key(), RSAPublicKey)
    return Identity(path, info.common_name, info.sans, is_rsa)


def _planned(target: DesiredHost) -> Iterator[Identity]:
    """Yield a member's certificates, including those that have yet to be issued."""
    pki = target.pki
    assert pki
    is_rsa = target.config.pki.key.startswith("rsa")
    for path, pair, sans in (
        (paths.SERVER, pki.server, pki.names),
        (paths.PEER, pki.peer, pki.names),
        (paths.CLIENT, pki.client, ()),
    ):
        if pair:
            yield _identity(path, pair.certificate_pem)
        else:
            yield Identity(path, target.member.name, sans, is_rsa)


def conflicts(
    settings: EffectiveSettings, identities: Iterable[Identity]
) -> Iterator[tuple[str, str]]:
    """Yield each flag that rejects one of the ``identities``, with a hint."""
    suites = settings.get("cipher-suites")
    for path, common_name, sans, is_rsa in identities:
        key = "RSA" if is_rsa else "ECDSA"
        # HTTP/2 requires an AES-128-GCM suite; etcd exits late in its start without it.
        has_suite = f"_{key}_" in suites and re.search(r"ECDHE\w+AES_128_GCM", suites)
        if suites and not has_suite and path != paths.CLIENT:
            yield "cipher-suites", f"add TLS_ECDHE_{key}_WITH_AES_128_GCM_SHA256 to it"
        names = settings.urls("peer-cert-allowed-cn")
        if names and common_name not in names and path == paths.PEER:
            # Before 3.5.15, etcd takes a list for a single name.
            yield "peer-cert-allowed-cn", f"remove it, because it rejects {common_name}"
        # The JSON gateway connects to the client port with the server certificate.
        flag = f"{'peer' if path == paths.PEER else 'client'}-cert-allowed-hostname"
        names = settings.urls(flag)
        if names and not any(
            fnmatch(name.lower(), san.lower()) for name in names for san in sans
        ):
            yield flag, f"remove it, or use a name that is in {path} on every host"


def restrictions(old: EffectiveSettings, new: EffectiveSettings) -> Iterator[str]:
    """Yield the flags whose change from ``old`` to ``new`` may lock out clients."""
    for flag, (harmless, _) in RESTRICTIONS.items():
        before = set(old.urls(flag))
        # A longer list admits more clients, unless it lists a JWT's options.
        is_wider = before and before < set(new.urls(flag)) and flag != "auth-token"
        has_no_effect = ONLY_WITH_TLS.fullmatch(flag) and not new.get("cert-file")
        is_harmless = is_wider or has_no_effect or re.fullmatch(harmless, new.get(flag))
        if before != set(new.urls(flag)) and not is_harmless:
            yield flag


def _assess_restriction(run: Run, flag: str) -> AccessChange:
    _, who = RESTRICTIONS[flag]
    message = f"the change of {flag} locks out {who}"
    listener = run.listener if flag in GATEWAY_FLAGS else None
    if listener and (clients := listener.gateway_clients(run)):
        return AccessChange(
            f"{message} (found: {', '.join(clients)})", harm=Harm.OBSERVED
        )
    return AccessChange(message)


def hides_v2_keys(old: EffectiveSettings, new: EffectiveSettings) -> bool:
    """Return whether v2 is turned off, or switched to a different keyspace."""
    emulation = "experimental-enable-v2v3"
    is_kept = new.is_true("enable-v2") and old.get(emulation) == new.get(emulation)
    return old.is_true("enable-v2") and not is_kept


def find_lockouts(run: Run, wanted: Mapping[str, DesiredHost]) -> list[AccessChange]:
    """Return how the new settings change access to the ``wanted`` members."""
    transitions = {}
    for name, target in wanted.items():
        facts = target.facts
        old, new = _old_and_new(target)
        old_user = facts.runtime.user if facts.runtime.is_adopted else ""
        if old_user and not old.values:  # it is stopped, and has a wrapper script
            old = EffectiveSettings({**new.values, CLIENT_URLS: facts.runtime.endpoint})
        if not (facts.has_data and old.values):
            continue
        old_unit = facts.runtime.unit if old_user else ""
        transitions[name] = Transition(
            target.member, old, new, old_user, facts.addresses, old_unit
        )
    return compare(run, transitions)


def enables_certificate_logins(old: EffectiveSettings, new: EffectiveSettings) -> bool:
    """Return whether etcd starts taking its TLS clients' common names for users."""
    flag = "client-cert-auth"
    return (
        "https:" in old.get(CLIENT_URLS) and new.is_true(flag) and not old.is_true(flag)
    )


def _has_authentication(run: Run, name: str) -> bool:
    """Return whether a member without client-cert-auth has authentication enabled.

    If it has, etcdops cannot work without auth.user. That setting therefore also
    decides if the member cannot be queried, for example because it is stopped.
    """
    if not run.config.auth.user:
        return False
    try:
        return auth_state.is_on(run.only([name]))
    except OpsError as error:
        report_tolerated(error)
        return True


def compare(run: Run, transitions: Mapping[str, Transition]) -> list[AccessChange]:
    """Return every change of access that the members' ``transitions`` cause."""
    flags: list[str] = []
    losing_v2 = []
    gaining_logins = []
    for name, transition in transitions.items():
        old = transition.old
        new = transition.new
        flags += restrictions(old, new)
        if hides_v2_keys(old, new):
            losing_v2.append(name)
        if enables_certificate_logins(old, new):
            gaining_logins.append(name)
    reasons = [_assess_restriction(run, flag) for flag in dict.fromkeys(flags)]
    reasons += access_changes.find(run, transitions)
    if gaining_logins and _has_authentication(run, gaining_logins[0]):
        reasons.append(CERTIFICATE_LOGINS)
    # Since 3.6, etcd ignores enable-v2.
    if losing_v2 and "enable-v2" in flags_of_minor(run.config.cluster.minor):
        reasons += _v2_keys(run, losing_v2)
    return [*dict.fromkeys(reasons)]


def warn_of_lockouts(run: Run, lockouts: Collection[Reason]) -> None:
    """Show the ``lockouts``, for a task that asks for confirmation in any case."""
    for line in reason_lines(lockouts):
        run.ui.warn(line)


def confirm_restrictions(
    run: Run, wanted: Mapping[str, DesiredHost], removed: Iterable[RuleInUse] = ()
) -> None:
    """Confirm the lockouts by new settings and by ``removed`` firewall rules."""
    lockouts = [*find_lockouts(run, wanted), *access_changes.removed_rules(removed)]
    confirm_lockouts(run, lockouts)


def confirm_lockouts(run: Run, lockouts: Collection[AccessChange]) -> None:
    """Show the ``lockouts``, and ask in a terminal or if there is evidence of harm."""
    warn_of_lockouts(run, lockouts)
    harms = {lockout.harm for lockout in lockouts}
    if Harm.OBSERVED in harms or (Harm.POSSIBLE in harms and sys.stdin.isatty()):
        run.confirm(
            "This changes who can reach etcd",
            hint="once you have prepared for that, add --yes",
        )


def confirm_stray_data(run: Run, hosts: Iterable[HostFacts]) -> None:
    """Ask before a member is set up next to data that clients may expect there."""
    reasons = [reason for facts in hosts for reason in preflight.host.stray_data(facts)]
    warn_of_lockouts(run, reasons)
    if reasons:
        run.confirm("This sets up a member that does not serve that data")


def _v2_keys(run: Run, names: Collection[str]) -> Iterator[AccessChange]:
    """Yield a warning unless the members confirm that they have no v2 keys."""
    listings = run.fleet.try_all(
        lambda host: host.run_with_credentials(LIST_V2_KEYS).stdout.strip(), names
    )
    if not listings or any(listings.values()):
        state = "exist" if listings else "could not be listed, but may exist"
        yield AccessChange(
            f"this locks out the clients of the v2 API, and v2 keys {state}",
            MOVE_CLIENTS_HINT,
            harm=Harm.OBSERVED,
        )
