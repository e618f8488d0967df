"""Everyday tasks on a real cluster: health, the service, keys and reboots."""

import os
import re
import signal
from datetime import datetime, timedelta
from typing import Any

import pytest

from etcdops import host_scripts
from etcdops.tasks.keys.key_tasks import MAX_VALUE_SIZE
from tests.support.cluster.deployment import settled
from tests.support.cluster.restarts import PROCESS, leader, one_at_a_time
from tests.support.hosts import NAMES, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

RUNNING = "systemctl is-active etcd; true"
LASTING = "pgrep -l 'etcdctl|journalctl'; true"


def stopped(hosts: Hosts) -> list[str]:
    return [name for name, state in hosts.each(RUNNING).items() if state != "active"]


# health, status, members


def test_health_status_and_members_describe_a_healthy_cluster(cluster: Project) -> None:
    health = cluster.inv("health", "--json").ok()
    assert health.stderr == ""
    assert [
        (row["member"], row["endpoint"], row["healthy"], row["error"])
        for row in health.json()
    ] == [
        (name, f"198.18.40.{101 + number}", True, "")
        for number, name in enumerate(NAMES)
    ]
    assert all(row["took_ms"] > 0 for row in health.json())

    status = cluster.inv("status", "--json").ok().json()
    assert (status["cluster"], status["healthy"], status["reasons"]) == (
        "test",
        True,
        [],
    )
    rows = status["members"]
    assert [row["member"] for row in rows] == list(NAMES)
    assert sorted(row["role"] for row in rows) == ["follower", "follower", "leader"]
    assert {row["version"] for row in rows} == {VERSION}
    assert len({row["cluster_id"] for row in rows}) == 1
    assert len({row["member_id"] for row in rows}) == 3
    assert all(360 <= row["certificate_days_left"] <= 366 for row in rows)
    assert all(row["errors"] == [] for row in rows)

    members = cluster.inv("members", "--json").ok().json()
    assert {row["id"]: row["name"] for row in members} == {
        row["member_id"]: row["member"] for row in rows
    }
    for row in members:
        address = f"198.18.40.{101 + NAMES.index(row['name'])}"
        assert (row["peer_urls"], row["client_urls"]) == (
            [f"https://{address}:2380"],
            [f"https://{address}:2379"],
        )
        assert (row["started"], row["learner"]) == (True, False)


@pytest.mark.parametrize("task", ["health", "status", "members"])
def test_table_has_a_line_for_each_member(cluster: Project, task: str) -> None:
    done = cluster.inv(task).ok()
    assert done.stderr == ""
    for number, name in enumerate(NAMES):
        (line,) = [line for line in done.lines if name in line.split()]
        assert task == "status" or f"198.18.40.{101 + number}" in line


def test_stopped_member_is_reported_and_blocks_restart(
    cluster: Project, hosts: Hosts
) -> None:
    hosts.sh("etcd02", "systemctl stop etcd")
    health = cluster.inv("health", "--json").failed(5, "etcd02: ")
    assert "inv status" in health.stderr
    cluster.inv("health").failed(5, "inv start")
    assert [row["healthy"] for row in health.json()] == [True, False, True]
    status = cluster.inv("status", "--json").failed(5, "etcd02: ").json()
    assert not status["healthy"]
    assert [row["role"] for row in status["members"]].count("down") == 1
    members = cluster.inv("members", "--json").failed(5, "etcd02: ").json()
    assert {row["name"] for row in members} == set(NAMES)
    (line,) = [
        line for line in cluster.inv("health").failed(5).lines if "etcd02" in line
    ]
    assert line.split()[2] == phrase("no")
    cluster.refuses(3, "etcd02: ", task=["restart"], kind="unhealthy")
    assert cluster.inv("start", "--dry-run").ok().lines == [
        "etcd02  systemctl start etcd"
    ]
    cluster.inv("start").ok()
    settled(cluster)


# stop, start, restart


