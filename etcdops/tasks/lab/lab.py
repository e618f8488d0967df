"""Manage the lab's hosts (etcd01, etcd02, ...), which share one network.

Hosts can be created, deleted, powered off and disconnected. A project that uses them
has a ``lab/`` directory with its SSH key, the host keys, and a config.yaml for a
cluster.
"""

import contextlib
import shlex
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.config.settings import NEW_LIFETIME_HOURS
from etcdops.errors import OpsError, UsageError
from etcdops.tasks.lab import debian, network
from etcdops.tasks.lab.cache import locked_dir
from etcdops.tasks.lab.engine import Engine, LabHost, ProgressReporter
from etcdops.tasks.lab.host_kind import KINDS
from etcdops.tasks.lab.machine import new_ssh_key

BOOT_TIMEOUT = 60
# The lock may be held by a first `up`, which installs packages and builds the image.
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
  leaf_lifetime: {lifetime}h       # ten years
backup:
  dir: backups
"""


class Lab:
    """The hosts that ``engine`` runs, for the project whose lab/ is ``directory``."""

    def __init__(
        self, directory: Path, report: ProgressReporter, engine: Engine
    ) -> None:
        self.engine = engine
        self._directory = directory
        self._key = directory / "id_ed25519"  # accepted by all accounts on all hosts
        self._known_hosts = directory / "known_hosts"
        self._report = report

    def up(
        self, hosts: int = 3, releases: Sequence[str] = (), kinds: Sequence[str] = KINDS
    ) -> Sequence[LabHost]:
        """Start at least ``hosts`` hosts, and authorize the project's SSH key on them.

        Return all hosts once they accept SSH connections. Existing hosts are kept. New
        hosts are assigned ``releases`` and ``kinds`` round-robin, and the release
        defaults to the engine's.
        """
        if not 1 <= hosts <= network.MAX_HOSTS:
            raise UsageError(
                f"the lab supports 1 to {network.MAX_HOSTS} hosts, not {hosts}"
            )
        releases = releases or (self.engine.default_release(),)
        if unknown := set(releases).difference(debian.RELEASES):
            raise UsageError(
                f"the lab does not support Debian '{', '.join(unknown)}'",
                hint=f"supported releases: {', '.join(debian.RELEASES)}",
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
        """Delete the hosts, their data and their network, but keep the images."""
        with self._lock():
            for host in self.status():
                self._report(f"{host.name}: deleting")
                host.remove()
            self.engine.clean_up()
            self.engine.owner_file.unlink(missing_ok=True)

    @property
    def other_owner(self) -> Path | None:
        """The lab/ directory of the project that created the hosts, if not this one."""
        # A killed run can leave the owner file behind without any hosts.
        if not self.status() or not local_files.exists(self.engine.owner_file):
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
        """Return the existing hosts, ordered by number."""
        return self.engine.hosts()

    def off(self, name: str) -> None:
        """Simulate a power failure on a host."""
        with self._lock():
            self._host(name).power_off()

    def on(self, name: str) -> None:
        """Power a host on, connect it to the network, and wait for sshd.

        The host's disk is preserved.
        """
        with self._lock():
            host = self._host(name)
            self.engine.prepare(self._report)
            self._start([host])

    def cut(self, name: str) -> None:
        """Disconnect a host from the network, leaving it running."""
        with self._lock():
            self._running_host(name).set_cable(plugged=False)

    def heal(self, name: str) -> None:
        """Reconnect a host to the network."""
        with self._lock():
            self._running_host(name).set_cable(plugged=True)

    def _exchange_keys(self, hosts: Sequence[LabHost]) -> None:
        """Authorize the project's key on the hosts, and record their host keys."""
        public_key = self._public_key()
        for host in hosts:
            host.authorize_key(public_key)
        # Replace the whole file, because a recreated host has a new key.
        known = "".join(f"{host.known_host}\n" for host in hosts)
        atomic_file.write([NewFile(self._known_hosts, known.encode(), 0o644)])

    def _public_key(self) -> str:
        """Return the project's public key, generating a key pair if necessary."""
        self._directory.mkdir(parents=True, exist_ok=True)
        public = self._key.with_suffix(".pub")
        if not (local_files.exists(self._key) and local_files.exists(public)):
            private_text, public_text = new_ssh_key("etcdops-lab")
            atomic_file.write(
                [
                    NewFile(public, public_text.encode(), 0o644),
                    NewFile(self._key, private_text.encode(), 0o600),
                ]
            )
        return public.read_text().strip()

    def _start(self, hosts: Sequence[LabHost]) -> None:
        """Power on and connect the hosts, and wait until sshd responds on each."""
        for host in hosts:
            host.start()
        deadline = time.monotonic() + BOOT_TIMEOUT
        for host in hosts:
            while not host.is_ready():
                if time.monotonic() > deadline:
                    raise OpsError(
                        f"sshd did not respond within {BOOT_TIMEOUT} s of starting the"
                        " host",
                        host=host.name,
                        hint=host.console_hint,
                    )
                time.sleep(0.02)  # the host is still booting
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
                "is off, so it cannot be disconnected or reconnected",
                host=name,
                hint=f"`inv lab.on {name}`",
            )
        return host

    def _lock(self) -> contextlib.AbstractContextManager[None]:
        """Return the lock that keeps concurrent runs from changing the lab."""
        busy_message = f"another run has been changing the lab for {LOCK_TIMEOUT:.0f} s"
        return locked_dir(self.engine.directory, LOCK_TIMEOUT, busy_message)


def config_text(hosts: Iterable[LabHost], version: str, archive: Path) -> str:
    """Return the text of lab/config.yaml for a cluster on these hosts.

    The cluster installs etcd from ``archive``.
    """
    members = "\n".join(map(_member_line, hosts))
    # The {version} placeholder lets an upgrade find the other cached archives.
    archive_pattern = str(archive.absolute()).replace(version, "{version}")
    return _CONFIG.format(
        version=version,
        members=members,
        archive=archive_pattern,
        lifetime=NEW_LIFETIME_HOURS,
    )


def _member_line(host: LabHost) -> str:
    keys = f"name: {host.name}, address: {host.address}"
    if host.is_forwarded:
        address, port = host.sshd
        keys += f", ssh: {address}, port: {port}"
    return f"  - {{{keys}}}"
