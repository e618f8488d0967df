"""Apply the rules of doctor or check, and print the findings as a table or as JSON."""

import sys
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from etcdops.errors import NeedsAttention, OpsError, Reason, Unhealthy
from etcdops.formats.etcd.running_restore import running_restore
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.output import count
from etcdops.output.footnotes import Footnotes
from etcdops.output.markup import plain_document
from etcdops.output.terminal import TerminalInfo
from etcdops.output.text import one_line
from etcdops.remote.hosts import runtime_support
from etcdops.remote.runs.run import Run
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rules.latency import TOO_FEW_SAMPLES
from etcdops.tasks.doctor.rules.members import one_cluster
from etcdops.tasks.doctor.rules.rule import LEVELS, Finding, NotKnownYet, Rule
from etcdops.tasks.repair.plan import RepairPlan
from etcdops.tasks.status.report_problems import final_error

Row = dict[str, Any]  # a member's entry in the JSON output
SERIOUS_LEVELS = ("error", "warning")
OTHER_STATES = ("note", "unseen", "ok")
COLUMNS = ("state", "check", "reason")


def rules_by_name(*rules: Rule) -> dict[str, Rule]:
    """Return the rules keyed by their function names.

    These are the check names in the table and in ``--json``, so renaming a rule
    function breaks users' scripts.
    """
    return {rule.__name__: rule for rule in rules}


def report(
    run: Run,
    rules: Mapping[str, Rule],
    cluster: Inspection,
    row: Callable[..., Row],
    *,
    show_all: bool = True,
    in_full: bool = False,
    plan: RepairPlan | None = None,
) -> None:
    """Apply ``rules`` and print the findings.

    Afterward, raise the errors of any hosts that could not be inspected. Otherwise,
    raise ``Unhealthy`` if a rule reported an error, or ``NeedsAttention`` if the worst
    finding is a warning.

    Args:
        row: Builds a member's entry in the JSON output.
        show_all: Whether to list the checks that have nothing to report, instead of
            only counting them, and the findings that ``plan`` makes redundant.
        in_full: Whether to print the long message of a finding that has a brief one.
        plan: The repair plan to print at the end.
    """
    results = apply(rules, cluster)
    failed_rules = [result.rule for result in results if result.state in SERIOUS_LEVELS]
    has_errors = any(result.state == "error" for result in results)
    document = {
        "cluster": run.config.cluster.name,
        "well": not failed_rules,
        "checks": [
            {"check": result.rule, "state": result.state, "summary": result.summary}
            for result in results
        ],
        "findings": [
            {
                "check": result.rule,
                "level": finding.level,
                "member": finding.host,
                "found": finding.message,
                "do": str(plan)
                if plan and finding.hint == STATUS_HINT
                else finding.hint,
            }
            for result in results
            for finding in result.findings
        ],
        "members": [row(member, cluster) for member in run.config.members],
    }
    if not in_full:
        results = [
            replace(result, findings=tuple(map(_briefly, result.findings)))
            for result in results
        ]
    verb = "needs" if len(failed_rules) == 1 else "need"
    checks = count(len(failed_rules), "check")
    summary = f"{checks} {verb} attention: {', '.join(failed_rules)}"
    if plan and has_errors:
        run.emit(
            plain_document(document),
            lambda: _show_before_plan(run, results, plan, show_all=show_all),
        )
        raise final_error(
            cluster.answers, plan, summary="" if plan.is_outage else summary
        )
    run.emit(
        plain_document(document),
        lambda: _show(run, results, cluster.hosts.errors.values(), show_all=show_all),
    )
    cluster.hosts.raise_errors()
    if failed_rules:
        raise (Unhealthy if has_errors else NeedsAttention)(summary)


def _briefly(finding: Finding) -> Finding:
    if not finding.brief:
        return finding
    hint = f"for the details: `inv doctor --all`; {finding.hint}"
    return replace(finding, message=finding.brief, hint=hint)


def _show_before_plan(
    run: Run, results: Sequence[RuleResult], plan: RepairPlan, *, show_all: bool
) -> None:
    """Print the findings, without the advice that the plan replaces.

    Unless ``show_all`` is set, omit what the plan states and, during an outage,
    whatever cannot be its cause.
    """
    stated = {(problem.host, problem.message) for problem in plan.problems}

    def is_planned(rule: str, finding: Finding) -> bool:
        is_stated = (finding.host, finding.message) in stated
        return is_stated or finding.hint == STATUS_HINT or rule in {"hosts", "alarms"}

    def remaining(result: RuleResult) -> Iterator[Finding]:
        for finding in result.findings:
            may_be_cause = finding.level == "error" and plan.needs_diagnosis
            if is_planned(result.rule, finding):
                if show_all:
                    yield replace(finding, hint="")
            elif show_all or may_be_cause or not plan.is_outage:
                yield finding

    is_brief = plan.is_outage and not show_all
    if is_brief:
        run.ui.result(
            "only the most urgent findings follow; to list all: `inv doctor --all`"
        )
    shown = []
    for result in results:
        findings = tuple(remaining(result))
        if findings or not (result.findings or is_brief):
            shown.append(replace(result, findings=findings))
    _show(run, shown, (), show_all=show_all)


