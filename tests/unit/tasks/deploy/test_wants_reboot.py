"""wants-reboot.sh, with stubs for the package managers of the RHEL family."""

import os
import subprocess
from pathlib import Path

import pytest

from etcdops import host_scripts

pytestmark = pytest.mark.linux
RPM = "echo 1 systemd; echo package dbus is not installed; echo 9999999999 glibc"
DNF = "echo 'Core libraries have been updated:'; echo '  * microcode_ctl'; exit 1"


@pytest.mark.parametrize(
    ("program", "script", "packages"),
    [
        ("rpm", RPM, "glibc"),
        ("needs-restarting", DNF, "microcode_ctl"),
        ("needs-restarting", "exit 1", "an update"),
        ("needs-restarting", "echo 'Reboot should not be necessary.'", ""),
    ],
)
def test_packages_that_need_a_reboot_are_listed(
    tmp_path: Path, program: str, script: str, packages: str
) -> None:
    (tmp_path / program).write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / program).chmod(0o755)
    # Omit the part of the script that would inspect this machine.
    functions = host_scripts.HostScript(("wants-reboot",)).text.partition("\nupdates=")[
        0
    ]
    done = subprocess.run(
        ["sh", "-c", f"{functions}\nupdated_packages"],
        env={"PATH": f"{tmp_path}:{os.defpath}"},
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert done.stdout.strip() == packages
