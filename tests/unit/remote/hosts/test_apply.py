"""Tests for the stream that is sent to a host, and for reporting a failed start."""

import base64
import hashlib
import io
import os
import signal
import subprocess
import tarfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, cast

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import HostError
from etcdops.formats.etcd.releases import Archive
from etcdops.remote.hosts.apply import NOT_READY, _tar_stream, control_etcd
from etcdops.remote.hosts.resources import (
    ETCD_OWNER,
    Change,
    DaemonReload,
    Directory,
    Enabled,
    File,
    Release,
    Resource,
    Symlink,
    User,
)
from etcdops.remote.ssh import CommandResult

pytestmark = pytest.mark.linux

SECRET = b"-----BEGIN PRIVATE KEY-----\n"
PEM = File(paths.SERVER, SECRET, 0o600, ETCD_OWNER)


def changes(*resources: Resource) -> list[Change]:
    return [Change(resource, "new") for resource in resources]


def sent(
    resources: Sequence[Resource], archive: Archive | None = None
) -> dict[str, bytes]:
    """Return the files in the tar stream for ``resources``, by name."""
    stream = b"".join(_tar_stream(changes(*resources), archive, "3.6.16", None))
    with tarfile.open(fileobj=io.BytesIO(stream)) as tar:
        names = tar.getnames()
        assert len(names) == len(set(names))
        assert {entry.mode for entry in tar} == {0o600}
        return {
            name: content.read() for name in names if (content := tar.extractfile(name))
        }


