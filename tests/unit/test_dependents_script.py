"""dependents.sh, run against a systemctl that answers from a table."""

import pytest

from etcdops import host_scripts

pytestmark = pytest.mark.linux

RECORD = "/var/lib/etcdops-dependents"
SYSTEMCTL = """
for word; do
    case $word in --property=*) names=${word#*=} ;; *.*) unit=$word ;; esac
done
for name in $(echo "$names" | tr , ' '); do
    case "$*" in *--value*) label= ;; *) label=$name= ;; esac
    sed -n "s/^$unit $name=/$label/p" /run/units
done
"""


def run(fake_hosts, command, *properties):
    host = fake_hosts["etcd01"]
    host.program("systemctl", SYSTEMCTL)
    host.put("/run/units", "".join(f"{line}\n" for line in properties))
    script = host_scripts.DEPENDENTS.then(f"find_member; {command}")
    return fake_hosts.run().fleet["etcd01"].run(script).stdout.split()


@pytest.mark.parametrize(
    ("first", "expected"),
    [("", "b.service a.service c.timer"), ("BoundBy", "b.service c.timer")],
)
def test_indirect_dependents_are_followed(fake_hosts, first, expected):
    units = (
        "etcd.service RequiredBy=app.target",
        "etcd.service BoundBy=b.service",
        "app.target ConsistsOf=a.service b.service",
        "b.service RequiredBy=c.timer",
    )
    assert run(fake_hosts, f"dependents {first}", *units) == expected.split()


@pytest.mark.parametrize(
    ("action", "started_at", "retries", "is_waiting"),
    [
        ("boot-of-etcd01 stop 5", 5, 0, True),
        ("boot-of-etcd01 stop 5", 0, 0, True),
        ("boot-of-etcd01 stop 5", 9, 0, False),
        ("boot-of-etcd01 stop 5", 9, 1, False),
        ("boot-of-etcd01 start 5", 9, 1, True),
        ("boot-of-etcd01 start 5", 9, 0, False),
        ("boot-of-etcd01", 9, 0, True),
        ("earlier-boot stop 5", 0, 0, False),
        ("earlier-boot", 0, 0, False),
    ],
)
def test_record_ends_with_a_start_by_someone_else(
    fake_hosts, action, started_at, retries, is_waiting
):
    fake_hosts["etcd01"].put(RECORD, f"a.service 7 task\netcd.service {action}\n")
    waiting = run(
        fake_hosts,
        "waiting_dependents any; waiting_dependents restore",
        "a.service ActiveEnterTimestampMonotonic=7",
        f"etcd.service InactiveExitTimestampMonotonic={started_at}",
        f"etcd.service NRestarts={retries}",
    )
    assert waiting == ["a.service"] * is_waiting


@pytest.mark.parametrize(("pid", "expected"), [(0, ["a.service"]), (99, [])])
def test_record_of_0_5_0_applies_only_while_etcd_is_stopped(fake_hosts, pid, expected):
    fake_hosts["etcd01"].put(RECORD, "a.service 7\n")
    units = "a.service ActiveEnterTimestampMonotonic=0", f"etcd.service MainPID={pid}"
    assert run(fake_hosts, "waiting_dependents any", *units) == expected


@pytest.mark.parametrize(
    ("action", "state", "job", "is_finished"),
    [
        ("begin", "inactive", "40", False),
        ("start", "failed", "40", False),
        ("begin", "activating", "40", True),
        ("start", "failed", "", True),
        ("stop", "inactive", "40", True),
    ],
)
def test_queued_start_stays_unfinished(fake_hosts, action, state, job, is_finished):
    fake_hosts["etcd01"].put(RECORD, "a.service 7 task\n")
    unit = f"etcd.service ActiveState={state}", f"etcd.service Job={job}"
    record = run(fake_hosts, f"record_action {action}; cat {RECORD}", *unit)
    assert (action in record) == is_finished


@pytest.mark.parametrize(
    ("boot", "active_since", "state"),
    [
        ("boot-of-etcd01", 7, "waiting"),
        ("earlier-boot", 0, "recorded"),
        ("boot-of-etcd01", 8, "recorded"),  # it has run since
    ],
)
def test_unit_of_an_ended_record_is_only_listed(fake_hosts, boot, active_since, state):
    fake_hosts["etcd01"].put(RECORD, f"a.service 7 task\netcd.service {boot} stop 5\n")
    report = run(
        fake_hosts,
        "report_dependents",
        f"a.service ActiveEnterTimestampMonotonic={active_since}",
        "etcd.service InactiveExitTimestampMonotonic=5",
    )
    assert report[-3:] == ["dependent", "a.service", state]


@pytest.mark.parametrize(
    ("state", "status", "ended_at", "etcd", "is_waiting"),
    [
        ("failed", 1, 9, "active", True),
        ("failed", 1, 30, "activating", True),
        ("failed", 1, 30, "active", False),  # it failed for a reason of its own
        ("failed", 143, 9, "active", False),
        ("inactive", 0, 9, "active", False),
    ],
)
def test_unit_that_has_run_since_is_started_only_if_it_failed_without_etcd(
    fake_hosts, state, status, ended_at, etcd, is_waiting
):
    record = "a.service 7 task\netcd.service boot-of-etcd01\n"
    fake_hosts["etcd01"].put(RECORD, record)
    waiting = run(
        fake_hosts,
        "waiting_dependents any",
        "a.service ActiveEnterTimestampMonotonic=8",
        f"a.service ActiveState={state}",
        f"a.service ExecMainStatus={status}",
        f"a.service InactiveEnterTimestampMonotonic={ended_at}",
        f"etcd.service ActiveState={etcd}",
        "etcd.service ActiveEnterTimestampMonotonic=20",
    )
    assert waiting == ["a.service"] * is_waiting


@pytest.mark.parametrize(
    ("state", "code", "began", "is_finished"),
    [
        ("inactive", 1, 21, True),
        ("inactive", 1, 19, False),
        ("inactive", 2, 21, False),
        ("failed", 1, 21, False),
    ],
)
def test_job_is_finished_only_if_it_succeeded_after_etcd_became_ready(
    fake_hosts, state, code, began, is_finished
):
    output = run(
        fake_hosts,
        "! has_finished a.service || echo finished",
        f"a.service ActiveState={state}",
        f"a.service ExecMainCode={code}",
        f"a.service InactiveExitTimestampMonotonic={began}",
        "etcd.service ActiveState=active",
        "etcd.service ActiveEnterTimestampMonotonic=20",
    )
    assert output == ["finished"] * is_finished


def test_quoted_names_are_unquoted(fake_hosts):
    units = r'etcd.service RequiredBy="a@b\\x2dc\\x2dd.service" e.service'
    expected = [r"a@b\x2dc\x2dd.service", "e.service"]
    assert run(fake_hosts, "dependents", units) == expected


@pytest.mark.parametrize(
    ("now", "is_kept"), [("enabled", True), ("disabled", False), ("", False)]
)
def test_record_omits_a_unit_that_was_disabled_or_deleted(fake_hosts, now, is_kept):
    fake_hosts["etcd01"].put(RECORD, "a.service 7 task enabled\n")
    unit = "a.service ActiveEnterTimestampMonotonic=0", f"a.service UnitFileState={now}"
    recorded = run(fake_hosts, "recorded_dependents any", *unit)
    assert recorded == ["a.service", "7"] * is_kept
