"""Tests for reading settings from flags, variables or a file, as etcd does."""

import pytest

from etcdops.remote.hosts.effective_settings import EffectiveSettings, read

# Each case is argv, the environment and the text of the configuration file, followed by
# the expected settings and the names of the ignored ones.
CASES: dict[
    str, tuple[list[str], dict[str, str], str | None, dict[str, str], list[str]]
] = {
    "nothing": ([], {}, None, {}, []),
    "flag with =": (["--name=etcd01"], {}, None, {"name": "etcd01"}, []),
    "flag with a word": (["--name", "etcd01"], {}, None, {"name": "etcd01"}, []),
    "one dash": (
        ["-name", "etcd01", "-data-dir=/d"],
        {},
        None,
        {"name": "etcd01", "data-dir": "/d"},
        [],
    ),
    "a switch": (
        ["--client-cert-auth", "--name", "a"],
        {},
        None,
        {"client-cert-auth": "true", "name": "a"},
        [],
    ),
    "a switch at the end": (
        ["--name=a", "--pre-vote"],
        {},
        None,
        {"name": "a", "pre-vote": "true"},
        [],
    ),
    "a switch off": (["--pre-vote=false"], {}, None, {"pre-vote": "false"}, []),
    "a value with =": (
        ["--initial-cluster=a=http://h:1,b=http://i:1"],
        {},
        None,
        {"initial-cluster": "a=http://h:1,b=http://i:1"},
        [],
    ),
    "an empty value": (["--discovery="], {}, None, {"discovery": ""}, []),
    "a negative number": (
        ["--auto-compaction-retention", "-1"],
        {},
        None,
        {"auto-compaction-retention": "-1"},
        [],
    ),
    "the last of two": (["--name=a", "--name=b"], {}, None, {"name": "b"}, []),
    "a variable": (
        [],
        {"ETCD_HEARTBEAT_INTERVAL": "200"},
        None,
        {"heartbeat-interval": "200"},
        [],
    ),
    "an empty variable": ([], {"ETCD_NAME": ""}, None, {}, []),
    "variables and flags": (
        ["--cert-file=/c"],
        {"ETCD_NAME": "a"},
        None,
        {"name": "a", "cert-file": "/c"},
        [],
    ),
    "a flag above a variable": (
        ["--name=a"],
        {"ETCD_NAME": "b"},
        None,
        {"name": "a"},
        [],
    ),
    "a variable that is misspelt": (
        [],
        {"ETCD_CLIENT_CERT_AUHT": "true"},
        None,
        {},
        ["client-cert-auht"],
    ),
    "a variable of another release": ([], {"ETCD_DEBUG": "true"}, None, {}, ["debug"]),
    "a variable that is no setting": (
        [],
        {"ETCD_UNSUPPORTED_ARCH": "riscv64"},
        None,
        {},
        [],
    ),
    "another's variable": ([], {"ETCDCTL_API": "3", "HOME": "/"}, None, {}, []),
    "a value with blanks": ([], {"ETCD_CORS": "a b"}, None, {"cors": "a b"}, []),
    "a file": (
        ["--config-file=/c"],
        {},
        (
            "name: a\ndata-dir: /d\nquota-backend-bytes: 8589934592\nlog-outputs:"
            " [stderr]\n"
        ),
        {
            "name": "a",
            "data-dir": "/d",
            "quota-backend-bytes": "8589934592",
            "log-outputs": "stderr",
        },
        [],
    ),
    "flags beside a file": (
        ["--config-file=/c", "--name=b"],
        {"ETCD_DATA_DIR": "/e"},
        "name: a\n",
        {"name": "a"},
        ["data-dir", "name"],
    ),
    "transport of a file": (
        ["--config-file", "/c"],
        {},
        (
            "client-transport-security: {cert-file: /s, client-cert-auth: true,"
            " auto-tls: false}\npeer-transport-security:\n  cert-file: /p\n "
            " trusted-ca-file: /ca\n"
        ),
        {
            "cert-file": "/s",
            "client-cert-auth": "true",
            "auto-tls": "false",
            "peer-cert-file": "/p",
            "peer-trusted-ca-file": "/ca",
        },
        [],
    ),
    "sockets in a file": (
        ["--config-file", "/c"],
        {},
        "socket-options: {reuse-port: true}\n",
        {"socket-reuse-port": "true"},
        [],
    ),
    "a key that differs from its flag": (
        ["--config-file", "/c"],
        {},
        "experimental-snapshot-catch-up-entries: 7000\n",
        {"experimental-snapshot-catchup-entries": "7000"},
        [],
    ),
    "allowed names of a file": (
        ["--config-file", "/c"],
        {},
        "peer-transport-security: {allowed-cn: x}\n",
        {"peer-cert-allowed-cn": "x"},
        [],
    ),
    "lists, switches and nothing in a file": (
        ["--config-file=/c"],
        {},
        "cipher-suites: [A, B]\nenable-pprof: true\ndiscovery:\nproxy: ''\n",
        {"cipher-suites": "A,B", "enable-pprof": "true"},
        [],
    ),
    "times of a file, in nanoseconds": (
        ["--config-file=/c"],
        {},
        (
            "grpc-keepalive-interval: 7200000000000\nbackend-batch-interval:"
            " 1500000\nauto-compaction-retention: 10\n"
        ),
        {
            "grpc-keepalive-interval": "2h",
            "backend-batch-interval": "1500us",
            "auto-compaction-retention": "10",
        },
        [],
    ),
    "a mapping that is no setting": (
        ["--config-file=/c"],
        {},
        "name: a\nsub: {x: 1}\n",
        {"name": "a"},
        ["sub"],
    ),
    "an empty file": (["--config-file=/c"], {}, "# all\n", {}, []),
    "a file with tabs": (
        ["--config-file=/c"],
        {},
        "name:\ta\t# first\n",
        {"name": "a"},
        [],
    ),
    "capitals in a file": (
        ["--config-file=/c"],
        {},
        "Name: A\nPeer-Transport-Security: {Cert-File: /P}\n",
        {"name": "A", "peer-cert-file": "/P"},
        [],
    ),
    "two documents in a file": (
        ["--config-file=/c"],
        {},
        "name: a\n---\nname: [\n",
        {"name": "a"},
        [],
    ),
    "numbers that Helm wrote": (
        ["--config-file=/c"],
        {},
        "quota-backend-bytes: 8.589934592e+09\ngrpc-keepalive-interval: 7.2e+12\n",
        {"quota-backend-bytes": "8589934592", "grpc-keepalive-interval": "2h"},
        [],
    ),
    "yes in a file": (
        ["--config-file=/c"],
        {},
        "pre-vote: yes\n",
        {"pre-vote": "true"},
        [],
    ),
    "a scheme in capitals": (
        ["--listen-client-urls=HTTPS://A:1,Http://B:2"],
        {},
        None,
        {"listen-client-urls": "https://A:1,http://B:2"},
        [],
    ),
}


