"""The timer of upkeep, on a host that is no member and has this project, a Python and a
key for the others."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from copy import deepcopy
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from tests.hosts import VERSION, Hosts, Project
from tests.lab.conftest import NewProject

pytestmark = pytest.mark.chaos

OPERATOR = "etcd04"
HOME = "/home/ops/100% of $HOME"  # where the project is there
INV = f"'{HOME}/etcdops/inv' -f '{HOME}/operator.yaml'"
PYTHON = f"python3.{sys.version_info.minor}"
PACKAGES = f".venv/lib/{PYTHON}/site-packages"
TIMER = "etcdops-upkeep-test-*.timer"
LIBRARIES = (
    r"find $0 $1 -name '*.so' -exec ldd {} + | sed -n 's/.* => \(\/[^ ]*\) .*/\1/p' |"
    r" sort -u"
)
TRACES = (
    "find /etc /home/ops /run -xdev -name 'etcdops-upkeep-test*'; find /var -name"
    " 'stamp-etcdops*'"
)
# The hosts have no PAM module that would do this at a login.
USER_MANAGER = "[Service]\nEnvironment=XDG_RUNTIME_DIR=/run/user/%i"


def output(*argv: str | Path) -> list[str]:
    return subprocess.run(
        argv, capture_output=True, text=True, check=True, timeout=60
    ).stdout.splitlines()


def send(hosts: Hosts, folder: Path, names: Sequence[str | Path], to: str) -> None:
    """Copy files of this machine to the operator's host."""
    with subprocess.Popen(
        ["tar", "-C", folder, "-ch", "--", *names], stdout=subprocess.PIPE
    ) as tar:
        argv = [
            "nsenter",
            "--target",
            str(hosts.pid(OPERATOR)),
            "--all",
            "tar",
            "-C",
            to,
            "-x",
        ]
        subprocess.run(argv, stdin=tar.stdout, check=True, timeout=120)


def install_on_operators_host(new: Project) -> None:
    hosts = new.hosts
    archive = hosts.archive(VERSION)
    config = deepcopy(new.config)
    config["ssh"] |= {"key": "id_ed25519", "known_hosts": "known_hosts"}
    config["release"]["archive"] = archive.name
    (new.folder / "operator.yaml").write_text(json.dumps(config))
    there = set(hosts.sh(OPERATOR, "find /lib/ /usr/lib -name '*.so*'").splitlines())
    libraries = (
        set(output("sh", "-c", LIBRARIES, f"/usr/lib/{PYTHON}", ROOT / PACKAGES))
        - there
    )
    send(
        hosts,
        Path("/"),
        [f"usr/bin/{PYTHON}", f"usr/lib/{PYTHON}", *libraries],
        "/",
    )
    hosts.sh(OPERATOR, f"ldconfig; mkdir -p '{HOME}/etcdops'")
    tracked = output(
        "git", "-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard"
    )
    send(
        hosts,
        ROOT,
        [*tracked, PACKAGES, ".venv/requirements.lock", ".venv/bin/inv"],
        f"{HOME}/etcdops",
    )
    hosts.sh(
        OPERATOR,
        f"cd '{HOME}/etcdops/.venv' && ln -s /usr/bin/{PYTHON} bin/python && :"
        " >pyvenv.cfg",
    )
    send(hosts, hosts.folder / "lab", ["id_ed25519", "known_hosts"], HOME)
    send(hosts, new.folder, ["pki", "operator.yaml"], HOME)
    send(hosts, archive.parent, [archive.name], HOME)
    hosts.sh(OPERATOR, f"chown -R ops '{HOME}'")


@pytest.fixture
def operator(hosts: Hosts, project: NewProject) -> Iterator[str]:
    """The command ./inv there, for a cluster that runs."""
    new = project()
    new.inv("deploy").ok()
    with hosts.more(4):
        install_on_operators_host(new)
        yield INV


@pytest.mark.parametrize("user", ["root", "ops"])
def test_it_runs_upkeep_and_leaves_nothing(
    operator: str, hosts: Hosts, user: str
) -> None:
    option = "" if user == "root" else "--user"
    if option:
        hosts.put(
            OPERATOR,
            "/run/systemd/system/user@.service.d/test.conf",
            USER_MANAGER,
            0o644,
        )
        hosts.sh(
            OPERATOR, f"systemctl daemon-reload; systemctl start user@$(id -u {user})"
        )

    def sh(script: str) -> str:
        script = f"export XDG_RUNTIME_DIR=/run/user/$(id -u); cd /; {script}"
        return hosts.sh(OPERATOR, f"su {user} -s /bin/sh -c {shlex.quote(script)}")

    before = hosts.sh(OPERATOR, TRACES)
    said = sh(f"{operator} upkeep.schedule 2>&1")
    assert "done: upkeep runs every 6 h" in said
    assert ("lingering is off" in said) == bool(option)
    assert "nothing to do: upkeep runs every 6 h" in sh(f"{operator} upkeep.schedule")
    assert "etcdops-upkeep-test" in sh(f"systemctl {option} list-timers")
    sh(f"systemctl {option} start $(systemctl {option} show -P Unit '{TIMER}')")
    assert json.loads(sh(f"cat '{HOME}'/.etcdops/upkeep-test.json"))["exit_code"] == 0
    assert sh(f"{operator} upkeep --json").count('"job"') == 0
    assert sh(f"{operator} upkeep.unschedule").startswith("done: ")
    assert sh(f"{operator} upkeep.unschedule") == "nothing to do"
    assert hosts.sh(OPERATOR, TRACES) == before
