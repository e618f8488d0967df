"""adopt: what is refused, what changes, and the files that are written."""

import base64
import json
import re
import subprocess
from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta
from functools import partial
from itertools import chain
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
)
from ruamel.yaml import YAML

from etcdops import host_scripts, paths
from etcdops.config.load import parse_config
from etcdops.config.settings import ClusterSection, Config, Member
from etcdops.errors import Refused, UsageError, reason_lines
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_scripts import HostScript
from etcdops.pki.ca import CA, LeafRequest
from etcdops.pki.keystore import Keystore
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.render import render
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.hosts.unit_file import unit_lines
from etcdops.remote.runs.run import Run
from etcdops.tasks.adopt import (
    adopt,
    certificates,
    config_yaml,
    differences,
    imported_settings,
    preflight,
)
from etcdops.tasks.adopt.adopt import adopted_conf
from etcdops.tasks.adopt.config_yaml import ExistingConfig
from etcdops.tasks.adopt.imported_settings import most_common_value
from etcdops.tasks.adopt.running_etcd import (
    DirectoryInfo,
    EtcdHost,
    EtcdProcess,
    RunningMember,
    parse_host,
    parse_member,
)
from tests.support.builders.cluster_state import (
    NAMES,
    address,
    member,
    number,
    status,
    view,
)
from tests.support.builders.keystore import plan_leaves
from tests.support.builders.runs import build_run
from tests.support.host_script_sources import functions_of
from tests.support.releases import UNSUPPORTED
from tests.unit.tasks.adopt.found_etcd import (
    _CA,
    _LEAF,
    DATA,
    FILE,
    FILES,
    NEW,
    NOW,
    SSL,
    UNIT,
    VERSION,
    directories,
    guide,
    process,
    running,
)

pytestmark = pytest.mark.linux

_PEER_CA = CA.create("other ca", "ecdsa-p256", timedelta(days=3650), NOW)
KEY = {"/root/ca-key.pem": _CA.key_pem or b""}


def three(*others: RunningMember, **more: Any) -> list[RunningMember]:
    """Return three identically configured members, except for ``others``."""
    named = {other.name: other for other in others}
    return [named.get(name) or running(name, **more) for name in NAMES]


def members(names: Sequence[str] = NAMES) -> list[Member]:
    return [Member(name=name, address=address(name)) for name in names]


def peer(url: str, name: str = "etcd01") -> View:
    """Return the view of a member whose peer URL is ``url``."""
    said = view(name, status=status(name, version=VERSION))
    return replace(
        said,
        members=tuple(
            member(host, **({"peer_urls": (url,)} if host == name else {}))
            for host in NAMES
        ),
    )


# --- Refusals ---

PROCESSES: dict[str, tuple[tuple[EtcdProcess, ...], str, str]] = {
    "nothing runs": ((), "/usr/bin/etcdctl", "etcd is not running on this host"),
    "two run": (
        (process({}), process({}, pid=8, service="")),
        "e",
        "2 etcd processes run here: pid 700 (etcd.service), pid 8 (no service)",
    ),
    "in a container": (
        (process({}, service=""),),
        "e",
        "its etcd (pid 700) does not run as a systemd service",
    ),
    "a wrapper": (
        (process({}, unit={"MainPID": "699"}),),
        "e",
        "etcd (pid 700) is not the main process of etcd.service, but a child of it",
    ),
    "a path with a blank": (
        (process({"data-dir": "/my data"}),),
        "e",
        "'/my data': adopt does not accept spaces",
    ),
    "a URL that is a command": (
        (process(guide("etcd01", advertise_client_urls="http://a';reboot;':2379")),),
        "e",
        "\"http://a';reboot;':2379\": adopt does not accept spaces",
    ),
    "an etcdctl that is a command": (
        (process({}),),
        "/opt/a';reboot;'/etcdctl",
        "\"/opt/a';reboot;'/etcdctl\": adopt",
    ),
    "no etcdctl": ((process({"data-dir": "/d"}),), "", "etcdctl was not found"),
    "a file that is gone": (
        (process({"config-file": "/c"}, config=""),),
        "e",
        "its configuration file cannot be read: it is empty or missing",
    ),
    "the guide's": ((process(guide("etcd01")),), "/usr/bin/etcdctl", ""),
}


@pytest.mark.parametrize(
    ("processes", "etcdctl", "line"), PROCESSES.values(), ids=PROCESSES.keys()
)
def test_unsupported_hosts_are_refused(
    processes: tuple[EtcdProcess, ...], etcdctl: str, line: str
) -> None:
    said = [
        reason.message
        for reason in preflight.host_refusals(EtcdHost("h", processes, etcdctl))
    ]
    assert len(said) == bool(line), said
    assert not line or said[0].startswith(line), said


EMPTY = DirectoryInfo(False, "8:0", "8")
OTHER = DirectoryInfo(True, "9:1", "9")
ELSEWHERE = {
    "/data/etcd": DirectoryInfo(True, "8:7", "8"),
    "/data/etcd/member/wal": DirectoryInfo(False, "8:8", "8"),
}
STRANGER = _PEER_CA.issue(
    LeafRequest("server", "x", (address("etcd01"),)),
    "ecdsa-p256",
    timedelta(days=9),
    NOW,
)

