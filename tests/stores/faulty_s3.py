"""A proxy on 127.0.0.1 that injects faults in front of the test S3 server.

It simulates errors, lost responses, latency, object locks and cold storage.
"""

import http.client
import re
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from math import inf
from urllib.parse import unquote

import pytest
from botocore.retries.standard import ExponentialBackoff

from etcdops.config.settings import S3Section
from tests.support.services.s3 import S3Server


@dataclass(frozen=True)
class Answer:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    headers: Message
    body: bytes
    port: int  # of the real server

    @property
    def key(self) -> str:
        """The object key, or '' for a listing."""
        return unquote(re.sub(r"^/[^/?]*/?|\?.*", "", self.path))

    def forward(self) -> Answer:
        """Send the request to the real server and return its response."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        with closing(connection):
            connection.putrequest(
                self.method, self.path, skip_host=True, skip_accept_encoding=True
            )
            # Keep the Host header, because it is part of the signature.
            for name, value in self.headers.items():
                if name.lower() != "expect":
                    connection.putheader(name, value)
            connection.endheaders(self.body)
            response = connection.getresponse()
            headers = {
                name: value
                for name in ("ETag", "Content-Length")
                if (value := response.getheader(name))
            }
            return Answer(response.status, response.read(), headers)


# A fault responds instead of the real server, or returns None to pass the request on.
Fault = Callable[[Request], Answer | None]
NO_ANSWER = Answer(0)


def error(status: int, code: str, message: str = "") -> Fault:
    body = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>"
    return lambda request: Answer(status, body.encode())


SLOW_DOWN = error(503, "SlowDown", "Please reduce your request rate.")
DENIED = error(403, "AccessDenied", "Access Denied")
LOCKED = error(409, "ObjectLockedByBucketPolicy", "The object is locked.")


def lost_answer(request: Request) -> Answer:
    """Let the server execute the request, but drop the response."""
    request.forward()
    return NO_ANSWER


def half_an_answer(request: Request) -> Answer:
    answer = request.forward()
    headers = {"Content-Length": str(len(answer.body)), **answer.headers}
    return Answer(answer.status, answer.body[: len(answer.body) // 2], headers)


def slow(seconds: float) -> Fault:
    def delay(request: Request) -> None:
        threading.Event().wait(seconds)

    return delay


PASSING: dict[str, Fault] = {
    "SlowDown": SLOW_DOWN,
    "InternalError": error(500, "InternalError"),
    "TooManyRequests": error(429, "TooManyRequests"),
    "RequestTimeout": error(400, "RequestTimeout"),
    "ExpiredToken": error(400, "ExpiredToken"),
    "a gateway": lambda request: Answer(502, b"<html><body>Bad Gateway</body></html>"),
    "lost answer": lost_answer,
    "half an answer": half_an_answer,
}


def only(pattern: str, fault: Fault, times: float = inf) -> Fault:
    """Apply ``fault`` to the first ``times`` requests that match ``pattern``.

    The pattern is matched against the method and key, for example 'PUT log/.*'.
    """

    def limited(request: Request) -> Answer | None:
        nonlocal times
        if times < 1 or not re.fullmatch(pattern, f"{request.method} {request.key}"):
            return None
        times -= 1
        return fault(request)

    return limited


def locks(exists: Callable[[str], bool]) -> Fault:
    """Refuse to overwrite or delete objects, like Cloudflare R2's bucket locks."""
    return only(
        "(PUT|POST|DELETE) .+",
        lambda request: LOCKED(request) if exists(request.key) else None,
    )


@dataclass
class Glacier:
    """A fault that makes the objects in ``keys`` unreadable until they are restored."""

    keys: set[str]
    restored: set[str] = field(default_factory=set)

    def __call__(self, request: Request) -> Answer | None:
        if request.path.endswith("?restore"):
            self.restored.add(request.key)
            return Answer(202)
        if request.method == "GET" and request.key in self.keys - self.restored:
            return error(403, "InvalidObjectState")(request)
        return None if request.key else self._listing(request)

    def _listing(self, request: Request) -> Answer:
        text = request.forward().body.decode()
        text = re.sub("<StorageClass>.*?</StorageClass>", "", text)
        is_asked = "x-amz-optional-object-attributes" in request.headers
        for key in self.keys:
            more = "<StorageClass>GLACIER</StorageClass>"
            if is_asked and key in self.restored:
                until = "<RestoreExpiryDate>2126-01-01T00:00:00Z</RestoreExpiryDate>"
                more += f"<RestoreStatus>{until}</RestoreStatus>"
            text = text.replace(f"<Key>{key}</Key>", f"<Key>{key}</Key>{more}")
        return Answer(200, text.encode())


class FaultyS3(ThreadingHTTPServer):
    """A proxy that offers each request to ``faults`` and then to the real server."""

    request_queue_size = 128

    def __init__(self, real_port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.real_port = real_port
        self.faults: list[Fault] = []
        self.requests: Counter[str] = Counter()  # keyed like 'PUT log/NAME'

    def section(self, bucket: str = "backups") -> S3Section:
        return S3Section(bucket=bucket, endpoint=f"http://127.0.0.1:{self.server_port}")

    def answer(self, request: Request) -> Answer:
        self.requests[f"{request.method} {request.key}"] += 1
        answers = (fault(request) for fault in self.faults)
        return next(filter(None, answers), None) or request.forward()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # required for `Expect: 100-continue`
    disable_nagle_algorithm = True
    server: FaultyS3

    def handle_request(self) -> None:
        self.close_connection = True
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        port = self.server.real_port
        request = Request(self.command, self.path, self.headers, body, port)
        answer = self.server.answer(request)
        if answer is NO_ANSWER:
            return
        headers = {"Content-Length": str(len(answer.body)), "Connection": "close"}
        self.send_response(answer.status)
        for name, value in (headers | answer.headers).items():
            self.send_header(name, value)
        with suppress(ConnectionError):  # the client may stop reading early
            self.end_headers()
            self.wfile.write(answer.body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = handle_request

    def log_message(self, *args: object) -> None:
        """Suppress the request log."""


@contextmanager
def faulty_s3(real_port: int) -> Iterator[FaultyS3]:
    with FaultyS3(real_port) as server:
        thread = threading.Thread(target=server.serve_forever, args=[0.05])
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join(20)


@pytest.fixture
def faulty(s3: S3Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[FaultyS3]:
    """A fault-injecting proxy for ``s3``, with boto3's retry delay disabled."""
    monkeypatch.setattr(ExponentialBackoff, "delay_amount", lambda *_: 0)
    with faulty_s3(s3.port) as server:
        yield server
