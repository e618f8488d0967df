"""An application that logs in like Patroni and keeps its original credentials."""

import base64
import http.client
import json
import ssl
from contextlib import closing
from dataclasses import dataclass
from typing import Any, Self

from tests.chaos.clients import trusting
from tests.support.clients.writer import b64, post
from tests.support.hosts import Project

NAME = "judge"
KEY = b64(b"/judge/word")


@dataclass(frozen=True)
class PasswordClient:
    address: str
    certificates: ssl.SSLContext
    password: str

    @classmethod
    def added_to(cls, project: Project) -> Self:
        project.inv("client.add", NAME, "/judge/", "--for=patroni").ok()
        directory = project.directory / "pki/clients" / NAME
        password = (directory / "password").read_text().strip()
        return cls(
            project.config["members"][0]["address"], trusting(directory), password
        )

    def put(self, value: str) -> None:
        self._ask("/v3/kv/put", {"key": KEY, "value": b64(value.encode())})

    def get(self) -> str:
        (pair,) = self._ask("/v3/kv/range", {"key": KEY})["kvs"]
        return base64.b64decode(pair["value"]).decode()

    def _ask(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        connection = http.client.HTTPSConnection(
            self.address, 2379, timeout=20, context=self.certificates
        )
        with closing(connection):
            login = {"name": NAME, "password": self.password}
            token = post(connection, "/v3/auth/authenticate", login)["token"]
            connection.request("POST", path, json.dumps(body), {"Authorization": token})
            answer = connection.getresponse()
            document: dict[str, Any] = json.load(answer)
        assert answer.status == 200, document
        return document