def test_stop_needs_confirmation_and_start_keeps_the_data(
    cluster: Project, hosts: Hosts
) -> None:
    cluster.inv("put", "/kept", "over a stop").ok()
    cluster.refuses(3, *NAMES, task=["stop"], kind="no-terminal")
    assert cluster.inv("stop", "--dry-run").ok().lines == [
        f"{name}  systemctl stop etcd" for name in NAMES
    ]
    prompt = phrase("[yes/no]")
    declined = cluster.terminal("stop", answers={prompt: "n"}).failed(3)
    assert phrase("not confirmed") in declined.stdout
    assert stopped(hosts) == []

    cluster.inv("stop", "etcd02").ok()
    assert stopped(hosts) == ["etcd02"]
    cluster.inv("put", "/more", "by two of three").ok()
    cluster.inv("stop", "etcd03").failed(3, "etcd02: ")
    assert "unhealthy" in cluster.refusal_kinds()
    assert cluster.terminal("stop", answers={prompt: "yes"}).code == 0
    assert stopped(hosts) == list(NAMES)
    cluster.inv("stop", "--yes").ok()
    rows = cluster.inv("health", "--json").failed(5).json()
    assert [phrase("not running") in row["error"] for row in rows] == [True] * 3
    all_down = f"{', '.join(NAMES)}: ", "inv status"
    for task in ("members", "alarms"):
        cluster.inv(task).failed(5, *all_down)
    for task in (("put", "/kept", "now"), ("get", "/kept")):
        cluster.inv(*task).failed(1, *all_down)

    # A single member of three waits for a quorum.
    hosts.sh("etcd03", "systemctl start --no-block etcd")
    assert not any(
        row["healthy"] for row in cluster.inv("health", "--json").failed(5).json()
    )

    assert len(cluster.inv("start", "--dry-run").ok().lines) == 3
    cluster.inv("start").ok()
    assert cluster.inv("get", "/kept").ok().stdout == "over a stop"
    settled(cluster)


@pytest.mark.slow
def test_start_succeeds_when_a_pending_start_attempt_fails(
    cluster: Project, hosts: Hosts
) -> None:
    """A restart by systemd may have begun before the files changed."""
    name, drop_in = NAMES[2], "/run/systemd/system/etcd.service.d/try.conf"
    # The failing start takes 2 s. The marker is removed after 1 s, while it still runs.
    first_fails = "[ ! -e /run/old ] || { sleep 2; exit 1; }; exec etcd"
    unit = f"[Service]\nExecStart=\nExecStart=/bin/sh -c '{first_fails}'\n"
    hosts.put(name, drop_in, unit, 0o644)
    try:
        hosts.sh(
            name,
            "touch /run/old; systemctl daemon-reload; systemctl stop etcd;"
            " systemctl start --no-block etcd; sleep 1; rm /run/old",
        )
        start = f"set -- start 30\n{host_scripts.SERVICE.text}"
        assert hosts.sh(name, start) == "notify"
    finally:
        hosts.sh(name, f"rm {drop_in}; systemctl daemon-reload; systemctl restart etcd")
    cluster.healthy()


def test_start_restores_quorum_while_a_host_is_off(
    cluster: Project, hosts: Hosts
) -> None:
    """Starting the reachable member restores the quorum."""
    hosts.lab.off("etcd03")
    hosts.sh("etcd02", "systemctl stop etcd")
    done = cluster.inv("start").failed(4, "error: etcd03: ")
    (result,) = done.lines
    assert [name for name in NAMES if name in result] == ["etcd02"]
    cluster.inv("put", "/served", "by two").ok()
    hosts.lab.on("etcd03")
    hosts.eventually(lambda: cluster.inv("health").code == 0)
    settled(cluster)


@pytest.mark.slow
def test_restart_is_rolling(cluster: Project, hosts: Hosts) -> None:
    led = leader(cluster)
    before = hosts.each(PROCESS)
    listed = cluster.inv("restart", "--dry-run").ok().lines
    assert sorted(listed) == [f"{name}  systemctl restart etcd" for name in NAMES]
    assert listed[-1].startswith(led)
    assert hosts.each(PROCESS) == before
    cluster.inv("restart").ok()
    assert not set(hosts.each(PROCESS).values()) & set(before.values())
    one_at_a_time(hosts, led)
    settled(cluster)


