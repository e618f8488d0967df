"""The rotate-ca task: replace the client and peer CAs while the cluster keeps serving.

A rotation has three stages. In "trust", the members trust both the old and the new CAs.
In "leaves", they get certificates issued by the new CAs. In "retire", they stop
trusting the old CAs. Each stage ends with a test of every port.

The files in pki.dir determine the current stage, so a later run can resume from it.
"""

import shlex
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any

from etcdops import paths
from etcdops.errors import HostError, Reason, Refused
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.quorum_and_leader import has_quorum, leader_last, quorum
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.output import printable
from etcdops.pki import extra_cas
from etcdops.pki.bundled_cas import own_certificates, own_chain
from etcdops.pki.ca import CA
from etcdops.pki.ca_rollover import (
    CA_STEMS,
    STAGES,
    CaRollover,
    RolloverStage,
    is_generated_ca,
)
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA, RESTART_APPLICATION
from etcdops.pki.layout import CLIENT_CA, PEER_CA
from etcdops.remote.cluster import (
    certificates,
    compare_data,
    excluded_hosts,
    health_gate,
    host_changes,
    tls_checks,
)
from etcdops.remote.cluster.canary import running_canary
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.rolling_restart import require_third_member
from etcdops.remote.cluster.settings_rollback import restart_all
from etcdops.remote.cluster.start import start_members
from etcdops.remote.hosts import connected_clients, desired, preflight
from etcdops.remote.hosts.facts import Facts, fingerprints, read_facts, views_of
from etcdops.remote.hosts.resources import File, diff
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.certificates import external_ca
from etcdops.tasks.certificates.rotate_certs import inspect_cluster, send_certificates
from etcdops.tasks.deploy import client_access
from etcdops.tasks.deploy.plan import require_matching_pki_dir

RENEW_HINT = "for applications added with client.add: `inv client.renew`"
INTERACTIVE_HINT = (
    "run it in a terminal, where it waits before each stage; --yes does not wait, and"
    " locks out any clients that are not ready"
)
STAGE_GOALS: Mapping[RolloverStage, str] = {
    "trust": "every member trusts both CAs, and the old ones still sign",
    "leaves": "every member gets certificates from the new CAs",
    "retire": "every member trusts only the new CAs",
}
# The plan line for the change to pki.dir at the start of each stage.
LOCAL_CHANGES: Mapping[RolloverStage, str] = {
    "trust": (
        "create {pki}/next/{stem}.pem, and add it to {stem}.pem alongside the old CA"
    ),
    "leaves": "issue all certificates in {pki} with the new CAs",
    "retire": "remove the old CA from {pki}/{stem}.pem",
}
# What clients must have once each stage starts.
CLIENT_REQUIREMENTS: Mapping[RolloverStage, str] = {
    "leaves": (
        "from now on every client must trust both CAs: give it {pki}/ca.pem, which has"
        " both, and {restart}; {renew}"
    ),
    "retire": (
        "from now on every client must use a certificate from the new CA: give it its"
        " new files, and {restart}; {renew}; to sign others:"
        " `openssl x509 -req -in CLIENT.csr -CA {pki}/next/ca.pem -CAkey"
        " {pki}/ca-key.pem`"
    ),
}
CAS = f"{paths.CLIENT_CA}, {paths.PEER_CA}"
CERTIFICATES = f"{paths.SERVER}, {paths.PEER}, {paths.CLIENT}"
RESTART = "systemctl restart etcd"


def rotate_ca(run: Run, ca_cert: str = "", ca_key: str = "") -> None:
    """Replace the client CA and the peer CA.

    Both are newly generated, unless ``ca_cert`` and ``ca_key`` give the files of an
    external CA to use as the client CA.
    """
    certificates.require_tls(run)
    rotation = Rotation(run, external_ca.read(run, ca_cert, ca_key))
    facts = rotation.inspect()
    rotation.check(facts)
    if not rotation.files.stage:
        _warn_of_dropped_cas(run)
    unmanaged = host_changes.find_unmanaged_files(run, facts)
    host_changes.warn_of_drift(run, {}, unmanaged)
    host_changes.confirm_lockout(run, unmanaged)
    seconds = execute_plan(
        run,
        rotation.steps(facts),
        rotation.ask,
        effects=[ClientImpact.NEW_CA, ClientImpact.RESTARTS],
        document={"stage": rotation.files.stage},
    )
    if seconds is None:
        return
    certificates.show_expiry(run)
    retired = rotation.retired
    run.emit(
        {
            "stages": rotation.done,
            "retired": str(retired),
            "seconds": round(seconds, 1),
        },
        f"done in {seconds:.1f} s: only the new CAs are trusted now; the old ones"
        f" are kept in {run.config.pki.dir}/{retired.name}",
    )
    run.ui.line(
        f"clients no longer need the old CA: {run.keystore.certificate(CLIENT_CA)} has"
        f" only the new one; make a new backup copy of {run.config.pki.dir}/"
    )