MEMBERS: dict[str, tuple[RunningMember, str]] = {
    "the guide's": (running(), ""),
    "plain http": (running(scheme="http"), ""),
    "not healthy": (
        running(view=View(healthy=False, error="no leader")),
        "is not healthy: no leader",
    ),
    "silent": (
        running(view=View()),
        "is not healthy: it does not report its status and members",
    ),
    "too old": (
        running(view=view("etcd01", status=status("etcd01", version="3.3.10"))),
        "runs etcd 3.3.10",
    ),
    "too new": (
        running(view=view("etcd01", status=status("etcd01", version=UNSUPPORTED))),
        f"runs etcd {UNSUPPORTED}",
    ),
    "an alpha": (
        running(
            view=view(
                "etcd01", status=status("etcd01", version=f"{UNSUPPORTED}-alpha.0")
            )
        ),
        f"runs etcd {UNSUPPORTED}-alpha.0",
    ),
    "force-new-cluster": (
        running(force_new_cluster="true"),
        "was started with force-new-cluster",
    ),
    "names of peers": (
        running(peer_cert_allowed_cn="etcd"),
        "peer-cert-allowed-cn is set",
    ),
    "another peer port": (running(view=peer("https://192.0.2.11:7001")), ""),
    "a host name": (running(view=peer("https://one.example:2380")), ""),
    "IPv6": (running(view=peer("https://[2001:db8::11]:2380")), ""),
    "http among peers": (
        running(view=peer("http://192.0.2.11:2380")),
        "peers use http, but clients use https",
    ),
    "another client port": (
        running(advertise_client_urls="https://192.0.2.11:4001"),
        "advertises port 4001 to clients, but listens on 2379, 2379",
    ),
    "no client certificates": (
        running(trusted_ca_file=None),
        "accepts clients without a certificate",
    ),
    "no peer certificates": (
        running(peer_trusted_ca_file=None),
        "accepts peers without a certificate",
    ),
    "auto-tls": (
        running(auto_tls="true", cert_file=None),
        "auto-tls: its certificates are not signed by a CA",
    ),
    "peer-auto-tls": (
        running(peer_auto_tls="true", peer_cert_file=None),
        "peer-auto-tls: its certificates are not signed by a CA",
    ),
    "a lost key": (
        running(
            files={k: v for k, v in FILES.items() if "key" not in k}
            | {"/p": _LEAF.key_pem},
            peer_key_file="/p",
        ),
        f"{SSL}/server-key.pem (key-file) is missing",
    ),
    "another CA": (
        running(
            files={**FILES, "/x": STRANGER.certificate_pem, "/y": STRANGER.key_pem},
            cert_file="/x",
            key_file="/y",
        ),
        f"/x was not signed by the CA in {SSL}/ca.pem",
    ),
    "no CA": (
        running(files={**FILES, "/x": b"x"}, trusted_ca_file="/x"),
        "/x is not a PEM certificate",
    ),
    "no data": (
        running(data_dirs=directories(**{DATA: EMPTY})),
        f"{DATA} contains no member data",
    ),
    "its log elsewhere": (
        running(
            wal_dir="/wal",
            data_dirs=directories(**{"/wal": DirectoryInfo(False, "8:9", "8")}),
        ),
        "",
    ),
    "its log in the folder that moves": (
        running(
            wal_dir=f"{DATA}/member/log",
            data_dirs=directories(
                **{f"{DATA}/member/log": DirectoryInfo(False, "8:9", "8")}
            ),
        ),
        f"its write-ahead log is in {DATA}/member/log, inside {DATA}/member",
    ),
    "its log named": (running(wal_dir=f"{DATA}/member/wal"), ""),
    "its log mounted": (
        running(
            wal_dir="/wal",
            data_dirs=directories(**{"/wal": DirectoryInfo(False, "8:2", "8")}),
        ),
        "",
    ),
    "data elsewhere": (
        running(
            data_dir="/data/etcd",
            data_dirs=directories(**ELSEWHERE, **{DATA: EMPTY}),
        ),
        "",
    ),
    "data on another disk": (
        running(
            data_dir="/data/etcd",
            data_dirs={**ELSEWHERE, "/data/etcd": OTHER, DATA: EMPTY},
        ),
        "",
    ),
    "data mounted": (
        running(
            data_dir="/data/etcd",
            data_dirs={**ELSEWHERE, "/data/etcd": OTHER, DATA: OTHER},
        ),
        "",
    ),
    "data behind a symlink": (
        running(links={DATA: "/srv/etcd"}),
        f"{DATA} is a symlink to /srv/etcd",
    ),
    "its log behind a symlink": (
        running(links={f"{DATA}/member/wal": "/wal"}),
        f"{DATA}/member/wal is a symlink to /wal",
    ),
    "its log behind our own symlink": (
        running(
            links={f"{DATA}/member/wal": "/wal"},
            of={"environ": {"ETCDOPS_STARTED_WITH": "x"}},
        ),
        "",
    ),
    "data elsewhere, its name a symlink": (
        running(
            data_dir="/data/etcd",
            links={"/data/etcd": "/d"},
            data_dirs=directories(**ELSEWHERE, **{DATA: EMPTY}),
        ),
        "",
    ),
    "data in both": (
        running(data_dir="/data/etcd", data_dirs=directories(**ELSEWHERE)),
        f"its data is in /data/etcd, but {DATA} has data, too",
    ),
    "a vendor's drop-in": (
        running(
            of={
                "unit": {
                    "MainPID": "700",
                    "DropInPaths": "/usr/lib/systemd/system/etcd.service.d/a.conf",
                }
            }
        ),
        "/usr/lib/systemd/system/etcd.service.d/a.conf would also change the unit",
    ),
    "a drop-in for all services": (
        running(
            of={
                "unit": {
                    "MainPID": "700",
                    "DropInPaths": "/usr/lib/systemd/system/service.d/a.conf",
                }
            }
        ),
        "",
    ),
}


@pytest.mark.parametrize(("member", "line"), MEMBERS.values(), ids=MEMBERS.keys())
def test_unsupported_members_are_refused_with_a_hint(
    member: RunningMember, line: str
) -> None:
    said = [reason.message for reason in preflight.member_refusals(member)]
    assert len(said) == bool(line), said
    assert not line or said[0].startswith(line), said
    assert all(reason.hint for reason in preflight.member_refusals(member))


@pytest.mark.parametrize(
    "content", [b"", b"\x30\x82\x01\x00", STRANGER.certificate_pem, STRANGER.pem]
)
def test_unusable_ca_on_a_host_is_named_once_and_left_alone(content: bytes) -> None:
    """The advice for a file in pki.dir would keep etcd from starting again."""
    member = running(files={**FILES, f"{SSL}/ca.pem": content})
    refusals = [*preflight.member_refusals(member)]
    assert {refusal.kind for refusal in refusals} == {"unusable-ca"}
    (line,) = reason_lines(refusals)
    assert line.count(member.name) <= 1
    assert line.endswith(f"leave that file as it is; {preflight.MIGRATE_HINT}")


@pytest.mark.parametrize("link", ["", "/member", "/member/wal", "/member/snap"])
def test_a_symlink_is_reported_and_not_followed(tmp_path: Path, link: str) -> None:
    data, real = tmp_path / "data", tmp_path / "real"
    data.mkdir()
    for directory in ("wal", "snap"):
        (data / "member" / directory).mkdir(parents=True)

    def sh(body: str, *words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["/bin/sh", "-c", body, "sh", *words],
            input="\n\n",
            capture_output=True,
            text=True,
        )

    reachable = f"{functions_of(host_scripts.APPLY)}\ndata=$1 new=$1 reachable"
    assert sh(reachable, str(data)).returncode == 0
    path = Path(f"{data}{link}")
    path.rename(real)
    path.symlink_to(real)
    told = sh(functions_of(host_scripts.INSPECT_ETCD), str(data), "--").stdout
    assert parse_member(EtcdHost("h", (), "e"), process({}), told).links == {
        str(path): str(real)
    }
    refused = sh(reachable, str(data))
    assert (refused.returncode, refused.stderr) == (1, f"{path} is a symlink\n")


