"""Every sync policy in use, from a directory that is one change behind.

The task must see the colleague's change, or be told that the directory is stale, and
the store must keep the change. tests/lab/init/test_stale_directory.py runs the tasks
themselves on real hosts.
"""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops.cli.tasks import ns
from etcdops.config.settings import Config, Section
from etcdops.errors import Refused
from etcdops.pki import revocation
from etcdops.pki.ca import LeafRequest
from etcdops.pki.ca_rollover import CaRollover
from etcdops.recovery.project_dir import settings
from etcdops.recovery.project_dir.policy import Sync
from etcdops.remote.runs.run import Run
from tests.support.builders.keystore import NOW
from tests.support.fakes.control_machines import Machines, push

TASKS = {name: ns[name] for name in ns.task_names}
POLICIES = sorted({task.sync for task in TASKS.values()} - {None}, key=str)
GOES_ON = Sync.NEVER_BLOCKED | Sync.REPORTS_STALE

# Each kind of file is added, replaced and deleted.
FILES = [
    "ca-key.pem",
    "peer-ca-key.pem",
    "client.pem",
    "client-key.pem",
    "rotating",
    "trusted/company.pem",
    "trusted-peers/company.pem",
    "members/etcd01/server.pem",
    "members/etcd01/peer-key.pem",
    "members/etcd01/serials",
    "clients/shop/application.json",
    "clients/shop/client.pem",
    "clients/shop/password",
    "clients/shop/former-passwords",
    "revoked/shop-20260101T000000Z/client.pem",
    "next/ca-key.pem",
]
# Two values for each setting, which is also added and deleted.
SETTINGS = {
    "cluster.client_port": (12379, 22379),
    "cluster.peer_port": (12380, 22380),
    "cluster.listen": (["0.0.0.0"], ["192.0.2.9"]),
    "cluster.data_dir": ("/srv/a", "/srv/b"),
    "cluster.wal_dir": ("/srv/c", "/srv/d"),
    "cluster.version": ("3.6.15", "3.6.14"),
    "cluster.tls": (True, False),
    "cluster.start_timeout": (100, 200),
    "cluster.settings.quota-backend-bytes": ("4GiB", "8GiB"),
    "cluster.unit.Service.MemoryMax": ("4G", "8G"),
    "cluster.unit.Service.ExecStartPre": ("/bin/true", "/bin/date"),
    "members": tuple(
        [{"name": "etcd01", "address": "192.0.2.1"}, {"name": "b", "address": address}]
        for address in ("192.0.2.3", "192.0.2.4")
    ),
    "ssh.port": (2222, 2223),
    "ssh.host_keys": ("accept-new", "strict"),
    "ssh.connect_timeout": (5, 6),
    "ssh.command_timeout": (50, 60),
    "firewall.clients": (["192.0.2.0/24"], ["192.0.2.0/25"]),
    "release.url": ("https://127.0.0.1/a", "https://127.0.0.1/b"),
    "release.sha256": ("a" * 64, {"amd64": "b" * 64}),
    "release.archive": ("a.tar.gz", "b.tar.gz"),
    "pki.key": ("ecdsa-p256", "rsa-2048"),
    "pki.ca_lifetime": ("3000d", "4000d"),
    "pki.leaf_lifetime": ("100d", "200d"),
    "pki.names": (["a.example"], ["b.example"]),
    "auth.user": ("a", "b"),
    "backup.keep.last": (1, 2),
    "backup.keep.daily": (1, 2),
    "backup.keep.weekly": (1, 2),
    "backup.keep.monthly": (1, 2),
    "backup.compress": (True, False),
    "backup.schedule.every": ("1h", "2h"),
    "backup.schedule.at": ("02:30", "03:30"),
    "backup.schedule.keep": (1, 2),
    "backup.schedule.dir": ("/srv/a", "/srv/b"),
    "backup.continuous.keep": ("1d", "2d"),
    "backup.continuous.every": ("5s", "6s"),
    "backup.old_wal_percent": (1, 2),
    "monitoring.textfiles": ("/srv/a", "/srv/b"),
    "monitoring.runbook_url": ("https://127.0.0.1/a", "https://127.0.0.1/b"),
    "upkeep.every": ("1h", "2h"),
    "upkeep.backup": ("1d", "2d"),
    "upkeep.drill": ("1d", "2d"),
    "upkeep.delete_old_data": ("1d", "2d"),
    "notify.url": ("http://127.0.0.1:9/a", "http://127.0.0.1:9/b"),
    "notify.command": ("date", "logger"),
}
REQUIRED = {"cluster.version", "members"}
COMMANDS = ("notify.command", "cluster.unit.Service.ExecStartPre")
# test_sync.py covers the age keys and include_folder. The other settings identify a
# different cluster.
ELSEWHERE = (
    "backup.age.recipients",
    "backup.include_folder",
    "cluster.name",
    "copy_of",
)

Change = Callable[[Run], object]


