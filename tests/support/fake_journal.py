"""Pass a log through the host script and the parser that status uses."""

import subprocess
from pathlib import Path

from etcdops import host_scripts
from etcdops.formats.etcd.why_down import ServiceFacts, parse
from etcdops.remote.hosts.script_report import Report

FAILED_UNIT = r"""
QUERIES= WAIT=1
systemctl() { printf '%s\n' ActiveState=failed Result=exit-code ExecMainStatus=2; }
journalctl() {
    for flag; do
        case $flag in --lines=*) tail -n "${flag#*=}" journal ;; esac
    done
}
"""


def service_with_journal(directory: Path, journal: str) -> ServiceFacts:
    """Return the facts of a failed unit. The journal is written to ``directory``."""
    (directory / "journal").write_text(journal)
    output = subprocess.check_output(
        ["sh", "-c", FAILED_UNIT + host_scripts.SERVICE_STATUS.text],
        cwd=directory,
        env={"PATH": "/usr/bin:/bin"},
        text=True,
        timeout=60,
    )
    service = parse(Report(output).rows)
    assert service
    return service
