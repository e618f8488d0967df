"""verify: start pytest with the checks in the folder verify/."""

from __future__ import annotations

import importlib.util
import os
import sys
from pathlib import Path
from typing import NoReturn

from etcdops.errors import Refused
from etcdops.extras import extra_missing
from etcdops.output import sign_of_life
from etcdops.pki.folder import CLIENT_CA
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.hosts.refusals.trusted_cas import NEWEST_COPY
from etcdops.remote.runs.run import Run


def verify(run: Run) -> NoReturn:
    """Check the cluster of this run's configuration; this process becomes pytest."""
    if not all(map(importlib.util.find_spec, ("pytest", "testinfra"))):
        raise extra_missing(
            "verify", "verify needs the Python packages pytest and testinfra"
        )
    authority = run.config.resolve(run.config.pki.dir) / f"{CLIENT_CA}.pem"
    if run.config.cluster.tls and not authority.exists():
        raise Refused(
            f"{authority} is missing, and the checks compare the certificates on the"
            " hosts with those in its folder",
            hint=NEWEST_COPY,
            kind="ca-missing",
        )
    run.ui.step(f"Verify {', '.join(run.names)}")
    # Every check would fail on hosts that do not answer, that have no cluster, or that
    # let the checks do nothing.
    facts = run.fleet.try_all(read_facts)
    if not facts:
        facts.raise_errors()
    if not any(fact.identity for fact in facts.values()):
        raise Refused(
            "there is no cluster here yet",
            hint="inv deploy creates one",
            kind="no-cluster",
        )
    if asking := [name for name in facts if run.fleet[name].open().password]:
        raise Refused(
            f"{', '.join(asking)}: sudo asks for a password, and the checks have none",
            hint=(
                "allow sudo without a password, or set ssh.user in config.yaml to an"
                " account that has it"
            ),
            kind="sudo-needs-password",
        )
    run.close()
    os.environ["ETCDOPS_VERIFY"] = str(run.config.path)
    sys.stdout.flush()
    checks = str(Path(__file__).parent / "verify")
    # No configuration of pytest's but this: the current folder may be that of another
    # project.
    words = [
        "-c",
        os.devnull,
        "--rootdir",
        checks,
        "--import-mode=importlib",
        "-p",
        "no:cacheprovider",
        "-q",
        checks,
    ]
    with sign_of_life.paused():
        os.execv(sys.executable, [sys.executable, "-m", "pytest", *words, *run.words])  # noqa: S606