def _rotate_ca(run: Run) -> None:
    rollover = CaRollover(run.keystore)
    rollover.issue_with_new_cas()
    rollover.trust_only_new_cas()
    rollover.retire_old_cas(NOW)


OPERATIONS: list[Change] = [
    lambda run: run.keystore.update(
        NOW, {"clients/a/client": LeafRequest("client", "a")}
    ),
    lambda run: revocation.add(run.keystore.directory, [1], NOW, for_members=False),
    lambda run: revocation.add(run.keystore.directory, [2], NOW, for_members=True),
    lambda run: shutil.rmtree(run.keystore.directory / "members/etcd02"),
    lambda run: CaRollover(run.keystore).add_new_cas(NOW),
    _rotate_ca,
]


def contents(machines: Machines, name: str) -> tuple[object, object]:
    path = machines.run(name).path
    return machines.pki(name), settings.shared(path.read_bytes(), path)


def check_one_change_behind(
    machines: Machines,
    change: Change,
    policies: list[Sync],
    *,
    is_accepted: bool = True,
) -> None:
    """Make a change in ``first``, and run tasks in copies from before the change."""
    machines.copy("before")
    with machines.task("first", Sync.DEPLOYS) as run:
        change(run)
    wanted = contents(machines, "first")
    before = contents(machines, "before")
    assert wanted != before
    records = machines.records
    for policy in policies:
        machines.copy("stale", of="before")
        if is_accepted:
            with machines.task("stale", policy) as run:
                assert contents(machines, "stale") == wanted
                assert (
                    run.config.model_dump() == machines.run("first").config.model_dump()
                )
                assert not run.sync.stale
        elif policy & GOES_ON:
            assert machines.sync("stale", policy).sync.stale
        else:
            with pytest.raises(Refused, match="does not accept new commands"):
                machines.sync("stale", policy)
        assert contents(machines, "stale") == (wanted if is_accepted else before)
        assert machines.records == records
        shutil.rmtree(machines.root / "stale")
    assert machines.stored("first").is_stored
    shutil.rmtree(machines.root / "before")


def cases(names, *quick: str) -> list:
    """Return a sample with the default policy, and the full matrix marked as slow."""
    return [
        *(pytest.param(name, [Sync.DEFAULT], id=f"{name}-default") for name in quick),
        *(
            pytest.param(name, POLICIES, id=name, marks=pytest.mark.slow)
            for name in names
        ),
    ]


@pytest.mark.parametrize(("name", "policies"), cases(FILES, "trusted/company.pem"))
def test_file_change_syncs_to_a_stale_directory(
    tmp_path: Path, name: str, policies
) -> None:
    machines = Machines(tmp_path)
    path = tmp_path / "first/pki" / name
    steps = [
        lambda run: machines.write(f"first/pki/{name}", "1\n"),
        lambda run: machines.write(f"first/pki/{name}", "2\n"),
        lambda run: path.unlink(),
    ]
    for step in steps:
        check_one_change_behind(machines, step, policies)


@pytest.mark.slow
def test_pki_operations_sync_to_a_stale_directory(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    for operation in OPERATIONS:
        check_one_change_behind(machines, operation, POLICIES)


@pytest.mark.parametrize(
    ("key", "policies"), cases(SETTINGS, "members", "release.sha256")
)
def test_setting_change_is_synced_or_refused(
    tmp_path: Path, key: str, policies
) -> None:
    machines = Machines(tmp_path)
    if key == "backup.continuous.every":
        machines.set("first", "backup.continuous.keep", "1d")
    if key == "backup.schedule.at":
        machines.set("first", "backup.schedule.every", "1d")
    push(machines.run("first"))

    def write(run: Run, value: object) -> None:
        machines.set("first", key, value)
        run.sync.written.add(key)

    for value in (*SETTINGS[key], *([] if key in REQUIRED else [None])):
        is_executable = key.startswith("release.") or (key in COMMANDS and value)
        check_one_change_behind(
            machines,
            lambda run, value=value: write(run, value),
            policies,
            is_accepted=not is_executable,
        )


def keys_of(section: type[Section], prefix: str = ""):
    for name, field in section.model_fields.items():
        kinds = getattr(field.annotation, "__args__", ()) or (field.annotation,)
        inner = [kind for kind in kinds if getattr(kind, "model_fields", None)]
        if inner and name != "members":
            yield from keys_of(inner[0], f"{prefix}{name}.")
        else:
            yield prefix + name


def test_matrix_has_every_setting() -> None:
    missing = [
        key
        for key in keys_of(Config)
        if not any(f"{tested}.".startswith(f"{key}.") for tested in SETTINGS)
        and not settings.is_per_machine(("config.yaml", *key.split(".")))
        and not key.startswith(ELSEWHERE)
    ]
    assert missing == []


def test_every_task_with_a_lock_syncs() -> None:
    for name, task in TASKS.items():
        flags = {argument.name for argument in task.get_arguments()}
        assert "break_lock" not in flags or task.sync is not None, name
