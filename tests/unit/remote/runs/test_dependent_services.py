"""Which dependent services a run names, starts and reports."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

from etcdops.remote.runs.dependents import (
    CHECK,
    START,
    START_TIMEOUT,
    WANTS_HINT,
    Dependents,
)
from tests.support.builders.cluster_state import serving
from tests.support.fakes.fleet import FakeFleet

UNITS = {"up.service": "running", "off.service": "stopped", "job.service": "idle"}


def observed(**units_by_member):
    dependents = Dependents()
    for name, units in units_by_member.items():
        dependents.observe(serving(name, dependents=units))
    return dependents


def resume(dependents, response=""):
    """Return the arguments of each host's start script, and the resulting advice."""
    started = {}

    def host(name):
        def run(script, *arguments, **_):
            if script is START:
                started[name] = arguments
            return SimpleNamespace(stdout=response)

        return SimpleNamespace(name=name, run=run)

    fleet = FakeFleet(host)
    assert not [*dependents.start(fleet, dependents.to_resume)]
    return started, [*dependents.find_stopped(fleet, dependents.to_resume)]


def test_only_running_services_of_stopped_members_are_named():
    dependents = observed(etcd01=UNITS, etcd02=UNITS, etcd03={})
    (warning,) = dependents.warnings(["etcd01", "etcd03"])
    assert warning.message == "systemd stops up.service together with etcd"
    assert not [*dependents.warnings(["etcd01"])]
    dependents.observe(serving("etcd01", dependents=dict.fromkeys(UNITS, "stopped")))
    assert resume(dependents) == ({"etcd01": ("any",)}, [])


def test_service_of_an_earlier_run_is_started_and_checked():
    dependents = observed(etcd01={**UNITS, "left.service": "waiting"})
    response = "dependent\tleft.service\tidle\ndependent\tjob.service\tidle"
    started, (advice,) = resume(dependents, response)
    assert started == {"etcd01": ("any",)}
    assert "systemctl start left.service" in advice.hint


def test_restore_starts_the_units_that_it_left_running_once_or_never():
    for scope, units in (("restore", ["up.service"]), ("none", [])):
        dependents = observed(etcd01=dict.fromkeys(UNITS, "running"))
        dependents.scope = scope
        (warning,) = dependents.warnings(["etcd01"])
        assert warning.message.startswith("etcd will be unavailable to ")
        dependents.leave_running([serving("etcd01", dependents=UNITS)])
        # recover stops etcd twice, and the unit may exit in between.
        dependents.leave_running([serving("etcd01", dependents={"up.service": "idle"})])
        assert resume(dependents)[0] == {"etcd01": (scope, *units)}
        assert resume(dependents)[0] == {"etcd01": (scope,)}


def test_services_of_a_replaced_host_are_not_started_on_the_new_one():
    dependents = observed(etcd01={})
    dependents.observe(serving("etcd01", boot_id="old host", dependents=UNITS))
    assert not [*dependents.warnings(["etcd01"])]
    assert resume(dependents) == ({}, [])


def responding(*lines):
    """Return a fleet whose hosts print ``lines``, and the mock that runs scripts."""
    run = Mock(return_value=SimpleNamespace(stdout="\n".join(lines)))
    return FakeFleet(lambda name: SimpleNamespace(name=name, run=run)), run


def test_warning_and_start_name_each_service_and_its_member():
    dependents = observed(etcd02={}, etcd03={"a": "running", "b": "running"})
    (warning,) = dependents.warnings(["etcd01", "etcd03"])
    assert warning.hint == WANTS_HINT
    fleet, run = responding("started\tb\t", "started\ta\t")
    (note,) = dependents.start(fleet, ["etcd03"])
    assert run.call_args.kwargs["timeout"] == START_TIMEOUT
    for reason in (warning, note):
        assert reason.host == "etcd03"
        assert " a, b" in reason.message


def test_services_that_should_run_are_reported_unless_they_do():
    dependents = observed(
        etcd01={"back": "running", "gone": "running", "off": "stopped"}
    )
    fleet, run = responding(
        "dependent\tback\trunning", "dependent\tgone\tidle", "dependent\toff\tstopped"
    )
    advice = dependents.find_stopped(fleet, ["etcd01"])
    assert [reason.message.split()[0] for reason in advice] == ["gone", "off"]
    run.assert_called_once_with(CHECK, "back", "gone")
