"""Reading etcd's users and roles costs at most one request for each."""

import json

import pytest

from etcdops.errors import HostsFailed
from etcdops.tasks.clients import users_and_roles
from tests.support.fakes.hosts import FakeHosts

NAMES = ("etcd01", "etcd02", "etcd03")
USERS = ["shop", "two words", "-dash", "deleted"]
ROLES = ["shop", "readers"]
ETCDCTL = f"""
case $* in
*'user list') echo '{json.dumps({"users": USERS})}' ;;
*'role list') echo '{json.dumps({"roles": ROLES})}' ;;
*' get -- '*)
    echo "$*" | sed 's/.*=json //' >>/var/tmp/requests
    echo '{{"level":"warn"}}' >&2
    [ ! -e /var/tmp/fails ] || {{ echo 'Error: deadline exceeded' >&2; exit 1; }}
    case $* in
    *deleted) echo 'Error: etcdserver: user name not found' >&2; exit 1 ;;
    *) echo '{{"roles":["readers"]}}' ;;
    esac ;;
esac
"""


@pytest.fixture
def hosts(fake_hosts: FakeHosts) -> FakeHosts:
    for name in NAMES:
        fake_hosts[name].program("etcdctl", ETCDCTL)
        fake_hosts[name].put("/var/tmp/requests")
    return fake_hosts


def requests(hosts: FakeHosts) -> list[str]:
    texts = [hosts[name].path("/var/tmp/requests").read_text() for name in NAMES]
    return "".join(texts).replace(" get --", "").splitlines()


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        ((), []),
        (["shop", "unknown", "shop"], ["user shop", "role shop"]),
        (["readers"], ["role readers"]),
    ],
)
def test_only_existing_users_and_roles_with_the_names_are_queried(
    hosts: FakeHosts, names: list[str], expected: list[str]
) -> None:
    _, access = users_and_roles.read(hosts.run(), names)
    assert requests(hosts) == expected
    assert access.all_users == {*USERS}
    assert access.users.keys() == {*names} & {*USERS}


def test_each_user_and_role_is_queried_once_in_the_whole_cluster(
    hosts: FakeHosts,
) -> None:
    member, access = users_and_roles.read(hosts.run(), None)
    assert requests(hosts) == [
        *(f"user {name}" for name in USERS),
        *(f"role {name}" for name in ROLES),
    ]
    assert member == "etcd01"
    assert access.users == dict.fromkeys(USERS[:-1], ("readers",))
    assert [*access.roles] == ROLES


def test_failed_query_is_not_mistaken_for_a_missing_user(
    hosts: FakeHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(users_and_roles.health_gate, "require_quorum", lambda *_: None)
    hosts["etcd01"].is_reachable = False
    hosts["etcd02"].put("/var/tmp/fails")
    member, access = users_and_roles.read(hosts.run(), ["shop"])
    assert (member, [*access.users]) == ("etcd03", ["shop"])

    hosts["etcd03"].put("/var/tmp/fails")
    with pytest.raises(HostsFailed) as raised:
        users_and_roles.read(hosts.run(), ["shop"])
    assert [error.host for error in raised.value.reasons] == [*NAMES]
