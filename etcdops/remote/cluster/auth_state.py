"""Detect whether etcd's authentication is enabled."""

import base64
from collections.abc import Sequence
from dataclasses import dataclass

from etcdops.errors import OpsError
from etcdops.pki import read_certificate
from etcdops.pki.auth_record import AuthRecord
from etcdops.pki.layout import CLIENTS
from etcdops.remote.hosts.run_etcdctl import run_client
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tolerated import tolerate

# etcd 3.4 has no `auth status`, so log in as a nonexistent user instead. etcd rejects
# that only if authentication is enabled.
IS_ON_SCRIPT = r"""
said=$(ETCDCTL_USER=etcdops-nobody ETCDCTL_PASSWORD=none \
    $CLIENT --command-timeout=10s get etcdops 2>&1) ||
case $said in
*'invalid user ID or password'*) report on yes ;;
*) echo "$said" | grep -v '^{' | tail -n 1 >&2 && exit 1 ;;
esac
"""
STATE_SCRIPT = r"""
variable ETCD_CLIENT_CERT_AUTH
report required "$value"
certificate=$(sed -n '/BEGIN CERT/,/END CERT/p' $pair.pem 2>/dev/null | base64 -w0)
report certificate "$certificate"
"""


@dataclass(frozen=True)
class AuthState:
    """The authentication state of one member.

    Attributes:
        on: Whether authentication is enabled.
        accepts_certificates: Whether the member runs with client-cert-auth.
        common_name: The CN of etcdctl's certificate on the host, which etcd uses as the
            user name. Empty if there is no certificate.
    """

    on: bool
    accepts_certificates: bool
    common_name: str


def is_on(run: Run) -> bool:
    """Return whether authentication is enabled on any member.

    Raise ``HostsFailed`` if a member cannot be queried, since authentication might be
    enabled there.
    """
    return any(state.on for state in read_states(run).values())


def is_known_to_be_on(run: Run) -> bool:
    """Return whether any member that responds has authentication enabled.

    This is for restores, which must continue even if members are down.
    """
    return bool(query(run, run.names))


def query(run: Run, names: Sequence[str]) -> bool | None:
    """Return whether authentication is enabled, or None if none of ``names`` knows."""
    with tolerate(OpsError):
        if reports := run.fleet.try_all(
            lambda host: run_client(host, IS_ON_SCRIPT), names
        ):
            return any("on" in Report(report) for report in reports.values())
    return None


def update_record(run: Run, *, is_new: bool) -> None:
    """Record in pki.dir that authentication is on, if it was enabled in another way.

    A cluster with neither applications nor auth.user is not queried. One that
    ``is_new`` counts its auth revisions from 1 again, so a recorded one is dropped.
    """
    with tolerate(OpsError):  # pki.dir may be read-only
        keystore = run.keystore
        has_logins = run.config.auth.user or keystore.glob(CLIENTS, "*")
        record = AuthRecord.read(keystore)
        if is_new and record.disabled_at:
            AuthRecord().write(keystore.directory)
        elif has_logins and not record.enabled and query(run, run.names[:1]):
            AuthRecord(enabled=True).write(keystore.directory)


def is_owed_to_clients(run: Run) -> bool:
    """Return whether pki.dir has client certificates that authentication has limited.

    They stay valid in a new cluster, which must therefore enable it as well.
    """
    return bool(
        run.config.cluster.tls
        and run.keystore.glob(CLIENTS, "*")
        and AuthRecord.read(run.keystore).enabled
    )


def read_states(run: Run) -> dict[str, AuthState]:
    def read(host: Host) -> AuthState:
        values = Report(run_client(host, IS_ON_SCRIPT + STATE_SCRIPT))
        pem = base64.b64decode(values["certificate"])
        common_name = read_certificate.inspect(pem).common_name if pem.strip() else ""
        return AuthState("on" in values, values["required"] == "true", common_name)

    return run.fleet.all(read)
