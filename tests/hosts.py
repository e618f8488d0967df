"""Three real hosts that belong to the tests, and ./inv on a project of theirs, as a
real process.

The hosts stand in a network and a mount namespace of this pytest process, so that a lab
that somebody works with on this machine is never touched, and no packet leaves. They
are made when a test first asks and deleted at the end.
"""

from __future__ import annotations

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
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dev import go_modules
from etcdops.formats.etcd.releases import NEWEST
from etcdops.paths import ROOT
from etcdops.tasks.lab import debian, image, network
from etcdops.tasks.lab.cgroup import ControlGroup
from etcdops.tasks.lab.host_kind import KINDS
from etcdops.tasks.lab.lab import Lab
from etcdops.tasks.lab.machine import Machine
from etcdops.tasks.lab.nspawn import Nspawn
from etcdops.tasks.status import history
from tests.launcher import CLOCK, REFUSALS
from tests.namespaces import Namespaces, outside
from tests.phrases import phrase
from tests.process import Done, Launcher, Process

NAMES = ("etcd01", "etcd02", "etcd03")
OLD, PATCH, NEW = (NEWEST[minor] for minor in ("3.5", "3.6", "3.7"))
# of the cluster in tests/compatibility, too: to build one more takes a minute
VERSION = "3.6.16"
# firewall-cmd answers once firewalld has loaded its rules. If firewalld is stopped
# before that, the rules stay behind.
START_FIREWALLD = "systemctl start firewalld && firewall-cmd --state"


def _place() -> Path:
    """The folder of the hosts: in memory, where syncing costs nothing, if this machine
    has plenty of it.

    It has one name, so that hosts which a killed session has left are found. With
    another one, two run side by side.
    """
    memory = Path("/dev/shm")
    has_room = memory.is_dir() and shutil.disk_usage(memory).total >= 8 << 30
    # The last part of the path is the name of their control group.
    usual = memory / "etcdops-tests" if has_room else Path("/var/lib/etcdops-lab-tests")
    worker = os.environ.get("PYTEST_XDIST_WORKER", "").replace("gw", "-")
    return Path(f"{os.environ.get('ETCDOPS_TESTS_PLACE') or usual}{worker}")


PLACE = _place()
# seconds within which whatever a test waits for comes true, on a busy machine, too
WAIT = 60.0

# Whatever any test, or the project on its behalf, has left on a host.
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
    /usr/local/lib/etcdops* /var/backups/etcd /var/lib/prometheus \
    /etc/systemd/system/var-lib-etcd.mount /etc/systemd/system/*/var-lib-etcd.mount
userdel etcd 2>/dev/null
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

# the scripts by which a run changes something on a host, as its record calls them
CHANGING_SCRIPTS = {
    "apply",
    "service",
    "restore",
    "remove-schedule",
    "remove-metrics+clean-host",
}

# Everything on a host that a deploy could touch, with the time of its last change, but
# for what etcd itself writes, and for /var/lib/etcdops, which systemd makes there when
# a timer runs for the first time.
LISTING = r"""
find /etc /opt /usr/local /root /home /tmp /var/tmp /var/lib -xdev \
    \( -path /var/lib/systemd -o -path /var/lib/sudo -o -path /var/lib/etcdops -o -path /tmp \
    -o -path '/tmp/systemd-private-*' -o -path '/var/lib/etcd/*/member' -o -path /var/lib/etcd/member \) -prune \
    -o ! -path /var/lib -printf '%p\t%y\t%M\t%U:%G\t%s\t%T@\t%l\n' | sort
