"""Run docs/tutorial.md on a control machine, with three members and a backup host.

Pass -s to see the output of each command.
"""

from pathlib import Path

import pytest

from tests.support import tutorial
from tests.support.hosts import Hosts
from tests.support.machines.control_machine import (
    BACKUP_HOST,
    STORE,
    Reader,
    replace_members_hosts,
)
from tests.support.services.notifications import Listener

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

LOSS = "## 5. Lose everything"


def test_tutorial_works_from_deploy_to_restore(
    reader: Reader,
    hosts: Hosts,
    listener: Listener,
) -> None:
    before, after = map(tutorial.commands, tutorial.PAGE.split(LOSS))
    mkdir, init, *set_up = before
    reader.follows([mkdir, init])
    reader.uses_local_archive()
    reader.follows(set_up)

    replace_members_hosts(hosts)
    reader.follows(after)

    stored = hosts.sh(BACKUP_HOST, f"find {STORE} -name '*.db*' -o -name '*.gz*'")
    assert {Path(file).suffix for file in stored.split()} == {".age"}
    called = {path for path, _ in listener.calls}
    for job in ("backup", "upkeep", "log"):
        assert f"/PING_KEY/prod-{job}?create=1" in called
    assert reader.shown_wrongly == []