def listed(**known: Any) -> View:
    """Return etcd01's view, with these fields in the member list entry of etcd03."""
    return view(
        "etcd01",
        status=status("etcd01", version=VERSION),
        members=tuple(
            replace(entry, **(known if entry.name == "etcd03" else {}))
            for entry in running().view.members
        ),
    )


CLUSTERS: dict[str, tuple[list[RunningMember], list[str]]] = {
    "the guide's": (three(), []),
    "two clusters": (
        three(
            running(
                "etcd03",
                view=view(
                    "etcd03", status=status("etcd03", cluster_id=5, version=VERSION)
                ),
            )
        ),
        ["the hosts are in different clusters"],
    ),
    "one that was not looked at": (
        three()[:2],
        ["is a member, but its host was not checked"],
    ),
    "a learner": (
        [running("etcd01", view=listed(learner=True))],
        ["is a member, but its host", "is a learner"],
    ),
    "one that never started": (
        [running("etcd01", view=listed(client_urls=()))],
        ["is a member, but its", "member 3 at https://192.0.2.13:2380 has"],
    ),
    "two lists": (
        three(running("etcd01", view=listed(name="x"))),
        ["the members disagree about the member list"],
    ),
    "two minor releases": (
        three(
            running(
                "etcd03",
                view=replace(
                    running("etcd03").view, status=status("etcd03", version="3.6.16")
                ),
            )
        ),
        [
            "the members run different minor releases (etcd01: 3.5.30, etcd02: 3.5.30,"
            " etcd03: 3.6.16)"
        ],
    ),
    "two CAs": (
        three(
            running(
                "etcd03", files={**FILES, f"{SSL}/ca.pem": _PEER_CA.certificate_pem}
            )
        ),
        [
            f"the members do not trust the same CA ({flag})"
            for flag in ("trusted-ca-file", "peer-trusted-ca-file")
        ],
    ),
}


@pytest.mark.parametrize(("all_", "lines"), CLUSTERS.values(), ids=CLUSTERS.keys())
def test_inconsistent_clusters_are_refused(
    all_: list[RunningMember], lines: list[str]
) -> None:
    said = [reason.message for reason in preflight.cluster_refusals(all_)]
    assert len(said) == len(lines), said
    assert all(any(message.startswith(line) for message in said) for line in lines), (
        said
    )


# --- Changes made by the first deploy ---

SETTINGS: dict[str, tuple[list[RunningMember], dict[str, str], list[str]]] = {
    "the guide's": (three(), {}, []),
    "what is known": (
        three(quota_backend_bytes="4294967296", heartbeat_interval="200"),
        {"quota-backend-bytes": "4294967296", "heartbeat-interval": "200"},
        [],
    ),
    "what is not": (
        three(experimental_peer_magic="1"),
        {},
        ["experimental-peer-magic 1: etcd 3.5.30 has no such setting"],
    ),
    "variables that etcd does not know": (
        three(running("etcd02", of={"environ": {"ETCD_FANCY": "1"}})),
        {},
        ["fancy: etcd does not recognize it"],
    ),
    "a log file": (
        three(log_outputs="/var/log/etcd.log"),
        {},
        [
            "log-outputs /var/log/etcd.log: will be replaced by the journal, because"
            " etcd will be allowed to write only to its data directory"
        ],
    ),
    "the journal": (
        three(log_outputs="systemd/journal"),
        {"log-outputs": "systemd/journal"},
        [],
    ),
    "no fsync": (
        three(unsafe_no_fsync="true"),
        {},
        [
            "unsafe-no-fsync true: is not safe: a power failure could lose"
            " acknowledged writes"
        ],
    ),
    "discovery": (
        three(discovery="https://d"),
        {},
        ["discovery https://d: is used only at a member's first start"],
    ),
    "one that differs": (
        three(running("etcd02", log_level="debug"), log_level="warn"),
        {"log-level": "warn"},
        [
            "log-level debug: most members have warn, and config.yaml has"
            " one value for all members"
        ],
    ),
    "one that most have": (
        three(running("etcd02"), log_level="warn"),
        {"log-level": "warn"},
        ["log-level warn: will be added, because most members have it"],
    ),
    "one that one has": (
        three(running("etcd02", log_level="warn")),
        {},
        [
            "log-level warn: most members have none, and config.yaml has"
            " one value for all members"
        ],
    ),
    "a list of revoked ones": (
        three(client_crl_file="/crl"),
        {"client-crl-file": "/crl"},
        [],  # deploy checks that etcd can read the file
    ),
    "a certificate for calls": (
        three(peer_client_cert_file="/c"),
        {},
        [
            "peer-client-cert-file /c: will not be used: etcd connects with the"
            " certificate of its port"
        ],
    ),
    "a hook of the unit": (
        three(of={"unit_text": UNIT.replace("Type=", "ExecStartPre=/bin/x\nType=")}),
        {},
        [
            "ExecStartPre=/bin/x of its unit: will be removed; to keep it, add it to"
            " cluster.unit"
        ],
    ),
    "a variable of another": (
        three(of={"other_variables": ("PATH", "HTTPS_PROXY")}),
        {},
        [
            "variable HTTPS_PROXY: will be removed; to keep it, add it to"
            " cluster.unit.Service.Environment"
        ],
    ),
}


def unique(
    by_member: dict[str, list[differences.Difference]],
) -> list[differences.Difference]:
    return list(dict.fromkeys(chain.from_iterable(by_member.values())))


def different(
    config: Config, members: list[RunningMember]
) -> list[differences.Difference]:
    """Return the distinct differences of all members, excluding warnings."""
    warnings = differences.find(config, members, only_warnings=True)
    found = unique(differences.find(config, members))
    return [difference for difference in found if difference not in unique(warnings)]


def found_differences(members: list[RunningMember]) -> list[differences.Difference]:
    text = "".join(
        f"  - {{name: {member.name}, address: '{member.address}'}}\n"
        for member in members
    )
    made = parse_config(
        f"cluster: {{name: c, version: {members[0].version}}}\nmembers:\n{text}",
        Path("config.yaml"),
    )
    return different(made, members)


