"""Which backups count as undecryptable, or as encrypted for outdated keys."""

from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.config.settings import EXAMPLE_RECIPIENT
from etcdops.recovery.store import key_check
from etcdops.recovery.store.key_check import KeyCheck, check_age_keys
from tests.support.recordings.snapshots import config, manifest

CONFIG = config(Path("/nonexistent"), age={"recipients": [EXAMPLE_RECIPIENT]})


@pytest.fixture
def keys(monkeypatch: pytest.MonkeyPatch) -> Mock:
    keys = Mock(identity_public_keys={"own"}, public_keys=("own", "spare"))
    by_arguments = {(id(CONFIG.backup.age), "resolve"): keys}
    monkeypatch.setattr(
        key_check, "AgeKeys", lambda age, path: by_arguments[id(age), path.__name__]
    )
    return keys


@pytest.mark.parametrize(
    ("current", "encrypted", "recipients", "expected"),
    [
        ((), False, (), False),
        ((), True, ("a",), False),
        (("a",), False, (), True),
        (("a",), True, (), False),
        (("a",), True, ("a",), False),
        (("a",), True, ("b",), True),
        (("a", "b"), True, ("a",), True),
    ],
)
def test_backup_is_outdated_if_its_recipients_are_known_to_differ(
    current: tuple[str, ...],
    encrypted: bool,
    recipients: tuple[str, ...],
    expected: bool,
) -> None:
    backup = manifest(encrypted=encrypted, recipients=recipients)
    assert KeyCheck(current).is_outdated(backup) is expected


@pytest.mark.parametrize(
    ("identities", "fields", "is_undecryptable"),
    [
        ({"own"}, {}, True),
        ({"own"}, {"recipients": ("other", "own")}, False),
        ({"own"}, {"recipients": ("spare",)}, True),
        ({"own"}, {"cluster": "prod-eu"}, False),
        ({"own"}, {"encrypted": False}, False),
        (set(), {}, False),
    ],
)
def test_backup_is_undecryptable_if_no_identity_is_a_recipient(
    keys: Mock, identities: set[str], fields: dict[str, Any], is_undecryptable: bool
) -> None:
    keys.identity_public_keys = identities
    backup = manifest(**{"encrypted": True, "recipients": ("other",), **fields})
    names = {backup.name} if is_undecryptable else set()
    expected = KeyCheck(keys.public_keys, keys.mismatch(), names)
    assert check_age_keys(CONFIG, Mock(), [backup]) == expected


def test_backups_without_recipients_are_tested_oldest_first(
    keys: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    new, old = (manifest(encrypted=True, age=timedelta(days)) for days in (1, 2))
    foreign = manifest(encrypted=True, recipients=("other",))
    store = Mock()
    test = Mock(return_value=[old])
    monkeypatch.setattr(key_check.legacy_manifests, "undecryptable_backups", test)
    check = check_age_keys(CONFIG, store, [foreign, new, old])
    test.assert_called_once_with(store, keys, [old, new])
    assert check.undecryptable_backups == {foreign.name, old.name}
