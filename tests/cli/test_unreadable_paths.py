"""A path that the user may not read is neither reported as missing nor replaced."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from etcdops.pki.read_certificate import to_pem
from tests.support.builders.certificates import IS_CA, certificate

# Root ignores file modes, except in a user namespace in which it is someone else.
NOT_ROOT = ["unshare", "--map-user=65534"] if os.geteuid() == 0 else []
Attempt = Callable[..., str]


@pytest.fixture
def attempt(config: Path, environment: dict[str, str]) -> Attempt:
    """A function that locks a directory, and returns the error of a command."""
    if subprocess.call([*NOT_ROOT, "true"]):
        pytest.skip("needs user namespaces when run as root")
    project = config.parent
    (project / "company.pem").write_bytes(to_pem([certificate("CN=a", IS_CA)]))
    program = [*NOT_ROOT, sys.executable, "-m", "invoke", "-r", ROOT, "-f", config]

    def attempt(locked: str, command: str, codes: tuple[int, ...] = (1, 2)) -> str:
        directory = project / locked
        directory.mkdir(parents=True)
        directory.chmod(0)
        try:
            done = subprocess.run(
                [*program, *command.split()],
                cwd=project,
                env=environment,
                input="",
                capture_output=True,
                text=True,
                timeout=120,
                check=False,
            )
        finally:
            directory.chmod(0o700)
        assert done.returncode in codes, done.stderr
        assert "Traceback" not in done.stderr
        assert not list(project.glob("pki/**/*.pem"))
        return done.stderr

    return attempt


def test_unreadable_data_is_told_from_missing_data(attempt: Attempt) -> None:
    command = "snapshot.rebuild --data=data/member --to=new.db"
    assert "No such file" in attempt("other", command)
    assert "Permission denied" in attempt("data", command)


@pytest.mark.exhaustive
def test_unreadable_application_is_skipped_with_a_warning(attempt: Attempt) -> None:
    warnings = attempt("pki/clients/shop", "client.renew", codes=(0,))
    assert "shop: Permission denied" in warnings


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("locked", "command"),
    [
        ("data/default.etcd", "snapshot.rebuild --data=data --to=new.db"),
        ("data/member", "snapshot.rebuild --data=data --to=new.db"),
        ("data", "snapshot.verify data/a.db"),
        ("data", "keys --snapshot=data/a.db"),
        ("data", "backup data/below/a.db"),
        ("data", "trust-ca data/ca.pem"),
        ("backups", "snapshot.list"),
        ("pki", "gen-ca"),
        ("pki", "certs"),
        ("pki/trusted", "trust-ca company.pem"),
        ("pki/clients", "client.renew"),
        ("pki/clients", "client.list"),
        (".etcdops/runs", "history"),
    ],
)
def test_task_reports_the_permission(
    attempt: Attempt, locked: str, command: str
) -> None:
    assert "Permission denied" in attempt(locked, command)
