"""A wheel built from the source archive and installed outside the checkout."""

import os
import re
import shutil
import subprocess
import sys
from email import message_from_bytes
from pathlib import Path
from zipfile import ZipFile

import pytest

from dev.packages import LOCKED_INSTALL_FLAGS, UV
from etcdops import __version__
from etcdops.errors import Refused
from etcdops.paths import ROOT
from tests.support import namespaces
from tests.support.hosts import Hosts
from tests.support.process import Done, Process
from tests.support.projects import NewProject


def build(kind: str, source: Path, empty_folder: Path) -> Path:
    command = [sys.executable, "-m", "hatchling", "build", "-t", kind]
    subprocess.run([*command, "-d", empty_folder], cwd=source, check=True, timeout=120)
    (built,) = empty_folder.iterdir()
    return built


def files_in(top: Path, *directories: str) -> set[str]:
    return {
        str(path.relative_to(top))
        for directory in directories
        for path in (top / directory).rglob("*")
        if path.is_file() and "__pycache__" not in path.parts
    }


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The unpacked source archive."""
    directory = tmp_path_factory.mktemp("source")
    shutil.unpack_archive(build("sdist", ROOT, directory), directory)
    return directory / f"etcdops-{__version__}"


@pytest.fixture(scope="module")
def wheel(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build("wheel", source, tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module")
def environment(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A virtual environment with etcdops and the packages in requirements.lock."""
    venv = tmp_path_factory.mktemp("package") / "venv"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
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
    # Compiling every module would take longer than these tests.
    install += ["--no-deps", "--no-compile"]
    with namespaces.outside():
        subprocess.run(
            [
                *UV,
                "install",
                "--python",
                venv,
                *LOCKED_INSTALL_FLAGS,
                ROOT / "requirements.lock",
            ],
            check=True,
            timeout=300,
        )
        subprocess.run([*install, wheel], check=True, timeout=60)
    return venv


def test_the_wheel_has_every_file_and_its_metadata(wheel: Path) -> None:
    info = f"etcdops-{__version__}.dist-info"
    with ZipFile(wheel) as archive:
        packed = {name.removeprefix("etcdops/") for name in archive.namelist()}
        metadata = message_from_bytes(archive.read(f"{info}/METADATA"))
    assert files_in(ROOT, "docs", "files", "templates") <= packed
    assert files_in(ROOT / "etcdops", ".") <= packed
    assert f"{info}/licenses/LICENSE" in packed
    assert metadata["License-Expression"] == "Apache-2.0"
    assert f"\n## {metadata['Version']}" in (ROOT / "CHANGELOG.md").read_text()


@pytest.mark.slow
def test_the_source_archive_works_as_a_checkout(source: Path, tmp_path: Path) -> None:
    assert files_in(source, "dev", "tests") == files_in(ROOT, "dev", "tests")
    copy = shutil.copytree(source, tmp_path / "copy")
    with namespaces.outside():
        subprocess.run(["./inv", "gen-ca"], cwd=copy, check=True, timeout=300)

    # An archive built from a checkout in use must contain none of its secrets.
    shutil.copy(copy / "pki/ca-key.pem", copy / "identity.txt")
    shutil.unpack_archive(build("sdist", copy, tmp_path / "dist"), tmp_path)
    assert files_in(tmp_path / source.name, ".") == files_in(source, ".")


# Imports every module except the checks of `verify`, which need an extra.
EVERY_MODULE = """
import importlib, pkgutil, etcdops
for module in pkgutil.walk_packages(etcdops.__path__, "etcdops."):
    if not module.name.startswith("etcdops.verify."):
        importlib.import_module(module.name)
"""


def test_every_module_imports_in_the_installed_package(environment: Path) -> None:
    subprocess.run(
        [environment / "bin/python", "-c", EVERY_MODULE],
        cwd=environment,
        check=True,
        timeout=60,
    )


@pytest.mark.slow
def test_manual_links_become_working_help_commands(
    environment: Path, tmp_path: Path
) -> None:
    def etcdops(words: str) -> str:
        argv = [environment / "bin/etcdops", *words.split()]
        return subprocess.check_output(argv, cwd=tmp_path, text=True, timeout=60)

    (link,) = re.findall(r"etcdops (help \S+)", etcdops("upkeep.schedule --help"))
    assert etcdops(link).startswith("## Notifications\n")
    assert etcdops("--version") == f"etcdops {__version__}\n"


def test_installed_package_deploys_and_backs_up(
    environment: Path, hosts: Hosts, project: NewProject
) -> None:
    new = project()
    # Put uv on the PATH, because this environment has no pip.
    path = f"{os.environ['PATH']}:{Path(sys.executable).parent}"
    env = {**new.environment, "PATH": path}
    del env["ETCDOPS_CONFIG"]

    def etcdops(*words: str) -> Done:
        return Process(
            ["env", "-C", new.directory, environment / "bin/etcdops", *words], env, b""
        ).end()

    assert "etcdops deploy" in etcdops("status").failed(5).stderr
    etcdops("check").ok()
    etcdops("deploy").ok()
    new.healthy()
    etcdops("backup").ok()
    assert "etcdops deploy" in etcdops("history").stdout
    (hint,) = re.findall("uv pip install .*", etcdops("verify").failed(2).stderr)
    with hosts.outside():
        outside = {**os.environ, "PATH": path}
        subprocess.run(hint, shell=True, env=outside, check=True, timeout=300)
    etcdops("verify", "--", "-k", "test_service").ok()
    names = {path.name for path in new.directory.iterdir()}
    assert names == {"config.yaml", "pki", "backups", ".etcdops"}


def test_tasks_can_be_added_to_another_invoke_collection(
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
    assert again.returncode == 3
    assert again.stderr.startswith(Refused.label)


@pytest.mark.slow
def test_standard_inv_works_after_an_editable_install(
    source: Path, project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    clone, venv = tmp_path / "clone", tmp_path / "venv"
    shutil.copytree(source, clone)
    with hosts.outside():
        subprocess.run([sys.executable, "-m", "venv", venv], check=True, timeout=120)
        install = [venv / "bin/pip", "install", "--quiet", "-e", f"{clone}[verify]"]
        subprocess.run(install, check=True, timeout=600)
    packages = sorted(venv.glob("lib/*/site-packages/*"))
    new = project()

    def inv(*words: str) -> Done:
        argv = [venv / "bin/inv", *words]
        return Process(argv, new.environment, b"", directory=str(clone)).end()

    inv("deploy", "put", "/key", "before").ok()
    name = inv("backup", "--json").ok().json()["name"]
    inv("put", "/key", "after").ok()
    inv("restore", f"--snapshot={name}", "--yes").ok()
    done = inv("verify", "get", "/key").ok()
    assert " passed" in done.stdout
    assert done.lines[-1] == "before"
    assert sorted(venv.glob("lib/*/site-packages/*")) == packages
    assert not (clone / ".venv").exists()
