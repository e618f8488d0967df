"""Database space on real members: compaction, defragmentation, alarms and quotas."""

import json
from pathlib import Path

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.alarms import CLIENT, FLIP, QUOTA, UNLIKE, fill
from tests.support.cluster.outages import without
from tests.support.cluster.restarts import leads
from tests.support.hosts import NAMES, NEW, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

MIB = 1 << 20


# An etcdctl wrapper that records each defrag. If /run/test-stuck exists, it freezes
# etcd for longer than one health probe may take, and reports a timeout at once.
NOTED = """#!/bin/sh
case " $* " in
*' defrag '*)
    date +%s.%N >/run/test-begun
    if [ -e /run/test-stuck ]; then
        pid=$(systemctl show etcd -P MainPID)
        kill -STOP $pid
        setsid sh -c "sleep 7; date +%s.%N >/run/test-awake; kill -CONT $pid" >/dev/null 2>&1 </dev/null &
        echo 'Failed to defragment etcd member[https://127.0.0.1:2379]. took 1s. (context deadline exceeded)' >&2
        exit 1
    fi ;;
esac
exec /usr/local/bin/etcdctl "$@"
"""


@pytest.fixture
def small(project: NewProject, tmp_path: Path) -> Project:
    """Deploy a cluster with a small quota and its own store."""
    return limited(project, tmp_path)


def limited(project: NewProject, tmp_path: Path, version: str = VERSION) -> Project:
    new = project(version=version, backup={"dir": str(tmp_path / "store")})
    new.config["cluster"]["settings"] = {"quota-backend-bytes": QUOTA}
    new.write()
    new.inv("deploy").ok()
    return new


def alarms(project: Project) -> set[str]:
    """Return the kinds of active alarms, as reported by etcdctl."""
    return {
        line.partition("alarm:")[2].strip()
        for line in project.etcdctl(NAMES[0], "alarm list").splitlines()
    }


def begun(hosts: Hosts) -> dict[str, float]:
    """Return the time at which each member was told to defragment."""
    times = hosts.each("cat /run/test-begun 2>/dev/null || echo 0")
    return {name: float(time) for name, time in times.items() if float(time)}


@pytest.mark.parametrize(
    "version",
    [
        "3.4.23",
        *(pytest.param(version, marks=pytest.mark.slow) for version in ("3.5.30", NEW)),
    ],
)
def test_space_recovers_from_a_full_quota(
    project: NewProject, hosts: Hosts, tmp_path: Path, version: str
) -> None:
    small = limited(project, tmp_path, version)
    assert phrase("nothing to do") in small.inv("space").ok().stdout
    assert small.inv("alarms", "--json").ok().json() == []
    small.inv("alarms").ok()
    with Writer(small) as writer:
        assert fill(hosts, "/same", size=1_000_000) < 500
        small.inv("status").failed(5, "inv space")
        raised = small.inv("alarms", "--json").failed(5, "NOSPACE", "inv space").json()
        assert raised
        assert {alarm["kind"] for alarm in raised} == {"NOSPACE"}
        assert {alarm["member"] for alarm in raised} <= set(NAMES)
        before = hosts.listing()
        would = small.inv("space", "--dry-run").ok().stdout
        assert [
            word
            for word in ("inv backup", "etcdctl compact ", "etcdctl defrag", "disarm")
            if word not in would
        ] == []
        assert hosts.listing() == before
        assert alarms(small) == {"NOSPACE"}
        stuck = len(writer.acknowledged)
        small.inv("space").ok()
        hosts.eventually(lambda: len(writer.acknowledged) > stuck + 10)
    assert writer.lost() == {}
    assert alarms(small) == set()

    for name in NAMES:
        status = kept.status(small, name)
        assert status["dbSize"] < QUOTA / 2, (name, status)
    assert [
        row["purpose"]
        for row in small.inv("snapshot.list", "--json").ok().json()["backups"]
    ] == ["backup"]
    assert small.inv("check-data", "--json").ok().json()["same"]
    revision = kept.revision(small)
    small.inv("compact", "--keep=0").ok()
    assert "has been compacted" in hosts.sh(NAMES[0], old(revision - 1))
    again = small.inv("compact", "--keep=0").ok()
    assert phrase("nothing to compact") in again.stdout
    small.healthy()


