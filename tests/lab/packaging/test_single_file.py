"""The single-file executable on a Debian 11 node without Python or internet.

The node is hardened: /tmp, /var/tmp and /dev/shm are mounted noexec.
"""

import json
import re
import ssl
import threading
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from etcdops.paths import ROOT
from etcdops.pki.ca import CA, LeafRequest
from etcdops.tasks.lab import network
from tests.support.builders.age_keys import age
from tests.support.hosts import VERSION, Hosts, Project
from tests.support.machines import single_file
from tests.support.machines.single_file import NAME, Node, other_version
from tests.support.phrases import phrase
from tests.support.ports import free_port
from tests.support.process import Done
from tests.support.services.notifications import Listener
from tests.support.services.s3 import BUCKET, KEY, SECRET, S3Server
from tests.support.standard_invoke import documented_tasks_file

pytestmark = pytest.mark.third_party

ADDRESS = network.address(4)
GATEWAY = f"{network.IPV4}.1"
PROGRAM = "/usr/local/bin/rescue tool"  # any file name must work


def commands_in_manual(heading: str) -> str:
    """Return the first block of commands below ``heading`` in docs/install.md."""
    section = (ROOT / "docs/install.md").read_text().partition(f"## {heading}\n")[2]
    return re.findall(r"(?m)(?:^    .*\n)+", section)[0]


@pytest.fixture
def dist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return single_file.build(tmp_path_factory.getbasetemp())


@pytest.fixture
def node(hosts: Hosts, dist: Path) -> Iterator[Node]:
    with hosts.more(4, ["bullseye"], ["hardened"]):
        node = Node(hosts, "etcd04")
        assert node.types("cat /etc/debian_version").stdout.startswith("11.")
        assert node.types("find /usr/bin /usr/local -name 'python*'").ok().lines == []
        for name in (NAME, f"{NAME}.sha256"):
            node.copy(dist / name, f"/tmp/{name}")
        yield node


@pytest.fixture
def bucket(hosts: Hosts, tmp_path: Path) -> Iterator[S3Server]:
    server = S3Server(tmp_path / "s3", free_port(), GATEWAY)
    server.bucket.mkdir(parents=True)
    server.start()
    yield server
    server.kill()


def inv(node: Node, words: str) -> Done:
    return node.types(f"cd prod; ./inv {words}")


def configure(node: Node, **sections: dict[str, object]) -> None:
    path = node.path("/root/prod/config.yaml")
    config = YAML(typ="safe").load(path)
    for name, section in sections.items():
        config[name] = config.get(name, {}) | section
    path.write_text(json.dumps(config))


def deploy_on_itself(node: Node) -> None:
    """Follow the manual, up to a running member on the node."""
    node.types(f"cd /tmp\n{commands_in_manual('The single file')}").ok()
    node.types(f"mv /usr/local/bin/etcdops '{PROGRAM}'").ok()
    node.types(commands_in_manual("On the node itself")).ok()
    node.types(f"mkdir prod; cd prod; 'rescue tool' init root@{ADDRESS}").ok()
    node.copy(node.hosts.archive(VERSION), "/root/etcd.tar.gz")
    configure(
        node, cluster={"version": VERSION}, release={"archive": "/root/etcd.tar.gz"}
    )
    inv(node, "deploy").ok()


def test_executable_rescues_deploys_backs_up_and_restores(
    cluster: Project, node: Node, bucket: S3Server, tmp_path: Path
) -> None:
    cluster.etcdctl("etcd01", "put /rescue in-the-snapshot")
    cluster.etcdctl("etcd01", "snapshot save /run/snapshot.db")
    cluster.etcdctl("etcd01", "put /rescue only-in-the-wal")
    source = Node(node.hosts, "etcd01")
    source.types(
        "systemctl stop etcd; tar -C /var/lib/etcd/default.etcd -czf /run/data.tgz .;"
        " systemctl start etcd"
    ).ok()
    for name in ("snapshot.db", "data.tgz"):
        node.copy(source.path(f"/run/{name}"), f"/root/{name}")
        source.path(f"/run/{name}").unlink()
    for name in ("etcd", "etcdctl", "etcdutl"):
        node.copy(source.path(f"/opt/etcd/{VERSION}/{name}"), f"/root/bin/{name}")

    # Straight from the noexec /tmp, and without tar and gzip
    node.types("for tool in tar gzip; do mv /bin/$tool /bin/$tool.hidden; done").ok()
    etcdops = f"sh /tmp/{NAME}"
    get = f"{etcdops} get /rescue --snapshot"
    assert node.types(f"{get}=snapshot.db").ok().lines == ["in-the-snapshot"]
    node.types(
        f"{etcdops} snapshot.rebuild --data=data.tgz --to=rebuilt.db --etcd=bin"
    ).ok()
    assert node.types(f"{get}=rebuilt.db").ok().lines == ["only-in-the-wal"]
    node.types("for tool in tar gzip; do mv /bin/$tool.hidden /bin/$tool; done").ok()

    # Without a key, adopt fails, and must not seem to have succeeded.
    done = node.types(f"mkdir try; cd try; {etcdops} adopt {ADDRESS}")
    assert done.code != 0
    assert phrase("adopted") not in done.stdout + done.stderr

    deploy_on_itself(node)
    keys = age(tmp_path)
    node.copy(Path(keys.identity), "/root/age.txt")
    node.types(
        "chmod 600 age.txt; mkdir .aws; printf '[default]\\naws_access_key_id = %s\\n"
        f"aws_secret_access_key = %s\\n' {KEY} {SECRET} >.aws/credentials"
    ).ok()
    store = {
        "s3": {"bucket": BUCKET, "endpoint": bucket.section().endpoint},
        "age": {"recipients": keys.recipients, "identity": "/root/age.txt"},
    }
    configure(node, backup=store)
    inv(node, "put /secret before-the-backup").ok()
    inv(node, "backup").ok()
    (backup,) = bucket.bucket.glob("*.age")
    assert backup.read_bytes().startswith(b"age-encryption.org/v1")
    inv(node, "put /secret after-the-backup").ok()
    inv(node, "restore latest --yes").ok()
    assert inv(node, "get /secret").ok().lines == ["before-the-backup"]