def usual(line: str) -> bool:
    """Return whether ``line`` is a difference that every cluster has."""
    return "set by deploy" in line


@pytest.mark.parametrize(
    ("all_", "settings", "left"), SETTINGS.values(), ids=SETTINGS.keys()
)
def test_every_difference_is_reported(
    all_: list[RunningMember], settings: dict[str, str], left: list[str]
) -> None:
    assert imported_settings.common_settings(all_) == settings
    assert [
        str(difference)
        for difference in found_differences(all_)
        if not usual(str(difference))
    ] == left


def test_member_with_a_host_name_has_no_listen_differences() -> None:
    text = (
        "cluster: {name: c, version: 3.5.30}\nmembers: [{name: etcd01, address:"
        " one.example}]"
    )
    for urls in (
        {},
        {
            "listen_peer_urls": "https://0.0.0.0:2380",
            "listen_client_urls": "https://0.0.0.0:2379",
        },
    ):
        lines = map(str, different(parse_config(text, FILE), [running(**urls)]))
        assert [line for line in lines if re.match("listen-(client|peer)", line)] == []


def test_settings_that_deploy_adds_are_reported() -> None:
    added, metrics = map(str, found_differences(three()))
    assert "127.0.0.1:2381" in metrics
    assert "snapshot-count 10000" in added
    assert "auto-compaction-retention" not in added


def test_limits_that_all_units_have_are_kept() -> None:
    limits = UNIT.replace("Type=", "MemoryMax=4G\nNice=-5\nType=")
    assert imported_settings.common_limits(three(of={"unit_text": limits})) == {
        "MemoryMax": ["4G"],
        "Nice": ["-5"],
    }
    some = three(running("etcd02"), of={"unit_text": limits})
    assert imported_settings.common_limits(some) == {}
    assert "MemoryMax=4G of its unit" in {
        difference.what for difference in found_differences(some)
    }


def test_unit_lines_have_sections_and_join_continuations() -> None:
    lines = list(unit_lines(UNIT))
    assert (
        "Service",
        "ExecStart",
        "/usr/bin/etcd  --cert-file=/etc/etcd/ssl/server.pem",
    ) in lines
    assert ("Install", "WantedBy", "multi-user.target") in lines


def test_most_common_value_counts_unset_as_a_value() -> None:
    assert (
        most_common_value(three(running("etcd02", log_level="debug")), "log-level")
        == ""
    )
    assert (
        most_common_value(three(running("etcd02"), log_level="debug"), "log-level")
        == "debug"
    )


def test_sandbox_that_our_unit_also_has_is_not_reported_as_removed() -> None:
    template = (paths.TEMPLATES / "etcd.service.j2").read_text()
    sandbox = template[template.index("NoNewPrivileges") :].partition("{")[0]
    unit = UNIT.replace("Type=", f"{sandbox}PrivateUsers=yes\nType=")
    found = found_differences(three(of={"unit_text": unit}))
    unusual = [item.what for item in found if not usual(str(item))]
    assert unusual == ["PrivateUsers=yes of its unit"]


# --- Generated files ---

PKI = 'pki: {leaf_lifetime: "87600h"}\n'


NO_COMPACTION = {"auto-compaction-retention": "0"}


def described(all_: list[RunningMember], old: str = "", **known: Any) -> str:
    return config_yaml.describe(ExistingConfig(FILE, old), all_, members(), **known)[0]


def test_new_config_describes_the_cluster() -> None:
    assert described(three()) == NEW + PKI
    assert described(three(), ssh_user="ops") == f"{NEW}ssh:\n  user: ops\n{PKI}"
    assert "name: prod\n" in described(three(), name="prod")
    assert "tls: false" in described(three(scheme="http"))


def test_a_new_file_has_settings_and_limits() -> None:
    limits = UNIT.replace("Type=", "MemoryMax=4G\nCPUAffinity=0\nCPUAffinity=1\nType=")
    new = described(three(log_level="warn", cors="*", of={"unit_text": limits}))
    config = parse_config(new, FILE)
    assert config.cluster.settings == NO_COMPACTION | {"log-level": "warn", "cors": "*"}
    assert config.cluster.unit == {
        "Service": {"MemoryMax": "4G", "CPUAffinity": ["0", "1"]}
    }


def test_a_file_with_other_sections_is_kept() -> None:
    old = "# mine\nssh:  # how\n  user: ops\n# where\nbackup: {dir: b}\n"
    assert described(three(), old) == NEW.partition("\n")[2] + old + PKI


@pytest.mark.parametrize(
    "start", ["", "---\n", "--- # mine\n", "%YAML 1.2\n# mine\n\n---\n"]
)
def test_new_sections_come_after_the_start_of_the_document(start: str) -> None:
    new = described(three(), f"{start}ssh:\t# how\n  user: ops\n")
    assert new == f"{start}{NEW.partition(chr(10))[2]}ssh:\t# how\n  user: ops\n{PKI}"
    assert parse_config(new, FILE).ssh.user == "ops"


def test_a_file_that_describes_the_cluster_already_is_not_changed() -> None:
    old = (
        NEW.replace("  settings:\n", "  settings: # mine\n    log-level: debug\n")
        + "ssh: {user: ops}\n"
    )
    assert described(three(), old) == old


def test_only_a_section_that_differs_is_replaced() -> None:
    old = (
        "# mine\ncluster: {name: prod, version: 3.6.14, settings: {log-level:"
        " debug}}\n\n# all\n" + NEW[NEW.index("members") :]
    )
    new = described(three(heartbeat_interval="200"), old)
    config = parse_config(new, FILE)
    assert (config.cluster.name, config.cluster.version) == ("prod", VERSION)
    assert config.cluster.settings == NO_COMPACTION | {
        "log-level": "debug",
        "heartbeat-interval": "200",
    }
    assert new.startswith("# mine\ncluster:\n")
    assert new.endswith("\n\n# all\n" + NEW[NEW.index("members") :])


def test_a_replaced_section_keeps_its_timeout_in_whole_seconds() -> None:
    old = NEW.replace("  tls: true\n", "  start_timeout: 10m\n")
    assert "  start_timeout: 600\n" in described(three(log_level="warn"), old)


def test_words_that_are_booleans_in_yaml_1_1_stay_strings() -> None:
    new = described(three(log_level="on"), "%YAML 1.1\n---\nssh: {}\n", name="no")
    cluster = parse_config(new, FILE).cluster
    assert (cluster.name, cluster.settings) == (
        "no",
        NO_COMPACTION | {"log-level": "on"},
    )


