"""Which applications authentication would lock out, judging by their keys."""

from __future__ import annotations

import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.pki.keystore import Keystore
from etcdops.remote.ssh import Clock, CommandResult
from etcdops.tasks.clients import lockout_checks
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.lockout_checks import ClusterUsage
from etcdops.tasks.clients.users_and_roles import Access, Permission
from tests.unit.build import config

pytestmark = pytest.mark.linux

KUBERNETES = ["/registry/pods/a"]
SERVICE = ["/service/demo/config"]
MILVUS = ["by-dev/meta/x", "woodpecker/version"]
BY_DEV = Permission(2, b"by-dev/", b"by-dev0")
PATRONI = Access(
    users={"patroni": ["patroni"]},
    roles={"patroni": [Permission(2, b"/service/", b"/service0")]},
)
SHOP = Application(name="shop", prefix="/shop/")
ROOT = Access(users={"root": ["root"]})
# A stub etcdctl for a cluster that is used by two Patroni clusters.
CLIENT = r"""
report() { printf '%s\t%s\n' "$1" "$2"; }
client() {
    case "$*" in
        *' -- /registry/') printf '/registry/pods/a\n\n' ;;
        *--print-value-only*) echo '{"pause": false}' ;;
        *' -- /a/') printf '/a/demo/config\n\n/a/demo/leader\n\n' ;;
        *' -- /b/') printf '/b/demo/config\n\n/b/demo/leader\n\n' ;;
    esac
}
"""


class Fleet(dict[str, Any]):
    def all(self, work: Any) -> dict[str, Any]:
        return {}


def run_here(program: str, *arguments: str, **_: object) -> CommandResult:
    """Run the script with ``CLIENT`` instead of etcdctl."""
    program = CLIENT + program
    done = subprocess.run(
        ["sh", "-c", program, "sh", *arguments],
        capture_output=True,
        text=True,
        check=True,
    )
    return CommandResult(0, done.stdout, done.stderr, 0.0)


@pytest.mark.parametrize(
    ("used", "known", "says"),
    [
        (ClusterUsage([], KUBERNETES), ROOT, ["kubernetes has keys in this cluster"]),
        (ClusterUsage([], KUBERNETES), Access(users={"k8s": ["root"]}), []),
        (ClusterUsage([], SERVICE), ROOT, ["patroni has keys"]),
        (ClusterUsage([], SERVICE), PATRONI, []),
        (ClusterUsage(), ROOT, []),
        (
            ClusterUsage(applications=[SHOP]),
            ROOT,
            ["shop would be locked out: etcd has no user for it"],
        ),
        (
            ClusterUsage([], MILVUS),
            Access(users={"m": ["m"]}, roles={"m": [BY_DEV]}),
            ["milvus has keys in this cluster"],
        ),
    ],
    ids=[
        "nobody connected from elsewhere",
        "a user that may do all",
        "patroni unprepared",
        "patroni is gone",
        "no keys",
        "an application from after the restored backup",
        "a role for half of the keys",
    ],
)
def test_applications_without_a_suitable_user_are_reported(
    used: ClusterUsage, known: Access, says: list[str]
) -> None:
    reasons = [
        reason.message for reason in lockout_checks.program_lockouts(used, known)
    ]
    assert len(reasons) == len(says)
    assert all(begin in reason for begin, reason in zip(says, reasons, strict=True))


def test_root_role_counts_only_for_a_program_that_needs_it() -> None:
    """It also does not count if the tasks themselves log in as that user."""
    used, known = (
        ClusterUsage([], [*KUBERNETES, "/apisix/routes/1"]),
        Access(users={"boss": ["root"]}),
    )
    messages = [
        reason.message for reason in lockout_checks.program_lockouts(used, known)
    ]
    assert [message.split()[0] for message in messages] == ["apisix"]
    messages = [
        reason.message
        for reason in lockout_checks.program_lockouts(used, known, own_users=["boss"])
    ]
    assert [message.split()[0] for message in messages] == ["apisix", "kubernetes"]


def test_usage_includes_known_keys_and_all_applications(tmp_path: Path) -> None:
    for name in ("a", "b"):
        directory = tmp_path / "clients" / name
        directory.mkdir(parents=True)
        record = Application(name=name, prefix=f"/{name}/", program="patroni")
        (directory / "application.json").write_text(record.model_dump_json())
    fleet = Fleet(etcd01=SimpleNamespace(run_with_credentials=run_here))
    run: Any = SimpleNamespace(
        names=["etcd01"],
        config=config(),
        fleet=fleet,
        now=Clock().now,
        keystore=Keystore(tmp_path, config().pki),
    )
    used = lockout_checks.read_usage(run, {})
    assert used.keys == KUBERNETES
    assert [client.name for client in used.applications] == ["a", "b"]
