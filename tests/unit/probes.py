"""What hosts answer to probes."""

from __future__ import annotations

import base64
from dataclasses import replace
from typing import Any

from etcdops.formats.etcd.etcdctl_output import View
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report


def asked(view: View, *probes: Probe[Any], report: str = "") -> View:
    """``view`` of a host that has printed ``report`` for those of the ``probes`` that
    it had not answered yet."""
    probed = {probe: probe.parse(Report(report)) for probe in probes}
    return replace(view, probed={**probed, **view.probed})


def answer_lines(**texts: str) -> str:
    """The lines in which a script reports these texts."""
    return "".join(
        f"answer\t{name}\t{base64.b64encode(text.encode()).decode()}\n"
        for name, text in texts.items()
    )
