"""Debian's PostgreSQL and Patroni on two lab hosts, configured by client.add."""

import hashlib
import re
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

from etcdops.tasks.lab import cache, image
from etcdops.tasks.lab.process import run
from tests.support.cluster.findings import findings
from tests.support.cluster.members import address
from tests.support.hosts import Project, mirrors

PACKAGES = ("patroni", "python3-idna", "python3-openssl", "postgresql-15")
CACHE = cache.CACHE / "postgres"
# This release reauthenticates by itself, and works with the dependencies of Debian's
# 3.0.2.
NEWER = "patroni==4.1.5 --hash=sha256:7aad8c1539e6c51c269a8005169dd54ddc7668437b7900fa6099d7894e224c84 --hash=sha256:9233df8cef01ac62e92cf6e564afe80ada284d87d2b4393874d807dde753cd05"
LOCAL = "/usr/local/lib/python3.11/dist-packages"
PSQL = "/usr/lib/postgresql/15/bin/psql -U postgres -h 127.0.0.1 -qAtc"
PATRONICTL = "patronictl -c /etc/patroni/config.yml"
CONFIG = """
scope: demo
name: NAME
restapi: {listen: "ADDRESS:8008", connect_address: "ADDRESS:8008"}
bootstrap:
  dcs: {ttl: 30, loop_wait: 3, retry_timeout: 10}
  initdb: [{encoding: UTF8}, data-checksums]
postgresql:
  listen: "0.0.0.0:5432"
  connect_address: "ADDRESS:5432"
  data_dir: /var/lib/postgresql/15/demo
  bin_dir: /usr/lib/postgresql/15/bin
  pg_hba: ["local all all trust", "host all all samenet trust", "host replication all samenet trust"]
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
"""
INSTALL = """
printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
mkdir -p /usr/share/man/man1 /usr/share/man/man7; export DEBIAN_FRONTEND=noninteractive
cd /root/debs
for each in './*.deb' 'python3-minimal_*.deb' 'python3_*.deb'; do # these two cannot be unpacked the first time
    dpkg --force-unsafe-io -i $each
done >/root/dpkg.log 2>&1
dpkg --force-unsafe-io --configure -a >>/root/dpkg.log 2>&1
patroni --version >&2
cd /
find usr etc var/lib/dpkg var/lib/postgresql -xdev -cnewer /root/debs -print0 | tar --null --no-recursion -T - -cf -
"""
# Runs on each node. It inserts timestamps, and logs whether the local PostgreSQL
# acknowledged each commit.
WRITER = """
import time, psycopg2
connection = None
with open("/root/commits", "a", buffering=1) as commits:
    for _ in range(18000):
        number = time.time_ns()
        try:
            if not connection or connection.closed:
                connection = psycopg2.connect("host=127.0.0.1 user=postgres")
                connection.autocommit = True
            connection.cursor().execute("insert into w values (%s)", [number])
            print(number, "ok", file=commits)
        except psycopg2.Error:
            print(number, "failed", file=commits)
        time.sleep(0.2)
"""
LAG = "alter role replicator nologin; select pg_terminate_backend(pid) from pg_stat_replication"


