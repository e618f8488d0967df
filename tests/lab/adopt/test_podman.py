"""etcd in a container of Debian's Podman."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster.adoption import skeleton
from tests.support.cluster.members import address
from tests.support.hosts import Hosts, Project
from tests.support.phrases import phrase
from tests.support.services.podman import HOST, START, host_with_podman


@pytest.fixture
def in_podman(hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    with host_with_podman(hosts, tmp_path):
        hosts.sh(HOST, START)
        yield Project(hosts, tmp_path)


@pytest.mark.third_party
def test_podman_etcd_supports_backups_but_not_restart(
    in_podman: Project, hosts: Hosts
) -> None:
    ours = in_podman
    skeleton(ours)
    hosts.eventually(lambda: ours.inv("adopt", address(HOST), "--dry-run").code == 0)
    adopted = ours.inv("adopt", address(HOST)).ok()
    assert "Podman" + phrase(" continues to run it") in adopted.stdout
    ours.inv("status").ok()
    ours.inv("snapshot.schedule").ok()
    hosts.sh(HOST, "systemctl start etcdops-backup etcdops-times")
    ours.inv("put", "/a", "precious").ok()
    ours.inv("del", "/a").ok()
    ours.inv("compact", "--keep=0").ok()
    ours.inv("restore-keys", "/a", "--revision=2", "--yes").ok()
    assert ours.inv("get", "/a").ok().lines == ["precious"]
    # Without a local release archive, the test restore uses the container's binaries.
    ours.env["XDG_CACHE_HOME"] = str(ours.directory / "empty-cache")
    config = ours.directory / "config.yaml"
    config.write_text(config.read_text().replace("archive: ", "archive: /none #"))
    ours.inv("backup").ok()
    verified = ours.inv("snapshot.verify", "--drill", "--json").ok().json()
    assert verified["drill"]["on"] == HOST
    ours.inv("restart").failed(3, "Podman")
    assert "managed-elsewhere" in ours.refusal_kinds()
