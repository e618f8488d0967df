"""Reviewing a change with --diff on real hosts."""

import pytest

from etcdops import paths
from tests.support.hosts import NAMES, Hosts
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow
CANARY = "hunter2"


def test_diff_shows_the_change_but_no_secret_and_applies_nothing(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(notify={"command": f"true old-{CANARY}"})
    first = ours.inv("deploy", "--diff").ok().stdout
    assert f"--- /dev/null\n+++ {paths.UNIT}\n" in first
    assert set(hosts.each(f"ls {paths.UNIT} 2>/dev/null || :").values()) == {""}
    ours.inv("deploy").ok()
    ours.inv("snapshot.schedule").ok()
    assert ours.inv("deploy", "--diff", "--json").json() == {"diffs": [], "plan": []}

    hosts.sh("etcd02", f"sed -i '/^Type=/a Environment=OLD={CANARY}' {paths.UNIT}")
    service = {"Nice": -5, "Environment": f"NEW={CANARY}"}
    ours.config["cluster"] |= {
        "unit": {"Service": service},
        "settings": {"max-wals": 7},
    }
    ours.config["notify"] = {"command": f"true new-{CANARY}"}
    ours.config.setdefault("backup", {})["schedule"] = {"keep": 3}
    ours.write()
    before = hosts.listing()
    review = ours.inv("deploy", "--dry-run", "--diff").ok()
    configure = ours.inv("configure", "--diff", "--yes").ok()
    document = ours.inv("deploy", "--diff", "--json", "--yes").ok()
    assert hosts.listing() == before
    print(review.stdout, review.stderr, configure.stderr)
    assert [(diff["path"], diff["hosts"]) for diff in document.json()["diffs"]] == [
        (paths.CONF, [*NAMES]),
        (paths.UNIT, ["etcd01", "etcd03"]),
        (paths.BACKUP_SERVICE, [*NAMES]),
        (paths.UNIT, ["etcd02"]),
    ]
    for done in (review, configure):
        assert done.lines.count('+ETCD_MAX_WALS="7"') == 1
        assert done.lines.count("+Nice=-5") == 2
    assert "+Environment=ETCDOPS_KEEP=3" in review.lines
    assert review.stdout.count("(max-wals, unit changed)") == len(NAMES)
    assert phrase("would need a restart") in configure.stderr

    applied = ours.inv("deploy", "--yes").ok()
    records = [path.read_text() for path in ours.directory.glob(".etcdops/runs/*")]
    assert "Environment=OLD=" in "".join(records)
    for done in (review, configure, document, applied):
        assert CANARY not in done.stdout + done.stderr
    assert CANARY not in "".join(records)
    assert ours.inv("configure", "--diff", "--json").json()["diffs"] == []
