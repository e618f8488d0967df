"""The text that describes the progress of transfers."""

import pytest

from etcdops.output import MIB
from etcdops.output.transfer import Transfer, describe


def after(seconds: float, done: int, total: int) -> Transfer:
    return Transfer(100, 0, 100 + seconds, done * MIB, total * MIB)


CASES = {
    "1.0 MiB of 8.0 MiB": [after(0.1, 1, 8)],
    "0 B of 8.0 MiB": [after(5, 0, 8)],
    "8.0 MiB of 8.0 MiB": [after(5, 8, 8)],
    "4.0 MiB, 2.0 MiB/s": [after(2, 4, 0)],
    "10.0 MiB of 1.0 GiB, 1.0 MiB/s, 16 min left": [after(10, 10, 1024)],
    "13.0 MiB of 24.0 MiB, 2.5 MiB/s, 14 s left": [
        after(2, 1, 8),
        after(2, 4, 8),
        after(1, 8, 8),
    ],
}


@pytest.mark.parametrize("words", CASES)
def test_progress_shows_amount_rate_and_time_left(words: str) -> None:
    assert describe(CASES[words]) == words
