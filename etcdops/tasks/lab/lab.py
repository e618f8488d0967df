"""The lab: make the hosts etcd01, etcd02 ... in one network, delete them, cut their
power or their network.

A project that uses them has the folder ``lab/``, with its SSH key, their host keys, and
a config.yaml for a cluster.
"""

from __future__ import annotations

import contextlib
import shlex
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from etcdops import atomic_file
from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError, UsageError
from etcdops.tasks.lab import debian, network
from etcdops.tasks.lab.cache import locked_dir
from etcdops.tasks.lab.engine import Engine, LabHost, ProgressReporter
from etcdops.tasks.lab.host_kind import KINDS
from etcdops.tasks.lab.machine import new_ssh_key

BOOT_TIMEOUT = 60
# the first `up` of another run installs packages and builds the image
LOCK_TIMEOUT = 300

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
    """The hosts that ``engine`` runs. ``directory`` is ``lab/`` of the project that uses
    them."""

    def __init__(
        self, directory: Path, report: ProgressReporter, engine: Engine
    ) -> None:
        self.engine = engine
        self._directory = directory
        self._key = directory / "id_ed25519"  # every account of every host accepts it
        self._known_hosts = directory / "known_hosts"
        self._report = report

    def up(
        self, hosts: int = 3, releases: Sequence[str] = (), kinds: Sequence[str] = KINDS
    ) -> Sequence[LabHost]:
        """Start the lab with at least this many hosts, and wait until all accept the
        project's SSH key.

        Hosts that exist stay as they are. New hosts get these Debian ``releases`` in
        turn (by default that of the engine) and these ``kinds`` in turn.
        """
        if not 1 <= hosts <= network.MAX_HOSTS:
            raise UsageError(f"the lab has 1 to {network.MAX_HOSTS} hosts, not {hosts}")
        releases = releases or (self.engine.default_release(),)
        if unknown := set(releases).difference(debian.RELEASES):
            raise UsageError(
                f"the lab has no Debian '{', '.join(unknown)}' for its hosts",
                hint=f"there are: {', '.join(debian.RELEASES)}",
            )
        with self._lock():
            self.engine.prepare(self._report)
            existing = {host.number for host in self.status()}
            if not existing:
                self.engine.owner_file.write_text(f"{self._directory.absolute()}\n")
            for index in range(hosts):
                if index + 1 not in existing:
                    release = releases[index % len(releases)]
                    kind = kinds[index % len(kinds)]
                    self.engine.create(index + 1, release, kind, self._report)
            all_hosts = self.status()
            self._start(all_hosts)
            self._exchange_keys(all_hosts)
            return all_hosts

    def down(self) -> None:
        """Delete the hosts, with all their data, and their network.

        The image stays for the next time.
        """
        with self._lock():
            for host in self.status():
                self._report(f"{host.name}: deleting")
                host.remove()
            self.engine.clean_up()
            self.engine.owner_file.unlink(missing_ok=True)

    @property
    def other_owner(self) -> Path | None:
        """The lab folder of the project that has made the hosts, if that is another
        project."""
        # a killed run may leave this file without any host
        if not self.status() or not self.engine.owner_file.exists():
            return None
        owner = Path(self.engine.owner_file.read_text().strip())
        return owner if owner != self._directory.absolute() else None

    @property
    def login(self) -> str:
        """The command that logs in to the first host."""
        address, port = self.status()[0].sshd
        known = f'UserKnownHostsFile="{self._known_hosts}"'
        options = ["-i", str(self._key), "-o", known, "-p", str(port)]
        return shlex.join(["ssh", *options, f"root@{address}"])

    def status(self) -> Sequence[LabHost]:
        """The hosts that exist, in the order of their numbers."""
        return self.engine.hosts()

    def off(self, name: str) -> None:
        """Cut the power of a host, as a broken power supply does."""
        with self._lock():
            self._host(name).power_off()

    def on(self, name: str) -> None:
        """Power a host on, connect it to the network, and wait until it answers.

        Its disk is as it was.
        """
        with self._lock():
            host = self._host(name)
            self.engine.prepare(self._report)
            self._start([host])

    def cut(self, name: str) -> None:
        """Disconnect a host from the network. It goes on running."""
        with self._lock():
            self._running_host(name).set_cable(plugged=False)

    def heal(self, name: str) -> None:
        """Connect a host to the network again."""
        with self._lock():
            self._running_host(name).set_cable(plugged=True)

    def _exchange_keys(self, hosts: Sequence[LabHost]) -> None:
        """Let the hosts accept the project's key, and let the project know theirs."""
        public_key = self._public_key()
        for host in hosts:
            host.authorize_key(public_key)
        # no other hosts' keys: a host that was made again has a new one
        known = "".join(f"{host.known_host}\n" for host in hosts)
        atomic_file.write([NewFile(self._known_hosts, known.encode(), 0o644)])

    def _public_key(self) -> str:
        """The project's public key. If there is no key yet, it is made."""
        self._directory.mkdir(parents=True, exist_ok=True)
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

    def _start(self, hosts: Sequence[LabHost]) -> None:
        """Power these hosts on, connect them to the network, and wait until sshd
        answers on each."""
        for host in hosts:
            host.start()
        deadline = time.monotonic() + BOOT_TIMEOUT
        for host in hosts:
            while not host.is_ready():
                if time.monotonic() > deadline:
                    raise OpsError(
                        f"sshd did not answer within {BOOT_TIMEOUT} s of the start",
                        host=host.name,
                        hint=host.console_hint,
                    )
                time.sleep(0.02)
            self._report(f"{host.name}: on, at {host.address}")

    def _host(self, name: str) -> LabHost:
        hosts = {host.name: host for host in self.status()}
        if name not in hosts:
            names = ", ".join(hosts) or "none; to start some: `inv lab.up`"
            raise UsageError(f"the lab has no host '{name}'", hint=f"hosts: {names}")
        return hosts[name]

    def _running_host(self, name: str) -> LabHost:
        host = self._host(name)
        if host.power == "off":
            raise OpsError(
                "is off, so it has no network to cut or connect",
                host=name,
                hint=f"`inv lab.on {name}`",
            )
        return host

    def _lock(self) -> contextlib.AbstractContextManager[None]:
        """Let only one run at a time change the lab."""
        holder = "another run has been changing the lab"
        return locked_dir(self.engine.directory, LOCK_TIMEOUT, holder)


def config_text(hosts: Iterable[LabHost], version: str, archive: Path) -> str:
    """The config.yaml, in the folder of the lab, of a cluster on these hosts that gets
    its etcd from this ``archive``."""
    members = "\n".join(map(_member_line, hosts))
    # With {version}, an upgrade finds the other archives that are there.
    archive_pattern = str(archive.absolute()).replace(version, "{version}")
    return _CONFIG.format(version=version, members=members, archive=archive_pattern)


def _member_line(host: LabHost) -> str:
    keys = f"name: {host.name}, address: {host.address}"
    if host.is_forwarded:
        address, port = host.sshd
        keys += f", ssh: {address}, port: {port}"
    return f"  - {{{keys}}}"
