"""Tests for a host's desired state: rendered files, resources and restart reasons."""

import hashlib
import json
import re
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from etcdops import paths as layout
from etcdops.config.settings import Config
from etcdops.pki import revocation
from etcdops.pki.ca import CertPair
from etcdops.pki.keystore import MemberPki
from etcdops.remote.hosts import desired, revision_times, tls_stage
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.hosts.render import quoted
from etcdops.remote.hosts.resources import (
    ETCD_OWNER,
    ROOT_OWNER,
    DaemonReload,
    DataDirMount,
    Directory,
    Enabled,
    File,
    Release,
    Resource,
    Symlink,
    User,
    WalDir,
    diff,
)
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.hosts.tls_stage import TlsStage
from tests.support import golden_files
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    NAMES,
    TOKEN,
    VERSION,
    config,
    cut_short,
    fresh,
    identity,
    path,
    prepared,
    serving,
    status,
    view,
)


def ca(name: str) -> bytes:
    return f"-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----\n".encode()


PKI = MemberPki(
    ca("client"),
    ca("peer"),
    CertPair(b"server\n", b"server key\n"),
    CertPair(b"peer\n", b"peer key\n"),
    client=CertPair(b"client\n", b"client key\n"),
)
TRUST = b"""\
# For the environment of etcd, which reads its CA files at start only
ETCDOPS_CLIENT_CA=948fe603f61dc036
ETCDOPS_PEER_CA=2ffc1d06387ef8bb
"""
VERSIONS = ("3.4.23", "3.5.1", "3.5.30", "3.6.16", "3.7.3")
JSON = '{"maxsize":100,"compress":true}'
EXTRAS: dict[str, Any] = {
    "settings": {
        "quota-backend-bytes": 8589934592,
        "snapshot-count": 50000,
        "strict-reconfig-check": False,
        "log-rotation-config-json": JSON,
        "cipher-suites": "TLS_A,TLS_B",
        "odd": "\"'$HOME `id` \\ # 50 %",
    },
    "unit": {
        "Unit": {"RequiresMountsFor": "/var/lib/etcd/default.etcd"},
        "Service": {
            "MemoryMax": "8G",
            "Nice": -5,
            "IOAccounting": True,
            "CPUAccounting": False,
            "Environment": ["GOGC=50", "GODEBUG=x=1"],
        },
        "Install": {"Alias": "kv.service"},
    },
}


def want(
    config: Config,
    facts: HostFacts | None = None,
    *,
    pki: MemberPki | None = PKI,
    **known: Any,
) -> DesiredHost:
    """Return the desired state of the member with ``facts``, by default etcd02."""
    facts = facts or fresh()
    return DesiredHost(
        config,
        config.member(facts.name),
        facts,
        TOKEN,
        pki=pki if config.cluster.tls else None,
        **known,
    )


def golden(facts: HostFacts | None = None, **cluster: Any) -> DesiredHost:
    """Return the desired state that the golden files show: etcd01, default layout."""
    return want(config(uniform=True, **cluster), facts or fresh("etcd01"))


def files(want: DesiredHost) -> dict[str, bytes]:
    return {
        file.path: file.content or b""
        for file in desired.configure(want)
        if isinstance(file, File)
    }


def conf(want: DesiredHost) -> dict[str, str]:
    return parse_conf(files(want)[layout.CONF].decode())


# Golden files


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("tls", [True, False], ids=["tls", "plain"])
def test_golden_etcd_conf(version: str, tls: bool) -> None:
    name = f"etcd.conf/{version}-{'tls' if tls else 'plain'}.conf"
    golden_files.check(name, files(golden(version=version, tls=tls))[layout.CONF])


@pytest.mark.parametrize(("version", "asked"), [("3.4.33", "arm64"), ("3.5.30", None)])
def test_etcd_3_4_is_told_to_start_on_aarch64(version: str, asked: str | None) -> None:
    facts = replace(fresh("etcd01"), machine="aarch64")
    assert conf(want(config(version), facts)).get("ETCD_UNSUPPORTED_ARCH") == asked


