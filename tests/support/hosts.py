"""Three real hosts for the tests, and projects that run ./inv against them.

The hosts live in network and mount namespaces of the pytest process, so they never
affect a developer's lab on the same machine, and no packet leaves it. They are created
on first use and deleted at the end of the session.
"""

import contextlib
import fcntl
import json
import os
import pty
import select
import shutil
import signal
import subprocess
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dev import branch_coverage, go_modules, needs
from etcdops.formats.etcd.releases import LATEST_PATCHES
from etcdops.paths import ROOT
from etcdops.tasks.lab import debian, image, network
from etcdops.tasks.lab.cgroup import ControlGroup
from etcdops.tasks.lab.host_kind import KINDS
from etcdops.tasks.lab.lab import Lab
from etcdops.tasks.lab.machine import Machine
from etcdops.tasks.lab.nspawn import Nspawn
from etcdops.tasks.status import history
from tests.support.launcher import CLOCK, REFUSALS
from tests.support.namespaces import Namespaces, outside
from tests.support.phrases import phrase
from tests.support.process import Done, Launcher, Process
from tests.support.releases import NEWEST

NAMES = ("etcd01", "etcd02", "etcd03")
OLD, PATCH, NEW = LATEST_PATCHES["3.5"], LATEST_PATCHES["3.6"], NEWEST
# The samples in tests/compatibility use the same release, because building another one
# takes a minute.
VERSION = "3.6.16"
# firewall-cmd responds only after firewalld has loaded its rules. Stopping firewalld
# earlier leaves the rules behind.
START_FIREWALLD = "systemctl start firewalld && firewall-cmd --state"


def _place() -> Path:
    """Return the hosts' directory, preferably in memory, where fsync is free.

    The path is fixed so that hosts left by a killed session are found. Set
    ETCDOPS_TESTS_PLACE to run two sessions at once.
    """
    memory = Path("/dev/shm")
    has_room = memory.is_dir() and shutil.disk_usage(memory).total >= 8 << 30
    # The last path component also names the hosts' control group.
    usual = memory / "etcdops-tests" if has_room else Path("/var/lib/etcdops-lab-tests")
    worker = os.environ.get("PYTEST_XDIST_WORKER", "").replace("gw", "-")
    return Path(f"{os.environ.get('ETCDOPS_TESTS_PLACE') or usual}{worker}")


PLACE = _place()
# The ./inv of another checkout, to compare its behavior with this one's.
OTHER_PROGRAM = os.environ.get("ETCDOPS_TESTS_PROGRAM")
# Default timeout for waits, in seconds. It allows for a busy machine.
WAIT = 60.0

# Removes everything that a test or a task may have left on a host.
BARE = r"""
rm -f /run/etcdops-hold
systemctl kill --signal=KILL etcd.service 2>/dev/null
systemctl stop etcd.service 'etcdops-*' 'test-*' 2>/dev/null
for path in /etc/etcd /opt /opt/etcd /var/lib/etcd /var/backups/etcd /usr/bin/tar; do
    while umount -l $path 2>/dev/null; do :; done
done
# A release whose files nobody has touched may stay: to send and unpack it is half of the work of a first deploy.
for path in /opt/etcd?* /opt/etcd/*; do
    last=$path/archive.sha256 # the last of its files that a deploy writes
    [ -f "$last" ] && [ ! -L "$path" ] &&
        [ -z "$(find "$path" -newer "$last" -o -type f -cnewer "$last")" ] || rm -rf "$path"
done
rm -rf /etc/etcd /etc/systemd/system/etcd.service* /etc/systemd/system/multi-user.target.wants/etcd.service \
    /var/lib/etcd* /opt/.etcdops.* /usr/local/bin/* /usr/local/sbin/* /etc/sudoers.d/test* \
    /etc/systemd/system/etcdops-* /etc/systemd/system/timers.target.wants/etcdops-* /var/lib/systemd/timers/*etcdops-* \
    /usr/local/lib/etcdops* /var/backups/etcd /var/lib/prometheus /root/copy \
    /etc/systemd/system/var-lib-etcd.mount /etc/systemd/system/*/var-lib-etcd.mount
rm -f /etc/systemd/system/test-* /etc/systemd/system/*.wants/test-* /run/systemd/system/*.d/zz-etcdops-hold.conf
userdel --force etcd 2>/dev/null # even if one of its processes has not exited yet
if [ -d /srv/disk ]; then # the data disk of a lived-in host
    rm -rf /srv/disk/*
    chown 0:0 /srv/disk
    chmod 755 /srv/disk
    systemctl restart lab-mounts.service
fi
systemctl daemon-reload
systemctl reset-failed
! systemctl is-active --quiet etcd.service
"""