# keys, get, put, del, etcdctl


VALUES = {
    "spaces": b"  two  spaces ",
    "quotes": b'it\'s "quoted" `id` $(id) $HOME \\ %s',
    "lines": b"first\nsecond\n\n",
    "no line end": b"x",
    "empty": b"",
    "binary": bytes(range(256)) * 4,
    "text": "Zoë — 漢字 🦉".encode(),
    "large": b"0123456789" * 100_000,
    "large and binary": bytes(range(256)) * 4096,  # 1 MiB; etcd's limit is 1.5 MiB
}


# The other values are marked slow, because these largely cover them.
FEW = {"quotes", "lines", "empty", "large and binary"}


@pytest.mark.parametrize(
    "value",
    [
        pytest.param(value, id=name, marks=[pytest.mark.slow] * (name not in FEW))
        for name, value in VALUES.items()
    ],
)
def test_value_from_stdin_round_trips(cluster: Project, value: bytes) -> None:
    put = cluster.inv("put", "/value", "-", "--json", stdin=value).ok()
    assert put.json()["key"] == "/value"
    assert (
        cluster.inv("get", "/value").ok().stdout.encode(errors="surrogateescape")
        == value
    )


@pytest.mark.parametrize(
    "value",
    [
        VALUES["quotes"],
        b"a\xffb\n\n",
        *(
            pytest.param(VALUES[name], marks=pytest.mark.slow)
            for name in ("spaces", "lines", "text")
        ),
    ],
)
def test_value_from_an_argument_round_trips(cluster: Project, value: bytes) -> None:
    cluster.inv("put", "/argument", value.decode(errors="surrogateescape")).ok()
    assert (
        cluster.inv("get", "--key=/argument")
        .ok()
        .stdout.encode(errors="surrogateescape")
        == value
    )


KEYS = ["--help", "/ключ", 'it\'s "$(id)"\n\\']
MORE_KEYS = ["-leading", "with space", "a\nb", "back\\slash", "tab\t"]


@pytest.mark.parametrize(
    "key", [*KEYS, *(pytest.param(key, marks=pytest.mark.slow) for key in MORE_KEYS)]
)
def test_keys_with_special_characters_round_trip(cluster: Project, key: str) -> None:
    cluster.inv("put", f"--key={key}", "--value=-5").ok()
    assert cluster.inv("get", f"--key={key}").ok().stdout == "-5"
    assert cluster.inv("keys", f"--prefix={key}", "--json").ok().json() == {
        "keys": [key],
        "count": 1,
    }
    assert cluster.inv("del", f"--key={key}", "--json").ok().json() == {
        "key": key,
        "deleted": 1,
    }


@pytest.mark.parametrize(
    "key",
    [
        b"/a\0b\n\xff",
        *(
            pytest.param(key, marks=pytest.mark.slow)
            for key in (b"\0", bytes(range(256)))
        ),
    ],
)
def test_binary_keys_round_trip_in_hex(cluster: Project, key: bytes) -> None:
    value = b"\0\n\xff"
    assert (
        cluster.inv("put", "--hex", key.hex(), "-", stdin=value)
        .ok()
        .lines[0]
        .startswith(f"{key.hex()} ")
    )
    assert (
        cluster.inv("get", key.hex(), "--hex")
        .ok()
        .stdout.encode(errors="surrogateescape")
        == value
    )
    assert (
        cluster.inv("get", key.hex(), "--hex", "--json").ok().json()["value"]
        == value.hex()
    )
    assert cluster.inv("keys", "--hex", f"--prefix={key.hex()}").ok().lines == [
        key.hex()
    ]
    assert cluster.inv("del", key.hex(), "--hex", "--json").ok().json()["deleted"] == 1


