"""``deploy --from-kubeadm``: move etcd from kubeadm's static pods to systemd.

Each member keeps its data, name and addresses. An API server connects only to the
member on its own host, so the members move one at a time, the leader last, while the
other API servers keep serving. If a member or its API server does not come back up, the
member is rolled back to its pod.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from etcdops import host_scripts, paths
from etcdops.config.settings import LOOPBACK
from etcdops.config.types import HostPort
from etcdops.errors import Reason, Refused, Unhealthy
from etcdops.formats.etcd.runtime import CONTAINERS, Runtime
from etcdops.host_results import HostResults
from etcdops.remote.cluster import handshake, health_gate, tls_checks
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.rolling_restart import Rollback
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import HostFacts, read_facts
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.remote.ssh import Host
from etcdops.tasks.deploy.deploy import deploy

STEP_TIMEOUT = 240  # systemd may take 90 s to stop etcd
DEFAULT_KUBEADM_PKI = "/etc/kubernetes/pki"
READYZ_REQUEST = b"GET /readyz HTTP/1.0\r\n\r\n"
# An API server that rejects anonymous requests (401) does not reveal whether it is
# ready, so it is assumed to be.
READY_STATUS_CODES = {"200", "401"}


def migrate_from_kubeadm(run: Run) -> None:
    """Run ``deploy``, and migrate any members that are kubeadm static pods."""
    reports = run.fleet.all(
        lambda host: _run_script_function(host, "look_at_control_plane")
    )
    control_planes = reports.map(Report)
    if interrupted := [
        name for name, plane in control_planes.items() if "cut_short" in plane
    ]:

        def restore_pods() -> None:
            run.ui.step(f"Put {', '.join(interrupted)} back into the pod")
            _restore_pods(run, interrupted)

        change = "put etcd back into its pod, because its move was interrupted"
        step = Step.on(
            interrupted, f"{change}; then inspect the hosts again", restore_pods
        )
        if execute_plan(run, [step], effects=()) is None:
            return
    facts = run.fleet.all(read_facts)
    pods = [name for name, fact in facts.items() if fact.runtime.in_container]
    preflight.refuse(
        reason
        for name in pods
        for reason in migration_refusals(facts[name], len(run.config.names))
    )
    api_ports = {
        name: int(plane["api_port"])
        for name, plane in control_planes.items()
        if "api_port" in plane
    }
    if api_ports:
        preflight.refuse(tls_checks.hosts_without_forwarding(run))
    if pods and not run.dry_run:
        # deploy would start a member that is down as a service, with no rollback.
        health_gate.wait_healthy(run, poll=health_gate.query_ignoring_nospace)
        _wait_for_api_servers(run, api_ports)
    deploy(run, {name: _rollback(run, name, api_ports) for name in pods})
    if run.dry_run:
        return
    run.fleet.all(lambda host: _run_script_function(host, "stay_outside"))
    if api_ports:
        _warn_about_kubeadm(
            run, kubeadm_pki_dir(fact.runtime for fact in facts.values())
        )


def _rollback(run: Run, name: str, api_ports: Mapping[str, int]) -> Rollback:
    return Rollback(
        new="its systemd unit",
        old="its pod",
        is_serving_new=lambda: _is_serving(run, name, api_ports),
        undo=lambda: _restore_pods(run, [name]),
        verify=lambda: _wait_for_api_servers(run, api_ports),
    )


def kubeadm_pki_dir(runtimes: Iterable[Runtime]) -> str:
    """Return kubeadm's certificatesDir, which has the pods' certificates in etcd/."""
    files = [runtime.certificate for runtime in runtimes if runtime.in_container]
    directories = (file.rpartition("/etcd/")[0] for file in files)
    return next(filter(None, directories), DEFAULT_KUBEADM_PKI)


def _warn_about_kubeadm(run: Run, pki: str) -> None:
    """Tell the operator about the kubeadm changes that this run cannot make."""
    run.ui.warn(
        "kubeadm still assumes that it manages etcd, so its next upgrade would fail;"
        " as a Kubernetes administrator, run:"
    )
    run.ui.line(f"`{external_etcd_command(run.config.client_urls, pki)}`")
    run.ui.warn(
        "kubeadm certs renew will then skip apiserver-etcd-client; before it expires,"
        " issue a new one and copy it as shown: `inv client.add kubernetes`"
    )
    run.ui.warn(
        "kubeadm reset would still delete etcd's data: on these hosts, always add"
        " --skip-phases=remove-etcd-member"
    )


def external_etcd_command(urls: Sequence[str], pki: str = DEFAULT_KUBEADM_PKI) -> str:
    """Return a shell command that switches kubeadm's ConfigMap to an external etcd."""
    external = {
        "endpoints": urls,
        "caFile": f"{pki}/etcd/ca.crt",
        "certFile": f"{pki}/apiserver-etcd-client.crt",
        "keyFile": f"{pki}/apiserver-etcd-client.key",
    }
    section = json.dumps({"external": external})  # JSON is YAML
    return (
        "kubectl -n kube-system get configmap kubeadm-config -o yaml | sed -e"
        " '/^    etcd:/,/^    [a-z]/{/^      /d}' -e"
        f" 's#^    etcd:.*#    etcd: {section}#' | kubectl replace -f -"
    )


