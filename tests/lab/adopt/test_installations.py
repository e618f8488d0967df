"""adopt and deploy on common installations, and reruns of their original tools."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from tests.support.cluster.adoption import reread, skeleton, taken_over
from tests.support.cluster.directories import elsewhere, run_all, stored_in
from tests.support.cluster.findings import findings
from tests.support.cluster.retire import (
    add_service_that_wants_etcd,
    retire,
    stays_down_after_a_reboot,
)
from tests.support.hosts import BARE, NAMES, VERSION, Hosts, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios import guide, installations
from tests.support.scenarios.installations import (
    CLUSTER,
    DEBIAN,
    HARD_WAY,
    INSTALLATIONS,
    KUBESPRAY,
    RPM,
    Installation,
    built,
)

pytestmark = pytest.mark.slow
FIRST = NAMES[0]
DATABASES = "find /var/lib/etcd /data -path '*/member/snap/db' 2>/dev/null; true"
OUR_DATABASE = "/var/lib/etcd/default.etcd/member/snap/db"
PID = "systemctl show -P MainPID etcd"
STOPPED_ETCD = phrase("has the data of a stopped etcd")
V2_WARNING = phrase("keys of the v2 API")


def old_client_reads(hosts: Hosts, kind: Installation) -> bool:
    command = f"{kind.etcdctl(FIRST)} get /before --print-value-only"
    return hosts.sh(FIRST, command, check=False) == "1"


@pytest.mark.parametrize("name", INSTALLATIONS)
def test_rerun_of_the_original_tool_starts_no_empty_member(
    project: NewProject, bare: Hosts, name: str
) -> None:
    kind = INSTALLATIONS[name]
    ours = built(project, bare, kind, [FIRST])
    said = ours.inv("adopt", guide.ALL[0]).ok()
    print(said.stdout)
    assert phrase("deploy would refuse") not in said.stderr
    assert "shred" not in said.stdout
    ours.inv("deploy").ok()
    assert old_client_reads(bare, kind)

    kind.write(bare, FIRST, [FIRST])
    bare.sh(FIRST, f"systemctl restart {kind.unit_name}", check=False)
    if kind.unit_name != "etcd.service":
        state = f"systemctl is-failed {kind.unit_name}; true"
        bare.eventually(lambda: bare.sh(FIRST, state) == "failed")
    elif "/etc/etcd/etcd.conf" in {kind.variables, kind.yaml}:
        assert bare.sh(FIRST, PID) == "0"
        assert "inv deploy" in ours.inv("status").failed(5).stderr
    else:
        assert old_client_reads(bare, kind)
    assert bare.sh(FIRST, DATABASES) == OUR_DATABASE

    print(ours.inv("deploy").ok().stderr)
    assert old_client_reads(bare, kind)
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []


def test_takeover_survives_kubespray_runs_before_and_after(
    project: NewProject, bare: Hosts
) -> None:
    ours = built(project, bare, KUBESPRAY, NAMES)
    assert "--skip-tags=etcd" in ours.inv("adopt", guide.ALL[0]).ok().stdout
    ours.inv("deploy", "--dry-run").ok()

    def run_kubespray(kind: Installation) -> None:
        for name in NAMES:
            kind.write(bare, name, NAMES)
            bare.sh(name, "systemctl restart etcd")
        bare.eventually(lambda: ours.inv("health").code == 0)

    newer = replace(KUBESPRAY, version="3.6.14")
    guide.programs(bare, newer.version, installations.RELEASE.lstrip("/"))
    run_kubespray(newer)
    ours.refuses(3, kind="release-changed")
    print(ours.inv("adopt").ok().stdout)
    settings = reread(ours)["cluster"]["settings"]
    assert not [key for key in settings if key.startswith(("experimental", "enable"))]
    ours.inv("deploy").ok()
    taken_over(ours, bare, newer.version)
    for name, address in guide.ADDRESS.items():
        assert f"{address}:2381 " in bare.sh(name, "ss -Hltn")

    run_kubespray(newer)
    assert old_client_reads(bare, newer)
    assert bare.each(DATABASES) == dict.fromkeys(NAMES, OUR_DATABASE)
    doctor = ours.inv("doctor", "--json").failed(5)
    replaced = phrase("another tool has replaced")
    assert any(replaced in text for _, text in findings(doctor, "config"))
    ours.inv("deploy").ok()
    taken_over(ours, bare, newer.version)


def test_member_on_a_new_host_is_protected_from_kubespray(
    project: NewProject, bare: Hosts
) -> None:
    ours = built(project, bare, KUBESPRAY, NAMES)
    for task in (f"adopt {guide.ALL[0]}", "deploy", "backup"):
        ours.inv(*task.split()).ok()

    def run_kubespray_and_repair() -> None:
        KUBESPRAY.write(bare, FIRST, NAMES)
        bare.sh(FIRST, "systemctl restart etcd")
        assert bare.sh(FIRST, DATABASES) == OUR_DATABASE
        ours.inv("deploy").ok()
        assert old_client_reads(bare, KUBESPRAY)

    bare.sh(FIRST, BARE)
    ours.inv("replace-member", FIRST, "--yes").ok()
    run_kubespray_and_repair()
    bare.each(BARE)
    ours.inv("restore", "latest", "--yes").ok()
    run_kubespray_and_repair()

    # A member that joined under etcdops 0.4.0 has no guard.
    unguard = f"rm {paths.GUARD}; systemctl daemon-reload"
    bare.sh(FIRST, unguard)
    assert ours.inv("deploy", "--json").ok().json()["restarted"] == []
    bare.sh(FIRST, unguard)
    KUBESPRAY.write(bare, FIRST, NAMES)
    bare.sh(FIRST, "systemctl restart --no-block etcd")
    bare.eventually(lambda: bare.sh(FIRST, "ls /var/lib/etcd/member/wal", check=False))
    advice = ours.inv("deploy").failed(3).stderr
    print(advice)
    (set_aside,) = re.findall(r"[^:;\n]*mv [^;\n]*", advice)
    assert paths.DATA_DIR not in set_aside
    bare.sh(FIRST, set_aside)
    ours.inv("deploy").ok()
    assert old_client_reads(bare, KUBESPRAY)


def test_tasks_warn_when_v2_keys_could_be_lost(
    project: NewProject, bare: Hosts
) -> None:
    ours = built(project, bare, DEBIAN, [FIRST])
    v2 = f"ETCDCTL_API=2 {installations.RELEASE}/etcdctl"
    bare.sh(FIRST, f"{v2} set /service/pg 1")
    assert V2_WARNING in ours.inv("adopt", guide.ALL[0]).ok().stdout
    ours.inv("deploy").ok()
    assert bare.sh(FIRST, f"{v2} get /service/pg") == "1"
    assert V2_WARNING in ours.inv("backup").ok().stderr
    assert V2_WARNING in ours.inv("restore", "latest", "--dry-run").ok().stderr
    doctor = ours.inv("doctor", "--json").failed(5)
    assert any(V2_WARNING in text for _, text in findings(doctor, "backup", "warning"))
    ours.inv("config", "cluster.settings.enable-v2", "false").ok()
    ours.refuses(3, phrase("v2 keys "), kind="no-terminal")
    assert V2_WARNING not in ours.inv("backup").ok().stderr


@pytest.mark.parametrize("kind", [RPM, HARD_WAY], ids=["rpm", "hard-way"])
def test_advice_makes_a_default_single_member_adoptable(
    project: NewProject, bare: Hosts, kind: Installation
) -> None:
    ours = built(project, bare, kind, [FIRST])
    adopt = ("adopt", guide.ALL[0])
    said = ours.refuses(3, task=adopt, kind="loopback-peer-url").stderr
    has_no_name = "default-name" in ours.refusal_kinds()
    assert has_no_name == (kind is RPM)
    (update,) = re.findall(r"etcdctl [^;\n]*member update [^;\n]+", said)
    bare.sh(FIRST, f"PATH=$PATH:{kind.programs} {update}")
    if has_no_name:
        rename = f"echo ETCD_NAME=etcd01 >>{kind.variables}"
        bare.sh(FIRST, f"{rename}; systemctl restart etcd")
    opens_port = phrase("exposes its data") in ours.inv(*adopt).ok().stdout
    assert opens_port == (kind is HARD_WAY)
    ours.inv("deploy", *(["--yes"] if opens_port else [])).ok()
    assert old_client_reads(bare, kind)


def test_edit_to_an_adopted_cluster_is_shared_by_the_takeover(
    project: NewProject, bare: Hosts, safe: Path
) -> None:
    ours = built(project, bare, KUBESPRAY, [FIRST])
    run_all(ours, f"adopt {guide.ALL[0]}")
    reread(ours)["backup"] = stored_in(safe)
    ours.write()
    run_all(ours, "backup")
    theirs = elsewhere(ours, safe / "theirs", copied=True)
    with ours.changed("cluster", unit={"Service": {"MemoryMax": "3G"}}):
        for task in ("backup", "deploy"):
            run_all(ours, task)
            run_all(theirs, "backup")
            assert ("MemoryMax" in str(reread(theirs))) == (task == "deploy")
    run_all(ours, "deploy")
    assert theirs.inv("deploy", "--json").ok().json()["changes"] == []


def test_etcd_on_other_ports_only_has_to_be_started(
    project: NewProject, bare: Hosts
) -> None:
    kind = STOPPED["other unit"]
    ours = project(
        members=members(FIRST), cluster={"client_port": 12379, "peer_port": 12380}
    )
    kind.build(bare, [FIRST])
    bare.sh(FIRST, f"{kind.etcdctl(FIRST)} put /before 1")
    bare.sh(FIRST, f"systemctl stop {kind.unit_name}")
    refused = ours.refuses(3, phrase("it uses other ports"), kind="foreign-etcd")
    assert "mv " not in refused.stderr
    bare.sh(FIRST, f"systemctl start {kind.unit_name}")
    ours.inv("deploy").ok()
    assert old_client_reads(bare, kind)


STOPPED = {
    "by hand": replace(HARD_WAY, version="3.5.30"),
    "debian": replace(DEBIAN, version="3.5.30"),
    "rpm": replace(RPM, settings={**CLUSTER, "data-dir": paths.DATA_DIR}),
    "other unit": replace(
        HARD_WAY,
        version="3.5.30",
        settings={**HARD_WAY.settings, "data-dir": "/data/kv store"},
        unit="/etc/systemd/system/member.service",
        yaml="/etc/etcd.yaml",
        programs="/opt/kube/bin",
    ),
}


@pytest.mark.parametrize("name", STOPPED)
def test_stopped_installation_is_refused_until_it_is_moved_aside(
    project: NewProject, bare: Hosts, name: str
) -> None:
    kind = STOPPED[name]
    ours = project(members=members(FIRST))
    kind.build(bare, [FIRST])
    bare.sh(FIRST, f"{kind.etcdctl(FIRST)} put /before 1")
    bare.sh(FIRST, f"systemctl stop {kind.unit_name}")

    checked = ours.inv("check", "--json")
    assert any(STOPPED_ETCD in text for _, text in findings(checked, "data"))
    said = ours.refuses(3, "inv adopt").stderr
    assert ours.refusal_kinds() == {"foreign-etcd": [FIRST]}
    bare.sh(FIRST, f"systemctl start {kind.unit_name}")
    assert old_client_reads(bare, kind)

    ((unit, move_aside),) = re.findall(r"retire (\S+\.service) .*?: (mv .*)", said)
    add_service_that_wants_etcd(bare, unit, [FIRST])
    retire(bare, FIRST, unit=unit)
    bare.sh(FIRST, move_aside)
    stays_down_after_a_reboot(bare, FIRST)
    bare.sh(FIRST, "rm -f /usr/local/bin/etcd*")
    assert "enable-tls" not in ours.inv("deploy").ok().stderr


@pytest.mark.parametrize("version", ["3.4.23", "3.5.30", VERSION])
def test_package_blocks_a_deploy_only_once_it_has_held_data(
    project: NewProject, bare: Hosts, version: str
) -> None:
    """Debian starts etcd when its package is installed."""
    ours = project(members=members(FIRST))
    kind = replace(DEBIAN, version=version)
    kind.build(bare, [FIRST])
    bare.sh(FIRST, "systemctl restart etcd")
    ours.refuses(3, RETIRE_MEMBER)
    retire(bare, FIRST)
    ours.inv("deploy", "--dry-run").ok()
    bare.sh(FIRST, "systemctl unmask etcd")

    write = f"{kind.etcdctl(FIRST)} put /a 1"
    if version != VERSION:
        write = "ETCDCTL_API=2 etcdctl set /a 1"
    bare.sh(FIRST, "cp -a /var/lib/etcd /var/lib/etcd.old")
    bare.sh(FIRST, f"systemctl start etcd && {write} && systemctl stop etcd")
    ours.refuses(3, kind="foreign-etcd")

    # Without a unit, this resembles the volume of a stopped container.
    volume = "/data/containers/storage/volumes/kv/_data"
    bare.sh(FIRST, f"mkdir -p {volume}; mv /var/lib/etcd/default/member {volume}")
    ours.refuses(3, volume, kind="no-terminal")

    bare.sh(FIRST, "rm -r /data /var/lib/etcd; mv /var/lib/etcd.old /var/lib/etcd")
    ours.inv("deploy").ok()


def test_live_etcd_in_another_unit_leads_to_adopt(
    project: NewProject, bare: Hosts
) -> None:
    """Its binaries and its data are where deploy would put its own."""
    settings = {**CLUSTER, "data-dir": paths.DATA_DIR}
    kind = replace(INSTALLATIONS["swarmstack"], settings=settings)
    ours = project(version=kind.version)
    kind.build(bare, NAMES)
    bare.sh(FIRST, f"{kind.etcdctl(FIRST)} put /before 1")
    advice = ours.refuses(3, kind="foreign-etcd").stderr
    assert {*re.findall(r"\b(?:inv \w+|mv|rm|stop)\b", advice)} == {"inv adopt"}
    skeleton(ours)
    ours.inv("adopt", guide.ALL[0]).ok()
    ours.inv("deploy").ok()
    assert old_client_reads(bare, kind)