@pytest.mark.slow
def test_non_utf8_key_is_accepted_and_escaped(cluster: Project) -> None:
    key = os.fsdecode(b"/\xff")  # as a shell would pass it
    assert cluster.inv("put", key, "x").ok().stdout.startswith("/\\xff ")
    assert cluster.inv("get", key).ok().stdout == "x"
    assert (
        cluster.inv("etcdctl", "--", "get", key, "--print-value-only").ok().stdout
        == "x\n"
    )
    assert cluster.inv("keys", f"--prefix={key}").ok().lines == ["/\\xff"]
    cluster.inv("del", key).ok()
    cluster.inv("get", key).failed(1, "/\\xff", "inv keys")
    cluster.inv("get", "--hex", "/a").failed(2, "2f61")


def test_oversized_value_is_rejected(cluster: Project) -> None:
    cluster.inv("put", "/large", "-", stdin=bytes(1_900_000)).failed(
        1, "request is too large"
    )
    cluster.inv("put", "/large", "-", stdin=bytes(30 * 2**20)).failed(
        1, phrase("is too large for this cluster")
    )


@pytest.mark.slow
def test_put_without_a_value_reads_stdin(cluster: Project) -> None:
    cluster.inv("put", "/own/file", stdin=b"a\nb").ok()
    assert cluster.inv("get", "/own/file").ok().stdout == "a\nb"


def test_ssh_runs_a_command_on_member_hosts(cluster: Project, hosts: Hosts) -> None:
    name = hosts.sh("etcd02", "cat /proc/sys/kernel/random/boot_id")
    done = cluster.inv("ssh", "etcd02", "cat", "/proc/sys/kernel/random/boot_id")
    assert done.ok().stdout.strip() == name
    assert cluster.inv("ssh", "198.18.40.102", "exit 7").code == 7
    assert cluster.inv("ssh", "all", "echo", "$(hostname)").ok().lines == [
        f"{name}  {name}" for name in NAMES
    ]


def test_key_with_a_ttl_expires(cluster: Project, hosts: Hosts) -> None:
    cluster.inv("put", "/own/banner", "on", "--ttl=2s").ok()
    assert cluster.inv("get", "/own/banner").ok().stdout == "on"
    hosts.eventually(lambda: cluster.inv("get", "/own/banner").code == 1)
    cluster.refuses(2, "--ttl", "'x'", task=("put", "/own/banner", "on", "--ttl=x"))
    cluster.refuses(2, "'5'", task=("put", "/own/banner", "on", "5"))


def test_keys_pages_through_thousands_of_keys(cluster: Project) -> None:
    """The keys are written in batches, because a transaction holds at most 128."""
    many = [f"/many/{number:04d}" for number in range(2500)]
    for start in range(0, len(many), 125):
        puts = "".join(f"put {key} x\n" for key in many[start : start + 125])
        cluster.etcdctl("etcd01", f"txn >/dev/null <<'END'\n\n{puts}\n\nEND")
    assert cluster.inv("keys", "--prefix=/many/", "--limit=0").ok().lines == many
    assert cluster.inv("keys", "--prefix=/many/1", "--count").ok().lines == ["1000"]
    listed: list[str] = []
    flags: list[str] = []
    for _ in range(3):
        page = cluster.inv("keys", "--prefix=/many/", "--limit=1000", *flags).ok()
        listed += page.lines
        if not page.stderr:
            break
        assert str(len(many) - len(listed)) in page.stderr.split()
        flags = re.findall(r"--after=/many/\d+", page.stderr)
        assert len(flags) == 1
    assert listed == many
    assert cluster.inv(
        "keys", "--prefix=/many/", "--after=/many/2497", "--json"
    ).ok().json() == {
        "keys": many[-2:],
        "count": 2,
    }
    cluster.inv("etcdctl", "--", "del", "--prefix", "/many/").ok()


def test_only_get_fails_for_a_missing_key(cluster: Project) -> None:
    cluster.inv("get", "/none").failed(
        1, phrase("there is no key"), "/none", "inv keys"
    )
    assert cluster.inv("del", "/none", "--json").ok().json()["deleted"] == 0
    assert cluster.inv("keys", "--prefix=/none").ok().stdout == ""