def test_sections_may_be_in_any_order() -> None:
    cluster, members_ = (
        NEW[NEW.index("cluster:") : NEW.index("members")],
        NEW[NEW.index("members") :],
    )
    old = members_.replace("etcd02", "other") + cluster.replace(VERSION, "3.5.29")
    assert described(three(), old) == members_ + cluster


def test_members_are_named_as_in_the_cluster() -> None:
    old = NEW.replace("etcd02", "other")
    assert described(three(), old) == NEW


def test_data_directory_stays_on_its_disk() -> None:
    assert (
        running(
            data_dir="/data/etcd",
            data_dirs=directories(**ELSEWHERE, **{DATA: EMPTY}),
        ).data_path
        == paths.STATE_DIR
    )
    there = running(
        data_dir="/data/etcd",
        data_dirs={**ELSEWHERE, "/data/etcd": OTHER, DATA: EMPTY},
    )
    assert there.data_path == "/data/etcd"
    configured = [
        member.model_copy(update={"data_dir": there.data_path}) for member in members()
    ]
    text, config = config_yaml.describe(ExistingConfig(FILE, NEW), three(), configured)
    assert text.count("data_dir: ") == 1
    assert {member.data_path for member in config.members} == {"/data/etcd"}


@pytest.mark.parametrize(
    ("directory", "kept"),
    [
        (DirectoryInfo(False, "9:2", "9"), "/wal"),
        (DirectoryInfo(False, "8:9", "8"), ""),
        (directories()[f"{DATA}/member/wal"], ""),
    ],
    ids=["another disk", "another folder", "mounted in the data directory"],
)
def test_wal_directory_stays_on_its_disk(directory: DirectoryInfo, kept: str) -> None:
    assert (
        running(wal_dir="/wal", data_dirs=directories(**{"/wal": directory})).wal_path
        == kept
    )


def test_ipv6_loopback_is_kept_for_the_api_server() -> None:
    old = running(listen_client_urls="https://[::1]:2379,https://127.0.0.1:2379")
    assert old.listen_addresses == ["::1"]
    new = Member(name="etcd01", address="2001:db8::1", listen=old.listen_addresses)
    assert "https://[::1]:2379" in new.client_listeners(["https"])
    assert "::1" not in {*old.own_addresses, *new.own_addresses}


def test_member_keeps_listening_on_all_addresses() -> None:
    open_, *others = members()
    configured = [open_.model_copy(update={"listen": ["0.0.0.0"]}), *others]
    _, config = config_yaml.describe(ExistingConfig(FILE, NEW), three(), configured)
    assert [member.own_or_default("listen") for member in config.members] == [
        ["0.0.0.0"],
        [],
        [],
    ]


def test_a_cluster_that_config_yaml_cannot_describe_is_refused() -> None:
    with pytest.raises(Refused) as caught:
        config_yaml.describe(
            ExistingConfig(FILE, ""),
            three(),
            [Member.model_construct(name="default", address="::1", ssh="", port=0)],
        )
    said = [reason.message for reason in caught.value.reasons]
    assert len(said) == 2
    assert all(
        message.startswith(
            "config.yaml cannot describe the running cluster: members[0]."
        )
        for message in said
    )


@pytest.mark.parametrize(
    "value",
    [
        "a",
        "a b",
        "1",
        "true",
        "no",
        "0x1",
        "3.5.30",
        "1.5",
        "a: b",
        "#x",
        "*",
        "",
        '"',
        "~",
    ],
)
def test_written_value_survives_a_yaml_round_trip(value: str) -> None:
    text = ExistingConfig(FILE, NEW).with_sections({"ssh": {"key": value}})
    assert parse_config(text, FILE).ssh.key == value


def test_a_file_in_flow_style_cannot_be_changed() -> None:
    for before in ("", "# {ours}\n\n", "--- "):
        with pytest.raises(UsageError, match="cannot edit this file"):
            described(three(), before + '{"ssh": {"user": "ops"}}')
    whole = json.dumps(YAML(typ="safe").load(NEW))
    assert described(three(), whole) == whole


def test_adopted_conf_records_identity_and_access() -> None:
    config = parse_config(NEW, FILE)
    record = parse_conf(adopted_conf(config, running("etcd02")).decode())
    assert record == {
        "CLUSTER": "etcd-cluster",
        "TOKEN": "etcd-cluster",
        "CLUSTER_ID": "c1",
        "NAME": "etcd02",
        "MEMBER_ID": f"{number('etcd02'):x}",
        "VERSION": VERSION,
        "UNIT": "etcd.service",
        "USER": "root",
        "DATA_DIR": DATA,
        "CERTIFICATE": f"{SSL}/server.pem",
        "PEER_CERTIFICATE": f"{SSL}/server.pem",
        "TRUSTED_CA": f"{SSL}/ca.pem",
        "PEER_TRUSTED_CA": f"{SSL}/ca.pem",
        "ENDPOINT": "https://192.0.2.12:2379",
        "SECURE": (
            f"--cacert={SSL}/ca.pem --cert={SSL}/server.pem --key={SSL}/server-key.pem"
        ),
        "BIN_DIR": "/usr/bin",
    }
    plain = parse_conf(adopted_conf(config, running("etcd02", scheme="http")).decode())
    assert plain["ENDPOINT"] == "http://192.0.2.12:2379"
    assert "SECURE" not in plain


# --- Certificates and keys ---


def test_with_the_key_of_the_ca_no_certificate_is_copied() -> None:
    made = certificates.find(
        three(running("etcd03", keys=KEY | {"/other": _PEER_CA.key_pem or b""})),
        {},
        NOW,
    )
    # The serials are recorded for the warning when a member leaves.
    noted = {f"members/{name}/serials" for name in NAMES}
    assert set(made.files) == {"ca.pem", "ca-key.pem", *noted}
    assert [(ca.stem, ca.key_location) for ca in made.cas] == [
        ("ca", "etcd03:/root/ca-key.pem")
    ]
    assert made.refusals == ()


