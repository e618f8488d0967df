"""The installed package: a wheel, built here, in a fresh environment outside of the
checkout."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from zipfile import ZipFile

import pytest

from etcdops.doctor.dev_packages import LOCKED, UV
from etcdops.paths import ROOT
from tests.hosts import Hosts
from tests.lab.conftest import NewProject
from tests.process import Done, Process

# what most users have, and older than the one that tests may run with
DEBIAN_PYTHON = "/usr/bin/python3"


@pytest.fixture(scope="module")
def environment(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A virtual environment with what requirements.lock names, and etcdops."""
    folder = tmp_path_factory.mktemp("package")
    subprocess.run(
        [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder],
        cwd=ROOT,
        check=True,
    )
    (wheel,) = folder.glob("*.whl")
    with ZipFile(wheel) as archive:
        packed = {name.removeprefix("etcdops/") for name in archive.namelist()}
    for name in ("files", "templates"):  # without which a task would fail
        assert {
            str(path.relative_to(ROOT))
            for path in (ROOT / name).rglob("*")
            if path.is_file()
        } <= packed
    venv = folder / "venv"
    is_new = (
        subprocess.run(
            [DEBIAN_PYTHON, "-c", "import sys; assert sys.version_info >= (3, 11)"]
        ).returncode
        == 0
    )
    subprocess.run(
        [
            DEBIAN_PYTHON if is_new else sys.executable,
            "-m",
            "venv",
            "--without-pip",
            venv,
        ],
        check=True,
    )
    install = [
        sys.executable,
        "-m",
        "pip",
        "--python",
        venv,
        "install",
        "--quiet",
        "--disable-pip-version-check",
    ]
    # to compile all modules takes longer than what is run here
    install += ["--no-deps", "--no-compile"]
    with hosts.outside():
        subprocess.run(
            [*UV, "install", "--python", venv, *LOCKED, ROOT / "requirements.lock"],
            check=True,
            timeout=300,
        )
        subprocess.run([*install, wheel], check=True, timeout=60)
    return venv


# All that its tasks may import, but for the checks of `verify`, which needs more
# packages.
EVERY_MODULE = """
import importlib, pkgutil, etcdops
for module in pkgutil.walk_packages(etcdops.__path__, "etcdops."):
    if not module.name.startswith("etcdops.doctor.verify."):
        importlib.import_module(module.name)
"""


def test_no_module_needs_more_than_is_installed(environment: Path) -> None:
    subprocess.run(
        [environment / "bin/python", "-c", EVERY_MODULE], check=True, timeout=60
    )


def test_it_deploys_and_backs_up(
    environment: Path, hosts: Hosts, project: NewProject
) -> None:
    new = project()
    # with uv, because this environment has no pip
    path = f"{os.environ['PATH']}:{Path(sys.executable).parent}"
    env = {**new.environment, "PATH": path}
    del env["ETCDOPS_CONFIG"]

    def etcdops(*words: str) -> Done:
        return Process(
            ["env", "-C", new.folder, environment / "bin/etcdops", *words], env, b""
        ).end()

    assert "etcdops deploy" in etcdops("status").failed(5).stderr
    etcdops("check").ok()
    etcdops("deploy").ok()
    new.healthy()
    etcdops("backup").ok()
    assert "etcdops deploy" in etcdops("history").stdout
    hint = etcdops("verify").failed(2).stderr.partition("run: ")[2]
    with hosts.outside():
        outside = {**os.environ, "PATH": path}
        subprocess.run(hint, shell=True, env=outside, check=True, timeout=300)
    etcdops("verify", "--", "-k", "test_service").ok()
    names = {path.name for path in new.folder.iterdir()}
    assert names == {"config.yaml", "pki", "backups", ".etcdops"}


def test_a_project_with_tasks_of_its_own_has_them_beside(
    environment: Path, tmp_path: Path
) -> None:
    (tmp_path / "tasks.py").write_text(
        "from invoke import Collection, task\n"
        "from etcdops.cli import tasks as etcd\n"
        "@task\ndef own(context, word): print('own', word)\n"
        "ns = Collection(own)\n"
        'ns.add_collection(etcd.ns, name="etcd")\n'
    )

    def invoke(*words: str) -> subprocess.CompletedProcess[str]:
        program = environment / "bin/invoke"
        return subprocess.run(
            [program, *words], cwd=tmp_path, capture_output=True, text=True, timeout=60
        )

    assert "etcd.deploy" in invoke("--list").stdout
    assert invoke("own", "word").stdout == "own word\n"
    assert invoke("etcd.init").returncode == 0
    assert (tmp_path / "config.yaml").exists()
    again = invoke("etcd.init")
    assert (again.returncode, again.stderr.startswith("refused: ")) == (3, True)