@pytest.mark.parametrize("stage", [TlsStage.BOTH, TlsStage.PEERS])
def test_golden_etcd_conf_between_plain_http_and_tls(stage: TlsStage) -> None:
    rendered = files(replace(golden(serving("etcd01")), stage=stage))
    golden_files.check(
        f"etcd.conf/stage-{stage.name.lower()}.conf", rendered[layout.CONF]
    )
    assert tls_stage.from_settings(parse_conf(rendered[layout.CONF].decode())) is stage


@pytest.mark.parametrize("tls", [True, False], ids=["tls", "plain"])
def test_first_and_last_tls_stages_match_a_normal_deploy(tls: bool) -> None:
    asked = config(tls=tls)
    member = asked.member("etcd02")
    ends = DesiredHost(
        asked,
        member,
        serving(),
        TOKEN,
        pki=PKI,
        stage=TlsStage.TLS if tls else TlsStage.PLAIN,
    )
    assert files(ends)[layout.CONF] == files(want(asked, serving()))[layout.CONF]


@pytest.mark.parametrize(
    ("stage", "tls", "kept"),
    [
        (TlsStage.BOTH, False, True),
        (TlsStage.BOTH, True, True),
        (TlsStage.PEERS, True, True),
        (TlsStage.PEERS, False, False),
    ],
)
def test_deploy_keeps_the_tls_stage(stage: TlsStage, tls: bool, kept: bool) -> None:
    running = {
        **conf(want(config(), serving(), stage=stage)),
        **parse_conf(TRUST.decode()),
    }
    facts = serving(running=running)
    asked = config(tls=tls)
    member = asked.member("etcd02")
    assert (
        desired.restart_reason(DesiredHost(asked, member, facts, TOKEN, pki=PKI)) == ""
    ) is kept


def test_plain_member_needs_no_restart_for_new_cas() -> None:
    running = {**conf(want(config(tls=False), serving())), **parse_conf(TRUST.decode())}
    assert (
        desired.restart_reason(want(config(tls=False), serving(running=running))) == ""
    )


@pytest.mark.parametrize("version", VERSIONS)
def test_golden_unit(version: str) -> None:
    golden_files.check(
        f"etcd.service/{version}.service", files(golden(version=version))[layout.UNIT]
    )


def test_golden_ipv6() -> None:
    members = tuple(
        {"name": name, "address": f"2001:db8::{name[-1]}"} for name in NAMES
    )
    golden_files.check(
        "etcd.conf/ipv6.conf", files(golden(members=members))[layout.CONF]
    )


def test_golden_settings_and_unit_of_config_yaml() -> None:
    rendered = files(golden(**EXTRAS))
    golden_files.check("etcd.conf/settings.conf", rendered[layout.CONF])
    golden_files.check("etcd.service/extras.service", rendered[layout.UNIT])


def test_golden_member_that_has_joined() -> None:
    rendered = files(golden(serving("etcd01", identity={})))
    golden_files.check("etcd.conf/joined.conf", rendered[layout.CONF])
    golden_files.check("identity.json", rendered[layout.IDENTITY])


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("tls", [True, False], ids=["tls", "plain"])
def test_every_setting_is_a_flag_of_the_release(version: str, tls: bool) -> None:
    flags = (golden_files.GOLDEN / "etcd" / f"{version}.flags").read_text().split()
    names = [
        name
        for name in conf(want(config(version, tls=tls)))
        if name.startswith("ETCD_")
    ]
    assert len(names) > 12
    assert [
        name
        for name in names
        if name.removeprefix("ETCD_").lower().replace("_", "-") not in flags
    ] == []


def test_every_line_of_a_unit_is_a_section_a_setting_or_a_comment() -> None:
    lines = files(want(config(**EXTRAS)))[layout.UNIT].decode().splitlines()
    assert [line for line in lines if line.startswith("[")] == [
        "[Unit]",
        "[Service]",
        "[Install]",
    ]
    assert [
        line
        for line in lines
        if not re.fullmatch(r"|#.*|\[\w+\]|[A-Za-z]+=(.*[^\\])?", line)
    ] == []