class Postgres:
    """A primary and a replica under Patroni, with clients that write continuously."""

    def __init__(self, project: Project, primary: str, *replicas: str) -> None:
        self.project, self.hosts, self.primary, self.names = (
            project,
            project.hosts,
            primary,
            (primary, *replicas),
        )
        self.directory = project.directory / "pki/clients/patroni"

    def install(self) -> None:
        """Download the packages on this machine, and install them on the hosts."""
        with mirrors():
            base = image.ensure(print, "bookworm")
            (CACHE / "partial").mkdir(parents=True, exist_ok=True)
            settings = (
                f"Dir::State::status={base}/var/lib/dpkg/status",
                f"Dir::Cache::archives={CACHE}",
            )
            options = [word for setting in settings for word in ("-o", setting)]
            words = [
                "--yes",
                "--no-install-recommends",
                "--download-only",
                "install",
                *PACKAGES,
            ]
            run(["apt-get", *options, *words], seconds=300)
        names = "\n".join(sorted(path.name for path in CACHE.glob("*.deb")))
        digest = hashlib.sha256(names.encode()).hexdigest()[:12]
        installed = CACHE / "installed" / f"{base.name}-{digest}.tar"
        # dpkg takes minutes, so the second host and later runs reuse its files.
        install = partial(self._install_on_primary, names.split())
        cache.create_once(installed, 900, "the files of PostgreSQL", install)
        # Without -P, tar creates symlinks last, and fails if overlayfs has given their
        # directory a new inode number by then.
        for name in self.names:
            with installed.open("rb") as file:
                self._root(
                    name,
                    "tar -xPf - -C / && install -d -o postgres /run/postgresql",
                    stdin=file,
                )

    def _install_on_primary(self, packages: list[str], work: Path) -> Path:
        """Run dpkg on the primary, and return an archive of the files it wrote."""
        tar = subprocess.Popen(["tar", "-cf", "-", "-C", CACHE, *packages], stdout=-1)
        unpack = "mkdir -p /root/debs && tar -xf - -C /root/debs"
        self._root(self.primary, unpack, stdin=tar.stdout)
        archive = work / "installed.tar"
        with archive.open("wb") as file:
            self._root(self.primary, INSTALL, stdout=file)
        return archive

    def update_patroni(self) -> None:
        """Install a newer Patroni that takes precedence over Debian's."""
        directory = self.project.directory / "newer"
        (self.project.directory / "newer.txt").write_text(NEWER)
        uv = Path(sys.executable).with_name("uv")
        words = [
            "pip",
            "install",
            "--no-deps",
            f"--target={directory}",
            "--requirement",
        ]
        with self.hosts.outside():
            subprocess.run([uv, *words, f"{directory}.txt"], check=True, timeout=120)
        for name in self.names:
            files = subprocess.Popen(
                ["tar", "-cf", "-", "-C", directory, "."], stdout=-1
            )
            self._root(
                name, f"mkdir -p {LOCAL} && tar -xf - -C {LOCAL}", stdin=files.stdout
            )

    def start_patroni(self, name: str) -> None:
        state = "systemctl show test-patroni --property=LoadState --value"
        self.hosts.eventually(lambda: self.hosts.sh(name, state) == "not-found")
        self.hosts.sh(
            name,
            "mkdir -p /var/lib/postgresql/15; chown -R postgres /var/lib/postgresql/15;"
            " systemd-run --quiet --collect --unit=test-patroni"
            " --property=KillMode=process --property=TimeoutStopSec=10"
            " --uid=postgres patroni /etc/patroni/config.yml",
        )

    def restart_patroni(self) -> None:
        self.hosts.each("systemctl restart test-patroni", self.names)

    def _root(
        self,
        name: str,
        script: str,
        stdin: Any = subprocess.DEVNULL,
        stdout: Any = None,
    ) -> None:
        """Run a script like ``Hosts.sh``, but with streams and a longer timeout."""
        into = ["nsenter", "--target", str(self.hosts.pid(name)), "--all"]
        path = "PATH=/usr/sbin:/usr/bin:/sbin:/bin"
        subprocess.run(
            [*into, "env", "-i", path, "sh", "-c", script],
            stdin=stdin,
            stdout=stdout,
            check=True,
            timeout=900,
        )

    def configure(self, section: str = "") -> None:
        """Write Patroni's config with the etcd ``section``, by default client.add's."""
        if not section:
            section = (self.directory / "patroni.yaml").read_text()
            self.copy_certificates()
        for name in self.names:
            rest = CONFIG.replace("NAME", name).replace("ADDRESS", address(name))
            self.hosts.put(name, "/etc/patroni/config.yml", section + rest, 0o600)
            self.hosts.sh(name, "chown -R postgres /etc/patroni")

    def reconnect(self, section: str = "") -> None:
        """Apply new etcd settings, which Patroni reads only at startup.

        Patroni is paused for the restart, so that it leaves PostgreSQL running.
        """
        self.patronictl("pause")
        self.configure(section)
        self.restart_patroni()
        self.hosts.eventually(self.leads)
        self.patronictl("resume")

    def start(self, section: str = "") -> None:
        """Start Patroni on the primary, then on the replica, then start the clients."""
        self.configure(section)
        for name in self.names:
            self.start_patroni(name)
            self.hosts.eventually(
                self.can_fail_over if name != self.primary else self.leads, 120
            )
        self.sql("create table w(number bigint)")
        for name in self.names:
            self.hosts.put(name, "/root/writer.py", WRITER)
            self.hosts.sh(
                name, "systemd-run --quiet --unit=test-writer python3 /root/writer.py"
            )

    @property
    def replica(self) -> str:
        (other,) = {*self.names} - {self.primary}
        return other

    def sql(self, query: str, name: str = "") -> str:
        return self.hosts.sh(name or self.primary, f"{PSQL} '{query}'", check=False)

    def switch_over(self) -> None:
        """Promote the replica, and wait until the old primary follows it."""
        self.type(f"{PATRONICTL} switchover --force --candidate={self.replica}")
        self.primary = self.replica
        self.hosts.eventually(lambda: self.leads() and self.can_fail_over(), 90)

    def let_replica_lag(self) -> None:
        """Stop replication, so that promoting the replica would lose later commits."""
        self.sql(LAG)
        self.takes_writes()

    def type(self, command: str) -> str:
        """Run a patronictl command line on the primary, as an operator would."""
        return self.hosts.sh(self.primary, command)

    def type_what_is_left(self, printed: str) -> list[str]:
        """Run each patronictl command in ``printed``, and return their subcommands."""
        commands = re.findall(r"[:;] (patronictl .*?([\w-]+) demo.*)", printed)
        for command, _ in commands:
            print(command, self.type(command), sep="\n")
        return [verb for _, verb in commands]

    def advice(self) -> str:
        """Return doctor's findings about applications."""
        done = self.project.inv("doctor", "--json")
        return "\n".join(words for _, words in findings(done, "applications"))

    @property
    def is_paused(self) -> bool:
        return "pause: true" in self.type(f"{PATRONICTL} show-config")

    def _writes(self, name: str) -> dict[int, bool]:
        lines = self.hosts.sh(name, "cat /root/commits").splitlines()
        return {int(line.split()[0]): line.endswith("ok") for line in lines}

    def takes_writes(self) -> None:
        """Wait until the primary has acknowledged five more commits."""
        before = sum(self._writes(self.primary).values())
        self.hosts.eventually(
            lambda: sum(self._writes(self.primary).values()) > before + 5, 90
        )

    def is_read_only(self) -> bool:
        return self.sql("select pg_is_in_recovery()") == "t"

    def has_lost_nothing(self, since: int, *, failed_writes: bool = False) -> None:
        """Assert that the primary has every commit that any node acknowledged.

        After ``since``, in nanoseconds, the other node must have accepted no write, and
        the primary must have rejected none unless ``failed_writes`` is true.
        """
        self.takes_writes()
        writes = {name: self._writes(name) for name in self.names}
        rows = set(map(int, self.sql("select number from w").split()))
        for name, of_node in writes.items():
            assert {number for number, ok in of_node.items() if ok} <= rows, name
            later = {ok for number, ok in of_node.items() if number > since}
            if name != self.primary:
                assert later == {False}, f"{name} was a primary, too"
            elif not failed_writes:
                assert later == {True}, f"{name} has refused writes"

    def copy_certificates(self) -> None:
        """Copy the latest certificates from client.add or client.renew to the nodes."""
        for name in self.names:
            for file in ("ca.pem", "client.pem", "client-key.pem"):
                self.hosts.put(
                    name,
                    f"/etc/patroni/{file}",
                    (self.directory / file).read_text(),
                    0o600,
                )
            self.hosts.sh(name, "chown -R postgres /etc/patroni")

    def log_in(self) -> None:
        """Add the user and password to Patroni's config, and reload it."""
        password = (self.directory / "password").read_text().strip()
        lines = f"  username: patroni\\n  password: {password}"
        self.hosts.each(
            f"sed -i -e '/^  username:/d' -e '/^  password:/d' -e 's|^etcd3:.*|&\\n{lines}|' /etc/patroni/config.yml; "
            "systemctl kill --signal=HUP --kill-who=main test-patroni",
            self.names,
        )

    def patronictl(self, command: str) -> None:
        self.type(f"{PATRONICTL} {command} --wait")

    def leads(self) -> bool:
        """Return whether Patroni's last log line reports that it holds the lock."""
        log = self.hosts.sh(
            self.primary, "journalctl -u test-patroni -o cat --no-pager -n 1"
        )
        return "the leader with the lock" in log

    def can_fail_over(self) -> bool:
        """Return whether the replica is streaming from the primary."""
        return self.sql("select state from pg_stat_replication") == "streaming"

    def never_failed(self) -> bool:
        """Return whether the original primary has accepted every write."""
        state = self.sql(
            "select timeline_id, pg_is_in_recovery() from pg_control_checkpoint()"
        )
        return all(self._writes(self.primary).values()) and state == "1|f"
