"""Builders for the results of host probes."""

import base64
from dataclasses import replace
from typing import Any

from etcdops.formats.etcd.etcdctl_output import View
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report


def asked(view: View, *probes: Probe[Any], report: str = "") -> View:
    """Return ``view`` with any missing ``probes`` parsed from ``report``."""
    probed = {probe: probe.parse(Report(report)) for probe in probes}
    return replace(view, probed={**probed, **view.probed})


def answer_lines(**texts: str) -> str:
    """Return the report lines that a host script would print for these texts."""
    return "".join(
        f"answer\t{name}\t{base64.b64encode(text.encode()).decode()}\n"
        for name, text in texts.items()
    )