def test_a_shell_reads_etcd_conf_as_systemd_does(tmp_path: Path) -> None:
    file = tmp_path / "etcd.conf"
    file.write_bytes(files(want(config(**EXTRAS)))[layout.CONF])
    done = subprocess.run(
        ["sh", "-c", 'set -a; . "$1"; env -0', "sh", file],
        capture_output=True,
        text=True,
        check=True,
        env={"PATH": "/usr/bin:/bin"},
    )
    seen = dict(
        line.split("=", 1)
        for line in done.stdout.rstrip("\0").split("\0")
        if line.startswith("ETCD")
    )
    assert seen == conf(want(config(**EXTRAS)))


# etcd.conf


def test_settings_in_config_yaml_replace_defaults() -> None:
    seen = conf(want(config("3.5.30", **EXTRAS)))
    assert seen["ETCD_SNAPSHOT_COUNT"] == "50000"
    assert seen["ETCD_LOG_ROTATION_CONFIG_JSON"] == JSON
    assert seen["ETCD_ODD"] == EXTRAS["settings"]["odd"]
    assert seen["ETCD_STRICT_RECONFIG_CHECK"] == "false"
    assert seen["ETCD_AUTO_COMPACTION_RETENTION"] == "10h"


@pytest.mark.parametrize(
    ("facts", "state"),
    [
        (fresh(), "new"),
        (prepared(), "new"),
        (cut_short(), "new"),
        (serving(), "existing"),
        (serving(identity={}), "existing"),
        (cut_short(identity=identity("etcd02")), "existing"),
    ],
    ids=["fresh", "prepared", "cut short", "serving", "just joined", "down"],
)
def test_initial_cluster_state(facts: HostFacts, state: str) -> None:
    assert conf(want(config(), facts))["ETCD_INITIAL_CLUSTER_STATE"] == state


def test_all_members_have_the_same_initial_cluster() -> None:
    cluster = config()
    confs = [
        conf(DesiredHost(cluster, member, fresh(member.name), TOKEN, pki=PKI))
        for member in cluster.members
    ]
    assert len({file["ETCD_INITIAL_CLUSTER"] for file in confs}) == 1
    for file in confs:
        assert (
            f"{file['ETCD_NAME']}={file['ETCD_INITIAL_ADVERTISE_PEER_URLS']}"
            in file["ETCD_INITIAL_CLUSTER"].split(",")
        )
        assert file["ETCD_LISTEN_PEER_URLS"] == file["ETCD_INITIAL_ADVERTISE_PEER_URLS"]
        assert file["ETCD_ADVERTISE_CLIENT_URLS"] in file[
            "ETCD_LISTEN_CLIENT_URLS"
        ].split(",")


# Identity and guard


IDENTITY = {
    "fresh": (fresh(), {}),
    "cut short": (cut_short(), {}),
    "waits for its peers": (
        serving(identity={}, unit=UnitFact("activating", pid=700)),
        {},
    ),
    "does not answer": (serving(identity={}, view=view(status=None)), {}),
    "knows of no leader": (
        serving(identity={}, view=view(status=status(leader=""))),
        {},
    ),
    "has joined": (serving(identity={}), identity("etcd02")),
    "large ids in hexadecimal": (
        serving(identity={}, view=view(status=status(member_id=0xFEDCBA9876543210))),
        identity("etcd02") | {"member_id": "fedcba9876543210"},
    ),
    "once recorded it stays": (
        serving(identity=identity("etcd02") | {"member_id": "77"}),
        identity("etcd02") | {"member_id": "77"},
    ),
    "is down": (cut_short(identity=identity("etcd02")), identity("etcd02")),
}


@pytest.mark.parametrize(("facts", "known"), IDENTITY.values(), ids=IDENTITY.keys())
def test_identity_is_known_only_after_joining(
    facts: HostFacts, known: dict[str, Any]
) -> None:
    assert desired.identity(want(config(), facts)) == known


@pytest.mark.parametrize(("facts", "known"), IDENTITY.values(), ids=IDENTITY.keys())
def test_identity_is_written_after_joining(
    facts: HostFacts, known: dict[str, Any]
) -> None:
    recorded = {
        file.path: file
        for file in desired.identity_file(want(config(), facts))
        if isinstance(file, File)
    }
    assert recorded.keys() == ({layout.IDENTITY} if known else set())
    if known:
        assert json.loads(recorded[layout.IDENTITY].content or b"") == known


