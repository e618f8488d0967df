"""inv test: which tests it selects on each machine, and how it retries failures."""

import json
import os
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from dev import needs, testing
from dev.needs import Machine
from dev.parts import COMMIT_PARTS, PARTS
from dev.testing import IS_SLOW, PARALLEL_OPTIONS
from etcdops.errors import Refused, UsageError
from etcdops.paths import ROOT
from etcdops.remote.runs.run import Run
from etcdops.tasks.lab import debian

DEBIAN = Machine(
    is_linux=True,
    is_root=True,
    has_namespaces=True,
    has_apt=True,
    has_sshd=True,
    has_loop_disks=True,
)
USER = replace(DEBIAN, is_root=False)
NOT_SLOW = f"not {IS_SLOW}"


@dataclass
class Pytest:
    """A fake pytest. ``fails`` maps each test to the number of times that it fails."""

    machine: Machine = DEBIAN
    fails: dict[str, int] = field(default_factory=dict)
    calls: list[list[str]] = field(default_factory=list)

    def __call__(self, run: Run, arguments: Sequence[str]) -> int:
        self.calls.append(list(arguments))
        tests = self.fails if len(arguments) > 1 else arguments
        failed = [test for test in tests if self.fails.get(test, 0) > 0]
        for test in failed:
            self.fails[test] -= 1
        _, is_part, cache = arguments[0].partition("cache_dir=")
        if is_part and failed:
            Path(cache, "v/cache").mkdir(parents=True)
            names = json.dumps(dict.fromkeys(failed, True))
            Path(cache, "v/cache/lastfailed").write_text(names)
        return 1 if failed else 0


@pytest.fixture
def run(tmp_path: Path) -> Run:
    return Run(tmp_path / "no-such-config.yaml")


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> Pytest:
    fake = Pytest()
    monkeypatch.setattr(testing, "_pytest", fake)
    monkeypatch.setattr(testing, "install", lambda run: None)
    monkeypatch.setattr(debian, "missing_packages", lambda packages: [])
    monkeypatch.setattr(Machine, "detect", lambda: fake.machine)
    monkeypatch.setattr(os, "environ", {"PATH": os.environ["PATH"]})
    return fake


def test_every_test_directory_is_a_tier() -> None:
    files = (ROOT / "tests").rglob("test_*.py")
    directories = {file.relative_to(ROOT).parts[1] for file in files}
    assert directories == set(testing.TIERS), (
        "add the directory to a list of tiers in dev/testing.py"
    )


def test_default_run_reports_its_duration_and_the_other_tiers(
    run: Run, fake: Pytest, capsys: pytest.CaptureFixture[str]
) -> None:
    assert testing.test(run, "", "") == 0
    tiers = ("lint", "unit", "ssh", "stores", "cli", "guide")
    directories = [f"tests/{tier}" for tier in tiers]
    marks = f"not exhaustive and {NOT_SLOW}"
    assert fake.calls == [["--quick", *directories, "-m", marks, *PARALLEL_OPTIONS]]
    first, *others = capsys.readouterr().err.splitlines()
    assert "minutes" in first
    for flag in (
        "--tier=exhaustive",
        "--tier=lab",
        f"--part=1/{PARTS}",
        "--tier=vagrant",
    ):
        assert any(line.endswith(f"inv test {flag}") for line in others)


@pytest.mark.parametrize(
    ("tier", "words", "arguments"),
    [
        (
            "exhaustive",
            [],
            [
                *(f"tests/{tier}" for tier in testing.WITHOUT_HOSTS),
                *("-m", f"exhaustive and {NOT_SLOW}", *PARALLEL_OPTIONS),
            ],
        ),
        ("vagrant", [], ["tests/vagrant", "-m", NOT_SLOW]),
        (
            "unit",
            ["-k", "a b"],
            ["tests/unit", "-m", NOT_SLOW, *PARALLEL_OPTIONS, "-k", "a b"],
        ),
        (
            "chaos",
            [],
            [
                "tests/stores",
                "tests/chaos",
                "tests/lab",
                "-m",
                IS_SLOW,
                *PARALLEL_OPTIONS,
            ],
        ),
        (
            "cli",
            ["--ignore", "tests/a"],
            ["tests/cli", "-m", NOT_SLOW, "--ignore", "tests/a"],
        ),
        ("", ["-x", "tests/lab/test_a.py"], ["-x", "tests/lab/test_a.py"]),
        ("chaos", ["tests/lab/test_a.py"], ["-m", IS_SLOW, "tests/lab/test_a.py"]),
    ],
)
def test_tier_and_extra_arguments_are_passed_to_pytest(
    run: Run, fake: Pytest, tier: str, words: list[str], arguments: list[str]
) -> None:
    run.words = tuple(words)
    testing.test(run, tier, "")
    assert fake.calls == [arguments]


