"""The rotate-certs task: replace certificates regardless of age, without a restart."""

import time
from dataclasses import replace

from etcdops.errors import Refused, Unhealthy
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.output import count
from etcdops.pki.layout import CLIENTS
from etcdops.remote.cluster import (
    certificates,
    excluded_hosts,
    health_gate,
    host_changes,
    tls_checks,
)
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.facts import Facts, views_of
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import phases, trust_changes
from etcdops.tasks.deploy.plan import DeployPlan, plan_deploy


def rotate_certs(run: Run) -> None:
    """Issue new certificates for the members and the operator, and install them.

    A marker file stays in pki.dir until every port serves its new certificate. If the
    run is interrupted, the next one continues without issuing any certificate twice.
    """
    started = time.monotonic()
    facts = inspect_cluster(run)
    keystore = run.keystore.for_rotation()
    run = run.derive(keystore=keystore)
    plan = _plan(run, facts)
    preflight.refuse(tls_checks.hosts_without_forwarding(run))
    run.announce(ClientImpact.INTERRUPTION)
    phases.confirm_overwrites(run, plan)
    phases.record_plan(run, plan)
    if run.dry_run:
        return
    keystore.start_rotation(run.now())
    certificates.issue(run, facts)
    send_certificates(run, facts, _plan(run, facts).changes)
    keystore.finish_rotation()
    excluded_hosts.report_excluded(run)
    seconds = time.monotonic() - started
    run.ui.result(
        f"done in {seconds:.1f} s: replaced the members' certificates and yours, and"
        f" both ports of {count(len(facts), 'member')} serve the new ones"
    )
    run.ui.line("the old keys stay valid; if one has leaked: `inv rotate-ca`")
    if any((keystore.directory / CLIENTS).glob("*")):
        run.ui.line(
            "application certificates are unchanged; to renew one:"
            " `inv client.renew NAME`"
        )


def _plan(run: Run, facts: Facts) -> DeployPlan:
    """Plan the changes, leaving the trusted CAs alone if pki.dir is stale."""
    plan = plan_deploy(run, facts, desired.distribute)
    hosts = trust_changes.affected_hosts(plan.changes, facts) if run.sync.stale else []
    return replace(
        plan, changes=trust_changes.without_trust_changes(plan.changes, hosts)
    )


def inspect_cluster(run: Run) -> Facts:
    """Return the facts of every host.

    Raise ``Refused`` unless there is a cluster whose certificates and CAs can be
    replaced.
    """
    certificates.require_tls(run)
    facts = phases.inspect_and_check(run)
    if not any(fact.has_data for fact in facts.values()):
        raise Refused(
            "there is no cluster here yet",
            hint="to create one, with its CAs and certificates: `inv deploy`",
            kind="no-cluster",
        )
    preflight.refuse_hosts(facts, preflight.tls.peer_port_without_tls)
    return facts


def send_certificates(run: Run, facts: Facts, changes: Changes) -> None:
    """Send each member its certificates, and wait until its ports serve them.

    Update a healthy cluster one member at a time, with a health gate after each. Update
    an unhealthy cluster all at once: if expired certificates are the cause, no member
    can recover on its own.
    """
    groups = [[name] for name in changes]
    views = views_of(facts).map(View.without_nospace)
    if not check_health(run.config.names, views):
        groups = [list(changes)]
    for number, names in enumerate(groups, 1):
        run.check_canary()
        due = {name: changes[name] for name in names}
        with run.ui.position(number, len(groups)):
            run.ui.changes("Change", due)
        host_changes.push(run, due)
        stopped = [name for name in names if not facts[name].is_running]
        if stopped:
            raise Unhealthy(
                "the new certificates are installed, but not tested: etcd is not"
                f" running on {', '.join(stopped)}",
                hint=(
                    "`inv start`; then, to test them without issuing new ones:"
                    f" `{run.command}`"
                ),
            )
        health_gate.wait_healthy(run, poll=health_gate.query_ignoring_nospace)
        tls_checks.wait_for_certificates(run, *names)
