"""etcd flags: the table of known flags, validation, and translation across releases."""

from pathlib import Path
from typing import Any

import pytest

from etcdops.config.load import ConfigError, parse_config
from etcdops.config.settings import MANAGED_SETTINGS
from etcdops.formats.etcd import flag_values, flags, releases
from etcdops.formats.etcd.default_settings import default_settings
from etcdops.formats.etcd.flag_values import DURATION_FLAGS, invalid_value_hint
from etcdops.formats.etcd.releases import SUPPORTED_MINORS
from etcdops.formats.etcd.translate_settings import translate_flags
from tests.support.golden_files import GOLDEN
from tests.support.releases import UNSUPPORTED

# Flags that `etcd --help` omits. They are defined in etcdmain/config.go of 3.4.23 and
# 3.5.14, and test-config.sh accepts them with those releases.
NOT_IN_HELP = {
    "3.4": {"enable-grpc-gateway", "experimental-enable-lease-checkpoint-persist"},
    "3.5": {"experimental-snapshot-catchup-entries"},
}
RECORDED = sorted(path.stem for path in (GOLDEN / "etcd").glob("*.flags"))

RETENTION = "auto-compaction-retention"

DEFAULT = "CompactHashCheck=true,InitialCorruptCheck=true"
# Each case holds the settings, the target release, the expected translated settings,
# and the expected reasons for refusal.
CASES: dict[str, tuple[dict[str, Any], str, dict[str, Any], list[str]]] = {
    "nothing": ({}, "3.7.3", {}, []),
    "the same everywhere": (
        {"heartbeat-interval": 200},
        "3.7.3",
        {"heartbeat-interval": 200},
        [],
    ),
    "no experiment any more": (
        {"experimental-compaction-batch-limit": 500},
        "3.6.16",
        {"compaction-batch-limit": 500},
        [],
    ),
    "an experiment again": (
        {"compaction-batch-limit": 500},
        "3.5.30",
        {"experimental-compaction-batch-limit": 500},
        [],
    ),
    "3.4's freelist": (
        {"experimental-backend-bbolt-freelist-type": "map"},
        "3.5.30",
        {"backend-bbolt-freelist-type": "map"},
        [],
    ),
    "a switch becomes a gate, beside ours": (
        {"experimental-initial-corrupt-check": False},
        "3.6.16",
        {"feature-gates": "CompactHashCheck=true,InitialCorruptCheck=false"},
        [],
    ),
    "two switches": (
        {
            "experimental-enable-lease-checkpoint": True,
            "experimental-compact-hash-check-enabled": False,
        },
        "3.6.16",
        {
            "feature-gates": (
                "CompactHashCheck=false,InitialCorruptCheck=true,LeaseCheckpoint=true"
            )
        },
        [],
    ),
    "a switch and gates": (
        {
            "feature-gates": "LeaseCheckpoint=true",
            "experimental-stop-grpc-service-on-defrag": True,
        },
        "3.7.3",
        {"feature-gates": "LeaseCheckpoint=true,StopGRPCServiceOnDefrag=true"},
        [],
    ),
    "gates become switches": (
        {"feature-gates": DEFAULT},
        "3.5.30",
        {
            "experimental-compact-hash-check-enabled": True,
            "experimental-initial-corrupt-check": True,
        },
        [],
    ),
    "a gate without a switch": (
        {"feature-gates": "SetMemberLocalAddr=true"},
        "3.5.30",
        {"feature-gates": "SetMemberLocalAddr=true"},
        [
            "etcd 3.5.30 has no setting that replaces cluster.settings.feature-gates:"
            " SetMemberLocalAddr=true"
        ],
    ),
    "v2, switched off": ({"enable-v2": False}, "3.6.16", {}, []),
    "v2": (
        {"enable-v2": True},
        "3.6.16",
        {"enable-v2": True},
        ["etcd 3.6.16 has no setting that replaces cluster.settings.enable-v2: true"],
    ),
    "v2 on 3.5": ({"enable-v2": True}, "3.5.30", {"enable-v2": True}, []),
    "3.4's log": (
        {"logger": "capnslog", "debug": True},
        "3.5.30",
        {"log-level": "debug"},
        [],
    ),
    "what only 3.6 has": (
        {"max-learners": 2},
        "3.5.30",
        {"max-learners": 2},
        ["etcd 3.5.30 has no setting that replaces cluster.settings.max-learners: 2"],
    ),
    "newer than what was asked": (
        {"brand-new": 2, "experimental-compaction-batch-limit": 500},
        "3.7.99",
        {"brand-new": 2, "compaction-batch-limit": 500},
        [],
    ),
}