@pytest.mark.slow
def test_keys_warns_when_the_limit_truncates_the_list(cluster: Project) -> None:
    for number in range(3):
        cluster.inv("put", f"/list/{number}", "x").ok()
    some = cluster.inv("keys", "--prefix=/list/", "--limit=2").ok()
    assert some.lines == ["/list/0", "/list/1"]
    assert "1" in some.stderr.split()
    assert "--limit=0" in some.stderr and "--after=/list/1" in some.stderr
    assert cluster.inv("keys", "--prefix=/list/", "--limit=0").ok().lines == [
        "/list/0",
        "/list/1",
        "/list/2",
    ]


def test_del_with_a_prefix_needs_confirmation(cluster: Project) -> None:
    for key in ("/many/1", "/many/2", "/more"):
        cluster.inv("put", key, "x").ok()
    delete = "del", "--prefix", "/many/"
    question = cluster.inv(*delete).failed(3, "/many/").stderr
    assert "no-terminal" in cluster.refusal_kinds()
    (planned,) = cluster.inv(*delete, "--dry-run").ok().lines
    assert "2" in question.split()
    assert {"2", "/many/"} <= set(planned.split())
    assert cluster.inv("keys", "/m").ok().lines == ["/many/1", "/many/2", "/more"]
    assert cluster.inv(*delete, "--yes", "--json").ok().json()["deleted"] == 2
    assert cluster.inv("keys", "/m").ok().lines == ["/more"]


def test_since_uses_the_host_clock(cluster: Project) -> None:
    with cluster.wrong_clock(10 * 86400):
        assert "  etcd01  " in cluster.inv("logs", "etcd01", "--since=5d").ok().stdout


def test_ctrl_c_stops_watch_and_logs_on_the_hosts(
    cluster: Project, hosts: Hosts
) -> None:
    logs = cluster.start("logs", "--follow", "--lines=1")
    hosts.eventually(lambda: "journalctl" in "".join(hosts.each(LASTING).values()))
    hosts.sh("etcd01", "systemctl restart etcd")
    watch = cluster.start("watch", "/own/")
    hosts.eventually(lambda: "etcdctl" in "".join(hosts.each(LASTING).values()))
    cluster.inv("put", "/own/watched", "it").ok()
    for task in (watch, logs):
        task.signal(signal.SIGINT)
    assert watch.end().ok().stdout == "PUT\n/own/watched\nit\n"
    assert "Stopping etcd.service" in logs.end().ok().stdout
    hosts.eventually(lambda: set(hosts.each(LASTING).values()) == {""})


def test_keys_may_contain_dashes_and_control_characters(
    cluster: Project, hosts: Hosts
) -> None:
    def write() -> str:
        hosts.eventually(lambda: "etcdctl" in "".join(hosts.each(LASTING).values()))
        cluster.inv("put", "--", "-own\x1b[35m", "-\x1b]0;title\x07last").ok()
        return ""

    answers = {"": write, "last": "\x03"}
    shown = cluster.terminal("watch", "--", "-own", answers=answers, seconds=60).stdout
    assert "-own\\x1b[35m\n-\\x1b]0;title\\x07last\n" in shown
    cluster.inv("put", "-own/number", "-5").ok()
    assert cluster.inv("get", "-own/number").ok().stdout == "-5"
    cluster.inv("del", "--prefix", "--yes", "--", "-own").ok()


def test_since_is_echoed_or_rejected_if_ambiguous(cluster: Project) -> None:
    then = datetime.now().astimezone() - timedelta(minutes=20)
    cluster.inv("put", "/own/timed", "1").ok()
    unquoted = f"{then:%b %d %H:%M:%S}".split()
    for task, named in (("who", "/own/"), ("logs", "etcd01")):
        done = cluster.inv(task, named, "--since", *unquoted).ok()
        assert f"{then:%F %T}" in done.stderr
        assert named in done.stdout
    seconds = f"{then.timestamp():.0f}"
    cluster.inv("snapshot.changes", "--since", seconds).failed(2, f"@{seconds}")
    done = cluster.inv("snapshot.changes", "/own/timed", f"--since=@{seconds}").ok()
    assert "added /own/timed" in done.stdout