def archive(directory: Path, size: int) -> Archive:
    path = directory / "etcd.tar.gz"
    path.write_bytes(bytes(range(256)) * (size // 256) + bytes(size % 256))
    return Archive("3.6.16", "amd64", path, 64 * "a", size)


MANIFEST: dict[str, tuple[Resource, str]] = {
    "user": (User(), "user\n"),
    "directory": (
        Directory("/etc/etcd/ssl", 0o750, "root:etcd"),
        "dir\t750\troot:etcd\t/etc/etcd/ssl\n",
    ),
    "file": (PEM, "file\t600\tetcd:etcd\t/etc/etcd/ssl/server.pem\tf0\n"),
    "etcd.conf is checked against the etcd it is for": (
        File(paths.CONF, b"x"),
        "file\t644\troot:root\t/etc/etcd/etcd.conf\tf0\nsettings\t/etc/etcd/etcd.conf\t3.6.16\n",
    ),
    "link": (Symlink(paths.CURRENT, "3.6.16"), "link\t3.6.16\t/opt/etcd/current\n"),
    "reload": (DaemonReload(), "reload\n"),
    "enable": (Enabled(), "enable\n"),
}


@pytest.mark.parametrize(("resource", "line"), MANIFEST.values(), ids=MANIFEST.keys())
def test_manifest_describes_each_resource(resource: Resource, line: str) -> None:
    assert sent([resource])["manifest"].decode() == line


def test_manifest_lists_the_binaries_of_a_release(tmp_path: Path) -> None:
    files = sent([Release("3.6.16")], archive(tmp_path, 700))
    top = "etcd-v3.6.16-linux-amd64"
    assert (
        files["manifest"].decode()
        == f"release\t3.6.16\t{64 * 'a'}\t{top}/etcd {top}/etcdctl {top}/etcdutl\n"
    )


def test_manifest_has_no_empty_field(tmp_path: Path) -> None:
    """With a tab in IFS, `read` treats consecutive tabs as one separator."""
    resources = [resource for resource, _ in MANIFEST.values()]
    manifest = sent([*resources, Release("3.6.16")], archive(tmp_path, 1))[
        "manifest"
    ].decode()
    assert "\t\t" not in manifest
    assert "\t\n" not in manifest


def test_manifest_keeps_order_and_content() -> None:
    unit = File(paths.UNIT, b"unit")
    files = sent(
        [User(), PEM, Symlink(paths.SERVER_KEY, "server.pem"), unit, DaemonReload()]
    )
    steps = [line.split("\t") for line in files["manifest"].decode().splitlines()]
    assert [step[0] for step in steps] == ["user", "file", "link", "file", "reload"]
    assert (files[steps[1][4]], files[steps[3][4]]) == (SECRET, b"unit")
    assert SECRET not in files["manifest"]


def test_empty_file_is_sent() -> None:
    assert sent([File("/etc/etcd/x", b"")])["f0"] == b""


@pytest.mark.parametrize("size", [1, 511, 512, 513, (1 << 18) + 1], ids=str)
def test_tar_reads_the_stream_with_a_release(size: int, tmp_path: Path) -> None:
    parcel = archive(tmp_path, size)
    told: list[tuple[int, int]] = []
    parts = list(
        _tar_stream(
            changes(PEM, Release("3.6.16")),
            parcel,
            "3.6.16",
            lambda done, total: told.append((done, total)),
        )
    )
    done = subprocess.run(
        ["tar", "-xf", "-", "-C", tmp_path], input=b"".join(parts), capture_output=True
    )
    assert (done.returncode, done.stderr) == (0, b"")
    assert (tmp_path / "release").read_bytes() == parcel.path.read_bytes()
    assert (tmp_path / "f0").read_bytes() == SECRET
    assert max(map(len, parts)) <= 1 << 18
    assert told[-1] == (size, size)
    assert sorted(told) == told


def put_binaries(directory: Path) -> None:
    directory.mkdir(parents=True)
    for program in ("etcd", "etcdctl", "etcdutl"):
        (directory / program).write_text(
            f"#!/bin/sh\necho etcd Version: 3.6.16 # {directory.name}\n"
        )


def install_release(top: Path) -> str:
    """Install ``top`` under opt/ next to it, and return the digest of its archive."""
    parcel = top.with_name("etcd.tar.gz")
    subprocess.run(["tar", "-czf", parcel, "-C", top.parent, top.name], check=True)
    digest = hashlib.sha256(parcel.read_bytes()).hexdigest()
    made = Archive("3.6.16", "amd64", parcel, digest, parcel.stat().st_size)
    stream = b"".join(_tar_stream(changes(Release("3.6.16")), made, "3.6.16", None))
    script = host_scripts.APPLY.text.replace("/opt", f"{top.parent}/opt")
    done = subprocess.run(
        ["sh", "-c", script], input=stream, capture_output=True, timeout=60
    )
    assert (done.returncode, done.stderr) == (0, b"")
    return digest


@pytest.mark.parametrize(
    "left",
    [("3.6.16.etcdops-old",), ("3.6.16", "3.6.16.etcdops-old")],
    ids=["before", "after"],
)
@pytest.mark.parametrize("is_ours", [True, False])
def test_release_is_replaced_after_a_killed_run(
    tmp_path: Path, left: tuple[str, ...], is_ours: bool
) -> None:
    """The run was killed before or after it renamed the new release into place."""
    releases, top = tmp_path / "opt/etcd", tmp_path / "etcd-v3.6.16-linux-amd64"
    for directory in (top, *(releases / name for name in left)):
        put_binaries(directory)
        if is_ours:
            (directory / "archive.sha256").write_text("old\n")
    digest = install_release(top)
    assert [path.name for path in releases.iterdir()] == ["3.6.16"]
    assert (releases / "3.6.16/etcd").read_text() == (top / "etcd").read_text()
    assert (releases / "3.6.16/archive.sha256").read_text() == f"{digest}\n"
    is_shared = "3.6.16" in left and not is_ours
    assert (releases / "3.6.16/before-etcdops/etcd").exists() == is_shared


def test_repeated_merge_keeps_the_files_of_the_other_installation(
    tmp_path: Path,
) -> None:
    shared, top = tmp_path / "opt/etcd/3.6.16", tmp_path / "etcd-v3.6.16-linux-amd64"
    put_binaries(shared)
    put_binaries(top)
    original = (shared / "etcd").read_text()
    (shared / "db").write_text("their data")
    for _ in range(2):
        install_release(top)
        assert (shared / "etcd").read_text() == (top / "etcd").read_text()
        assert (shared / "before-etcdops/etcd").read_text() == original
        assert (shared / "db").read_text() == "their data"


def test_archive_is_sent_only_with_a_release(tmp_path: Path) -> None:
    assert sent([PEM], archive(tmp_path, 700)).keys() == {"manifest", "f0"}


@pytest.mark.parametrize(
    "resource", [Release("3.6.16"), File(paths.SERVER, None)], ids=["release", "file"]
)
def test_missing_content_is_an_error(resource: Resource) -> None:
    with pytest.raises(AssertionError):
        list(_tar_stream(changes(resource), None, "3.6.16", None))


def ended(rc: int, stdout: str = "", stderr: str = "") -> CommandResult:
    return CommandResult(rc, stdout, stderr, seconds=0.1)


class Host:
    """A fake host that records service script calls and returns ``done``."""

    name = "etcd01"

    def __init__(self, done: CommandResult) -> None:
        self.done = done
        self.asked: list[tuple[tuple[str, ...], dict[str, Any]]] = []

    def run(self, script: str, *args: str, **options: Any) -> CommandResult:
        if script != host_scripts.SERVICE:
            return ended(0)  # no details about the failure
        self.asked.append((args, options))
        return self.done


@pytest.mark.parametrize(
    ("unit_type", "is_ready"), [("notify\n", True), ("simple\n", False), ("", False)]
)
def test_start_implies_readiness_only_for_a_notify_unit(
    unit_type: str, is_ready: bool
) -> None:
    host = Host(ended(0, unit_type))
    assert control_etcd(cast(Any, host), "start", seconds=30) is is_ready
    ((args, options),) = host.asked
    assert args == ("start", "30")
    # systemctl must time out first, so that the script can still report the reason.
    assert options["timeout"] > 30


@pytest.mark.parametrize(
    ("action", "done", "said"),
    [
        (
            "restart",
            ended(NOT_READY, "not ready after 30 s\n"),
            "etcd did not come back: not ready after 30 s",
        ),
        (
            "stop",
            ended(1, "", "Failed to stop etcd.service\n"),
            "etcd did not stop: Failed to stop etcd.service",
        ),
    ],
)
def test_failed_restart_or_stop_is_reported_with_its_cause(
    action: str, done: CommandResult, said: str
) -> None:
    with pytest.raises(HostError) as caught:
        control_etcd(cast(Any, Host(done)), action, seconds=30)
    assert (caught.value.message, caught.value.host) == (said, "etcd01")
    assert caught.value.hint.startswith("on the host: `journalctl -u etcd -e`")
    assert ("cluster.start_timeout" in caught.value.hint) == ("not ready" in said)


def test_systemd_retry_does_not_hide_why_the_start_failed() -> None:
    log = base64.b64encode(b"panic: invalid database").decode()
    facts = {"ActiveState": "activating", "files": "9 1024", "journal": log}
    report = "".join(f"service\t{name}\t{value}\n" for name, value in facts.items())

    class Retrying(Host):
        def run(self, script: str, *args: str, **options: Any) -> CommandResult:
            return ended(1) if args else ended(0, report)

    with pytest.raises(HostError) as caught:
        control_etcd(cast(Any, Retrying(ended(1))), "start", seconds=30)
    assert caught.value.message == (
        "etcd did not start: its data is damaged (panic: invalid database)"
    )
    assert caught.value.hint == "for the repair steps: `inv status`"


@pytest.mark.parametrize("log", [b"", b"panic: limit is too low"])
def test_failed_restart_names_every_drop_in_once(log: bytes) -> None:
    report = f"service\tjournal\t{base64.b64encode(log).decode()}\n"
    report += "service\tdrop_in\t/a.conf\nservice\tdrop_in\t/b.conf\n"

    class Overridden(Host):
        def run(self, script: str, *args: str, **options: Any) -> CommandResult:
            return ended(1) if args else ended(0, report)

    with pytest.raises(HostError) as caught:
        control_etcd(cast(Any, Overridden(ended(1))), "restart", seconds=30)
    message = caught.value.message
    assert message.count("/a.conf") == message.count("/b.conf") == 1


def test_overwritten_file_is_saved_and_recorded_before_it_is_replaced(
    tmp_path: Path,
) -> None:
    """A run that is killed between two renames must not lose the operator's file."""
    conf = tmp_path / "etc/etcd/notes.conf"
    conf.parent.mkdir(parents=True)
    conf.write_text("the operator's")
    ours = File(str(conf), b"ours", 0o644, f"{os.getuid()}:{os.getgid()}")
    stream = b"".join(_tar_stream(changes(ours), None, "3.6.16", None))
    script = host_scripts.APPLY.text
    for directory in ("/opt", "/etc/etcd"):
        script = script.replace(directory, f"{tmp_path}{directory}")
    die_after_replacing = (
        f'mv() {{ command mv "$@"; [ "$4" != {conf} ] || kill -9 $$; }}\n'
    )
    done = subprocess.run(
        ["sh", "-c", die_after_replacing + script], input=stream, timeout=60
    )
    assert (done.returncode, conf.read_text()) == (-signal.SIGKILL, "ours")
    (copy,) = conf.parent.glob("notes.conf.before-*Z")
    assert copy.read_text() == "the operator's"
    digest = hashlib.sha256(b"ours").hexdigest()
    assert digest in (conf.parent / "written.sha256").read_text()


def test_signal_does_not_separate_a_certificate_from_its_key(tmp_path: Path) -> None:
    pair = [tmp_path / "server.pem", tmp_path / "server-key.pem"]
    owner = f"{os.getuid()}:{os.getgid()}"
    files = [File(str(path), b"new", 0o600, owner) for path in pair]
    stream = b"".join(_tar_stream(changes(*files), None, "3.6.16", None))
    script = host_scripts.APPLY.text
    for directory in ("/opt", "/etc/etcd"):
        script = script.replace(directory, f"{tmp_path}{directory}")
    interrupt = (
        'mv() { command mv "$@"; for s in HUP INT TERM PIPE; do kill -$s $$; done; }\n'
    )
    subprocess.run(["sh", "-c", interrupt + script], input=stream, timeout=60)
    assert [path.read_text() for path in pair] == ["new", "new"]
