"""The verify task: run the checks in ``etcdops.verify`` with pytest."""

from __future__ import annotations

import importlib.util
import os
import subprocess
import sys

from etcdops import local_files, paths
from etcdops.errors import Refused
from etcdops.extras import missing_extra_error
from etcdops.output import spinner
from etcdops.pki.layout import CLIENT_CA
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.hosts.preflight.trusted_cas import NEWEST_PKI_HINT
from etcdops.remote.runs.run import Run


def verify(run: Run) -> int:
    """Run the checks against the cluster, and return pytest's exit code."""
    run.config  # noqa: B018 - report config errors first
    if not all(map(importlib.util.find_spec, ("pytest", "testinfra"))):
        raise missing_extra_error(
            "verify", "verify needs the Python packages pytest and testinfra"
        )
    ca_file = run.config.resolve(run.config.pki.dir) / f"{CLIENT_CA}.pem"
    if run.config.cluster.tls and not local_files.exists(ca_file):
        raise Refused(
            f"{ca_file} is missing, and the checks compare the certificates on the"
            " hosts with those in pki.dir",
            hint=NEWEST_PKI_HINT,
            kind="ca-missing",
        )
    run.ui.step(f"Verify {', '.join(run.names)}")
    # Fail early with one clear error if no host responds, there is no cluster, or sudo
    # needs a password. Otherwise, each check would fail separately.
    facts = run.fleet.try_all(read_facts)
    if not facts:
        facts.raise_errors()
    if not any(fact.identity for fact in facts.values()):
        raise Refused(
            "there is no cluster here yet",
            hint="to create one: `inv deploy`",
            kind="no-cluster",
        )
    if needs_password := [name for name in facts if run.fleet[name].open().password]:
        raise Refused(
            f"{', '.join(needs_password)}: sudo requires a password, which the checks"
            " cannot provide",
            hint=(
                "allow passwordless sudo, or set ssh.user in config.yaml to an account"
                " that has it"
            ),
            kind="sudo-needs-password",
        )
    run.close()
    sys.stdout.flush()
    checks = str(paths.PACKAGE / "verify")
    # Ignore pytest configuration files, because the working directory may belong to
    # another project.
    arguments = [
        "-c",
        os.devnull,
        "--rootdir",
        checks,
        # Keep pytest from loading a conftest.py from a parent directory, such as /tmp.
        f"--confcutdir={checks}",
        "--import-mode=importlib",
        "-p",
        "no:cacheprovider",
        "-W",
        "ignore",
        "-q",
        checks,
    ]
    # The single-file build must not import from the working directory or PYTHONPATH.
    python = [sys.executable, "-I"] if paths.IS_BUNDLED else [sys.executable]
    # Use a child process instead of exec(), since more tasks may follow this one.
    with spinner.paused():
        code = subprocess.call(
            [*python, "-m", "pytest", *arguments, *run.words],
            env={**os.environ, "ETCDOPS_VERIFY": str(run.config.path)},
        )
    return code if code >= 0 else 128 - code