@pytest.mark.parametrize("minor", SUPPORTED_MINORS)
def test_flag_table_matches_recorded_releases(minor: str) -> None:
    """A flag of any patch release is accepted for the entire minor version.

    Each host later validates the flags against the release that it runs.
    """
    recorded = {
        flag
        for version in RECORDED
        if version.startswith(f"{minor}.")
        for flag in (GOLDEN / "etcd" / f"{version}.flags").read_text().split()
    }
    assert recorded, f"record the flags of {minor} with tests/golden/etcd/record.py"
    flags_of_minor = recorded | NOT_IN_HELP.get(minor, set())
    assert flags.known(f"{minor}.0") == {
        flag for flag in flags_of_minor if not MANAGED_SETTINGS.fullmatch(flag)
    }, "update the ranges in etcdops/formats/etcd/flags.py"


@pytest.mark.parametrize("version", RECORDED)
def test_default_settings_are_known_flags(version: str) -> None:
    assert set(default_settings(version)) <= flags.known(version)


@pytest.mark.parametrize(
    "version", ["3.4.24", "3.5.36", "3.6.17", "3.7.4", UNSUPPORTED, "4.0.0"]
)
def test_newer_releases_may_have_unknown_flags(version: str) -> None:
    assert flags.known(version) == frozenset()


@pytest.mark.parametrize(
    ("version", "setting", "says"),
    [
        (
            "3.6.14",
            "heartbeat-intervall",
            "etcd 3.6.14 has no such setting; did you mean 'heartbeat-interval'?",
        ),
        (
            "v3.7.3",
            "snapshot-cout",
            "etcd 3.7.3 has no such setting; did you mean 'snapshot-count'?",
        ),
        ("3.7.3", "enable-v2", "etcd 3.7.3 has no such setting; "),
        (
            "3.5.30",
            "zzz",
            "etcd 3.5.30 has no such setting; etcd --help lists all settings",
        ),
        ("3.6.99", "heartbeat-intervall", ""),
        ("3.6.14", "heartbeat-interval", ""),
        ("3.4.23", "enable-v2", ""),
        ("3.4.23", "initial-election-tick-advance", ""),
        ("3.7.3", "initial-election-tick-advance", ""),
        ("3.5.16", "experimental-snapshot-catchup-entries", ""),
        ("3.6.16", "experimental-snapshot-catchup-entries", ""),
        (
            "3.7.3",
            "experimental-snapshot-catchup-entries",
            "etcd 3.7.3 has no such setting; did you mean",
        ),
        (
            "3.7.3",
            "initial-cluster-state",
            "is not allowed here, because etcdops controls it; remove it",
        ),
    ],
)
def test_setting_is_validated_against_the_release(
    version: str, setting: str, says: str
) -> None:
    text = (
        f"cluster:\n  name: test\n  version: {version}\n  settings:\n    {setting}: 1\n"
        "members:\n  - {name: m1, address: 192.0.2.1}\n"
    )
    if not says:
        assert setting in parse_config(text, Path("c.yaml")).cluster.settings
        return
    with pytest.raises(ConfigError) as caught:
        parse_config(text, Path("c.yaml"))
    assert str(caught.value).startswith(f"c.yaml:5: cluster.settings.{setting}: {says}")


@pytest.mark.parametrize(
    "value",
    [
        "1h",
        "168h",
        "1h30m",
        "1.5h",
        ".5s",
        "1.h",
        "90m0s",
        "-1h",
        "+5m",
        "0",
        "300us",
        "300µs",
        "1000000h",
        "",
    ],
)
def test_valid_durations_are_accepted(value: str) -> None:
    assert (
        invalid_value_hint(RETENTION, value)
        == invalid_value_hint("grpc-keepalive-timeout", value)
        == ""
    )


