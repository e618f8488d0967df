"""Choose the engine that runs the lab.

If a lab already exists, its engine is used. Otherwise, the choice is the engine that
the user requested, or else the first one that works.
"""

import platform
import shutil

from etcdops import local_files
from etcdops.errors import Refused, UsageError
from etcdops.tasks.lab.containers import Docker, Podman
from etcdops.tasks.lab.engine import Engine
from etcdops.tasks.lab.nspawn import Nspawn
from etcdops.tasks.lab.process import ENVIRONMENT

# The command that installs Podman, keyed by package manager.
INSTALL_COMMANDS = {
    "apt-get": "sudo apt-get install podman",
    "dnf": "sudo dnf install podman",
    "zypper": "sudo zypper install podman",
    "pacman": "sudo pacman -S podman",
    "brew": "brew install podman && podman machine init && podman machine start",
}


def choose_engine(name: str = "") -> Engine:
    """Return the engine to use.

    If no candidate can run hosts, raise the first candidate's ``Refused`` error.
    """
    refusals = []
    for engine in _candidates(name):
        try:
            engine.require_usable()
        except Refused as refusal:
            refusals.append(refusal)
        else:
            return engine
    if refusals:
        raise refusals[0]
    raise Refused(
        "the lab needs Podman or Docker, but this machine has neither",
        kind="no-engine",
        hint=_install_hint(),
    )


def _candidates(name: str) -> list[Engine]:
    in_order: list[Engine] = [Nspawn(), Podman(), Docker()]
    engines = {engine.name: engine for engine in in_order}
    if name and name not in engines:
        raise UsageError(
            f"the lab has no engine '{name}'",
            hint=f"supported engines: {', '.join(engines)}",
        )
    available = [engine for engine in in_order if engine.is_available()]
    in_use = next(
        (engine for engine in available if local_files.exists(engine.owner_file)), None
    )
    if in_use is None:
        return [engines[name]] if name else available
    if name and name != in_use.name:
        raise Refused(
            f"a lab already exists, and it uses {in_use.name}",
            kind="lab-of-other-engine",
            hint=(
                f"delete it first: `inv lab.down`; if {in_use.name} no longer works,"
                f" delete {in_use.owner_file}"
            ),
        )
    return [in_use]


def _install_hint() -> str:
    if (platform.system(), platform.machine()) == ("Darwin", "x86_64"):
        return (
            "Podman 6 does not run on a Mac with an Intel processor; install Docker:"
            " https://docs.docker.com/desktop/"
        )
    for manager, command in INSTALL_COMMANDS.items():
        if shutil.which(manager, path=ENVIRONMENT["PATH"]):
            return f"`{command}`"
    return "install Podman: https://podman.io/docs/installation"
