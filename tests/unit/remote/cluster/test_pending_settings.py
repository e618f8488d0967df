"""The files that a rollback restores if no run has saved the previous ones."""

from dataclasses import replace

import pytest

from etcdops import paths
from etcdops.remote.cluster.pending_settings import find, saved_files, with_saved_files
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.hosts.resources import Change, File
from etcdops.remote.hosts.script_report import parse_conf
from tests.support.builders.cluster_state import config, fresh, serving

PLAIN = config()
SMALL, LARGE = (config(unit={"Service": {"MemoryMax": size}}) for size in ("1G", "8G"))


def rendered(settings, **known) -> dict[str, str]:
    facts = serving("etcd01")
    host = desired.DesiredHost(
        settings, settings.members[0], facts, facts.token, **known
    )
    return {
        file.path: file.content.decode()
        for file in desired.configure(host)
        if file.path in (paths.CONF, paths.UNIT, paths.GUARD)
    }


def member(*, loaded, written) -> HostFacts:
    files = rendered(written)
    return serving(
        "etcd01",
        running=parse_conf(rendered(loaded)[paths.CONF]),
        conf=parse_conf(files[paths.CONF]),
        unit_text=files[paths.UNIT],
        setting_files=files,
    )


@pytest.mark.parametrize(
    ("loaded", "previous"), [(PLAIN, PLAIN), (LARGE, SMALL)], ids=["known", "unknown"]
)
def test_loaded_unit_is_rendered_again_if_it_is_known(loaded, previous) -> None:
    pending = find(SMALL, member(loaded=loaded, written=SMALL))
    assert pending.previous[paths.UNIT] == rendered(previous)[paths.UNIT]


@pytest.mark.parametrize(
    ("edited", "changes", "is_reverted"),
    [
        (paths.UNIT, [], True),
        (paths.UNIT, [Change(File(paths.UNIT, b""), "")], False),
        ("", [], False),
    ],
)
def test_unit_on_the_host_is_reverted_only_for_an_edit_that_stays(
    monkeypatch, edited, changes, is_reverted
) -> None:
    monkeypatch.setattr(HostFacts, "is_manually_edited", lambda _, path: path == edited)
    facts = member(loaded=SMALL, written=SMALL)
    facts = replace(facts, setting_files={**facts.setting_files, paths.UNIT: "# other"})
    expected = rendered(SMALL)[paths.UNIT] if is_reverted else "# other"
    assert find(SMALL, facts, changes).previous[paths.UNIT] == expected


def test_files_of_a_running_member_are_saved_privately_despite_an_edit(
    monkeypatch,
) -> None:
    monkeypatch.setattr(HostFacts, "is_manually_edited", lambda *_: True)
    change = Change(File(paths.UNIT, rendered(LARGE)[paths.UNIT].encode()), "")
    record, _ = with_saved_files(LARGE, member(loaded=PLAIN, written=SMALL), [change])
    assert (record.resource.mode, record.why) == (0o600, "for a rollback")


def test_nothing_is_pending_without_previous_files() -> None:
    for facts in (fresh("etcd01"), serving("etcd01", running={}, conf={})):
        pending = find(PLAIN, facts)
        assert (pending.facts, pending.names, pending.previous) == (facts, [], {})
        assert pending.keeping({}).previous == {paths.CONF: ""}
        assert saved_files(facts) == {}


def test_flag_that_only_the_first_start_reads_is_not_pending() -> None:
    facts = member(loaded=PLAIN, written=PLAIN)
    running = {**facts.running, "ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://old:2380"}
    assert not find(PLAIN, replace(facts, running=running)).names


def test_guard_of_an_adopted_cluster_is_restored_with_its_unit(monkeypatch) -> None:
    monkeypatch.setattr(HostFacts, "was_adopted", True)
    files = rendered(PLAIN, was_adopted=True)
    facts = member(loaded=PLAIN, written=SMALL)
    facts = replace(facts, running=parse_conf(files[paths.CONF]))
    assert find(SMALL, facts).previous[paths.GUARD] == files[paths.GUARD]


@pytest.mark.parametrize("known", [{"running": {}}, {"unit": UnitFact("activating")}])
def test_only_a_ready_process_overrules_the_files_on_the_host(known) -> None:
    facts = replace(member(loaded=PLAIN, written=SMALL), **known)
    assert find(SMALL, facts).previous == facts.setting_files


def test_outdated_record_is_cleared() -> None:
    facts = serving("etcd01", running={}, previous_settings={"files": {}})
    record, _ = with_saved_files(PLAIN, facts, [Change(File(paths.UNIT, b""), "")])
    assert (record.resource.content, record.why) == (b"{}", "no longer needed")
