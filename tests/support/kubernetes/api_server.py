"""A fake Kubernetes API server on one host.

It writes continuously to the etcd on its own host only, and reports at /readyz whether
the writes succeed.
"""

import contextlib
import http.client
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.support.clients.writer import Background, b64, post
from tests.support.hosts import Hosts
from tests.support.kubernetes.kubeadm import PKI
from tests.support.namespaces import join_network
from tests.support.scenarios import guide


class ApiServer(Background):
    """A context manager that runs the fake API server.

    Attributes:
        acknowledged: The keys that were written successfully.
        is_broken: If true, the server never reports ready, whatever the state of etcd.
    """

    def __init__(self, hosts: Hosts, name: str) -> None:
        super().__init__()
        self.acknowledged: list[str] = []
        self.is_broken = False
        self._name, self._pid = name, hosts.pid(name)
        self._pki = guide.root(hosts, name) / PKI.lstrip("/")
        self._wrote_at = 0.0

    @property
    def is_ready(self) -> bool:
        return not self.is_broken and time.monotonic() < self._wrote_at + 1

    def _work(self) -> None:
        join_network(self._pid)
        server = ThreadingHTTPServer(("127.0.0.1", 6443), self._handler())
        server.socket = self._context(ssl.PROTOCOL_TLS_SERVER).wrap_socket(
            server.socket, server_side=True
        )
        answering = threading.Thread(target=server.serve_forever)
        answering.start()
        try:
            while not self._stop.is_set():
                # etcd may be down; reconnect on the next iteration.
                with contextlib.suppress(OSError, http.client.HTTPException):
                    self._write()
                self._stop.wait(0.05)
        finally:
            server.shutdown()
            server.server_close()
            answering.join()

    def _write(self) -> None:
        """Write over one connection until it fails."""
        context = self._context(ssl.PROTOCOL_TLS_CLIENT)
        connection = http.client.HTTPSConnection(
            "127.0.0.1", 2379, timeout=5, context=context
        )
        with contextlib.closing(connection):
            while not self._stop.wait(0.05):
                key = f"/registry/{self._name}/{len(self.acknowledged):06d}"
                body = {"key": b64(key.encode()), "value": b64(b"x")}
                post(connection, "/v3/kv/put", body)
                self.acknowledged.append(key)
                self._wrote_at = time.monotonic()

    def _context(self, protocol: int) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.load_cert_chain(self._pki / "server.crt", self._pki / "server.key")
        context.load_verify_locations(self._pki / "ca.crt")
        return context

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        api_server = self

        class Handler(BaseHTTPRequestHandler):
            wbufsize = -1  # send the response in one write

            def do_GET(self) -> None:
                self.send_response(200 if api_server.is_ready else 500)
                self.end_headers()
                self.wfile.write(b"ok" if api_server.is_ready else b"[-]etcd failed: x")

            def log_message(self, *_: object) -> None:
                """Suppress request logging."""

        return Handler
