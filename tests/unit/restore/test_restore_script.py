"""files/restore.sh and clean-host.sh in a folder that stands for a host."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType

import pytest

from etcdops import paths
from etcdops.answers import Answers
from etcdops.etcd.etcdctl_output import View
from etcdops.etcd.restore_state import RestoreState
from etcdops.etcd.why_unhealthy import why_unhealthy
from etcdops.hosts.facts import parse_answers
from etcdops.restore import set_aside

ID = "20261122T211001Z-1f3c9a02"
SYSTEMCTL = """#!/bin/sh
case $1 in
show) echo loaded ;;
start) exit 1 ;;
is-enabled) [ -e "$ROOT/enabled" ] ;;
enable) : >"$ROOT/enabled" ;;
disable) rm -f "$ROOT/enabled" ;;
esac
"""


class Host:
    """A folder instead of the root folder, and a systemctl that only knows whether etcd
    is enabled."""

    def __init__(self, folder: Path, *names: str) -> None:
        self.root = folder / "root"
        for path in (
            "etc/etcd",
            "etc/systemd/system",
            "opt/etcd",
            "var/lib/etcd",
            "proc/net",
        ):
            (self.root / path).mkdir(parents=True)
        for name in ("tcp", "tcp6"):
            (self.root / "proc/net" / name).touch()
        (folder / "systemctl").write_text(SYSTEMCTL)
        (folder / "systemctl").chmod(0o755)
        self.env = {"PATH": f"{folder}:{os.environ['PATH']}", "ROOT": str(self.root)}
        self.script = self._in_root(
            paths.script("wal-folder", *(names or ("restore",)))
        )

    def _in_root(self, script: str) -> str:
        for place in (
            "/var/lib/etcd",
            "/etc/etcd",
            "/etc/systemd",
            "/usr/local/bin",
            "/proc/",
        ):
            script = script.replace(f" {place}", f" {self.root}{place}").replace(
                f"={place}", f"={self.root}{place}"
            )
        return script.replace("tar -C / ", f"tar -C {self.root} ").replace(
            '"/$each"', f'"{self.root}/$each"'
        )

    def run(
        self,
        *words: str,
        env: Mapping[str, str] = MappingProxyType({}),
        fails: bool = False,
        script: str = "",
    ) -> str:
        argv = ["sh", "-c", self._in_root(script) or self.script, "sh", *words]
        done = subprocess.run(
            argv,
            capture_output=True,
            text=True,
            env={**self.env, **env},
            timeout=60,
            check=False,
        )
        assert (done.returncode != 0) == fails, done.stderr
        return done.stdout

    def restores(self) -> RestoreState:
        return self.view().restore

    def view(self) -> View:
        script = paths.script("etcd-status")
        return parse_answers(self.run(script=script, env={"QUERIES": "", "WAIT": "1"}))

    def put(self, path: str, text: str) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def files(self) -> dict[str, str]:
        return {
            str(path.relative_to(self.root)): path.read_text()
            for path in self.root.rglob("*")
            if path.is_file()
        }

    def stage(self) -> Path:
        """The folder of a restore, before the data is swapped."""
        self.put(f"var/lib/etcd/restore-{ID}/new/default.etcd/db", "new")
        restore = self.root / f"var/lib/etcd/restore-{ID}"
        restore.chmod(0o700)
        return restore

    def swap_data(self) -> None:
        """Swap the data, and write the files that the new cluster gets."""
        self.stage()
        self.run("halt", ID)
        self.run("swap", ID)
        self.put("etc/etcd/etcd.conf", "new")
        self.put("etc/systemd/system/etcd.service", "new")
        self.put("etc/etcd/identity.json", "new")
        self.put("enabled", "")


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


MEMBER = {
    "var/lib/etcd/default.etcd/db": "old",
    "etc/etcd/etcd.conf": "old",
    "etc/etcd/identity.json": "old",
    "etc/systemd/system/etcd.service": "old",
    "enabled": "",
}
PREPARED = {"etc/etcd/etcd.conf": "old", "etc/systemd/system/etcd.service": "old"}
BEFORE = {
    "a member": MEMBER,
    "a member that does not start at boot": {
        key: value for key, value in MEMBER.items() if key != "enabled"
    },
    "a host that was prepared": PREPARED,
    "a fresh host": {},
}


@pytest.mark.parametrize("case", BEFORE)
def test_undo_restores_every_file(host: Host, case: str) -> None:
    for path, text in BEFORE[case].items():
        host.put(path, text)
    before = host.files()
    host.swap_data()
    assert host.files() != before
    assert host.restores().swapped == (ID,)
    host.run("undo", ID)
    assert host.files() == before
    assert host.restores() == RestoreState()


@pytest.mark.parametrize("case", BEFORE)
def test_restore_is_sealed_until_it_is_committed(host: Host, case: str) -> None:
    """Also if the commit was cut short before its last step.

    After that nothing is left of the restore.
    """
    for path, text in BEFORE[case].items():
        host.put(path, text)
    host.swap_data()
    host.run("release")
    assert host.restores().sealed == ()
    host.run("seal", ID)
    assert (host.restores().swapped, host.restores().sealed) == ((ID,), (ID,))
    (host.root / f"var/lib/etcd/restore-{ID}/swapping").unlink()
    assert (host.restores().unfinished, host.restores().sealed) == (ID, (ID,))
    host.run("commit", ID)
    state = host.restores()
    assert (state.unfinished, state.sealed) == ("", ())
    assert state.set_aside == ((ID,) if case.startswith("a member") else ())
    assert (*set_aside.parse(host.run(script=set_aside.SCRIPT)),) == state.set_aside
    # a second time, if the first run was cut short on another host
    host.run("seal", ID)
    host.run("commit", ID)
    assert host.restores() == state


def test_undo_deletes_nothing_if_the_old_configuration_is_unreadable(
    host: Host,
) -> None:
    for path, text in MEMBER.items():
        host.put(path, text)
    host.swap_data()
    (host.root / f"var/lib/etcd/restore-{ID}/old/host.tar").write_bytes(b"damaged")
    with pytest.raises(AssertionError):
        host.run("undo", ID)
    assert host.files()["etc/etcd/etcd.conf"] == "new"


@pytest.mark.parametrize("case", ["a member", "a fresh host"])
def test_old_data_stays_in_place_if_the_disk_is_full(host: Host, case: str) -> None:
    """/dev/full stands for the disk. It cannot be synced, so sync does nothing here."""
    for path, text in BEFORE[case].items():
        host.put(path, text)
    (host.stage() / "swapping").symlink_to("/dev/full")
    host.script = f"sync() {{ :; }}\n{host.script}"
    host.run("swap", ID, fails=True)
    assert host.files().get("var/lib/etcd/default.etcd/db") == BEFORE[case].get(
        "var/lib/etcd/default.etcd/db"
    )


def test_root_follows_nothing_that_the_user_etcd_can_make(host: Host) -> None:
    """Who is etcd on a host can write in /var/lib/etcd, and must not become root by
    that."""
    host.put("etc/shadow", "secret")
    (host.root / "var/lib/etcd/restoring.new").symlink_to(host.root / "etc/shadow")
    planted = host.stage()
    (planted / "swapping").write_text("nothing disabled\n")
    (planted / "old").mkdir()
    (host.root / "planted").touch()
    subprocess.run(
        ["tar", "-C", host.root, "-cf", planted / "old/host.tar", "planted"], check=True
    )
    (host.root / "planted").unlink()
    os.chown(planted, 65534, 65534)
    for step in ("undo", "seal", "commit", "swap"):
        host.run(step, ID, fails=True)
    assert not (host.root / "planted").exists()
    host.run("halt", ID)
    assert (host.root / "etc/shadow").read_text() == "secret"


def test_log_is_deleted_with_its_data_but_not_with_a_copy(host: Host) -> None:
    for name in ("default.etcd", "aside-copy/default.etcd", "aside-old/default.etcd"):
        log = host.root / f"wal/etcd-2026112{2 if 'old' in name else 3}T211001Z"
        log.mkdir(parents=True, exist_ok=True)
        folder = host.root / f"var/lib/etcd/{name}/member"
        folder.mkdir(parents=True)
        (folder / "log").symlink_to(log)
    for name in ("copy", "old"):
        host.run("drop", name)
    assert [path.name for path in (host.root / "wal").iterdir()] == [
        "etcd-20261123T211001Z"
    ]


def test_log_that_its_disk_has_no_room_for_is_deleted(host: Host) -> None:
    host.put("data/member/wal/0.wal", "log")
    host.script = f'mv() {{ echo >"$4.part"; return 1; }}\n{host.script}'
    host.run("put_log", f"{host.root}/data", f"{host.root}/wal", fails=True)
    assert len(list((host.root / "wal").glob("etcd-*/wal.part"))) == 1
    host.run("delete_data", f"{host.root}/data")
    assert list((host.root / "wal").iterdir()) == []


@pytest.mark.parametrize("last", ["release", "undo"])
def test_permission_to_start_survives_a_power_cut(host: Host, last: str) -> None:
    """The directory is synced after the file is deleted that keeps etcd from
    starting."""
    host.swap_data()
    host.script = (
        'sync() { [ -e "$ROOT/var/lib/etcd/restoring" ] || echo "synced $*"; }\n'
        + host.script
    )
    said = host.run(last, *([ID] if last == "undo" else []))
    assert said.splitlines()[-1:] == [f"synced -- {host.root}/var/lib/etcd"]


@pytest.mark.parametrize(
    ("argv", "runs"),
    [
        ("etcd", True),
        ("etcd --name drill --data-dir /x", False),
        ("etcd --name salvage --data-dir /x", False),
    ],
    ids=["the member", "a drill", "one that saves a stopped member"],
)
@pytest.mark.parametrize("script", ["restore", "clean-host"])
def test_only_the_member_itself_counts_as_running_etcd(
    tmp_path: Path, script: str, argv: str, runs: bool
) -> None:
    host = Host(tmp_path, script)
    host.put("proc/77/cmdline", argv.replace(" ", "\0") + "\0")
    (host.root / "proc/77/exe").symlink_to("/opt/etcd/3.6.16/etcd")
    words = (
        ("halt", ID)
        if script == "restore"
        else (ID, str(host.root / "etc/etcd/etcd.conf"))
    )
    if runs:
        with pytest.raises(AssertionError, match="an etcd still runs: pid "):
            host.run(*words)
    else:
        host.run(*words)


@pytest.mark.parametrize(
    ("id_", "message", "hints"),
    [
        ("recover", "inv recover was cut short", ["inv recover again"]),
        (
            ID,
            "a restore was cut short",
            [
                "inv restore-undo",
                "if it was inv recover, or a host is lost for good: inv recover again",
            ],
        ),
    ],
    ids=["a recovery", "a restore, or what a recovery swaps"],
)
def test_error_of_a_blocked_etcd_names_the_next_task(
    tmp_path: Path, id_: str, message: str, hints: list[str]
) -> None:
    host = Host(tmp_path)
    host.put("var/lib/etcd/restoring", f"{id_}\n")
    text = why_unhealthy("etcd01", Answers({"etcd01": host.view()})).text
    assert text.startswith(message)
    assert all(hint in text for hint in hints)
    assert ("restore-undo" in text) == (id_ != "recover")
