"""The lab and the test hosts on a machine that simulates Ubuntu."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from dev import needs
from etcdops.paths import ROOT
from etcdops.tasks.lab import debian
from tests.support.hosts import PLACE, VERSION, Hosts

UBUNTU = ("unshare", "--mount", ROOT / "tests/support/machines/ubuntu.sh")

DPKG_ENTRY = """\
Package: {}
Status: install ok installed
Version: 1
Architecture: all
"""

DEPLOY = """
from pathlib import Path
from etcdops.tasks.lab import apt
from tests.support.hosts import Project, real

with real(Path.cwd()) as hosts:
    Project(hosts, Path.cwd()).deployed().healthy()
    assert hosts.sh("etcd01", "cat /etc/debian_version").startswith("12.")
# where the lab gets its etcd if the official server does not answer
assert apt.versions("etcd-server")
"""


@pytest.mark.slow
def test_lab_image_builds_and_runs_a_cluster_on_ubuntu(
    hosts: Hosts, tmp_path: Path
) -> None:
    hosts.archive(VERSION)
    (tmp_path / "apt.conf").write_text(debian.acquire_settings())
    installed = set(needs.HOST_PACKAGES) - {"debian-archive-keyring"}
    (tmp_path / "status").write_text("\n".join(map(DPKG_ENTRY.format, installed)))
    environment = {
        **os.environ,
        "PYTHONPATH": str(ROOT),
        "ETCDOPS_TESTS_PLACE": f"{PLACE}-ubuntu",
    }
    with hosts.outside():
        subprocess.run(
            [*UBUNTU, tmp_path, sys.executable, "-c", DEPLOY],
            env=environment,
            check=True,
            timeout=800,
        )