def _rejected_after_reissue(run: Run, facts: Facts) -> Iterator[Refused]:
    """Refuse settings that accept the current certificates, but not new ones."""
    wanted = host_changes.desired_states(run, facts)
    for name, want in wanted.items():
        if want.pki:
            unissued = replace(want.pki, server=None, peer=None, client=None)
            wanted[name] = replace(want, pki=unissued)
    return client_access.unworkable_settings(wanted)


def _warn_of_external_ca(run: Run) -> None:
    ca = run.keystore.cas()[0].ca
    if ca and not is_generated_ca(ca.issuers[0]):
        name = printable(ca.issuers[0].subject.rfc4514_string())
        run.ui.warn(
            f"your CA {name} will be replaced by one that etcdops generates; to use a"
            " new CA of your own, add --ca-cert=FILE --ca-key=FILE"
        )


def _warn_of_dropped_cas(run: Run) -> None:
    """Name the other CAs in the files that a rotation replaces."""
    for stem, ca in run.keystore.cas():
        if not ca:
            continue
        directory = extra_cas.FOR_PEERS if stem == PEER_CA else extra_cas.FOR_CLIENTS
        known = [*own_certificates(ca), *extra_cas.read_all(run.keystore, directory)]
        for other in ca.bundle:
            if other not in known:
                source = "FILE" if other in own_chain(ca) else run.names[0]
                run.ui.warn(
                    "the members will also stop trusting"
                    f" {printable(other.subject.rfc4514_string())}, which is in"
                    f" {stem}.pem; to keep it, first: `inv trust-ca {source}`"
                )


