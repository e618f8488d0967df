"""Effects of restores, CA rotation and doctor on applications.

test_patroni.py covers PostgreSQL.
"""

import re
import shlex
import shutil
import socket
import ssl
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.pki.ca import CA
from etcdops.pki.read_certificate import read_certificate, signed_by
from tests.support.clients.gateway import Gateway
from tests.support.clients.leaking_client import leaked_watchers
from tests.support.cluster.findings import findings, states
from tests.support.cluster.members import address
from tests.support.hosts import BARE, NAMES, Hosts, Project
from tests.support.kubernetes import kubernetes_cluster
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow
KUBERNETES_PKI = "/etc/kubernetes/pki"


def test_a_client_logs_in_again_after_a_restore(
    project: NewProject, hosts: Hosts
) -> None:
    """The restored cluster rejects an old token instead of waiting for its index.

    The token contains a Raft index that the cluster would not reach for a long time.
    Tasks that read the WAL must still work after the index has been raised.
    """
    ours = project()
    for task in ("deploy", "client.add apisix", "auth-enable --yes", "backup"):
        ours.inv(*task.split()).ok()
    client = Gateway(ours.directory / "pki/clients/apisix")
    client.log_in()
    assert not any(client.put(f"/apisix/{number}") for number in range(200))
    client.log_in()

    ours.inv("restore", "latest", "--yes").ok()
    assert "invalid auth token" in client.put("/apisix/late")
    client.log_in()
    assert client.put("/apisix/late") == ""

    ours.inv("del", "/apisix/late").ok()
    ours.inv("compact", "--keep=0").ok()
    changes = ours.inv("snapshot.changes", "--since=1h").ok()
    command = re.findall(r"inv (restore-keys /apisix/late .*)", changes.stdout)[0]
    ours.inv(*shlex.split(command), "--yes").ok()
    hosts.each(BARE, ["etcd03"])
    ours.inv("replace-member", "etcd03", "--yes").ok()
    hosts.each(BARE, ["etcd02", "etcd03"])
    ours.inv("recover", "--yes").ok()
    assert "invalid auth token" in client.put("/apisix/last")
    assert ours.inv("get", "/apisix/late").ok().stdout.strip() == "1"


def openssl(directory: Path, words: str) -> None:
    subprocess.run(["openssl", *words.split()], cwd=directory, check=True, timeout=30)


@pytest.mark.timeout(600)
def test_rotate_ca_moves_a_running_cluster_to_a_company_ca(project: NewProject) -> None:
    ours = project()
    ours.inv("deploy").ok()
    new = "req -x509 -new -newkey rsa:2048 -nodes -days 900"
    openssl(ours.directory, f"{new} -subj /CN=Root -keyout root.key -out root.crt")
    openssl(
        ours.directory,
        f"{new} -subj /CN=Team -keyout team.key -out team.crt -CA root.crt -CAkey root.key",
    )
    given = [
        f"--ca-cert={ours.directory}/team.crt",
        f"--ca-key={ours.directory}/team.key",
    ]
    ours.refuses(2, task=["rotate-ca", given[0], f"--ca-key={ours.directory}/root.key"])
    ours.as_planned("rotate-ca", *given, "--yes")
    ours.healthy()

    team = read_certificate((ours.directory / "team.crt").read_bytes())
    for name in NAMES:
        for port, is_signed in ((2379, True), (2380, False)):
            shown = ssl.get_server_certificate((address(name), port), timeout=5)
            assert signed_by(read_certificate(shown.encode()), team) is is_signed
    ours.refuses(3, task=["rotate-ca", *given, "--yes"], kind="ca-is-not-new")
    assert "CN=Team" in ours.inv("rotate-ca", "--dry-run").ok().stderr


