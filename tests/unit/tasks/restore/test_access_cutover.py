"""The authentication state, users and permissions with which a restore ends."""

from copy import deepcopy
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import HostError, NeedsAttention, OpsError, Reason
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd_state.snapshots import users_in
from etcdops.pki.auth_record import AuthRecord
from etcdops.pki.keystore import Keystore
from etcdops.remote.runs.run import Run
from etcdops.tasks.clients import users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.restore import access_cutover
from etcdops.tasks.restore.access_cutover import (
    STILL_OFF,
    STILL_ON,
    TOO_MUCH_ACCESS,
    AccessCutover,
    carry_over_access,
)
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    NAMES,
    config,
    fresh,
    serving,
    three,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet
from tests.support.recordings.snapshots import manifest
from tests.unit.recovery.data_dir.synthetic import history
from tests.unit.tasks.restore.auth_model import Editor, Etcd, prefix

SHOP = Application(name="shop", prefix="/shop/", read_only=True)
READS, WRITES, COMMON = prefix("/shop/"), prefix("/shop/", "readwrite"), prefix("/all/")
ID = f"{CLUSTER_ID:x}"
ON = AuthRecord(enabled=True)
ADMIN = Credentials("admin", "today")


def etcd(on: bool = True, roles=None, passwords=None, revision=7, **users) -> Etcd:
    """Return today's state, except for the given users and roles. None omits one."""
    users = {"root": ["root"], "shop": ["shop"], **users}
    roles = {"shop": [READS], **(roles or {})}
    return Etcd(
        on,
        {name: granted for name, granted in users.items() if granted is not None},
        {name: granted for name, granted in roles.items() if granted is not None},
        passwords or {},
        revision,
    )


class Project:
    """A project directory that has shop and has revoked blog, and its cluster.

    Attributes:
        cluster: The cluster that is serving, if any.
        at_start: The state with which the restored cluster started to serve.
        backups: The store, if a restore may look at it.
    """

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory
        self.monkeypatch = monkeypatch
        self.cluster: Etcd | None = None
        self.backups: SimpleNamespace | None = None
        self.run = build_run(
            config=config(members=NAMES[:1]),
            keystore=Keystore(directory, config().pki),
            credentials=Credentials(),
            ui=Mock(),
        )
        self.add(SHOP)
        self.add(SHOP, "revoked/blog-20270101T000000Z")
        monkeypatch.setattr(Run, "fleet", property(self._fleet))
        monkeypatch.setattr(Run, "keystore", self.run.keystore)
        monkeypatch.setattr(users_and_roles, "read", self._read)

    def add(self, client: Application, path: str = "", password: str = "") -> None:
        directory = self.directory / (path or f"clients/{client.name}")
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "application.json").write_text(client.model_dump_json())
        if password:
            (directory / "password").write_text(password)

    def configure(self, *, tls: bool, login: Credentials) -> None:
        settings = config(members=NAMES[:1], tls=tls)
        auth = settings.auth.model_copy(update={"user": login.user})
        self.run.config = settings.model_copy(update={"auth": auth})
        self.run.credentials = login

    def store(self, state: Etcd, cluster_id: str = ID, revision: int = 4):
        """Make ``state`` the newest backup, and return its snapshot."""
        snapshot = self.snapshot(state, "newest", cluster_id, revision)
        older = manifest(cluster_id=cluster_id)
        lines = [Mock(bases=[]), Mock(bases=[older, older, snapshot.manifest])]
        self.backups = SimpleNamespace(
            run=self.run,
            repository=SimpleNamespace(catalog=lambda: Mock(followed=lines)),
            find=lambda backup: {snapshot.manifest.name: snapshot}[backup.word],
        )
        return snapshot

    def snapshot(self, state: Etcd, name="restored", cluster_id=ID, revision=3):
        saved = state.save(self.directory / name, history(b"x" * (revision - 1)))
        known = manifest(cluster_id=cluster_id, revision=revision)
        known = known.model_copy(update={"sha256": saved.info.sha256})
        return replace(saved, manifest=known)

    @property
    def record(self) -> AuthRecord:
        return AuthRecord.read(self.run.keystore)

    @property
    def warnings(self) -> str:
        return "\n".join(call.args[0] for call in self.run.ui.warn.call_args_list)

    def plan(self, snapshot, **options) -> AccessCutover:
        old = OldCluster(three(serving if self.cluster else fresh))
        return AccessCutover.plan(self.run, old, snapshot, self.backups, **options)

    def restore(self, state: Etcd, can_edit: bool = True, **options) -> AccessCutover:
        snapshot = replace(self.snapshot(state), manifest=None)
        cutover = self.plan(snapshot, **options)
        editor = Editor(state)
        edit = editor.open if can_edit else Mock(side_effect=OpsError("no etcd"))
        self.monkeypatch.setattr(access_cutover, "edit_snapshot", edit)
        staged = cutover.restrict(snapshot, self.directory)
        assert users_in(staged.path) == users_in(self.snapshot(editor.saved, "b").path)
        self.at_start = deepcopy(editor.saved)
        self.cluster = deepcopy(editor.saved)
        cutover.finish()
        return cutover

    def _fleet(self, run: Run) -> FakeFleet:
        hosts = {name: self.cluster.host(name, run.credentials) for name in NAMES}
        return FakeFleet(hosts.__getitem__)

    def _read(self, run: Run, names):
        cluster = self.cluster
        if cluster.rejected == () or not cluster.accepts(run.credentials):
            raise HostError("could not list the users")
        return run.names[0], cluster.access(names)


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    return Project(tmp_path, monkeypatch)