def test_unit_requires_data_after_joining() -> None:
    unit = files(want(config(uniform=True)))[layout.UNIT].decode()
    assert (
        f"AssertPathExistsGlob=|{layout.WAL_DIR}/*.wal\n"
        f"AssertPathExists=|!{layout.IDENTITY}\n" in unit
    )


def test_identity_records_the_cluster_id() -> None:
    assert (
        desired.identity(want(config(), serving(identity={})))["cluster_id"]
        == f"{CLUSTER_ID:x}"
    )


def test_start_changes_only_the_cluster_state() -> None:
    """Once the cluster exists, "new" is corrected; the rest waits for `configure`."""
    cluster = config()
    first = conf(want(cluster, prepared()))
    joined = serving(identity={}, conf=first)
    assert recorded_conf(want(cluster, joined)) == {
        **first,
        "ETCD_INITIAL_CLUSTER_STATE": "existing",
    }
    assert recorded_conf(want(config(settings={"log-level": "debug"}), joined)) == {}
    assert (
        recorded_conf(
            want(
                cluster, serving(identity={}, conf={**first, "ETCD_LOG_LEVEL": "debug"})
            )
        )
        == {}
    )
    assert recorded_conf(want(cluster, serving(identity={}, conf={}))) == {}
    assert recorded_conf(
        want(config(settings={"log-level": "debug"}), joined), keep_settings=False
    )


def recorded_conf(want: DesiredHost, *, keep_settings: bool = True) -> dict[str, str]:
    changed = desired.after_joining(want, keep_settings=keep_settings)
    content = {
        file.path: file.content or b"" for file in changed if isinstance(file, File)
    }
    return parse_conf(content.get(layout.CONF, b"").decode())


# Resources of each step


def test_install_adds_the_release_and_its_symlinks() -> None:
    assert desired.install(want(config())) == [
        Directory("/opt/etcd", 0o755),
        Release(VERSION),
        Symlink("/opt/etcd/current", VERSION),
        Symlink("/usr/local/bin/etcd", "/opt/etcd/current/etcd"),
        Symlink("/usr/local/bin/etcdctl", "/opt/etcd/current/etcdctl"),
        Symlink("/usr/local/bin/etcdutl", "/opt/etcd/current/etcdutl"),
    ]


def test_install_of_3_4_has_no_etcdutl() -> None:
    assert all(
        "etcdutl" not in str(resource)
        for resource in desired.install(want(config("3.4.23")))
    )


def test_pinned_sha256_is_compared_on_the_host() -> None:
    pinned = config(release={"sha256": 64 * "a"})
    assert Release(VERSION, 64 * "a") in desired.install(want(pinned))


def test_distribute_sends_cas_certificates_and_the_crl() -> None:
    assert desired.distribute(want(config())) == [
        User(),
        Directory("/etc/etcd", 0o755),
        Directory("/etc/etcd/ssl", 0o750, "root:etcd"),
        File("/etc/etcd/ssl/ca.pem", ca("client")),
        File("/etc/etcd/ssl/peer-ca.pem", ca("peer")),
        File("/etc/etcd/ssl/trust.env", TRUST),
        File("/etc/etcd/ssl/server.pem", b"server\nserver key\n", 0o600, ETCD_OWNER),
        Symlink("/etc/etcd/ssl/server-key.pem", "server.pem"),
        File("/etc/etcd/ssl/client.pem", b"client\nclient key\n", 0o600, ETCD_OWNER),
        Symlink("/etc/etcd/ssl/client-key.pem", "client.pem"),
        File("/etc/etcd/ssl/peer.pem", b"peer\npeer key\n", 0o600, ETCD_OWNER),
        Symlink("/etc/etcd/ssl/peer-key.pem", "peer.pem"),
        File("/etc/etcd/ssl/revoked.crl", revocation.empty()),
    ]


def test_distribute_plans_certificates_that_do_not_exist_yet() -> None:
    resources = desired.distribute(
        want(config(), pki=MemberPki(None, None, None, None))
    )
    assert [file.content for file in resources if isinstance(file, File)] == [
        *6 * [None],
        revocation.empty(),
    ]


def test_distribute_only_creates_the_user_without_tls() -> None:
    assert desired.distribute(want(config(tls=False))) == [User()]


