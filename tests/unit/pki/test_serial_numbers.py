"""The generation in a serial number, which shows which certificate is newer."""

import pytest

from etcdops.pki import serial_numbers
from etcdops.pki.serial_numbers import generation_of, next_serial


def serial(generation: int, mark: str = "7CD0") -> int:
    """Return a serial number in the format that existing certificates have."""
    return int(f"{mark}{generation:06X}{'F' * 28}", 16)


@pytest.mark.parametrize(
    ("number", "generation"),
    [(serial(0), 0), (serial(0xFFFFFF), 0xFFFFFF), (serial(5, "7CD1"), 0), (5, 0)],
)
def test_only_marked_serials_have_a_generation(number: int, generation: int) -> None:
    assert generation_of(number) == generation


@pytest.mark.parametrize(
    ("replaced", "generation"),
    [([], 0), ([5], 1), ([serial(0)], 1), ([serial(2), serial(7), 5], 8)],
)
def test_new_serial_is_one_generation_after_the_newest_replaced(
    monkeypatch: pytest.MonkeyPatch, replaced: list[int], generation: int
) -> None:
    monkeypatch.setattr(serial_numbers.secrets, "randbits", lambda bits: 2**bits - 1)
    assert next_serial(replaced) == serial(generation)