@pytest.mark.slow
@pytest.mark.parametrize("way_out", ["delete", "larger quota"])
def test_space_keeps_the_alarm_if_live_data_fills_the_quota(
    project: NewProject, hosts: Hosts, tmp_path: Path, way_out: str
) -> None:
    new = project(backup={"dir": str(tmp_path / "store")})
    new.inv("deploy").ok()
    assert fill(hosts, "/live/$n", count=20, size=1_000_000) == 20
    new.config["cluster"]["settings"] = {"quota-backend-bytes": QUOTA}
    new.write()
    new.refuses(3, kind="exceeds-quota")
    by_hand = f"echo ETCD_QUOTA_BACKEND_BYTES={QUOTA} >>/etc/etcd/etcd.conf"
    for name in NAMES:
        hosts.sh(name, f"{by_hand}; systemctl restart etcd")
    assert fill(hosts, "/more", count=1) == 0
    new.inv("space").failed(5, "NOSPACE", "16.0 MiB", "inv snapshot.sizes latest")
    assert alarms(new) == {"NOSPACE"}
    gone = 0
    if way_out == "delete":
        gone = 10
        for number in range(gone):
            new.etcdctl(NAMES[0], f"del /live/{number}")
    else:
        new.config["cluster"]["settings"] = {"quota-backend-bytes": 4 * QUOTA}
        new.write()
        new.inv("deploy").failed(5, "NOSPACE", "inv space")
        new.inv("restart").failed(5, "NOSPACE", "inv space")
        assert alarms(new) == {"NOSPACE"}
    new.inv("space").ok()
    assert alarms(new) == set()
    assert set(kept.keys(new)) == {f"/live/{number}" for number in range(gone, 20)}
    new.healthy()