def test_staging_copy_has_no_access_to_production(
    project: NewProject, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> None:
    production = project()
    *_, last = members = production.config["members"]
    production.config["members"] = members[:1]
    production.write()
    for task in ("deploy", "put /shop/1 good", "backup"):
        production.inv(*task.split()).ok()
    (backup,) = production.directory.glob("backups/*.db")

    staging = Project(
        hosts,
        tmp_path_factory.mktemp("staging"),
        cluster={"name": "staging"},
        members=[last],
    )
    shutil.copytree(production.directory / "pki", staging.directory / "pki")
    restore = ["restore", str(backup), "--of-cluster=test", "--yes"]
    staging.inv(*restore).failed(3)
    assert "pki-of-other-cluster" in staging.refusal_kinds()
    (staging.directory / "pki").rename(staging.directory / "away")
    staging.inv(*restore).ok()
    assert staging.inv("get", "/shop/1").ok().stdout.strip() == "good"

    keys = "--cert=/etc/etcd/ssl/client.pem --key=/etc/etcd/ssl/client-key.pem"
    put = f"/opt/etcd/current/etcdctl {keys} --insecure-skip-tls-verify put /a 1"
    for name, expected in ((last["name"], "OK"), ("etcd01", "")):
        endpoint = f"--endpoints=https://{address(name)}:2379"
        assert hosts.sh(last["name"], f"{put} {endpoint}", check=False) == expected


def test_doctor_names_the_client_that_leaks_watchers(
    cluster: Project, hosts: Hosts
) -> None:
    assert not findings(cluster.inv("doctor", "--json"), "watchers")
    with leaked_watchers(cluster, "etcd02"):
        hosts.eventually(
            lambda: findings(cluster.inv("doctor", "--json"), "watchers"), 90
        )
        [(member, words)] = findings(cluster.inv("doctor", "--json"), "watchers")
    with socket.create_connection((address("etcd02"), 2379), timeout=5) as connection:
        assert member == "etcd02" and connection.getsockname()[0] in words


@pytest.mark.third_party
@pytest.mark.timeout(1200)
def test_kubernetes_is_ready_after_restore_and_ca_rotation(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project()
    with kubernetes_cluster.adopted(ours) as cluster:
        name = cluster.names[0]
        own = f"{KUBERNETES_PKI}/apiserver-etcd-client"
        listed = [row["file"] for row in ours.inv("certs", "--json").ok().json()]
        assert f"{name}:{own}.crt" in listed
        ours.inv("backup").ok()
        done = ours.inv("restore", "latest", "--yes").ok()
        assert cluster.is_ready() and address(name) in done.stdout

        ours.inv("deploy", "--from-kubeadm").ok()
        done = ours.inv("restore", "latest", "--yes").ok()
        print(done.stderr, done.stdout)
        assert cluster.is_ready()
        (command,) = re.findall(r"kubectl -n kube-system .*", done.stderr)
        hosts.sh(name, f"export KUBECONFIG={kubernetes_cluster.ADMIN}; {command}")
        assert "external" in cluster.kubectl(
            "-n kube-system get cm kubeadm-config -o yaml"
        )

        def give_new_files() -> None:
            ours.inv("client.add", "kubernetes").ok()
            directory = ours.directory / "pki/clients/kubernetes"
            recipe = (directory / "kubeadm.yaml").read_text()
            for file, place in re.findall(r"(\S+\.pem) +to (\S+)", recipe):
                hosts.put(name, place, (directory / file).read_text(), 0o600)

        def is_refused(code: int = 3) -> str:
            refused = ours.start("rotate-ca", "--yes").end(300).failed(code)
            assert ours.refusal_kinds()["api-server-not-ready"] == [name]
            cluster.wait_until_ready()
            return refused.stderr

        is_refused(1)  # not 3, because stage 1 has restarted the member
        give_new_files()
        (restart,) = re.findall(r"inv (ssh \S+ kill \d+)", is_refused())
        ours.inv(*restart.split()).ok()
        hosts.eventually(lambda: not cluster.is_ready())
        cluster.wait_until_ready()
        is_refused()
        give_new_files()
        done = ours.start("rotate-ca", "--yes").end(300).ok()
        print(done.stderr, done.stdout)
        assert cluster.is_ready() and address(name) in done.stdout

        assert states(ours.inv("doctor", "--json"))["applications"] == "ok"
        year = timedelta(days=365)
        then = datetime.now(UTC) - year + timedelta(days=2)
        old = CA.create("ends soon", "ecdsa-p256", year, then)
        hosts.put(name, f"{own}.crt", old.certificate_pem.decode())
        [(_, words)] = findings(ours.inv("doctor", "--json"), "applications", "warning")
        assert f"{own}.crt" in words
        hosts.sh(name, "mkdir -p /var/lib/textfiles")
        ours.inv("config", "monitoring.textfiles", "/var/lib/textfiles").ok()
        ours.inv("export-metrics").ok()
        metrics = hosts.sh(name, "cat /var/lib/textfiles/*.prom")
        end = old.issuers[0].not_valid_after_utc.timestamp()
        assert f'certificate="apiserver-etcd-client"}} {end:.0f}' in metrics
