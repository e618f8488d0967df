"""The dev.* tasks: which tools they run, and how they report failures."""

import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from packaging.requirements import Requirement

from dev import tools as dev
from etcdops.errors import OpsError, UsageError
from etcdops.remote.runs.run import Run

ROOT = Path(__file__).resolve().parents[2]


class Tools:
    """A fake subprocess.run that records calls and returns preset exit codes."""

    def __init__(self, **codes: int) -> None:
        self.codes = codes
        self.calls: list[list[str]] = []

    def __call__(
        self, argv: Sequence[str], **_: Any
    ) -> subprocess.CompletedProcess[str]:
        self.calls.append([str(word) for word in argv])
        name = next((name for name in self.codes if name in argv), "")
        return subprocess.CompletedProcess(argv, self.codes.get(name, 0))


@pytest.fixture
def run(tmp_path: Path) -> Run:
    return Run(tmp_path / "no-such-config.yaml")


@pytest.fixture
def tools(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Tools:
    """The fake tools, with an empty directory as the virtual environment."""
    tools = Tools()
    monkeypatch.setattr(subprocess, "run", tools)
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    return tools


def test_the_tools_are_installed_once(run: Run, tools: Tools, tmp_path: Path) -> None:
    dev.install(run)
    first, second = tools.calls
    assert first[:4] == [sys.executable, "-m", "pip", "install"]
    assert second[:7] == [
        sys.executable,
        "-m",
        "uv",
        "pip",
        "install",
        "--python",
        sys.executable,
    ]
    assert second[-4:] == ["--no-deps", "--require-hashes", "-r", dev.DEV_LOCK]
    tools.calls.clear()
    dev.install(run)
    assert tools.calls == []
    (tmp_path / "requirements-dev.lock").write_text("# an older one\n")
    dev.install(run)
    assert tools.calls


@pytest.mark.parametrize("pip", [True, False])
def test_install_falls_back_to_pip_if_uv_fails(
    run: Run, tools: Tools, monkeypatch: pytest.MonkeyPatch, pip: bool
) -> None:
    """A venv created by uv has no pip, so ensurepip runs first."""
    tools.codes = {"uv": 2}
    monkeypatch.setattr("importlib.util.find_spec", lambda name: name if pip else None)
    dev.install(run)
    assert [call[2] for call in tools.calls] == [
        *([] if pip else ["ensurepip"]),
        "pip",
        "uv",
        "pip",
    ]
    assert tools.calls[-1][-1] == dev.DEV_LOCK


@pytest.mark.parametrize("lock", [dev.LOCK, dev.EXTRAS_LOCK, dev.DEV_LOCK])
def test_intel_macs_get_an_older_cryptography(lock: str) -> None:
    """Newer versions have no wheel for that platform."""
    packages = [
        Requirement(line.rstrip(" \\"))
        for line in (ROOT / lock).read_text().splitlines()
        if "==" in line
    ]

    def version(system: str, machine: str) -> int:
        there = {"sys_platform": system, "platform_machine": machine}
        (own,) = [
            package
            for package in packages
            if package.name == "cryptography" and package.marker.evaluate(there)
        ]
        return int(str(own.specifier)[2:].partition(".")[0])

    assert version("darwin", "x86_64") < 49
    assert (
        version("darwin", "arm64")
        == version("linux", "x86_64")
        == version("linux", "aarch64")
        >= 49
    )


@pytest.fixture
def checkout(
    tmp_path: Path, tools: Tools, monkeypatch: pytest.MonkeyPatch
) -> dict[Path, str]:
    """The lock files of a checkout in which each call of uv changes its output file."""
    root = tmp_path / "checkout"
    (root / "requirements").mkdir(parents=True)
    files = {root / name: "old\n" for name in dev.LOCKS}
    for path, text in {**files, root / "pyproject.toml": ""}.items():
        path.write_text(text)

    def uv(argv: Sequence[str], **options: Any) -> subprocess.CompletedProcess[str]:
        if "--universal" in argv:
            (flag,) = [word for word in argv if word.startswith("--directory=")]
            Path(flag.partition("=")[2], argv[-1]).write_text("new\n")
        return tools(argv, **options)

    monkeypatch.setattr(subprocess, "run", uv)
    monkeypatch.setattr(dev, "ROOT", root)
    monkeypatch.setattr(dev.python_lock, "newest_locks", list)
    return files


@pytest.mark.parametrize(
    ("failing", "message"),
    [
        (
            "--python-platform=x86_64-apple-darwin",
            "wheel of every package for x86_64-apple",
        ),
        ("--group=mutants", "uv pip"),
    ],
    ids=["no-wheel", "last-lock"],
)
def test_failed_upgrade_changes_no_lock_file(
    run: Run, tools: Tools, checkout: dict[Path, str], failing: str, message: str
) -> None:
    tools.codes = {failing: 1}
    with pytest.raises(OpsError, match=message):
        dev.lock(run, upgrade=True)
    assert {path: path.read_text() for path in checkout} == checkout


def test_pip_installs_only_uv(
    run: Run, tools: Tools, monkeypatch: pytest.MonkeyPatch
) -> None:
    texts = []

    def look(argv: Sequence[str], **_: Any) -> subprocess.CompletedProcess[str]:
        texts.append(Path(argv[-1]).read_text())
        return subprocess.CompletedProcess(argv, 0)

    monkeypatch.setattr(subprocess, "run", look)
    dev.install(run)
    requirements = [
        line for line in texts[0].splitlines() if not line.startswith((" ", "#"))
    ]
    assert [line.partition("==")[0] for line in requirements] == ["uv"]
    assert "--hash=sha256:" in texts[0]


def test_failed_installation_is_not_recorded_as_done(
    run: Run, tools: Tools, tmp_path: Path
) -> None:
    tools.codes = {"install": 1}
    with pytest.raises(OpsError, match=r"'pip install \.\.\.' exited with status 1"):
        dev.install(run)
    assert list(tmp_path.iterdir()) == []


def test_tools_are_never_installed_into_the_system_python(
    run: Run, tools: Tools, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "prefix", sys.base_prefix)
    with pytest.raises(UsageError, match=r"\.venv"):
        dev.install(run)
    assert tools.calls == []


@pytest.mark.parametrize("upgrade", [False, True])
def test_lock_files_are_written_with_chained_constraints(
    run: Run, tools: Tools, checkout: dict[Path, str], upgrade: bool
) -> None:
    dev.lock(run, upgrade)
    assert {path.read_text() for path in checkout} == {"new\n"}
    first, second, third, fourth, fifth, sixth = [
        call for call in tools.calls if "--universal" in call
    ]
    assert fourth[-3:] == [
        "requirements/extras.lock",
        "-o",
        "requirements/without-age.lock",
    ]
    assert fifth[-3:] == ["requirements/dev.lock", "-o", "requirements/mutants.lock"]
    assert sixth[-3:] == ["requirements/extras.lock", "-o", "requirements/verify.lock"]
    for call in (first, second, third, fourth, fifth, sixth):
        assert call[2:5] == ["uv", "pip", "compile"]
        assert {
            "--universal",
            "--generate-hashes",
            "--no-emit-index-url",
            "--no-header",
        } <= set(call)
        assert ("--upgrade" in call) == upgrade
    assert first[-3:] == ["pyproject.toml", "-o", "requirements.lock"]
    assert second[-5:] == [
        "--all-extras",
        "-c",
        "requirements.lock",
        "-o",
        "requirements/extras.lock",
    ]
    assert third[-6:-4] == ["--all-extras", "--group=dev"]
    assert third[-4:] == [
        "-c",
        "requirements/extras.lock",
        "-o",
        "requirements/dev.lock",
    ]


def test_host_tests_fail_with_one_line_without_root(tmp_path: Path) -> None:
    directory = tmp_path / "tests" / "lab"
    directory.mkdir(parents=True)
    (directory / "test_host.py").write_text(
        "def test_host():\n    raise SystemExit('it ran')\n"
    )
    (tmp_path / "tests" / "conftest.py").write_text(
        "import os\nos.geteuid = lambda:"
        f" 1000\n{(ROOT / 'tests' / 'conftest.py').read_text()}"
    )
    argv = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:cacheprovider",
        "--rootdir",
        str(tmp_path),
        str(directory),
    ]
    done = subprocess.run(
        argv,
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1
    assert "needs root: it starts real hosts on this machine\n" in done.stdout
    assert "it ran" not in done.stdout
    assert "1 error" in done.stdout or "1 failed" in done.stdout


OF_ANOTHER_PROJECT = f"""
import sys
from importlib.util import module_from_spec, spec_from_file_location
from invoke import Collection
import dev

sys.path.append("{ROOT}")
spec = spec_from_file_location("etcd_tasks", "{ROOT}/tasks.py")
etcd_tasks = module_from_spec(spec)
spec.loader.exec_module(etcd_tasks)
ns = Collection()
ns.add_collection(etcd_tasks.ns, name=dev.NAME)
"""


def test_nested_config_task_accepts_positional_arguments(config: Path) -> None:
    (config.parent / "dev.py").write_text('NAME = "etcd"\n')
    (config.parent / "tasks.py").write_text(OF_ANOTHER_PROJECT)
    argv = [sys.executable, "-m", "invoke", "etcd.config", "backup.dir", "/mnt/b"]
    subprocess.run(argv, cwd=config.parent, check=True, timeout=60)
    assert "/mnt/b" in config.read_text()


def test_nested_dev_tasks_coexist_with_a_module_named_dev(
    tmp_path: Path,
) -> None:
    (tmp_path / "dev.py").write_text('NAME = "etcd"\n')
    (tmp_path / "tasks.py").write_text(OF_ANOTHER_PROJECT)
    argv = [sys.executable, "-m", "invoke", "etcd.dev.bench", "--what=nothing"]
    done = subprocess.run(
        argv, cwd=tmp_path, capture_output=True, text=True, timeout=60
    )
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr.startswith("error: there is no benchmark 'nothing'; ")
