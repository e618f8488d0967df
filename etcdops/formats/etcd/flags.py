"""The flags that each minor release of etcd supports.

The list catches misspelled settings before any host is contacted. It was recorded from
``etcd --help`` of real releases (tests/golden/etcd/*.flags). It omits the flags that
config.yaml must not set, and adds three that the help does not mention.

Patch releases newer than ``LATEST_PATCHES`` may have additional flags. For those
releases, each host checks the settings against its own etcd binary.
"""

from functools import cache

from etcdops.formats.etcd.releases import LATEST_PATCHES, minor, parse_version

# Values of log-outputs that are not file names.
LOG_STREAMS = {"default", "stderr", "stdout", "systemd/journal"}

# Minor releases whose flags were recorded from a patch release older than the one in
# LATEST_PATCHES.
_RECORDED_FROM = {"3.4": "3.4.23"}

# Each key is the first and the last minor release that has the flags. Without a last
# one, they still exist, and a newly supported release inherits them.
_FLAGS_BY_RANGE = {
    ("3.4", None): """
        auth-token auth-token-ttl auto-compaction-mode auto-compaction-retention
        backend-batch-interval backend-batch-limit bcrypt-cost cipher-suites
        client-cert-allowed-hostname client-crl-file cors election-timeout
        enable-grpc-gateway enable-pprof grpc-keepalive-interval grpc-keepalive-min-time
        grpc-keepalive-timeout heartbeat-interval host-whitelist
        initial-election-tick-advance listen-metrics-urls log-level log-outputs logger
        max-concurrent-streams max-request-bytes max-snapshots max-txn-ops max-wals
        metrics peer-cert-allowed-cn peer-cert-allowed-hostname peer-crl-file pre-vote
        quota-backend-bytes snapshot-count strict-reconfig-check
    """,
    ("3.4", "3.6"): """
        experimental-compaction-batch-limit experimental-corrupt-check-time
        experimental-enable-lease-checkpoint
        experimental-enable-lease-checkpoint-persist experimental-initial-corrupt-check
        experimental-peer-skip-client-san-verification
        experimental-warning-apply-duration experimental-watch-progress-notify-interval
    """,
    ("3.5", None): """
        backend-bbolt-freelist-type enable-log-rotation listen-client-http-urls
        log-rotation-config-json raft-read-timeout raft-write-timeout
        self-signed-cert-validity socket-reuse-address socket-reuse-port tls-max-version
        tls-min-version v2-deprecation
    """,
    ("3.4", "3.5"): """
        enable-v2 experimental-enable-v2v3
    """,
    ("3.5", "3.6"): """
        experimental-bootstrap-defrag-threshold-megabytes
        experimental-compact-hash-check-enabled experimental-compact-hash-check-time
        experimental-compaction-sleep-interval experimental-distributed-tracing-address
        experimental-distributed-tracing-instance-id
        experimental-distributed-tracing-sampling-rate
        experimental-distributed-tracing-service-name experimental-downgrade-check-time
        experimental-enable-distributed-tracing experimental-memory-mlock
        experimental-snapshot-catchup-entries experimental-stop-grpc-service-on-defrag
        experimental-txn-mode-write-with-shared-buffer
    """,
    ("3.6", None): """
        bootstrap-defrag-threshold-megabytes compact-hash-check-time
        compaction-batch-limit compaction-sleep-interval corrupt-check-time
        distributed-tracing-address distributed-tracing-instance-id
        distributed-tracing-sampling-rate distributed-tracing-service-name
        downgrade-check-time enable-distributed-tracing feature-gates log-format
        max-learners memory-mlock peer-skip-client-san-verification
        snapshot-catchup-entries warning-apply-duration warning-unary-request-duration
        watch-progress-notify-interval
    """,
    ("3.4", "3.4"): """
        debug experimental-backend-bbolt-freelist-type log-package-levels
    """,
    ("3.6", "3.6"): """
        experimental-warning-unary-request-duration
    """,
}


def known(version: str) -> frozenset[str]:
    """Return the flags of a release, or an empty set if it is newer than our list."""
    line = minor(version)
    recorded = (LATEST_PATCHES | _RECORDED_FROM).get(line)
    if not recorded or parse_version(version) > parse_version(recorded):
        return frozenset()
    return flags_of_minor(line)


def was_removed(name: str, version: str) -> bool:
    """Return whether the flag was removed in or before this minor release.

    This is reliable even for unknown patch releases, which never reintroduce a flag.
    """
    minors_with_flag = [line for line in LATEST_PATCHES if name in flags_of_minor(line)]
    return (
        bool(minors_with_flag)
        and parse_version(minors_with_flag[-1]) < parse_version(version)[:2]
    )


def is_setting(name: str) -> bool:
    """Return whether any known etcd release has a flag with this name."""
    return any(name in flags_of_minor(line) for line in LATEST_PATCHES)


@cache
def flags_of_minor(line: str) -> frozenset[str]:
    return frozenset(
        flag
        for (first, last), flag_names in _FLAGS_BY_RANGE.items()
        if parse_version(first) <= parse_version(line) <= parse_version(last or line)
        for flag in flag_names.split()
    )


FlagValue = str | int | float | bool


def format_flag_value(value: FlagValue) -> str:
    """Format a value for etcd or YAML, with booleans in lowercase."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def is_true(value: FlagValue) -> bool:
    """Return whether the value is one of Go's spellings of true."""
    return format_flag_value(value).lower() in {"true", "1", "t"}


def flag_for_variable(variable: str) -> str:
    """Return the flag for an environment variable, such as ETCD_LOG_LEVEL."""
    return variable.removeprefix("ETCD_").lower().replace("_", "-")


def variable_for_flag(flag: str) -> str:
    """Return the environment variable for a flag, such as log-level."""
    return f"ETCD_{flag.upper().replace('-', '_')}"
