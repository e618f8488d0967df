"""No task applies outdated state from a stale project directory.

The tests run real tasks from directories that represent laptops and a server.
"""

import json
import shlex
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pyrage
import pytest

from etcdops import paths
from etcdops.cli.tasks import ns
from etcdops.config.settings import PkiSection
from etcdops.pki.ca import LeafRequest
from etcdops.pki.keystore import Keystore
from etcdops.recovery.project_dir.policy import Sync
from tests.stores.faulty_s3 import FaultyS3, Glacier
from tests.support.builders import keystore
from tests.support.cluster import kept
from tests.support.cluster.adoption import reread
from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess, hinted
from tests.support.cluster.directories import (
    HOST,
    elsewhere,
    gets_in,
    keep_files,
    run_all,
    stored_in,
    way_back,
)
from tests.support.cluster.members import address
from tests.support.fakes.control_machines import commit, git
from tests.support.hosts import BARE, NAMES, VERSION, Hosts, Project, members
from tests.support.machines.operators_host import OPERATOR, install_program, send
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.installations import KUBESPRAY, built
from tests.support.services.notifications import Listener
from tests.support.services.s3 import BUCKET, KEY, SECRET, S3Server

pytestmark = pytest.mark.slow

QUOTA = "cluster.settings.quota-backend-bytes"
# Every task that syncs, with its expected exit code, in an order in which all can run.
TASKS = {
    "deploy": 0,
    "install": 0,
    "distribute": 0,
    "configure": 0,
    "gen-ca": 0,
    "gen-server-cert": 0,
    "monitoring": 0,
    "restart": 0,
    "stop --yes": 0,
    "start": 0,
    "reboot --if-needed": 0,
    "rotate-certs": 0,
    "client.add extra /extra/": 0,
    "client.renew extra": 0,
    "client.revoke extra --yes": 0,
    "trust-ca etcd01": 0,
    "auth-enable --yes": 0,
    "auth-disable --yes": 0,
    "config backup.compress true": 0,
    "backup": 0,
    "upkeep": 0,
    "snapshot.keep latest": 0,
    "snapshot.prune": 0,
    "snapshot.schedule": 0,
    "snapshot.unschedule": 0,
    "snapshot.drop none --yes": 2,
    "export-metrics --remove": 0,
    "upkeep.unschedule": 0,
    "compact": 0,
    "defrag": 0,
    "space": 0,
    "restore-keys /kept/ --yes": 0,
    "restore-undo --yes": 3,
    "recover --yes": 3,
    f"upgrade --to={VERSION}": 0,
    f"downgrade --to={VERSION}": 0,
    "enable-tls --yes": 0,
    "adopt": 0,
    f"add-member etcd02 {address('etcd02')} --yes": 0,
    f"add-member etcd03 {address('etcd03')} --yes": 0,
    "move-leader": 0,
    "move-member etcd02 --yes": 0,
    "replace-member etcd03 --yes": 0,
    "remove-member etcd03 --yes": 0,
    "remove-member etcd02 --yes": 0,
    "destroy --yes": 0,
    "restore latest --yes": 0,
}
# These lock the probes out on purpose, or install units on the test machine. They sync
# in the other tests of this file, and in test_stored_project_dir.py.
NOT_IN_MATRIX = {"rotate-ca", "disable-tls", "upkeep.schedule"}
# No task from `backup` on depends on a task before it, so the two halves can run apart.
SPLIT = [*TASKS].index("backup")
HALVES = {"setup": [*TASKS][:SPLIT], "operation": [*TASKS][SPLIT:]}


def foreign_ca(project: Project, safe: Path, name: str) -> Path:
    """Create a foreign CA, and put the files of its client ``name`` on the host."""
    other = Keystore(safe / name, PkiSection())
    keystore.make_ca(other, keystore.NOW, name)
    other.update(keystore.NOW, {"client": LeafRequest("client", "root")})
    files = {file: other.directory / file for file in ("client.pem", "client-key.pem")}
    for file, path in {**files, "ca.pem": project.directory / "pki/ca.pem"}.items():
        project.hosts.put(HOST, f"/root/{name}/{file}", path.read_text())
    return other.directory / "ca.pem"


