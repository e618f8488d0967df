"""The host scripts that move a member's data are durable, and safe to repeat."""

import io
import re
import shutil
import tarfile
from itertools import pairwise, takewhile
from pathlib import PurePath

import pytest

from etcdops import host_scripts
from etcdops.errors import HostError
from etcdops.paths import ROOT
from etcdops.remote.ssh import Host
from etcdops.tasks.restore.host_steps import step
from tests.support.fakes.hosts import FakeHost, FakeHosts

pytestmark = pytest.mark.linux

ID = "20261122T211001Z-1f3c9a02"
RESTORE = f"/var/lib/etcd/restore-{ID}"
STAGED = {
    "/etc/etcd/etcd.conf": "old",
    "/etc/etcd/identity.json": "old",
    "/var/lib/etcd/default.etcd/db": "old",
    f"{RESTORE}/new/default.etcd/db": "new",
}
# The earlier steps, the step under test, and the step with which a second run goes on.
SCENARIOS = [
    ("", "halt", "halt"),
    ("halt", "swap", "undo"),
    ("halt swap", "undo", "undo"),
    ("halt swap release", "undo", "undo"),
    ("halt swap release seal", "commit", "commit"),
]

# Runs a program and logs the call. Kills the script after call number /run/limit.
TRACE = """
name=${0##*/}
[ "$1" != --version ] || exit 0
[ "$name" = sync ] || "$FAKE/real/$name" "$@" || exit
case $* in *"$FAKE/active"*) exit ;; esac # a call by the fake systemctl
echo "${PWD:-/} $name $*" >>/run/calls
read -r limit </run/limit
[ "$(wc -l </run/calls)" != "$limit" ] || kill -9 0
"""


class Member:
    """A fake host with a staged restore, on which the ``earlier`` steps have run."""

    def __init__(self, hosts: FakeHosts, earlier: str, traced: str) -> None:
        self.host: FakeHost = hosts["etcd01"]
        self._ssh: Host = hosts.run().fleet["etcd01"]
        for path, text in STAGED.items():
            self.host.put(path, text)
        self.host.path(RESTORE).chmod(0o700)
        for name in earlier.split():
            self.run(name)
        self._root = self.host.path("/")
        self._saved = shutil.copytree(self._root, self._root.with_name("saved"))
        for program in traced.split():
            self.host.program(program, TRACE)

    def reset(self) -> None:
        shutil.rmtree(self._root)
        shutil.copytree(self._saved, self._root)

    def run(self, name: str, killed_after: int = 0) -> list[str]:
        """Run a step, and return the traced calls."""
        self.host.put("/run/calls")
        self.host.put("/run/limit", f"{killed_after}\n")
        if name == "clean":
            self._ssh.run(host_scripts.CLEAN_HOST, ID, "/etc/etcd/etcd.conf")
        else:
            step(self._ssh, name, ID)
        return self.host.path("/run/calls").read_text().splitlines()


@pytest.mark.parametrize(("earlier", "tested", "following"), SCENARIOS)
def test_killed_step_leads_to_the_same_files(
    fake_hosts: FakeHosts, earlier: str, tested: str, following: str
) -> None:
    member = Member(fake_hosts, earlier, traced="mkdir mv rm")
    calls = member.run(tested)
    if following != tested:
        member.run(following)
    expected = member.host.files()
    for number, call in enumerate(calls, 1):
        member.reset()
        with pytest.raises(HostError):
            member.run(tested, killed_after=number)
        member.run(following)
        assert member.host.files() == expected, f"killed after {call}"


def test_killed_cleanup_of_a_removed_member_keeps_its_data(
    fake_hosts: FakeHosts,
) -> None:
    member = Member(fake_hosts, "", traced="mkdir mv sync")
    for number, call in enumerate(member.run("clean"), 1):
        member.reset()
        with pytest.raises(HostError):
            member.run("clean", killed_after=number)
        member.run("clean")
        files = member.host.files()
        assert files[f"/var/lib/etcd/aside-{ID}/default.etcd/db"] == "old", call
        assert "/etc/etcd/etcd.conf" not in files, call


