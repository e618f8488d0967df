"""An operator who runs tasks under Go applications, and does only what the output says.

The applications are checked after every task. They are restarted only if the task's
output asks for that, so a missing instruction shows up as a violation.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from tests.support.clients.go_application import PATIENCE, GoApplication, Report
from tests.support.hosts import Project
from tests.support.phrases import phrase
from tests.support.process import Done

TASK_TIMEOUT = 600
COPY_REQUEST = phrase("*.pem to its host")
RESTART_REQUESTS = (
    phrase("restart the application"),
    phrase("restart every application that uses locks"),
)


@dataclass(frozen=True)
class Step:
    """One task in a scenario.

    Attributes:
        command: The task and its arguments.
        before: The setup, which may return one more argument.
        answers: The answer to each prompt, for a task that runs in a terminal.
        code: The expected exit code.
        allowed: The violations that the task may cause until the application has been
            restarted, if the output asks for that.
        may_ask_for_restart: Whether asking for a restart would be justified. This never
            causes a restart.
        patience: The seconds within which any other violation must end.
    """

    command: str
    before: Callable[[Operator], object] = lambda operator: None
    answers: Mapping[str, str] = field(default_factory=dict)
    code: int = 0
    allowed: Collection[str] = ()
    may_ask_for_restart: bool = False
    patience: int = PATIENCE

    @property
    def task(self) -> str:
        return self.command.split()[0]


@dataclass
class Operator:
    project: Project
    applications: Sequence[GoApplication]

    def follow(self, steps: Sequence[Step]) -> None:
        self.check("start")
        for step in steps:
            done = self._run(step)
            output = " ".join(f"{done.stdout} {done.stderr}".split())  # unwrapped
            if COPY_REQUEST in output:
                for application in self.applications:
                    application.copy_files()
            title = f"{step.command} ({done.seconds:.0f} s)"
            self.check(title, step.allowed, step.patience)
            if any(request in output for request in RESTART_REQUESTS):
                assert step.may_ask_for_restart, done
                for application in self.applications:
                    application.restart()
                self.check("    restart, as asked")
            elif step.allowed:
                self.check("    no restart was requested")

    def check(
        self, title: str, allowed: Collection[str] = (), patience: int = PATIENCE
    ) -> None:
        """Print each application's figures, and assert that it saw no violation."""
        with ThreadPoolExecutor() as pool:
            reports = list(
                pool.map(lambda app: app.check(allowed, patience), self.applications)
            )
        print(f"{title:60}", *map(_describe, reports), sep=" | ", flush=True)
        for application, report in zip(self.applications, reports, strict=True):
            unexpected = sorted(report.violations.keys() - allowed)
            assert not unexpected, (
                f"{application.name} after {title}: {unexpected}\n"
                + application.log_tail()
            )

    def _run(self, step: Step) -> Done:
        words = step.command.split()
        if isinstance(argument := step.before(self), str):
            words.append(argument)
        if step.answers:
            done = self.project.terminal(
                *words, answers=step.answers, seconds=TASK_TIMEOUT
            )
        else:
            done = self.project.start(*words).end(TASK_TIMEOUT)
        assert done.code == step.code, repr(done)
        return done


def _describe(report: Report) -> str:
    figures = f"{report.failures} of {report.operations} failed"
    return " ".join([f"{figures}, gap {report.longest_gap:.1f} s", *report.violations])