def grants(state: Etcd) -> set[tuple[str, object]]:
    """Return what each application may do."""
    return {
        (user, permission)
        for user, roles in state.users.items()
        for role in roles
        for permission in state.roles.get(role, ["everything"])
        if user != "root"
    }


# The state in the snapshot, and a word from each line of the plan.
SNAPSHOTS = {
    "unchanged": (etcd(), []),
    "before authentication": (Etcd(), ["authentication on", "recreate"]),
    "authentication off": (etcd(False), ["authentication on"]),
    "before the application": (etcd(shop=None, roles={"shop": None}), ["recreate"]),
    "write access": (etcd(roles={"shop": [WRITES]}), ["for /shop/", "grant shop"]),
    "former prefix": (etcd(roles={"shop": [COMMON]}), ["for /all/", "grant shop"]),
    "root role": (etcd(shop=["root"], roles={"shop": None}), ["root", "grant shop"]),
    "without its role": (etcd(shop=[]), ["grant shop"]),
    "revoked application": (
        etcd(blog=["blog"], roles={"blog": [COMMON]}),
        ["keep blog revoked"],
    ),
}


@pytest.mark.parametrize("can_edit", [True, False])
@pytest.mark.parametrize(("state", "words"), SNAPSHOTS.values(), ids=SNAPSHOTS)
def test_restore_ends_with_todays_access(project, state, words, can_edit) -> None:
    ON.write(project.directory)
    cutover = project.restore(state, can_edit)
    assert replace(project.cluster, passwords={}) == etcd()
    assert not (cutover.failures or [*cutover.warnings()])
    assert all(word in line for word, line in zip(words, cutover.lines, strict=True))
    if can_edit:
        assert project.at_start.on and grants(project.at_start) <= grants(etcd())
    is_edit_needed = not state.on or grants(state) - grants(etcd())
    assert bool(project.warnings) == bool(is_edit_needed and not can_edit)


def test_roles_that_were_granted_manually_follow_the_old_cluster(project) -> None:
    roles = {"kept": [COMMON], "former": [WRITES], "later": [prefix("/new/")]}
    project.cluster = today = etcd(shop=["kept", "later", "shop"], roles=roles)
    project.restore(etcd(shop=["former", "kept", "shop"], roles=roles))
    assert project.cluster == today
    assert project.at_start.users["shop"] == ["kept", "shop"]
    assert project.restore(today).lines == []


def test_application_that_now_needs_root_loses_its_former_role(project) -> None:
    project.add(Application(name="shop", prefix="/registry/", program="kubernetes"))
    project.restore(etcd(roles={"shop": [prefix("/registry/", "readwrite")]}))
    assert project.cluster == etcd(shop=["root"], roles={"shop": []})
    project.cluster = today = etcd(shop=["root"], roles={"shop": None})
    assert project.restore(today).lines == []
    assert len(project.restore(etcd(shop=["root"])).lines) == 1


@pytest.mark.parametrize("can_edit", [True, False])
def test_application_gets_the_password_that_it_was_given_since(project, can_edit):
    project.add(SHOP.model_copy(update={"password": True}), password="new")
    cutover = project.restore(etcd(), can_edit)
    assert project.cluster == etcd(passwords={"shop": "new"})
    assert cutover.lines == ["recreate the user and role of shop"]


def test_stale_directory_adds_only_missing_applications(project) -> None:
    project.add(Application(name="news", prefix="/all/", read_only=True))
    project.run.sync.stale = Reason("out of date")
    project.restore(etcd(blog=[], roles={"shop": [WRITES]}))
    roles = {"shop": [WRITES], "news": [COMMON]}
    assert project.cluster == etcd(blog=[], news=["news"], roles=roles)


