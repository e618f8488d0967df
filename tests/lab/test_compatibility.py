"""A cluster that an earlier release has built, on real hosts: this one runs it as it
finds it.

tests/compatibility/README.md says what is put there. A failure here is a cluster of a
user's that would be restarted, or not be understood, after an update.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.compatibility.interface import fields, missing
from tests.compatibility.stored import HERE, furnish, put_hosts, put_project
from tests.hosts import NAMES, Hosts, Project
from tests.lab.deployment import settled
from tests.lab.members import keep_certificates, let_in
from tests.phrases import phrase

# they may find something about the machine that the tests run on
LOOKS = {"doctor", "check"}
RELEASES = sorted(HERE.glob("stored-*"))
without_revocation_list = pytest.mark.parametrize(
    "release", [HERE / "stored-353b953"], ids=["353b953"], indirect=True
)


@pytest.fixture(
    scope="module", params=RELEASES, ids=lambda folder: folder.name.partition("-")[2]
)
def release(request: pytest.FixtureRequest) -> Path:
    """The folder of what a release has stored."""
    folder: Path = request.param
    return folder


@pytest.fixture(scope="module")
def old_cluster(
    release: Path, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> Project:
    """The folder that the cluster was run from; its members are on the hosts again, and
    started."""
    hosts.bare()
    project = Project(hosts, tmp_path_factory.mktemp("found"))
    put_project(release, project.folder)
    furnish(project)
    put_hosts(release, project)
    timers = "$(cd /etc/systemd/system/timers.target.wants && echo etcdops-*)"
    hosts.each(f"systemctl daemon-reload && systemctl start {timers}")  # as at boot
    project.inv("start").ok()
    return project  # whoever uses the hosts next makes them bare


def test_deploy_restarts_nobody(old_cluster: Project) -> None:
    """It only adds what that release did not have, such as the record of times."""
    pids = old_cluster.hosts.each("pidof etcd")
    old_cluster.inv("deploy").ok()
    assert old_cluster.hosts.each("pidof etcd") == pids
    assert set(
        old_cluster.hosts.each("systemctl is-active etcdops-times.timer").values()
    ) == {"active"}
    settled(old_cluster)


def test_documents_have_the_fields_that_they_had(
    old_cluster: Project, release: Path
) -> None:
    """The unit that the earlier release has put on the hosts makes a backup first, with
    the program that `deploy` has replaced: ``status`` is to know of it."""

    def is_backed_up() -> bool:
        """It makes none where its etcd gives no answer at once."""
        old_cluster.hosts.each("systemctl start etcdops-backup.service")
        return old_cluster.inv("status").code == 0

    old_cluster.hosts.eventually(is_backed_up)
    then = json.loads(
        (HERE / f"interface-{release.name.partition('-')[2]}.json").read_text()
    )["fields"]
    broken = {}
    for words, recorded in then.items():
        done = old_cluster.inv(*words.split(), "--json")
        assert done.code in ({0, 5} if words in LOOKS else {0}), done
        broken[words] = missing(recorded, fields(done.json()))
    assert {words: names for words, names in broken.items() if names} == {}


def test_certificates_are_replaced_without_a_restart(old_cluster: Project) -> None:
    before = old_cluster.hosts.each(
        "systemctl show -P MainPID etcd; sha256sum /etc/etcd/ssl/server.pem"
    )
    old_cluster.inv("rotate-certs").ok()
    after = old_cluster.hosts.each(
        "systemctl show -P MainPID etcd; sha256sum /etc/etcd/ssl/server.pem"
    )
    for name in NAMES:
        (pid, old), (same, new) = before[name].splitlines(), after[name].splitlines()
        assert (pid, old != new) == (same, True), name
    old_cluster.inv("health").ok()


def test_its_backup_is_restored(old_cluster: Project) -> None:
    """Since that backup one key was changed and one deleted; a restore that nobody has
    confirmed is refused."""
    # a name begins with its time
    backup = min(path.stem for path in old_cluster.folder.glob("backups/*.json"))
    assert old_cluster.inv("get", "/school/class/name").ok().lines == ["selene"]
    old_cluster.inv("restore", backup).failed(3)
    assert "no-terminal" in old_cluster.refusal_kinds()
    old_cluster.inv("restore", backup, "--yes").ok()
    assert old_cluster.inv("get", "/school/class/name").ok().lines == ["helios"]
    assert old_cluster.inv("get", "/school/class/room").ok().lines == ["12"]
    settled(old_cluster)


@pytest.mark.slow
@without_revocation_list
def test_the_first_revocation_gives_its_members_a_list(old_cluster: Project) -> None:
    """They have none, so this restarts them."""
    process = "systemctl show -P MainPID etcd"
    old_cluster.inv("deploy").ok()  # if no test before has brought the new timers
    old_cluster.inv("client.add", "shop", "--prefix=/shop/").ok()
    before = old_cluster.hosts.each(process)
    settled(old_cluster)
    assert old_cluster.hosts.each(process) == before
    done = old_cluster.inv("client.revoke", "shop", "--yes").ok()
    assert phrase(f"{', '.join(NAMES)} refuse its certificate") in done.stdout
    assert not before.items() & old_cluster.hosts.each(process).items()
    settled(old_cluster)


@pytest.mark.slow
@without_revocation_list
def test_a_removed_member_is_shut_out_after_a_restart(old_cluster: Project) -> None:
    """The others were started without a list.

    The run names them, and deploy restarts them.
    """
    hosts, others, process = (
        old_cluster.hosts,
        ["etcd01", "etcd02"],
        "systemctl show -P MainPID etcd",
    )
    keep_certificates(hosts, "etcd03")
    before = hosts.each(process, others)
    done = old_cluster.inv("remove-member", "etcd03", "--yes").ok()
    assert hosts.each(process, others) == before
    assert phrase(f"still give access to {', '.join(others)}") in done.stderr
    assert "inv deploy" in done.stderr
    # with two members, none could restart
    old_cluster.inv("add-member", "etcd03", "--address=198.18.40.103").ok()
    old_cluster.inv("deploy").ok()
    assert not before.items() & hosts.each(process, others).items()
    assert let_in(old_cluster, "etcd03") == []
    settled(old_cluster)