systemctl show etcd.service --property=ActiveState,MainPID,UnitFileState,NRestarts,NeedDaemonReload
"""


class Hosts:
    """The hosts, and whose cluster is on them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.lab = Lab(folder / "lab", lambda text: None, Nspawn(PLACE))
        self.home = folder / "home"
        self.home.mkdir()
        # one that tests share; None once the hosts have been bare
        self.cluster: Project | None = None
        self.begun: list[Process] = []  # that may be running still
        self._archives: dict[str, Path] = {}

    def enter(self) -> None:
        """Go into the namespaces, and have three hosts there."""
        prepare()
        self._namespaces = Namespaces()
        self.launcher = Launcher()
        self.lab.down()  # of a session that was killed
        self.lab.up(len(NAMES))

    def leave(self) -> None:
        """Delete the hosts and go out again."""
        self.launcher.close()
        self.lab.down()
        self._namespaces.close()

    def archive(self, version: str) -> Path:
        """The archive of a release; made, where this machine has none, out where the
        mirrors are."""
        if version not in self._archives:
            with self.outside():
                self._archives[version] = go_modules.obtain_etcd(version, print)
        return self._archives[version]

    @contextlib.contextmanager
    def outside(self) -> Iterator[None]:
        """Out where this machine's network is."""
        self._namespaces.go_out()
        try:
            yield
        finally:
            self._namespaces.go_in()

    def pid(self, name: str) -> int:
        """The process number of a host's init out here: another one after each boot, 0
        while it is off."""
        # ``lab.status`` starts a program for it
        return ControlGroup(f"{PLACE.name}/{name}").init()

    def sh(self, name: str, script: str, *, check: bool = True) -> str:
        """Run a script on a host as root; not over SSH, so that it works on a host in
        whatever state."""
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
        """Stop etcd, ``change`` what is mounted at its data, and start it again with
        the same data.

        The folder itself stays: below a disk that is gone, another one may be mounted.
        """
        data = "/var/lib/etcd"
        self.sh(
            name,
            f"systemctl stop etcd && cp -a {data} /root/copy && {change} && find {data}"
            f" -mindepth 1 -delete && cp -a /root/copy/. {data} && rm -rf /root/copy &&"
            " systemctl start etcd",
        )

    def firewall(self, name: str, rule: str) -> None:
        """Only this rule for what comes in on a host, in the words of nft; '' for
        none."""
        rules = "flush ruleset\n"
        if rule:
            rules += (
                "table inet test { chain input { type filter hook input priority 0;"
                f" {rule}; }}; }}\n"
            )
        argv = ["nsenter", "--target", str(self.pid(name)), "--net", "nft", "-f", "-"]
        subprocess.run(argv, input=rules, text=True, check=True, timeout=60)

    def each(self, script: str, names: Sequence[str] = NAMES) -> dict[str, str]:
        """``sh`` on several hosts, side by side."""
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
        """So many hosts for a while, bare beyond the third, of these Debian releases
        and kinds; the members section for all."""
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
        """Power and cables on, and nothing of etcd's on any host, nor any run at work
        that a failed test has left.

        Only ``releases`` that are unpacked there may stay.
        """
        for process in self.begun:
            if process.runs:
                process.signal(signal.SIGKILL)
        self.cluster = None
        self.lab.up(len(NAMES))
        self.each(BARE if releases else f"rm -rf /opt/etcd*\n{BARE}")

    def listing(self, names: Sequence[str] = NAMES) -> dict[str, str]:
        """What must not change on any host when a run refuses."""
        return self.each(LISTING, names)

    @staticmethod
    def eventually(check: Callable[[], object], seconds: float = WAIT) -> None:
        """Wait until ``check`` is true."""
        until = time.monotonic() + seconds
        while not check():
            assert time.monotonic() < until, "did not come true"
            time.sleep(0.2)

    def hold(self, name: str, program: str, when: str = "true") -> Held:
        """Make ``program`` wait on this host, when it is called with arguments for
        which ``when`` holds."""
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
    """A program on a host that waits to be let go."""

    hosts: Hosts
    name: str

    def reached(self, seconds: float = WAIT) -> None:
        """Wait until somebody has called it."""
        self.hosts.eventually(
            lambda: "held" in self.hosts.sh(self.name, "cat /run/etcdops-hold"), seconds
        )

    def release(self) -> None:
        """Let it go on, and hold nobody any more."""
        self.hosts.sh(self.name, "rm -f /run/etcdops-hold")