def admitted(project: Project, *names: str) -> set[str]:
    return {name for name in names if gets_in(project, name)}


def quota(project: Project) -> str:
    return project.hosts.sh(
        HOST, f"sed -n 's/^ETCD_QUOTA_BACKEND_BYTES=//p' {paths.CONF}"
    )


@contextmanager
def store_away(safe: Path) -> Iterator[None]:
    (safe / "store").rename(safe / "away")
    try:
        yield
    finally:
        (safe / "away").rename(safe / "store")


def test_matrix_has_every_task_that_syncs() -> None:
    syncing = {name for name in ns.task_names if ns[name].sync is not None}
    assert syncing - {task.split()[0] for task in TASKS} == NOT_IN_MATRIX


@pytest.mark.timeout(2400)
@pytest.mark.parametrize("half", HALVES)
def test_every_task_updates_a_stale_directory_first(
    project: NewProject, safe: Path, half: str
) -> None:
    """Each task runs in a copy that predates a colleague's changes."""
    ours = project(members=members(HOST), backup=stored_in(safe))
    run_all(ours, "deploy", "put /kept/a 1", "backup")
    run_all(ours, "client.add shop /shop/", "client.add gone /gone/")
    run_all(ours, f"trust-ca {foreign_ca(ours, safe, 'dropped')}", "deploy --yes")
    keep_files(ours, "gone")
    probes = ("shop", "gone", "dropped", "added", "late")
    elsewhere(ours, safe / "snapshot", copied=True)

    shutil.rmtree(ours.directory / "pki/trusted")
    run_all(ours, f"trust-ca {foreign_ca(ours, safe, 'added')}", f"config {QUOTA} 3GiB")
    run_all(ours, "deploy --yes", "client.revoke gone --yes", "client.renew shop")
    run_all(ours, "client.add late /late/")
    for name in ("shop", "late"):
        keep_files(ours, name)
    wanted = quota(ours)
    assert wanted

    codes = {}
    for number, task in enumerate(HALVES[half]):
        stale = elsewhere(ours, safe / f"stale-{number}")
        shutil.copytree(safe / "snapshot", stale.directory, dirs_exist_ok=True)
        done = stale.start(*task.split()).end(400)
        codes[task] = done.code
        assert phrase("updated this directory") in done.stderr, done
        if not task.startswith(("stop", "destroy")):
            assert admitted(ours, *probes) == {"shop", "added", "late"}, done
            assert quota(ours) == wanted, done
    assert codes == {task: TASKS[task] for task in HALVES[half]}
    run_all(ours, "deploy")
    assert admitted(ours, *probes) == {"shop", "added", "late"}
    assert ours.inv("config", QUOTA).ok().lines == ["3GiB"]


@pytest.mark.timeout(1200)
def test_directory_with_a_conflict_runs_only_repair_tasks(
    project: NewProject, safe: Path
) -> None:
    ours = project(members=members(HOST), backup=stored_in(safe))
    run_all(ours, "deploy", "backup")
    run_all(ours, f"trust-ca {foreign_ca(ours, safe, 'dropped')}", "deploy --yes")
    stale = elsewhere(ours, safe / "stale", copied=True)
    with store_away(safe):
        run_all(stale, "config backup.keep.last 3", f"config {QUOTA} 4GiB")
    shutil.rmtree(ours.directory / "pki/trusted")
    run_all(ours, f"config {QUOTA} 3GiB", "deploy --yes")
    wanted = quota(ours)

    goes_on = Sync.NEVER_BLOCKED | Sync.REPORTS_STALE
    for task in (*TASKS, *NOT_IN_MATRIX):
        policy = ns[task.split()[0]].sync
        if policy is not None and not policy & goes_on:
            stale.refuses(3, task=task.split(), kind="stale-directory")
    stale.inv("backup").failed(5, phrase("the backup is complete, but"))
    run_all(stale, "rotate-certs", "restart", "defrag")
    assert not gets_in(ours, "dropped") and quota(ours) == wanted

    command = hinted(stale.inv("deploy").failed(3).stderr, "init")
    assert command[-1] == "--keep=theirs"
    run_all(stale, shlex.join(command), "deploy")
    run_all(ours, "deploy")
    assert not gets_in(ours, "dropped") and quota(ours) == wanted
    assert ours.inv("config", "backup.keep.last").ok().lines == ["3"]


