"""Reads the keys in which the known applications describe themselves, from the cluster
or from a snapshot."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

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

T = TypeVar("T")
# The last parts of these keys. A snapshot may have millions of others.
DESCRIBES = re.compile(
    rb"/(initialize|config|leader|members/[^/]+"
    rb"|masterleases/[^/]+|namespaces/kube-system|kube-system/kubeadm-config)\Z"
)
OF_KUBERNETES = ("masterleases/", "namespaces/kube-system")
# Patroni may use any namespace, and a cluster that is only for it has few keys. So this
# looks at the first keys of all, and at those below $1, one on each line.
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
READ = r"""
for prefix; do
    keys=$(client --command-timeout=5s get --write-out=json --prefix --limit=2000 \
        -- "$prefix" </dev/null) || exit
    report keys "$keys"
done
"""


@dataclass(frozen=True)
class Reading:
    """Keys of the cluster, and the revision that it had then."""

    keys: KeysByName
    revision: int


def in_cluster(run: Run, *folders: str) -> Reading | None:
    """Those of all applications, and those below ``folders``. None if no member
    answers: without a quorum, none knows whether its keys are the newest."""
    namespaces = "\n".join(prefixes_of(run, "patroni"))
    of_kubernetes = [
        f"{prefix}{rest}"
        for prefix in prefixes_of(run, "kubernetes")
        for rest in OF_KUBERNETES
    ]
    return _read(run, FIND_SCOPES + READ, namespaces, *of_kubernetes, *folders)


def below(run: Run, folders: Iterable[str]) -> Reading | None:
    """Only the keys below these folders, as with ``in_cluster``."""
    return _read(run, READ, *folders)


def _read(run: Run, script: str, *words: str) -> Reading | None:
    return ask_any(run, lambda host: parse(run_client(host, script, *words)))


def ask_any(run: Run, ask: Callable[[Host], T]) -> T | None:
    """The first answer of any member."""
    with suppress(OpsError):  # whoever changes something finds that out again
        answers = run.fleet.try_all(
            ask, enough=lambda result: not isinstance(result, BaseException)
        )
        return next(iter(answers.values()), None)
    return None


def parse(report: str) -> Reading:
    answers = [parse_object(text) for (text,) in Report(report).of_kind("keys")]
    keys = [parse_key_value(one) for answer in answers for one in answer.get("kvs", ())]
    revisions = (answer.get("header", {}).get("revision", 0) for answer in answers)
    return Reading(
        {name_of(key.key): key for key in keys}, int(max(revisions, default=0))
    )


def in_snapshot(path: Path) -> KeysByName:
    last = {change.key: change for change in read_changes(path, DESCRIBES.search)}
    return {name_of(key): change for key, change in last.items() if change.version}


def name_of(key: bytes) -> str:
    return key.decode(errors="replace")


def prefixes_of(run: Run, program: str) -> list[str]:
    """How its keys usually begin, and how client.add was told that they do."""
    usual = application.PROGRAMS[program].prefix
    recorded = [
        client.prefix
        for client in application.read_all(run.keystore)
        if client.program == program
    ]
    return list(dict.fromkeys([usual, *recorded]))