# The host scripts that change something, as the run record names them.
CHANGING_SCRIPTS = {
    "apply",
    "service",
    "restore",
    "remove-schedule",
    "remove-metrics+clean-host",
}

# Lists everything on a host that a deploy could touch, with modification times. It
# omits etcd's own files, and /var/lib/etcdops, which systemd creates when a timer first
# runs.
LISTING = r"""
find /etc /opt /usr/local /root /home /tmp /var/tmp /var/lib -xdev \
    \( -path /var/lib/systemd -o -path /var/lib/sudo -o -path /var/lib/etcdops -o -path /tmp \
    -o -path '/tmp/systemd-private-*' -o -path '/var/lib/etcd/*/member' -o -path /var/lib/etcd/member \) -prune \
    -o ! -path /var/lib -printf '%p\t%y\t%M\t%U:%G\t%s\t%T@\t%l\n' | sort
systemctl show etcd.service --property=ActiveState,MainPID,UnitFileState,NRestarts,NeedDaemonReload
"""


class Hosts:
    """The test hosts and the shared cluster that is deployed on them, if any."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.lab = Lab(directory / "lab", lambda text: None, Nspawn(PLACE))
        self.home = directory / "home"
        self.home.mkdir()
        # The shared cluster; ``bare`` resets it to None.
        self.cluster: Project | None = None
        self.begun: list[Process] = []  # runs that may still be active
        self._archives: dict[str, Path] = {}

    def enter(self) -> None:
        """Enter the namespaces and start three hosts in them."""
        prepare()
        self._namespaces = Namespaces()
        self.launcher = Launcher()
        self.lab.down()  # left by a killed session
        self.lab.up(len(NAMES))

    def leave(self) -> None:
        """Delete the hosts and leave the namespaces."""
        self.launcher.close()
        self.lab.down()
        self._namespaces.close()

    def archive(self, version: str) -> Path:
        """Return the archive of an etcd release, obtaining it if it is not cached."""
        if version not in self._archives:
            with self.outside():
                self._archives[version] = go_modules.obtain_etcd(version, print)
        return self._archives[version]

    @contextlib.contextmanager
    def outside(self) -> Iterator[None]:
        """Use this machine's own network and mounts for the duration of the block."""
        self._namespaces.go_out()
        try:
            yield
        finally:
            self._namespaces.go_in()

    def pid(self, name: str) -> int:
        """Return the PID of a host's init, or 0 if it is off. Each boot changes it."""
        # ``lab.status`` would spawn a process for this.
        return ControlGroup(f"{PLACE.name}/{name}").init_pid()

    def sh(self, name: str, script: str, *, check: bool = True) -> str:
        """Run a script on a host as root, and return its stripped stdout.

        It uses nsenter rather than SSH, so it also works on a broken host.
        """
        pid = self.pid(name)
        assert pid, f"{name} is off"
        argv = [
            "nsenter",
            "--target",
            str(pid),
            "--all",
            "env",
            "-i",
            "-C",
            "/",
            f"PATH={os.defpath}:/usr/sbin:/sbin",
        ]
        done = subprocess.run(
            [*argv, "sh", "-c", script],
            capture_output=True,
            text=True,
            timeout=60,
            stdin=subprocess.DEVNULL,
        )
        assert done.returncode == 0 or not check, (name, script, done)
        return done.stdout.strip()

    def change_disk(self, name: str, change: str) -> None:
        """Stop etcd, run ``change`` to remount its data, and restart it with that data.

        The directory is emptied rather than removed, because unmounting one disk may
        uncover another mount.
        """
        data = "/var/lib/etcd"
        self.sh(
            name,
            f"systemctl stop etcd && cp -a {data} /root/copy && {change} && find {data}"
            f" -mindepth 1 -delete && cp -a /root/copy/. {data} && rm -rf /root/copy &&"
            " systemctl start etcd",
        )

    def firewall(self, name: str, rule: str) -> None:
        """Replace a host's firewall with one nft input rule, or with none if empty."""
        rules = "flush ruleset\n"
        if rule:
            rules += (
                "table inet test { chain input { type filter hook input priority 0;"
                f" {rule}; }}; }}\n"
            )
        argv = ["nsenter", "--target", str(self.pid(name)), "--net", "nft", "-f", "-"]
        subprocess.run(argv, input=rules, text=True, check=True, timeout=60)

    def each(self, script: str, names: Sequence[str] = NAMES) -> dict[str, str]:
        """Run ``sh`` on several hosts in parallel, and return the output by host."""
        with ThreadPoolExecutor(len(names)) as pool:
            return dict(
                zip(
                    names,
                    pool.map(lambda name: self.sh(name, script), names),
                    strict=True,
                )
            )

    def put(self, name: str, path: str, text: str, mode: int = 0o755) -> None:
        """Write a file on a host."""
        self.sh(
            name,
            f"mkdir -p {Path(path).parent} && cat >{path} <<'END'\n{text}\nEND\nchmod"
            f" {mode:o} {path}",
        )

    @contextlib.contextmanager
    def more(
        self, count: int, releases: Sequence[str] = (), kinds: Sequence[str] = KINDS
    ) -> Iterator[list[dict[str, Any]]]:
        """Grow the lab to ``count`` hosts during the block.

        The extra hosts are bare and use the given Debian releases and host kinds.
        Yields a ``members`` section that lists all hosts.
        """
        with self.outside():
            for release in releases or [debian.default_release()]:
                for kind in kinds:
                    image.ensure(print, release, kind)
        self.lab.up(count, releases, kinds)
        try:
            yield [
                {"name": f"etcd{n:02d}", "address": network.address(n)}
                for n in range(1, count + 1)
            ]
        finally:
            for number in range(len(NAMES) + 1, count + 1):
                Machine(number, PLACE).remove()

    def bare(self, *, releases: bool = True) -> None:
        """Reset the hosts: powered on, connected, and without any trace of etcd.

        Also kills runs that a failed test left behind. Unpacked releases are kept
        unless ``releases`` is false.
        """
        for process in self.begun:
            if process.runs:
                process.signal(signal.SIGKILL)
        self.cluster = None
        self.lab.up(len(NAMES))
        self.each(BARE if releases else f"rm -rf /opt/etcd*\n{BARE}")

    def listing(self, names: Sequence[str] = NAMES) -> dict[str, str]:
        """Return the state of each host, which a refused run must not change."""
        return self.each(LISTING, names)

    @staticmethod
    def eventually(check: Callable[[], object], seconds: float = WAIT) -> None:
        """Poll until ``check`` returns a true value; fail after ``seconds``."""
        until = time.monotonic() + seconds
        while not check():
            assert time.monotonic() < until, f"condition not met in {seconds} s"
            time.sleep(0.2)

    def hold(self, name: str, program: str, when: str = "true") -> Held:
        """Make ``program`` block on a host whenever the shell test ``when`` is true.

        The test can inspect the program's arguments. A call blocks for about a minute
        at most.
        """
        self.put(
            name,
            f"/usr/local/sbin/{program}",
            f"#!/bin/sh\nreal=/usr/bin/{program}; [ -x $real ] ||"
            f" real=/usr/sbin/{program}\nif {when} && [ -e /run/etcdops-hold ]; then\n "
            " echo held >/run/etcdops-hold; n=0\n  while [ -e /run/etcdops-hold ] && ["
            ' $n -lt 1200 ]; do sleep 0.05; n=$((n + 1)); done\nfi\nexec $real "$@"',
        )
        self.sh(name, ": >/run/etcdops-hold")
        return Held(self, name)