@dataclass
class Rotation:
    """The checks, plan and progress of one rotate-ca run.

    Attributes:
        external: The new client CA, or None to generate one.
        done: The stages that this run has completed, for ``--json``.
        expired: Whether the old CAs have expired, so that members and clients reject
            each other. Set by ``check``.
        lost: The members that cannot be started, if the CAs have expired. Set by
            ``inspect``.
        retired: The directory that holds the old CAs once the rotation is complete.
    """

    run: Run
    external: CA | None = None
    done: list[dict[str, Any]] = field(default_factory=list)
    expired: bool = False
    lost: Sequence[str] = ()
    retired: Path = Path()

    @cached_property
    def files(self) -> CaRollover:
        return CaRollover(self.run.keystore)

    def inspect(self) -> Facts:
        """Return the facts of the hosts, or refuse if one of them is unsuitable.

        A lost member can be replaced only with a quorum, so it must not keep expired
        CAs from being replaced.
        """
        run = self.run
        if self.files.old_ca_expired(run.now()):
            run.announce_inspection()
            facts = run.fleet.try_all(read_facts)
            excluded_hosts.require_others(run, facts)
            empty = [name for name, fact in facts.items() if not fact.has_data]
            damaged = [name for name in facts if facts[name].view.is_missing_data]
            lost = sorted({*run.excluded, *empty, *damaged})
            is_down = self._is_expired(facts) or not has_quorum(views_of(facts))
            if lost and is_down and len(empty) < len(facts):
                preflight.refuse(preflight.for_deploy(run.config, facts.without(lost)))
                self.lost = lost
                return facts
        if run.excluded:
            raise Refused(
                "--without works only while expired CAs keep the cluster from serving",
                hint=STATUS_HINT,
                kind="all-hosts-needed",
            )
        # The hint for an unreachable host must not suggest --without.
        return inspect_cluster(run.with_config(run.config).derive(without=None))

    def check(self, facts: Facts) -> None:
        """Run the preflight checks, and raise ``Refused`` if the rotation is unsafe."""
        run = self.run
        if self.external:
            preflight.refuse(
                external_ca.rotation_refusals(run, self.files, self.external)
            )
        elif not self.files.stage:
            _warn_of_external_ca(run)
        written = (paths.SERVER, paths.UNPACK_DIR)
        preflight.refuse_hosts(
            facts, lambda fact: preflight.host.read_only_dirs(fact, written)
        )
        preflight.refuse(preflight.restart_safety.unsafe_restart(facts, run.names))
        self.expired = bool(self.lost) or self._is_expired(facts)
        if self.expired:
            return  # the remaining checks need valid CAs
        if self.files.stage != "retire":
            preflight.refuse(_rejected_after_reissue(run, facts))
        require_matching_pki_dir(host_changes.desired_states(run, facts))
        if not any(fact.is_running for fact in facts.values()):
            # A stopped cluster is allowed. A two-member cluster has to be stopped
            # first, because it loses quorum when either member restarts.
            return
        verdict = check_health(run.config.names, views_of(facts))
        if not verdict:
            raise verdict.refusal("nothing was changed")
        preflight.refuse(tls_checks.hosts_without_forwarding(run))
        require_third_member(run, views_of(facts), run.names)

    def _is_expired(self, facts: Facts) -> bool:
        """Return whether the old CAs have expired while members still need them.

        Expiry is harmless in stage 3, and in stage 2 once every member has its
        certificates from the new CAs.
        """
        stage = self.files.stage
        if stage == "retire" or not self.files.old_ca_expired(self.run.now()):
            return False
        return stage != "leaves" or bool(self._find_pending(facts))

    def _find_pending(self, facts: Facts) -> dict[str, str]:
        return find_pending(host_changes.desired_states(self.run, facts))

    def ask(self) -> None:
        """Ask for confirmation before starting a rotation or replacing expired CAs."""
        run = self.run
        cluster = run.config.cluster.name
        if self.expired:
            run.confirm(
                f"the CAs of cluster {cluster} have expired, so its members accept no"
                " connections: all members will get new CAs and restart at the same"
                f" time, and {CLIENTS_NEED_NEW_CA}"
            )
        elif not self.files.stage:
            run.confirm(
                f"cluster {cluster} will get new CAs: its members will restart twice,"
                " one at a time; every client needs the new ca.pem before the second"
                " stage, and a certificate from the new CA before the third; each"
                f" time, {RESTART_APPLICATION}",
                hint=INTERACTIVE_HINT,
            )

    def steps(self, facts: Facts) -> list[Step]:
        """Return the steps for the unfinished stages and the final cleanup."""
        pki = self.run.config.pki.dir
        current_stage = self.files.stage
        retire = Step([f"here  set the old CAs aside in {pki}"], self._retire)
        steps = []
        if self.expired:
            changes = f"{CAS}, {CERTIFICATES}; {RESTART}"
            lines = [f"here  replace the CAs and all certificates in {pki}"]
            lines += [f"{name}  {changes}" for name in facts]
            if self.lost:
                lines[1:] = [
                    f"{name}  {CAS}, {CERTIFICATES}" if name in self.lost else line
                    for name, line in zip(facts, lines[1:], strict=True)
                ]
                return [Step(lines, self._replace_without_lost_members), retire]
            steps.append(Step(lines, self._replace_expired_cas))
            current_stage = "retire"
        for stage in STAGES[STAGES.index(current_stage or "trust") :]:
            lines = [f"stage {describe_stage(stage)}"]
            due = list(facts)
            if stage != current_stage:
                change = f"here  {LOCAL_CHANGES[stage]}"
                per_ca = (change.format(pki=pki, stem=stem) for stem in CA_STEMS)
                lines += dict.fromkeys(per_ca)  # drops lines that both CAs share
                if self.external and stage == "trust":
                    lines[-1] = (
                        f"here  copy your CA to {pki}/next, and add it to ca.pem"
                    )
            elif not self.expired:
                due = list(self._find_pending(facts))
            what = CERTIFICATES if stage == "leaves" else f"{CAS}; {RESTART}"
            lines += [f"{name}  {what}" for name in leader_last(due, views_of(facts))]
            steps.append(Step(lines, partial(self._run_stage, stage)))
        return [*steps, retire]

    def _run_stage(self, stage: RolloverStage) -> None:
        """Run one stage, with a canary client writing to the cluster if it is up."""
        run = self.run
        if stage != "trust" and self.files.stage != stage:
            self._start_stage(stage)
        started = time.monotonic()
        run.ui.step(f"Stage {describe_stage(stage)}")
        is_running = any(fact.is_running for fact in run.fleet.all(read_facts).values())
        with running_canary(run) if is_running else nullcontext():
            if stage == "trust":
                self._trust_both()
            elif stage == "leaves":
                facts, _, changes = self._refresh_changes()
                send_certificates(run, facts, changes)
            else:
                self._trust_new_only()
        self.done.append(
            {
                "stage": stage,
                "seconds": round(time.monotonic() - started, 1),
                "canary": run.canary_report,
            }
        )

    def _start_stage(self, stage: RolloverStage) -> None:
        """Ask for confirmation, then update pki.dir for ``stage``."""
        pki = shlex.quote(str(self.run.keystore.directory))
        need = CLIENT_REQUIREMENTS[stage].format(
            pki=pki, renew=RENEW_HINT, restart=RESTART_APPLICATION
        )
        self._confirm_stage(
            stage, f"{connected_clients.describe(self.run.fleet)}; {need}"
        )
        if stage == "leaves":
            self.run.announce(ClientImpact.NEW_CA_SIGNS)
            self.files.issue_with_new_cas()
        else:
            self.run.announce(ClientImpact.OLD_CA_ENDS)
            self.files.trust_only_new_cas()

    def _retire(self) -> None:
        self.retired = self.files.retire_old_cas(self.run.now())

    def _confirm_stage(self, stage: RolloverStage, what: str) -> None:
        """Ask before starting a stage, because it locks out unprepared clients."""
        run = self.run
        if run.yes:
            run.ui.line(f"clients: {what}")
        run.confirm(
            what,
            otherwise=(
                f"stage {STAGES.index(stage)} of {len(STAGES)} is done; continue with:"
                f" `{run.command}`"
            ),
            hint=INTERACTIVE_HINT,
        )
        # The prompt may have been open for hours, so check the hosts again.
        self._require_stage_complete()

    def _require_stage_complete(self) -> None:
        """Raise ``HostError`` if a member has not completed the current stage."""
        if missing := self._find_pending(self.run.fleet.all(read_facts)):
            raise HostError(
                "; ".join(f"{name}: {what}" for name, what in missing.items()),
                hint=health_gate.resume_hint(self.run),
            )

    def _replace_expired_cas(self) -> None:
        """Replace expired CAs, and restart all members at once.

        A rolling restart is impossible, because the members reject each other.
        """
        run = self.run
        self._issue_from_new_cas()
        self._restart_with_new_files("new CAs")
        self.expired = False
        health_gate.wait_healthy(run)
        tls_checks.wait_for_certificates(run)
        self.files.trust_only_new_cas()

    def _replace_without_lost_members(self) -> None:
        """Replace expired CAs with one restart of the members that can start.

        They are too few for the rolling restart of the last stage. The other hosts get
        their files, so that they can take new data.
        """
        run = self.run
        if self.files.stage != "retire":
            self._issue_from_new_cas()
            self.files.trust_only_new_cas()
        facts, _, changes = self._refresh_changes()
        deployed = [name for name, fact in facts.items() if not fact.view.is_new]
        host_changes.push(run, {name: changes[name] for name in deployed})
        if intact := [name for name in facts if name not in self.lost]:
            run.ui.step(f"Start {', '.join(intact)}")
            can_serve = len(intact) >= quorum(len(run.config.names))
            verbs = dict.fromkeys(intact, "restart")
            start_members(run, facts, verbs, can_serve=False, waits=can_serve)
            if can_serve:
                tls_checks.wait_for_certificates(run, *intact)
        run.left_to_do.append(
            Reason(f"not started: {', '.join(self.lost)}", STATUS_HINT)
        )

    def _issue_from_new_cas(self) -> None:
        run = self.run
        run.ui.step(
            f"Generate new CAs for {', '.join(run.names)}, because the old ones have"
            " expired"
        )
        certificates.show_progress(
            run, self.files.add_new_cas(run.now(), self.external)
        )
        self.files.issue_with_new_cas()
        run.ui.line(f"clients: {CLIENTS_NEED_NEW_CA}; {RENEW_HINT}")

    def _trust_both(self) -> None:
        created = self.files.add_new_cas(self.run.now(), self.external)
        certificates.show_progress(self.run, created)
        self._restart_with_new_files("both CAs")
        new = self.files.new_cas
        tls_checks.wait_until_correct(
            self.run, lambda host: tls_checks.new_ca_errors(self.run, host, new)
        )

    def _trust_new_only(self) -> None:
        self._restart_with_new_files("only the new CAs")
        tls_checks.wait_for_certificates(self.run)
        old = self.files.old_cas
        tls_checks.wait_until_correct(
            self.run, lambda host: tls_checks.old_ca_errors(self.run, host, old)
        )
        compare_data.require_same_data(self.run, health_gate.wait_healthy(self.run))

    def _restart_with_new_files(self, what: str) -> None:
        """Send the CA files and restart the members, since etcd reads CAs at startup.

        Running members restart one at a time, unless the old CAs have expired. Stopped
        members are started together. ``what`` is the restart reason to display.
        """
        run = self.run
        facts, missing, changes = self._refresh_changes()
        together = {
            name: "restart" if fact.is_running else "start"
            for name, fact in facts.items()
            if not fact.is_running or (self.expired and name in missing)
        }
        if together:
            host_changes.push(run, {name: changes[name] for name in together})
            run.ui.step(f"Start {', '.join(together)}")
            # With expired CAs, no member serves yet, whatever its settings.
            start_members(run, facts, together, can_serve=not self.expired)
        running = [name for name in missing if name not in together]
        restart_all(run, facts, dict.fromkeys(running, what), changes)
        self._require_stage_complete()

    def _refresh_changes(self) -> tuple[Facts, dict[str, str], Changes]:
        """Read the host facts again, and issue any certificates that are due.

        Return the facts, the result of ``find_pending``, and the changes to send.
        """
        facts = self.run.fleet.all(read_facts)
        certificates.issue(self.run, facts)
        wanted = host_changes.desired_states(self.run, facts)
        changes = host_changes.changes_for(wanted, desired.distribute)
        return facts, find_pending(wanted), changes


