"""Tables and the chart of the recovery window in a terminal of 80 columns."""

from datetime import datetime

import pytest

from etcdops.output.terminal import width_of
from etcdops.remote.runs.time_args import show
from tests.support.cluster import kept
from tests.support.cluster.archiver import ArchiverProcess, deployed, stored_files
from tests.support.cluster.repair import Outage
from tests.support.hosts import NAMES, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.terminal import visible_lines

WIDTH = 80


def screen(cluster: Project, *words: str, code: int = 0, **variables: str) -> list[str]:
    cluster.env = {"COLUMNS": str(WIDTH), "TERM": "xterm", **variables}
    done = cluster.terminal(*words, answers={})
    assert done.code == code, done
    lines = visible_lines(done.stdout)
    cluster.env = {}
    print(f"$ inv {' '.join(words)}", *lines, sep="\n")
    return lines


def table_rows(lines: list[str]) -> list[str]:
    """Return the lines between a table's rule and the next blank line."""
    rule = next(n for n, line in enumerate(lines) if line.startswith(" ───"))
    end = lines.index("", rule)
    assert max(map(width_of, lines[rule - 1 : end])) <= WIDTH, lines
    return lines[rule + 1 : end]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_tables_and_recovery_window_fit_after_a_gap_and_a_restore(
    project: NewProject,
) -> None:
    """A segment of the WAL archive is lost, and later the cluster is restored."""
    cluster = deployed(project, cluster={"name": "etcd-cluster"})
    store = cluster.directory / "backups"
    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()
        for name in ("before", "lost", "after"):
            earlier = set(stored_files(store))
            kept.fill(cluster, name)
            archiver.catches_up()
            if name == "lost":
                lost = set(stored_files(store)) - earlier
        cluster.inv("backup").ok()
        kept.fill(cluster, "last")
        archiver.catches_up()
    cluster.inv("restore", "latest", "--yes").ok()
    with ArchiverProcess(cluster) as archiver:
        kept.fill(cluster, "restored")
        archiver.catches_up()
        cluster.inv("backup").ok()
        archiver.catches_up()
        assert len(table_rows(screen(cluster, "status"))) == len(NAMES)
    for file in lost:
        (store / file.path).unlink(missing_ok=True)

    listed = cluster.inv("snapshot.list", "--json").ok().json()
    lines = screen(cluster, "snapshot.list")
    assert max(map(width_of, lines)) <= WIDTH
    names = [backup["name"] for backup in listed["backups"]]
    assert max(map(len, names)) >= 52
    assert [row.split()[0] for row in table_rows(lines)] == names
    new, old = (
        next(line for line in lines if line.startswith(f" {id_} ")).split(None, 2)[2]
        for id_ in dict.fromkeys(backup["cluster_id"] for backup in listed["backups"])
    )
    assert {*"R●━"} <= {*new} and {*"x●━"} <= {*old}
    assert len(listed["stored_log"]) == 3
    for span in listed["stored_log"]:
        for time in span.values():
            assert show(datetime.fromisoformat(time)) in "\n".join(lines)
    assert "".join(screen(cluster, "snapshot.list", LC_ALL="C")).isascii()

    for task in ("members", "health", "history", "certs"):
        rows = table_rows(screen(cluster, task))
        assert len(rows) == len(cluster.inv(task, "--json").ok().json())
    assert "peer URLs" in cluster.inv("members").ok().stdout


@pytest.mark.slow
def test_long_cause_is_printed_once_and_outside_the_table(project: NewProject) -> None:
    cluster = project().deployed()
    Outage(cluster, start="! systemctl start etcd").cause(
        "healthy", "healthy", "damaged"
    )
    cause = phrase("its data is damaged")
    for task in ("status", "health", "doctor"):
        lines = screen(cluster, task, code=5)
        text = " ".join(" ".join(lines).split())
        assert text.count(cause) == text.count("inv replace-member etcd03") == 1
        if task != "doctor":
            assert len(table_rows(lines)) == len(NAMES)
            assert cause in cluster.inv(task).stdout