@pytest.mark.slow
def test_members_can_be_replaced_and_removed_under_a_full_quota(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    """`space` refuses to run while a member is lost, so these tasks must work first."""
    new = limited(project, tmp_path)
    fill(hosts, "/same")
    hosts.sh(
        "etcd02",
        "systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf"
        " /var/lib/etcd/default.etcd",
    )
    new.inv("space").failed(3, "etcd02: ", "inv status")
    assert "unhealthy" in new.refusal_kinds()
    new.inv("status").failed(5, "inv replace-member etcd02", "inv space")
    new.inv("replace-member", "etcd02", "--yes").ok()
    again = new.inv("replace-member", "etcd02", "--yes").ok()
    assert phrase("nothing to do") in again.stdout
    hosts.lab.off("etcd03")
    with new.changed("ssh", connect_timeout=1):
        new.inv("recover", "--yes").failed(3)
        assert "has-quorum" in new.refusal_kinds()
        new.inv("remove-member", "etcd03", "--yes").ok()
        assert alarms(new) == {"NOSPACE"}
        new.inv("space").ok()
    assert alarms(new) == set()
    assert set(kept.keys(new)) == {"/same"}


RAISE = r"""sed 's/"errors":\[/"errors":["memberID:1 alarm:CORRUPT ",/'"""


def test_space_never_clears_the_corrupt_alarm(small: Project, hosts: Hosts) -> None:
    """`etcdctl alarm disarm` would clear CORRUPT along with NOSPACE."""
    fill(hosts, "/same")
    answers = f'#!/bin/sh\n/usr/local/bin/etcdctl "$@" | {RAISE}\n'
    hosts.put(NAMES[0], "/usr/local/sbin/etcdctl", answers)
    small.inv("space").failed(3, "inv check-data")
    assert "corrupt-alarm" in small.refusal_kinds()
    assert alarms(small) == {"NOSPACE"}
    small.inv("alarms").failed(5, "CORRUPT", "NOSPACE")


@pytest.mark.slow
def test_compact_and_defrag_reclaim_space(cluster: Project, hosts: Hosts) -> None:
    """The leader goes last, after handing over leadership, and no write is lost."""
    kept.wipe(cluster)
    fill(hosts, "/old", count=30, size=1_000_000)
    revision = kept.revision(cluster)
    plan = cluster.inv("compact", "--keep=5", "--dry-run").ok()
    assert f"etcdctl compact {revision - 5}" in plan.lines[0]
    cluster.etcdctl(NAMES[1], f"get /old --rev={revision - 9} --keys-only")
    cluster.inv("compact", "--keep=5").ok()
    cluster.etcdctl(NAMES[1], f"get /old --rev={revision - 5} --keys-only")
    assert "has been compacted" in hosts.sh(NAMES[0], old(revision - 6))
    for words in (("--keep=5",), ("--keep=6", "--dry-run"), ()):
        again = cluster.inv("compact", *words).ok()
        assert phrase("nothing to compact") in again.stdout, words
    assert "--keep=1000" in cluster.inv("compact").ok().stderr
    cluster.inv("compact", "--keep=-1").failed(2, "--keep")

    cluster.inv("compact", "--keep=0").ok()
    small = cluster.inv("defrag").ok()
    assert "--force" in small.stdout
    assert small.stderr.count(phrase("too little unused space to defragment")) == 3
    for name in NAMES:
        hosts.put(name, "/usr/local/sbin/etcdctl", NOTED)
    sizes = {name: kept.status(cluster, name)["dbSize"] for name in NAMES}
    before = leads(cluster)
    would = cluster.inv("defrag", "--force", "--dry-run").ok().lines
    planned = [line.split("  etcdctl defrag")[0] for line in would]
    assert sorted(planned) == list(NAMES)
    assert begun(hosts) == {}
    with Writer(cluster) as writer:
        done = cluster.inv("defrag", "--force").ok()
    assert writer.lost() == {}
    order = begun(hosts)
    assert sorted(order, key=lambda name: order[name]) == planned
    assert planned[-1] == before
    assert leads(cluster) != before
    assert len(done.lines) == 3
    for name in NAMES:
        assert kept.status(cluster, name)["dbSize"] < sizes[name] / 2
        hosts.sh(name, "rm -f /run/test-begun")
    cluster.inv("defrag", "--force", "--member=etcd03").ok()
    assert set(begun(hosts)) == {"etcd03"}
    cluster.inv("defrag", "--member=etcd09").failed(2, "etcd09")
    hosts.each("rm -f /usr/local/sbin/etcdctl /run/test-*")


@pytest.mark.slow
def test_hint_of_defrag_reclaims_old_revisions(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(members=members(NAMES[0]))
    new.inv("deploy").ok()
    fill(hosts, "/old", count=120, size=1_000_000)
    hints = {
        new.inv(task).ok().stderr.split("inv ")[-1] for task in ("defrag", "space")
    }
    (command,) = hints
    new.inv(*command.split()).ok()
    assert kept.status(new, NAMES[0])["dbSize"] < 10 * MIB


def old(revision: int) -> str:
    """Return a script that reads an old revision and prints any error."""
    return f"{CLIENT}\netcdctl get /old --rev={revision} 2>&1 || true"


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2])
def test_defrag_of_fewer_than_three_members_warns_of_blocked_writes(
    project: NewProject, count: int
) -> None:
    new = project(members=members(*NAMES[:count]))
    new.inv("deploy").ok()
    done = new.inv("defrag", "--force").ok()
    assert len(done.lines) == count
    _, first, *_ = done.stderr.splitlines()  # The first line names the cluster.
    assert phrase("clients cannot write while") in first
    new.healthy()