@dataclass(frozen=True)
class CaRotation:
    """The status of an unfinished CA rotation.

    Attributes:
        missing: What each member still needs in the current stage. If this is empty,
            the stage is ready to be tested.
    """

    stage: RolloverStage
    missing: Mapping[str, str]
    hint = "continue with: `inv rotate-ca`"

    @property
    def document(self) -> dict[str, Any]:
        number = STAGES.index(self.stage) + 1
        return {
            "stage": self.stage,
            "number": number,
            "of": len(STAGES),
            "behind": dict(self.missing),
        }

    def __str__(self) -> str:
        missing = ", ".join(f"{name}: {what}" for name, what in self.missing.items())
        return (
            f"CA rotation, stage {describe_stage(self.stage)}"
            f" ({missing or 'done on all members'})"
        )


def describe_stage(stage: RolloverStage) -> str:
    return f"{STAGES.index(stage) + 1} of {len(STAGES)}: {STAGE_GOALS[stage]}"


def find_pending(wanted: Mapping[str, desired.DesiredHost]) -> dict[str, str]:
    """Return what each host is missing, omitting hosts that are up to date.

    A host is behind if its certificate files differ from pki.dir, or if its member has
    not been restarted to load the CAs.
    """
    return {
        name: missing
        for name, host_state in wanted.items()
        if (missing := _pending_on_host(host_state))
    }


def _pending_on_host(host_state: desired.DesiredHost) -> str:
    names = [
        change.resource.path.removeprefix(f"{paths.SSL_DIR}/")
        for change in diff(desired.distribute(host_state), host_state.facts)
        if isinstance(change.resource, File) and change.resource.path.endswith(".pem")
    ]
    if names:
        return f"{' '.join(names)} not copied yet"
    if host_state.pki and host_state.facts.is_running:
        bundles = {
            paths.CLIENT_CA: host_state.pki.client_ca,
            paths.PEER_CA: host_state.pki.peer_ca,
        }
        for path, pem in bundles.items():
            if host_state.facts.loaded_cas(path) != fingerprints((pem or b"").decode()):
                return "not restarted yet"
    return ""
