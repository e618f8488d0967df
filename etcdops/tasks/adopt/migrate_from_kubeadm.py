"""deploy --from-kubeadm: etcd leaves the static pods of kubeadm, and goes on under
systemd with the same data, name and addresses.

An API server only knows the member on its own host. So the members move one after the
other, the leader last, while the other API servers serve. If a member does not come up,
or its API server does not, the member goes back into its pod.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from etcdops import host_scripts, paths
from etcdops.config.settings import LOOPBACK
from etcdops.config.types import HostPort
from etcdops.errors import Reason, Refused, Unhealthy
from etcdops.formats.etcd.runtime import Runtime
from etcdops.host_results import Answers
from etcdops.remote.cluster import handshake, health_gate, tls_checks
from etcdops.remote.cluster.query_members import ask_members
from etcdops.remote.cluster.rolling_restart import Rollback
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import HostFacts, read_facts
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, carry_out
from etcdops.remote.ssh import Host
from etcdops.tasks.deploy.deploy import deploy

STEP_SECONDS = 240  # systemd may take 90 s to stop etcd
USUAL_PKI = "/etc/kubernetes/pki"
IS_READY = b"GET /readyz HTTP/1.0\r\n\r\n"
# With 401, an API server tells nobody without a login whether it is ready.
GOOD = {"200", "401"}


def leave_kubeadm(run: Run) -> None:
    """``deploy``, also for members that are static pods of kubeadm."""
    reports = run.fleet.all(lambda host: _step(host, "look_at_control_plane"))
    planes = reports.map(Report)
    if cut_short := [name for name, plane in planes.items() if "cut_short" in plane]:

        def put_back() -> None:
            run.ui.step(f"Put {', '.join(cut_short)} back into the pod")
            _put_back(run, cut_short)

        change = "put etcd back into its pod, because its move was interrupted"
        step = Step.on(cut_short, f"{change}; then look again", put_back)
        if carry_out(run, [step], effects=()) is None:
            return
    facts = run.fleet.all(read_facts)
    pods = [name for name, fact in facts.items() if fact.runtime.in_container]
    preflight.refuse(
        reason
        for name in pods
        for reason in cannot_move(facts[name], len(run.config.names))
    )
    api_ports = {
        name: int(plane["api_port"])
        for name, plane in planes.items()
        if "api_port" in plane
    }
    if api_ports:
        preflight.refuse(tls_checks.hosts_without_forwarding(run))
    if pods and not run.dry_run:
        # deploy would start a member that is down as a service, without a way back
        health_gate.wait_healthy(run, look=health_gate.ask_ignoring_nospace)
        _wait_for_api_servers(run, api_ports)
    deploy(run, {name: _rollback(run, name, api_ports) for name in pods})
    if run.dry_run:
        return
    run.fleet.all(lambda host: _step(host, "stay_outside"))
    if api_ports:
        _tell_kubeadm(run, pki_folder(fact.runtime for fact in facts.values()))


def _rollback(run: Run, name: str, api_ports: Mapping[str, int]) -> Rollback:
    return Rollback(
        new="its systemd unit",
        old="its pod",
        serves_new=lambda: _serves(run, name, api_ports),
        undo=lambda: _put_back(run, [name]),
        verify=lambda: _wait_for_api_servers(run, api_ports),
    )


def pki_folder(runtimes: Iterable[Runtime]) -> str:
    """kubeadm's certificatesDir, which has the certificates of a pod in etcd/."""
    files = [runtime.certificate for runtime in runtimes if runtime.in_container]
    folders = (file.rpartition("/etcd/")[0] for file in files)
    return next(filter(None, folders), USUAL_PKI)


