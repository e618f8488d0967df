"""Find the canary's revisions in the running cluster, which a restore need not mention.

They are read from a watch on the cluster's history. A revision that cannot be read in
time, or has been compacted, counts as a real write.
"""

import base64
import json
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property

from etcdops.errors import OpsError
from etcdops.formats.etcd_files import canary_writes
from etcdops.output import MIB
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.repository.repository import Repository
from etcdops.remote.cluster.cluster_etcdctl import LONG_RUNNING, run_etcdctl
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.ssh import line_splitter
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tolerated import tolerate

MAX_SECONDS = 5.0
MAX_BYTES = 16 * MIB


class CanaryRevisions:
    """The canary's revisions in the cluster ``old``, read on first use."""

    def __init__(self, repository: Repository, old: OldCluster) -> None:
        self._repository = repository
        self._old = old
        self._known: dict[int, set[int]] = {}

    @cached_property
    def has_rolled_back(self) -> bool:
        """Whether the cluster has reverted to older data.

        If so, it has reused revisions that refer to different writes in the store.
        """
        views = query_members(self._repository.run, also=rollback.PROBES)
        return rollback.find(self._repository, views) is not None

    def after(self, revision: int) -> set[int]:
        """Return the canary's revisions that the cluster has after ``revision``."""
        old = self._old
        is_near = 0 < old.revision - revision <= canary_writes.MAX_REVISIONS
        if not (is_near and old.with_quorum) or old.split or len(old.cluster_ids) > 1:
            return set()
        if revision not in self._known:
            self._known[revision] = self._watch(revision + 1)
        return self._known[revision]

    def in_store(self, timeline: str, revision: int) -> set[int]:
        """Return the canary's revisions in a stored timeline, after ``revision``."""
        if timeline not in (f"{id_:x}" for id_ in self._old.cluster_ids):
            return set()
        revisions = self.after(revision)
        return revisions if revisions and not self.has_rolled_back else set()

    def _watch(self, first: int) -> set[int]:
        output = WatchOutput(self._old.revision)
        # Watch all keys, because a revision may change real keys along with a canary's.
        args = ["watch", "", "--prefix", f"--rev={first}", "--write-out=json"]
        with tolerate(OpsError):
            run_etcdctl(
                self._repository.run,
                self._old.with_quorum[0],
                args,
                output.wait(),
                LONG_RUNNING,
                relay=(line_splitter(output.read), lambda stderr: None),
                timeout=2 * MAX_SECONDS,
            )
        return output.canary_revisions


class WatchOutput:
    """The output of a watch, up to the revision ``last``."""

    def __init__(self, last: int) -> None:
        self.canary_revisions: set[int] = set()
        self._last = last
        self._size = 0
        self._done = threading.Event()

    def wait(self) -> Iterator[bytes]:
        """Yield the watch's empty input, whose end stops it."""
        deadline = time.monotonic() + MAX_SECONDS
        while not self._done.wait(0.05) and time.monotonic() < deadline:
            yield b""

    def read(self, line: str) -> None:
        """Process one response, which has all events of each revision in it."""
        self._size += len(line)
        keys = defaultdict(list)
        with suppress(ValueError, LookupError, TypeError):  # such as a truncated line
            for event in json.loads(line)["Events"]:
                change = event["kv"]
                keys[int(change["mod_revision"])].append(
                    base64.b64decode(change["key"])
                )
            self.canary_revisions.update(
                revision
                for revision, changed in keys.items()
                if revision <= self._last
                and all(map(canary_writes.KEY.fullmatch, changed))
            )
        if max(keys, default=0) >= self._last or self._size > MAX_BYTES:
            self._done.set()
