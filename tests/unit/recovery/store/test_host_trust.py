"""Which serial numbers are recorded as revoked."""

from etcdops.recovery.store.host_trust import format_serials


def test_only_serial_numbers_that_a_crl_can_hold_are_recorded() -> None:
    numbers = [2**159, 2**159 - 1, 171, 1, 0, -1]
    assert format_serials(numbers) == ("1", "7" + "F" * 39, "AB")