DISABLED = AuthRecord(disabled_at=8)
# Whether it is on in the snapshot, the record, the old cluster, the newest backup, and
# whether it is on afterward.
EVIDENCE = {
    "never on": (False, None, None, None, False),
    "never on, and serving": (False, None, etcd(False), etcd(False), False),
    "in the snapshot": (True, None, None, None, True),
    "in the record": (False, ON, None, None, True),
    "in the record, onto a new cluster": (False, ON, Etcd(), None, True),
    "in the old cluster": (False, None, etcd(), None, True),
    "in a later backup": (False, None, None, etcd(), True),
    "off in a later backup": (False, None, None, etcd(False), False),
    "off since the later backup": (False, None, etcd(False), etcd(), False),
    "auth-disable": (True, DISABLED, None, None, False),
    "auth-disable after a later backup": (False, DISABLED, None, etcd(), False),
    "enabled again": (True, DISABLED, None, etcd(revision=8), True),
}


@pytest.mark.parametrize(
    ("was_on", "record", "present", "later", "is_on"), EVIDENCE.values(), ids=EVIDENCE
)
def test_authentication_ends_as_it_was_last_known(
    project, was_on, record, present, later, is_on
) -> None:
    if record:
        record.write(project.directory)
    if later:
        project.store(later)
    project.cluster = present
    cutover = project.restore(etcd(was_on))
    assert (project.cluster.on, project.record.enabled) == (is_on, is_on)
    assert project.at_start.on == (is_on or was_on)
    assert len(cutover.lines) == (is_on != was_on) and not cutover.failures
    assert ["shop will" in text for text in cutover.warnings()] == [True] * (not is_on)
    if not is_on:  # an earlier snapshot must not turn it on in the next restore
        assert project.record.disabled_at == (project.cluster.revision if record else 0)


@pytest.mark.parametrize("reason", ["copy", "stale"])
def test_auth_disable_is_ignored_if_it_may_not_be_the_last_word(project, reason):
    DISABLED.write(project.directory)
    project.run.sync.stale = Reason("out of date") if reason == "stale" else None
    project.restore(etcd(revision=0), is_copy=reason == "copy")
    assert project.cluster.on


@pytest.mark.parametrize(
    ("cluster_id", "revision", "is_serving", "is_on"),
    [
        (ID, 4, False, True),
        (ID, 3, False, True),  # enabling it creates no revision
        (ID, 2, False, False),
        ("c2", 2, False, True),
        ("c2", 4, True, True),  # the hosts have a new, empty cluster
    ],
)
def test_newest_backup_counts_unless_the_snapshot_is_later(
    project, cluster_id, revision, is_serving, is_on
) -> None:
    project.store(etcd(), cluster_id, revision)
    project.cluster = Etcd() if is_serving else None
    assert project.plan(project.snapshot(etcd(False))).ends_on == is_on


def test_newest_backup_stands_in_for_a_cluster_that_cannot_be_queried(project) -> None:
    project.store(etcd())
    project.cluster = replace(etcd(), rejected=())
    assert project.plan(project.snapshot(etcd(False))).ends_on


def test_authentication_that_is_enabled_after_the_plan_is_kept(project) -> None:
    old = OldCluster(three(serving))
    project.cluster = etcd(False)
    cutover = project.plan(project.snapshot(etcd(False)))
    project.cluster.on = True
    assert not cutover.ends_on and (cutover := cutover.refreshed(old)).ends_on
    project.cluster.rejected = ()
    assert cutover.refreshed(old).ends_on


@pytest.mark.parametrize("why", ["needed", "restored", "recorded", "empty store"])
def test_newest_backup_is_fetched_only_if_needed_and_may_be_unreadable(project, why):
    newest = project.store(etcd(False))
    project.backups.find = Mock(side_effect=OpsError("no such file"))
    if why == "recorded":
        ON.write(project.directory)
    if why == "empty store":
        project.backups.repository.catalog = lambda: Mock(followed=[])
    project.plan(newest if why == "restored" else project.snapshot(Etcd()))
    assert ("no such file" in project.warnings) == (why == "needed")


@pytest.mark.parametrize("source", ["record", "old cluster", "backup"])
@pytest.mark.parametrize("was_on", [False, True])
def test_missing_manual_users_are_listed(project, source, was_on) -> None:
    today = etcd(lab=[])
    if source == "record":
        AuthRecord(enabled=True, users=("lab",)).write(project.directory)
    elif source == "backup":
        project.store(today)
    else:
        project.cluster = today
    cutover = project.restore(etcd(was_on))
    is_listed = source == "old cluster" or not was_on
    assert ["lab" in text for text in cutover.warnings()] == [True] * is_listed
    assert ["lab" in str(item) for item in cutover.failures] == [True] * (not was_on)


