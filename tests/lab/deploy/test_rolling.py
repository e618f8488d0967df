"""Rolling changes: one member at a time, the leader last, and no write lost.

The hosts are containers on one kernel, so they share a monotonic clock.
"""

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.deployment import settled
from tests.support.cluster.restarts import PROCESS, THIEF, leader, one_at_a_time
from tests.support.hosts import NAMES, PATCH, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject


@pytest.mark.slow
def test_changed_settings_are_rolled_out_without_losing_writes(
    cluster: Project, hosts: Hosts
) -> None:
    led = leader(cluster)
    before = hosts.each(PROCESS)
    change = {
        "settings": {
            "heartbeat-interval": 200,
            "election-timeout": 2000,
            "initial-election-tick-advance": False,
        },
        # A container cannot exceed the limit of this machine.
        "unit": {"Service": {"LimitNOFILE": 10000}},
    }
    with Writer(cluster) as writer, cluster.changed("cluster", **change):
        listed = cluster.inv("deploy", "--dry-run").ok()
        assert [
            line.split()[0] for line in listed.lines if "systemctl restart etcd" in line
        ] == sorted(NAMES)
        assert hosts.each(PROCESS) == before
        written = len(writer.acknowledged)
        cluster.inv("deploy").ok()
        assert len(writer.acknowledged) > written
        hosts.each(
            "cd /proc/$(systemctl show -P MainPID etcd) && grep 'Max open files *10000"
            " ' limits && tr '\\0' '\\n' <environ | grep -xc -e"
            " ETCD_HEARTBEAT_INTERVAL=200 -e ETCD_INITIAL_ELECTION_TICK_ADVANCE=false |"
            " grep -x 2"
        )
        settled(cluster)
    assert writer.lost() == {}
    one_at_a_time(hosts, led)
    cluster.inv("deploy").ok()  # reverts the settings


def test_invalid_setting_is_refused_before_any_member_stops(
    cluster: Project, hosts: Hosts
) -> None:
    cause = 'invalid value "soon" for ETCD_LISTEN_METRICS_URLS'
    with cluster.changed("cluster", settings={"listen-metrics-urls": "soon"}):
        for task in (["deploy"], ["configure"], ["deploy", "--dry-run"]):
            cluster.refuses(3, cause, task=task)
            assert sorted(cluster.refusal_kinds()["config-rejected"]) == list(NAMES)
    # etcd parses this setting only after it has opened its ports.
    with cluster.changed("cluster", settings={"auto-compaction-retention": "7d"}):
        cluster.refuses(2, "auto-compaction-retention", "7d")
    settled(cluster)


@pytest.mark.slow
def test_broken_unit_is_rolled_back_on_the_first_member(
    cluster: Project, hosts: Hosts
) -> None:
    led = leader(cluster)
    before = hosts.each(PROCESS)
    with Writer(cluster) as writer:
        with cluster.changed(
            "cluster", unit={"Service": {"ExecStartPre": "/bin/false"}}
        ):
            failed = cluster.inv("deploy").failed(4)
        errors = [
            line for line in failed.stderr.splitlines() if line.startswith("error: ")
        ]
        assert len(errors) == 1, failed
        assert "cluster.unit.Service.ExecStartPre" in errors[0], failed
        untouched = [
            name
            for name, process in hosts.each(PROCESS).items()
            if process == before[name]
        ]
        assert len(untouched) == 2
        assert led in untouched
        cluster.inv("health").ok()
        writer.goes_on()
    assert writer.lost() == {}
    settled(cluster)