@pytest.mark.parametrize(
    ("earlier", "tested"), [*(scenario[:2] for scenario in SCENARIOS), ("", "clean")]
)
def test_finished_step_has_synced_var_lib_etcd(
    fake_hosts: FakeHosts, earlier: str, tested: str
) -> None:
    """Its entries determine whether etcd starts after a power cut, and with what."""
    member = Member(fake_hosts, earlier, traced="mv rm sync")
    home = member.host.path("/var/lib/etcd")
    unsynced = []
    for call in member.run(tested):
        directory, program, *words = call.split()
        paths = [PurePath(directory, word) for word in words if word[0] != "-"]
        if program != "sync":
            unsynced += [path for path in paths if path.parent == home]
        elif "-f" in words or home in paths:
            unsynced.clear()
    assert unsynced == []


@pytest.mark.parametrize(
    ("earlier", "tested", "marker"),
    [
        ("halt", "swap", "swapping"),
        ("halt swap release", "seal", "sealed"),
        ("halt swap release", "undo", "served"),
    ],
)
def test_marker_is_synced_before_anything_moves(
    fake_hosts: FakeHosts, earlier: str, tested: str, marker: str
) -> None:
    calls = Member(fake_hosts, earlier, traced="mv sync").run(tested)
    syncs = takewhile(lambda call: " mv " not in call, calls)
    assert any({marker, "."} <= set(call.split()) for call in syncs)


@pytest.mark.parametrize(
    ("earlier", "tested"),
    [("halt swap", "undo"), ("halt swap release seal", "commit"), ("", "clean")],
)
def test_copies_are_synced_before_their_source_is_deleted(
    fake_hosts: FakeHosts, earlier: str, tested: str
) -> None:
    calls = Member(fake_hosts, earlier, traced="cp rm sync tar").run(tested)
    programs = [call.split()[1] for call in calls]
    after_copies = [
        after for before, after in pairwise(programs) if before in ("cp", "tar")
    ]
    assert after_copies[-1] == "sync"


def test_swap_syncs_the_old_configuration_before_its_marker(
    fake_hosts: FakeHosts,
) -> None:
    syncs = Member(fake_hosts, "halt", traced="sync").run("swap")
    earlier = takewhile(lambda call: "swapping" not in call, syncs)
    assert any({"old/host.tar", "old"} <= set(call.split()) for call in earlier)


def test_apply_syncs_the_directory_of_each_renamed_path(fake_hosts: FakeHosts) -> None:
    host = Member(fake_hosts, "", traced="mv sync").host
    host.put("/run/limit", "0\n")
    link = host.path("/etc/etcd/link")
    manifest = f"link\tetcd.conf\t{link}\n".encode()
    entry = tarfile.TarInfo("manifest")
    entry.size = len(manifest)
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as tar:
        tar.addfile(entry, io.BytesIO(manifest))
    fake_hosts.run().fleet["etcd01"].run(host_scripts.APPLY, stdin=stream.getvalue())
    _, rename, later = host.path("/run/calls").read_text().rpartition(" mv ")
    assert rename and str(link.parent) in later.split()


SYNC = re.compile(r"\b(to_disk|sync -f) ")
RENAME_OF_NEW_FILE = re.compile(r'\bmv -\w+ (-- )?"?(\S*new|\$work/\w+)"? ')
EXEMPT = {
    'apply.sh: mv -fT -- "$new"': "the caller has synced every staged file",
    "follow-wal.sh": "its next round writes the file again",
    "lock.sh": "the file is in /run",
    "metrics.sh": "its next run writes the file again",
    "takeover.sh": "a later function syncs the entire file system",
}


def test_every_script_syncs_before_and_after_it_renames_a_new_file() -> None:
    """This reads the source, because some of the scripts need a real host."""
    unsynced = []
    for script in (ROOT / "files").rglob("*.sh"):
        # A command that runs in the background may not have finished.
        code = re.sub(r"(?m)(^| )#.*|^.* &( #.*)?$", "", script.read_text())
        for block in re.split(r"(?m)^\}$|^\w+\(\) \{", code):
            for rename in RENAME_OF_NEW_FILE.finditer(block):
                sides = block[: rename.start()], block[rename.end() :]
                if not all(map(SYNC.search, sides)):
                    unsynced.append(f"{script.name}: {rename[0]}")
    unexplained = [entry for entry in unsynced if not entry.startswith(tuple(EXEMPT))]
    assert unexplained == [], "call to_disk, or give a reason in EXEMPT"
