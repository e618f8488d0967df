"""Parts of the programs for the hosts, for tests that run them on this machine."""

from __future__ import annotations

from dataclasses import replace

from etcdops import host_scripts, paths
from etcdops.host_scripts import HostScript

ALL = {
    name: program
    for name, program in vars(host_scripts).items()
    if isinstance(program, HostScript)
}


def functions_of(program: HostScript) -> str:
    """The program without its last script, which calls the functions of the others."""
    return replace(program, scripts=program.scripts[:-1]).text


# The text of each script, by its name. Those of the lab are in no program.
SCRIPTS = {
    path.stem: path.read_text()
    for path in sorted(paths.FILES.rglob("*.sh"))
    if path.parent.name != "lab"
}
