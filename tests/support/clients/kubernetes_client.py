"""A client that writes like kube-apiserver and compacts frequently."""

import http.client
import random
import time
from contextlib import suppress
from typing import Any

from tests.support.clients.writer import Client, b64, context, post
from tests.support.hosts import Project

LEASES = (2, 3, 60)  # seconds
HELD = 1.5  # seconds between entries of ``moments``


def encoded(text: str) -> str:
    return b64(text.encode())


class KubernetesClient(Client):
    """A context manager that writes to the cluster in the background.

    It sends transactions guarded by the key's revision, attaches leases to some keys,
    and compacts every ``compact`` seconds. ``moments`` maps sampled revisions to the
    keys that etcd returned at each.
    """

    def __init__(
        self, project: Project, *, compact: float = 3, size: int = 300, seed: int = 1
    ) -> None:
        super().__init__(project)
        self._compact, self._size = compact, size
        self._random = random.Random(seed)
        self._connection: http.client.HTTPSConnection | None = None
        self.moments: dict[int, list[dict[str, Any]]] = {}
        self.writes = 0

    def _ask(self, path: str, body: dict[str, Any]) -> dict[str, Any]:
        """Return the first successful response from any member, or {} if all fail."""
        for _ in self._addresses:
            # If this member is down or rejects the request, try the next one.
            with suppress(OSError, http.client.HTTPException, ValueError):
                self._connection = self._connection or http.client.HTTPSConnection(
                    self._addresses[0], 2379, context=context(self._pki), timeout=5
                )
                return post(self._connection, f"/v3/{path}", body)
            self._connection = None
            self._addresses.append(self._addresses.pop(0))
        return {}

    def _work(self) -> None:
        known: dict[str, int] = {}  # last known mod revision of each key
        compacted = held = time.monotonic()
        lease = ""
        while not self._stop.is_set():
            now = time.monotonic()
            if self.writes % 200 == 0:
                seconds = self._random.choice(LEASES)
                lease = self._ask("lease/grant", {"TTL": seconds}).get("ID", "")
            self._write(known, lease)
            if now - held > HELD:
                held = now
                self._keep_moment()
            if now - compacted > self._compact:
                compacted = now
                revision = self._ask("kv/range", {"key": encoded("x")})
                if revision:
                    number = int(revision["header"]["revision"]) - 20
                    self._ask("kv/compaction", {"revision": number})

    def _write(self, known: dict[str, int], lease: str) -> None:
        """Create, update or delete one of 300 objects, unless it has changed."""
        key = f"/registry/pods/{self._random.randrange(300)}"
        name = encoded(key)
        seen = known.get(key, 0)
        put: dict[str, Any] = {
            "key": name,
            "value": encoded(self._random.randbytes(self._size // 2).hex()),
        }
        if lease and self._random.random() < 0.1:
            put["lease"] = lease
        delete = seen and self._random.random() < 0.3
        change = (
            {"request_delete_range": {"key": name}} if delete else {"request_put": put}
        )
        answer = self._ask(
            "kv/txn",
            {
                "compare": [{"key": name, "target": "MOD", "mod_revision": str(seen)}],
                "success": [change],
                "failure": [{"request_range": {"key": name}}],
            },
        )
        self.writes += 1
        if answer.get("succeeded"):
            known[key] = 0 if delete else int(answer["header"]["revision"])
        elif answer:
            found = answer["responses"][0]["response_range"].get("kvs", [{}])
            known[key] = int(found[0].get("mod_revision", 0))

    def _keep_moment(self) -> None:
        answer = self._ask("kv/range", {"key": "AA==", "range_end": "AA=="})
        if answer:
            self.moments[int(answer["header"]["revision"])] = answer.get("kvs", [])
