"""The Vagrantfile's machines, and the project that manages them."""

import os
import re
import shutil
import time
from pathlib import Path

import testinfra
from testinfra.host import Host

from etcdops.config.load import load_config
from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.paths import ROOT
from etcdops.tasks.lab.process import run
from tests.support.process import Done, Process

UP_SECONDS = 1800  # for three emulated machines on a busy system
TASK_SECONDS = 1200  # timeout for one run of ./inv
# An emulated member may need minutes before it responds within a task's timeout.
HEALTHY_SECONDS = 900.0


class Machines:
    """Copies of the Vagrantfile and config.yaml, with a private home directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory / "project"
        self.directory.mkdir()
        for name in ("Vagrantfile", "config.yaml"):
            shutil.copy(ROOT / name, self.directory)
        self.config: Config = load_config(self.directory / "config.yaml")
        self.names = [member.name for member in self.config.members]
        self._home = directory / "home"
        self._home.mkdir()
        self.environment = {
            "PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin",
            "HOME": str(self._home),
            "LANG": "C.UTF-8",
            "ETCDOPS_CONFIG": str(self.directory / "config.yaml"),
            "ETCD_LAB_DRIVER": os.environ.get("ETCD_LAB_DRIVER", "qemu"),
            "VAGRANT_CWD": str(self.directory),
            "VAGRANT_DEFAULT_PROVIDER": "libvirt",
            "VAGRANT_CHECKPOINT_DISABLE": "1",
            "VAGRANT_BOX_UPDATE_CHECK_DISABLE": "1",
        }

    def take_release_from(self, archive: Path) -> None:
        """Configure a local release archive, because the test network is offline."""
        with (self.directory / "config.yaml").open("a") as file:
            file.write(f"release:\n  archive: {archive}\n")

    def prepare_for_emulation(self) -> None:
        """Run the commands that the manual recommends for emulated machines."""
        page = (ROOT / "docs/hosts.md").read_text()
        commands = re.findall(
            r"^    \./inv (config cluster\.settings\..*)$", page, re.M
        )
        assert commands
        for command in commands:
            self.inv(*command.split()).ok()

    def vagrant(self, *words: str) -> str:
        """Run vagrant and return its output. It is killed if this process dies."""
        clean = [
            "setpriv",
            "--pdeathsig",
            "KILL",
            "env",
            "-i",
            *(f"{key}={value}" for key, value in self.environment.items()),
        ]
        log = self.directory.parent / "vagrant.log"
        try:
            return run(
                [*clean, "vagrant", *words, "--no-tty"], log=log, seconds=UP_SECONDS
            )
        except OpsError as error:
            raise AssertionError(
                f"vagrant {' '.join(words)}:"
                f" {log.read_text() if log.exists() else error}"
            ) from None

    def inv(self, *words: str) -> Done:
        """Run ./inv to completion."""
        argv = [ROOT / "inv", *words]
        process = Process(argv, self.environment, b"", directory=str(self.directory))
        return process.end(TASK_SECONDS)

    def healthy(self) -> None:
        """Wait until the cluster is healthy."""
        until = time.monotonic() + HEALTHY_SECONDS
        while (done := self.inv("health")).code:
            assert time.monotonic() < until, done

    def host(self, name: str) -> Host:
        """Return a testinfra host that uses Vagrant's SSH configuration and sudo."""
        path = self.directory / "ssh_config"
        if not path.exists():
            path.write_text(self.vagrant("ssh-config"))
        return testinfra.get_host(f"ssh://{name}", ssh_config=str(path), sudo=True)

    def etcdctl(self, name: str, words: str) -> str:
        """Run etcdctl on a machine against its local member."""
        ssl = "/etc/etcd/ssl"
        flags = (
            f"--cacert={ssl}/ca.pem --cert={ssl}/client.pem --key={ssl}/client-key.pem"
            " --command-timeout=60s"
        )
        return self.host(name).check_output(
            f"/usr/local/bin/etcdctl --endpoints=https://127.0.0.1:2379 {flags} {words}"
        )