class Project:
    """A folder with a config.yaml for the hosts, where ./inv is run."""

    def __init__(
        self,
        hosts: Hosts,
        folder: Path,
        *,
        version: str = VERSION,
        tls: bool = True,
        **sections: Any,
    ) -> None:
        self.hosts = hosts
        self.folder = folder
        self._state: dict[str, str] = {}
        self.env: dict[str, str] = {}  # for ./inv, beside what ``environment`` has
        # each run starts a Python of its own, which takes longer
        self.own_python = False
        self.program = ROOT / "inv"  # what such a run starts
        self.config: dict[str, Any] = {
            "cluster": {"name": "test", "version": version, "tls": tls},
            "members": members(),
            "ssh": {
                "user": "root",
                "key": str(hosts.folder / "lab/id_ed25519"),
                "known_hosts": str(hosts.folder / "lab/known_hosts"),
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
        """config.yaml as ``config`` says; JSON is YAML. A run that begins now reads the
        old file or the new one."""
        new = self.folder / "config.yaml.new"
        new.write_text(json.dumps(self.config, indent=2))
        new.replace(self.folder / "config.yaml")

    @contextlib.contextmanager
    def changed(self, section: str, **values: Any) -> Iterator[None]:
        """config.yaml with other values in one section, for a while."""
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
        """The clock of the control machine is so many seconds ahead of the hosts'."""
        self.env[CLOCK] = str(ahead)
        try:
            yield
        finally:
            del self.env[CLOCK]

    @property
    def environment(self) -> dict[str, str]:
        """Nothing of the account that runs the tests: no agent, no ~/.ssh/config, no
        cache."""
        return {
            "PATH": os.environ["PATH"],
            "HOME": str(self.hosts.home),
            "LANG": "C.UTF-8",
            "ETCDOPS_CONFIG": str(self.folder / "config.yaml"),
            **self.env,
        }

    def start(self, *words: str, stdin: bytes = b"") -> Process:
        """./inv, running."""
        notes = self.hosts.folder / f"refusals-{time.monotonic_ns()}.json"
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
        """./inv, from its start to its end."""
        return self.start(*words, stdin=stdin).end()

    def terminal(
        self,
        *words: str,
        answers: Mapping[str, str | Callable[[], str]],
        seconds: float = 120,
    ) -> Done:
        """./inv in a terminal, where somebody answers each prompt once; all it shows is
        in ``stdout``.

        An answer can be a function: what has to be done before one can say yes.
        """
        began, waiting, seen = time.monotonic(), dict(answers), b""
        argv = [str(ROOT / "inv"), *words]
        pid, terminal = pty.fork()
        if pid == 0:
            os.execvpe(argv[0], argv, self.environment)
        with contextlib.suppress(OSError):  # EIO: it has closed the terminal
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
        """Run a task after its dry run, and check that it did what that has printed."""
        planned = self.inv(*task, "--dry-run").ok().lines
        done = self.inv(*task).ok()
        self.has_done(planned)
        return done

    def has_done(self, planned: list[str]) -> None:
        """The last run has decided to do what a dry run had ``planned``, and has
        changed no host that is not in it."""
        record = max((self.folder / ".etcdops/runs").glob("*.jsonl"))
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
        """Run a task that must end with ``code``, ``words`` and a refusal of ``kind``,
        and change nothing on any host that is on."""
        before = self.hosts.listing()
        files = self.files()
        done = self.inv(*task).failed(code, *words)
        assert not kind or kind in self.refusal_kinds(), (self.refusal_kinds(), done)
        assert self.hosts.listing() == before
        assert self.files() == files
        return done

    def refusal_kinds(self) -> dict[str, list[str]]:
        """Why the last run of ``inv`` or ``start`` was refused, and on which hosts:
        ``{"port-taken": ["etcd02"]}``. tests/unit/refusal_kinds.txt lists the kinds.

        They are in its record. For a run without one, the launcher has noted them.
        """
        pid, notes = self._last_run
        for record in sorted(self.folder.glob(".etcdops/runs/*.jsonl"), reverse=True):
            events = history.events(record)
            if events and events[0]["pid"] == pid:
                return dict(events[-1].get("refused", {}))
        return json.loads(notes.read_text()) if notes.exists() else {}

    def files(self) -> list[Path]:
        """What is in the folder, but for the records of runs."""
        return sorted(
            path for path in self.folder.rglob("*") if ".etcdops" not in path.parts
        )

    def deployed(self) -> Project:
        """Itself, with its cluster on the hosts."""
        self.hosts.bare()
        self.inv("deploy").ok()
        self._state = self.state()
        return self

    def as_deployed(self) -> bool:
        """Whether the cluster runs with what ``deployed`` has put on the hosts."""
        powers = {machine.power for machine in self.hosts.lab.status()}
        return powers == {"on"} and self.state() == self._state

    def adopt(self) -> None:
        """What is on the hosts now, such as after a restore, is what tests share from
        here on."""
        self._state = self.state()

    def state(self) -> dict[str, str]:
        """What tells one healthy state of the hosts from another."""
        return self.hosts.each(
            "systemctl is-active etcd; readlink /opt/etcd/current; ls /usr/local/sbin;"
            " find /etc/etcd /etc/systemd/system/etcd.service* -type f"
            " ! -name written.sha256 ! -name '*.before-*' -exec sha256sum"
            " {} + | sort"
        )

    def healthy(self) -> None:
        """The cluster is, and a key written through each member is read through every
        other."""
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
        """etcdctl on one host, through its own member."""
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
    """The members section of a config.yaml for these hosts, or for all."""
    address = network.address6 if ipv6 else network.address
    return [
        {"name": name, "address": address(NAMES.index(name) + 1)}
        for name in names or NAMES
    ]


def _bracketed(address: str) -> str:
    return f"[{address}]" if ":" in address else address


def prepare() -> None:
    """What a lab needs of this machine."""
    with mirrors():
        debian.install_missing(print, {**debian.NEEDED, "nft": "nftables"})
        image.ensure(print, debian.default_release())


def install(packages: Sequence[str]) -> None:
    """Packages for this machine, unless all of them are here."""
    with mirrors():
        argv = ["dpkg-query", "--show", "--showformat=${db:Status-Status} ", *packages]
        states = subprocess.run(
            argv, capture_output=True, text=True, timeout=60
        ).stdout.split()
        if states != ["installed"] * len(packages):
            debian.install(packages, print)


@contextlib.contextmanager
def mirrors() -> Iterator[None]:
    """Out where the package mirrors are, and one at a time, for apt's sake."""
    with outside(), Path("/run/etcdops-lab-prepare.lock").open("a") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        yield


@contextlib.contextmanager
def real(folder: Path) -> Iterator[Hosts]:
    """The hosts of this session; another session of the same machine waits for its
    turn."""
    with Path(f"{PLACE}.lock").open("a") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        entered = Hosts(folder)
        entered.enter()
        try:
            yield entered
        finally:
            entered.leave()
