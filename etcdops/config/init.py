"""init: writes a first config.yaml."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path

from jinja2 import Template

from etcdops import atomic_file, paths, program_name
from etcdops.config.load import ConfigError, parse_config
from etcdops.errors import Refused, UsageError
from etcdops.etcd.releases import NEWEST

EXAMPLE = ("10.0.0.11", "10.0.0.12", "10.0.0.13")
# SHA-256 of the config.yaml that the project ships for virtual machines, now and in
# earlier releases
PRACTICE = {
    "ad56a2496bd3f1a9d8307399048e21f58ef1436f6776dc019bd4ec7773f232db",
    "55705a12348df52eef0c7713ee0fd89ab5e625357dd396849247664185abb0b1",
    "0be9ca692859662ec889e67e6d5ab625797491aa0826f49297921e8f21733194",
}


def is_practice(content: bytes) -> bool:
    """Whether this is the config.yaml that the project ships, and nobody has changed
    it: it may be replaced."""
    return hashlib.sha256(content).hexdigest() in PRACTICE


def write_new(path: Path, hosts: str) -> str:
    """Write ``path`` for members at ``hosts``, addresses with commas between them;
    return what to do next."""
    if path.is_symlink() or (path.exists() and not is_practice(path.read_bytes())):
        variable = "ETCDOPS_CONFIG"
        named = f", and {variable} names it" if os.environ.get(variable) else ""
        raise Refused(
            f"{path} exists already{named}",
            hint="to write another file: inv -f FILE init",
            kind="config-exists",
        )
    addresses = [address.strip() for address in hosts.split(",") if address.strip()]
    template = Template(
        (paths.TEMPLATES / "config.yaml.j2").read_text(encoding="utf-8"),
        keep_trailing_newline=True,
    )
    # clusters that share a folder have keys and backups of their own
    suffix = "" if path.name == "config.yaml" else f"-{path.stem}"
    text = template.render(
        suffix=suffix,
        program=program_name.NAME,
        version=NEWEST["3.6"],
        addresses=addresses or EXAMPLE,
    )
    try:
        parse_config(text, path)
    except ConfigError as error:  # the only text in it that we have not written
        mistakes = "; ".join(problem.message for problem in error.problems)
        raise UsageError(f"--hosts: {mistakes}") from None
    atomic_file.write([atomic_file.NewFile(path, text.encode(), 0o644)])
    first = "" if addresses else "write the addresses of your hosts into it, then "
    return f"wrote {path}; next: {first}inv check"
