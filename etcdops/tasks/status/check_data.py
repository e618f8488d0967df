"""The check-data task: verify that all members have the same data."""

from etcdops.errors import Unhealthy
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData, compare
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run


def check_data(run: Run) -> None:
    """Compare the members' data hashes, and raise ``Unhealthy`` if they differ."""
    # Check for a split brain first, because separate clusters have identical data up to
    # the revision at which they diverged.
    if split := find_split_brain(query_members(run)):
        raise Unhealthy(str(split), hint=split.reason.hint)
    revision, results = compare_data.collect(run)
    result = compare(results, revision)
    rows = []
    cells = []
    for name in results.names:
        data = results.get(name, MemberData())
        agrees = None if name in result.silent else name in result.good
        error = "no answer" if agrees is None else ""
        if name in results.errors:
            error = results.errors[name].message
        rows.append(
            {
                "member": name,
                "agrees": agrees,
                "hash": data.hash,
                "keys": data.keys,
                "compact_revision": data.compact_revision,
                "error": error,
            }
        )
        numbers = (revision, data.keys, data.hash)
        shown = ["" if number is None else str(number) for number in numbers]
        same = {True: "yes", False: "NO", None: "?"}[agrees]
        cells.append((name, *shown, same, error))
    columns = ("member", "revision", "keys", "hash", "same as majority", "reason")
    document = {
        "revision": revision,
        "same": not result.reason,
        "minority": list(result.bad),
        "members": rows,
    }
    # A difference is raised instead of the hosts' errors.
    later = [] if result.bad else list(results.errors.values())
    run.emit(document, lambda: run.ui.table(columns, cells, printed_later=later))
    if result.bad:
        raise Unhealthy(result.reason, hint=compare_data.DIFFERS_HINT)
    results.raise_errors()
    if result.reason:
        raise Unhealthy(result.reason, hint="`inv status`")
    run.ui.line("all members have the same data")
