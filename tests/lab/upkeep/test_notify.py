"""Notifications from upkeep and scheduled backups, by URL and by command."""

import platform
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess
from tests.support.cluster.scheduled_backups import schedule_only
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase
from tests.support.services.notifications import Listener, add_program

UNIT = "etcdops-backup.service"
RUN = f"systemctl start {UNIT} 2>&1; systemctl show --value --property=Result {UNIT}"
KEY = "0f1e2d3c-key"
NO_HTTP_CLIENT = phrase("curl and GNU wget are both missing")
SAID = """it's "full": $(touch /root/ran) `id` Größe %s \\n; {"a": 1} &fail=1"""


@pytest.fixture
def notifying(cluster: Project, hosts: Hosts, listener: Listener) -> Iterator[Project]:
    """The shared cluster, configured to notify the listener and write /root/mail."""
    cluster.config["notify"] = {
        "url": f"{listener.url}/{KEY}/{{job}}?create=1",
        "command": "cat >/root/mail",
    }
    cluster.write()
    yield cluster
    del cluster.config["notify"]
    cluster.write()
    cluster.inv("snapshot.unschedule").ok()
    hosts.each(
        "rm -rf /usr/local/sbin/etcdctl /usr/local/bin/curl /usr/local/bin/wget"
        " /usr/local/lib/etcdops-test"
    )
    hosts.each("rm -rf /root/mail /var/backups/etcd")


def break_backups(hosts: Hosts) -> None:
    """Make snapshots fail with text that is special to shells and URLs."""
    for name in NAMES:
        hosts.put(name, "/usr/local/lib/etcdops-test/said", SAID, 0o644)
        hosts.put(
            name,
            "/usr/local/sbin/etcdctl",
            '#!/bin/sh\ncase " $* " in *" snapshot save "*)'
            " cat /usr/local/lib/etcdops-test/said; exit 1 ;; esac\n"
            'exec /usr/local/bin/etcdctl "$@"',
        )


def test_scheduled_backups_report_success_and_failure(
    notifying: Project, hosts: Hosts, listener: Listener, tmp_path: Path
) -> None:
    add_program(hosts, "curl")
    url = notifying.config["notify"]["url"]
    notifying.config["notify"]["url"] = f"file:{tmp_path}/url"
    notifying.write()
    for words, code in ((["snapshot.schedule"], 0), (["upkeep", "--dry-run"], 2)):
        done = notifying.inv(*words)
        assert done.code == code, done
        assert "notify.url" in done.stderr
        assert f"{tmp_path}/url" in done.stderr
    (tmp_path / "url").write_text(f"{url}\n")
    assert NO_HTTP_CLIENT not in notifying.inv("snapshot.schedule").ok().stderr

    assert set(hosts.each(RUN).values()) == {"success"}
    # Usually one member takes the backup. Two do at an interval boundary, or if one
    # responds to the others too late.
    said = hosts.each(f"journalctl --unit={UNIT} --output=cat --lines=20")
    assert {call for call, _ in listener.calls} == {
        f"/{KEY}/backup/start?create=1",
        f"/{KEY}/backup?create=1",
    }, said
    call, text = listener.calls[-1]
    assert call == f"/{KEY}/backup?create=1"
    assert text.startswith("backup test-")
    before = len(listener.calls)

    break_backups(hosts)
    failed = [name for name, result in hosts.each(RUN).items() if result != "success"]
    hosts.eventually(lambda: len(listener.calls) == before + 2 * len(failed))
    told = [
        text
        for call, text in listener.calls[before:]
        if call == f"/{KEY}/backup/fail?create=1"
    ]
    assert len(told) == len(failed) > 0
    for name in failed:  # one or two, as above
        (text,) = [text for text in told if f" failed on {name}:" in text]
        assert text.startswith(
            f"A scheduled backup of the etcd cluster test failed on {name}:\n"
        )
        assert f"backup failed: etcd did not give the snapshot: {SAID}\n" in text
        hosts.eventually(
            lambda name=name, text=text: (
                hosts.sh(name, "cat /root/mail", check=False) == text
            )
        )


@pytest.mark.slow
def test_unresponsive_service_does_not_fail_the_backup(
    notifying: Project, hosts: Hosts, listener: Listener
) -> None:
    done = schedule_only(notifying)
    (warning,) = (line for line in done.stderr.splitlines() if NO_HTTP_CLIENT in line)
    assert ", ".join(NAMES) in warning
    add_program(hosts, "wget")
    listener.silent = True
    hosts.each("systemctl start --no-block etcdops-backup.service")
    hosts.eventually(lambda: listener.calls)
    seen = hosts.each(
        "cat /proc/[0-9]*/cmdline | tr '\\0' ' '; journalctl -q --since=-10min; ls /tmp"
    ).values()
    assert "wget" in "".join(seen)
    assert KEY not in "".join(seen)
    hosts.eventually(
        lambda: (
            "activating" not in hosts.each(f"systemctl is-active {UNIT}; true").values()
        )
    )
    assert set(
        hosts.each(f"systemctl show --value --property=Result {UNIT}").values()
    ) == {"success"}
    # On a busy machine, the leader may also take a backup.
    assert ".json" in "".join(hosts.each("ls /var/backups/etcd").values())


@pytest.mark.slow
def test_upkeep_reports_success_and_failure(
    notifying: Project, hosts: Hosts, listener: Listener
) -> None:
    notifying.inv("upkeep").ok()
    (start, _), (success, text) = listener.calls
    assert (start, success) == (
        f"/{KEY}/upkeep/start?create=1",
        f"/{KEY}/upkeep?create=1",
    )
    title = text.splitlines()[0]
    assert all(word in title for word in ("upkeep", "test", platform.node())), title

    notifying.config["notify"]["command"] = f"cat >'{notifying.directory}/mail'"
    notifying.write()
    hosts.sh("etcd02", "systemctl stop etcd")
    notifying.inv("upkeep").failed(5)
    call, text = listener.calls[-1]
    assert call == f"/{KEY}/upkeep/fail?create=1"
    assert phrase("the cluster is not healthy") in text and "etcd02: " in text
    assert (notifying.directory / "mail").read_text() == text

    hosts.sh("etcd02", "systemctl start etcd")
    listener.silent = True
    done = notifying.inv("upkeep").ok()
    assert len(re.findall(r"(?m)^warning: .*notify\.url", done.stderr)) == 2, done


@pytest.mark.slow
def test_archiver_retries_an_alert_that_timed_out(
    notifying: Project, hosts: Hosts, listener: Listener, tmp_path: Path
) -> None:
    store, mail = tmp_path / "store", tmp_path / "mail"
    notifying.config["backup"] = {"dir": str(store), "continuous": CONTINUOUS}
    notifying.config["notify"]["command"] = f"cat >>'{mail}'"
    notifying.write()

    def alerts() -> list[str]:
        return [text for call, text in listener.calls if "/log/fail" in call]

    with ArchiverProcess(notifying, store) as archiver:
        archiver.catches_up()
        listener.silent = True
        hosts.each("systemctl stop etcd")
        hosts.eventually(mail.exists, 120)  # the command runs after the request
        archiver.says(phrase("could not reach notify.url"))
        listener.silent = False
        hosts.eventually(lambda: len(alerts()) > 1, 120)
        hosts.each("systemctl start --no-block etcd")
        archiver.catches_up()
    assert alerts() == [mail.read_text()] * 2
