"""Run etcdctl on one working host, with the endpoints of all members.

To query only a host's own member, use ``hosts.run_etcdctl``.
"""

import threading
from collections.abc import Iterable
from typing import Any

from etcdops import host_scripts
from etcdops.errors import OpsError
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.formats.etcd.why_unhealthy import no_member_error
from etcdops.host_scripts import HostScript
from etcdops.remote.cluster import health_gate
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult, Host

# client.sh locates etcdctl on adopted hosts. Since 3.6, etcdctl can be configured to
# send more than 2 MiB, so match etcd's limit and add 512 KiB for the rest of the
# message. Older versions warn about the unknown variable, so set it only for
# transactions, where KeyClient hides the warning.
SCRIPT = host_scripts.ETCDCTL.then("""
if ! command -v etcdctl >/dev/null; then
    echo 'Error: nothing is deployed here; inv deploy' >&2
    exit 127
fi
variable ETCD_MAX_REQUEST_BYTES
case "$value $* " in
[1-9]*' txn '*) export ETCDCTL_MAX_REQUEST_BYTES=$((value + 524288)) ;;
esac
""")
ONCE = SCRIPT.then('exec etcdctl $SECURE "$@"')
LONG_RUNNING = SCRIPT.then('while_connected etcdctl $SECURE "$@"')
# A probe that succeeds if the host's member can commit. A partitioned member would
# never finish a write, and etcdctl would keep waiting for a stopped one.
CAN_COMMIT = """
[ "$pid" != 0 ] && client --command-timeout=2s endpoint health >/dev/null 2>&1
"""
STAGGER_DELAY = 0.5  # seconds


def choose_host(run: Run, probe: str = ":") -> str:
    """Return the name of a host on which the script ``probe`` succeeds.

    The probes start ``STAGGER_DELAY`` apart, so that a host that is down causes only a
    short delay. If none succeeds, return the first reachable host, or raise
    ``OpsError`` if the cluster has no quorum.
    """
    names = sorted(run.names, key=lambda name: not run.fleet[name].is_connected)
    succeeded = threading.Event()

    def try_host(host: Host) -> CommandResult | None:
        if succeeded.wait(names.index(host.name) * STAGGER_DELAY):
            return None
        result = host.run_with_credentials(probe, check=False)
        if result.rc == 0:
            succeeded.set()
        return result

    answers = run.fleet.try_all(
        try_host,
        names,
        stop_when=lambda result: isinstance(result, CommandResult) and result.rc == 0,
    )
    reached = {name: result.rc for name, result in answers.items() if result}
    if not reached:
        answers.raise_errors()
    name = min(reached, key=lambda name: reached[name] != 0)
    if reached[name]:
        views = health_gate.require_quorum(run)
        if answers.errors:
            _require_response(run, name, views)
    return name


def _require_response(run: Run, name: str, views: Views) -> None:
    """Raise ``OpsError`` if a read from the host ``name`` times out.

    The members on unreachable hosts may still form a quorum, since only SSH is
    known to have failed. If they do not, ``etcdctl txn`` would hang, whereas ``etcdctl
    get`` gives up after five seconds.
    """
    result = run_etcdctl(run, name, ["get", "etcdops", "--keys-only"])
    if result.rc and "context deadline exceeded" in result.stderr:
        problem = f"no quorum: no member responded to a read from {name}"
        raise no_member_error(problem, views, OpsError)


def run_etcdctl(
    run: Run,
    name: str,
    args: list[str],
    stdin: bytes | Iterable[bytes] = b"",
    script: HostScript = ONCE,
    **options: Any,
) -> CommandResult:
    """Run etcdctl on the host ``name``, with the endpoints of all members.

    A failed command is not retried on another host, because it may already have changed
    something.
    """
    flags = {word.partition("=")[0] for word in args}
    if "--endpoints" not in flags:
        args = [f"--endpoints={','.join(run.config.client_urls)}", *args]
    user = Credentials() if "--user" in flags else run.credentials

    def work(host: Host) -> CommandResult:
        return host.run_with_credentials(
            script, *args, user=user, stdin=stdin, check=False, **options
        )

    return run.fleet.on(name, work)
