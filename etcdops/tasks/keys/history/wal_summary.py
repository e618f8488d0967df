"""Summarize on a member's host which clients wrote the entries of its WAL."""

import shlex
from datetime import datetime

from etcdops import host_scripts, paths
from etcdops.errors import HostError, HostsFailed, OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.why_unhealthy import no_member_error
from etcdops.host_results import HostResults
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host, keepalive_input, line_splitter
from etcdops.tasks.keys.history.writers import followers_first

TIMEOUT = 1800  # seconds to summarize a WAL, even on a busy host
# Standard input closes with the connection. `timeout` runs the script in its own
# process group, so `kill 0` stops its entire pipeline and nothing else.
EXIT_ON_DISCONNECT = """
exec 3<&0 </dev/null
{ cat <&3; kill 0; } >/dev/null 2>&1 &
trap "kill $! 2>/dev/null" EXIT
exec 3<&-
"""


def wal_script() -> host_scripts.HostScript:
    """Return who-writes.sh, together with the awk program that it runs."""
    source = paths.script("who-writes.awk").read_text(encoding="utf-8")
    return host_scripts.WHO_WRITES.after(f"program={shlex.quote(source)}")


def summarize_wal(
    run: Run, views: HostResults[View], since: datetime | None, prefix: bytes
) -> tuple[str, Report]:
    """Run who-writes.sh on the first member with a readable WAL.

    Without ``since``, read the entire WAL, up to its latest gigabyte. Return the
    member's name and the script's report.
    """
    time = f"{since:%Y-%m-%dT%H:%M:%SZ}" if since else ""
    script = wal_script().after(EXIT_ON_DISCONNECT)

    def summarize(host: Host) -> Report:
        status = views[host.name].status
        assert status, "only members that reported a status are queried"
        # The script ignores the recorded times unless they are of this cluster.
        cluster = str(status.cluster_id) if since else "none"
        script_args = cluster, time, prefix.hex()
        lines = []
        with run.ui.transfer("read the WAL of") as advance:

            def handle_line(line: str) -> None:
                match line.split("\t"):
                    case ["progress", done, total]:
                        advance(host.name, int(done), int(total))
                    case _:
                        lines.append(line)

            relay = line_splitter(handle_line), None
            host.run(
                script,
                *script_args,
                stdin=keepalive_input(),
                relay=relay,
                timeout=TIMEOUT,
            )
        report = Report("\n".join(lines))
        if missing := report.get("missing"):
            raise HostError(f"its WAL is missing entry {missing}", host=host.name)
        return report

    errors: list[OpsError] = []
    for name in followers_first(views):
        run.ui.step(f"Read the WAL of {name}")
        results = run.fleet.try_all(summarize, [name])
        if results:
            return name, results[name]
        errors += results.errors.values()
    if errors:
        raise HostsFailed(errors)
    raise no_member_error("no member has a leader", views)
