"""The manual changes that adopt's refusals advise, followed on running clusters."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from etcdops.paths import DATA_DIR
from etcdops.tasks.adopt.preflight import CHANGE_SETTING, MOVE_PEERS_TO_TLS
from tests.support.cluster.manual_steps import (
    commands_in,
    survives_restarts,
    wait_until_healthy,
)
from tests.support.cluster.retire import retire
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.projects import NewProject
from tests.support.scenarios import guide
from tests.support.scenarios.installations import (
    AS_ETCD,
    CLUSTER,
    RELEASE,
    Installation,
    built,
    files_in,
)

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("service_wants_etcd")]
FIRST = NAMES[0]
ADOPT = ("adopt", guide.ALL[0])
# The settings are flags in the unit, so an edit has no effect without a reload.
PLAIN = Installation("3.5.30", CLUSTER, service=AS_ETCD)
SSL = "/etc/ssl/etcd"
TLS = replace(PLAIN, tls=files_in(SSL, "ca.pem ca-key.pem etcd.pem etcd-key.pem"))
UNIT = PLAIN.unit
DROP_INS = "/usr/lib/systemd/system/etcd.service.d"


def without_flags(pattern: str) -> str:
    return f"sed -i -E 's/ --({pattern})=[^ ]*//g' {UNIT}"


def with_flags(flags: str) -> str:
    return f"sed -i '/^ExecStart=/s|$| {flags}|' {UNIT}"


def change_setting(
    hosts: Hosts,
    kind: Installation,
    name: str,
    edit: str,
    move: Callable[[str], str] | None = None,
) -> None:
    """Follow the manual for one member.

    ``move`` turns the manual's ``mv`` command into the script for step 2.
    """
    commands = commands_in(CHANGE_SETTING)
    wait_until_healthy(hosts, kind, commands.starting("etcdctl"))
    hosts.sh(name, edit)
    if move:
        hosts.sh(name, commands.starting("systemctl stop"))
        hosts.sh(name, move(commands.starting("mv")))
    hosts.sh(name, commands[-1])


def restart_with(hosts: Hosts, kind: Installation, script: str) -> None:
    """Run ``script`` on every host while the whole cluster is stopped."""
    hosts.each("systemctl stop etcd")
    hosts.each(f"set -e; {script}; systemctl daemon-reload; systemctl start etcd")
    wait_until_healthy(hosts, kind)


def is_refused_for(ours: Project, link: str, *kinds: str) -> None:
    ours.refuses(3, link, task=ADOPT)
    assert {*ours.refusal_kinds()} == {*kinds}


def is_taken_over(ours: Project, kind: Installation) -> None:
    survives_restarts(ours.hosts, kind)
    ours.inv(*ADOPT).ok()
    ours.inv("deploy").ok()
    read = f"{kind.etcdctl(FIRST)} get /before --print-value-only"
    assert ours.hosts.sh(FIRST, read) == "1"


@dataclass(frozen=True)
class Obstacle:
    """Settings that adopt refuses.

    Attributes:
        edit: The script with which the operator corrects one member.
        settings: Part of the first start.
        cause: A script that changes the installation after that.
    """

    kinds: tuple[str, ...]
    edit: str
    settings: Mapping[str, str] = field(default_factory=dict)
    cause: str = ""


OBSTACLES = {
    # etcd ignores force-new-cluster until it has data.
    "flags": Obstacle(
        ("force-new-cluster", "allowed-names"),
        without_flags("force-new-cluster|peer-cert-allowed-cn"),
        settings={"force-new-cluster": "true", "peer-cert-allowed-cn": FIRST},
    ),
    # adopt cannot connect to this healthy cluster, because nothing names its CA.
    "no client certificates": Obstacle(
        ("no-client-cert-auth",),
        with_flags(f"--trusted-ca-file={SSL}/ca.pem"),
        cause=without_flags("trusted-ca-file"),
    ),
    "drop-in": Obstacle(
        ("drop-in",),
        f"cat {DROP_INS}/data.conf >>{UNIT}; rm -r {DROP_INS}",
        cause=(
            f"{without_flags('data-dir')}; mkdir {DROP_INS};"
            " printf '[Service]\\nEnvironment=ETCD_DATA_DIR=/var/lib/etcd\\n'"
            f" >{DROP_INS}/data.conf"
        ),
    ),
}


@pytest.mark.parametrize("obstacle", OBSTACLES.values(), ids=OBSTACLES)
def test_setting_is_changed_before_the_adoption(
    project: NewProject, bare: Hosts, obstacle: Obstacle
) -> None:
    kind = replace(TLS, settings={**CLUSTER, **obstacle.settings})
    ours = built(project, bare, kind, NAMES)
    try:
        if obstacle.cause:
            restart_with(bare, kind, obstacle.cause)
        is_refused_for(ours, CHANGE_SETTING, *obstacle.kinds)
        for name in NAMES:
            change_setting(bare, kind, name, obstacle.edit)
        is_taken_over(ours, kind)
    finally:
        bare.each(f"rm -rf {DROP_INS}")


def test_paths_are_changed_before_the_adoption(
    project: NewProject, bare: Hosts
) -> None:
    """etcd01 has a WAL inside member/, and the other two have symlinks."""
    kind = replace(PLAIN, prepare="install -d -o etcd /data")
    ours = built(project, bare, kind, NAMES)
    member = "/var/lib/etcd/member"
    restart_with(
        bare,
        kind,
        f"""case $(cat {UNIT}) in
        *name=etcd01*) mv {member}/wal {member}/log
            {with_flags(f"--wal-dir={member}/log")} ;;
        *name=etcd02*) mv {member}/wal /data; ln -s /data/wal {member} ;;
        *) mv {member} /data; ln -s /data/member {member} ;;
        esac""",
    )
    is_refused_for(ours, CHANGE_SETTING, "wal-inside-member", "data-is-symlink")

    change_setting(
        bare,
        kind,
        "etcd01",
        f"sed -i s,{member}/log,/data/log, {UNIT}",
        lambda mv: mv.replace("OLD NEW", f"{member}/log /data/log"),
    )
    change_setting(
        bare,
        kind,
        "etcd02",
        with_flags("--wal-dir=/data/wal"),
        lambda _: f"rm {member}/wal",
    )
    change_setting(
        bare,
        kind,
        "etcd03",
        "true",
        lambda mv: f"rm {member}; {mv.replace('OLD NEW', f'/data/member {member}')}",
    )
    is_taken_over(ours, kind)


def peer_flags() -> str:
    """Return the flags that step 1 of the move to TLS sets."""
    ca, _, certificate, key = TLS.tls
    files = {"cert-file": certificate, "key-file": key, "trusted-ca-file": ca}
    return " ".join(
        f"--{name}={files[name.removeprefix('peer-')]}"
        for name in commands_in(MOVE_PEERS_TO_TLS)
        if name.endswith("-file")
    )


def test_peers_are_moved_to_tls_before_the_adoption(
    project: NewProject, bare: Hosts
) -> None:
    over_http = {
        "listen-peer-urls": "http://{address}:2380",
        "initial-advertise-peer-urls": "http://{address}:2380",
        "initial-cluster": ",".join(
            f"{name}=http://{address}:2380" for name, address in guide.ADDRESS.items()
        ),
    }
    kind = replace(TLS, settings={**CLUSTER, **over_http})
    ours = built(project, bare, kind, NAMES)
    restart_with(bare, kind, without_flags("peer-[a-z-]*"))
    is_refused_for(ours, MOVE_PEERS_TO_TLS, "mixed-schemes")
    commands = commands_in(MOVE_PEERS_TO_TLS)

    for name in NAMES:
        change_setting(bare, kind, name, with_flags(peer_flags()))
    urls = "|".join(name for name in commands if name.endswith("-peer-urls"))
    for name, address in guide.ADDRESS.items():
        wait_until_healthy(bare, kind)
        etcdctl = kind.etcdctl(name)
        id_ = bare.sh(name, f"{etcdctl} member list | grep {name} | cut -d, -f1")
        update = commands.starting("etcdctl").replace("ID", id_)
        bare.sh(name, update.replace("ADDRESS", address).replace("etcdctl", etcdctl))
        edit = rf"sed -i -E 's/(--({urls})=http):/\1s:/g' {UNIT}"
        change_setting(bare, kind, name, edit)
    is_taken_over(ours, kind)


def test_peer_auto_tls_is_replaced_with_downtime(
    project: NewProject, bare: Hosts
) -> None:
    ours = built(project, bare, TLS, NAMES)
    no_peer_flags = without_flags("peer-[a-z-]*")
    restart_with(bare, TLS, f"{no_peer_flags}; {with_flags('--peer-auto-tls=true')}")
    is_refused_for(ours, MOVE_PEERS_TO_TLS, "auto-tls")
    restart_with(bare, TLS, with_flags(peer_flags()))
    is_taken_over(ours, TLS)


def test_printed_commands_make_the_cluster_adoptable(
    project: NewProject, bare: Hosts
) -> None:
    """There is a second peer URL, a member that never started, and a copy of data."""
    ours = built(project, bare, PLAIN, NAMES)
    etcdctl = PLAIN.etcdctl(FIRST)
    url = f"http://{guide.ALL[0]}:2380"
    id_ = bare.sh(FIRST, f"{etcdctl} member list | grep {FIRST} | cut -d, -f1")
    bare.sh(FIRST, f"{etcdctl} member update {id_} --peer-urls={url},{url}0")
    add = f"{etcdctl} member add etcd04 --peer-urls=http://127.0.0.1:2390"
    bare.eventually(lambda: bare.sh(FIRST, add, check=False))
    bare.sh(FIRST, f"mkdir {DATA_DIR}; cp -a /var/lib/etcd/member {DATA_DIR}")

    advice = ours.refuses(3, task=ADOPT).stderr
    kinds = {"several-peer-urls", "member-never-started", "data-in-both-folders"}
    assert {*ours.refusal_kinds()} == kinds
    for command in re.findall(r"(?:etcdctl member|mv) [^,;\n]+", advice):
        bare.sh(FIRST, command.replace("etcdctl", etcdctl).replace("URL", url))
    is_taken_over(ours, PLAIN)


def test_data_is_migrated_with_a_snapshot(project: NewProject, bare: Hosts) -> None:
    link = "docs/adopt.md#migrate-with-a-snapshot-instead"
    kind = replace(PLAIN, unit="/etc/systemd/system/rc-local.service")
    try:
        old = built(project, bare, kind, [FIRST])
        is_refused_for(old, link, "not-a-service")
        ours = project(version=kind.version, members=members(*NAMES[1:]))
        commands = commands_in(link)
        save = commands.starting("etcdctl").replace("etcdctl", kind.etcdctl(FIRST))
        bare.sh(FIRST, f"cd {RELEASE}; {save}")
        saved = guide.root(bare, FIRST) / RELEASE.lstrip("/") / "old.db"
        (ours.directory / saved.name).write_bytes(saved.read_bytes())
        retire(bare, FIRST, unit=kind.unit_name)
    finally:
        bare.sh(FIRST, f"systemctl disable --now {kind.unit_name}; rm {kind.unit}*")
    _, task, file = commands.starting("./inv").split()
    ours.inv(task, str(ours.directory / file), "--yes").ok()
    ours.healthy()
    assert ours.inv("get", "/before").ok().stdout == "1"


def test_hosts_behind_ssh_aliases_are_adopted_by_listing_them(
    project: NewProject, bare: Hosts
) -> None:
    ours = built(project, bare, PLAIN, NAMES)
    (ours.directory / "config.yaml").unlink()
    login = ours.config["ssh"]
    aliases = {f"private-{name}": address for name, address in guide.ADDRESS.items()}
    files = {
        "config": "".join(
            f"Host {alias}\n  HostName {address}\n  IdentityFile {login['key']}\n"
            for alias, address in aliases.items()
        ),
        "known_hosts": Path(login["known_hosts"]).read_text(),
    }
    ssh = bare.home / ".ssh"
    ssh.mkdir(mode=0o700, exist_ok=True)
    try:
        for name, text in files.items():
            (ssh / name).write_text(text)
        ours.inv("adopt", min(aliases)).failed(4, "inv adopt HOST HOST HOST")
        ours.inv("adopt", *aliases).ok()
        ours.inv("backup").ok()
    finally:
        for name in files:
            (ssh / name).unlink()