def _show(
    run: Run,
    results: Sequence[RuleResult],
    final_errors: Collection[OpsError],
    *,
    show_all: bool,
) -> None:
    """Print the errors and warnings after the other results, and then the advice.

    In that order, what matters most stays on the screen. The task ends by printing
    ``final_errors``, so their hints are omitted, and on a terminal their messages too.
    """
    final_hints = {error.hint for error in final_errors}
    is_terminal = TerminalInfo.of(sys.stdout).width
    final_messages = {str(error) for error in final_errors if is_terminal}
    counted = [] if show_all else [result for result in results if result.is_quiet]
    if counted:
        passed = sum(result.state == "ok" for result in counted)
        summary = f"{count(passed, 'check')} passed"
        if unseen := len(counted) - passed:
            summary += f", {unseen} could not run"
        run.ui.result(f"{summary}; to list them: `inv doctor --all`")
    listed = [result for result in results if result not in counted]
    footnotes = Footnotes()
    for states in (OTHER_STATES, SERIOUS_LEVELS):
        rows = [
            (state, result.rule, cell)
            for state in states
            for result in listed
            for cell in footnotes.cells(
                reason
                for reason in result.reasons(state, final_hints)
                if str(reason) not in final_messages
            )
        ]
        _print_rows(run, rows)
    for footnote in footnotes:
        run.ui.result(footnote)


def _print_rows(run: Run, rows: Sequence[Sequence[str]]) -> None:
    """Print the checks without findings as a table, and each finding as a message.

    Findings are whole sentences, which rarely fit in a row.
    """
    if table := [(state, *rest) for state, *rest in rows if state not in LEVELS]:
        run.ui.table(COLUMNS, table)
    for state, check, reason in rows:
        if state in LEVELS:
            run.ui.result(f"{state}: {check}: {one_line(reason)}")


@dataclass(frozen=True)
class RuleResult:
    """The outcome of one rule: its findings, or a summary if there are none."""

    rule: str
    findings: tuple[Finding, ...]
    summary: str = ""

    @property
    def state(self) -> str:
        """The level of the most severe finding.

        Without findings, the state is "ok", or "unseen" if the check could not run.
        """
        is_seen = self.summary and not isinstance(self.summary, NotKnownYet)
        return min(
            (finding.level for finding in self.findings),
            key=LEVELS.index,
            default="ok" if is_seen else "unseen",
        )

    @property
    def is_quiet(self) -> bool:
        """Whether the check passed, or could not run for no noteworthy reason."""
        is_routine = self.summary in ("", TOO_FEW_SAMPLES)
        return self.state == "ok" or (is_routine and not self.findings)

    def reasons(self, state: str, omitted_hints: Collection[str] = ()) -> list[Reason]:
        """Return what the table shows for this result in the rows with ``state``."""
        if not self.findings and state == self.state:
            return [Reason(self.summary or "could not be checked")]
        return [
            replace(finding.reason, hint="")
            if finding.hint in omitted_hints
            else finding.reason
            for finding in self.findings
            if finding.level == state
        ]


def apply(rules: Mapping[str, Rule], cluster: Inspection) -> list[RuleResult]:
    """Apply the rules in order and return their results.

    If two rules report the same finding, only the first result includes it.
    """
    # While a restore is running, or if the hosts form separate clusters, report only
    # that. The other rules would blame the wrong causes.
    if restore := running_restore(cluster.answers):
        rules = {
            "data": lambda _: iter(
                [Finding("warning", restore.message, hint=restore.hint)]
            )
        }
    elif any(one_cluster(cluster)):
        rules = {"data": one_cluster}
    seen: set[Finding] = set()
    results = []
    for name, rule in rules.items():
        findings = []
        summary = ""
        for item in rule(cluster):
            if isinstance(item, str):
                summary = summary or item
            elif item not in seen:
                seen.add(item)
                hint = runtime_support.adapt_hint(item.hint, cluster.runtime)
                findings.append(replace(item, hint=hint))
        results.append(RuleResult(name, tuple(findings), "" if findings else summary))
    return results


def milliseconds(seconds: float | None) -> float | None:
    return None if seconds is None else round(1000 * seconds, 2)
