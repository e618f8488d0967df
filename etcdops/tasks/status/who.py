"""The who task: show which clients write the most and which had slow requests.

Every member's WAL has all writes, each with the client's name and the member that
received it, so one WAL is enough. It is summarized on that member's host. A slow
request appears only in the journal of the member that received it, which identifies the
client by address alone.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter
from typing import Any

from etcdops import host_scripts
from etcdops.config.settings import Config
from etcdops.formats.etcd.key_format import (
    parse_key,
    to_single_line,
    to_text,
    with_prefix,
)
from etcdops.output import format_size
from etcdops.recovery.store import revision_times
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs import time_args
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import keepalive_input
from etcdops.tasks.keys.history.wal_summary import (
    EXIT_ON_DISCONNECT,
    TIMEOUT,
    summarize_wal,
)
from etcdops.tasks.keys.history.writers import (
    Writer,
    client_kind,
    member_names,
)
from etcdops.tasks.status import slow_requests

MAX_PREFIXES = 3  # shown per client


@dataclass
class Client:
    """The activity of one client, from a member's WAL or from the journals.

    ``name`` is the client's certificate name or user name, or its address if the entry
    comes from slow requests.
    """

    kind: str  # a Writer kind, or "address"
    name: str
    writes: int = 0
    size: int = 0  # bytes in the WAL
    slow: int = 0  # requests that took more than 300 ms
    members: Counter[str] = field(default_factory=Counter)  # requests per member
    prefixes: Counter[bytes] = field(default_factory=Counter)

    def count(self, number: int, member: str, key_prefix: bytes) -> None:
        if member:  # empty if unknown
            self.members[member] += number
        self.prefixes[key_prefix] += number


def who(run: Run, prefix: str, since: str, *, in_hex: bool = False) -> None:
    """Show which clients wrote keys under ``prefix``, and which had slow requests."""
    start = parse_key(prefix, in_hex)
    views = query_members(run)
    wanted = time_args.parse_time(since, run.now(), "--since")
    reader, report = summarize_wal(run, views, wanted, start)
    time_args.report_parsed_time(run, wanted, "--since")
    reached = report["since"]
    members = member_names(views)
    slow = _slow_requests(run, wanted, start)
    clients = [*writing_clients(report, run.config, members), *waiting_clients(slow)]
    clients.sort(key=attrgetter("writes", "slow"), reverse=True)
    document = {
        "member": reader,
        "since": reached or None,
        "clients": [_fields(client, in_hex) for client in clients],
    }

    def show() -> None:
        run.ui.line(_describe_coverage(reader, reached, wanted))
        if not clients:
            # The WAL may start later than the requested time.
            start_time = (
                time_args.show(datetime.fromisoformat(reached)) if reached else ""
            )
            where = f"since {start_time}" if start_time else f"in the WAL of {reader}"
            key = with_prefix("a key", start, in_hex)
            run.ui.data(f"no client has written {key} {where}")
            return
        columns = ("client", "writes", "size", "slow", "via", "top prefixes")
        rows = [_row(client, run.config, in_hex) for client in clients]
        run.ui.table(columns, rows)

    run.emit(document, show)
    if not run.json:
        run.ui.line("if etcd is slow, check its disks and its network: `inv doctor`")


def _slow_requests(
    run: Run, since: datetime, prefix: bytes
) -> dict[str, slow_requests.SlowRequests]:
    """Return the slow requests that each member received."""
    # A shell variable cannot hold NUL, and no key in the journal contains one.
    text = prefix.replace(b"\0", b"\xff").decode(errors="replace")
    script = host_scripts.SLOW_REQUESTS.with_variables(
        SLOW_SINCE=f"@{since.timestamp():.0f}", SLOW_PREFIX=text
    ).after(EXIT_ON_DISCONNECT)
    results = run.fleet.try_all(
        lambda host: host.run(script, stdin=keepalive_input(), timeout=TIMEOUT)
    )
    known = {}
    for name, result in results.items():
        requests = slow_requests.parse(Report(result.stdout))
        if isinstance(requests, str):
            run.ui.line(f"could not read the slow requests of {name}: {requests}")
        else:
            known[name] = requests
    return known


def writing_clients(
    report: Report, config: Config, members: Mapping[int, str]
) -> Iterable[Client]:
    """Return the clients in a report from who-writes.sh.

    ``members`` is the result of ``member_names``.
    """
    clients: dict[str, Client] = {}
    for name_in_hex, member_id, prefix_hex, writes, size in report.of_kind("written"):
        name = bytes.fromhex(name_in_hex).decode(errors="replace")
        member = members.get(int(member_id), "")
        key_prefix = bytes.fromhex(prefix_hex)
        client = clients.setdefault(name, Client(client_kind(name, config), name))
        client.writes += int(writes)
        client.size += int(size)
        client.count(int(writes), member, key_prefix)
    return clients.values()


def waiting_clients(
    requests: Mapping[str, slow_requests.SlowRequests],
) -> Iterable[Client]:
    """Return a client for each address that had slow requests.

    ``requests`` is keyed by the member that received them.
    """
    clients: dict[str, Client] = {}
    for member, member_requests in requests.items():
        for (address, key_prefix), number in member_requests.items():
            client = clients.setdefault(address, Client("address", address))
            client.slow += number
            client.count(number, member, key_prefix.encode())
    return clients.values()


def _describe_coverage(reader: str, reached: str, wanted: datetime) -> str:
    if not reached:
        return (
            f"showing the entire WAL of {reader}, because its host has not recorded"
            " the times of its entries yet; to enable that: `inv deploy`; for a"
            " container: `inv snapshot.schedule`"
        )
    start_time = datetime.fromisoformat(reached)
    shown = f"since {time_args.show(start_time)}"
    if start_time - wanted > revision_times.MAX_GAP:
        return (
            f"{shown}, which is the start of the WAL of {reader} or of its latest"
            " gigabyte"
        )
    return shown


def _row(client: Client, config: Config, in_hex: bool) -> tuple[str, ...]:
    prefixes = []
    for key_prefix, number in client.prefixes.most_common(MAX_PREFIXES):
        name = to_single_line(key_prefix, in_hex) or "keys without a prefix"
        prefixes.append(f"{name} ({number:,})")
    members = [name for name, _ in client.members.most_common()]
    return (
        _name(client, config),
        f"{client.writes:,}" if client.writes else "",
        format_size(client.size) if client.size else "",
        f"{client.slow:,}" if client.slow else "",
        ", ".join(members),
        ", ".join(prefixes),
    )


def _name(client: Client, config: Config) -> str:
    if client.kind != "address":
        return str(Writer(client.kind, client.name, ""))
    for member in config.members:
        if member.address == client.name:
            return f"{client.name} ({member.name})"
    return client.name


def _fields(client: Client, in_hex: bool) -> dict[str, Any]:
    return {
        "client": client.name,
        "kind": client.kind,
        "writes": client.writes,
        "size": client.size,
        "slow": client.slow,
        "members": client.members,
        "prefixes": [
            {"prefix": to_text(key_prefix, in_hex), "count": number}
            for key_prefix, number in client.prefixes.most_common()
        ],
    }
