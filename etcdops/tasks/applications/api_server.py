"""Inspect the etcd credentials of a Kubernetes API server on a member's host."""

from base64 import b64decode
from dataclasses import dataclass

from cryptography import x509

from etcdops import host_scripts
from etcdops.formats.etcd.runtime import Runtime
from etcdops.pki.read_certificate import PARSE_ERRORS, signed_by
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run

RENEW_IN_POD_HINT = "on that host: `kubeadm certs renew apiserver-etcd-client`"
RENEW_HINT = (
    "to issue a new one: `inv client.add kubernetes`; the generated kubeadm.yaml"
    " explains where to copy it"
)


@dataclass(frozen=True)
class ApiServer:
    """The client certificate and the CAs with which an API server connects to etcd.

    Attributes:
        pid: The process ID, or '' if the server is not running.
        has_read_ca: False if the CA file has changed since the server started. The
            server reads the CA file only at startup, but rereads its client certificate
            for every connection.
    """

    certificate_file: str
    certificate: bytes
    ca_file: str
    cas: bytes
    pid: str = ""
    has_read_ca: bool = True

    @property
    def description(self) -> str:
        """The certificate as the subject of a message about the server's host."""
        return f"its API server's certificate, {self.certificate_file},"

    def trusts(self, ca: x509.Certificate) -> bool:
        return ca in _load_certificates(self.cas)

    def is_signed_by(self, ca: x509.Certificate) -> bool:
        return any(signed_by(leaf, ca) for leaf in _load_certificates(self.certificate))


def renew_hint(runtime: Runtime) -> str:
    return RENEW_IN_POD_HINT if runtime.in_container else RENEW_HINT


def _load_certificates(pem: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(pem)
    except PARSE_ERRORS:
        return []


def parse(report: Report) -> ApiServer | None:
    """Return the API server in ``report``, or None if the host has none."""
    if not report.of_kind("api_certificate"):
        return None
    [(certificate_file, certificate)] = report.of_kind("api_certificate")
    [(ca_file, cas)] = report.of_kind("api_ca")
    [(pid, started_after_change)] = report.of_kind("api_process") or [["", "0"]]
    return ApiServer(
        certificate_file,
        b64decode(certificate),
        ca_file,
        b64decode(cas),
        pid,
        has_read_ca=int(started_after_change) >= 0,
    )


API_SERVER = Probe(parse, host_scripts.API_SERVER_LOGIN)


def find_on_hosts(run: Run) -> dict[str, ApiServer]:
    """Return the API servers by host, and warn about hosts that do not respond."""
    responses = run.fleet.try_all(
        lambda host: parse(Report(host.run(host_scripts.API_SERVER_LOGIN).stdout))
    )
    for error in responses.errors.values():
        run.ui.warn(f"{error}; could not check for an API server there")
    return {name: server for name, server in responses.items() if server}
