"""The enable-tls and disable-tls tasks: switch a running cluster to or from TLS.

The members move through the stages in ``TlsStage`` with rolling restarts. In the
intermediate stages, the client port serves both HTTP and HTTPS for as long as the
operator needs to migrate the clients.

The plan is based on the members' current stages, so running the task again continues an
interrupted switch.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from etcdops import paths
from etcdops.config import edit_config
from etcdops.errors import Refused
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.quorum_and_leader import leader_last
from etcdops.formats.etcd.releases import serves_http_and_https
from etcdops.host_results import HostResults
from etcdops.pki import ca_rollover
from etcdops.pki.client_advice import RESTART_APPLICATION
from etcdops.remote.cluster import (
    auth_state,
    certificates,
    compare_data,
    health_gate,
    host_changes,
    tls_checks,
)
from etcdops.remote.cluster.canary import Canary, running_canary
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.rolling_restart import (
    Rollback,
    one_by_one,
    restart_and_wait,
    restart_member,
)
from etcdops.remote.hosts import desired, preflight, tls_stage
from etcdops.remote.hosts.facts import HostFacts, read_facts, views_of
from etcdops.remote.hosts.resources import Change, diff
from etcdops.remote.hosts.tls_stage import HTTP, HTTPS, TlsStage
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import (
    Step,
    execute_plan,
    host_lines,
    plan_lines,
    run_steps,
)
from etcdops.tasks.clients import lockout_checks
from etcdops.tasks.members import member_list


def enable_tls(run: Run, *, close_http: bool) -> None:
    """Enable TLS for peers and clients. With ``close_http``, also stop serving HTTP."""
    change = plan(run, TlsStage.TLS if close_http else TlsStage.PEERS)
    if close_http and change.is_due:
        is_plain = TlsStage.PLAIN in change.stages.values()
        who = " (which all clients currently use)" if is_plain else ""
        run.announce(ClientImpact.CLOSED_HTTP)
        run.confirm(
            f"The members will stop serving plain http{who}, one at a time: clients"
            " must then use https",
            change.facts,
        )
    _apply_change(change)


def disable_tls(run: Run, *, close_https: bool) -> None:
    """Disable TLS for peers, and serve HTTP to clients.

    With ``close_https``, also stop serving HTTPS.
    """
    change = plan(run, TlsStage.PLAIN if close_https else TlsStage.BOTH)
    if auth_state.is_on(run):
        preflight.refuse(lockout_checks.lockouts_without_tls(run, change.facts))
    if change.is_due:
        if close_https:
            run.announce(ClientImpact.CLOSED_HTTPS)
        https_warning = (
            "; the members will stop serving https, one at a time: clients must then"
            " use http"
            if close_https
            else ""
        )
        run.confirm(
            "Without TLS, others on the network can read the data of cluster"
            f" {run.config.cluster.name}, and change it without a"
            f" certificate{https_warning}",
            change.facts,
        )
    _apply_change(change)


def plan(run: Run, goal: TlsStage) -> TlsChange:
    """Inspect the hosts and plan the switch. Raise ``Refused`` if it is unsafe."""
    run.announce_inspection()
    facts = run.fleet.all(read_facts)
    preflight.refuse(preflight.for_tls_change(run.config, facts))
    change = TlsChange(run, goal, facts, _find_failed_member(run, facts))
    preflight.refuse(_refusals(change))
    host_changes.warn_of_drift(run, facts)
    if run.config.cluster.tls != change.tls:
        # Prepare the edit without writing it, to fail early if it is impossible.
        edit_config.change_settings(run.config, {"cluster.tls": change.tls})
    if len(run.names) == 2 and change.is_due:
        raise Refused(
            "a two-member cluster is unavailable while either member restarts",
            hint=(
                "stop all writers; `inv backup`; change cluster.tls in config.yaml;"
                " then, losing any write after that backup: `inv restore latest`"
            ),
            kind="two-members",
        )
    return change


def _find_failed_member(run: Run, facts: HostResults[HostFacts]) -> dict[str, TlsStage]:
    """Return the member that an interrupted switch left down, and its previous stage.

    The result is empty if the cluster is healthy. Raise ``Refused`` if the cluster is
    unhealthy for any other reason, or if several members are down.
    """
    views = facts.map(lambda fact: fact.view.without_nospace())
    verdict = check_health(run.config.names, views)
    if verdict:
        return {}
    down = [name for name, view in views.items() if not view.healthy]
    if len(down) == 1:
        others = facts.without(down).values()
        before = tls_stage.previous(facts[down[0]], others)
        if before is not None:
            return {down[0]: before}
    raise verdict.refusal()


def _refusals(change: TlsChange) -> Iterator[Refused]:
    config = change.run.config
    version = config.cluster.version
    serves_both = change.due(TlsStage.BOTH) or change.due(TlsStage.PEERS)
    if serves_both and not serves_http_and_https(version):
        yield Refused(
            f"with etcd {version}, a member that serves both http and https sometimes"
            " fails to respond over http after it starts",
            hint=(
                "first upgrade to 3.4.25, 3.5.8 or newer: `inv upgrade`; or stop all"
                " writers; `inv backup`; change cluster.tls in config.yaml; then,"
                " losing any write after that backup: `inv restore latest`"
            ),
            kind="http-unreliable",
        )
    if ca_rollover.current_stage(config.resolve(config.pki.dir)):
        yield Refused(
            "a CA rotation is in progress",
            hint="to finish it: `inv rotate-ca`",
            kind="rotation-under-way",
        )
    host_states = [
        change.desired_host(name, stage) for name, stage in change.stages.items()
    ]
    # The restarts must not apply other changes, which a rollback could not undo.
    for host_state in host_states:
        if not host_state.facts.is_running:
            continue
        if why := desired.restart_reason(host_state, sends_cas=change.tls):
            yield host_state.facts.refused(
                f"a restart would change more than TLS: {why}",
                "first run `inv deploy`",
                kind="other-changes",
            )
    for host_state in host_states:
        # Skip members without TLS, whose unused certificates are simply replaced.
        if change.tls and host_state.stage and host_state.pki:
            yield from preflight.trusted_cas.pki_mismatch(
                host_state.facts, host_state.pki
            )


def _apply_change(change: TlsChange) -> None:
    """Execute the plan, and report what clients need from now on."""
    is_done = change.is_done
    effects = [ClientImpact.RESTARTS] if change.is_due else []
    seconds = execute_plan(change.run, change.steps(), effects=effects)
    if seconds is None:
        return
    config = change.run.config
    ui = change.run.ui
    tls = config.cluster.tls
    unfinished = tls_stage.unfinished_change(change.stages, tls)
    outcome = "nothing to do" if is_done else f"done in {seconds:.1f} s"
    document = {
        "transport": {
            name: stage.name.lower() for name, stage in change.stages.items()
        },
        "restarts": change.restarts,
        "seconds": 0.0 if is_done else round(seconds, 1),
        "canary": change.run.canary_report,
    }

    def show() -> None:
        if unfinished is None:
            size = len(config.names)
            members_use = "1 member uses" if size == 1 else f"{size} members use"
            ui.result(f"{outcome}: {members_use} {tls_stage.final(tls)}")
            return
        ui.result(f"{outcome}: {unfinished.message}")
        if tls:
            urls = ",".join(
                member.client_endpoint.url(HTTPS) for member in config.members
            )
            ui.result(f"a client needs  endpoints    {urls}")
            ui.result(f"                CA           {config.pki.dir}/ca.pem")
            ui.result(
                "                certificate  one per client; to issue one:"
                " `inv client.add NAME --unenforced`"
            )
            ui.result(f"then {RESTART_APPLICATION}")
        ui.result(unfinished.hint)

    if tls and not is_done:
        certificates.show_expiry(change.run)
    change.run.emit(document, show)


@dataclass
class TlsChange:
    """A planned switch of all members to the TLS stage ``goal``.

    Attributes:
        facts: The host facts, which are refreshed as the steps run.
        failed: The member that an interrupted switch left down, if any, mapped to the
            stage that it must be rolled back to first.
    """

    run: Run
    goal: TlsStage
    facts: HostResults[HostFacts]
    failed: Mapping[str, TlsStage] = field(default_factory=dict)
    restarts: int = 0
    canary: Canary | None = None

    @property
    def tls(self) -> bool:
        """The new value of cluster.tls in config.yaml."""
        return self.goal >= TlsStage.PEERS

    @property
    def stages(self) -> dict[str, TlsStage]:
        stages = {name: tls_stage.of_host(fact) for name, fact in self.facts.items()}
        return {name: stage for name, stage in stages.items() if stage is not None}

    @property
    def is_due(self) -> bool:
        """Whether any member has to restart."""
        return bool(tls_stage.passes(self.stages, self.goal))

    @property
    def is_done(self) -> bool:
        return not self.is_due and self.run.config.cluster.tls == self.tls

    def due(self, stage: TlsStage) -> list[str]:
        """Return the members that must restart into ``stage``, with the leader last."""
        names = tls_stage.passes(self.stages, self.goal).get(stage, [])
        return leader_last(names, views_of(self.facts))

    def peer_url(self, name: str, stage: TlsStage) -> str:
        return self.run.config.member(name).peer_endpoint.url(stage.peers)

    def desired_host(self, name: str, stage: TlsStage) -> desired.DesiredHost:
        run = host_changes.with_tls(self.run) if stage or self.tls else self.run
        return replace(host_changes.desired_states(run, self.facts)[name], stage=stage)

    def config_changes(self, name: str, stage: TlsStage) -> tuple[Change, ...]:
        return diff(desired.configure(self.desired_host(name, stage)), self.facts[name])

    def certificate_changes(self) -> Changes:
        """Return the changes that install the certificates needed for HTTPS."""
        return {
            name: diff(desired.distribute(self.desired_host(name, TlsStage.BOTH)), fact)
            for name, fact in self.facts.items()
        }

    def steps(self) -> list[Step]:
        run = self.run
        steps = []
        for name, stage in self.failed.items():
            line = (
                f"{name}  restore its previous settings (an interrupted change left it"
                " down)"
            )
            restore = partial(self._restore_failed, name, stage)
            steps.append(Step([line], restore))
        steps.append(self._repair_interrupted())
        if self.is_done:
            return steps
        if self.tls:
            steps += [
                certificates.step(
                    host_changes.with_tls(run),
                    self.facts,
                    # A new CA would cut off members that already use certificates.
                    is_new=not any(self.stages.values()),
                ),
                member_list.change_hosts(
                    run, "Copy certificates to", self.certificate_changes
                ),
            ]
        restarts = self._restarts()
        return [
            *steps,
            Step(plan_lines(restarts), lambda: self._run_with_canary(restarts)),
        ]

    def _restarts(self) -> list[Step]:
        """Return the steps that restart the members and switch config.yaml.

        First, every member serves both schemes. Then our own clients switch to the new
        scheme, and finally the members move to the goal.
        """
        current_stages = self.stages
        steps = []
        for stage in dict.fromkeys((TlsStage.BOTH, self.goal)):
            lines = []
            for name in self.due(stage):
                if stage.peers != current_stages[name].peers:
                    lines.append(self._update_line(name, stage))
                lines.append(f"{name}  {paths.CONF}  ({stage})")
                lines.append(f"{name}  systemctl restart etcd")
                current_stages[name] = stage
            steps.append(Step(lines, partial(self._restart_all, stage)))
            if stage is TlsStage.BOTH:
                steps.append(self._switch_clients())
        return steps

    def _update_line(self, name: str, stage: TlsStage) -> str:
        url = self.peer_url(name, stage)
        return f"{name}  etcdctl member update --peer-urls={url}"

    def _refresh_facts(self) -> None:
        self.facts = self.run.fleet.all(read_facts)

    def _restore_failed(self, name: str, old: TlsStage) -> None:
        """Roll back and start a member that an interrupted switch left down."""
        self.run.ui.step(
            f"Return {name} to {old}, because an interrupted change left it down"
        )
        self._roll_back(name, old)
        self._refresh_facts()

    def _repair_interrupted(self) -> Step:
        """Return a step that undoes the preparations for an interrupted restart.

        It resets each member's peer URL and etcd.conf to match the running process.
        """
        stages = self.stages
        urls = {
            name: stages[name]
            # An earlier step resets the URL of a failed member.
            for name, fact in self.facts.without(self.failed).items()
            if tls_stage.corrected_peer_urls(fact)
        }
        settings = {
            name: self.config_changes(name, stage)
            for name, stage in stages.items()
            if tls_stage.from_settings(self.facts[name].conf) != stage
        }

        def repair() -> None:
            for name, stage in urls.items():
                self._set_peer_url(name, stage)
            host_changes.push(self.run, settings)
            if urls or settings:
                self._refresh_facts()

        lines = [self._update_line(name, stage) for name, stage in urls.items()]
        return Step([*lines, *host_lines(settings)], repair)

    def _run_with_canary(self, restarts: Sequence[Step]) -> None:
        run = self.run
        new = HTTPS if self.tls else HTTP
        old = HTTP if self.tls else HTTPS
        serve_new = all(new in stage.clients for stage in self.stages.values())
        with running_canary(run, (new if serve_new else old, new)) as canary:
            self.canary = canary
            run_steps(restarts)
            compare_data.require_same_data(run, health_gate.wait_healthy(run))

    def _restart_all(self, stage: TlsStage) -> None:
        """Restart the members that are due, one at a time, and test the ports."""
        self._refresh_facts()
        order = self.due(stage)
        for name, rest in one_by_one(self.run, order, f"changed to {stage}"):
            self._restart(name, stage, rest)
        if order or stage is self.goal:
            self._refresh_facts()
            _test_ports(self.run, self.stages)
        self.restarts += len(order)

    def _switch_clients(self) -> Step:
        """Return the step that switches config.yaml and the canary to the new scheme.

        It runs while all members serve both schemes.
        """
        run = self.run
        tls = self.tls
        value = f"cluster.tls: {str(tls).lower()}"
        is_set = run.config.cluster.tls == tls

        def switch() -> None:
            if not is_set:
                edit = edit_config.change_settings(run.config, {"cluster.tls": tls})
                run.sync.write_config(edit)
                run.reload_config()
                run.ui.line(f"set {value} in {run.path.name}")
            if self.canary:
                self.canary.switch_scheme()

        return Step([] if is_set else [f"here  {run.path.name}: {value}"], switch)

    def _restart(self, name: str, stage: TlsStage, rest: Sequence[str]) -> None:
        """Restart one member into ``stage``.

        If the member fails to come back, roll it back and abort the run.
        """
        old = self.stages[name]
        changes = self.config_changes(name, stage)

        def prepare() -> None:
            self._set_peer_url(name, stage)
            host_changes.push(self.run, {name: changes})

        rollback = Rollback(
            new=str(stage),
            old=str(old),
            is_serving_new=lambda: self._can_commit(name, stage),
            undo=lambda: self._roll_back(name, old),
        )
        self.run.ui.step(f"Restart {name} ({stage})")
        restart_member(self.run, name, rest, prepare, rollback)

    def _can_commit(self, name: str, stage: TlsStage) -> bool:
        """Return whether the member is running in ``stage`` and has a quorum."""
        fact = self.run.fleet.try_all(read_facts, [name]).get(name)
        return bool(fact and fact.view.can_commit and tls_stage.of_host(fact) is stage)

    def _roll_back(self, name: str, stage: TlsStage) -> None:
        run = self.run
        alone = len(run.names) == 1
        if not alone:
            self._set_peer_url(name, stage)
        self.facts = HostResults({**self.facts, name: run.fleet.on(name, read_facts)})
        # Check this first: systemd may start the member once its files are back.
        was_never_restarted = self._can_commit(name, stage)
        host_changes.push(run, {name: self.config_changes(name, stage)})
        if not was_never_restarted:
            restart_and_wait(run, name)
        if alone:  # a sole member must be running to change its own URL
            self._set_peer_url(name, stage)

    def _set_peer_url(self, name: str, stage: TlsStage) -> None:
        """Set the member's peer URL in the member list to the scheme of ``stage``."""
        others = [other for other in self.run.names if other != name] or [name]
        id_ = int(self.facts[name].identity["member_id"], 16)
        url = self.peer_url(name, stage)
        member_list.set_peer_url(self.run, others, id_, url, name)


def _test_ports(run: Run, stages: Mapping[str, TlsStage]) -> None:
    """Test that each port accepts the expected clients and rejects all others."""
    run.ui.step("Test every port with a certificate, without one, and with plain http")
    tested = list(run.names)
    for reason in tls_checks.hosts_without_forwarding(run):
        run.ui.warn(str(reason))
        tested.remove(reason.host)
    if tested:
        tls_checks.wait_until_correct(
            run,
            lambda host: tls_checks.access_errors(run, host, stages[host.name]),
            *tested,
            seconds=run.timeout,
        )
