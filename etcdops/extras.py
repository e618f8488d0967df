"""Build the command that installs a missing optional extra (s3, age or verify).

Few users need the extras, so they are not regular dependencies. The right command
depends on how etcdops was installed. It never requests etcdops itself from a package
index: etcdops is not on PyPI, so a package of that name would be someone else's.
"""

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

# The extras in pyproject.toml, each with a module that only that extra installs.
EXTRA_MODULES = {"s3": "boto3", "age": "pyrage", "verify": "testinfra"}


class MissingExtra(UsageError):
    """An optional package that a setting or task needs is not installed."""


def missing_extra_error(extra: str, message: str) -> UsageError:
    """Return an error whose hint is the command that installs ``extra``."""
    return MissingExtra(message, hint=f"run: `{shlex.join(_install_command(extra))}`")


def _install_command(extra: str) -> list[str]:
    if not paths.IS_INSTALLED:
        # pyrage has no musl wheel, which must not block the other extras on musl.
        lock_name = "extras" if extra == "age" else "without-age"
        lock = str(paths.ROOT / "requirements" / f"{lock_name}.lock")
        return [*_pip_install(), "--no-deps", "--require-hashes", "-r", lock]
    environment = Path(sys.prefix)
    if (environment / "pipx_metadata.json").exists():
        return ["pipx", "inject", environment.name, *_requirements(extra)]
    if (environment / "uv-receipt.toml").exists() and (source := _install_url()):
        # uv uninstalls any extra that the command omits, so list the installed ones.
        extras = ",".join(
            name
            for name, module in EXTRA_MODULES.items()
            if name == extra or util.find_spec(module)
        )
        return ["uv", "tool", "install", f"etcdops[{extras}] @ {source}"]
    return [*_pip_install(), *_requirements(extra)]


def _pip_install() -> list[str]:
    """Return the command that installs packages into the current environment."""
    if shutil.which("uv"):  # environments created by uv have no pip
        return ["uv", "pip", "install", "--python", sys.executable]
    return [sys.executable, "-m", "pip", "install"]


def _requirements(extra: str) -> list[str]:
    """Return the requirements of ``extra``, such as ``["boto3<2,>=1.40"]``."""
    # Each line looks like this: boto3<2,>=1.40; extra == 's3'
    lines = "\n".join(metadata.requires("etcdops") or ())
    return re.findall(rf"(.+); extra == .{extra}.", lines)


def _install_url() -> str:
    """Return the URL that etcdops was installed from (PEP 610).

    Return '' if it is unknown or refers to a local path that has since been deleted.
    """
    record = metadata.distribution("etcdops").read_text("direct_url.json")
    origin = json.loads(record or "{}")
    url: str = origin.get("url", "")
    path = unquote(url.removeprefix("file://"))
    if url.startswith("file://") and not Path(path).exists():
        return ""
    if git := origin.get("vcs_info"):
        # Pin the commit, or uv would also upgrade etcdops.
        return f"git+{url}@{git['commit_id']}"
    return url
