"""Which tests the verify task and plain pytest run, and on which members."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from etcdops.tasks.doctor.start_verify import run_pytest

# Nothing listens on port 1.
CONFIG = """
cluster: {name: lab, version: 3.6.16}
members:
  - {name: m1, address: 192.0.2.1, ssh: 127.0.0.2, port: 1}
  - {name: m2, address: 192.0.2.2, ssh: 127.0.0.3, port: 1}
ssh: {known_hosts: known_hosts}
auth: {user: ada}
"""
PASSWORD = "correct-horse"
OWN_TESTS = """
import pytest
from sibling import PACKAGES

@pytest.mark.parametrize("name", PACKAGES)
def test_package(host, name, site, shell):
    assert host.backend.get_hostname() in ("m1", "m2")
    assert shell.credentials.user == ""  # pytest could not prompt for its password
"""
# Each test fails, the last two in a function that has the password as an argument.
LEAKY_TESTS = """
import os
from etcdops.errors import HostError
from etcdops.remote.ssh.sudo import become_root

class Link:
    user = "ops"
    def __init__(self, error): self.error = error
    def execute(self, *args, password=b"", **options):
        if password: raise self.error
        return type("Probe", (), dict(has_started=1, stdout="1\\nsh\\n", stderr="", rc=1))

def fail(shell, error):
    become_root(Link(error), lambda user: shell._access.sudo_password("m1", user), 1)

def test_environment():
    raise ValueError(str(dict(os.environ)))

def test_expected_error(shell):
    fail(shell, HostError("connection lost"))

def test_caught_error(shell):
    try:
        fail(shell, EOFError("unexpected end"))
    except EOFError:
        assert False
"""


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The working directory, whose parent has a conftest.py that must not run."""
    project = tmp_path / "prod"
    (project / "checks").mkdir(parents=True)
    (project / "config.yaml").write_text(CONFIG)
    (tmp_path / "conftest.py").write_text("raise SystemExit(9)")
    monkeypatch.chdir(project)
    monkeypatch.delenv("ETCDOPS_CONFIG", raising=False)
    return project


def test_own_tests_get_a_host_for_each_member(
    project: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    (project / "checks/test_site.py").write_text(OWN_TESTS)
    (project / "checks/sibling.py").write_text("PACKAGES = ['curl']")
    (project / "conftest.py").write_text(
        "import pytest\n@pytest.fixture\ndef site(): pass"
    )
    assert run_pytest(project / "config.yaml", ["checks/test_site.py", "-rp"], {}) == 0
    lines = capfd.readouterr().out.splitlines()
    assert [line for line in lines if line.startswith("PASSED")] == [
        "PASSED checks/test_site.py::test_package[m1-curl]",
        "PASSED checks/test_site.py::test_package[m2-curl]",
    ]


def test_built_in_checks_run_without_the_projects_files(
    project: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """The value of -k is also the name of a directory, but names no tests."""
    (project / "conftest.py").write_text("raise SystemExit(9)")
    (project / "test_service").mkdir()
    words = ["--collect-only", "-k", "test_service"]
    assert run_pytest(project / "config.yaml", words, {}) == 0
    assert capfd.readouterr().out.count("test_members.py::test_service[") == 2


def test_sudo_password_is_in_no_report(
    project: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ETCDOPS_SUDO_PASSWORD", PASSWORD)
    (project / "test_site.py").write_text(LEAKY_TESTS)
    words = ["test_site.py", "--showlocals", "--tb=long", "-vvv", "--junitxml=out.xml"]
    assert run_pytest(project / "config.yaml", words, {"ops": PASSWORD}) == 1
    for report in ("".join(capfd.readouterr()), (project / "out.xml").read_text()):
        assert PASSWORD not in report
        for failure in ("ETCDOPS_CONFIG", "connection lost", "unexpected end"):
            assert failure in report


def plain_pytest(directory: Path, *words: str) -> subprocess.CompletedProcess[str]:
    argv = [sys.executable, "-m", "pytest", "--pyargs", "etcdops.verify", *words]
    return subprocess.run(
        [*argv, "-q", "--collect-only", "-k", "test_service"],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=60,
    )


@pytest.mark.parametrize(
    ("words", "members"),
    [([], ["m1", "m2"]), (["--hosts=ssh://ops@127.0.0.3:22,192.0.2.2,m2"], ["m2"])],
)
def test_plain_pytest_finds_the_config_in_a_parent_directory(
    project: Path, words: list[str], members: list[str]
) -> None:
    lines = plain_pytest(project / "checks", *words).stdout.splitlines()
    assert [line[-3:-1] for line in lines if "::test_service" in line] == members


def test_plain_pytest_refuses_a_host_that_is_no_member(project: Path) -> None:
    done = plain_pytest(project, "--hosts=ssh://web")
    assert done.returncode == 2
    assert "'ssh://web' is not a member" in done.stdout


def test_plain_pytest_reports_a_config_error_without_a_traceback(project: Path) -> None:
    (project / "config.yaml").write_text(f"{CONFIG}typo: 1")
    done = plain_pytest(project)
    assert done.returncode == 2
    assert "config.yaml:8: " in done.stdout
    assert "load.py" not in done.stdout