def test_lab_tier_runs_in_parallel(run: Run, fake: Pytest) -> None:
    testing.test(run, "lab", "")
    (arguments,) = fake.calls
    assert arguments == ["tests/lab", "-m", NOT_SLOW, *PARALLEL_OPTIONS]


@pytest.mark.parametrize(("tier", "part"), [("fast", ""), ("", "9/8"), ("lab", "1/8")])
def test_invalid_tier_or_part_is_rejected(
    run: Run, fake: Pytest, tier: str, part: str
) -> None:
    with pytest.raises(UsageError):
        testing.test(run, tier, part)
    assert fake.calls == []


@pytest.mark.parametrize(
    ("machine", "marks"),
    [
        (DEBIAN, []),
        (USER, ["hosts", "root"]),
        (replace(DEBIAN, has_loop_disks=False), ["loop"]),
        (replace(DEBIAN, has_namespaces=False), ["hosts", "root", "sshd"]),
        (replace(DEBIAN, has_apt=False), ["hosts", "root"]),
        (replace(USER, has_sshd=False), ["hosts", "root", "sshd"]),
        (
            replace(USER, is_linux=False, has_apt=False),
            ["hosts", "root", "sshd", "linux"],
        ),
    ],
)
def test_skipped_marks_depend_on_the_machine(
    machine: Machine, marks: list[str]
) -> None:
    assert [tests.mark for tests in needs.skipped_tests(machine)] == marks


def test_skipped_tests_are_reported_to_a_non_root_user(
    run: Run, fake: Pytest, capsys: pytest.CaptureFixture[str]
) -> None:
    fake.machine = USER
    testing.test(run, "", "")
    assert f"not hosts and not root and not exhaustive and {NOT_SLOW}" in fake.calls[0]
    said = capsys.readouterr().err
    assert "skipping the tests on real hosts, because they need root\n" in said


@pytest.mark.parametrize(("tier", "part"), [("lab", ""), ("chaos", ""), ("", "1/8")])
def test_a_run_of_only_real_hosts_is_refused_without_root(
    run: Run, fake: Pytest, tier: str, part: str
) -> None:
    fake.machine = USER
    with pytest.raises(Refused, match="need root"):
        testing.test(run, tier, part)
    assert fake.calls == []