@pytest.mark.slow
def test_defrag_waits_for_a_member_after_etcdctl_times_out(
    cluster: Project, hosts: Hosts
) -> None:
    for name in NAMES:
        hosts.put(name, "/usr/local/sbin/etcdctl", NOTED)
    first = next(name for name in NAMES if name != leads(cluster))
    hosts.sh(first, ": >/run/test-stuck")
    done = cluster.inv("defrag", "--force").ok()
    assert phrase(f"{first}: etcdctl timed out") in done.stderr
    awake = float(hosts.sh(first, "cat /run/test-awake"))
    times = begun(hosts)
    assert set(times) == set(NAMES)
    assert [name for name in NAMES if name != first and times[name] < awake] == []
    hosts.each("rm -f /usr/local/sbin/etcdctl /run/test-*")


@pytest.mark.slow
def test_compaction_finishes_while_clients_write(cluster: Project) -> None:
    """The database size never settles, because the data keeps growing."""
    with Writer(cluster) as writer:
        cluster.hosts.eventually(lambda: len(writer.acknowledged) > 100)
        done = cluster.inv("compact", "--keep=10").ok()
    assert phrase("compacted to revision") in done.stdout
    assert writer.lost() == {}
    kept.wipe(cluster)


@pytest.mark.slow
def test_defrag_is_refused_while_a_member_is_down(
    cluster: Project, hosts: Hosts
) -> None:
    with without("etcd02", "off", cluster):
        sizes = {
            name: kept.status(cluster, name)["dbSize"] for name in ("etcd01", "etcd03")
        }
        cluster.inv("defrag", "--force").failed(3, "etcd02: ")
        assert "unhealthy" in cluster.refusal_kinds()
        assert {name: kept.status(cluster, name)["dbSize"] for name in sizes} == sizes
        cluster.inv("alarms", "--json").failed(4, "etcd02: ")
        cluster.inv("compact").ok()


@pytest.mark.slow
def test_defrag_is_refused_without_free_disk_space(
    cluster: Project, hosts: Hosts
) -> None:
    answer = (
        'case " $* " in *" -f "*) yes 1000 4096 | head -n 3 ;; *) exec /usr/bin/stat'
        ' "$@" ;; esac'
    )
    stat = f"#!/bin/sh\n{answer}\n"
    hosts.put("etcd03", "/usr/local/sbin/stat", stat)
    done = cluster.inv("defrag", "--force").failed(3)
    assert cluster.refusal_kinds() == {"no-space": ["etcd03"]}
    assert done.lines == []
    hosts.sh("etcd03", "rm /usr/local/sbin/stat")


def test_space_reports_quota_usage(cluster: Project) -> None:
    done = cluster.inv("space").ok()
    assert "2.0 GiB" in done.stdout
    assert "0 %" in done.lines[-1]
    assert phrase("nothing to do") in done.lines[-1]


def test_check_data_confirms_identical_data(cluster: Project) -> None:
    kept.fill(cluster, "same")
    done = cluster.inv("check-data", "--json").ok().json()
    assert done["same"]
    assert done["minority"] == []
    assert done["revision"] >= 4
    assert [row["agrees"] for row in done["members"]] == [True] * 3
    assert len({row["hash"] for row in done["members"]}) == 1
    assert {row["keys"] for row in done["members"]} == {len(kept.keys(cluster))}
    with Writer(cluster) as writer:  # Concurrent writes must not affect the result.
        rows = cluster.inv("check-data", "--json").ok().json()["members"]
        assert [row["agrees"] for row in rows] == [True] * 3
    assert writer.acknowledged
    with without("etcd03", "cut", cluster):
        rows = (
            cluster.inv("check-data", "--json").failed(4, "etcd03: ").json()["members"]
        )
        assert [row["agrees"] for row in rows] == [True, True, None]


