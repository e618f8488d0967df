"""Search the cluster's history for the revision just before keys were deleted."""

from __future__ import annotations

from collections.abc import Sequence

from etcdops.errors import OpsError
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.key_format import request
from etcdops.remote.cluster.key_client import KeyClient

SAMPLE_SIZE = 100  # keys; etcd allows 128 requests in a transaction


def last_revision_with(client: KeyClient, keys: Sequence[bytes], start: int) -> int:
    """Return the last revision at which all of ``keys`` existed.

    They must have existed at ``start``. Only a sample of them is checked. They may have
    been deleted and recreated earlier, so search backward from the current revision in
    growing steps, and then bisect the last step. A compacted revision counts as a
    match; the caller gets the error when it reads that revision.
    """
    sample = keys[:: len(keys) // SAMPLE_SIZE + 1]
    end = client.revision()
    step = 1
    while end - step > start and not _existed_at(client, sample, end - step):
        end -= step
        step += step // 2 + 1
    start = max(start, end - step)
    while end - start > 1:
        middle = (start + end) // 2
        if _existed_at(client, sample, middle):
            start = middle
        else:
            end = middle
    return start


def _existed_at(client: KeyClient, keys: Sequence[bytes], revision: int) -> bool:
    command = f"get --keys-only --rev={revision}"
    try:
        responses = client.send_all([request(command, key) for key in keys])
    except OpsError as error:
        if messages.IS_COMPACTED in error.message:
            return True
        raise
    return all(response.get("kvs") for response in responses)