def test_configure_writes_etcd_conf_and_the_unit() -> None:
    user, directory, state, conf_file, unit, *times, reloaded = desired.configure(
        want(config(uniform=True))
    )
    assert (user, directory, state) == (
        User(),
        Directory("/etc/etcd", 0o755),
        Directory("/var/lib/etcd", 0o700, ETCD_OWNER),
    )
    for file, where in ((conf_file, layout.CONF), (unit, layout.UNIT)):
        assert isinstance(file, File)
        assert (file.path, file.mode, file.owner) == (where, 0o644, ROOT_OWNER)
    assert times == revision_times.resources(config())
    assert reloaded == DaemonReload()


def test_configure_uses_the_directories_of_its_own_member() -> None:
    wanted = desired.configure(want(config(), fresh("etcd03")))
    (mount,) = (resource for resource in wanted if isinstance(resource, DataDirMount))
    assert mount.directory == "/srv/data3"
    assert WalDir("/mnt/wal3") in wanted
    unit = files(want(config(), fresh("etcd03")))[layout.UNIT]
    assert b"\nReadWritePaths=/mnt/wal3\n" in unit


def test_configure_mounts_a_custom_data_directory() -> None:
    """Existing data is used where it is; only `inv replace-member` moves it."""
    asked = config(data_dir="/srv/etcd")
    (directory,) = (
        resource
        for resource in desired.configure(want(asked))
        if isinstance(resource, DataDirMount)
    )
    assert directory.directory == "/srv/etcd"
    assert b"\nRequiresMountsFor=/srv/etcd\n" in directory.content
    assert b"\nWhat=/srv/etcd\nWhere=/var/lib/etcd\n" in directory.content
    # This covers a power failure while a restore is swapping the data.
    assert b"\nAssertPathExistsGlob=|/srv/etcd/restor*\n" in directory.content
    for facts in (
        fresh(data_path="/srv/etcd"),
        serving(misplaced_data="/var/lib/etcd"),
    ):
        assert not [
            resource
            for resource in desired.configure(want(asked, facts=facts))
            if isinstance(resource, DataDirMount)
        ]
    (back,) = (
        resource
        for resource in desired.configure(
            want(config(uniform=True), facts=fresh(data_path="/srv/etcd"))
        )
        if isinstance(resource, DataDirMount)
    )
    assert back.directory == "/var/lib/etcd"


def test_configure_sets_up_a_custom_wal_directory() -> None:
    asked = config(wal_dir="/wal")
    assert WalDir("/wal") in desired.configure(want(asked))
    for facts in (fresh(), serving(wal_path="/wal")):
        written = files(want(asked, facts=facts))
        assert (
            b'\nETCD_WAL_DIR="/var/lib/etcd/default.etcd/member/log/wal"\n'
            in written[layout.CONF]
        )
        assert b"\nRequiresMountsFor=/wal\n" in written[layout.UNIT]
        assert b"\nReadWritePaths=/wal\n" in written[layout.UNIT]
    assert WalDir("/wal") not in desired.configure(
        want(asked, facts=serving(wal_path="/wal"))
    )
    # The unit follows the actual location of the WAL, not the configured one.
    assert (
        b"ReadWritePaths"
        not in files(want(asked, facts=serving(wal_path="")))[layout.UNIT]
    )


def test_start_enables_the_unit() -> None:
    assert desired.start(want(config())) == [Enabled()]


def test_deploy_has_each_resource_once_and_the_account_first() -> None:
    resources = desired.resources(want(config()))
    assert len(resources) == len(set(resources))
    assert resources[0] == User()
    paths = [
        resource.path
        for resource in resources
        if isinstance(resource, Directory | File | Symlink)
    ]
    assert len(paths) == len(set(paths))
    # The release must precede etcd.conf, which is validated against its binary, and
    # each directory must precede its contents.
    order = {resource: at for at, resource in enumerate(resources)}
    assert order[Release(VERSION)] < next(
        at
        for resource, at in order.items()
        if getattr(resource, "path", "") == layout.CONF
    )
    directories = {
        resource.path: at
        for at, resource in enumerate(resources)
        if isinstance(resource, Directory)
    }
    for resource, at in order.items():
        if isinstance(resource, File | Symlink):
            assert directories.get(str(Path(resource.path).parent), -1) < at


