"""The data that restores have set aside on a host."""

from datetime import UTC, datetime

from etcdops.tasks.restore import set_aside


def test_size_and_time_of_each_directory_are_parsed() -> None:
    text = (
        "4 1761955200 20261101T000000Z-11111111\n"
        "65536 1762041600 20261102T000000Z-22222222\n"
    )
    assert set_aside.parse(text) == {
        "20261101T000000Z-11111111": (4096, datetime(2025, 11, 1, tzinfo=UTC)),
        "20261102T000000Z-22222222": (67108864, datetime(2025, 11, 2, tzinfo=UTC)),
    }
