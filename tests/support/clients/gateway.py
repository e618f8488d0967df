"""A client of etcd's JSON gateway that uses the files written by client.add."""

import base64
import json
import ssl
import urllib.request
from pathlib import Path
from typing import Any
from urllib.error import HTTPError


class Gateway:
    """A gateway client. After ``log_in``, it sends ``token`` with each request."""

    def __init__(self, directory: Path, endpoint: int = 0) -> None:
        self.directory = directory
        self.token = ""
        self._endpoint = (
            (directory / "endpoints").read_text().strip().split(",")[endpoint]
        )
        self._tls = ssl.create_default_context(cafile=directory / "ca.pem")
        # Like etcd, accept a CA from `openssl req -x509`, which has no key usage.
        self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self._tls.load_cert_chain(
            directory / "client.pem", directory / "client-key.pem"
        )

    def ask(self, path: str, **body: str) -> dict[str, Any]:
        """Send a request and return etcd's response, even if it is an error."""
        headers = {"Authorization": self.token} if self.token else {}
        request = urllib.request.Request(
            f"{self._endpoint}/v3/{path}", json.dumps(body).encode(), headers
        )
        try:
            with urllib.request.urlopen(
                request, context=self._tls, timeout=10
            ) as answer:
                reply: dict[str, Any] = json.load(answer)
        except HTTPError as error:
            reply = json.load(error)
        return reply

    def log_in(self) -> None:
        """Authenticate with the application's password."""
        password = (self.directory / "password").read_text().strip()
        self.token = self.ask(
            "auth/authenticate", name=self.directory.name, password=password
        )["token"]

    def put(self, key: str) -> str:
        """Write a key, and return etcd's error message, or '' on success."""
        return str(
            self.ask(
                "kv/put", key=base64.b64encode(key.encode()).decode(), value="MQ=="
            ).get("message", "")
        )
