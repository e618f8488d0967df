"""What to type if the packages of an extra (s3, age, verify) are not installed.

Few users need them, so etcdops does not depend on them. The command depends on how
etcdops was installed. It never asks an index for etcdops itself: PyPI does not have it,
so a package of that name would be a stranger's.
"""

from __future__ import annotations

import json
import re
import shlex
import shutil
import sys
from importlib import metadata, util
from pathlib import Path
from urllib.parse import unquote

from etcdops import paths
from etcdops.errors import UsageError

# The extras of pyproject.toml, each with a module that only it brings
EXTRA_MODULES = {"s3": "boto3", "age": "pyrage", "verify": "testinfra"}


def missing_extra_error(extra: str, message: str) -> UsageError:
    """The error ``message``, with the command that installs ``extra`` as its hint."""
    return UsageError(message, hint=f"run: `{shlex.join(_install_command(extra))}`")


def _install_command(extra: str) -> list[str]:
    if not paths.IS_INSTALLED:
        # pyrage has no wheel for musl, and must not keep the other extras from there
        lock_name = "extras" if extra == "age" else "without-age"
        lock = str(paths.ROOT / f"requirements-{lock_name}.lock")
        return [*_pip_install(), "--no-deps", "--require-hashes", "-r", lock]
    environment = Path(sys.prefix)
    if (environment / "pipx_metadata.json").exists():
        return ["pipx", "inject", environment.name, *_requirements(extra)]
    if (environment / "uv-receipt.toml").exists() and (source := _install_url()):
        # uv removes the extras that this command does not name
        extras = ",".join(
            name
            for name, module in EXTRA_MODULES.items()
            if name == extra or util.find_spec(module)
        )
        return ["uv", "tool", "install", f"etcdops[{extras}] @ {source}"]
    return [*_pip_install(), *_requirements(extra)]


def _pip_install() -> list[str]:
    """The command that installs packages for this Python."""
    if shutil.which("uv"):  # an environment that uv has made has no pip
        return ["uv", "pip", "install", "--python", sys.executable]
    return [sys.executable, "-m", "pip", "install"]


def _requirements(extra: str) -> list[str]:
    """The packages of an extra, such as ``["boto3<2,>=1.40"]``."""
    # a line is such as: boto3<2,>=1.40; extra == 's3'
    lines = "\n".join(metadata.requires("etcdops") or ())
    return re.findall(rf"(.+); extra == .{extra}.", lines)


def _install_url() -> str:
    """The URL from which etcdops was installed (PEP 610); '' if that is not known, or
    if it is a file that is gone."""
    record = metadata.distribution("etcdops").read_text("direct_url.json")
    origin = json.loads(record or "{}")
    url: str = origin.get("url", "")
    path = unquote(url.removeprefix("file://"))
    if url.startswith("file://") and not Path(path).exists():
        return ""
    if git := origin.get("vcs_info"):
        # without the commit, uv would also bring a newer etcdops
        return f"git+{url}@{git['commit_id']}"
    return url
