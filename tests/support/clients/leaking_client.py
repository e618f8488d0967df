"""A client that opens watches and never closes them."""

import base64
import contextlib
import json
import subprocess
from collections.abc import Iterator

from tests.support.cluster.members import address
from tests.support.hosts import Project


@contextlib.contextmanager
def leaked_watchers(project: Project, name: str) -> Iterator[None]:
    """Keep 12,000 watchers open on the member ``name`` during the block."""
    key = base64.b64encode(b"/leak").decode()
    body = json.dumps({"create_request": {"key": key}}).encode()
    (project.directory / "watches").write_bytes(body * 12_000)
    pki = project.directory / "pki"
    files = f"--cacert {pki}/ca.pem --cert {pki}/client.pem --key {pki}/client-key.pem"
    url = f"https://{address(name)}:2379/v3/watch"
    words = f"curl -sm 180 --noproxy * --http2 {files} --data-binary @watches {url}"
    with subprocess.Popen(
        words.split(), cwd=project.directory, stdout=subprocess.DEVNULL
    ) as leak:
        try:
            yield
        finally:
            leak.kill()