@dataclass(frozen=True)
class Held:
    """A command on a host that blocks until it is released."""

    hosts: Hosts
    name: str

    def reached(self, seconds: float = WAIT) -> None:
        """Wait until a call of the command is blocked."""
        self.hosts.eventually(
            lambda: "held" in self.hosts.sh(self.name, "cat /run/etcdops-hold"), seconds
        )

    def release(self) -> None:
        """Resume the blocked call and stop blocking new ones."""
        self.hosts.sh(self.name, "rm -f /run/etcdops-hold")


class Project:
    """A project directory for the test hosts, with methods to run ./inv on it."""

    def __init__(
        self,
        hosts: Hosts,
        directory: Path,
        *,
        version: str = VERSION,
        tls: bool = True,
        **sections: Any,
    ) -> None:
        self.hosts = hosts
        self.directory = directory
        self._state: dict[str, str] = {}
        self.env: dict[str, str] = {}  # additions to ``environment``
        # If true, each run starts a new interpreter, which is slower than the launcher.
        self.own_python = bool(OTHER_PROGRAM)
        self.program = Path(OTHER_PROGRAM or ROOT / "inv")  # used with ``own_python``
        self.config: dict[str, Any] = {
            "cluster": {"name": "test", "version": version, "tls": tls},
            "members": members(),
            "ssh": {
                "user": "root",
                "key": str(hosts.directory / "lab/id_ed25519"),
                "known_hosts": str(hosts.directory / "lab/known_hosts"),
                "host_keys": "strict",
                "connect_timeout": 2,
                "command_timeout": 30,
            },
            "release": {"archive": str(hosts.archive(version))},
        }
        for name, section in sections.items():
            self.config[name] = (
                {**self.config.get(name, {}), **section}
                if isinstance(section, dict)
                else section
            )
        self.write()

    def write(self) -> None:
        """Atomically write ``config`` to config.yaml, as JSON, which is valid YAML."""
        new = self.directory / "config.yaml.new"
        new.write_text(json.dumps(self.config, indent=2))
        new.replace(self.directory / "config.yaml")

    @contextlib.contextmanager
    def changed(self, section: str, **values: Any) -> Iterator[None]:
        """Override values in one section of config.yaml during the block."""
        before = self.config[section]
        self.config[section] = {**before, **values}
        self.write()
        try:
            yield
        finally:
            self.config[section] = before
            self.write()

    @contextlib.contextmanager
    def wrong_clock(self, ahead: float) -> Iterator[None]:
        """Set the control machine's clock ``ahead`` seconds ahead of the hosts'."""
        self.env[CLOCK] = str(ahead)
        try:
            yield
        finally:
            del self.env[CLOCK]

    @property
    def environment(self) -> dict[str, str]:
        """The environment for ./inv, without the user's SSH agent, config or cache."""
        return {
            "PATH": os.environ["PATH"],
            "HOME": str(self.hosts.home),
            "LANG": "C.UTF-8",
            "ETCDOPS_CONFIG": str(self.directory / "config.yaml"),
            # Without credentials, boto3 would query the cloud's metadata service.
            "AWS_EC2_METADATA_DISABLED": "true",
            **branch_coverage.environment(),
            **self.env,
        }

    def start(self, *words: str, stdin: bytes = b"") -> Process:
        """Start ./inv in the background."""
        notes = self.hosts.directory / f"refusals-{time.monotonic_ns()}.json"
        if self.own_python:
            process = Process([self.program, *words], self.environment, stdin)
        else:
            environment = {**self.environment, REFUSALS: str(notes)}
            process = Process(words, environment, stdin, self.hosts.launcher)
        self._last_run = process.pid, notes
        self.hosts.begun = [
            *(other for other in self.hosts.begun if other.runs),
            process,
        ]
        return process

    def inv(self, *words: str, stdin: bytes = b"") -> Done:
        """Run ./inv to completion."""
        return self.start(*words, stdin=stdin).end()

    def terminal(
        self,
        *words: str,
        answers: Mapping[str, str | Callable[[], str]],
        seconds: float = 120,
    ) -> Done:
        """Run ./inv in a terminal and answer each prompt in ``answers`` once.

        An answer may be a function, which is called when its prompt appears. All output
        is returned as ``stdout``.
        """
        began, waiting, seen = time.monotonic(), dict(answers), b""
        argv = [str(self.program), *words]
        pid, terminal = pty.fork()
        if pid == 0:
            os.execvpe(argv[0], argv, self.environment)
        with contextlib.suppress(OSError):  # EIO: the terminal was closed
            while time.monotonic() < began + seconds:
                if select.select([terminal], [], [], 1)[0]:
                    if not (chunk := os.read(terminal, 65536)):
                        break
                    seen += chunk
                for prompt in [prompt for prompt in waiting if prompt.encode() in seen]:
                    answer = waiting.pop(prompt)
                    os.write(
                        terminal,
                        f"{answer if isinstance(answer, str) else answer()}\n".encode(),
                    )
            else:
                os.kill(pid, signal.SIGKILL)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        os.close(terminal)
        assert not waiting, ("never asked", waiting, seen)
        return Done(
            code,
            seen.decode(errors="replace").replace("\r\n", "\n"),
            "",
            time.monotonic() - began,
        )

    def as_planned(self, *task: str) -> Done:
        """Run a task after its dry run, and assert that it followed the plan."""
        planned = self.inv(*task, "--dry-run").ok().lines
        done = self.inv(*task).ok()
        self.has_done(planned)
        return done

    def has_done(self, planned: list[str]) -> None:
        """Assert that the last run recorded this plan and changed only hosts in it."""
        record = max((self.directory / ".etcdops/runs").glob("*.jsonl"))
        events = [json.loads(line) for line in record.read_text().splitlines()]
        decided = [event for event in events if event["event"] == "decided"]
        plans = [event["lines"] or [phrase("nothing to do")] for event in decided]
        assert plans == [planned], (plans, planned)
        named = {line.split()[0] for line in planned}
        changed = {
            event["host"]
            for event in events[events.index(decided[0]) :]
            if event.get("what") in CHANGING_SCRIPTS
        }
        assert changed <= named

    def refuses(
        self, code: int, *words: str, task: Sequence[str] = ("deploy",), kind: str = ""
    ) -> Done:
        """Run a task, and assert that it fails without changing anything.

        It must exit with ``code``, print ``words`` on stderr and, if ``kind`` is given,
        be refused with that kind. The hosts and the list of project files must stay the
        same.
        """
        before = self.hosts.listing()
        files = self.files()
        done = self.inv(*task).failed(code, *words)
        assert not kind or kind in self.refusal_kinds(), (self.refusal_kinds(), done)
        assert self.hosts.listing() == before
        assert self.files() == files
        return done

    def refusal_kinds(self) -> dict[str, list[str]]:
        """Return the refusal kinds of the last ``inv`` or ``start``, with their hosts.

        For example, ``{"port-taken": ["etcd02"]}``; tests/unit/refusal_kinds.txt lists
        all kinds. They come from the run record or, if the run has none, from the
        launcher.
        """
        pid, notes = self._last_run
        for record in sorted(
            self.directory.glob(".etcdops/runs/*.jsonl"), reverse=True
        ):
            events = history.events(record)
            if events and events[0]["pid"] == pid:
                return dict(events[-1].get("refused", {}))
        return json.loads(notes.read_text()) if notes.exists() else {}

    def files(self) -> list[Path]:
        """Return the paths in the project directory, excluding .etcdops/."""
        return sorted(
            path for path in self.directory.rglob("*") if ".etcdops" not in path.parts
        )

    def deployed(self) -> Project:
        """Reset the hosts, deploy the cluster, and return this project."""
        self.hosts.bare()
        self.inv("deploy").ok()
        self._state = self.state()
        return self

    def as_deployed(self) -> bool:
        """Return whether the hosts are on and still in the recorded state."""
        powers = {machine.power for machine in self.hosts.lab.status()}
        return powers == {"on"} and self.state() == self._state

    def adopt(self) -> None:
        """Record the hosts' current state as the shared one, e.g. after a restore."""
        self._state = self.state()

    def state(self) -> dict[str, str]:
        """Return a fingerprint of each host's service, release and configuration."""
        return self.hosts.each(
            "systemctl is-active etcd; readlink /opt/etcd/current; ls /usr/local/sbin;"
            " find /etc/etcd /etc/systemd/system/etcd.service* -type f"
            " ! -name written.sha256 ! -name '*.before-*' -exec sha256sum"
            " {} + | sort"
        )

    def healthy(self) -> None:
        """Assert that the cluster is healthy and writes reach every member."""
        scheme = "https" if self.config["cluster"]["tls"] else "http"
        mark = str(time.monotonic_ns())
        names = [member["name"] for member in self.config["members"]]
        endpoint = {
            member["name"]: f"{scheme}://{_bracketed(member['address'])}:2379"
            for member in self.config["members"]
        }
        self.inv("health").ok()
        etcdctl = "etcdctl"
        if self.config["cluster"]["tls"]:
            ssl = "/etc/etcd/ssl"
            etcdctl += (
                f" --cacert={ssl}/ca.pem --cert={ssl}/client.pem"
                f" --key={ssl}/client-key.pem"
            )
        with ThreadPoolExecutor(len(names)) as pool:
            list(
                pool.map(
                    lambda n: self._etcdctl(
                        n, f"{etcdctl} --endpoints={endpoint[n]} put /t/{n} {mark}"
                    ),
                    names,
                )
            )
            read = pool.map(
                lambda n: self._etcdctl(
                    n, f"{etcdctl} --endpoints={endpoint[n]} get --prefix /t/"
                ),
                names,
            )
        expected = "\n".join(
            line for name in sorted(names) for line in (f"/t/{name}", mark)
        )
        assert dict(zip(names, read, strict=True)) == dict.fromkeys(names, expected)

    def etcdctl(self, name: str, words: str) -> str:
        """Run etcdctl on a host against its local member."""
        flags = "--endpoints=http://127.0.0.1:2379"
        if self.config["cluster"]["tls"]:
            ssl = "/etc/etcd/ssl"
            flags = (
                f"--endpoints=https://127.0.0.1:2379 --cacert={ssl}/ca.pem"
                f" --cert={ssl}/client.pem --key={ssl}/client-key.pem"
            )
        return self._etcdctl(name, f"etcdctl {flags} {words}")

    def _etcdctl(self, name: str, command: str) -> str:
        return self.hosts.sh(
            name,
            f"PATH=/usr/local/bin:$PATH ETCDCTL_API=3 GOGC=off GOMAXPROCS=1 {command}",
        )