@pytest.mark.parametrize("has_copies", [True, False])
def test_revocation_includes_a_colleagues_renewal(
    project: NewProject, safe: Path, has_copies: bool
) -> None:
    backup = stored_in(safe, include_folder=has_copies)
    ours = project(members=members(HOST), backup=backup)
    run_all(ours, "deploy", "backup", "client.add shop /shop/", "auth-enable --yes")
    theirs = elsewhere(ours, safe / "theirs", copied=True)
    run_all(theirs, "client.renew shop")
    keep_files(theirs, "shop")
    assert gets_in(ours, "shop")
    run_all(ours, "client.revoke shop --yes", "client.add shop /shop/")
    assert not gets_in(ours, "shop")


@pytest.mark.parametrize("has_copies", [True, False])
def test_restore_honors_revocations_made_during_a_store_outage(
    project: NewProject, safe: Path, has_copies: bool
) -> None:
    server = project(
        members=members(HOST), backup=stored_in(safe, include_folder=has_copies)
    )
    run_all(server, "deploy", "client.add gone /gone/")
    run_all(server, f"trust-ca {foreign_ca(server, safe, 'dropped')}", "deploy --yes")
    run_all(server, "put /a 1", "backup")
    keep_files(server, "gone")
    laptop = elsewhere(server, safe / "laptop", copied=True)
    with store_away(safe):
        shutil.rmtree(laptop.directory / "pki/trusted")
        run_all(laptop, "deploy --yes")
    why = phrase("has not seen") if has_copies else phrase("whom the hosts trust")
    server.inv("upkeep").failed(5, why)
    server.inv("restart").ok()
    assert admitted(server, "gone", "dropped") == {"gone"}
    with store_away(safe):
        run_all(laptop, "client.revoke gone --yes")
    manifest = server.inv("backup", "--json").ok().json()
    assert (len(manifest["trust"]["revoked"]), len(manifest["trust"]["cas"])) == (1, 2)
    for record in sorted(safe.glob("store/folder/*"))[1:]:
        record.unlink()  # The backup alone must be sufficient.

    server.hosts.bare()
    done = server.inv("restore", "latest", "--yes").failed(
        5, phrase("had stopped trusting")
    )
    assert not gets_in(server, "gone") and "client.add gone" not in done.stderr


def test_hosts_refuse_a_directory_that_missed_their_last_change(
    project: NewProject, hosts: Hosts, safe: Path
) -> None:
    ours = project(members=members(HOST), backup=stored_in(safe))
    run_all(ours, "deploy")
    run_all(ours, f"trust-ca {foreign_ca(ours, safe, 'dropped')}")
    run_all(ours, "deploy --yes", "backup")
    stale = elsewhere(ours, safe / "stale", copied=True)
    shutil.copytree(safe / "store", safe / "earlier")

    process = "systemctl show -P MainPID etcd"
    before = hosts.sh(HOST, f"rm {paths.RECEIVED}; {process}")
    assert phrase("nothing to do") in ours.inv("deploy").ok().stdout
    assert hosts.sh(HOST, f"test -s {paths.RECEIVED} && {process}") == before

    shutil.rmtree(ours.directory / "pki/trusted")
    with store_away(safe):
        run_all(ours, "deploy")
        stale.refuses(3, task=["deploy", "--yes"], kind="stale-directory")
    run_all(ours, "backup")
    shutil.rmtree(safe / "store")
    (safe / "earlier").rename(safe / "store")
    stale.refuses(3, task=["deploy", "--yes"], kind="stale-directory")
    assert phrase("could revert") in stale.inv("rotate-certs").ok().stderr
    assert not gets_in(ours, "dropped")

    run_all(ours, "backup --new-store")
    (safe / "store/folder").rename(safe / "records")
    (safe / "store/folder").write_text("unreadable")
    ours.inv("upkeep").failed(5, phrase("could not compare"))
    (safe / "store/folder").unlink()
    (safe / "records").rename(safe / "store/folder")
    run_all(stale, "deploy")
    assert not gets_in(ours, "dropped")
    run_all(stale, "destroy --yes")
    assert hosts.sh(HOST, f"ls {paths.RECEIVED}* 2>/dev/null || :") == ""


