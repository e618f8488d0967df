"""The life of an adopted cluster whose Patroni shares its hosts and certificate."""

import re

import pytest

from tests.support.cluster.adoption import skeleton
from tests.support.cluster.releases import archives
from tests.support.hosts import NAMES, VERSION, install
from tests.support.scenarios import guide
from tests.support.services.postgres import Postgres

OLD = "3.5.30"
SSL = "/opt/etcd/ssl"
LONG = 600  # seconds
MOVE_BELOW_OPT = """
mkdir /opt/etcd/cfg; mv /etc/etcd/etcd.conf /opt/etcd/cfg; rmdir /etc/etcd
sed -i 's,/etc/etcd/ssl,/opt/etcd/ssl,; s,/etc/etcd/etcd,/opt/etcd/cfg/etcd,
    s,/usr/bin,/opt/etcd/bin,' /usr/lib/systemd/system/etcd.service
"""
SECTION = f"""
etcd3:
  hosts: {",".join(f"{address}:2379" for address in guide.ALL)}
  protocol: https
  cacert: {SSL}/ca.pem
  cert: {SSL}/server.pem
  key: {SSL}/server-key.pem
"""
UNIT = """[Unit]
Requires=etcd.service
After=etcd.service
[Service]
User=postgres
ExecStart=/usr/bin/patroni /etc/patroni/config.yml
KillMode=process
TimeoutSec=30
[Install]
WantedBy=multi-user.target"""
START = f"""
chgrp postgres {SSL}/server-key.pem; chmod 640 {SSL}/server-key.pem
install -d -o postgres /var/lib/postgresql/15
systemctl enable --quiet --now test-patroni
"""
FILES = f"{SSL}/* /etc/patroni/* /etc/systemd/system/test-patroni.service"
FILE_STATE = f"sha256sum {FILES}; stat -c '%n %a %U:%G' {FILES}"
# systemd then fails to restart etcd, and stops Patroni.
LOSE_DATA = "rm -rf /var/lib/etcd/* /var/lib/etcdops/*; systemctl kill -s KILL etcd"
START_ADVICE = r"not running on (\w+).*?(systemctl start test-patroni\.service)"
INSERT = "create table if not exists w(n int); insert into w values (1) returning n"
STREAMING = "select count(*) from pg_stat_replication where sent_lsn = replay_lsn"


@pytest.fixture
def disposable(hosts):
    """Hosts that are recreated afterward, because the test installs packages."""
    yield hosts
    hosts.lab.down()
    hosts.bare()


@pytest.mark.third_party
@pytest.mark.timeout(1800)
def test_postgres_accepts_writes_after_every_task(project, disposable):
    hosts = disposable
    install(["golang-cfssl"])
    ours = project(version=OLD, release=archives(hosts, OLD, VERSION))
    skeleton(ours)
    guide.programs(hosts, OLD, "opt/etcd/bin")
    guide.certificates(hosts, SSL.lstrip("/"))
    guide.configuration(hosts)
    hosts.each(MOVE_BELOW_OPT)
    guide.start(hosts)
    postgres = Postgres(ours, *NAMES)
    postgres.install()
    postgres.update_patroni()
    postgres.configure(SECTION)
    for name in NAMES:
        hosts.put(name, "/etc/systemd/system/test-patroni.service", UNIT, 0o644)
    hosts.each(START)
    files = hosts.each(FILE_STATE)

    def on_any_node(query, result):
        return any(postgres.sql(query, name) == result for name in NAMES)

    def check():
        hosts.each("systemctl is-active test-patroni")
        hosts.eventually(lambda: on_any_node(INSERT, "1"), 120)
        hosts.eventually(lambda: on_any_node(STREAMING, "2"), 120)
        assert hosts.each(FILE_STATE) == files

    def follow_doctor():
        return "resume" in postgres.type_what_is_left(postgres.advice())

    def run(task, leaves_patroni_paused=False):
        done = ours.start(*task.split()).end(LONG)
        print(f"$ inv {task}", done.stderr, done.stdout, sep="\n")
        done.ok()
        # A task does not start a service that stopped when etcd crashed.
        for name, command in re.findall(START_ADVICE, done.stderr):
            hosts.sh(name, command)
        if leaves_patroni_paused:
            hosts.eventually(follow_doctor, 240)
        check()
        return done

    check()
    run(f"adopt {guide.ALL[0]}")
    run("backup")
    for task in ("deploy", f"upgrade --to={VERSION}"):
        assert "test-patroni.service" in run(task).stderr
    run("restore --snapshot=latest --yes")
    for name in NAMES:
        hosts.sh(name, LOSE_DATA)
        run(f"replace-member {name} --yes")
    hosts.each(LOSE_DATA)
    hosts.eventually(lambda: not on_any_node("select 1", "1"))
    run("restore --snapshot=latest --yes", leaves_patroni_paused=True)