def test_missing_user_is_no_failure_while_authentication_is_off(project) -> None:
    project.cluster = etcd(False, lab=[])
    cutover = project.restore(etcd(False))
    assert cutover.missing_users == ["lab"] and not cutover.failures


@pytest.mark.parametrize("can_edit", [True, False])
@pytest.mark.parametrize("tls", [True, False])
@pytest.mark.parametrize("roles", [None, ["root"]], ids=["new user", "former password"])
def test_configured_user_can_log_in_afterward(project, tls, can_edit, roles) -> None:
    project.configure(tls=tls, login=ADMIN)
    ON.write(project.directory)
    passwords = {"admin": "former"} if roles else {}
    cutover = project.restore(etcd(False, admin=roles, passwords=passwords), can_edit)
    assert project.cluster.on and project.cluster.accepts(ADMIN)
    assert project.cluster.users["admin"] == ["root"] and not cutover.failures
    assert project.at_start.on == (tls and can_edit)


def test_snapshot_with_authentication_keeps_its_password(project) -> None:
    project.configure(tls=True, login=ADMIN)
    state = etcd(admin=["root"], passwords={"admin": "former"})
    project.restore(replace(state, roles={"shop": [WRITES]}))
    assert project.cluster == state


def test_removing_the_user_without_tls_gets_around_a_lost_password(project) -> None:
    project.configure(tls=False, login=Credentials())
    ON.write(project.directory)
    cutover = project.restore(etcd(False))
    assert not (project.cluster.on or project.record.enabled or cutover.failures)
    assert ["auth.user" in text for text in cutover.warnings()] == [True]


@pytest.mark.parametrize(
    ("record", "rejected", "failures"),
    [
        (ON, (), [TOO_MUCH_ACCESS]),
        (ON, ("role", "revoke-permission"), [TOO_MUCH_ACCESS]),
        (ON, ("role", "grant-permission"), ["client.add shop"]),
        (DISABLED, ("auth", "disable"), [STILL_ON]),
        (DISABLED, ("role", "grant-permission"), []),
    ],
)
def test_failed_change_is_a_failure_if_it_affects_access(
    project, record, rejected, failures
) -> None:
    record.write(project.directory)
    state = replace(etcd(roles={"shop": [WRITES]}), rejected=rejected)
    cutover = project.restore(state, can_edit=False)
    (left,) = project.run.left_to_do
    assert left.message and cutover.failures in ([], [left])
    assert "rejected" in project.warnings or "list the users" in project.warnings
    for expected, failure in zip(failures, cutover.failures, strict=True):
        assert failure is expected or expected in failure.hint


def test_unreadable_users_do_not_matter_if_nothing_was_to_change(project) -> None:
    cutover = project.restore(replace(etcd(), rejected=()))
    assert not (cutover.failures or project.run.left_to_do)


def test_read_only_project_directory_does_not_fail_the_restore(project, monkeypatch):
    monkeypatch.setattr(AuthRecord, "write", Mock(side_effect=OpsError("read-only")))
    project.cluster = etcd()
    assert not project.restore(etcd(False)).failures and project.cluster.on


@pytest.mark.parametrize(
    ("record", "was_on"), [(ON, False), (AuthRecord(), True), (AuthRecord(), False)]
)
def test_interrupted_restore_is_completed_from_the_record(project, record, was_on):
    project.configure(tls=True, login=ADMIN)
    record.write(project.directory)
    project.cluster = etcd(was_on, blog=[], roles={"shop": [WRITES]})
    AccessCutover.of_restored_cluster(project.run).finish()
    assert project.cluster.on == (record.enabled or was_on)
    assert project.cluster.roles == {"shop": [READS]}
    assert "blog" not in project.cluster.users


def test_new_cluster_gets_the_limits_of_the_previous_one(project) -> None:
    ON.write(project.directory)
    project.cluster = Etcd()
    carry_over_access(project.run)
    assert replace(project.cluster, passwords={}) == etcd()


def test_cluster_with_users_is_not_new_and_stays_as_it_is(project) -> None:
    ON.write(project.directory)
    project.cluster = etcd(False)
    carry_over_access(project.run)
    assert project.cluster == etcd(False)


def test_new_cluster_needs_attention_if_it_stays_open(project) -> None:
    ON.write(project.directory)
    project.cluster = Etcd(rejected=("user", "add", "root"))
    with pytest.raises(NeedsAttention, match=STILL_OFF.message):
        carry_over_access(project.run)