def test_a_ca_that_forbids_localhost_is_refused() -> None:
    key = ec.generate_private_key(ec.SECP256R1())
    limits = x509.NameConstraints([x509.DNSName(".example.net")], None)
    certificate = x509.CertificateBuilder(
        x509.Name([]), x509.Name([]), key.public_key(), 9, NOW, NOW + timedelta(days=9)
    )
    certificate = certificate.add_extension(
        x509.BasicConstraints(ca=True, path_length=None), critical=True
    )
    pem = (
        certificate.add_extension(limits, critical=True)
        .sign(key, hashes.SHA256())
        .public_bytes(Encoding.PEM)
    )
    key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    files = {**FILES, f"{SSL}/ca.pem": pem}
    members = three(
        running("etcd01", keys={"/ca.key": key_pem}, files=files), files=files
    )
    first = certificates.find(members, {}, NOW).refusals[0]
    assert "the CA's name constraints forbid etcd01, localhost" in first.message
    assert "(etcd01:/ca.key)" in first.hint


def test_the_key_of_the_ca_may_be_in_pki_dir() -> None:
    made = certificates.find(three(), {"ca-key.pem": _CA.key_pem or b""}, NOW)
    assert [ca.key_location for ca in made.cas] == ["pki.dir:ca-key.pem"]
    assert "members/etcd01/server.pem" not in made.files


def test_without_the_key_certificates_are_copied_and_deploy_keeps_them(
    tmp_path: Path,
) -> None:
    made = certificates.find(three(), {}, NOW)
    pairs = {
        f"members/{name}/{role}.pem" for name in NAMES for role in ("server", "peer")
    }
    assert set(made.kept) == pairs
    assert min(made.kept.values()) - NOW > timedelta(days=364)
    for name, data in made.files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(data)
        (tmp_path / name).chmod(0o600)
    items = plan_leaves(Keystore(tmp_path, parse_config(NEW, FILE).pki), members(), NOW)
    assert {item.action for item in items} == {"keep"}
    pki = Keystore(tmp_path, parse_config(NEW, FILE).pki).member_files(
        members()[0], NOW
    )
    assert pki.peer == pki.server == _LEAF


def test_client_and_peer_cas_are_imported_separately() -> None:
    peer_leaf = _PEER_CA.issue(
        LeafRequest("peer", "p", tuple(map(address, NAMES))),
        "ecdsa-p256",
        timedelta(days=9),
        NOW,
    )
    files = {
        **FILES,
        "/ca2": _PEER_CA.certificate_pem,
        "/p": peer_leaf.certificate_pem,
        "/k": peer_leaf.key_pem,
    }
    own = {
        "peer_trusted_ca_file": "/ca2",
        "peer_cert_file": "/p",
        "peer_key_file": "/k",
        "files": files,
    }
    made = certificates.find(three(running("etcd01", keys=KEY, **own), **own), {}, NOW)
    assert {"ca.pem", "ca-key.pem", "peer-ca.pem", "members/etcd01/peer.pem"} <= set(
        made.files
    )
    assert not {"peer-ca-key.pem", "members/etcd01/server.pem", "client.pem"} & set(
        made.files
    )


def test_a_certificate_that_deploy_could_not_keep_is_refused() -> None:
    short = _CA.issue(
        LeafRequest("server", "x", (address("etcd01"),)),
        "ecdsa-p256",
        timedelta(days=9),
        NOW,
    )
    files = {
        **FILES,
        f"{SSL}/server.pem": short.certificate_pem,
        f"{SSL}/server-key.pem": short.key_pem,
    }
    said = [
        f"{refusal.host}: {refusal.message}"
        for refusal in certificates.find(three(files=files), {}, NOW).refusals
    ]
    assert len(said) == 4
    assert said[0].startswith(
        "etcd02: its server certificate cannot be used (it is not valid for 192.0.2.12)"
    )


def test_both_certificates_must_cover_the_client_address() -> None:
    apart = running(advertise_client_urls="https://10.0.0.11:2379")
    said = [
        refusal.message for refusal in certificates.find(three(apart), {}, NOW).refusals
    ]
    assert ["(it is not valid for 10.0.0.11)" in message for message in said] == [
        True,
        True,
    ]


@pytest.mark.parametrize(
    ("keys", "left"),
    [({}, ["10.1.0.11"]), (KEY, [])],
    ids=["without the key", "with it"],
)
def test_address_that_cannot_be_certified_is_omitted(
    keys: dict[str, bytes], left: list[str]
) -> None:
    urls = f"https://{address('etcd01')}:2379,https://10.1.0.11:2379"
    members = certificates.without_uncertified_addresses(
        three(running(listen_client_urls=urls, keys=keys)), {}
    )
    assert members[0].listen_addresses == [ip for ip in ["10.1.0.11"] if ip not in left]
    assert certificates.find(members, {}, NOW).refusals == ()
    listed = adopt._members_for_config([], members)
    _, config = config_yaml.describe(ExistingConfig(FILE, ""), members, listed)
    closed = differences.transition(config, members[0]).closed("listen-client-urls")
    assert closed == [f"https://{ip}:2379" for ip in left]


@pytest.mark.parametrize("name", ["ca.pem", "peer-ca.pem"])
def test_pki_directory_of_another_cluster_is_refused(name: str) -> None:
    made = certificates.find(
        three(running("etcd01", keys=KEY)), {name: _PEER_CA.certificate_pem}, NOW
    )
    assert [refusal.message for refusal in made.refusals] == [
        f"{name} in pki.dir belongs to another cluster"
    ]


# --- Host script reports ---


def b64(value: str) -> str:
    return base64.b64encode(value.encode()).decode()


def test_script_reports_are_parsed() -> None:
    rows = [
        "process\t7\t/usr/bin/etcd\troot\t/\tetcd.service",
        f"argv\t7\t{b64(chr(0).join(['/usr/bin/etcd', '--name', 'a', '']))}",
        f"environ\t7\t{b64('PATH' + chr(10) + 'ETCD_DATA_DIR=/d e=f' + chr(10))}",
        "unit\t7\tMainPID\t7",
        f"text\t7\t{b64(UNIT)}",
        "etcdctl\t/usr/bin/etcdctl",
        f"key\t/root/ca-key.pem\t{b64('k')}",
        "",
    ]
    host = parse_host("h", "\n".join(rows))
    (one,) = host.processes
    assert (one.pid, one.service, one.unit["MainPID"], one.unit_text) == (
        7,
        "etcd.service",
        "7",
        UNIT,
    )
    assert one.settings.values == {"name": "a", "data-dir": "/d e=f"}
    assert (one.other_variables, one.config, host.keys) == (
        ("PATH",),
        None,
        {"/root/ca-key.pem": b"k"},
    )
    said = parse_member(
        host, one, f"data\t/d\tmember\t8:1\nmember\t/d\t9\nfile\t/f\t{b64('x')}\n"
    )
    assert said.data_dirs == {"/d": DirectoryInfo(True, "8:1", "9")}
    assert said.files == {"/f": b"x"}
    assert said.name == "h"


