"""Rules for the certificates on the hosts, on the members' ports, and in pki.dir."""

from collections.abc import Iterator
from datetime import datetime
from typing import TYPE_CHECKING

from etcdops import paths
from etcdops.errors import NoForwarding, Reason
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA
from etcdops.pki.layout import CLIENT_CA, PEER_CA
from etcdops.pki.read_certificate import PemError, general_name, inspect, san_texts
from etcdops.remote.hosts import preflight, tls_stage
from etcdops.remote.hosts.desired import CLIENT_CRL_VARIABLE, revocation_list
from etcdops.remote.hosts.resources import File, diff
from etcdops.remote.hosts.tls_stage import TlsStage
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rules.rule import Finding, FindingsAndSummary, Level, findings
from etcdops.tasks.monitoring import expiry
from etcdops.tasks.monitoring.expiry import RENEW_HINT
from etcdops.tolerated import report_tolerated

if TYPE_CHECKING:
    from etcdops.pki.read_certificate import CertInfo

TRUST_CHECKS = (
    preflight.trusted_cas.pki_of_other_cluster,
    preflight.trusted_cas.stale_pki,
    preflight.trusted_cas.member_has_stale_cas,
    preflight.trusted_cas.new_ca_not_loaded,
)
CA_FILES = {f"{CLIENT_CA}.pem", f"{PEER_CA}.pem"}  # in pki.dir


def certificates(cluster: Inspection) -> FindingsAndSummary:
    """Check the validity dates and names of the certificates and CAs on the hosts."""
    yield from validity_findings(cluster, "ca", "member", "operator", "extra ca")
    for name, host in cluster.hosts.items():
        # A member without TLS does not use its certificates.
        if tls_stage.of_host(host) is TlsStage.PLAIN:
            continue
        member = cluster.config.member(name)
        names = [*san_texts(map(general_name, cluster.config.pki.names_for(member)))]
        runtime = host.runtime
        renew = runtime.change_hint if runtime.in_container else RENEW_HINT
        for path, pem in host.certificates.items():
            info = read(pem)
            if info is None:
                yield Finding(
                    "error", f"{path} does not contain a certificate", name, renew
                )
                continue
            missing = ", ".join(wanted for wanted in names if wanted not in info.sans)
            # A client that connects by a missing name will reject the certificate.
            if path != paths.CLIENT and missing:
                actual = ", ".join(info.sans) or "no address"
                yield Finding(
                    "error",
                    f"{path} is not valid for {missing} (it covers {actual})",
                    name,
                    RENEW_HINT,
                )
    days = [
        certificate.info.days_left(cluster.now)
        for certificate in cluster.certificates
        if certificate.is_needed_by_members
    ]
    yield f"at least {min(days)} days left" if days else _no_tls_summary(cluster)


def served(cluster: Inspection) -> FindingsAndSummary:
    """Report ports that serve no certificate, or one that differs from the file."""
    ports = 0
    for name, host in cluster.hosts.items():
        member = cluster.config.member(name)
        for path, shown in host.served.items():
            port = (
                member.peer_endpoint if path == paths.PEER else member.client_endpoint
            ).port
            info = read(shown.certificate)
            disk = read(host.certificates.get(path, ""))
            ports += bool(info)
            if shown.unseen:
                yield Finding(
                    "note",
                    f"could not read the certificates on its ports: {shown.unseen}",
                    name,
                    NoForwarding.HINT,
                )
            elif shown.trouble:
                yield Finding(
                    "warning",
                    f"port {port} did not present a certificate: {shown.trouble}",
                    name,
                    "`inv status`",
                )
            elif info and disk and info.serial != disk.serial:
                yield Finding(
                    "error" if info.not_after <= cluster.now else "warning",
                    f"port {port} serves a different certificate from the one in"
                    f" {path}: valid from {info.not_before:%Y-%m-%d} to"
                    f" {info.not_after:%Y-%m-%d}, days left:"
                    f" {info.days_left(cluster.now)}",
                    name,
                    "to make etcd read the file: `inv restart`; if etcd uses other"
                    " files: `inv deploy`",
                )
    if ports:
        yield f"{ports} ports serve the certificates that are on disk"
    yield _no_tls_summary(cluster)


def trust(cluster: Inspection) -> FindingsAndSummary:
    """Report members that do not trust the CAs in pki.dir or have not loaded them."""
    is_known = False
    for host_state in cluster.desired.values():
        if host_state.pki:
            for reasons in TRUST_CHECKS:
                yield from findings(reasons(host_state.facts, host_state.pki))
        stage = tls_stage.of_host(host_state.facts)
        is_known |= bool(host_state.facts.ca_files) and stage is not TlsStage.PLAIN
    if cluster.peers_accept_client_certificates and not cluster.is_new:
        yield Finding(
            "note",
            "clients and members share one CA, so the peer ports also accept client"
            " certificates",
            hint=(
                f"to create separate CAs, after which {CLIENTS_NEED_NEW_CA}:"
                " `inv rotate-ca`"
            ),
        )
    yield (
        "every member trusts the CAs in pki.dir"
        if is_known
        else _no_tls_summary(cluster)
    )