@pytest.mark.parametrize(
    ("name", "value", "said"),
    [
        (
            RETENTION,
            "7d",
            (
                "etcd cannot parse the duration '7d': use the unit h, m, s or ms, as"
                " in 168h"
            ),
        ),
        (
            RETENTION,
            "1d12h",
            (
                "etcd cannot parse the duration '1d12h': use the unit h, m, s or ms,"
                " as in 168h"
            ),
        ),
        (RETENTION, "1 h", "etcd cannot parse the duration '1 h': "),
        (RETENTION, "1H", "etcd cannot parse the duration '1H': "),
        (RETENTION, "-5", "etcd cannot parse the duration '-5': "),
        (RETENTION, 1.5, "etcd cannot parse the duration '1.5': "),
        ("grpc-keepalive-timeout", 20, "etcd cannot parse the duration '20': "),
        (
            "experimental-corrupt-check-time",
            "1d",
            "etcd cannot parse the duration '1d': ",
        ),
        (RETENTION, 10, ""),
        (RETENTION, "1000", ""),
        ("heartbeat-interval", 100, ""),  # milliseconds
        ("cors", "7d", ""),
        ("quota-backend-bytes", "8TB", "use an integer, not '8TB'"),
        ("quota-backend-bytes", "8GiB", ""),
        ("quota-backend-bytes", 8e9, "use an integer"),
        ("quota-backend-bytes", "8,589,934,592", "use an integer"),
        ("quota-backend-bytes", 8589934592, ""),
        ("quota-backend-bytes", "0x200000000", ""),
        ("heartbeat-interval", "200us", "use an integer, not '200us'"),
        ("heartbeat-interval", "200ms", ""),
        ("max-txn-ops", "many", "use an integer, not 'many'"),
        ("pre-vote", True, ""),
        ("auth-token", "simple", ""),
        (
            "auth-token",
            "jwt,pub-key=/etc/jwt.pub,priv-key=/etc/jwt.key,sign-method=ES256,ttl=10m",
            "",
        ),
        ("auth-token", "jwt", "use simple, or jwt with its options: "),
        (
            "auth-token",
            "jwt,sign-method=RS255",
            "use simple, or jwt with its options: ",
        ),
        (
            "auth-token",
            "JWT,sign-method=RS256",
            "use simple, or jwt with its options: ",
        ),
    ],
)
def test_only_invalid_values_get_a_hint(name: str, value: object, said: str) -> None:
    advice = invalid_value_hint(name, value)
    assert advice.startswith(said)
    assert bool(advice) == bool(said)


def test_every_duration_flag_is_recognized() -> None:
    names = {
        name
        for minor in releases.SUPPORTED_MINORS
        for name in flags.known(f"{minor}.0")
    }
    ends = ("-interval", "-time", "-timeout", "-duration", "-retention")
    numbers = {"election-timeout", "heartbeat-interval"}  # in milliseconds
    assert {name for name in names if name.endswith(ends)} - numbers == set(
        filter(DURATION_FLAGS.fullmatch, names)
    ), "update DURATION_FLAGS"


def test_invalid_value_is_reported_with_its_line() -> None:
    text = (
        "cluster:\n  name: prod\n  version: 3.5.16\n  settings:"
        " {auto-compaction-retention: 7d}\nmembers:\n  - {name: m1, address:"
        " 192.0.2.1}\n"
    )
    with pytest.raises(ConfigError) as caught:
        parse_config(text, Path("c.yaml"))
    assert (
        str(caught.value)
        == f"c.yaml:4: cluster.settings.{RETENTION}: etcd cannot parse the duration"
        " '7d': use the unit h, m, s or ms, as in 168h"
    )


@pytest.mark.parametrize(
    ("settings", "version", "wanted", "reasons"), CASES.values(), ids=CASES.keys()
)
def test_settings_are_translated_for_the_target_release(
    settings: dict[str, Any], version: str, wanted: dict[str, Any], reasons: list[str]
) -> None:
    translated = translate_flags(settings, version)
    assert list(translated.reasons.values()) == reasons
    assert translated.settings == wanted
    replaced = dict(
        pair
        for name, value in settings.items()
        for pair in translated.replaced.get(name, ((name, value),))
    )
    assert replaced == wanted


def test_translation_is_described() -> None:
    settings = {
        "experimental-initial-corrupt-check": False,
        "enable-v2": False,
        "heartbeat-interval": 200,
    }
    assert translate_flags(settings, "3.6.16").lines == [
        (
            "cluster.settings.experimental-initial-corrupt-check becomes feature-gates:"
            " CompactHashCheck=true,InitialCorruptCheck=false"
        ),
        "cluster.settings.enable-v2 is removed",
    ]


@pytest.mark.parametrize(
    ("name", "written", "number"),
    [
        ("quota-backend-bytes", "8GiB", 8 << 30),
        ("quota-backend-bytes", "8 GB", 8 << 30),
        ("max-request-bytes", "1536k", 1536 << 10),
        ("election-timeout", "2s", 2000),
        ("heartbeat-interval", "200ms", 200),
        ("quota-backend-bytes", 8, 8),
        # etcd parses these units itself.
        ("auto-compaction-retention", "10h", "10h"),
        ("name", "1g", "1g"),
    ],
)
def test_sizes_and_durations_accept_units(
    name: str, written: object, number: object
) -> None:
    assert flag_values.convert_units(name, written) == number