def test_recover_reports_a_ca_that_the_hosts_had_dropped(
    project: NewProject, hosts: Hosts, safe: Path
) -> None:
    ours = project(backup={"dir": f"{safe}/store"})
    run_all(ours, "deploy")
    run_all(ours, f"trust-ca {foreign_ca(ours, safe, 'dropped')}", "deploy --yes")
    run_all(ours, "backup")
    stale = elsewhere(ours, safe / "stale", copied=True)
    shutil.rmtree(ours.directory / "pki/trusted")
    run_all(ours, "deploy --yes", "put /a 1", "backup")
    hosts.each(BARE, ["etcd02", "etcd03"])
    done = stale.start("recover", "--yes").end(400)
    done.failed(5, phrase("had stopped trusting"))
    assert stale.inv("get", "/a").ok().stdout == "1"


def test_restore_to_before_client_add_recreates_its_user(
    project: NewProject, safe: Path
) -> None:
    ours = project(members=members(HOST), backup=stored_in(safe))
    run_all(ours, "deploy", "auth-enable --yes", "put /a 1", "backup")
    run_all(ours, "client.add shop /shop/", "client.add apisix")
    keep_files(ours, "shop")
    ours.as_planned("restore", "latest", "--yes")
    assert gets_in(ours, "shop")
    password = (ours.directory / "pki/clients/apisix/password").read_text().strip()
    assert ours.etcdctl(HOST, f"--user=apisix:{password} put /apisix/a 1") == "OK"


def test_interrupted_rotation_has_stored_its_cas(
    project: NewProject, safe: Path
) -> None:
    ours = project(members=members(HOST), backup=stored_in(safe))
    run_all(ours, "deploy", "backup")
    theirs = elsewhere(ours, safe / "theirs", copied=True)
    held = ours.hosts.hold(
        HOST, "systemctl", '[ "$1" = restart ] || [ "$2" = restart ]'
    )
    rotation = ours.start("rotate-ca", "--yes")
    held.reached()
    rotation.signal(9)
    rotation.end()
    held.release()
    new_key = (ours.directory / "pki/next/ca-key.pem").read_bytes()
    run_all(theirs, "rotate-ca --yes")
    assert (theirs.directory / "pki/ca-key.pem").read_bytes() == new_key


def test_upkeep_fails_and_notifies_while_the_records_are_in_glacier(
    project: NewProject,
    safe: Path,
    listener: Listener,
    s3: S3Server,
    faulty: FaultyS3,
) -> None:
    """A lifecycle rule archives the records by age, although every sync needs them."""
    backup = stored_in(safe)
    del backup["dir"]
    backup["s3"] = {"bucket": BUCKET, "endpoint": faulty.section().endpoint}
    server = project(
        members=members(HOST), backup=backup, notify={"url": f"{listener.url}/{{job}}"}
    )
    server.env |= {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET}
    run_all(server, "deploy", "backup", "upkeep")
    glacier = Glacier({f"folder/{path.name}" for path in s3.bucket.glob("folder/*")})
    faulty.faults = [glacier]

    server.inv("upkeep").failed(5, "sync", "restore-object")
    (failure,) = [body for path, body in listener.calls if path == "/upkeep/fail"]
    assert "restore-object" in failure

    glacier.restored |= glacier.keys
    server.inv("upkeep").ok()


