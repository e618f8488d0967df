"""Read and write arbitrary binary keys and values through etcdctl on a host."""

import base64
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Any

from etcdops.errors import (
    HostsFailed,
    OpsError,
    cause,
)
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.etcdctl_output import reason
from etcdops.formats.etcd.key_format import (
    KeyValue,
    request,
)
from etcdops.output import MIB, format_size
from etcdops.remote.cluster.cluster_etcdctl import CAN_COMMIT, choose_host, run_etcdctl
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandKilled

# In seconds. Without a quorum, `etcdctl txn` would retry a write forever.
WRITE_TIMEOUT = 30.0
BATCH = 100  # requests per transaction; etcd allows 128
FIRST_PAGE = 100  # number of keys in the first page of a range read
MAX_PAGE = 10_000  # maximum number of keys in later pages
PAGE_SIZE = 8 << 20  # target size of the values in one page, in bytes
DEFAULT_SEND_LIMIT = 2 * MIB  # etcdctl's, unless the member has a higher limit
REQUEST_LIMIT = 'variable ETCD_MAX_REQUEST_BYTES; echo "$value"'
TOO_LARGE_HINT = (
    "for larger values, raise max-request-bytes under cluster.settings; values above 2"
    " MiB require etcd 3.6"
)
# Hints for known error messages from etcd and etcdctl.
HINTS = {
    messages.QUOTA_IS_FULL: "to free space: `inv space`",
    messages.IS_COMPACTED: (
        "to copy it from a backup: `inv restore-keys KEY --revision=N --to=/old/`"
    ),
    messages.REQUEST_IS_TOO_LARGE: TOO_LARGE_HINT,
    messages.MESSAGE_IS_TOO_LARGE: TOO_LARGE_HINT,
}


class KeyClient:
    """A key-value client that runs on the first host whose member can commit."""

    def __init__(self, run: Run) -> None:
        self._run = run

    @cached_property
    def _host(self) -> str:
        return choose_host(self._run, CAN_COMMIT)

    def cluster_id(self) -> str:
        """Return the cluster ID in hexadecimal, or '' if etcd does not report it."""
        result = run_etcdctl(
            self._run, self._host, ["get", "etcdops", "--keys-only", "--write-out=json"]
        )
        with suppress(ValueError, LookupError, TypeError):
            return f"{int(json.loads(result.stdout)['header']['cluster_id']):x}"
        return ""

    def revision(self) -> int:
        """Return the cluster's current revision."""
        return int(self.send("get --keys-only", b"etcdops")["header"]["revision"])

    def require_sendable(self, size: int) -> None:
        """Raise ``OpsError`` if a value of ``size`` bytes exceeds the member's limit.

        etcdctl would need seconds, and a lot of memory, to find that out.
        """
        if size <= DEFAULT_SEND_LIMIT:
            return
        configured = self._run.fleet.on(
            self._host, lambda host: host.run_with_credentials(REQUEST_LIMIT).stdout
        ).strip()
        limit = int(configured) if configured.isdecimal() else DEFAULT_SEND_LIMIT
        if size > limit:
            raise OpsError(
                f"the value of {format_size(size)} is too large for this cluster",
                hint=TOO_LARGE_HINT,
            )

    def send(self, command: str, *operands: bytes) -> dict[str, Any]:
        """Send a single get, put or del request and return etcd's response."""
        (reply,) = self.send_all([request(command, *operands)])
        return reply

    def send_all(
        self, requests: Sequence[str], conditions: Sequence[str] = ()
    ) -> list[dict[str, Any]]:
        """Send ``requests`` as one transaction and return etcd's responses.

        Return an empty list if any of the ``conditions`` is false. etcdctl reads the
        transaction from standard input, so keys and values can contain any bytes and do
        not show up in ``ps``.
        """
        lines = [*conditions, "", *requests, "", "", ""]
        text = "\n".join(lines).encode()
        timeout = None  # use the default, since a large read can be slow
        if not all(request.startswith("get ") for request in requests):
            timeout = min(WRITE_TIMEOUT, self._run.config.ssh.command_timeout)
        try:
            result = run_etcdctl(
                self._run,
                self._host,
                ["txn", "--write-out=json"],
                text,
                timeout=timeout,
            )
        except HostsFailed as error:
            failed = cause(error)
            if isinstance(failed, CommandKilled) and '{"' in failed.stderr:
                failed.message = failed.why  # omit etcdctl's JSON log
            raise
        # Output that cannot be parsed is reported as an error below.
        with suppress(ValueError, LookupError, TypeError, AttributeError):
            output = json.loads(result.stdout)
            replies = [
                reply
                for response in output.get("responses", ())
                for reply in response["Response"].values()
            ]
            refused = conditions and not output.get("succeeded")
            expected = 0 if refused else len(requests)
            if result.rc == 0 and len(replies) == expected:
                return replies
        message = reason(result.stderr, result.rc)
        known = (hint for text, hint in HINTS.items() if text in message)
        hint = "" if result.rc == 127 else next(known, "`inv status`")
        raise self._run.credentials.denial(message) or OpsError(message, hint=hint)

    def read(self, first: bytes, end: bytes, revision: int = 0) -> Iterator[KeyValue]:
        """Yield the keys in the range [``first``, ``end``) in order.

        ``revision`` 0 means the current revision. To limit memory use, the keys are
        fetched in pages whose length adapts to the size of the values. All pages are
        from the same revision.
        """
        limit = FIRST_PAGE
        while True:
            reply = self.send(f"get --limit={limit} --rev={revision}", first, end)
            page = [parse_key_value(entry) for entry in reply.get("kvs", ())]
            yield from page
            if not reply.get("more"):
                return
            revision = revision or int(reply["header"]["revision"])
            first = page[-1].key + b"\0"
            size = sum(len(entry.value) for entry in page) or 1
            limit = max(1, min(MAX_PAGE, limit * PAGE_SIZE // size))

    def read_each(self, keys: Sequence[bytes]) -> Iterator[KeyValue]:
        """Return the current entries for ``keys``, skipping keys that do not exist."""
        return map(parse_key_value, self._get_each("get", keys))

    def created(self, keys: Sequence[bytes]) -> dict[bytes, int]:
        """Return the create revision of each of the ``keys`` that currently exists."""
        return {
            base64.b64decode(entry["key"]): int(entry["create_revision"])
            for entry in self._get_each("get --keys-only", keys)
        }

    def _get_each(
        self, command: str, keys: Sequence[bytes]
    ) -> Iterator[dict[str, Any]]:
        for start in range(0, len(keys), BATCH):
            requests = [request(command, key) for key in keys[start : start + BATCH]]
            for reply in self.send_all(requests):
                yield from reply.get("kvs", ())


def parse_key_value(entry: Mapping[str, Any]) -> KeyValue:
    """Parse an entry of etcdctl's JSON output, which omits zero values."""
    return KeyValue(
        base64.b64decode(entry["key"]),
        base64.b64decode(entry.get("value", "")),
        int(entry["mod_revision"]),
        int(entry.get("lease", 0)),
    )
