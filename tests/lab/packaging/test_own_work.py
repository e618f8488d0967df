"""Follow the manual after pipx, as a user without root and with a sudo password."""

import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from etcdops.tasks.lab import network
from etcdops.tasks.lab.image import SUDO_PASSWORD
from tests.support.hosts import NAMES, VERSION, Hosts, install
from tests.support.machines.newcomer import Newcomer, copy_project
from tests.support.process import Done
from tests.support.standard_invoke import documented_tasks_file

pytestmark = pytest.mark.slow

NOBODY = 65534
(INSTALL,) = re.findall(r"(?m)^    (pipx install .*)", (ROOT / "README.md").read_text())
(OWN_TEST,) = re.findall(
    r"(?s)```python\n(def test.*?)```", (ROOT / "docs/status.md").read_text()
)


@pytest.fixture
def user(hosts: Hosts) -> Iterator[Newcomer]:
    """A user with etcdops, the hosts' SSH key and etcd's archive."""
    install(["git", "pipx"])
    hosts.bare()
    # Unlike pytest's tmp_path, this directory can be opened to every user.
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        home = Path(name) / "home"
        clone = copy_project(home / "clone")
        (home / ".ssh").mkdir()
        shutil.copy(hosts.directory / "lab/id_ed25519", home / ".ssh")
        shutil.copy(hosts.archive(VERSION), home / "etcd.tar.gz")
        user = Newcomer(home, NOBODY)
        commit = "git -c user.name=a -c user.email=a@localhost commit -qm a"
        user.types(f"git init -q && git add . && {commit}", clone).ok()
        user.types(INSTALL.replace("URL", f"file://localhost{clone}")).ok()
        shutil.rmtree(clone)
        user.environment["ETCDOPS_SUDO_PASSWORD"] = SUDO_PASSWORD
        yield user


def test_own_task_and_test_run_after_the_readme_installation(user: Newcomer) -> None:
    prod = user.home / "prod"

    def types(lines: str) -> Done:
        return user.types(lines, prod, in_lab=True)

    user.types("mkdir prod").ok()
    logins = " ".join(f"opspw@{network.address(number)}" for number in (1, 2, 3))
    types(f"etcdops init --name=prod {logins}").ok()
    types(f"./inv config cluster.version {VERSION}").ok()
    types("./inv config release.archive ~/etcd.tar.gz").ok()
    types("./inv check && ./inv deploy").ok()

    (prod / "tasks.py").write_text(documented_tasks_file("Add your own task"))
    usage = types("./inv disk-usage").ok()
    assert re.findall(r"(?m)^(\w+) \d+%$", usage.stdout) == list(NAMES)
    types("ETCDOPS_SUDO_PASSWORD=wrong ./inv disk-usage").failed(4, "etcd01")

    (prod / "test_site.py").write_text(OWN_TEST)
    assert "3 passed" in types("./inv verify -- test_site.py").ok().stdout
    python = (user.home / ".local/bin/etcdops").resolve().with_name("python")
    checks = f"{python} -m pytest --pyargs etcdops.verify -k test_service"
    assert "3 passed" in types(f"mkdir below && cd below && {checks}").ok().stdout

    (prod / "tasks.py").write_text("def (")
    types("./inv put /key before && ./inv backup && ./inv put /key after").ok()
    types("./inv restore latest --yes").ok()
    assert types("./inv get /key").ok().lines == ["before"]
