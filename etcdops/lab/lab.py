"""The lab: make the hosts etcd01, etcd02 ... on one bridge, delete them, cut their
power or their network.

A project that uses them has the folder ``lab/``, with its SSH key, their host keys, and
a config.yaml for a cluster.
"""

from __future__ import annotations

import contextlib
import shlex
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError, UsageError
from etcdops.lab import debian, image, network, overlay
from etcdops.lab.cache import locked_folder
from etcdops.lab.cgroup import ControlGroup
from etcdops.lab.host_kind import KINDS
from etcdops.lab.machine import BOOT_SECONDS, Machine, new_ssh_key

HOSTS = Path("/var/lib/etcdops-lab")
# the first `up` of another run installs packages and builds the image
LOCK_SECONDS = 300
INOTIFY_LIMIT = Path("/proc/sys/fs/inotify/max_user_instances")
# systemd and its services need 8 on each host, and root has one limit on all hosts
# together
INOTIFY_INSTANCES = 2048

_CONFIG = """\
# The container lab of this machine, written for each new lab.
cluster:
  name: lab
  version: {version}
members:
{members}
ssh:
  user: root                  # or ops (sudo), opspw (sudo with a password), nosudo
  key: id_ed25519
  known_hosts: known_hosts
  host_keys: strict           # the lab made these hosts, so it knows their keys
release:
  archive: "{archive}"
pki:
  dir: pki
backup:
  dir: backups
"""


