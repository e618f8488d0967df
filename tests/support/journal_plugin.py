"""The pytest option --journal, which records results and omits tests that passed."""

from pathlib import Path

import pytest
from xdist.workermanage import WorkerController

from dev.journal import Result, append_result, current_commit, read_results, verdicts


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--journal", type=Path, help="see `inv test --help`")


def pytest_configure(config: pytest.Config) -> None:
    if not config.option.journal:
        return
    if hasattr(config, "workerinput"):
        resumer = Resumer(config.workerinput["verdicts"], config.workeroutput)
    else:
        recorder = Recorder(config.option.journal.resolve())
        config.pluginmanager.register(recorder)
        resumer = Resumer(recorder.earlier, recorder.counts)
    config.pluginmanager.register(resumer)


class Resumer:
    """A plugin that deselects the tests that have passed, and counts them."""

    def __init__(self, earlier: dict[str, str], counts: dict[str, int]) -> None:
        self.passed = {test for test in earlier if earlier[test] == "passed"}
        self.counts = counts

    # Run last, so that the journal does not change which tests are in a part.
    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        omitted = [item for item in items if item.nodeid in self.passed]
        config.hook.pytest_deselected(items=omitted)
        items[:] = [item for item in items if item.nodeid not in self.passed]
        self.counts["omitted"] = len(omitted)


class Recorder:
    """A plugin that records each result at once, so a kill loses only running tests."""

    def __init__(self, journal: Path) -> None:
        journal.touch()
        self.journal = journal
        self.commit = current_commit()
        self.earlier = verdicts(read_results(journal))
        self.counts = {"omitted": 0}
        self.passed_call: set[str] = set()

    def pytest_configure_node(self, node: WorkerController) -> None:
        # Every worker must collect the same tests, even one that replaces another.
        node.workerinput["verdicts"] = self.earlier

    def pytest_testnodedown(self, node: WorkerController) -> None:
        self.counts.update(getattr(node, "workeroutput", {}))  # none after a crash

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" and report.passed:
            self.passed_call.add(report.nodeid)  # its teardown can still fail
        elif report.failed or report.nodeid in self.passed_call:
            result = Result(report.outcome, self.commit, report.nodeid)
            append_result(self.journal, result)
        if report.failed:
            # pytest prints failures only at the end, which a killed run never reaches.
            with self.journal.with_name(f"{self.journal.name}.log").open("a") as log:
                log.write(f"{self.commit} {report.nodeid}\n{report.longreprtext}\n\n")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        codes = pytest.ExitCode
        if session.exitstatus == codes.NO_TESTS_COLLECTED and self.counts["omitted"]:
            session.exitstatus = codes.OK
        problems = set(verdicts(read_results(self.journal)).values()) - {"passed"}
        if session.exitstatus == codes.OK and problems:
            session.exitstatus = codes.TESTS_FAILED

    def pytest_terminal_summary(
        self, terminalreporter: pytest.TerminalReporter
    ) -> None:
        terminalreporter.section(f"journal {self.journal}")
        terminalreporter.line(f"{self.counts['omitted']} passed in earlier runs")
        results = read_results(self.journal)
        failed = {result.test for result in results if result.outcome == "failed"}
        for test, verdict in verdicts(results).items():
            if test in failed:
                history = ", ".join(
                    f"{result.outcome} on {result.commit}"
                    for result in results
                    if result.test == test
                )
                label = "fixed" if verdict == "passed" else verdict.upper()
                terminalreporter.line(f"{label} {test}: {history}")
