"""Which dependent services a run names, starts and reports."""

from __future__ import annotations

from types import SimpleNamespace

from etcdops.remote.runs.dependents import Dependents
from tests.unit.build import serving
from tests.unit.fleet import FakeFleet

UNITS = {"up.service": "running", "off.service": "stopped", "job.service": "idle"}


def observed(**units_by_member):
    dependents = Dependents()
    for name, units in units_by_member.items():
        dependents.observe(serving(name, dependents=units))
    return dependents


def resume(dependents, response=""):
    """Return the units that each host is told to start, and the resulting advice."""
    started = {}

    def host(name):
        def run(script, *units, timeout):
            started[name] = units
            return SimpleNamespace(stdout=response)

        return SimpleNamespace(name=name, run=run)

    advice = [*dependents.resume(FakeFleet(host), dependents.to_resume)]
    return started, advice


def test_only_running_services_of_stopped_members_are_named_and_started():
    dependents = observed(etcd01=UNITS, etcd02=UNITS, etcd03={})
    (warning,) = dependents.warnings(["etcd01", "etcd03"])
    assert warning.message == "systemd stops up.service together with etcd"
    assert not [*dependents.warnings(["etcd01"])]
    dependents.observe(serving("etcd01", dependents=dict.fromkeys(UNITS, "stopped")))
    assert resume(dependents) == ({"etcd01": ("up.service",)}, [])


def test_service_of_an_earlier_run_is_started_and_checked():
    dependents = observed(etcd01={**UNITS, "left.service": "waiting"})
    response = "dependent\tleft.service\tidle\ndependent\tjob.service\tidle"
    started, (advice,) = resume(dependents, response)
    assert started == {"etcd01": ("left.service",)}
    assert "systemctl start left.service" in advice.hint


def test_services_of_a_replaced_host_are_not_started_on_the_new_one():
    dependents = observed(etcd01={})
    dependents.observe(serving("etcd01", boot_id="old host", dependents=UNITS))
    assert not [*dependents.warnings(["etcd01"])]
    assert resume(dependents) == ({}, [])