# These pass etcd's validation. With the first, it starts but rejects every client.
LATE_FAILURES = {
    "client-crl-file": "/etc/passwd",
    "auth-token": "jwt,priv-key=/etc/passwd,sign-method=RS256",
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "before"),
    [(1, ""), (1, "configure"), (1, "stop"), (2, "stop")],
)
def test_small_cluster_returns_to_its_previous_settings(
    project: NewProject, size: int, before: str
) -> None:
    new = project(members=members(*NAMES[:size]), cluster={"start_timeout": 20})
    new.inv("deploy").ok()
    new.inv("put", "/a", "kept").ok()
    for flag, value in LATE_FAILURES.items():
        with new.changed("cluster", settings={flag: value}):
            if before:
                new.inv(before, "--yes").ok()
            new.inv("deploy", "--yes").failed(4, flag, phrase("rolled back to"))
            assert "kept" in new.inv("get", "/a").ok().stdout
        assert new.inv("deploy", "--json").ok().json()["restarted"] == []


@pytest.mark.slow
def test_slow_stop_does_not_count_against_the_start_timeout(
    cluster: Project, hosts: Hosts
) -> None:
    """A client can keep etcd from stopping until systemd kills it."""
    slow, directory = NAMES[1], "/run/systemd/system/etcd.service.d"
    hosts.put(
        slow, f"{directory}/slow.conf", "[Service]\nExecStop=/bin/sleep 25", 0o644
    )
    hosts.sh(slow, "systemctl daemon-reload")
    try:
        with Writer(cluster) as writer, cluster.changed("ssh", command_timeout=20):
            cluster.inv("restart").ok()
        assert writer.lost() == {}
    finally:
        hosts.sh(slow, f"rm -r {directory}; systemctl daemon-reload")
    settled(cluster)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("trap", "undo", "words"),
    [
        pytest.param(
            "chmod 000 /var/lib/etcd/default.etcd/member; chown root"
            " /var/lib/etcd/default.etcd/member",
            "chown etcd /var/lib/etcd/default.etcd/member; chmod 700"
            " /var/lib/etcd/default.etcd/member",
            "/var/lib/etcd/default.etcd/member/.touch: permission denied",
        ),
        (
            f"systemctl stop etcd; {THIEF}",
            "systemctl stop test-thief",
            "test-thief.service",
        ),
    ],
    ids=["unreadable data", "stolen port"],
)
def test_failed_restart_stops_the_rollout(
    cluster: Project, hosts: Hosts, trap: str, undo: str, words: str
) -> None:
    led = leader(cluster)
    first, second = sorted(set(NAMES) - {led})
    before = hosts.each(PROCESS)
    with cluster.changed("cluster", settings={"snapshot-count": 9000}):
        # Inject the fault just before the restart, so that the preflight checks do not
        # find it.
        held = hosts.hold(
            first, "timeout", when='[ "$2" = systemctl ] && [ "$3" = restart ]'
        )
        run = cluster.start("deploy")
        held.reached()
        hosts.sh(first, trap)
        held.release()
        failed = run.end().failed(4, first, words)
        after = hosts.each(PROCESS)
        assert {name: after[name] for name in (second, led)} == {
            name: before[name] for name in (second, led)
        }
        assert phrase(f"{second}, {led} not changed") in failed.stderr
        assert (
            sum(row["healthy"] for row in cluster.inv("health", "--json").json()) == 2
        )
        hosts.sh(first, f"{undo}; rm /usr/local/sbin/timeout")
        cluster.inv("deploy").ok()
        settled(cluster)
    cluster.inv("deploy").ok()


@pytest.mark.slow
def test_patch_upgrade_restarts_one_member_at_a_time(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    new.inv("deploy").ok()
    led = leader(new)
    new.config["cluster"]["version"] = PATCH
    new.config["release"]["archive"] = str(hosts.archive(PATCH))
    new.write()
    with Writer(new) as writer:
        done = new.inv("deploy").ok()
    assert f"{VERSION} -> {PATCH}" in done.stderr
    assert writer.lost() == {}
    one_at_a_time(hosts, led)
    versions = {
        row["version"] for row in new.inv("status", "--json").ok().json()["members"]
    }
    assert versions == {PATCH}
    releases = hosts.each(
        f"cd /opt/etcd && ls -d {VERSION} {PATCH} && readlink current"
    )
    assert set(releases.values()) == {f"{VERSION}\n{PATCH}\n{PATCH}"}
    settled(new)
