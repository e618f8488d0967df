"""Check the files, service, ports and sandbox on each member's host."""

import json
import re

import pytest
from testinfra.host import Host

from etcdops import paths
from etcdops.config.settings import Config, Member
from etcdops.config.types import HostPort
from etcdops.formats.etcd.releases import binary_names
from etcdops.remote import ssh
from etcdops.remote.hosts.facts import differing_keys
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.hosts.shared_dirs import SHARED_DIRS
from etcdops.tasks.doctor.inspection import http_get

# The expected mode and owner of each path, as `stat` prints them.
FILES = {
    "/etc/etcd": "drwxr-xr-x root:root",
    "/etc/etcd/etcd.conf": "-rw-r--r-- root:root",
    "/etc/etcd/identity.json": "-rw-r--r-- root:root",
    "/etc/systemd/system/etcd.service": "-rw-r--r-- root:root",
    "/var/lib/etcd": "drwx------ etcd:etcd",
    "/var/lib/etcd/default.etcd": "drwx------ etcd:etcd",
    "/var/lib/etcd/default.etcd/member/wal/.": "drwx------ etcd:etcd",
    "/opt/etcd": "drwxr-xr-x root:root",
}


def main_pid(host: Host) -> str:
    return str(
        host.check_output("systemctl show etcd.service --property=MainPID --value")
    )


def mode_and_owner(host: Host, path: str) -> str:
    return str(host.check_output(f"stat -c '%A %U:%G' {path}"))


@pytest.mark.parametrize("path", FILES)
def test_file(host: Host, path: str) -> None:
    # An adopted cluster keeps the readers of its directories.
    if path in SHARED_DIRS and host.file(paths.GUARD).exists:
        assert host.check_output("find %s/ -maxdepth 0 -perm /022", path) == ""
    else:
        assert mode_and_owner(host, path) == FILES[path]


def test_release(host: Host, config: Config) -> None:
    version = config.cluster.version
    release = f"{host.file('/opt/etcd').linked_to}/{version}"
    assert host.file("/opt/etcd/current").linked_to == release
    for program in binary_names(version):
        unpacked = f"{release}/{program}"
        assert host.file(f"/usr/local/bin/{program}").linked_to == unpacked
        assert mode_and_owner(host, unpacked) == "-rwxr-xr-x root:root"
    assert (
        host.check_output("readlink /proc/%s/exe", main_pid(host)) == f"{release}/etcd"
    )
    assert f"etcd Version: {version}" in host.check_output(
        # On aarch64, etcd 3.4 does not print its version without this variable.
        "env ETCD_UNSUPPORTED_ARCH=arm64 /usr/local/bin/etcd --version"
    )
    assert f"etcdctl version: {version}" in host.check_output(
        "/usr/local/bin/etcdctl version"
    )


def test_nobody_but_root_can_change_what_runs(host: Host) -> None:
    binaries = paths.RELEASES
    settings = paths.CONF_DIR
    if host.file(paths.GUARD).exists:  # the old installation's files are not ours
        binaries = f"{paths.CURRENT}/etcd*"
        settings = paths.CONF
    managed = f"{binaries} {settings} /usr/local/bin {paths.UNIT}"
    assert host.check_output(f"find {managed} -perm /022 ! -type l") == ""
    assert host.check_output(f"find {binaries} /usr/local/bin ! -user root") == ""


def test_nothing_half_written(host: Host) -> None:
    places = "/etc/etcd /etc/systemd/system /opt/etcd /usr/local/bin /var/lib/etcd"
    assert host.check_output(f"find {places} -name '*.etcdops-new'") == ""
    assert (
        host.check_output("find /var/lib /run /tmp -maxdepth 1 -name '*etcdops.*'")
        == ""
    )


def test_account_is_for_nothing_else(host: Host) -> None:
    account = host.user("etcd")
    assert account.shell in {"/usr/sbin/nologin", "/sbin/nologin", "/bin/false"}
    assert account.uid < 1000
    assert account.password in {"!", "!!", "!*", "*"}


def test_service(host: Host) -> None:
    service = host.service("etcd")
    assert service.is_valid
    assert service.is_enabled
    assert service.is_running
    shown = host.check_output(
        "systemctl show etcd.service --property=NeedDaemonReload,FragmentPath"
    )
    assert set(shown.splitlines()) == {
        "NeedDaemonReload=no",
        "FragmentPath=/etc/systemd/system/etcd.service",
    }


