"""A project whose only member is on the emulated SELinux machine."""

import json
import os
from pathlib import Path

from etcdops.paths import ROOT
from tests.support import hosts
from tests.support.emulator import SECONDS
from tests.support.process import Done, Process

OLD, NEW = "3.5.30", hosts.VERSION
ADDRESS = "192.168.40.100"


class Machine:
    """A project in ``directory`` for a single member on the emulated machine."""

    def __init__(self, directory: Path, key: Path, archives: str) -> None:
        self._folder = directory
        config = {
            "cluster": {
                "name": "test",
                "version": OLD,
                "start_timeout": 600,
                # A new directory directly under / is labeled default_t.
                "data_dir": "/data/etcd",
                "wal_dir": "/data/log",
                "settings": {"heartbeat-interval": 1000, "election-timeout": 10000},
            },
            "members": [{"name": "etcd01", "address": ADDRESS}],
            "ssh": {
                "user": "ops",
                "key": str(key),
                "connect_timeout": 120,
                "command_timeout": 900,
            },
            "release": {"archive": archives},
        }
        (directory / "config.yaml").write_text(json.dumps(config, indent=2))

    def inv(self, *words: str) -> Done:
        environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(self._folder),
            "LANG": "C.UTF-8",
            "ETCDOPS_CONFIG": str(self._folder / "config.yaml"),
        }
        done = Process([ROOT / "inv", *words], environment, b"").end(SECONDS)
        print(
            f"inv {' '.join(words)}: {done.seconds:.0f} s\n{done.stderr}{done.stdout}"
        )
        return done

    def sh(self, script: str) -> list[str]:
        """Run a script as root, and return its output lines."""
        lines = self.inv("ssh", "all", script).ok().lines
        return [line.removeprefix("etcd01  ") for line in lines]
