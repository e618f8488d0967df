"""A project before `adopt`, after it, and after the `deploy` that takes over."""

from __future__ import annotations

import json
from typing import Any

from ruamel.yaml import YAML

from tests.hosts import NAMES, Hosts, Project
from tests.phrases import phrase

IS_OURS = r"""
stat -c %U /var/lib/etcd/default.etcd/member/snap/db
stat -c %U /proc/$(systemctl show -P MainPID etcd)
systemctl is-enabled etcd
readlink /proc/$(systemctl show -P MainPID etcd)/exe
ls /etc/etcd/adopted.conf 2>/dev/null
true
"""


def skeleton(project: Project) -> None:
    """A config.yaml that says how the hosts are reached, and no more; with comments
    that must stay."""
    ssh, release = project.config["ssh"], project.config["release"]
    text = "# ours\nssh:\n" + "".join(
        f"  {key}: {json.dumps(value)}\n" for key, value in ssh.items()
    )
    text += f"release:  # from here\n  archive: {json.dumps(release['archive'])}\n"
    (project.folder / "config.yaml").write_text(text)


def reread(project: Project) -> dict[str, Any]:
    """What stands in config.yaml now."""
    project.config = YAML(typ="safe").load((project.folder / "config.yaml").read_text())
    return project.config


def taken_over(project: Project, hosts: Hosts, version: str) -> None:
    """Every member runs as one of ours, and nothing is left to do."""
    expected = f"etcd\netcd\nenabled\n/opt/etcd/{version}/etcd"
    assert hosts.each(IS_OURS) == dict.fromkeys(NAMES, expected)
    project.healthy()
    before = hosts.listing()
    assert project.inv("deploy", "--json").ok().json()["changes"] == []
    (result,) = project.inv("adopt").ok().lines
    assert phrase("has already deployed") in result
    assert ", ".join(NAMES) in result
    assert hosts.listing() == before