def test_archiver_never_encrypts_for_a_removed_key(
    project: NewProject, safe: Path, listener: Listener
) -> None:
    server = project(
        members=members(HOST),
        backup=stored_in(safe, continuous=CONTINUOUS),
        notify={"url": f"{listener.url}/{{job}}"},
    )
    run_all(server, "deploy", "backup")
    laptop = elsewhere(server, safe / "laptop", copied=True)
    (old,) = server.config["backup"]["age"]["recipients"]

    def failures() -> str:
        return " ".join(body for path, body in listener.calls if path == "/log/fail")

    with ArchiverProcess(server, safe / "store") as archiver:
        archiver.catches_up()
        laptop.inv("config", "notify.command", f"touch {safe}/ran").ok()
        server.hosts.eventually(lambda: phrase("still archived") in failures())
        archiver.catches_up()
        server.inv("upkeep").failed(5, "sync")
        assert not (safe / "ran").exists()
        run_all(laptop, "config --unset notify.command")

        new = pyrage.x25519.Identity.generate()
        (safe / "both.txt").write_text(f"{(safe / 'age.txt').read_text()}{new}\n")
        run_all(laptop, f"config backup.age.identity {safe}/both.txt")
        run_all(laptop, f"config backup.age.recipients [{new.to_public()}]")
        server.hosts.eventually(lambda: phrase("not archived") in failures())
        stored = {*safe.glob("store/**/*.age")}
        kept.fill(server, "after-the-rotation")
        server.inv("backup").failed(3, "backup.age.recipients")
        assert "stale-directory" in server.refusal_kinds()
        done = server.inv("upkeep").failed(5, "sync")
        assert {*safe.glob("store/**/*.age")} == stored

        shutil.copy(safe / "both.txt", safe / "age.txt")
        archiver.says(phrase("updated this directory"))
        archiver.catches_up()
    assert old not in (server.directory / "config.yaml").read_text(), done


@pytest.fixture
def sftp_store(hosts: Hosts, safe: Path) -> Iterator[dict[str, object]]:
    """The ``backup`` section for a team with a store on etcd03 and a spare host."""
    sshd = "/etc/ssh/sshd_config"
    hosts.sh(
        "etcd03",
        f"sed -i.old -e '/^Subsystem/d' -e '1i Subsystem sftp internal-sftp' {sshd};"
        " systemctl reload ssh",
    )
    backup = stored_in(safe, continuous=CONTINUOUS)
    del backup["dir"]
    backup["sftp"] = {"host": address("etcd03"), "path": "/var/tmp/store"}
    try:
        with hosts.more(4):
            yield backup
    finally:
        hosts.sh("etcd03", f"rm -rf /var/tmp/store; mv {sshd}.old {sshd}")


def _new_laptop(of: Project, safe: Path, name: str, command: list[str]) -> Project:
    laptop = elsewhere(of, safe / name)
    ssh = safe / f"{name}-home/.ssh"
    ssh.mkdir(parents=True)
    laptop.env = {"HOME": str(ssh.parent)}
    laptop.inv(*command).failed(4, "ssh-add FILE")
    shutil.copy(of.hosts.directory / "lab/id_ed25519", ssh)
    laptop.inv(*command).ok()
    return laptop


class Server:
    """A host that runs the `upkeep.schedule` units, where nobody syncs by hand."""

    def __init__(self, hosts: Hosts, safe: Path, init: list[str]) -> None:
        self.hosts = hosts
        install_program(hosts, "/srv/etcdops")
        hosts.sh(OPERATOR, "mkdir -p /srv/prod /root/.ssh")
        keys = ["id_ed25519", "known_hosts"]
        send(hosts, hosts.directory / "lab", keys, "/root/.ssh")
        send(hosts, safe, ["age.txt"], "/root")
        init = [*init[:2], "--identity=/root/age.txt"]
        self.sh(f"/srv/etcdops/inv -f config.yaml {shlex.join(init)}")
        self.sh("./inv config --unset ssh.key; ./inv config --unset ssh.known_hosts")
        self.sh("./inv upkeep.schedule")

    def sh(self, script: str) -> str:
        return self.hosts.sh(OPERATOR, f"export HOME=/root; cd /srv/prod; {script}")

    def upkeep(self) -> None:
        unit = self.sh("systemctl show -P Unit 'etcdops-upkeep-*.timer'")
        log = self.sh(f"systemctl start {unit} || journalctl -u {unit} -n 60 -o cat")
        record = json.loads(self.sh("cat .etcdops/upkeep-test.json"))
        assert not log and record["exit_code"] == 0, log

    def gets(self, text: str, file: str) -> None:
        self.hosts.eventually(lambda: text in self.sh(f"cat {file} || :"), 90)

    def remove(self) -> None:
        self.sh("./inv upkeep.unschedule; rm -rf /srv/prod")