def test_commit_selects_the_part_and_the_crash_seed(
    run: Run, fake: Pytest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(testing, "current_commit", lambda: f"{5 * COMMIT_PARTS + 2:x}")
    assert testing.test(run, "", "commit") == 0
    (arguments,) = fake.calls
    assert f"--part=3/{COMMIT_PARTS}" in arguments
    assert os.environ["ETCDOPS_CRASH_SEED"] == str(5 * COMMIT_PARTS + 3)


def test_slow_tier_rotates_cases_and_seeds_by_commit(
    run: Run, fake: Pytest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(testing, "current_commit", lambda: f"{41:x}")
    assert testing.test(run, "slow", "") == 0
    (arguments,) = fake.calls
    tiers = ["tests/stores", "tests/chaos", "tests/lab"]
    assert arguments == ["--rotation=41", *tiers, "-m", IS_SLOW, *PARALLEL_OPTIONS]
    assert os.environ["ETCDOPS_SEED"] == "42"


@pytest.mark.parametrize("tier", ["", "exhaustive", "lab"])
def test_seeds_come_from_the_commit_unless_they_are_set(run, fake, monkeypatch, tier):
    monkeypatch.setattr(testing, "current_commit", lambda: f"{41:x}")
    os.environ["ETCDOPS_WALK_SEED"] = "7"
    testing.test(run, tier, "")
    assert (os.environ["ETCDOPS_SEED"], os.environ["ETCDOPS_WALK_SEED"]) == ("42", "7")


@pytest.mark.parametrize(
    ("fails", "code", "again"),
    [
        ({"a": 1, "b": 1}, 0, ["a", "b"]),
        ({"a": 1, "b": 2}, 1, ["a", "b"]),
        (dict.fromkeys("abcde", 1), 1, []),
    ],
    ids=["unsteady", "fails again", "too many"],
)
@pytest.mark.parametrize(("tier", "part"), [("", "1/8"), ("lab", "")])
def test_failed_host_test_is_retried_once_in_isolation(
    run: Run,
    fake: Pytest,
    capsys: pytest.CaptureFixture[str],
    fails: dict[str, int],
    code: int,
    again: list[str],
    tier: str,
    part: str,
) -> None:
    fake.fails = dict(fails)
    assert testing.test(run, tier, part, retry=True) == code
    assert fake.calls[1:] == [[test] for test in again]
    named = [line.split()[1] for line in capsys.readouterr().out.splitlines()]
    assert named == again


def test_part_that_may_have_stopped_early_is_not_retried(
    run: Run, fake: Pytest
) -> None:
    run.words = ("-x",)
    fake.fails = {"a": 1}
    assert testing.test(run, "", "1/8", retry=True) == 1
    assert len(fake.calls) == 1


@pytest.mark.parametrize(
    ("tier", "part"), [("", ""), ("", "1/8"), ("lab", ""), ("slow", "")]
)
def test_flaky_test_fails_the_run_by_default(
    run: Run, fake: Pytest, tier: str, part: str
) -> None:
    fake.fails = {"a": 1}
    assert testing.test(run, tier, part) == 1
    assert len(fake.calls) == 1


def test_resumed_run_keeps_the_cases_and_seeds_of_its_first_commit(
    run: Run, fake: Pytest, tmp_path: Path
) -> None:
    journal = tmp_path / "slow.tsv"
    journal.write_text("passed\t7\ta\npassed\t9\tb")
    testing.test(run, "slow", "", journal=str(journal))
    assert fake.calls[0][:2] == [f"--journal={journal}", "--rotation=7"]
    assert os.environ["ETCDOPS_SEED"] == "8"


@pytest.mark.parametrize("ci_code", [0, 1])
def test_gate_runs_its_slow_tests_in_parallel_once_ci_has_passed(
    run, fake, monkeypatch, ci_code
):
    wait_for = Mock(return_value=ci_code)
    monkeypatch.setattr(testing, "_wait_for", wait_for)
    assert testing.test(run, "", "", gate=True) == ci_code
    wait_for.assert_called_once_with([ROOT / ".ci/run"])
    paths = [f"tests/{path}" for path in testing.GATE.tiers]
    assert all((ROOT / path.partition("::")[0]).exists() for path in paths)
    expected = [*paths, "-m", IS_SLOW, *PARALLEL_OPTIONS]
    assert fake.calls == ([] if ci_code else [expected])


def test_gate_cannot_be_narrowed(run: Run, fake: Pytest) -> None:
    with pytest.raises(UsageError, match="only with --journal"):
        testing.test(run, "lab", "", gate=True)


def test_journal_inside_the_clone_is_rejected(run: Run, fake: Pytest) -> None:
    with pytest.raises(UsageError, match="inside the clone"):
        testing.test(run, "slow", "", journal=str(ROOT / "slow.tsv"))
    assert not (ROOT / "slow.tsv").exists()


@pytest.mark.parametrize(
    ("tier", "packages"), [("", ["nftables"]), ("exhaustive", ["nftables", "zsh"])]
)
def test_missing_packages_are_installed_in_one_announced_step(
    run: Run,
    fake: Pytest,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    tier: str,
    packages: list[str],
) -> None:
    missing = {"nftables", "zsh"}
    commands = []
    monkeypatch.setattr(
        debian, "missing_packages", lambda names: sorted(missing & {*names})
    )
    monkeypatch.setattr(debian, "run", lambda argv, **_: commands.append(argv))
    testing.test(run, tier, "")
    assert commands == [
        ["apt-get", "install", "--yes", "--no-install-recommends", *packages]
    ]
    assert f"installing {', '.join(packages)}\n" in capsys.readouterr().err


def test_other_python_runs_the_unit_and_cli_tests_in_its_own_checkout(
    run: Run, fake: Pytest, monkeypatch: pytest.MonkeyPatch
) -> None:
    failing = Mock(return_value=1)
    monkeypatch.setattr(testing, "_pytest", failing)
    monkeypatch.setattr(
        testing.other_python, "checkout_with", lambda _, version: nullcontext(version)
    )
    assert testing.test(run, "", "", python="3.15") == 1
    _, arguments, checkout = failing.call_args.args
    assert (arguments[:3], checkout) == (["tests/unit", "tests/cli", "-m"], "3.15")


@pytest.mark.parametrize(("tier", "python"), [("lab", "3.15"), ("", "../3.15")])
def test_invalid_use_of_another_python_is_rejected(
    run: Run, fake: Pytest, tier: str, python: str
) -> None:
    with pytest.raises(UsageError, match="--python"):
        testing.test(run, tier, "", python=python)
