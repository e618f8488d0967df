"""A server that receives notifications, and the HTTP clients that hosts use."""

import re
import subprocess
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from etcdops.tasks.lab.network import IPV4
from tests.support.hosts import NAMES, Hosts, install


class Listener(ThreadingHTTPServer):
    """A cron monitoring service. ``calls`` has the path and body of each request."""

    daemon_threads = True

    def __init__(self) -> None:
        self.calls: list[tuple[str, str]] = []
        self.silent = False
        super().__init__((f"{IPV4}.1", 0), Handler)
        self.url = f"http://{IPV4}.1:{self.server_port}"


class Handler(BaseHTTPRequestHandler):
    server: Listener

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.server.calls.append((self.path, body))
        if self.server.silent:
            self.rfile.read()  # block until the client gives up
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def add_program(hosts: Hosts, name: str) -> None:
    """Copy a binary and its libraries to all hosts, which run the same Debian."""
    install([name])
    program = f"/usr/bin/{name}"
    libraries = re.findall(
        r"=> (/\S+)",
        subprocess.run(["ldd", program], capture_output=True, text=True).stdout,
    )
    for host in NAMES:
        directory = Path(f"/proc/{hosts.pid(host)}/root/usr/local/lib/etcdops-test")
        directory.mkdir(exist_ok=True)
        subprocess.run(["cp", "-L", program, *libraries, directory], check=True)
        hosts.put(
            host,
            f"/usr/local/bin/{name}",
            "#!/bin/sh\nLD_LIBRARY_PATH=/usr/local/lib/etcdops-test exec"
            f' /usr/local/lib/etcdops-test/{name} "$@"',
        )