def _tell_kubeadm(run: Run, pki: str) -> None:
    """Say what the operator has to change in kubeadm, which this run cannot do."""
    run.ui.warn(
        "kubeadm still takes etcd for its own, so its next upgrade would fail; with the"
        " kubectl of an administrator, type:"
    )
    run.ui.line(f"`{command_for_kubeadm(run.config.client_urls, pki)}`")
    run.ui.warn(
        "kubeadm certs renew leaves out apiserver-etcd-client from then on; before it"
        " expires, make a new one and copy it as shown: `inv client.add kubernetes`"
    )
    run.ui.warn(
        "kubeadm reset would still delete the data of etcd: on these hosts, always add"
        " --skip-phases=remove-etcd-member"
    )


def command_for_kubeadm(urls: Sequence[str], pki: str = USUAL_PKI) -> str:
    """What replaces the section etcd in the configuration that kubeadm keeps in the
    cluster, by one line."""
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


def _step(host: Host, function: str) -> str:
    """Call a function of leave-kubeadm.sh."""
    return host.run(
        host_scripts.LEAVE_KUBEADM.then(function), timeout=STEP_SECONDS
    ).stdout


def _put_back(run: Run, names: Sequence[str]) -> None:
    run.fleet.all(lambda host: _step(host, "back_to_container"), names)
    health_gate.wait_healthy(run, look=health_gate.ask_ignoring_nospace)


def cannot_move(facts: HostFacts, members: int) -> Iterator[Refused]:
    """Why a static pod cannot become a service, in a cluster of so many ``members``."""
    if members == 2:
        yield facts.refused(
            "in a cluster of two members, writes stop while one of them moves",
            "add a third one first: `kubeadm join --control-plane`",
            kind="two-members",
        )
    folder = facts.runtime.data_dir
    home = facts.paths.get(paths.STATE_DIR)
    if home and home.kind == "link":
        folder = home.target
    if folder != paths.STATE_DIR:
        yield facts.refused(
            f"its data is in {folder}, and {paths.STATE_DIR} must be a folder with it",
            f"stop its pod; `mount --bind {folder} {paths.STATE_DIR}`; add that mount"
            " to /etc/fstab; start the pod with that folder",
            kind="data-in-other-folder",
        )
    yield from preflight.release.changed_since_adopt(facts)


def _serves(run: Run, name: str, api_ports: Mapping[str, int]) -> bool:
    """Whether the member can commit, and its API server is ready."""
    view = ask_members(run, [name]).get(name)
    own_port = {name: api_ports[name]} if name in api_ports else {}
    return bool(view and view.can_commit) and not _not_ready(_ask(run, own_port))


def _wait_for_api_servers(run: Run, api_ports: Mapping[str, int]) -> None:
    try:
        health_gate.wait_until(run, lambda: _ask(run, api_ports), _not_ready)
    except Unhealthy as error:
        hint = "on the host: crictl ps --all --name kube-apiserver"
        raise Unhealthy(error.message, hint=hint) from None


def _ask(run: Run, api_ports: Mapping[str, int]) -> Answers[str]:
    """What the API servers at these ports answer."""
    no_certificate = run.keystore.folder / "none"

    def ask(host: Host) -> str:
        at = HostPort(LOOPBACK, api_ports[host.name])
        answer = handshake.request(host, at, no_certificate, None, IS_READY)
        return answer.decode(errors="replace")

    return run.fleet.try_all(ask, api_ports)


def _not_ready(answers: Answers[str]) -> list[Reason]:
    reasons = {name: why_not_ready(answer) for name, answer in answers.items()}
    reasons |= {name: error.message for name, error in answers.errors.items()}
    return [Reason(why, host=name) for name, why in reasons.items() if why]


def why_not_ready(answer: str) -> str:
    """The reason in the ``answer`` of an API server to /readyz, '' if it is ready.

    Such as "HTTP/1.0 500 ...[+]ping ok\\n[-]etcd failed: reason withheld".
    """
    status = re.sub(r"^HTTP/\S+ |\r?\n.*", "", answer, flags=re.DOTALL)
    if status[:3] in GOOD:
        return ""
    failed = re.findall(r"^\[-\](\S+)", answer, re.MULTILINE)
    return f"its API server is not ready: {', '.join(failed) or status or 'no answer'}"
