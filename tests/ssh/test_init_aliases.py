"""init turns aliases from ~/.ssh/config into members that log in as ssh does."""

import io
from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops.config.edit_config import Draft
from etcdops.config.load import load_config
from etcdops.errors import Refused, UsageError
from etcdops.remote.ssh.connect import Connector
from etcdops.tasks.init.adapt_config import with_hosts
from etcdops.tasks.init.new_config import write_new

pytestmark = pytest.mark.sshd

SSH_CONFIG = """
Host db1
    HostName 192.0.2.1
    User vagrant
Host db_2
    HostName db2.example.net
Host vm 192.0.2.7
    HostName 127.0.0.1
    Port 2222
Host nat1 nat2
    HostName 192.0.2.9
Host plain
    User ops
"""


@pytest.fixture
def path(user_config: Callable[[str], None], tmp_path: Path) -> Path:
    user_config(SSH_CONFIG)
    return tmp_path / "config.yaml"


def logins(path: Path) -> list[str]:
    """Return each member's address, and where a task would log in."""
    config = load_config(path)
    connector = Connector(config.ssh, config.resolve)
    return [
        f"{member.address} {login.user}@{login.host}:{login.port}"
        for member in config.members
        for login in [connector.connection_to(member)]
    ]


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        (
            "db1,db_2,plain,192.0.2.3",
            [
                "192.0.2.1 vagrant@192.0.2.1:22",
                "db2.example.net root@db2.example.net:22",
                "plain ops@plain:22",
                "192.0.2.3 root@192.0.2.3:22",
            ],
        ),
        ("me@db1", ["192.0.2.1 me@192.0.2.1:22"]),
        ("root@db1,plain", ["192.0.2.1 root@192.0.2.1:22", "plain ops@plain:22"]),
        ("192.0.2.7", ["192.0.2.7 root@127.0.0.1:2222"]),
    ],
)
def test_members_get_the_address_and_login_from_ssh(
    path: Path, hosts: str, expected: list[str]
) -> None:
    write_new(path, hosts)
    assert logins(path) == expected


def test_address_behind_a_forwarded_port_is_asked_for(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("192.0.2.4\n192.0.2.5\n192.0.2.6\n"))
    write_new(path, "vm,nat1,nat2", "test", ask=True)
    assert logins(path) == [
        "192.0.2.4 root@127.0.0.1:2222",
        "192.0.2.5 root@192.0.2.9:22",
        "192.0.2.6 root@192.0.2.9:22",
    ]


@pytest.mark.parametrize(
    ("ask", "typed", "error"),
    [(False, "", UsageError), (True, "localhost\n", UsageError), (True, "", Refused)],
)
def test_nothing_is_written_without_an_address(
    path: Path,
    monkeypatch: pytest.MonkeyPatch,
    ask: bool,
    typed: str,
    error: type[Exception],
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(typed))
    with pytest.raises(error, match="address"):
        write_new(path, "db1,vm", "test", ask=ask)
    assert not any(path.parent.iterdir())


def test_stored_members_can_move_to_aliases(path: Path) -> None:
    write_new(path, "192.0.2.3,192.0.2.4")
    moved = with_hosts(Draft.parse(path.read_bytes(), path), ["db1", "192.0.2.4"])
    path.write_bytes(moved.render("move"))
    assert logins(path) == [
        "192.0.2.1 vagrant@192.0.2.1:22",
        "192.0.2.4 root@192.0.2.4:22",
    ]
