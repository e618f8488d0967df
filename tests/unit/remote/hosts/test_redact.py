"""Which values of etcd.conf and of a unit may be shown."""

import pytest

from etcdops.config.keys import HIDDEN
from etcdops.remote.hosts.redact import unit_value, variable_value


@pytest.mark.parametrize(
    ("name", "value", "is_shown"),
    [
        ("ETCD_LOG_LEVEL", "debug", True),
        ("ETCD_NAME", "etcd02", True),
        ("GOMEMLIMIT", "1GiB", True),
        ("ETCD_UNKNOWN_FLAG", "hunter2", False),
        ("LOG_LEVEL", "hunter2", False),
        ("AWS_REGION", "hunter2", False),
        ("ETCDOPS_STARTED_WITH", "0badcafe", False),
        ("ETCD_AUTH_TOKEN", "jwt,priv-key=k", False),
        ("ETCD_DISCOVERY", "https://example.net/0badcafe", False),
        ("ETCD_LOG_LEVEL", "https://ada:hunter2@example.net", False),
        ("ETCD_LOG_LEVEL", "debug # hunter2", False),
    ],
)
def test_variable_is_shown_only_if_it_is_known_to_hold_no_secret(name, value, is_shown):
    assert variable_value(name, value) == (value if is_shown else HIDDEN)


@pytest.mark.parametrize(
    ("key", "value", "shown"),
    [
        ("MemoryMax", "1G", "1G"),
        ("KillMode", "mixed", "mixed"),
        *(("Unknown", word, word) for word in ("yes", "no", "true", "false")),
        ("Unknown", "hunter2", HIDDEN),
        ("ExecStartPre", "GOGC=hunter2", HIDDEN),
        ("CredentialsDirectory", "hunter2", HIDDEN),
        ("MemoryMax", "1G KEY=hunter2", HIDDEN),
        ("Environment", "GOGC=50", "GOGC=50"),
        ("Environment", '"GOGC=50"', '"GOGC=50"'),
        ("Environment", "KEY=hunter2", f"KEY={HIDDEN}"),
        ("Environment", "GOGC=50 KEY=hunter2", f"GOGC={HIDDEN}"),
        ("Environment", "hunter2", HIDDEN),
    ],
)
def test_unit_setting_is_shown_only_if_it_is_known_to_hold_no_secret(key, value, shown):
    assert unit_value(key, value) == shown