@pytest.mark.parametrize(
    ("argv", "environ", "text", "settings", "ignored"), CASES.values(), ids=CASES.keys()
)
def test_settings_are_read_as_etcd_reads_them(
    argv: list[str],
    environ: dict[str, str],
    text: str | None,
    settings: dict[str, str],
    ignored: list[str],
) -> None:
    effective = read(["/usr/bin/etcd", *argv], environ, text, "3.5.30")
    assert effective.values == settings
    assert sorted(effective.ignored) == ignored
    assert not effective.unreadable


@pytest.mark.parametrize(
    ("text", "problem"),
    [("a: [", "expected"), ("- a\n", "it is not a YAML mapping"), ("", "missing")],
)
def test_invalid_configuration_file_is_reported_as_unreadable(
    text: str, problem: str
) -> None:
    assert problem in read(["etcd", "--config-file=/c"], {}, text).unreadable


def test_without_a_known_release_every_variable_counts() -> None:
    assert read(["etcd"], {"ETCD_FANCY": "1"}, None).values == {"fancy": "1"}
    assert read(["etcd"], {"ETCD_FANCY": "1"}, None, "3.5.999").values == {"fancy": "1"}


@pytest.mark.parametrize(
    ("value", "true"),
    [("true", True), ("1", True), ("T", True), ("false", False), ("", False)],
)
def test_is_true_parses_booleans_as_etcd_does(value: str, true: bool) -> None:
    assert EffectiveSettings({"pre-vote": value}).is_true("pre-vote") is true
