"""What the tasks report about expiring certificates, and whether their advice works."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyrage
import pytest

from etcdops.config.load import load_config
from etcdops.config.settings import PkiSection
from etcdops.pki.keystore import Keystore
from etcdops.tasks.clients import application, certificate
from tests.support.clients.certificate_login import may
from tests.support.cluster.certificates import old_authorities
from tests.support.hosts import Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.shared_certificate import write_to_each_member

pytestmark = pytest.mark.slow

DAY = timedelta(days=1)
SETUP_TIME = timedelta(seconds=120)
SHOP = "pki/clients/shop"
EXPIRED = f"{SHOP}/client.pem {phrase('expired on')}"


def reissue(project: Project, age: timedelta) -> None:
    """Replace all one-year certificates in pki.dir with ones of this age."""
    config = load_config(project.directory / "config.yaml")
    then = datetime.now(UTC) - age
    store = Keystore(project.directory / "pki", config.pki)
    store.update(then, store.requests(config.members))
    certificate.issue(store, application.find(store, "shop"), then)


def test_tasks_agree_on_what_expires(project: NewProject, hosts: Hosts) -> None:
    ours = project(members=members()[:1])
    pki = ours.directory / "pki"
    old_authorities(pki)
    assert "inv upkeep.schedule" in ours.inv("deploy").ok().stderr
    assert "inv upkeep.schedule" not in ours.inv("deploy").ok().stderr
    ours.inv("client.add", "shop", "/shop/").ok()
    assert ours.inv("status", "--json").ok().json()["warnings"] == []

    reissue(ours, 360 * DAY)
    pair = [pki / "members/etcd01" / name for name in ("peer.pem", "peer-key.pem")]
    pem = "".join(path.read_text() for path in pair)
    hosts.sh("etcd01", f"cat >/etc/etcd/ssl/peer.pem <<'END'\n{pem}END")
    warnings = ours.inv("status").ok().stderr
    findings = ours.inv("doctor", "--json").failed(5).stdout
    for file in ("/etc/etcd/ssl/peer.pem", "pki/client.pem", f"{SHOP}/client.pem"):
        due = f"{file} {phrase('expires on')}"
        assert due in warnings and due in findings
    assert "inv distribute" in warnings
    ours.inv("distribute").ok()
    (warning,) = ours.inv("status", "--json").ok().json()["warnings"]
    assert SHOP in warning

    reissue(ours, 400 * DAY)
    ours.inv("upkeep").failed(5, EXPIRED)
    hosts.bare()
    restored = ours.inv("restore", "latest", "--yes").ok().stderr
    assert EXPIRED in restored and "inv client.renew shop" in restored
    ours.inv("client.renew", "shop").ok()
    assert may(ours, "shop", "put /shop/a 1")
    assert ours.inv("status", "--json").ok().json()["warnings"] == []


@pytest.mark.timeout(600)
@pytest.mark.parametrize("lost", ["hosts", "data"])
def test_advice_for_expired_cas_leads_to_a_restored_cluster(
    project: NewProject, hosts: Hosts, tmp_path: Path, lost: str
) -> None:
    """The CAs expire during the test, so that the store and the host both have them."""
    key = pyrage.x25519.Identity.generate()
    identity = tmp_path / "age.txt"
    identity.write_text(f"{key}\n")
    identity.chmod(0o600)
    age = {"recipients": [str(key.to_public())], "identity": str(identity)}
    ours = project(members=members()[:1], backup={"age": age, "include_folder": True})
    pki = ours.directory / "pki"
    store = Keystore(pki, PkiSection().model_copy(update={"ca_lifetime": SETUP_TIME}))
    created = datetime.now(UTC)
    store.update(created, cas=store.ca_stems())
    for task in (
        "deploy",
        "client.add shop /shop/ --unenforced",
        "put /shop/a 1",
        "backup",
    ):
        ours.inv(*task.split()).ok()
    hosts.eventually(
        lambda: datetime.now(UTC) > created + SETUP_TIME, 2 * SETUP_TIME.seconds
    )
    ours.inv("status").failed(5, f"ca.pem {phrase('expired on')}", "inv rotate-ca")
    if lost == "hosts":
        hosts.bare()
    else:
        hosts.sh("etcd01", "systemctl stop etcd; rm -r /var/lib/etcd/default.etcd")

    restore = ("restore", "latest", "--yes")
    ours.inv(*restore).failed(2, phrase("move *ca.pem and *ca-key.pem into a"))
    (pki / "expired").mkdir()
    for path in (*pki.glob("*ca.pem"), *pki.glob("*ca-key.pem")):
        path.rename(pki / "expired" / path.name)
    restored = ours.inv(*restore).ok().stderr
    assert "inv client.renew shop" in restored and "init --from" not in restored
    ours.inv("client.renew", "shop").ok()
    write_to_each_member(ours, ours.directory / SHOP)
    assert ours.inv("get", "/shop/a").ok().lines == ["1"]
    ours.inv("auth-enable", "--yes").ok()
    assert ours.inv("status", "--json").ok().json()["warnings"] == []
