"""Which applications authentication would lock out, judging by their keys."""

import hashlib
import subprocess
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.settings import AuthSection
from etcdops.formats.etcd.credentials import Credentials
from etcdops.pki.keystore import Keystore
from etcdops.remote.cluster.auth_state import AuthState
from etcdops.remote.hosts import backup_units
from etcdops.remote.hosts.facts import PathFact
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.clients import lockout_checks
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.lockout_checks import ClusterUsage
from etcdops.tasks.clients.users_and_roles import Access, Permission
from tests.support.builders.cluster_state import config, fresh, path
from tests.support.builders.runs import build_run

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
    run = build_run(
        config=config(members=("etcd01",)),
        fleet=fleet,
        keystore=Keystore(tmp_path, config().pki),
    )
    used = lockout_checks.read_usage(run, {})
    assert used.keys == KUBERNETES
    assert [client.name for client in used.applications] == ["a", "b"]


@pytest.mark.parametrize(
    ("start", "end", "is_covered"),
    [
        (b"/service/b", b"", True),
        (b"/service/", b"", False),
        (b"/service/b", b"\0", True),
        (b"/", b"\0", True),
        (b"/service/c", b"\0", False),
        (b"/service/b", b"/service/c", True),
        (b"/service/a", b"/service/b", False),
        (b"/service/c", b"/service/d", False),
    ],
)
def test_program_needs_a_permission_that_covers_its_key(
    start: bytes, end: bytes, is_covered: bool
) -> None:
    access = Access(
        users={"db": ["gone", "a"]}, roles={"a": [Permission(0, start, end)]}
    )
    refusals = lockout_checks.program_lockouts(ClusterUsage([], ["/service/b"]), access)
    assert [refusal.kind for refusal in refusals] == (
        [] if is_covered else ["keys-without-role"]
    )


@pytest.mark.parametrize(
    ("users", "kinds"), [({}, ["client-without-user"]), ({"shop": []}, [])]
)
def test_registered_application_needs_a_user(users: dict, kinds: list[str]) -> None:
    usage = ClusterUsage(applications=[SHOP])
    refusals = lockout_checks.program_lockouts(usage, Access(users=users))
    assert [refusal.kind for refusal in refusals] == kinds


READY = AuthState(False, True, "root")
NO_CERTIFICATES = AuthState(False, False, "")
DIGEST = hashlib.sha256(backup_units.program().content).hexdigest()
SCRIPTS = {
    name: {paths.BACKUP: PathFact("file", 0o755, "root:root", digest, is_ours=is_ours)}
    for name, digest, is_ours in (
        ("current", DIGEST, None),
        ("recent script", "other", True),
        ("unknown script", "other", None),
        ("edited script", "other", False),
    )
}


@pytest.mark.parametrize(
    ("tls", "password", "state", "schedule", "kinds"),
    [
        (True, "", READY, "", []),
        (True, "", NO_CERTIFICATES, "", ["no-client-cert-auth"]),
        (True, "", AuthState(False, True, "etcd01"), "", ["certificate-not-root"]),
        (True, "secret", NO_CERTIFICATES, "", []),
        (True, "two words", READY, "", ["space-in-password"]),
        (True, "", READY, "current", []),
        (True, "", READY, "recent script", []),
        (True, "", READY, "unknown script", ["schedule-outdated"]),
        (True, "", READY, "edited script", ["schedule-outdated"]),
        (True, "secret", READY, "no script", ["schedule-outdated"]),
        (False, "", NO_CERTIFICATES, "", ["password-needed"]),
        (False, "secret", NO_CERTIFICATES, "", []),
        (False, "secret", NO_CERTIFICATES, "current", ["schedule-needs-password"]),
    ],
)
def test_login_that_would_fail_is_refused(
    tls: bool, password: str, state: AuthState, schedule: str, kinds: list
) -> None:
    user = "ops" if password else ""
    settings = config(tls=tls).model_copy(update={"auth": AuthSection(user=user)})
    run = build_run(config=settings, credentials=Credentials(user, password))
    # The unit differs from the current one in every case.
    files = {paths.BACKUP_SERVICE: path(), **SCRIPTS.get(schedule, {})}
    fact = fresh(paths=files if schedule else {})
    refusals = lockout_checks.task_lockouts(run, {"etcd01": fact}, {"etcd01": state})
    assert [refusal.kind for refusal in refusals] == kinds