@pytest.mark.slow
def test_check_data_identifies_the_member_with_a_flipped_byte(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    new.config["cluster"]["settings"] = UNLIKE
    new.write()
    new.inv("deploy").ok()
    new.etcdctl(NAMES[0], "put /value the-truth-and-nothing-else")
    hosts.sh("etcd02", FLIP)
    hosts.eventually(lambda: new.inv("health").code == 0)
    assert new.inv("status").code == 0, "nothing else shows it"
    assert new.etcdctl("etcd02", "get /value --print-value-only").startswith(
        "The-truth"
    )
    done = new.inv("check-data", "--json").failed(
        5, "etcd02", "docs/runbook.md#check-data-consistency"
    )
    document = done.json()
    assert not document["same"]
    assert document["minority"] == ["etcd02"]
    assert [row["agrees"] for row in document["members"]] == [True, False, True]
    assert json.dumps(document).count(str(document["members"][0]["hash"])) == 2
    assert phrase("NO") in new.inv("check-data").failed(5).stdout

    # Follow the procedure in docs/runbook.md#check-data-consistency.
    hosts.sh("etcd02", "systemctl stop etcd")
    assert new.inv("backup", "--json").ok().json()["member"] != "etcd02"
    new.inv("restore", "latest", "--yes").ok()
    assert new.inv("check-data", "--json").ok().json()["same"]
    assert (
        new.etcdctl("etcd02", "get /value --print-value-only")
        == "the-truth-and-nothing-else"
    )


OLD = {
    "experimental-initial-corrupt-check": False,
    "experimental-corrupt-check-time": "2s",
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("version", "settings"),
    [
        (VERSION, {**UNLIKE, "corrupt-check-time": "2s"}),
        ("3.4.23", OLD),  # Its `endpoint health` does not report alarms.
        ("3.5.30", OLD),
    ],
)
def test_replacing_the_corrupt_member_repairs_the_cluster(
    project: NewProject,
    hosts: Hosts,
    tmp_path: Path,
    version: str,
    settings: dict[str, object],
) -> None:
    new = project(
        version=version, backup={"dir": str(tmp_path / "store"), "keep": {"last": 1}}
    )
    new.config["cluster"]["settings"] = settings
    new.write()
    new.inv("deploy").ok()
    new.etcdctl(NAMES[0], "put /value the-truth-and-nothing-else")
    old = new.inv("backup", "--json").ok().json()["name"]
    hosts.sh("etcd02", FLIP)
    hosts.eventually(lambda: alarms(new) == {"CORRUPT"})
    new.inv("space").failed(3, "inv check-data")
    assert "corrupt-alarm" in new.refusal_kinds()
    assert new.inv("check-data", "--json").failed(5).json()["minority"] == ["etcd02"]
    new.inv("recover", "--yes").failed(3)
    assert "has-quorum" in new.refusal_kinds()

    done = new.inv("backup", "--json").ok()
    assert "CORRUPT" in done.stderr
    assert done.json()["member"] != "etcd02"
    assert done.json()["pruned"] == []
    assert old in {
        row["name"] for row in new.inv("snapshot.list", "--json").ok().json()["backups"]
    }
    new.inv("replace-member", "etcd01", "--yes").failed(3)
    assert "data-differs" in new.refusal_kinds()
    new.inv("replace-member", "etcd02", "--yes").failed(3, "systemctl stop")
    assert new.refusal_kinds()["corrupt-alarm"] == ["etcd02"]
    hosts.sh("etcd02", "systemctl stop etcd")
    done = new.inv("replace-member", "etcd02", "--yes").ok()
    assert "inv check-data" in done.stderr
    assert "inv etcdctl alarm disarm" in done.stderr
    assert new.inv("check-data", "--json").ok().json()["same"]
    assert (
        new.etcdctl("etcd02", "get /value --print-value-only")
        == "the-truth-and-nothing-else"
    )
    new.inv("etcdctl", "--", "alarm", "disarm").ok()
    assert alarms(new) == set()
    new.etcdctl("etcd02", "put /value again")
    new.healthy()