class Application(threading.Thread):
    """A client that keeps writing with the files that it was last given."""

    def __init__(self, project: Project) -> None:
        super().__init__(daemon=True)
        self.hosts = project.hosts
        self.installs = 0
        self.written: list[str] = []
        self.failures = 0
        self.ended = threading.Event()
        self.install(project)

    def install(self, project: Project) -> None:
        for file in ("ca.pem", "client.pem", "client-key.pem"):
            text = (project.directory / "pki/clients/shop" / file).read_text()
            self.hosts.put(HOST, f"/root/shop-{self.installs + 1}/{file}", text)
        self.installs += 1

    def run(self) -> None:
        endpoints = ",".join(f"https://{address(name)}:2379" for name in NAMES)
        options = "--cacert=ca.pem --cert=client.pem --key=client-key.pem"
        for number in range(5000):
            if self.ended.wait(0.3):
                return
            put = f"etcdctl {options} --endpoints={endpoints} put /shop/{number} 1"
            script = f"cd /root/shop-{self.installs}; /usr/local/bin/{put}"
            if self.hosts.sh(HOST, script, check=False).endswith("OK"):
                self.written.append(f"/shop/{number}")
            else:
                self.failures += 1

    def require_write(self) -> None:
        before = len(self.written)
        self.hosts.eventually(lambda: len(self.written) > before + 1, 60)


@pytest.mark.timeout(1800)
def test_team_keeps_working_while_one_operator_rotates_the_cas(
    project: NewProject, hosts: Hosts, safe: Path, sftp_store
) -> None:
    alice = project(backup=sftp_store)
    run_all(alice, "deploy", "backup", "client.add shop /shop/")
    command = way_back(alice)
    commit(alice.directory)
    git(safe, "clone", "-q", "--bare", str(alice.directory), "remote")
    git(safe, "clone", "-q", "remote", "bob")
    bob = elsewhere(alice, safe / "bob")
    bob.inv(*command).ok()
    server = Server(hosts, safe, command)
    application = Application(alice)

    def renew_and_set(setting: str) -> str:
        application.require_write()
        run_all(bob, "client.renew", f"config {setting}")
        commit(bob.directory)
        git(bob.directory, "push", "-q")
        application.install(bob)
        application.require_write()
        return "yes"

    application.start()
    try:
        answers = {
            phrase("will get new CAs"): "yes",
            phrase("must trust both CAs"): lambda: renew_and_set("backup.keep.last 5"),
            phrase("must use a certificate"): lambda: renew_and_set(f"{QUOTA} 3GiB"),
        }
        print(alice.terminal("rotate-ca", answers=answers, seconds=900).ok().stdout)
        application.require_write()
        git(alice.directory, "checkout", "config.yaml")
        git(alice.directory, "pull", "-q", str(safe / "remote"))
        run_all(alice, "deploy")
        assert quota(alice).strip("'\"") == str(3 << 30)
        assert phrase("nothing to do") in bob.inv("deploy").ok().stdout
        run_all(bob, "client.renew")  # drops the old CA from the application's files
        application.install(bob)
        server.gets("3GiB", "config.yaml")
        server.upkeep()
        application.require_write()
    finally:
        application.ended.set()
        application.join(60)
    print(f"{len(application.written)} writes, {application.failures} failed")
    keys = alice.etcdctl(HOST, "get /shop/ --prefix --keys-only").split()
    assert {*application.written} <= {*keys}
    ca = (alice.directory / "pki/ca.pem").read_text()
    assert (bob.directory / "pki/ca.pem").read_text() == ca
    server.gets(ca.strip(), "pki/ca.pem")
    assert alice.inv("config", "backup.keep.last").ok().lines == ["5"]
    server.remove()