def test_process_has_no_rights(host: Host) -> None:
    """Check the privileges that the kernel reports, regardless of the unit file."""
    pid = main_pid(host)
    uid = host.user("etcd").uid
    status = host.file(f"/proc/{pid}/status").content_string.splitlines()
    assert {
        f"Uid:\t{uid}\t{uid}\t{uid}\t{uid}",
        "CapEff:\t0000000000000000",
        "CapBnd:\t0000000000000000",
        "NoNewPrivs:\t1",
        "Seccomp:\t2",
    } <= set(status)
    mounts = host.check_output("cat /proc/%s/mounts", pid).splitlines()
    options = {line.split()[1]: line.split()[3].split(",") for line in mounts}
    assert "ro" in options["/"]
    assert "rw" in options["/var/lib/etcd"]


def test_sandbox(host: Host) -> None:
    output = host.check_output("systemd-analyze security --no-pager etcd.service")
    match = re.search(r"Overall exposure level for etcd\.service: ([0-9.]+)", output)
    assert match, output
    assert float(match[1]) <= 2.5


def metrics_urls(config: Config, member: Member) -> list[str]:
    return config.cluster.settings_of(member)["listen-metrics-urls"].split(",")


def test_ports(host: Host, config: Config, member: Member) -> None:
    """Check that etcd listens on the configured addresses and no others.

    By default, the client port uses the member's address and loopback, and the peer
    port only the member's address. The metrics port follows listen-metrics-urls.
    """
    urls = [
        *member.client_listeners(["http"]),
        member.peer_listener("http"),
        *metrics_urls(config, member),
    ]
    # `ss` prints a wildcard address as "*".
    wanted = {
        re.sub(r"^(0\.0\.0\.0|\[::\]):", "*:", str(HostPort.of(url))) for url in urls
    }
    ports = {address.rpartition(":")[2] for address in wanted}
    listing = host.check_output("ss -H -l -t -n").replace("0.0.0.0:", "*:")
    addresses = {line.split()[3] for line in listing.splitlines()}
    assert wanted == {
        address for address in addresses if address.rpartition(":")[2] in ports
    }


def test_figures_are_served_on_the_host(shell: ssh.Host, config: Config) -> None:
    response = http_get(shell, metrics_urls(config, shell.member)[0], "/metrics")
    assert "etcd_server_has_leader 1" in response


def test_every_setting_was_taken(host: Host) -> None:
    """Check that etcd recognized every variable, since it only warns about others."""
    invocation = host.check_output(
        "systemctl show etcd.service --property=InvocationID --value"
    )
    output = host.check_output(
        "journalctl --no-pager --output=cat _SYSTEMD_INVOCATION_ID=%s", invocation
    )
    assert "unrecognized environment variable" not in output
    environment = host.check_output("tr '\\0' '\\n' </proc/%s/environ", main_pid(host))
    started = dict(
        line.split("=", 1)
        for line in environment.splitlines()
        if line.startswith("ETCD_")
    )
    written = parse_conf(host.file("/etc/etcd/etcd.conf").content_string)
    different = {
        name for name in differing_keys(started, written) if name.startswith("ETCD_")
    }
    # etcd uses these two only on its first start, and both are updated afterward.
    assert different <= {"ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTER_STATE"}
    assert written["ETCD_INITIAL_CLUSTER_STATE"] == "existing"


def test_members_are_of_one_cluster(hosts: dict[str, Host], config: Config) -> None:
    clusters = set()
    members = set()
    for name, host in hosts.items():
        identity = json.loads(host.file("/etc/etcd/identity.json").content_string)
        assert (identity["cluster"], identity["name"]) == (config.cluster.name, name)
        clusters.add((identity["cluster_id"], identity["token"]))
        members.add(identity["member_id"])
        conf = host.file("/etc/etcd/etcd.conf").content_string
        assert f'ETCD_INITIAL_CLUSTER_TOKEN="{identity["token"]}"' in conf
    assert (len(clusters), len(members)) == (1, len(hosts))


def test_member_whose_data_is_gone_does_not_start(host: Host) -> None:
    """Check the unit's start conditions, without stopping the member.

    A member that has joined may start only if its WAL exists and no restore is
    unfinished.
    """
    unit = host.check_output("systemctl cat etcd.service").splitlines()
    member = "/var/lib/etcd/default.etcd/member"
    has_data = f"AssertPathExistsGlob=|{member}/wal/*.wal"
    commands = [line for line in unit if line.startswith("ExecStartPre=")]
    if any(f"ls {member}/wal/*.wal" in line for line in commands):  # with wal_dir
        has_data = f"AssertPathExists=|{member}/snap"
    # An adopted member's drop-in repeats the assertions, so ignore duplicates.
    assert [line for line in dict.fromkeys(unit) if line.startswith("Assert")] == [
        has_data,
        "AssertPathExists=|!/etc/etcd/identity.json",
        "AssertPathExists=!/var/lib/etcd/restoring",
    ]