@pytest.mark.parametrize("step", desired.GROUPS)
def test_each_step_is_part_of_deploy(step: desired.ResourceGroup) -> None:
    for facts in (fresh(), serving()):
        alone = desired.resources(want(config(), facts), step)
        assert set(alone) <= set(desired.resources(want(config(), facts)))


def test_only_etcd_reads_keys_and_only_owners_write() -> None:
    for resource in desired.resources(want(config(), serving())):
        if isinstance(resource, File | Directory):
            assert resource.mode & 0o022 == 0
        if (
            isinstance(resource, File)
            and b"key" in (resource.content or b"")
            and resource.path.startswith(layout.SSL_DIR)
        ):
            assert (resource.mode, resource.owner) == (0o600, ETCD_OWNER)


# Restart reasons


def started(config: Config, facts: HostFacts | None = None, **known: Any) -> HostFacts:
    """Return facts for a member that runs with exactly the settings in ``config``."""
    facts = facts or serving()
    return replace(
        facts,
        running={**conf(want(config, facts)), **parse_conf(TRUST.decode())},
        **known,
    )


def test_no_restart_without_changes() -> None:
    assert desired.restart_reason(want(config(), started(config()))) == ""


def test_no_restart_for_initial_settings() -> None:
    first = started(config(), cut_short())
    assert first.running["ETCD_INITIAL_CLUSTER_STATE"] == "new"
    facts = serving(
        running={**first.running, "ETCD_INITIAL_CLUSTER_TOKEN": "an older one"}
    )
    assert desired.restart_reason(want(config(), facts)) == ""


def test_no_restart_for_a_value_with_quotes() -> None:
    odd = config(settings={"odd": '"quoted" '})
    assert desired.restart_reason(want(odd, started(odd))) == ""


@pytest.mark.parametrize(
    ("asked", "known", "why"),
    [
        (config("3.6.17"), {}, "etcd 3.6.16 -> 3.6.17"),
        (
            config(),
            {"executable": "/usr/bin/etcd"},
            "etcd of unknown version -> 3.6.16",
        ),
        (
            config(),
            {"executable": "/opt/etcd/3.6.16/etcd (deleted)"},
            "its binary was replaced",
        ),
        (
            config(),
            {"executable": "/opt/etcd/3.6.16.etcdops-old/etcd (deleted)"},
            "its binary was replaced",
        ),
        (
            config(),
            {"executable": "/opt/etcd/3.6.16.etcdops-old/etcd"},
            "its binary was replaced",
        ),
        (config(release={"sha256": "b" * 64}), {}, ""),
        (config(settings={"log-level": "debug"}), {}, "log-level"),
        (
            config(settings={"initial-election-tick-advance": False}),
            {},
            "initial-election-tick-advance",
        ),
        (
            config(settings={"log-level": "debug", "auto-compaction-retention": "1h"}),
            {},
            "auto-compaction-retention, log-level",
        ),
        (config(unit={"Service": {"Nice": 5}}), {}, "unit changed"),
        (
            config(unit={"Service": {"Nice": 5}}, settings={"log-level": "debug"}),
            {},
            "log-level, unit changed",
        ),
        (config(members=("etcd01", "etcd02", "etcd03", "etcd04")), {}, ""),
        (
            config(
                members=(
                    "etcd01",
                    {"name": "etcd02", "address": "192.0.2.99"},
                    "etcd03",
                )
            ),
            {},
            "advertise-client-urls, listen-client-urls, listen-peer-urls",
        ),
    ],
    ids=[
        "patch release",
        "somebody else's etcd",
        "same release, binary replaced",
        "same release, from another archive now",
        "the same, cut short",
        "the sum of another archive",
        "a setting",
        "an initial setting of each start",
        "two settings",
        "unit",
        "setting and unit",
        "one more member",
        "another address",
    ],
)
def test_restart_reason_names_what_changed(
    asked: Config, known: dict[str, Any], why: str
) -> None:
    assert desired.restart_reason(want(asked, started(config(), **known))) == why


def test_ignored_flag_does_not_hide_another_change() -> None:
    facts = started(config(settings={"log-level": "debug", "snapshot-count": 1}))
    reason = desired.restart_reason(
        want(config(), facts), ignored_flags=["snapshot-count"]
    )
    assert reason == "log-level"