class Lab:
    """The lab of this machine. ``folder`` is ``lab/`` of the project that uses it.

    ``hosts`` is the folder with the hosts. Their control group has the same name.
    """

    def __init__(self, folder: Path, say: Callable[[str], None], hosts: Path) -> None:
        self._folder = folder
        self._key = folder / "id_ed25519"  # every account of every host accepts it
        self._known_hosts = folder / "known_hosts"
        self._say = say
        self._hosts = hosts
        self._owner = hosts / "project"

    def up(
        self, hosts: int = 3, releases: Sequence[str] = (), *, plain: bool = False
    ) -> list[Machine]:
        """Start the lab with at least this many hosts, and wait until all accept the
        project's SSH key.

        Hosts that exist stay as they are. New hosts get these Debian ``releases`` in
        turn (by default that of this machine) and the kinds of ``host_kind`` in turn,
        or with ``plain`` only the first kind.
        """
        if not 1 <= hosts <= network.MOST_HOSTS:
            raise UsageError(
                f"the lab has 1 to {network.MOST_HOSTS} hosts, not {hosts}"
            )
        releases = releases or (debian.default_release(),)
        if unknown := set(releases).difference(debian.RELEASES):
            raise UsageError(
                f"the lab has no Debian '{', '.join(unknown)}' for its hosts",
                hint=f"there are: {', '.join(debian.RELEASES)}",
            )
        with self._changing():
            debian.install_missing(self._say)
            allow_inotify()
            network.up()
            if not self._machines():
                self._owner.write_text(f"{self._folder.absolute()}\n")
            for number in range(hosts):
                machine = Machine(number + 1, self._hosts)
                if not machine.folder.is_dir():
                    base = image.ensure(self._say, releases[number % len(releases)])
                    kind = KINDS[0 if plain else number % len(KINDS)]
                    machine.create(base, kind)
            machines = self._machines()
            self._exchange_keys(machines)
            self._start(machines)
            return machines

    def down(self) -> None:
        """Delete the hosts, with all their data, and the bridge.

        The base image stays for the next time.
        """
        with self._changing():
            for machine in self._machines():
                self._say(f"{machine.name}: deleting")
                machine.remove()
            self._owner.unlink(missing_ok=True)
            for unfinished in self._hosts.glob(".etcd*"):
                overlay.remove(unfinished)
            network.down()
            ControlGroup(self._hosts.name).remove()

    @property
    def other_owner(self) -> Path | None:
        """The lab folder of the project that has made the hosts, if that is another
        project."""
        # a killed run may leave this file without any host
        if not self.status() or not self._owner.exists():
            return None
        owner = Path(self._owner.read_text().strip())
        return owner if owner != self._folder.absolute() else None

    @property
    def login(self) -> str:
        """The command that logs in to the first host."""
        known = f'UserKnownHostsFile="{self._known_hosts}"'
        login = f"root@{self._machines()[0].address}"
        return shlex.join(["ssh", "-i", str(self._key), "-o", known, login])

    def status(self) -> list[Machine]:
        """The hosts that exist, in the order of their numbers."""
        debian.require_root_on_debian()
        return self._machines()

    def off(self, name: str) -> None:
        """Cut the power of a host, as a broken power supply does."""
        with self._changing():
            self._machine(name).power_off()

    def on(self, name: str) -> None:
        """Power a host on, connect it to the network, and wait until it answers.

        Its disk is as it was.
        """
        with self._changing():
            machine = self._machine(name)
            network.up()
            self._start([machine])

    def cut(self, name: str) -> None:
        """Disconnect a host from the network. It goes on running."""
        with self._changing():
            network.set_cable(self._machine(name).name, plugged=False)

    def heal(self, name: str) -> None:
        """Connect a host to the network again."""
        with self._changing():
            network.set_cable(self._machine(name).name, plugged=True)

    def _exchange_keys(self, machines: Sequence[Machine]) -> None:
        """Let the hosts accept the project's key, and let the project know theirs."""
        public_key = self._public_key()
        known = ""  # no other hosts' keys: a host that was made again has a new one
        for machine in machines:
            machine.admit(public_key)
            address6 = network.address6(machine.number)
            known += f"{machine.address},{address6} {machine.host_key}\n"
        atomic_file.write([NewFile(self._known_hosts, known.encode(), 0o644)])

    def _public_key(self) -> str:
        """The project's public key. If there is no key yet, it is made."""
        self._folder.mkdir(parents=True, exist_ok=True)
        public = self._key.with_suffix(".pub")
        if not (self._key.exists() and public.exists()):
            private_text, public_text = new_ssh_key("etcdops-lab")
            atomic_file.write(
                [
                    NewFile(public, public_text.encode(), 0o644),
                    NewFile(self._key, private_text.encode(), 0o600),
                ]
            )
        return public.read_text().strip()

    def _start(self, machines: Sequence[Machine]) -> None:
        """Power these hosts on, connect them to the network, and wait until sshd
        answers on each."""
        cables = network.cables()
        for machine in machines:
            if not cables.get(machine.name, True):
                network.set_cable(machine.name, plugged=True)
            machine.start()
        until = time.monotonic() + BOOT_SECONDS
        for machine in machines:
            while not machine.ready():
                if time.monotonic() > until:
                    raise OpsError(
                        f"sshd did not answer within {BOOT_SECONDS} s of the start",
                        host=machine.name,
                        hint=f"see {machine.folder}/console.log",
                    )
                time.sleep(0.02)
            self._say(f"{machine.name}: on, at {machine.address}")

    def _machines(self) -> list[Machine]:
        """The hosts that exist, in the order of their numbers."""
        folders = sorted(self._hosts.glob("etcd[0-9][0-9]"))
        return [
            Machine(int(folder.name.removeprefix("etcd")), self._hosts)
            for folder in folders
        ]

    def _machine(self, name: str) -> Machine:
        machines = {machine.name: machine for machine in self._machines()}
        if name not in machines:
            hosts = ", ".join(machines) or "none; inv lab.up starts some"
            raise UsageError(f"the lab has no host '{name}'", hint=f"hosts: {hosts}")
        return machines[name]

    def _changing(self) -> contextlib.AbstractContextManager[None]:
        """Let only one run at a time change the lab.

        ``Refused`` where it cannot run.
        """
        debian.require_root_on_debian()
        holder = "another run has been changing the lab"
        return locked_folder(self._hosts, LOCK_SECONDS, holder)


def config_text(machines: Iterable[Machine], version: str, archive: Path) -> str:
    """The config.yaml, in the folder of the lab, of a cluster on these hosts that gets
    its etcd from this ``archive``."""
    members = "\n".join(
        f"  - {{name: {machine.name}, address: {machine.address}}}"
        for machine in machines
    )
    # With {version}, an upgrade finds the other archives that are there.
    where = str(archive.absolute()).replace(version, "{version}")
    return _CONFIG.format(version=version, members=members, archive=where)


def allow_inotify(limit: Path = INOTIFY_LIMIT) -> None:
    """Raise the kernel's limit of inotify instances, whose default is only enough for a
    dozen hosts.

    A higher limit stays, and so does one that cannot be changed.
    """
    with contextlib.suppress(OSError):
        if int(limit.read_text()) < INOTIFY_INSTANCES:
            limit.write_text(f"{INOTIFY_INSTANCES}\n")