def test_etcdctl_passes_arguments_output_and_exit_code_through(
    cluster: Project,
) -> None:
    words: list[list[str]] = [
        ["put", "/raw", "two  words"],
        ["put", "--", "/dash", "-v"],
    ]
    for command in words:
        cluster.inv("etcdctl", "--", *command).ok()
    assert (
        cluster.inv("etcdctl", "--", "get", "/raw", "--print-value-only").ok().stdout
        == "two  words\n"
    )
    assert cluster.inv("etcdctl", "--", "get", "/dash").ok().stdout == "/dash\n-v\n"
    raw = b"\0\xff\n" + bytes(1 << 20)
    cluster.inv("etcdctl", "--", "--command-timeout=10s", "put", "/raw", stdin=raw).ok()
    done = cluster.inv(
        "etcdctl", "--", "--write-out=simple", "txn", stdin=b"\nget /dash\n\n\n"
    ).ok()
    assert done.lines[-2:] == ["/dash", "-v"]
    got = cluster.inv("etcdctl", "--", "get", "/raw", "--print-value-only").ok()
    assert got.stdout.encode(errors="surrogateescape") == raw + b"\n"
    own = cluster.inv(
        "etcdctl", "--", "--endpoints=https://198.18.40.102:2379", "endpoint", "health"
    ).ok()
    assert "198.18.40.102" in own.stdout
    assert "198.18.40.101" not in own.stdout
    assert (
        "unknown command" in cluster.inv("etcdctl", "--", "nonsense").failed(1).stderr
    )
    assert cluster.inv("etcdctl", "--", "get").code == 128  # etcdctl's own exit code
    cluster.inv("etcdctl").failed(2, "inv etcdctl member list")


# Host reboots


@pytest.mark.parametrize(
    "how", ["reboot", pytest.param("power cut", marks=pytest.mark.slow)]
)
def test_member_rejoins_after_its_host_boots(
    cluster: Project, hosts: Hosts, how: str
) -> None:
    before = hosts.pid("etcd02")
    cluster.inv("put", "/before", how).ok()
    if how == "reboot":
        hosts.sh("etcd02", "systemctl reboot")
        hosts.eventually(lambda: hosts.pid("etcd02") not in {0, before})
    else:
        hosts.lab.off("etcd02")
        # etcd02 may have been the leader.
        hosts.eventually(lambda: cluster.inv("put", "/meanwhile", "x").code == 0)
    hosts.lab.on("etcd02")  # also waits for a reboot to finish
    hosts.eventually(lambda: hosts.sh("etcd02", RUNNING) == "active")
    hosts.eventually(lambda: cluster.inv("health").code == 0)
    cluster.healthy()
    assert cluster.inv("get", "/before").ok().stdout == how
    settled(cluster)


@pytest.mark.slow
def test_cluster_survives_a_power_cut_of_all_hosts(
    cluster: Project, hosts: Hosts
) -> None:
    cluster.inv("put", "/before", "the lights went out").ok()
    for name in NAMES:
        hosts.lab.off(name)
    done: dict[str, Any] = cluster.inv("status", "--json").failed(4).json()
    assert [row["role"] for row in done["members"]] == ["unreachable"] * 3
    hosts.lab.up(len(NAMES))
    hosts.eventually(lambda: cluster.inv("health").code == 0)
    assert cluster.inv("get", "/before").ok().stdout == "the lights went out"
    settled(cluster)


@pytest.mark.slow
def test_largest_value_is_stored_if_etcd_accepts_it(project: NewProject) -> None:
    ours = project(members=members("etcd01"))
    ours.config["cluster"]["settings"] = {"max-request-bytes": "33MiB"}
    ours.write()
    ours.inv("deploy").ok()
    value = b"x" * MAX_VALUE_SIZE
    ours.inv("put", "/large", "-", stdin=value + b"x").failed(2, "32 MiB")
    ours.inv("put", "/large", "-", stdin=value).ok()
    size = ours.etcdctl("etcd01", "get /large --print-value-only | wc -c")
    assert int(size) == len(value) + 1
