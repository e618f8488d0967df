"""Find in the cluster's own history how keys were right before they were deleted."""

from __future__ import annotations

from collections.abc import Sequence

from etcdops.errors import OpsError
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.key_format import request
from etcdops.remote.cluster.key_client import KeyClient

SAMPLE_SIZE = 100  # keys; etcd allows 128 requests in a transaction


def last_revision_with(client: KeyClient, keys: Sequence[bytes], start: int) -> int:
    """The last revision at which all of these keys existed, as they did at ``start``.

    They may have been deleted and written again before. So it goes back from now in
    growing steps, and then searches between the last two. A revision that the cluster
    has dropped counts as one with them: whoever reads it finds out.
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
