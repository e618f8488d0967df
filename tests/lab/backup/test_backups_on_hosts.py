"""Scheduled backups that are not in the store yet."""

from tests.support.cluster import scheduled_backups
from tests.support.cluster.advice import advice
from tests.support.cluster.findings import findings
from tests.support.hosts import Hosts, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

NEWER = phrase("a host has a newer backup than the store")


def test_tasks_agree_on_a_backup_that_only_a_host_has(
    project: NewProject, hosts: Hosts
) -> None:
    cluster = project()
    cluster.config["members"] = members()[:1]
    cluster.write()
    cluster.inv("deploy").ok()
    cluster.inv("snapshot.schedule").ok()
    ((_, first),) = scheduled_backups.backups(hosts)
    assert first in cluster.inv("snapshot.list").ok().stdout
    assert findings(cluster.inv("doctor", "--json"), "backup", "warning")
    cluster.inv("snapshot.verify", "latest").failed(1, first)

    cluster.inv("backup").ok()
    assert NEWER not in cluster.inv("snapshot.verify", "latest").ok().stderr
    cluster.etcdctl("etcd01", "put /a 1")
    _, ((_, newest),) = scheduled_backups.run(hosts, ("etcd01",))
    listed = cluster.inv("snapshot.list", "--json").ok().json()
    assert len(listed["backups"]) == 1
    assert [backup["name"] for backup in listed["on_hosts"]] == [newest, first]
    for command in (
        "snapshot.verify latest",
        "keys --snapshot=latest",
        "restore-keys /a --snapshot=latest --dry-run",
        "restore latest --dry-run",
    ):
        lines = cluster.inv(*command.split()).stderr.splitlines()
        (warning,) = (line for line in lines if NEWER in line)
        assert newest in warning
    cluster.inv(*advice(warning), "--dry-run").ok()

    runs = [cluster.start("upkeep", "--json") for _ in range(2)]
    jobs = [job["job"] for run in runs for job in run.end().ok().json()["jobs"]]
    assert jobs.count("collect") == 1
    verified = cluster.inv("snapshot.verify", "latest").ok()
    assert verified.stdout.startswith(newest)
    assert NEWER not in verified.stderr