def pki(cluster: Inspection) -> FindingsAndSummary:
    """Check the files in pki.dir, and report unfinished rotations.

    Report files that are missing, about to expire, or readable by other users.
    """
    where = cluster.config.pki.dir
    if error := cluster.pki_error:
        yield from findings([error], "restore this cluster's pki directory")
        return
    if rotation := cluster.ca_rotation:
        yield Finding("warning", f"not finished: {rotation}", hint=rotation.hint)
    if started := cluster.leaf_rotation_started:
        yield Finding(
            "warning",
            f"a rotation of all certificates, started at {started:%Y-%m-%d %H:%M} UTC,"
            " is not finished",
            hint="to finish it: `inv rotate-certs`",
        )
    missing = [item for item in cluster.pki_items if item.action == "make"]
    invalid = [
        item for item in cluster.pki_items if item.action not in {"make", "keep"}
    ]
    if missing and not cluster.hosts:  # the cluster may not exist yet
        yield Finding(
            "note",
            f"files missing from {where}: {len(missing)}",
            hint=(
                "if the cluster is new, create them: `inv deploy`; otherwise,"
                f" {preflight.trusted_cas.NEWEST_PKI_HINT}"
            ),
        )
    elif not cluster.is_new:
        # The first deploy creates an adopted cluster's certificates.
        if not any(host.runtime.is_adopted for host in cluster.hosts.values()):
            invalid += missing
        cas = [item for item in missing if item.path in CA_FILES]
        if cas:  # without the CAs, no task can renew the other files
            names = " and ".join(f"{where}/{item.path}" for item in cas)
            yield Finding(
                "error",
                f"cannot issue certificates for this cluster without {names}",
                hint=preflight.trusted_cas.NEWEST_PKI_HINT,
            )
            return
    for item in invalid:
        yield Finding(
            "warning",
            f"{where}/{item.path}: {item.why}",
            hint="to correct it: `inv distribute`",
        )
    if missing:
        yield f"deploy will create {len(missing)} files"
    if cluster.pki_items:
        yield f"{len(cluster.pki_items)} files in {where} are valid"
    yield _no_tls_summary(cluster)


def revoked(cluster: Inspection) -> FindingsAndSummary:
    """Check the revocation list.

    Report former members whose certificates are not revoked, and hosts where the list
    is missing or differs from pki.dir. Without the list, etcd rejects every client.
    """
    for name in cluster.former_members:
        yield Finding(
            "warning",
            f"{name} is not a member, but its certificates in {cluster.config.pki.dir}"
            " still grant access",
            hint=(
                "to revoke them and set aside any data on its host:"
                f" `inv remove-member {name}`"
            ),
        )
    using = [
        name
        for name, host in cluster.running.items()
        if host.running.get(CLIENT_CRL_VARIABLE) == paths.REVOKED
    ]
    for name in using:
        host_state = cluster.desired.get(name)
        if not host_state or not host_state.pki:
            continue
        lost = [
            *preflight.tls.revocation_list_lost(
                host_state.facts, host_state.pki.revoked
            )
        ]
        yield from findings(lost)
        listed = revocation_list(host_state)
        if (
            listed
            and not lost
            and diff([File(paths.REVOKED, listed)], host_state.facts)
        ):
            yield Finding(
                "error",
                f"{paths.REVOKED} is missing or differs from the list in pki.dir;"
                " without it, etcd rejects all clients",
                name,
                "to restore it without a restart: `inv distribute`",
            )
    if using:
        yield f"members with the revocation list: {len(using)}"
    yield "no running member uses the revocation list in pki.dir"


def clients(cluster: Inspection) -> FindingsAndSummary:
    """Report application certificates that expire soon or that members will reject."""
    reasons = [*application_reasons(cluster), *prometheus_reasons(cluster)]
    yield from findings(reasons, level="warning")
    if cluster.client_items:
        yield f"applications with a valid certificate: {len(cluster.client_items)}"
    if not cluster.pki_error:
        yield "no application has a certificate in pki.dir"


def application_reasons(cluster: Inspection) -> Iterator[Reason]:
    """Yield the applications' files that expire, or need renewal for another reason."""
    due = {item.file: item for item in cluster.expiring("application")}
    yield from (certificate.reason(cluster.now) for certificate in due.values())
    for name, items in cluster.client_items.items():
        for item in items:
            file = f"{cluster.config.pki.dir}/{item.path}"
            if file not in due:
                hint = expiry.APPLICATION_HINT.format(name=name)
                yield Reason(f"{file}: {item.why}", hint)


def prometheus_reasons(cluster: Inspection) -> Iterator[Reason]:
    if due := cluster.expiring("prometheus"):
        yield due[0].reason(cluster.now)
    elif why := cluster.prometheus_expiry:
        yield Reason(f"{cluster.config.pki.dir}/{why}", expiry.PROMETHEUS_HINT)


def days_left(pem: str, now: datetime) -> int | None:
    info = read(pem)
    return info.days_left(now) if info else None


def validity_findings(cluster: Inspection, *kinds: expiry.Kind) -> Iterator[Finding]:
    """Report certificates of these kinds that are expired, due, or not yet valid."""
    now = cluster.now
    for certificate in cluster.expiring(*kinds):
        level: Level = "error" if certificate.has_expired(now) else "warning"
        yield from findings([certificate.reason(now)], level=level)
    for certificate in cluster.certificates:
        start = certificate.info.not_before
        if certificate.kind in kinds and start > now:
            yield Finding(
                "error",
                f"{certificate.file} is not valid before {start:%Y-%m-%d %H:%M} UTC",
                certificate.host,
                f"check the clocks of the hosts; {certificate.hint}",
            )


def read(pem: str) -> CertInfo | None:
    try:
        return inspect(pem.encode())
    except PemError as error:
        report_tolerated(error)
        return None


def _no_tls_summary(cluster: Inspection) -> str:
    if cluster.config.cluster.tls:
        return ""
    return "the cluster uses plain http, without certificates"
