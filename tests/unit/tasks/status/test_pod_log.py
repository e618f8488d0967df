"""Logs, binaries and hints for an etcd pod that kubeadm manages."""

import gzip
import json
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from etcdops import host_scripts, paths
from etcdops.cli.program import Inv
from etcdops.formats.etcd import runtime
from etcdops.remote.hosts.runtime_support import adapt_hint
from etcdops.remote.hosts.script_report import Report
from etcdops.tasks.adopt.keep_binaries import keep_binaries
from etcdops.tasks.status import slow_requests
from etcdops.tasks.status.logs import FOLLOW_POD
from tests.support.builders.cluster_state import VERSION, address
from tests.support.fakes.hosts import FakeHost, FakeHosts

pytestmark = pytest.mark.linux

LOGS = f"/var/log/pods/kube-system_etcd-etcd01_{'0a' * 16}/etcd"
SLOW = {
    "level": "warn",
    "msg": "request stats",
    "remote": "10.0.0.5:4711",
    "request content": 'key:"/registry/pods/a" ',
}


def line(minute: int, **fields: str) -> str:
    """Return a log line as containerd writes it on a host in UTC+1."""
    said = {"level": "info", "ts": f"2026-12-20T13:{minute}:02.5Z", **fields}
    text = json.dumps(said, separators=(",", ":"))
    return f"2026-12-20T14:{minute}:02.123456789+01:00 stderr F {text}\n"


@pytest.fixture
def host(
    fake_hosts: FakeHosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> FakeHost:
    member = f"{{name: etcd01, address: {address('etcd01')}}}"
    text = f"cluster: {{name: test, version: {VERSION}}}\nmembers: [{member}]\n"
    (tmp_path / "config.yaml").write_text(text)
    monkeypatch.setenv("ETCDOPS_CONFIG", str(tmp_path / "config.yaml"))
    monkeypatch.setattr(sys, "argv", ["inv"])
    host = fake_hosts["etcd01"]
    host.put(paths.ADOPTED, f"MANAGER=kubeadm\nDATA_DIR={paths.STATE_DIR}\n")
    return host


def inv(capsys: Any, *words: str) -> Any:
    with suppress(SystemExit):
        Inv().run(["inv", *words])
    return capsys.readouterr()


def test_logs_reads_all_files_of_the_pod(host: FakeHost, capsys: Any) -> None:
    older = f"{LOGS}/0.log.20261220-141000.gz"
    host.put(older)
    host.path(older).write_bytes(gzip.compress(line(10, msg="one").encode()))
    os.utime(host.path(older), (0, 0))
    host.put(f"{LOGS}/0.log", line(20, msg="two") + line(30, level="warn", msg="three"))
    assert inv(capsys, "logs").out.splitlines() == [
        "2026-12-20T13:10:02Z  etcd01  info  one",
        "2026-12-20T13:20:02Z  etcd01  info  two",
        "2026-12-20T13:30:02Z  etcd01  warn  three",
    ]
    for flag in ("--errors", "--lines=1", "--since=2026-12-20 13:25 UTC"):
        assert inv(capsys, "logs", flag).out.split("  ")[1:] == [
            "etcd01",
            "warn",
            "three\n",
        ]


@pytest.mark.timeout(30)
def test_follow_continues_after_a_pod_restart(tmp_path: Path) -> None:
    directory = tmp_path / LOGS.lstrip("/")
    directory.mkdir(parents=True)
    (directory / "9.log").write_text("old\nnewest\n")
    script = FOLLOW_POD.text.replace("/var/log", f"{tmp_path}/var/log")
    argv = ["sh", "-c", script, "sh", "", "--lines=1"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as tail:
        assert tail.stdout.readline() == b"newest\n"
        (directory / "10.log").write_text("first\nsecond\n")
        assert tail.stdout.readline() == b"first\n"


def test_missing_pod_log_is_reported(
    host: FakeHost, fake_hosts: FakeHosts, capsys: Any
) -> None:
    assert "no log of etcd in /var/log/pods" in inv(capsys, "logs").err
    assert "cannot read the log" in slow(fake_hosts)


def slow(fake_hosts: FakeHosts) -> Any:
    program = host_scripts.SLOW_REQUESTS.with_variables(
        SLOW_SINCE="@1797772500"
    )  # 13:15 UTC
    said = fake_hosts.run().fleet["etcd01"].run(program).stdout
    return slow_requests.parse(Report(said))


def test_slow_requests_are_read_from_the_pod_log(
    host: FakeHost, fake_hosts: FakeHosts
) -> None:
    host.put(f"{LOGS}/0.log", "".join(line(minute, **SLOW) for minute in (10, 20, 30)))
    assert slow(fake_hosts) == {("10.0.0.5", "/registry/pods/"): 2}


def test_status_reports_why_the_pod_exits(host: FakeHost, capsys: Any) -> None:
    manifest = "/etc/kubernetes/manifests/etcd.yaml"
    host.put(manifest, "      path: /srv/etcd\n")
    assert "is not running" in inv(capsys, "status").err
    host.put(manifest, f"      path: {paths.STATE_DIR}\n")
    assert "its data directory is empty" in inv(capsys, "status").err
    host.put(f"{paths.STATE_DIR}/member/wal/0.wal")
    host.put(
        f"{LOGS}/3.log", line(10, level="panic", msg="x", error="invalid database")
    )
    said = inv(capsys, "status").err
    assert "its data is damaged (x: invalid database)" in said
    assert "inv restore " in said
    host.put(f"{LOGS}/4.log", line(11, level="fatal", msg="no such flag"))
    said = inv(capsys, "status").err
    assert "fails to start: no such flag" in said
    assert "crictl ps" in said
    for number in (3, 4):  # these logs predate the restored pod manifest
        os.utime(host.path(f"{LOGS}/{number}.log"), (0, 0))
    host.put(manifest)
    assert "is not running" in inv(capsys, "status").err


def test_hints_do_not_suggest_tasks_refused_for_kubeadm() -> None:
    pods = runtime.parse({"MANAGER": "kubeadm"})
    hint = "free some space; then inv start"
    assert adapt_hint(hint, runtime.MANAGED_UNIT) == hint
    assert adapt_hint(hint, pods) == f"free some space; {pods.advice}"
    for allowed in ("inv restore latest", "inv deploy --from-kubeadm", "inv logs"):
        assert adapt_hint(allowed, pods) == allowed


@pytest.mark.parametrize("has_etcdutl", [True, False])
def test_binaries_are_copied_out_of_the_container(
    host: FakeHost, fake_hosts: FakeHosts, capsys: Any, has_etcdutl: bool
) -> None:
    for name in ("etcd", "etcdctl", "etcdutl")[: 2 + has_etcdutl]:
        host.put(f"/mnt/image/{name}", f"#!/bin/sh\necho 'etcd Version: {VERSION}'\n")
        host.path(f"/mnt/image/{name}").chmod(0o755)
    found = host_scripts.KEEP_BINARIES.text.replace("$(member_programs)", "/mnt/image")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(host_scripts, "KEEP_BINARIES", found)
        keep_binaries(fake_hosts.run().only(["etcd01"]), VERSION)
    assert (f"/opt/etcd/{VERSION}/etcdutl" in host.files()) == has_etcdutl
    assert ("would first download" in capsys.readouterr().err) != has_etcdutl
