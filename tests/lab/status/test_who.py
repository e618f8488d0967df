"""Each write is attributed to the client that sent it, on every release."""

import re
import signal

import pytest

from tests.support.clients.application import FILES
from tests.support.cluster import kept
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.releases import and_newer

# Each line names a client, a member and a request. Both clients send the same requests,
# including a transaction whose condition fails and a deletion that matches no key.
WRITES = r"""
send() { # CLIENT MEMBER WORDS: prints the client and the revision that the cluster then has
    client=$1 url=https://198.18.40.$2:2379
    shift 2
    revision=$(etcdctl --endpoints=$url --cacert=/etc/$client/ca.pem --cert=/etc/$client/client.pem \
        --key=/etc/$client/client-key.pem "$@" --write-out=json | sed -n 's/.*"revision":\([0-9]*\).*/\1/p')
    echo "$client $revision"
}
export ETCDCTL_API=3 PATH=$PATH:/usr/local/bin
for client in shop blog; do
    send $client 101 put /same x
    send $client 102 put /$client/1 x
    printf 'value("/same") = "x"\n\nput /same y\n\n\n' | send $client 103 txn
    printf 'value("/same") = "x"\n\nput /same y\n\nput /same x\n\n' | send $client 101 txn
    send $client 102 del /nothing
    send $client 103 put /$client/2 x
    send $client 103 del --prefix /$client/
done
"""


def check(project: Project, hosts: Hosts) -> None:
    """Compare `snapshot.changes` with the revisions that the clients received."""
    hosts.each("systemctl start etcdops-times.service")
    before = reached = kept.revision(project)
    expected = {}
    for line in hosts.sh(NAMES[0], WRITES).splitlines():
        client, revision = line.split()
        if int(revision) > reached:
            reached = int(revision)
            expected[reached] = client
    project.inv("backup").ok()
    since = f"--since={before + 1}"
    changes = project.inv("snapshot.changes", since, "--json").ok().json()["changes"]
    found = {
        change["first_revision"]: [writer["client"] for writer in change["by"] or ()]
        for change in changes
    }
    assert found == {revision: [client] for revision, client in expected.items()}
    assert len(expected) >= 10


@pytest.mark.slow
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("version", and_newer("3.4.23", "3.5.36", "3.6.16", "3.7.4"))
def test_who_attributes_every_write_to_its_client(
    project: NewProject, hosts: Hosts, version: str
) -> None:
    """The attribution also holds after a member joins and after a restore."""
    new = project(version=version, backup={"dir": "store"})
    new.inv("deploy").ok()
    for client in ("shop", "blog"):
        new.inv("client.add", client, f"--prefix=/{client}/", "--unenforced").ok()
        directory = new.directory / "pki/clients" / client
        for name in FILES:
            hosts.put(NAMES[0], f"/etc/{client}/{name}", (directory / name).read_text())
    check(new, hosts)
    new.inv("remove-member", NAMES[2], "--yes").ok()
    address = new.config["members"][2]["address"]
    new.inv("add-member", NAMES[2], f"--address={address}", "--yes").ok()
    check(new, hosts)
    new.inv("restore", "latest", "--yes").ok()
    check(new, hosts)


# Simulates an awk that takes minutes: it reports progress and does not finish.
SLOW_AWK = r"""#!/bin/sh
case $* in *total=*) ;; *) exec /usr/bin/awk "$@" ;; esac
/usr/bin/awk "$@" | grep ^progress | while read -r line; do echo "$line"; sleep 1; done
exec sleep 171
"""


@pytest.mark.slow
def test_who_reports_progress_and_leaves_no_process_when_interrupted(
    project: NewProject, hosts: Hosts
) -> None:
    name = NAMES[0]
    new = project(members=members(name))
    new.inv("deploy").ok()
    for _ in range(12):
        new.inv("put", "/large", "-", stdin=b"x" * 1_100_000).ok()
    assert "root" in new.inv("who").ok().stdout
    hosts.put(name, "/usr/local/sbin/awk", SLOW_AWK)
    try:
        run = new.start("who")
        hosts.eventually(lambda: hosts.sh(name, "pgrep -fx 'sleep 171' || :"))
        run.signal(signal.SIGINT)
        step = phrase("read the WAL of")
        assert re.search(rf"{step} {name}: .* MiB", run.end().stderr)
        left = "pgrep -f '[s]leep 171|[w]ho-writes' || :"
        hosts.eventually(lambda: not hosts.sh(name, left), 10)
    finally:
        hosts.sh(name, "rm -f /usr/local/sbin/awk")
