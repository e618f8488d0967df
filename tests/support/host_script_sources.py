"""Access to the host scripts, for tests that run them locally."""

from dataclasses import replace

from etcdops import host_scripts, paths
from etcdops.host_scripts import HostScript

ALL = {
    name: program
    for name, program in vars(host_scripts).items()
    if isinstance(program, HostScript)
}


def functions_of(program: HostScript) -> str:
    """Return the text of ``program`` without its last script, which is the caller."""
    return replace(program, scripts=program.scripts[:-1]).text


# The text of each script file, by name. Lab scripts are not part of any HostScript.
SCRIPTS = {
    path.stem: path.read_text()
    for path in sorted(paths.FILES.rglob("*.sh"))
    if path.parent.name != "lab"
}
