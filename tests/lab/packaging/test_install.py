"""The commands in docs/install.md and the hints for missing extras.

Each test runs in a new home directory. The packages come from PyPI.
"""

import json
import re
import shlex
from pathlib import Path

import pytest

from etcdops.extras import EXTRA_MODULES
from etcdops.paths import ROOT
from tests.support.hosts import install
from tests.support.machines.newcomer import Newcomer, copy_project

PAGE = (ROOT / "docs/install.md").read_text()
DOCUMENTED = re.findall(r"(?m)^    ((?:uv tool|pipx) install .*)$", PAGE)
UV_INSTALL = "uv tool install"
PIPX_INSTALL = "pipx install --python=python3.15"
INSTALLS = [
    f"{command} {source}"
    for command in (UV_INSTALL, PIPX_INSTALL)
    for source in ("git+URL", "dist/etcdops-*.whl", "'WHEEL[s3,age,verify]'")
] + DOCUMENTED
(BUILD,) = re.findall(r"`(uv build .*?)`", PAGE)
COMMIT = "git add . && git -c user.name=a -c user.email=a@localhost commit -qm a"
# Nothing listens on these ports.
CLUSTER = {
    "cluster": {"name": "a", "version": "3.6.16"},
    "members": [{"name": "a", "address": "192.0.2.1", "ssh": "127.0.0.1", "port": 1}],
}
S3 = {"bucket": "backups", "endpoint": "http://127.0.0.1:1"}
AGE = {"recipients": ["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"]}
# For each extra: a task that needs it, and the matching `backup` section.
NEEDS = {
    "s3": ("snapshot.list", {"s3": S3}),
    "age": ("snapshot.list", {"age": AGE}),
    "verify": ("verify", {}),
}
# Scripts that print each shell's completion of `etcdops rotate-ce<Tab>`.
TAB = {
    "bash": """
        . /usr/share/bash-completion/bash_completion
        _completion_loader etcdops
        COMP_WORDS=(etcdops rotate-ce) COMP_CWORD=1
        $(complete -p etcdops | sed 's/.*-F \\([^ ]*\\).*/\\1/') etcdops rotate-ce etcdops
        echo "${COMPREPLY[@]}"
    """,
    "zsh": """
        zmodload zsh/zpty
        zpty shell zsh -i
        zpty -w shell $'etcdops rotate-ce\\t\\C-aecho offered-$((1 + 1)) '
        zpty -r shell line '*offered-2 *\n'
        echo ${line##*offered-2 etcdops}
    """,
    "fish": "complete --do-complete 'etcdops rotate-ce'",
}

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def clone(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A git repository that contains the project and its wheel."""
    install(["git", "pipx"])
    builder = Newcomer(tmp_path_factory.mktemp("builder"))
    clone = copy_project(builder.home / "clone")
    builder.types(f"git init -q && {COMMIT} && {BUILD}", clone).ok()
    return clone


@pytest.fixture
def user(tmp_path: Path) -> Newcomer:
    user = Newcomer(tmp_path / "home")
    # Without these, boto3 would query the network for credentials.
    user.environment |= {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "a"}
    user.environment["AWS_EC2_METADATA_DISABLED"] = "true"
    return user


def installs(user: Newcomer, command: str, clone: Path) -> None:
    (wheel,) = clone.glob("dist/*.whl")
    url = f"file://localhost{clone}"
    typed = command.replace("URL", url).replace("WHEEL", str(wheel))
    user.types(typed, clone).ok()


def extras_of(user: Newcomer) -> set[str]:
    """Return the extras whose modules the installed program can import."""
    python = (user.home / ".local/bin/etcdops").resolve().with_name("python")
    return {
        extra
        for extra, module in EXTRA_MODULES.items()
        if user.types(f"{python} -c 'import {module}'").code == 0
    }


def hint_for(extra: str, user: Newcomer) -> str:
    """Return the install command that a task prints when ``extra`` is missing."""
    task, backup = NEEDS[extra]
    (user.home / "config.yaml").write_text(json.dumps({**CLUSTER, "backup": backup}))
    error = user.types(f"etcdops {task}").failed(2).stderr
    command = re.search(r"\b(uv tool|uv pip|pipx) (install|inject) .*", error)
    assert command, error
    return command[0]


@pytest.mark.parametrize("command", [line for line in INSTALLS if "[" not in line])
def test_hints_install_the_extras_one_by_one(
    user: Newcomer, clone: Path, command: str
) -> None:
    installs(user, command, clone)
    added: set[str] = set()
    for extra in EXTRA_MODULES:
        hint = hint_for(extra, user)
        assert hint.split()[0] == command.split()[0]
        user.types(hint).ok()
        added.add(extra)
        assert extras_of(user) == added


@pytest.mark.parametrize("command", [line for line in INSTALLS if "[" in line])
def test_extras_can_be_installed_with_the_package(
    user: Newcomer, clone: Path, command: str
) -> None:
    installs(user, command, clone)
    assert "deploy" in user.types("etcdops --list").ok().stdout
    assert extras_of(user) == set(EXTRA_MODULES)


def test_offline_installation_works(
    user: Newcomer, clone: Path, tmp_path: Path
) -> None:
    section = PAGE.partition("### Without internet\n")[2].partition("\n#")[0]
    collect, install_from_folder = re.findall(r"(?m)^    (.*)$", section)
    online = Newcomer(tmp_path / "online")
    online.types(collect.replace("URL", f"file://localhost{clone}")).ok()
    (online.home / "wheels").rename(user.home / "wheels")
    user.types(f"unshare --net sh -c {shlex.quote(install_from_folder)}").ok()
    assert "deploy" in user.types("etcdops --list").ok().stdout
    assert extras_of(user) == set(EXTRA_MODULES)


@pytest.mark.parametrize("fabric", ["fabric", "fabric==3.2.2 'invoke<3'"])
def test_fab_still_works_in_a_shared_virtualenv(
    user: Newcomer, clone: Path, fabric: str
) -> None:
    (user.home / "fabfile.py").write_text(
        "from fabric import task\n@task\ndef where(c):\n    print(c.host)\n"
    )
    user.types(f"python3.15 -m venv v && v/bin/pip install --no-compile {fabric}").ok()
    user.types(f"v/bin/pip install --no-compile {clone} && v/bin/pip check").ok()
    assert "where" in user.types("v/bin/fab --list").ok().stdout
    # This is the call that Invoke 3 breaks. The task does not connect.
    assert "127.0.0.1" in user.types("v/bin/fab -H 127.0.0.1 where").ok().stdout
    assert "deploy" in user.types("v/bin/etcdops --list").ok().stdout


def test_hint_works_after_the_wheel_is_deleted(user: Newcomer, clone: Path) -> None:
    user.types(f"cp {clone}/dist/*.whl . && uv tool install ./*.whl && rm *.whl").ok()
    user.types(hint_for("age", user)).ok()
    assert extras_of(user) == {"age"}


@pytest.mark.parametrize("tool", [UV_INSTALL, PIPX_INSTALL], ids=["uv tool", "pipx"])
def test_installing_an_extra_does_not_update_etcdops(
    user: Newcomer, clone: Path, tool: str
) -> None:
    user.types(
        f"git clone -q {clone} clone && {tool} git+file://localhost$PWD/clone"
    ).ok()
    newer = "echo '__version__ = \"9.9.9\"' >etcdops/__init__.py"
    user.types(f"cd clone && {newer} && {COMMIT}").ok()
    user.types(hint_for("age", user)).ok()
    assert "9.9.9" not in user.types("etcdops --version").ok().stdout
    user.types(f"{tool} --force git+file://localhost$PWD/clone").ok()
    assert "9.9.9" in user.types("etcdops --version").ok().stdout


def test_tab_completion_works_in_every_shell(user: Newcomer, clone: Path) -> None:
    install(["bash-completion", "zsh", "fish"])
    installs(user, INSTALLS[0], clone)
    for shell, script in TAB.items():
        (lines,) = re.findall(rf"    # {shell}\n((?:    .*\n)+)", PAGE)
        user.types(lines).ok()
        (user.home / "tab").write_text(script)
        assert user.types(f"{shell} tab").ok().stdout.split() == ["rotate-certs"], shell


def test_inv_wrapper_from_init_works_in_a_moved_project(
    user: Newcomer, clone: Path, tmp_path: Path
) -> None:
    installs(user, "uv tool install WHEEL", clone)
    prod = user.home / "prod"
    prod.mkdir()
    # init inspects the host, so block SSH: this address is not ours.
    user.types("mkdir -p .ssh && echo 'ProxyCommand false' >.ssh/config").ok()
    assert "./inv check" in user.types("etcdops init ops@192.0.2.1", prod).ok().stdout
    assert "./inv deploy" in user.types("./inv config snapshot-count 7", prod).stdout
    assert user.types("prod/inv config ssh.user").ok().lines == ["ops"]
    assert " ./inv " in user.types("./inv --help", prod).ok().lines[0]

    colleague = Newcomer(tmp_path / "colleague")
    copy = prod.rename(colleague.home / "prod")
    user.types("uv tool uninstall etcdops").ok()
    colleague.types("./inv status", copy).failed(2, "uv tool install")
    installs(colleague, "uv tool install WHEEL", clone)
    assert colleague.types("./inv config snapshot-count", copy).ok().lines == ["7"]