def members(*names: str, ipv6: bool = False) -> list[dict[str, Any]]:
    """Return the ``members`` section for these hosts, by default all three."""
    address = network.address6 if ipv6 else network.address
    return [
        {"name": name, "address": address(NAMES.index(name) + 1)}
        for name in names or NAMES
    ]


def _bracketed(address: str) -> str:
    return f"[{address}]" if ":" in address else address


def prepare() -> None:
    """Install the packages and build the image that the lab needs."""
    install(needs.HOST_PACKAGES)
    with mirrors():
        image.ensure(print, debian.default_release())


def install(packages: Sequence[str]) -> None:
    """Install any missing packages on this machine, and report that in the summary."""
    with mirrors():
        debian.install(packages, warnings.warn)


@contextlib.contextmanager
def mirrors() -> Iterator[None]:
    """Give access to the package mirrors, under a lock because apt needs one."""
    with outside(), Path("/run/etcdops-lab-prepare.lock").open("a") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        yield


@contextlib.contextmanager
def real(directory: Path) -> Iterator[Hosts]:
    """Provide this session's hosts, waiting for any other session that uses them."""
    with Path(f"{PLACE}.lock").open("a") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        entered = Hosts(directory)
        entered.enter()
        try:
            yield entered
        finally:
            entered.leave()
