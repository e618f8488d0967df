"""Find the certificates that the cluster and its clients need, and those that expire.

status, doctor, upkeep and restore all query the members with ``PROBES``, list the
certificates with ``in_use``, and report what ``expiring`` returns.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from etcdops.errors import Reason, UsageError
from etcdops.formats.etcd.credentials import PROMETHEUS
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.formats.etcd.runtime import Runtime
from etcdops.output.markup import TaskHint
from etcdops.pki import extra_cas
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA
from etcdops.pki.layout import CLIENT_CA, CLIENTS, PEER_CA
from etcdops.pki.read_certificate import CertInfo, PemError, inspect, to_pem
from etcdops.pki.renewal import issuers_of, near_expiry_from, renew_from
from etcdops.remote.hosts.member_certificates import CERTIFICATES
from etcdops.remote.hosts.probe import Probes
from etcdops.remote.hosts.tls_stage import STAGE, TlsStage
from etcdops.remote.runs.run import Run
from etcdops.tasks.applications import api_server
from etcdops.tasks.clients import application
from etcdops.tasks.monitoring.metrics_listener import needs_certificate
from etcdops.tolerated import tolerate

Kind = Literal[
    "ca", "member", "operator", "extra ca", "application", "prometheus", "api server"
]

PROBES: Probes = (STAGE, CERTIFICATES, api_server.API_SERVER)
CA_OF_ROLE = {"server": CLIENT_CA, "peer": PEER_CA, "client": CLIENT_CA}

RENEW_HINT = "to issue a new one: `inv distribute`; no restart is needed"
CA_HINT = TaskHint.of(
    f"to replace the CA, after which {CLIENTS_NEED_NEW_CA}", "inv rotate-ca"
)
EXTERNAL_CA_HINT = (
    "put the CA's key into pki.dir, or have your CA sign requests:"
    " `inv gen-server-cert --requests`; then `inv deploy`"
)
EXTRA_CA_HINT = (
    "to trust its successor: `inv trust-ca FILE`; delete the old file once no client"
    " needs it, then `inv deploy`"
)
APPLICATION_HINT = "`inv client.renew {name}`; then copy its files to its host"
PROMETHEUS_HINT = (
    "`inv monitoring`; then copy all its files to Prometheus, and reload it"
)


@dataclass(frozen=True)
class Certificate:
    """A certificate in use, and how to renew it.

    Attributes:
        host: The member that uses it, or '' for one in pki.dir.
        is_renewable: Whether it is a member's, and distribute alone renews it.
    """

    kind: Kind
    file: str
    info: CertInfo
    hint: str
    host: str = ""
    is_renewable: bool = False

    @property
    def is_needed_by_members(self) -> bool:
        return self.kind in {"ca", "member"}

    @property
    def warn_from(self) -> datetime:
        """When warnings start. For a CA, allow time to give every client new files."""
        is_ca = self.kind in {"ca", "extra ca"}
        return near_expiry_from(self.info) if is_ca else renew_from(self.info)

    def has_expired(self, now: datetime) -> bool:
        return self.info.not_after <= now

    def reason(self, now: datetime) -> Reason:
        date = f"{self.info.not_after:%Y-%m-%d}"
        if self.has_expired(now):
            return Reason(f"{self.file} expired on {date}", self.hint, self.host)
        days = self.info.days_left(now)
        return Reason(
            f"{self.file} expires on {date}, days left: {days}", self.hint, self.host
        )


def expiring(certificates: Sequence[Certificate], now: datetime) -> list[Certificate]:
    """Return the certificates that have expired or deserve a warning.

    If a CA is due, omit the certificates that last as long as it does, and all of them
    once it has expired: only a new CA helps, and that replaces them too.
    """
    due = [item for item in certificates if now >= item.warn_from]
    cas = [item for item in due if item.kind == "ca"]
    if not cas:
        return due
    end = min(ca.info.not_after for ca in cas)
    return cas + [
        item
        for item in due
        if item.kind == "extra ca" or (now < end and item.info.not_after < end)
    ]


def in_use(run: Run, views: Views) -> list[Certificate]:
    """Return the readable certificates on the hosts and in pki.dir.

    status must work even if pki.dir is missing or damaged, and other checks report a
    file that cannot be read.
    """
    certificates: list[Certificate] = []
    for name, view in views.items():
        if _uses_tls(view, is_configured=run.config.cluster.tls):
            certificates += _on_host(run, name, view)
    if run.config.cluster.tls:
        with tolerate(OSError, UsageError):
            # Empty or unreachable hosts report no CA.
            if not any(item.kind == "ca" for item in certificates):
                for stem in (CLIENT_CA, PEER_CA):
                    certificates += _in_pki(run, "ca", f"{stem}.pem", CA_HINT)
            certificates += _of_clients(run)
        # The operator's certificate is not renewed before the takeover.
        if not any(CERTIFICATES.of(view).runtime.is_adopted for view in views.values()):
            hint = RENEW_HINT if _has_key(run, CLIENT_CA) else EXTERNAL_CA_HINT
            certificates += _in_pki(run, "operator", "client.pem", hint)
    return certificates


def _uses_tls(view: View, *, is_configured: bool) -> bool:
    """Return whether a member uses TLS, or ``is_configured`` if unknown."""
    stage = STAGE.of(view)
    return is_configured if stage is None else stage is not TlsStage.PLAIN


def _on_host(run: Run, name: str, view: View) -> Iterator[Certificate]:
    """Yield the member's certificates, their CAs, and the API server's certificate."""
    files = CERTIFICATES.of(view)
    runtime = files.runtime
    ca_hint = _with_runtime(CA_HINT, runtime)
    cas: dict[CertInfo, str] = {}
    for role, ca in CA_OF_ROLE.items():
        pem = files.pems.get(role, b"")
        hint = EXTERNAL_CA_HINT
        is_renewable = False
        if runtime.in_container or _has_key(run, ca):
            hint = _with_runtime(RENEW_HINT, runtime)
            is_renewable = not runtime.is_adopted
        with tolerate(PemError):
            info = inspect(pem)
            yield Certificate(
                "member", files.paths[role], info, hint, name, is_renewable
            )
            trusted = files.pems.get(ca, b"")
            # If the trusted CA did not sign it, the clients still depend on that CA.
            for issuer in issuers_of(pem, trusted) or [inspect(trusted)]:
                cas.setdefault(issuer, files.paths.get(ca, files.paths[role]))
    for info, path in cas.items():
        yield Certificate("ca", path, info, ca_hint, name)
    if server := api_server.API_SERVER.of(view):
        hint = api_server.renew_hint(runtime)
        with tolerate(PemError):
            info = inspect(server.certificate)
            yield Certificate("api server", server.description, info, hint, name)


def _with_runtime(hint: str, runtime: Runtime) -> str:
    """Adapt ``hint`` to a member whose files etcdops does not manage, or not yet."""
    if runtime.in_container:
        return runtime.change_hint
    return f"first run `inv deploy`; {hint}" if runtime.is_adopted else hint


def _has_key(run: Run, stem: str) -> bool:
    """Return False if pki.dir has this CA without its key."""
    with tolerate(OSError, UsageError):
        cas = dict(run.keystore.cas())
        if ca := cas.get(stem, cas[CLIENT_CA]):
            return ca.key_pem is not None
    return True


def _of_clients(run: Run) -> Iterator[Certificate]:
    """Yield the applications' and Prometheus's certificates, and the extra CAs."""
    keystore = run.keystore
    for path in sorted(keystore.directory.glob(f"{CLIENTS}/*/client.pem")):
        name = path.parent.name
        file = f"{CLIENTS}/{name}/client.pem"
        with tolerate(UsageError):
            if application.is_revoked(keystore, name):
                continue
            if application.read(keystore, name):
                hint = APPLICATION_HINT.format(name=name)
                yield from _in_pki(run, "application", file, hint)
            elif name == PROMETHEUS and needs_certificate(run.config):
                yield from _in_pki(run, "prometheus", file, PROMETHEUS_HINT)
    for directory in (extra_cas.FOR_CLIENTS, extra_cas.FOR_PEERS):
        for path in extra_cas.files_in(keystore, directory):
            file = f"{run.config.pki.dir}/{directory}/{path.name}"
            with tolerate(UsageError):
                cas = extra_cas.parse_file(keystore.read(path) or b"", path)
                for ca in cas:
                    info = inspect(to_pem([ca]))
                    label = f"{file} ({info.common_name})" if len(cas) > 1 else file
                    yield Certificate("extra ca", label, info, EXTRA_CA_HINT)


def _in_pki(run: Run, kind: Kind, file: str, hint: str) -> Iterator[Certificate]:
    with tolerate(UsageError):
        info = inspect(run.keystore.read(file) or b"")
        yield Certificate(kind, f"{run.config.pki.dir}/{file}", info, hint)