def test_only_the_first_run_copies_the_old_config_yaml(tmp_path: Path) -> None:
    path = tmp_path / "config.yaml"
    run = build_run()
    path.write_text("mine")
    for new in ("first", "second"):
        config = SimpleNamespace(resolve=Path, pki=SimpleNamespace(dir="pki"))
        changes = cast(
            Any,
            SimpleNamespace(
                config=config, files={}, records={}, text=new, companions=()
            ),
        )
        adopt._write_adoption(run, ExistingConfig(path, path.read_text()), changes)
        assert path.read_text() == new
        assert (tmp_path / "config.yaml.before-adopt").read_text() == "mine"


# --- The complete task ---


def adopt_with(
    monkeypatch: pytest.MonkeyPatch,
    path: Path,
    all_: list[RunningMember],
    hosts: str = "192.0.2.11",
    **known: Any,
) -> dict[str, bytes]:
    """Run adopt against the members ``all_`` and return each host's adopted.conf."""
    records: dict[str, bytes] = {}

    def ask(run: Run, wanted: Sequence[Member], hint: str) -> list[RunningMember]:
        return [
            candidate
            for candidate in all_
            if candidate.address in {member.address for member in wanted}
        ]

    def on_all(work: Any, names: list[str]) -> dict[str, Any]:
        result = SimpleNamespace(rc=0, stdout="")
        return {
            name: work(SimpleNamespace(name=name, run=lambda *args, **more: result))
            for name in names
        }

    fleet = SimpleNamespace(all=on_all)
    monkeypatch.setattr(adopt, "_inspect_hosts", ask)
    monkeypatch.setattr(
        adopt,
        "_preview_deploy",
        lambda run, plan: (
            {"etcd01": ["systemctl restart etcd"]},
            adopt._find_access_changes(run, plan),
            "",
        ),
    )
    monkeypatch.setattr(
        Run,
        "with_config",
        lambda self, config: build_run(fleet=fleet, config=config),
    )
    monkeypatch.setattr(
        adopt.apply,
        "push",
        lambda host, changes, *_: records.update(
            {host.name: changes[-1].resource.content}
        ),
    )
    adopt.adopt(Run(path, **known), hosts, "")
    return records


@pytest.mark.parametrize("dry_run", [False, True])
def test_changes_of_access_are_shown_last(tmp_path, monkeypatch, capsys, dry_run):
    urls = "https://192.0.2.11:2379,http://127.0.0.1:2379"
    members = three(running("etcd01", keys=KEY, listen_client_urls=urls))
    adopt_with(monkeypatch, tmp_path / "config.yaml", members, dry_run=dry_run)
    *_, access, result = capsys.readouterr().out.split("\n\n")
    assert access.startswith("the first deploy will change who can reach etcd:\n")
    assert "etcd01: stops listening on http://127.0.0.1:2379" in access
    assert len(result.splitlines()) == (0 if dry_run else 1)


