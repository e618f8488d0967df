"""The takeover of a default Pigsty, whose Patroni sends a password and a CN."""

import re
import shutil
import subprocess
import time

import pytest

from tests.support.cluster.adoption import unwrapped
from tests.support.hosts import BARE, NAMES
from tests.support.phrases import phrase
from tests.support.scenarios import guide
from tests.support.scenarios.installations import INSTALLATIONS, built
from tests.support.services.postgres import Postgres

pytestmark = pytest.mark.slow
FIRST = NAMES[0]
NODE = "etcd04"
PIGSTY = INSTALLATIONS["pigsty"]
LOCKOUT = phrase("turns on client-cert-auth")
# In the order of Installation.tls. The printed command has the first two names.
FILES = ("CA_CERT", "CA_KEY", "CERT", "KEY")
SECTION = f"""
etcd3:
  hosts: {guide.ALL[0]}:2379
  protocol: https
  cacert: /etc/patroni/CA_CERT
  cert: /etc/patroni/CERT
  key: /etc/patroni/KEY
  username: demo
  password: demo
"""


@pytest.fixture
def ours(project, bare):
    """Return a project for a Pigsty whose CA key is only on this machine."""
    new = built(project, bare, PIGSTY, [FIRST])
    for name, path in zip(FILES, PIGSTY.tls, strict=True):
        shutil.copy(guide.root(bare, FIRST) / path.lstrip("/"), new.directory / name)
    bare.sh(FIRST, f"rm {PIGSTY.tls[1]}")
    for words in (
        "user add root:secret",
        "user add demo:demo",
        "role add demo",
        "role grant-permission demo readwrite --prefix /service/",
        "user grant-role demo demo",
        "auth enable",
    ):
        bare.sh(FIRST, f"{PIGSTY.etcdctl(FIRST)} {words}")
    with (new.directory / "config.yaml").open("a") as file:
        file.write("auth: {user: root}\n")
    new.env["ETCDOPS_ETCD_PASSWORD"] = "secret"
    return new


@pytest.mark.third_party
@pytest.mark.timeout(1800)
def test_patroni_survives_the_takeover_after_the_advised_preparation(ours, bare):
    def send(name):
        bare.put(NODE, f"/etc/patroni/{name}", (ours.directory / name).read_text())

    with bare.more(4):
        bare.sh(NODE, BARE)
        postgres = Postgres(ours, NODE)
        postgres.install()
        postgres.update_patroni()
        for name in ("CA_CERT", "CERT", "KEY"):
            send(name)
        postgres.start(SECTION)
        since = time.time_ns()
        ours.inv("adopt", guide.ALL[0]).ok()
        advice = ours.refuses(3, LOCKOUT, kind="no-terminal").stderr

        (command,) = re.findall("openssl .*", advice)
        subprocess.run(
            ["sh", "-c", command], cwd=ours.directory, check=True, timeout=60
        )
        send("NEW_CERT")
        send("NEW_KEY")
        postgres.reconnect(re.sub("/(CERT|KEY)", r"/NEW_\1", SECTION))
        postgres.patronictl("pause")  # the only member is about to restart
        print(advice, ours.start("deploy", "--yes").end(400).ok().stdout)
        postgres.patronictl("resume")
        postgres.has_lost_nothing(since)

        postgres.restart_patroni()
        bare.eventually(postgres.leads, 120)
        postgres.takes_writes()
        assert ours.inv("deploy", "--json").ok().json()["changes"] == []


def test_takeover_needs_a_confirmation_only_with_authentication(ours, bare):
    for flags in (["--dry-run"], []):
        report = ours.inv("adopt", guide.ALL[0], *flags).ok().stdout
        print(report)
        assert LOCKOUT in unwrapped(report).partition(phrase("will ask first"))[2]
    ours.inv("stop", "--yes").ok()
    ours.refuses(3, LOCKOUT, kind="no-terminal")
    ours.inv("start").ok()
    bare.sh(FIRST, f"{PIGSTY.etcdctl(FIRST)} --user=root:secret auth disable")
    assert LOCKOUT not in ours.inv("deploy").ok().stderr


def test_backup_is_restored_without_the_ca_key(ours):
    for task in (f"adopt {guide.ALL[0]}", "deploy --yes", "backup", "put /before 2"):
        ours.inv(*task.split()).ok()
    ours.inv("restore", "latest", "--yes").ok()
    assert ours.inv("get", "/before").ok().stdout == "1"
