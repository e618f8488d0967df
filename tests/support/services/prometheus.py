"""Debian's Prometheus as a child process, from packages that are only unpacked."""

import json
import shutil
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from etcdops.tasks.lab import apt, debian
from etcdops.tasks.lab.cache import CACHE
from etcdops.tasks.lab.process import run
from tests.support.hosts import NAMES, WAIT, Hosts, mirrors

URL = "http://127.0.0.1:9090"


def unpacked(package: str) -> Path:
    """Unpack a package of the hosts' Debian release, and return its directory."""
    with mirrors():
        release = debian.default_release()
        directory = CACHE / "packages" / f"{package}_{release}"
        if not (directory / "usr").exists():
            directory.mkdir(parents=True, exist_ok=True)
            apt.fetch([f"{package}/{release}"], directory)
            (archive,) = directory.glob("*.deb")
            run(["dpkg-deb", "--extract", archive, directory])
    return directory


def start_exporter(hosts: Hosts, names: Sequence[str] = NAMES) -> None:
    """Start Debian's node exporter on these hosts, with its default settings."""
    program = unpacked("prometheus-node-exporter") / "usr/bin/prometheus-node-exporter"
    for name in names:
        shutil.copy(program, f"/proc/{hosts.pid(name)}/root/usr/local/bin/")
    hosts.each(
        "mkdir -p /var/lib/prometheus/node-exporter && systemctl reset-failed &&"
        " systemd-run --quiet --unit=test-exporter --property=User=nobody"
        " /usr/local/bin/prometheus-node-exporter",
        names,
    )


class Prometheus:
    """A Prometheus server using the files from `inv monitoring` in ``directory``."""

    def __init__(self, directory: Path, data: Path, interval: str = "15s") -> None:
        self.programs = unpacked("prometheus") / "usr/bin"
        self.directory = directory
        self._config = directory.parent / "prometheus.yml"
        text = (directory / "prometheus.yml").read_text()
        name = text.partition("job_name: ")[2].split()[0]
        text = text.replace(f"/etc/prometheus/{name}", str(directory)).replace(
            "15s", interval
        )
        self._config.write_text(text)
        self._data = data

    def promtool(self, *words: str) -> str:
        """Run promtool, assert that it succeeds, and return its output."""
        argv = [self.programs / "promtool", *words]
        done = subprocess.run(
            argv, cwd=self.directory, capture_output=True, text=True, timeout=300
        )
        assert done.returncode == 0, done
        return done.stdout

    def check(self) -> None:
        """Check the configuration and rules with promtool, and run the rule tests."""
        self.promtool("check", "config", str(self._config))
        self.promtool("test", "rules", "rules_test.yml")

    def __enter__(self) -> Prometheus:
        argv = [
            self.programs / "prometheus",
            f"--config.file={self._config}",
            f"--storage.tsdb.path={self._data}",
            "--web.listen-address=127.0.0.1:9090",
        ]
        self._log = (self._data.parent / "prometheus.log").open("w")
        self._process = subprocess.Popen(
            argv, stdout=self._log, stderr=subprocess.STDOUT
        )
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        self._process.wait(30)
        self._log.close()

    def get(self, path: str, **values: object) -> Any:
        """Call the HTTP API, and return the ``data`` field of the response."""
        with urllib.request.urlopen(
            f"{URL}/api/v1/{path}?{urllib.parse.urlencode(values)}", timeout=10
        ) as answer:
            return json.load(answer)["data"]

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Evaluate an instant query."""
        return self.get("query", query=expression)["result"]

    def firing(self) -> set[tuple[str, str]]:
        """Return the name and member of each firing alert."""
        return {
            (alert["metric"]["alertname"], alert["metric"].get("member", ""))
            for alert in self.query('ALERTS{alertstate="firing"}')
        }

    def pending_or_firing(self) -> list[dict[str, Any]]:
        """Return all alerts except the latency alerts that a busy machine triggers."""
        return self.query('ALERTS{alertname!~"Etcd(Disk|Network)Slow"}')

    def answers(self, expression: str, seconds: float = WAIT) -> list[dict[str, Any]]:
        """Wait until a query returns samples, and return them."""
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            try:
                if samples := self.query(expression):
                    return samples
            except OSError:  # Prometheus is not listening yet
                pass
            time.sleep(0.2)
        raise AssertionError((expression, self.get("targets")))
