"""Helpers for a project before `adopt`, after it, and after the first `deploy`."""

import json
import re
from typing import Any

from ruamel.yaml import YAML

from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase

IS_OURS = r"""
stat -c %U /var/lib/etcd/default.etcd/member/snap/db
stat -c %U /proc/$(systemctl show -P MainPID etcd)
systemctl is-enabled etcd
readlink /proc/$(systemctl show -P MainPID etcd)/exe
ls /etc/etcd/adopted.conf 2>/dev/null
true
"""


def skeleton(project: Project) -> None:
    """Write a config.yaml with only ``ssh``, ``release`` and comments to preserve."""
    ssh, release = project.config["ssh"], project.config["release"]
    text = "# ours\nssh:\n" + "".join(
        f"  {key}: {json.dumps(value)}\n" for key, value in ssh.items()
    )
    text += f"release:  # from here\n  archive: {json.dumps(release['archive'])}\n"
    (project.directory / "config.yaml").write_text(text)


def reread(project: Project) -> dict[str, Any]:
    """Reload ``project.config`` from config.yaml and return it."""
    project.config = YAML(typ="safe").load(
        (project.directory / "config.yaml").read_text()
    )
    return project.config


def unwrapped(report: str) -> str:
    """Return adopt's report with its continuation lines joined."""
    return re.sub(r"\n( {2}| {6})(?! )", " ", report)


def taken_over(project: Project, hosts: Hosts, version: str) -> None:
    """Assert that etcdops manages every member and has nothing left to do."""
    expected = f"etcd\netcd\nenabled\n/opt/etcd/{version}/etcd"
    assert hosts.each(IS_OURS) == dict.fromkeys(NAMES, expected)
    project.healthy()
    before = hosts.listing()
    assert project.inv("deploy", "--json").ok().json()["changes"] == []
    (result,) = project.inv("adopt").ok().lines
    assert phrase("has already deployed") in result
    assert ", ".join(NAMES) in result
    assert hosts.listing() == before
