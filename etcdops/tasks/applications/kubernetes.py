"""Detect Kubernetes, assess how a change affects it, and wait for it to recover.

Once its /readyz check passes, each API server writes the key masterleases/ADDRESS every
ten seconds. These keys therefore show which API servers work, even on hosts that
etcdops cannot reach.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Self

from cryptography import x509

from etcdops.errors import Reason, Refused
from etcdops.output import printable
from etcdops.pki.ca_rollover import CaRollover
from etcdops.remote.hosts.tls_stage import HTTP, HTTPS
from etcdops.remote.runs.client_impact import ClientImpact, Effect, KeyEdit, Revoked
from etcdops.remote.runs.run import Run
from etcdops.tasks.adopt.migrate_from_kubeadm import (
    DEFAULT_KUBEADM_PKI,
    external_etcd_command,
)
from etcdops.tasks.applications import api_server, state_keys
from etcdops.tasks.applications.api_server import ApiServer
from etcdops.tasks.applications.base import KeysByName, RecoveryStatus, wait_at_most

MAX_WAIT = 180  # seconds; the kubelet backs off after each failure of a pod
SYSTEM_NAMESPACE_KEY = "namespaces/kube-system"
# The value ends up in a shell command, so accept only a plain path.
CERTIFICATES_DIR = re.compile(r"^certificatesDir: ([\w/.-]+)$", re.MULTILINE)
NEW_FILES_HINT = (
    "`inv client.add kubernetes`; copy its three files as described in the generated"
    " kubeadm.yaml, and restart the API servers one at a time"
)


@dataclass(frozen=True)
class Kubernetes:
    """A Kubernetes cluster, as described by its keys.

    Attributes:
        prefix: The prefix of its keys, such as /registry/.
        servers: The addresses of its API servers.
        kubeadm_manages_etcd: Whether kubeadm is configured to run etcd itself.
        pki: The ``certificatesDir`` in kubeadm's configuration.
        accepts_any_server: One ready API server is enough, because ``servers`` comes
            from a snapshot and may be out of date.
    """

    prefix: str
    servers: Collection[str]
    kubeadm_manages_etcd: bool = False
    pki: str = DEFAULT_KUBEADM_PKI
    accepts_any_server: bool = False

    @classmethod
    def find(cls, keys: KeysByName) -> Self | None:
        namespace_keys = [
            name for name in keys if name.endswith(f"/{SYSTEM_NAMESPACE_KEY}")
        ]
        if not namespace_keys:
            return None
        prefix = min(namespace_keys, key=len).removesuffix(SYSTEM_NAMESPACE_KEY)
        config = keys.get(f"{prefix}configmaps/kube-system/kubeadm-config")
        text = config.value.decode(errors="replace") if config else ""
        has_etcd = "\netcd:\n  local:" in text
        pki = next(iter(CERTIFICATES_DIR.findall(text)), DEFAULT_KUBEADM_PKI)
        return cls(prefix, _servers_renewed_since(0, prefix, keys), has_etcd, pki)

    @classmethod
    def after_restore_of(cls, restored: KeysByName, current: KeysByName) -> Self | None:
        """Return the cluster in the ``restored`` keys, with its current API servers."""
        from_snapshot = cls.find(restored)
        running = cls.find(current)
        if from_snapshot and running and running.servers:
            return replace(from_snapshot, servers=running.servers)
        return from_snapshot and replace(from_snapshot, accepts_any_server=True)

    def __str__(self) -> str:
        servers = printable(", ".join(self.servers))
        return f"Kubernetes (API servers: {servers})" if servers else "Kubernetes"

    def assess_impact(self, run: Run, effect: Effect) -> Iterator[Reason | Refused]:
        match effect:
            case ClientImpact.OUTAGE:
                yield Reason(
                    f"{self} cannot serve requests without etcd; pods keep running"
                )
            case Revoked(name, prefix) if self.prefix.startswith(prefix):
                yield Reason(f"{self} will stop working if it logs in as {name}")
            case KeyEdit() if effect.touches(self.prefix):
                yield Reason(
                    f"{self} stores its objects there, and this change bypasses its"
                    " validation and finalizers",
                    "use kubectl to change them safely",
                )
            case ClientImpact.COMPACTION:
                yield Reason(
                    f"{self} still needs the last few minutes of history: list"
                    " requests in progress may fail, and their clients will have to"
                    " restart them"
                )
            case (
                ClientImpact.CLOSED_PORT
                | ClientImpact.CLOSED_HTTP
                | ClientImpact.CLOSED_HTTPS
            ):
                yield Reason(
                    f"{self} will stop working unless --etcd-servers has the new"
                    " endpoints",
                    f"they are {','.join(_new_endpoints(run, effect))}",
                )
            case ClientImpact.NEW_CA:
                yield Reason(
                    f"{self} will stop working unless it gets new files before stages"
                    " 2 and 3",
                    NEW_FILES_HINT,
                )
            case ClientImpact.NEW_CA_SIGNS | ClientImpact.OLD_CA_ENDS:
                new_ca = CaRollover(run.keystore).new_issuer(run.now())
                yield from ca_rotation_refusals(
                    api_server.find_on_hosts(run), new_ca, effect
                )

    def wait(self, run: Run, seconds: float | None = None) -> Iterator[RecoveryStatus]:
        if not self.servers:
            yield RecoveryStatus(
                False, "Kubernetes: no API server is registered in etcd"
            )
            return
        first_revision = 0

        def ready_servers() -> list[str]:
            nonlocal first_revision
            reading = state_keys.read_prefixes(run, [f"{self.prefix}masterleases/"])
            if not reading:
                return []
            first_revision = first_revision or reading.revision
            return _servers_renewed_since(first_revision, self.prefix, reading.keys)

        def blockers(servers: Collection[str]) -> list[Reason]:
            if servers and self.accepts_any_server:
                return []
            unready = printable(", ".join(sorted({*self.servers} - {*servers})))
            return (
                [Reason(f"the API server at {unready} is not ready")] if unready else []
            )

        timeout = MAX_WAIT if seconds is None else seconds
        servers = wait_at_most(run, ready_servers, blockers, timeout)
        for reason in blockers(servers):
            advice = Reason(
                "Kubernetes: read the log of that API server, or restart it"
            )
            yield RecoveryStatus(False, f"Kubernetes: {reason.message}", [advice])
            return
        names = printable(", ".join(servers))
        yield RecoveryStatus(True, f"Kubernetes: the API servers are ready: {names}")

    def left_to_do(self, run: Run, *, in_pods: bool) -> Iterator[Reason]:
        """Yield the operator's remaining steps after a restore.

        ``in_pods`` means that kubeadm runs the members, so the API servers have
        restarted with them.
        """
        nodes = "every other node" if in_pods else "every node"
        yield Reason(
            "Kubernetes: pods that are not in the snapshot may still be running; on"
            f" {nodes}",
            "`systemctl restart kubelet`",
        )
        if self.kubeadm_manages_etcd and not in_pods:
            yield Reason(
                "the restored kubeadm configuration says that kubeadm manages etcd, so"
                " its next upgrade would fail",
                f"`{external_etcd_command(run.config.client_urls, self.pki)}`",
            )


def _new_endpoints(run: Run, effect: Effect) -> list[str]:
    """Return the client URLs that will be valid after ``effect``.

    If a single run enables or disables TLS completely, config.yaml still has the old
    scheme, so derive the new one from the effect.
    """
    if effect is ClientImpact.CLOSED_PORT:
        return run.config.client_urls
    scheme = HTTPS if effect is ClientImpact.CLOSED_HTTP else HTTP
    return [member.client_endpoint.url(scheme) for member in run.config.members]


def _servers_renewed_since(revision: int, prefix: str, keys: KeysByName) -> list[str]:
    """Return the API servers that have renewed their lease key after ``revision``."""
    directory = f"{prefix}masterleases/"
    return sorted(
        name.removeprefix(directory)
        for name, key in keys.items()
        if name.startswith(directory) and key.changed > revision
    )


def ca_rotation_refusals(
    servers: Mapping[str, ApiServer], new_ca: x509.Certificate, stage: Effect
) -> Iterator[Refused]:
    """Yield a refusal for each API server that this rotation stage would lock out."""
    for host, server in servers.items():
        hint = NEW_FILES_HINT
        if not server.trusts(new_ca):
            why = f"{server.ca_file} does not contain the new CA"
        elif stage is ClientImpact.OLD_CA_ENDS and not server.is_signed_by(new_ca):
            why = f"{server.certificate_file} is not signed by the new CA"
        elif stage is ClientImpact.NEW_CA_SIGNS and not server.has_read_ca:
            why = f"it has not read {server.ca_file} yet"
            hint = (
                f"restart it while the others serve: `inv ssh {host} kill {server.pid}`"
            )
        else:
            continue
        yield Refused(
            f"the next stage would lock out its API server: {why}",
            host=host,
            hint=f"{hint}; then run the same command again",
            kind="api-server-not-ready",
        )
