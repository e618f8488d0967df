"""Other dependency versions and platforms for the control machine.

The packages come from PyPI.
"""

import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

from etcdops.paths import ROOT
from tests.support.hosts import Project
from tests.support.machines.newcomer import Newcomer, copy_project
from tests.support.projects import NewProject
from tests.support.scenarios.main_job import encrypt_into_bucket, main_job
from tests.support.services.s3 import S3Server

PYTHON = "3.15"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]

pytestmark = pytest.mark.third_party


@pytest.fixture
def user(tmp_path: Path) -> Newcomer:
    """A user whose home directory is a copy of this checkout."""
    return Newcomer(copy_project(tmp_path / "home"))


def install(user: Newcomer, resolution: str) -> dict[str, Version]:
    """Install etcdops with all extras, ignoring the lock files; return the versions."""
    user.types(
        f"uv venv --python={PYTHON}\n"
        # With -r, the dependencies of etcdops count as direct ones.
        f"uv pip install --resolution={resolution} --all-extras -r pyproject.toml\n"
        "uv pip install --no-deps ."
    ).ok()
    packages = user.types("uv pip list --format=json").ok().json()
    print(*(f"{package['name']} {package['version']}" for package in packages))
    return {package["name"]: Version(package["version"]) for package in packages}


def use_all_extras(project: Project, user: Newcomer, server: S3Server) -> None:
    project.own_python = True
    project.program = user.home / ".venv/bin/etcdops"
    encrypt_into_bucket(project, server.section().endpoint)
    main_job(project)
    project.inv("health").ok()
    project.inv("verify", "--", "-k", "test_service").ok()


def test_main_job_uses_nothing_deprecated(project: NewProject, user: Newcomer) -> None:
    user.types("./inv --version").ok()
    new = project()
    new.own_python = True
    new.program = user.home / "inv"
    new.env["PYTHONWARNINGS"] = "error::DeprecationWarning"
    main_job(new)


def assert_lower_bounds(versions: dict[str, Version]) -> None:
    """Assert that each direct dependency is installed at its declared minimum."""
    assert PROJECT["requires-python"] == f">={PYTHON}"
    for requirement in map(Requirement, PROJECT["dependencies"]):
        if requirement.marker and not requirement.marker.evaluate():
            continue
        for limit in requirement.specifier:
            if limit.operator == ">=":
                lowest = Version(limit.version).release
                installed = versions[requirement.name.replace(".", "-")].release
                assert installed[: len(lowest)] == lowest, requirement


@pytest.mark.parametrize("resolution", ["highest", "lowest-direct"])
def test_main_job_works_at_the_dependency_bounds(
    project: NewProject,
    user: Newcomer,
    s3: S3Server,
    resolution: str,
) -> None:
    versions = install(user, resolution)
    if resolution == "lowest-direct":
        assert_lower_bounds(versions)
    use_all_extras(project(), user, s3)


@pytest.mark.parametrize(
    ("platform", "tag"),
    [
        ("aarch64-apple-darwin", "macosx.*(arm64|universal2)"),
        ("x86_64-apple-darwin", "macosx.*(x86_64|universal2)"),
        ("aarch64-manylinux_2_28", "manylinux.*aarch64"),
    ],
    ids=["mac", "intel-mac", "linux-aarch64"],
)
def test_locked_packages_have_wheels_for_other_platforms(
    user: Newcomer, platform: str, tag: str
) -> None:
    """Every locked package has a wheel for the platform, with a hash in the lock."""
    user.types(
        f"uv pip install --target=wheels --python-version={PYTHON}"
        f" --python-platform={platform} --only-binary=:all: --no-deps"
        " --require-hashes -r requirements.lock -r requirements/extras.lock"
    ).ok()
    (wheel,) = user.home.glob("wheels/cryptography-*/WHEEL")
    assert re.search(tag, wheel.read_text())
