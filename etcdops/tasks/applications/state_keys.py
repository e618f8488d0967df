"""Read the keys in which applications store their state, from etcd or a snapshot."""

import re
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from etcdops.errors import OpsError
from etcdops.formats.etcd.etcdctl_output import parse_object
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.remote.cluster.key_client import parse_key_value
from etcdops.remote.hosts.run_etcdctl import run_client
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tasks.applications.base import KeysByName
from etcdops.tasks.clients import application
from etcdops.tolerated import tolerate

# Matches the state keys by suffix, to filter out the other keys in a snapshot, which
# may number in the millions.
STATE_KEY_PATTERN = re.compile(
    rb"/(initialize|config|leader|members/[^/]+"
    rb"|masterleases/[^/]+|namespaces/kube-system|kube-system/kubeadm-config)\Z"
)
HEAD_START = 1.0  # seconds for the first host to respond on its own
KUBERNETES_KEYS = ("masterleases/", "namespaces/kube-system")
# Find Patroni's scopes and append them to the arguments. Patroni can use any namespace,
# so search the first 2,000 keys overall (enough for a cluster that only Patroni uses)
# and the first 2,000 under each prefix in $1 (one per line).
FIND_SCOPES = r"""
names() { client --command-timeout=5s get --keys-only --limit=2000 "$@" </dev/null; }
listed=$(names --from-key '') || exit
while IFS= read -r prefix; do
    listed=$(printf '%s\n' "$listed" && names --prefix -- "$prefix") || exit
done <<END
$1
END
shift
scopes=$(printf '%s\n' "$listed" | sed -nE 's#/(initialize|leader)$#/#p' | sort -u)
while IFS= read -r scope; do [ -z "$scope" ] || set -- "$@" "$scope"; done <<END
$scopes
END
"""
READ_PREFIXES = r"""
for prefix; do
    keys=$(client --command-timeout=5s get --write-out=json --prefix --limit=2000 \
        -- "$prefix" </dev/null) || exit
    report keys "$keys"
done
"""


@dataclass(frozen=True)
class KeyReading:
    """Keys read from the cluster, and its revision at that time."""

    keys: KeysByName
    revision: int


def read_from_cluster(run: Run, *directories: str) -> KeyReading | None:
    """Read the state keys of all applications, and the keys under ``directories``.

    Return None if no member responds. That includes a loss of quorum, because the reads
    are linearizable.
    """
    namespaces = "\n".join(prefixes_of(run, "patroni"))
    kubernetes_prefixes = [
        f"{prefix}{rest}"
        for prefix in prefixes_of(run, "kubernetes")
        for rest in KUBERNETES_KEYS
    ]
    return _read(
        run, FIND_SCOPES + READ_PREFIXES, namespaces, *kubernetes_prefixes, *directories
    )


def read_prefixes(run: Run, directories: Iterable[str]) -> KeyReading | None:
    """Read the keys under ``directories``; return None if no member responds."""
    return _read(run, READ_PREFIXES, *directories)


def _read(run: Run, script: str, *args: str) -> KeyReading | None:
    return query_any_member(run, lambda host: parse(run_client(host, script, *args)))


def query_any_member[T](run: Run, query: Callable[[Host], T]) -> T | None:
    """Return the first successful result of ``query`` on any host, or None.

    The other hosts are queried only if the first one fails or is slow.
    """
    has_finished = threading.Event()
    results: list[T] = []

    def query_if_needed(host: Host) -> T:
        if host.name != run.names[0]:
            has_finished.wait(HEAD_START)
        try:
            if not results:
                results.append(query(host))
            return results[0]
        finally:
            has_finished.set()

    with tolerate(OpsError):  # the task itself will report the same error
        responses = run.fleet.try_all(
            query_if_needed,
            stop_when=lambda result: not isinstance(result, BaseException),
        )
        return next(iter(responses.values()), None)
    return None


def parse(report: str) -> KeyReading:
    responses = [parse_object(text) for (text,) in Report(report).of_kind("keys")]
    keys = [
        parse_key_value(item)
        for response in responses
        for item in response.get("kvs", ())
    ]
    revisions = (
        response.get("header", {}).get("revision", 0) for response in responses
    )
    return KeyReading(
        {decode_key(key.key): key for key in keys}, int(max(revisions, default=0))
    )


def read_from_snapshot(path: Path) -> KeysByName:
    last = {
        change.key: change for change in read_changes(path, STATE_KEY_PATTERN.search)
    }
    return {decode_key(key): change for key, change in last.items() if change.version}


def decode_key(key: bytes) -> str:
    return key.decode(errors="replace")


def prefixes_of(run: Run, program: str) -> list[str]:
    """Return a program's default key prefix, and any recorded by ``client.add``."""
    default_prefix = application.PROGRAMS[program].prefix
    recorded = [
        client.prefix
        for client in application.read_all(run.keystore)
        if client.program == program
    ]
    return list(dict.fromkeys([default_prefix, *recorded]))