def _run_script_function(host: Host, function: str) -> str:
    """Call a function of leave-kubeadm.sh."""
    return host.run(
        host_scripts.LEAVE_KUBEADM.then(function), timeout=STEP_TIMEOUT
    ).stdout


def _restore_pods(run: Run, names: Sequence[str]) -> None:
    run.fleet.all(lambda host: _run_script_function(host, "back_to_container"), names)
    health_gate.wait_healthy(run, poll=health_gate.query_ignoring_nospace)


def migration_refusals(facts: HostFacts, member_count: int) -> Iterator[Refused]:
    """Yield the reasons why a static pod cannot become a systemd service."""
    if member_count == 2:
        yield facts.refused(
            "in a two-member cluster, writes stop while one of them moves",
            "add a third one with kubeadm, and adopt the cluster again: see"
            f" {CONTAINERS}",
            kind="two-members",
        )
    directory = facts.runtime.data_dir
    state_dir = facts.paths.get(paths.STATE_DIR)
    if state_dir and state_dir.kind == "link":
        directory = state_dir.target
    if directory != paths.STATE_DIR:
        yield facts.refused(
            f"its data is in {directory}, but must be in the directory"
            f" {paths.STATE_DIR}",
            "etcdops cannot move it, so leave etcd in its pods",
            kind="data-in-other-folder",
        )
    yield from preflight.release.changed_since_adopt(facts)


def _is_serving(run: Run, name: str, api_ports: Mapping[str, int]) -> bool:
    """Return whether the member can commit and its API server is ready."""
    view = query_members(run, [name]).get(name)
    own_port = {name: api_ports[name]} if name in api_ports else {}
    return bool(view and view.can_commit) and not _readiness_blockers(
        _query_api_servers(run, own_port)
    )


def _wait_for_api_servers(run: Run, api_ports: Mapping[str, int]) -> None:
    try:
        health_gate.wait_until(
            run, lambda: _query_api_servers(run, api_ports), _readiness_blockers
        )
    except Unhealthy as error:
        hint = "on the host: crictl ps --all --name kube-apiserver"
        raise Unhealthy(error.message, hint=hint) from None


def _query_api_servers(run: Run, api_ports: Mapping[str, int]) -> HostResults[str]:
    """Return each API server's response to /readyz."""
    no_certificate = run.keystore.directory / "none"

    def query(host: Host) -> str:
        endpoint = HostPort(LOOPBACK, api_ports[host.name])
        response = handshake.request(
            host, endpoint, no_certificate, None, READYZ_REQUEST
        )
        return response.decode(errors="replace")

    return run.fleet.try_all(query, api_ports)


def _readiness_blockers(responses: HostResults[str]) -> list[Reason]:
    reasons = {name: not_ready_reason(response) for name, response in responses.items()}
    reasons |= {name: error.message for name, error in responses.errors.items()}
    return [Reason(why, host=name) for name, why in reasons.items() if why]


def not_ready_reason(response: str) -> str:
    """Return why an API server is not ready, or '' if it is.

    ``response`` is its HTTP response to /readyz, which has a line such as "[-]etcd
    failed: reason withheld" for each failed check.
    """
    status = re.sub(r"^HTTP/\S+ |\r?\n.*", "", response, flags=re.DOTALL)
    if status[:3] in READY_STATUS_CODES:
        return ""
    failed = re.findall(r"^\[-\](\S+)", response, re.MULTILINE)
    return f"its API server is not ready: {', '.join(failed) or status or 'no answer'}"
