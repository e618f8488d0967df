"""The manual's steps for restoring etcd that runs in containers."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from etcdops.tasks.lab import network
from tests.support.clients.writer import Writer
from tests.support.cluster.adoption import reread, skeleton
from tests.support.hosts import VERSION, Hosts, Project
from tests.support.procedures import code_blocks, filled_in, run_tasks
from tests.support.scenarios import guide
from tests.support.services.podman import hosts_with_podman

pytestmark = [pytest.mark.slow, pytest.mark.third_party]

ADDRESSES = {f"etcd{number:02d}": network.address(number) for number in (4, 5, 6)}
NAMES = tuple(ADDRESSES)
PEER_URLS = {name: f"http://{ADDRESSES[name]}:2380" for name in NAMES}
MEMBERS = ",".join(f"{name}={url}" for name, url in PEER_URLS.items())
ON_PATH = "PATH=$PATH:$(echo /opt/etcd-v*-linux-*)"
# The lab's hosts are containers themselves, on an overlay file system, and their
# services cannot create kernel keyrings.
NO_KEYRING = "[containers]\nkeyring = false"
STORAGE = """[storage]
driver = "vfs"
graphroot = "/opt/podman"
runroot = "/run/podman-test"
"""


def start_container(hosts: Hosts, name: str) -> None:
    """Start a member that does not run as root, and that starts again at boot."""
    client_url = f"http://{ADDRESSES[name]}:2379"
    hosts.put(name, "/etc/containers/storage.conf", STORAGE, 0o644)
    hosts.put(name, "/etc/containers/containers.conf", NO_KEYRING, 0o644)
    hosts.sh(
        name,
        f"""set -e
        install -d -m 700 -o 1001 /opt/data
        chmod -R a+rX /opt/etcd-v*
        systemctl enable podman-restart.service
        podman run --detach --name=etcd --restart=always --user=1001 --privileged \\
            --pids-limit=0 --network=host --volume=/opt/data:/data \\
            --rootfs /opt/etcd-v*-linux-* /etcd --name={name} --data-dir=/data \\
            --listen-client-urls={client_url},http://127.0.0.1:2379 \\
            --advertise-client-urls={client_url} --listen-peer-urls={PEER_URLS[name]} \\
            --initial-advertise-peer-urls={PEER_URLS[name]} --initial-cluster={MEMBERS}
        """,
    )


def wait_until_serving(hosts: Hosts) -> None:
    check = f"{ON_PATH}; etcdctl endpoint health >/dev/null 2>&1 && echo yes || true"
    hosts.eventually(lambda: set(hosts.each(check, NAMES).values()) == {"yes"}, 120)


def read(hosts: Hosts, name: str) -> dict[str, Any]:
    """Return one member's response to a read of the keys under /app/."""
    response: dict[str, Any] = json.loads(
        hosts.sh(name, f"{ON_PATH}; etcdctl get --prefix /app/ --write-out=json")
    )
    return response


@pytest.fixture
def adopted(hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    with hosts_with_podman(hosts, tmp_path, len(NAMES)):
        for name in NAMES:
            start_container(hosts, name)
        wait_until_serving(hosts)
        ours = Project(hosts, tmp_path)
        skeleton(ours)
        ours.inv("adopt", ADDRESSES[NAMES[0]]).ok()
        reread(ours)
        yield ours


def test_documented_steps_restore_one_cluster_that_survives_restarts(
    adopted: Project, hosts: Hosts
) -> None:
    ours = adopted
    export, *on_hosts, record = code_blocks(
        "restore.md", "Restore etcd that runs in containers", indent=8
    )
    ours.inv("put", "/app/kept", "precious").ok()
    backed_up = read(hosts, NAMES[0])["kvs"]
    ours.inv("backup").ok()
    ours.inv("del", "/app/kept").ok()
    ours.inv("put", "/app/later", "unwanted").ok()
    old = read(hosts, NAMES[0])["header"]
    section = "docs/restore.md#restore-etcd-that-runs-in-containers"
    ours.inv("restore", "latest", "--yes").failed(3, section)

    # The test machine cannot download etcd.
    export = export.replace("rebuild", f"rebuild --etcd={hosts.archive(VERSION)}")
    files = {name: str(ours.directory / name) for name in ("backup", "restore")}
    run_tasks(ours, filled_in(export, {"BACKUP": "latest", **files}))
    for name in NAMES:
        shutil.copy(ours.directory / "restore.db", guide.root(hosts, name))
    shared = {
        "DIR": "/opt/data",
        "MEMBERS": MEMBERS,
        "TOKEN": "new",
        "CONTAINER": "etcd",
    }
    for block in on_hosts:
        for name in NAMES:
            script = filled_in(block, {"NAME": name, "URL": PEER_URLS[name], **shared})
            hosts.sh(name, f"set -e; {ON_PATH}\n{script}")
    wait_until_serving(hosts)
    assert read(hosts, NAMES[0])["header"]["revision"] > old["revision"]
    run_tasks(ours, record)

    with Writer(ours) as writer:
        for name in NAMES:
            hosts.sh(name, "podman restart etcd")
            wait_until_serving(hosts)
            writer.goes_on()
        hosts.lab.off(NAMES[0])
        hosts.lab.on(NAMES[0])
        wait_until_serving(hosts)
        writer.goes_on()

    assert not writer.lost()
    for name in NAMES:
        response = read(hosts, name)
        assert response["kvs"] == backed_up
        assert response["header"]["cluster_id"] != old["cluster_id"]
    ours.inv("status").ok()
    assert set(hosts.each("ls /opt/data", NAMES).values()) == {"member\nmember.~1~"}
    ours.inv("backup").ok()