def test_verify_passes_and_runs_no_code_of_other_users(node: Node) -> None:
    deploy_on_itself(node)
    node.types("mkdir -m 1777 /opt/shared").ok()
    for name in ("conftest.py", "pytest.py"):
        node.types(f"echo 'raise SystemExit(9)' >/opt/shared/{name}", "ops").ok()
    verify = "cd /opt/shared; ETCDOPS_UNPACK_DIR=/opt/shared ~/prod/inv verify"
    assert " passed" in node.types(verify).ok().stdout

    node.types("cp prod/pki/ca-key.pem /root/copy.pem").ok()
    done = inv(node, "verify -- -k its_own_keys")
    assert (done.code, "/root/copy.pem" in done.stdout) == (1, True)


def test_project_runs_its_own_task_and_test(node: Node) -> None:
    deploy_on_itself(node)
    example = documented_tasks_file("Add your own task")
    node.copy(f"import sibling\n{example}".encode(), "/root/prod/tasks.py")
    node.copy(b"import csv", "/root/prod/sibling.py")
    assert re.fullmatch(r"\w+ \d+%\n", inv(node, "disk-usage").ok().stdout)

    test = b"import sibling\ndef test(host): assert host.service('etcd').is_running"
    node.copy(test, "/root/prod/test_site.py")
    assert "1 passed" in inv(node, "verify -- test_site.py").ok().stdout


def test_units_run_and_the_archiver_restarts_after_an_update(
    node: Node, dist: Path
) -> None:
    deploy_on_itself(node)
    configure(node, backup={"continuous": {"keep": "7d", "every": "2s"}})
    assert (
        phrase("the WAL archiver is running as a service")
        in inv(node, "upkeep.schedule").ok().stdout
    )
    node.types(
        "systemctl start $(systemctl show -P Unit 'etcdops-upkeep-*.timer')"
    ).ok()

    def archiver() -> list[str]:
        """Return the process ID, and the Python that it runs."""
        script = "pid=$(systemctl show -P MainPID 'etcdops-log-*'); echo $pid"
        return node.types(f"{script}; readlink /proc/$pid/exe").lines

    pid, old_python = archiver()
    node.copy(other_version(dist / NAME, "update"), "/root/update")
    node.types(f"install update '{PROGRAM}'").ok()
    node.hosts.eventually(
        lambda: re.match(f"(?!{old_python}).*/python", archiver()[-1]), 120
    )
    assert archiver()[0] == pid

    put = inv(node, "etcdctl put /after update --write-out=json").ok().json()

    def is_archived() -> bool:
        point = inv(node, "status --json").json()["recovery_point"]
        return bool(point) and point["revision"] >= put["header"]["revision"]

    node.hosts.eventually(is_archived, 120)


def test_https_trusts_the_system_cas_and_no_others(node: Node, tmp_path: Path) -> None:
    valid = ("ecdsa-p256", timedelta(days=1), datetime.now(UTC))
    ca = CA.create("Company", *valid)
    pair = ca.issue(LeafRequest("server", "alerts", (GATEWAY,)), *valid)
    (tmp_path / "server.pem").write_bytes(pair.pem)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "server.pem")
    deploy_on_itself(node)
    with Listener() as listener:
        listener.socket = tls.wrap_socket(listener.socket, server_side=True)
        threading.Thread(target=listener.serve_forever, daemon=True).start()
        configure(node, notify={"url": listener.url.replace("http:", "https:")})
        assert "CERTIFICATE_VERIFY_FAILED" in inv(node, "upkeep").stderr
        assert listener.calls == []

        node.copy(ca.certificate_pem, "/etc/ssl/certs/ca-certificates.crt")
        inv(node, "upkeep").ok()
        assert listener.calls
        listener.shutdown()
