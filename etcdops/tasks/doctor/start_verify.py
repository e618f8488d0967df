"""The verify task: run the checks in ``etcdops.verify`` with pytest."""

import importlib.util
import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from etcdops import local_files, paths
from etcdops.errors import Refused
from etcdops.extras import missing_extra_error
from etcdops.output import spinner
from etcdops.pki.layout import CLIENT_CA
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.hosts.preflight.trusted_cas import NEWEST_PKI_HINT
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.fleet import PASSWORD

# The variable that tells pytest from which file descriptor to read the sudo passwords.
PASSWORD_PIPE = "ETCDOPS_SUDO_PIPE"  # noqa: S105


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
    # Fail early with one clear error if no host responds or there is no cluster, rather
    # than once per check. This also prompts for the sudo password, which pytest cannot.
    facts = run.fleet.try_all(read_facts)
    if not facts:
        facts.raise_errors()
    if not any(fact.identity for fact in facts.values()):
        raise Refused(
            "there is no cluster here yet",
            hint="to create one: `inv deploy`",
            kind="no-cluster",
        )
    passwords = run.fleet.password.by_user
    run.close()
    sys.stdout.flush()
    with spinner.paused():
        return run_pytest(run.config.path, run.words, passwords)


def run_pytest(config: Path, words: Sequence[str], passwords: Mapping[str, str]) -> int:
    """Run pytest with our plugin and the user's ``words``, and return its exit code.

    It runs as a child process, since more tasks may follow this one. The sudo
    ``passwords`` go through a pipe, because a failure report can show the environment.
    """
    # The single-file build must not import from the working directory or PYTHONPATH.
    python = [sys.executable, "-I"] if paths.IS_BUNDLED else [sys.executable]
    arguments = [
        # Ignore pytest configuration files, because the working directory may belong to
        # another project.
        *("-c", os.devnull),
        "--rootdir=.",
        *("-p", "etcdops.verify.task_plugin"),
        *("-p", "no:cacheprovider"),
        *("-W", "ignore"),
        "-q",
    ]
    environment = {**os.environ, "ETCDOPS_CONFIG": str(config)}
    environment.pop(PASSWORD, None)
    if not paths.IS_INSTALLED:  # a clone is not on the path of its own .venv
        search_path = [str(paths.ROOT), os.environ.get("PYTHONPATH")]
        environment["PYTHONPATH"] = os.pathsep.join(filter(None, search_path))
    reader, writer = os.pipe()
    with os.fdopen(writer, "w") as pipe:
        json.dump(passwords, pipe)
    with os.fdopen(reader):
        code = subprocess.call(
            [*python, "-m", "pytest", *arguments, *words],
            env={**environment, PASSWORD_PIPE: str(reader)},
            pass_fds=[reader],
        )
    return code if code >= 0 else 128 - code