def test_adopt_finds_the_other_members_and_writes_everything(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "config.yaml"
    all_ = three(running("etcd01", keys=KEY))
    records = adopt_with(monkeypatch, path, all_, "ops@192.0.2.11")
    # The name comes from the certificate.
    named = re.sub(r"(address: [0-9.]+)", r"\1, names: [etcd]", NEW)
    assert path.read_text() == f"{named}ssh:\n  user: ops\n{PKI}"
    assert {
        file.name for file in (tmp_path / "pki").iterdir() if file.suffix == ".pem"
    } == {"ca.pem", "ca-key.pem"}
    assert {
        name: parse_conf(text.decode())["NAME"] for name, text in records.items()
    } == {name: name for name in NAMES}
    shown = capsys.readouterr().out.splitlines()
    assert len(shown) <= 15 and max(map(len, shown)) <= 120
    assert not re.search("systemctl restart|Kubespray|snapshot-count", str(shown))
    assert "never purge an old etcd package" in str(shown)
    assert (
        shown[-1]
        == "adopted: etcd-cluster, 3 members, etcd 3.5.30; to take it over: inv deploy"
    )

    again = [
        replace(member, files={**member.files, paths.ADOPTED: records[member.name]})
        for member in all_
    ]
    assert adopt_with(monkeypatch, path, again, "") == {}
    assert (
        capsys.readouterr()
        .out.splitlines()[-1]
        .startswith("nothing to do: already adopted: etcd-cluster")
    )


def test_adopt_keeps_the_names_of_a_member_in_config_yaml(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(NEW.replace("192.0.2.11", "192.0.2.11, names: []"))
    adopt_with(
        monkeypatch, path, [replace(member, host=member.name) for member in three()], ""
    )
    assert [
        member.names for member in parse_config(path.read_text(), path).members
    ] == [[], ["etcd"], ["etcd"]]


def test_a_dry_run_of_adopt_writes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "config.yaml"
    assert adopt_with(monkeypatch, path, three(), dry_run=True) == {}
    assert list(tmp_path.iterdir()) == []
    shown = capsys.readouterr().out
    assert f"here  write {path}\n" in shown
    assert f"here  write {tmp_path}/inv\n" in shown
    assert f"etcd02  write {paths.ADOPTED}\n" in shown


def test_configured_hosts_can_be_passed_again_with_a_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(NEW)
    adopt_with(
        monkeypatch,
        path,
        [replace(member, host=member.name) for member in three()],
        "root@192.0.2.11",
    )


def test_adopt_refuses_a_config_of_another_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "config.yaml"
    path.write_text(NEW)
    with pytest.raises(Refused, match="describes a different cluster"):
        adopt_with(monkeypatch, path, three(), "192.0.2.99")
    path.write_text(NEW.replace("  - {name: etcd03, address: 192.0.2.13}\n", ""))
    with pytest.raises(
        Refused, match=r"from the running one \(192.0.2.11, 192.0.2.12, 192.0.2.13\)"
    ):
        adopt_with(monkeypatch, path, three(), "")


def test_adopt_writes_only_a_lost_config_if_every_member_is_deployed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    unit = {
        "Unit": {"After": ["a.service", "b.service"]},
        "Service": {"MemoryMax": "2G"},
        "Install": {"WantedBy": "shop.target"},
    }
    cluster = ClusterSection(name="prod", version="3.5.30", unit=unit)
    unit_text = render(
        "etcd.service.j2",
        log_is_link=False,
        for_fingerprint=False,
        cluster=cluster,
        log_folder="",
        extra=partial(desired._unit_lines, unit),
    )
    ours = three(
        of={"environ": {"ETCDOPS_STARTED_WITH": "x"}, "unit_text": unit_text.decode()},
        files={
            **FILES,
            paths.IDENTITY: b'{"cluster": "prod"}',
            paths.MOUNT: render("var-lib-etcd.mount.j2", folder="/disks/data"),
        },
        links={f"{DATA}/member/wal": "/disks/log/etcd-20261220T143102Z/wal"},
        auto_compaction_mode="periodic",
        client_crl_file=paths.REVOKED,
        snapshot_count="500",
    )
    path = tmp_path / "config.yaml"
    assert adopt_with(monkeypatch, path, ours) == {}
    assert "restore the pki directory" in capsys.readouterr().out
    written = path.read_text()
    assert parse_config(written, path).cluster == cluster.model_copy(
        update={
            "settings": {"snapshot-count": "500"},
            "data_dir": "/disks/data",
            "wal_dir": "/disks/log",
        }
    )
    assert adopt_with(monkeypatch, path, ours) == {}
    assert capsys.readouterr().out.startswith("nothing to do")
    assert not (tmp_path / "pki").exists()
    assert path.read_text() == written


def test_second_script_inspects_the_etcd_that_the_first_found() -> None:
    sent: list[tuple[str, tuple[str, ...]]] = []
    report = "process\t700\t/usr/bin/etcd\troot\t/\tetcd.service\nunit\t700\tMainPID\t700\netcdctl\t/usr/bin/etcdctl\n"
    report += f"argv\t700\t{b64(chr(0).join((*running().argv, '')))}\n"

    def run(script: HostScript, *args: str, stdin: bytes = b"") -> SimpleNamespace:
        if not args:
            return SimpleNamespace(stdout=report)
        assert stdin == b"root\nsecret\n"
        sent.append((script.text, args))
        return SimpleNamespace(stdout="complaint\thealth\t\n")

    host = SimpleNamespace(name="h", run=run, credentials=Credentials("root", "secret"))
    member_ = adopt._inspect_host(cast(Any, host))
    assert (member_.etcdctl, member_.host) == ("/usr/bin/etcdctl", "h")
    ((script, args),) = sent
    flags = f"--cacert={SSL}/ca.pem --cert={SSL}/server.pem --key={SSL}/server-key.pem"
    assert (
        f"CLIENT='/usr/bin/etcdctl --endpoints=https://192.0.2.11:2379 {flags}"
        " --dial-timeout=4s'" in script
    )
    assert args == (
        DATA,
        f"{DATA}/member/wal",
        "--",
        f"{SSL}/ca.pem",
        f"{SSL}/server.pem",
        f"{SSL}/server-key.pem",
        paths.ADOPTED,
    )


def test_second_adopt_keeps_the_operators_edits() -> None:
    """adopt itself recommends a newer version and settings in cluster.unit."""
    unit = (
        '  unit:\n    Service:\n      ExecStartPre: "/bin/x"\n      Environment:'
        ' "HTTPS_PROXY=http://p"\n'
    )
    own = NEW.replace(VERSION, "3.5.99").replace(
        "  tls: true\n", "  tls: true\n  start_timeout: 600\n"
    )
    own = own.replace("members:", f"{unit}members:", 1)
    assert described(three(), own) == own
    larger = described(three(max_request_bytes="5242880"), own)
    assert larger == own.replace("  unit:", '    max-request-bytes: "5242880"\n  unit:')
    wanted = own.replace("  unit:", "    max-request-bytes: 9999999\n  unit:")
    assert described(three(max_request_bytes="5242880"), wanted) == wanted
    config = parse_config(wanted, FILE)
    (told,) = {
        str(difference)
        for difference in different(config, three(max_request_bytes="5242880"))
        if not usual(str(difference))
    }
    assert told == "max-request-bytes 5242880: config.yaml has 9999999"
    unit_text = UNIT.replace("Type=", "ExecStartPre=/bin/x\nType=")
    all_ = three(of={"unit_text": unit_text, "other_variables": ("HTTPS_PROXY",)})
    assert [
        str(difference)
        for difference in different(config, all_)
        if not usual(str(difference))
    ] == []


def test_limits_and_settings_that_config_yaml_changes_are_reported() -> None:
    own = NEW.replace(
        "members:",
        "    max-request-bytes: 9\n    quota-backend-bytes: 8GiB\n"
        "  unit: {Service: {MemoryMax: 2G}}\nmembers:",
        1,
    )
    limits = UNIT.replace("Type=", "MemoryMax=4G\nNice=-5\nType=")
    some = three(
        running("etcd03", of={"unit_text": limits}, quota_backend_bytes="8589934592"),
        of={"unit_text": limits},
        max_request_bytes="5",
        quota_backend_bytes="8589934592",
    )
    text = described(some, own)
    assert "max-request-bytes: 9\n" in text
    assert 'MemoryMax: "2G"' in text
    assert 'Nice: "-5"' in text  # not set in the old file
    told = [str(difference) for difference in different(parse_config(text, FILE), some)]
    assert [line for line in told if not usual(line)] == [
        "max-request-bytes 5: config.yaml has 9",
        "MemoryMax=4G of its unit: config.yaml has 2G",
        "max-request-bytes 9: will be added, because config.yaml has it",
    ]


def test_private_key_passed_as_the_config_is_not_quoted() -> None:
    key = "-----BEGIN PRIVATE KEY-----\nMIIB\nsecret==\n-----END PRIVATE KEY-----\n"
    with pytest.raises(UsageError, match="must have the keys 'cluster' and 'members'"):
        ExistingConfig(FILE, key).parse()


@pytest.mark.parametrize("name", ["ca-key.pem", "config.yaml", "inv"])
def test_no_member_is_adopted_until_the_local_files_are_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """A deploy could otherwise take a member over without its CA or its settings."""
    rename = Path.replace
    adopted: list[str] = []

    def rename_or_die(path: Path, target: Path) -> None:
        if target.name == name:
            raise KeyboardInterrupt
        rename(path, target)

    monkeypatch.setattr(Path, "replace", rename_or_die)
    monkeypatch.setattr(
        adopt, "_write_record", lambda host, content: adopted.append(host.name)
    )
    with pytest.raises(KeyboardInterrupt):
        adopt_with(
            monkeypatch, tmp_path / "config.yaml", three(running("etcd01", keys=KEY))
        )
    assert adopted == []
