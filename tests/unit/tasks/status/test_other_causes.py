"""The faults that only a host's facts or a port test reveal."""

from dataclasses import replace

import pytest

from etcdops.errors import Reason
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.runtime import AdoptedUnit
from etcdops.formats.etcd.why_down import Fault
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import Listener
from etcdops.tasks.status.other_causes import with_causes
from tests.support.builders.cluster_state import (
    config,
    fresh,
    serving,
    silent,
    three,
    view,
)

THEIRS = serving(identity={}, conf={}, running={}, executable="/usr/bin/etcd")
THEIR_DATA = fresh(other_data=("/srv/etcd",))
MOVED = serving(view=silent(), data="wal")
MOVED = replace(
    MOVED,
    conf={**MOVED.conf, "ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://192.0.2.99:2480"},
)


def cause_of_etcd02(facts, closed=()):
    views = HostResults({name: fact.view for name, fact in facts.items()})
    return with_causes(config(), views, facts, closed)["etcd02"].cause


@pytest.mark.parametrize(
    ("fact", "others", "fault", "command"),
    [
        (replace(THEIRS, view=silent()), fresh, Fault.FOREIGN, "inv adopt"),
        (
            fresh(listeners=(Listener(2479, 9, "etcd"),)),
            fresh,
            Fault.FOREIGN,
            "inv adopt",
        ),
        (THEIR_DATA, fresh, Fault.FOREIGN, "inv adopt"),
        (THEIR_DATA, serving, Fault.FOREIGN, "inv check"),
        (
            MOVED,
            serving,
            Fault.UNDECIDED,
            "inv move-member etcd02 --address=192.0.2.12",
        ),
        (
            replace(MOVED, addresses=frozenset({"192.0.2.98"})),
            serving,
            Fault.UNDECIDED,
            "inv move-member etcd02 --address=ADDRESS",
        ),
    ],
)
def test_foreign_or_moved_member_is_diagnosed(fact, others, fault, command) -> None:
    cause = cause_of_etcd02(three(others, fact))
    assert cause.fault is fault
    assert cause.message
    assert command in cause.fix
    if fault is Fault.UNDECIDED:
        assert (cause.fix.label, cause.fix.command) == ("", command)


@pytest.mark.parametrize(
    "fact",
    [
        THEIRS,
        fresh(listeners=(Listener(2479, 9, "nc"),)),
        serving(other_data=THEIR_DATA.other_data),
        replace(THEIR_DATA, runtime=AdoptedUnit("kv.service")),
        replace(MOVED, view=view()),
    ],
)
def test_similar_harmless_host_has_no_cause(fact) -> None:
    assert cause_of_etcd02(three(serving, fact)) is None


@pytest.mark.parametrize(
    ("sources", "fault"), [(["etcd01", "etcd03"], Fault.CUT_OFF), (["etcd01"], None)]
)
def test_member_is_cut_off_only_from_all_of_its_peers(sources, fault) -> None:
    waiting = serving(view=view(healthy=False, members=None))
    port = ClosedPort(
        ("etcd02", 2480),
        Reason(""),
        is_for_peers=True,
        sources=sources,
        is_harmful=True,
        opened_by_deploy=False,
    )
    cause = cause_of_etcd02(three(serving, waiting), [port])
    assert (cause and cause.fault) is fault
