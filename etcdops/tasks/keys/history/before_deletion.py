"""Find in the cluster's own history how keys were right before they were deleted."""

from __future__ import annotations

from collections.abc import Sequence

from etcdops.errors import OpsError
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.key_format import request
from etcdops.remote.cluster.key_client import KeyClient

SAMPLE = 100  # keys; etcd allows 128 requests in a transaction


def last_revision_with(client: KeyClient, keys: Sequence[bytes], begin: int) -> int:
    """The last revision at which all of these keys existed, as they did at ``begin``.

    They may have been deleted and written again before. So it goes back from now in
    growing steps, and then searches between the last two. A revision that the cluster
    has dropped counts as one with them: whoever reads it finds out.
    """
    sample = keys[:: len(keys) // SAMPLE + 1]
    end = client.revision()
    step = 1
    while end - step > begin and not _had(client, sample, end - step):
        end -= step
        step += step // 2 + 1
    begin = max(begin, end - step)
    while end - begin > 1:
        middle = (begin + end) // 2
        if _had(client, sample, middle):
            begin = middle
        else:
            end = middle
    return begin


def _had(client: KeyClient, keys: Sequence[bytes], revision: int) -> bool:
    command = f"get --keys-only --rev={revision}"
    try:
        answers = client.send_all([request(command, key) for key in keys])
    except OpsError as error:
        if messages.IS_COMPACTED in error.message:
            return True
        raise
    return all(answer.get("kvs") for answer in answers)
