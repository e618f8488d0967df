"""Tests for installing systemd timers on hosts."""

from typing import Any

import pytest

from etcdops.errors import Refused
from etcdops.remote.cluster import host_timers
from etcdops.remote.cluster.host_timers import HostTimer
from tests.support.builders.cluster_state import serving


def test_timer_is_refused_if_its_directory_is_read_only() -> None:
    facts = serving("etcd01", read_only={"/var/backups/etcd": "/var/backups"})
    timer = HostTimer(facts, [], runs=True, writes_to=["/var/backups/etcd"])
    run: Any = None  # the refusal comes before the run is used
    with pytest.raises(Refused) as caught:
        host_timers.install(run, "Install", "etcdops-backup", {"etcd01": timer})
    (reason,) = caught.value.reasons
    assert reason.message.startswith("/var/backups is read-only")