@pytest.mark.timeout(1800)
def test_team_with_a_server_survives_a_total_loss(
    project: NewProject, hosts: Hosts, safe: Path, sftp_store
) -> None:
    alice = project(members=members(HOST), backup=sftp_store)
    run_all(alice, "deploy", "backup", "client.add gone /gone/", "auth-enable --yes")
    command = way_back(alice)
    bob = _new_laptop(alice, safe, "bob", command)
    run_all(alice, f"config notify.url file:{safe}/missing.txt")  # only a warning
    server = Server(hosts, safe, command)
    run_all(alice, "config --unset notify.url")

    run_all(bob, "client.renew gone", f"config {QUOTA} 3GiB", "deploy")
    keep_files(bob, "gone")
    run_all(alice, "client.revoke gone --yes", "client.add gone /gone/", "deploy")
    assert not gets_in(alice, "gone")
    server.gets("3GiB", "config.yaml")
    server.upkeep()
    server.sh("./inv client.add shop /shop/; ./inv config backup.keep.last 5")
    run_all(bob, "rotate-certs")
    keep_files(bob, "shop")

    new = pyrage.x25519.Identity.generate()
    with (safe / "age.txt").open("a") as file:
        file.write(f"{new}\n")
    send(hosts, safe, ["age.txt"], "/root")
    run_all(alice, f"config backup.age.recipients [{new.to_public()}]")
    server.gets(str(new.to_public()), "config.yaml")
    server.upkeep()
    kept.fill(alice, "last")
    revision = kept.revision(alice)
    hosts.eventually(
        lambda: (
            revision
            == (bob.inv("status", "--json").json()["recovery_point"] or {}).get(
                "revision"
            )
        ),
        90,
    )
    keys = kept.keys(alice)
    settings = quota(alice)

    server.remove()
    hosts.sh(HOST, BARE)
    for laptop in (alice, bob):
        shutil.rmtree(laptop.directory)
    (safe / "age.txt").write_text(f"{new}\n")
    carol = _new_laptop(alice, safe, "carol", command)
    carol.inv("config", "ssh.key", str(hosts.directory / "lab/id_ed25519")).ok()
    run_all(carol, "restore latest --yes")
    assert kept.keys(carol) == keys
    assert admitted(carol, "shop", "gone") == {"shop"}
    assert quota(carol) == settings != ""
    assert carol.inv("config", "backup.keep.last").ok().lines == ["5"]


@pytest.mark.parametrize("kind", ["deployed", "adopted"])
def test_commit_overwrites_the_change_of_a_lost_directory(
    project: NewProject,
    bare: Hosts,
    safe: Path,
    kind: str,
) -> None:
    if kind == "adopted":
        ours = built(project, bare, KUBESPRAY, [HOST])
        run_all(ours, f"adopt {address(HOST)}")
    else:
        ours = project(members=members(HOST))
    reread(ours)["backup"] = stored_in(safe)
    ours.write()
    level = "cluster.settings.log-level"
    run_all(ours, "deploy", "backup", f"config {level} warn")
    lost = elsewhere(ours, safe / "lost", copied=True)
    with store_away(safe):
        run_all(lost, f"config {level} error", "deploy")
    reread(ours)["cluster"]["settings"]["log-level"] = "debug"
    ours.write()
    commit(ours.directory)

    ours.refuses(3, phrase("has not seen"), kind="stale-directory")
    ours.terminal("deploy", answers={phrase("Overwrite them?"): "mine"}).ok()
    assert "debug" in bare.sh(HOST, f"grep LOG_LEVEL {paths.CONF}")
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
