"""deploy --from-kubeadm: which pods can move, and when an API server is ready."""

import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from ruamel.yaml import YAML

from etcdops import paths
from etcdops.errors import Unhealthy
from etcdops.formats.etcd import runtime
from etcdops.formats.etcd.runtime import KubeadmPods
from etcdops.remote.hosts.facts import PathFact
from etcdops.remote.runs.run import Run
from etcdops.tasks.adopt import migrate_from_kubeadm
from etcdops.tasks.adopt.migrate_from_kubeadm import (
    external_etcd_command,
    kubeadm_pki_dir,
    migration_refusals,
    not_ready_reason,
)
from tests.support.builders.cluster_state import VERSION, config, serving, three
from tests.support.fakes.fleet import FakeFleet

pytestmark = pytest.mark.linux

POD = KubeadmPods(manager="kubeadm", data_dir=paths.STATE_DIR, version=VERSION)
IN_POD = "/usr/local/bin/etcd"
LINK = PathFact("link", 0o777, "root:root", target="/data/etcd")


@pytest.mark.parametrize(
    ("known", "members", "why"),
    [
        ({}, 3, ""),
        ({}, 1, ""),
        ({}, 2, "writes stop while one of them moves"),
        ({"runtime": replace(POD, data_dir="/data")}, 3, "its data is in /data, but"),
        ({"paths": {paths.STATE_DIR: LINK}}, 3, "its data is in /data/etcd, but"),
        ({"runtime": replace(POD, version="3.6.4")}, 3, f"its release to {VERSION}"),
    ],
)
def test_pods_that_cannot_be_migrated_are_refused(
    known: dict[str, Any], members: int, why: str
) -> None:
    facts = replace(serving(runtime=POD, executable=IN_POD), **known)
    reasons = [reason.message for reason in migration_refusals(facts, members)]
    assert len(reasons) == bool(why)
    assert why in "".join(reasons)


def test_no_member_leaves_its_pod_while_another_one_is_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """deploy would start the stopped member as a service and could not roll back."""

    def wait(run: Run, **_: object) -> None:
        raise Unhealthy("etcd03: etcd (run by kubeadm) is not responding")

    pods = three(lambda name: serving(name, runtime=POD, executable=IN_POD))
    fleet = FakeFleet()
    monkeypatch.setattr(
        fleet,
        "_result",
        lambda work, name: (
            pods[name] if work is migrate_from_kubeadm.read_facts else ""
        ),
    )
    monkeypatch.setattr(migrate_from_kubeadm.health_gate, "wait_healthy", wait)
    monkeypatch.setattr(migrate_from_kubeadm, "deploy", lambda *_: pytest.fail("moved"))
    run = Run(Path("config.yaml"), _fleet=fleet)
    run.config = config()
    with pytest.raises(Unhealthy, match="etcd03"):
        migrate_from_kubeadm.migrate_from_kubeadm(run)


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        ("HTTP/1.0 200 OK\r\n\r\nok", ""),
        ("HTTP/1.0 401 Unauthorized\r\n\r\n{}", ""),
        ("HTTP/1.0 403 Forbidden\r\n\r\n{}", "403 Forbidden"),
        (
            "HTTP/1.0 500 Internal Server Error\r\n\r\n[+]ping ok\n[-]etcd failed: reason"
            " withheld\n[-]informer-sync failed: reason withheld\n",
            "etcd, informer-sync",
        ),
        ("", "no answer"),
    ],
)
def test_api_server_readiness_is_read_from_its_response(answer: str, why: str) -> None:
    said = not_ready_reason(answer)
    assert said == (why and f"its API server is not ready: {why}")


CONFIG_MAP = """apiVersion: v1
data:
  ClusterConfiguration: |
    apiServer: {}
    etcd:
      local:
        dataDir: /var/lib/etcd
        extraArgs:
        - name: listen-metrics-urls
          value: http://0.0.0.0:2381
    imageRepository: registry.k8s.io
kind: ConfigMap
"""
KUBECTL = 'kubectl() { case "$*" in *get*) cat "$FILE" ;; *) cat ;; esac; }'


def test_command_switches_kubeadm_to_external_etcd(tmp_path: Path) -> None:
    urls = ["https://192.0.2.11:2379", "https://192.0.2.12:2379"]
    file = tmp_path / "map"
    text = CONFIG_MAP
    for _ in ("once", "again"):
        file.write_text(text)
        script = f"FILE={file}\n{KUBECTL}\n{external_etcd_command(urls)}"
        done = subprocess.run(["sh", "-c", script], capture_output=True, timeout=60)
        text = done.stdout.decode()
        inner = YAML(typ="safe").load(text)["data"]["ClusterConfiguration"]
        configuration = YAML(typ="safe").load(inner)
        assert configuration["etcd"].keys() == {"external"}
        assert configuration["etcd"]["external"]["endpoints"] == urls
        assert configuration["imageRepository"] == "registry.k8s.io"


def test_command_uses_the_kubeadm_certificate_directory() -> None:
    pod = runtime.parse({"MANAGER": "kubeadm", "CERTIFICATE": "/pki/etcd/server.crt"})
    directory = kubeadm_pki_dir([runtime.MANAGED_UNIT, pod])
    assert '"caFile": "/pki/etcd/ca.crt"' in external_etcd_command([], directory)