def test_removed_setting_requires_a_restart() -> None:
    facts = started(config(settings={"log-level": "debug"}))
    assert desired.restart_reason(want(config(), facts)) == "log-level"


@pytest.mark.parametrize(
    ("pki", "why"),
    [
        (replace(PKI, client_ca=ca("another")), "client CA changed"),
        (replace(PKI, peer_ca=ca("peer") + ca("another")), "peer CA changed"),
        (replace(PKI, peer_ca=b"# since 2026\n" + ca("peer")), ""),
        (
            replace(
                PKI,
                server=CertPair(b"renewed\n", b"new key\n"),
                peer=CertPair(b"renewed\n", b"new key\n"),
            ),
            "",
        ),
    ],
    ids=[
        "client CA",
        "peer CA",
        "a comment beside the CA",
        "leaves, which etcd reads at each handshake",
    ],
)
def test_new_ca_requires_a_restart_but_a_new_leaf_does_not(
    pki: MemberPki, why: str
) -> None:
    assert desired.restart_reason(want(config(), started(config()), pki=pki)) == why


# A second run


@pytest.mark.parametrize("tls", [True, False], ids=["tls", "plain"])
def test_no_changes_after_a_deploy(tls: bool) -> None:
    cluster = config(tls=tls)
    wanted = desired.resources(want(cluster, serving()))
    assert diff(wanted, applied(wanted, serving())) == ()


def applied(resources: list[Resource], facts: HostFacts) -> HostFacts:
    """Return ``facts`` as they would be after apply.sh has applied ``resources``."""
    paths = {}
    for resource in resources:
        if isinstance(resource, Directory):
            paths[resource.path] = path("directory", resource.mode, resource.owner)
        elif isinstance(resource, File):
            sha256 = hashlib.sha256(resource.content or b"").hexdigest()
            paths[resource.path] = path(
                "file", resource.mode, resource.owner, sha256=sha256
            )
        elif isinstance(resource, Symlink):
            paths[resource.path] = path("link", 0o777, target=resource.target)
    return replace(
        facts,
        paths=paths,
        releases={VERSION: "aa"},
        unit=replace(facts.unit, enabled="enabled"),
    )


# Quoting

PRINTABLE = st.text(
    st.characters(exclude_categories=("C", "Zl", "Zp"))
    | st.sampled_from("\"'\\$`#; =%{}")
).filter(str.isprintable)


@given(value=PRINTABLE)
@settings(max_examples=300)
def test_quoted_value_is_read_back(value: str) -> None:
    assert parse_conf(f'# head\nA={quoted(value)}\nB="x"\n') == {"A": value, "B": "x"}


@given(values=st.lists(PRINTABLE, min_size=1, max_size=30))
@settings(max_examples=40)
def test_quoted_value_is_read_back_by_a_shell(values: list[str]) -> None:
    lines = [f"X{at}={quoted(value)}\n" for at, value in enumerate(values)]
    shown = " ".join(f'"$X{at}"' for at in range(len(values)))
    script = "".join(lines) + f"printf '%s\\0' {shown}"
    done = subprocess.run(
        ["sh"], input=script.encode(), capture_output=True, check=True, timeout=60
    )
    assert (done.stdout.decode(), done.stderr) == (
        "".join(f"{value}\0" for value in values),
        b"",
    )


def test_guard_for_a_symlinked_wal_does_not_cause_a_restart() -> None:
    """The fingerprint matches earlier releases, in which systemd followed the link."""
    conf = desired.etcd_conf(want(config(wal_dir="/data/log")))
    assert parse_conf(conf.decode())["ETCDOPS_STARTED_WITH"] == "08a0915f84ea428d"


def test_trust_file_lists_every_ca_of_each_port() -> None:
    assert desired._trust_env(PKI) == TRUST
    both = desired._trust_env(replace(PKI, peer_ca=ca("client") + ca("peer")))
    assert both == TRUST.replace(
        b"2ffc1d06387ef8bb", b"2ffc1d06387ef8bb,948fe603f61dc036"
    )


@pytest.mark.parametrize("missing", ["client_ca", "peer_ca"])
def test_trust_file_is_unknown_until_both_cas_exist(missing: str) -> None:
    assert desired._trust_env(replace(PKI, **{missing: None})) is None
