"""The first deploy of an adopted member: its facts, refusals, and changes."""

import base64
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from etcdops import paths
from etcdops.formats.etcd import runtime
from etcdops.pki.keystore import Keystore
from etcdops.remote.cluster import host_changes
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import HostFacts, Listener, UnitFact, parse
from etcdops.remote.hosts.resources import (
    Change,
    Directory,
    File,
    Release,
    Symlink,
    Takeover,
    User,
    diff,
)
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import phases
from etcdops.tasks.deploy.plan import _may_precede_restart, members_to_restart
from tests.support.builders.cluster_state import (
    TOKEN,
    config,
    fresh,
    layout,
    number,
    path,
    serving,
    status,
    three,
    view,
)

RUNS = UnitFact("active", "", "/usr/lib/systemd/system/etcd.service", pid=700)
RECORD = """\
CLUSTER=etcd-cluster
TOKEN=old
CLUSTER_ID=c1
NAME={name}
MEMBER_ID={id}
VERSION=3.6.16
UNIT=etcd.service
USER=root
DATA_DIR=/var/lib/etcd/default.etcd
ENDPOINT=https://192.0.2.11:2379
SECURE=--cacert=/etc/etcd/ssl/ca.pem
BIN_DIR=/usr/bin
"""


def reported(name: str, **more: str) -> HostFacts:
    """Return the parsed facts of a host with adopted.conf and a running etcd."""
    text = RECORD.format(name=name, id=number(name)) + "".join(
        f"{key}={value}\n" for key, value in more.items()
    )
    rows = {
        "time": "1",
        "machine": "x86_64",
        "boot_id": name,
        "systemd": "252",
        "user": "",
    }
    lines = [f"{key}\t{value}" for key, value in rows.items()]
    lines += [f"text\t{paths.ADOPTED}\t{base64.b64encode(text.encode()).decode()}"]
    lines += [
        "unit\tUnitFileState\tenabled",
        "unit\tMainPID\t700",
        "unit\tActiveState\tactive",
        "exe\t/usr/bin/etcd",
    ]
    return parse(
        name, Report("\n".join([*lines, "data\twal", ""])), asked=1, answered=1
    )


def adopted(name: str = "etcd01", **known: Any) -> HostFacts:
    """Return the facts of a member that still runs with its original setup."""
    facts = reported(name)
    usual = fresh(
        name,
        runtime=facts.runtime,
        identity=facts.identity,
        unit=RUNS,
        executable="/usr/bin/etcd",
        data="wal",
        view=view(name),
        wal_path=layout(name).wal_dir,
        listeners=(Listener(layout(name).client_port, 700, "etcd"),),
        paths={f"{paths.BIN_DIR}/etcd": path()},
    )
    return replace(usual, **known)


def test_identity_comes_from_adopted_conf() -> None:
    facts = reported("etcd02")
    assert facts.identity == {
        "cluster": "etcd-cluster",
        "token": "old",
        "cluster_id": "c1",
        "name": "etcd02",
        "member_id": "2",
    }
    assert (facts.token, facts.running_version, facts.is_ours) == (
        "old",
        "3.6.16",
        False,
    )
    # Only the adopted unit is enabled, not the one that deploy will install.
    assert facts.unit == UnitFact("active", "", "", pid=700, adopted_enabled="enabled")


def test_an_incomplete_adopted_conf_gives_no_identity() -> None:
    assert parse_without("CLUSTER").identity == {}


def parse_without(name: str) -> HostFacts:
    text = "".join(
        line
        for line in RECORD.splitlines(keepends=True)
        if not line.startswith(f"{name}=")
    )
    rows = "time\t1\nmachine\tx\nboot_id\tb\nsystemd\t1\nuser\t\n"
    return parse(
        "a",
        Report(
            f"{rows}text\t{paths.ADOPTED}\t{base64.b64encode(text.encode()).decode()}\n"
        ),
        asked=1,
        answered=1,
    )


def test_deploy_is_refused_for_an_etcd_that_was_not_adopted() -> None:
    assert [*preflight.for_deploy(config(), three(adopted))] == []
    done = serving("etcd02", conf={"ETCD_INITIAL_CLUSTER_TOKEN": "old"})
    assert [*preflight.for_deploy(config(), three(adopted, done))] == []
    strange = adopted("etcd02", runtime=runtime.MANAGED_UNIT, identity={})
    assert any(
        "did not set up" in reason.message
        for reason in preflight.for_deploy(config(), three(adopted, strange))
    )


@pytest.mark.parametrize(
    ("known", "line"),
    [
        ({"cluster": "other"}, "is a member of another cluster, other"),
        ({"name": "etcd09"}, "already belongs to member etcd09 of this cluster"),
    ],
)
def test_a_member_of_another_cluster_or_name_is_refused(
    known: dict[str, str], line: str
) -> None:
    facts = three(
        adopted, adopted("etcd02", identity=adopted("etcd02").identity | known)
    )
    assert line in {reason.message for reason in preflight.for_deploy(config(), facts)}


def test_different_tls_mode_or_minor_version_is_refused() -> None:
    said = [
        reason.message
        for reason in preflight.for_deploy(config(tls=False), three(adopted))
    ]
    assert "runs with TLS, but config.yaml specifies plain http" in said
    said = [
        reason.message
        for reason in preflight.for_deploy(config("3.7.3"), three(adopted))
    ]
    assert "runs etcd 3.6.16, but config.yaml specifies 3.7.3" in said


def test_an_old_patch_release_may_stay_or_be_replaced_by_the_first_deploy() -> None:
    old = {
        name: replace(
            fact,
            runtime=replace(fact.runtime, version="3.5.1"),
            view=view(name, status=status(name, version="3.5.1")),
        )
        for name, fact in three(adopted).items()
    }
    assert [*preflight.for_deploy(config("3.5.1"), old)] == []
    assert [*preflight.for_deploy(config("3.5.30"), old)] == []


def test_every_adopted_member_is_restarted_the_leader_last() -> None:
    facts = three(adopted, serving("etcd02"))
    wants = {
        name: DesiredHost(config(), config().member(name), fact, TOKEN)
        for name, fact in facts.items()
    }
    reasons = {
        name: desired.restart_reason(wants[name]) for name in ("etcd01", "etcd03")
    }
    assert reasons == {"etcd01": "adopted", "etcd03": "adopted"}
    assert list(members_to_restart(facts, reasons)) == ["etcd03", "etcd01"]
    assert host_changes.find_token(config(), three(adopted)) == "old"


def test_only_the_release_is_installed_before_the_restart() -> None:
    want = DesiredHost(config(tls=False), config().member("etcd01"), adopted(), TOKEN)
    changes = diff(desired.resources(want), want.facts)
    done = {str(change.resource) for change in changes}
    assert {
        "take over the existing etcd",
        paths.UNIT,
        paths.IDENTITY,
        "systemctl enable etcd",
    } <= done
    early = [
        change.resource
        for change in changes
        if _may_precede_restart(change, changes, want.facts)
    ]
    assert early == [Directory(paths.RELEASES, 0o755), Release("3.6.16")]
    pair = Change(File(paths.SERVER, b"x", 0o600), "changed")
    assert _may_precede_restart(pair, [pair], serving("etcd01"))
    assert not _may_precede_restart(pair, [pair], want.facts)


def test_a_deployed_member_is_not_taken_over() -> None:
    want = DesiredHost(config(), config().member("etcd01"), serving("etcd01"), TOKEN)
    assert not any(
        isinstance(resource, Takeover) for resource in desired.configure(want)
    )
    assert isinstance(desired.configure(want)[0], User)
    assert Takeover().why(serving("etcd01")) == ""


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        (
            {},
            (
                "stop it, change the owner from root to etcd, keep its old"
                " configuration in /etc/etcd/adopted/"
            ),
        ),
        ({"user": "etcd"}, "stop it, keep its old configuration in /etc/etcd/adopted/"),
        (
            {"user": "etcd", "data_dir": "/data"},
            (
                "stop it, move its data from /data, keep its old configuration in"
                " /etc/etcd/adopted/"
            ),
        ),
    ],
)
def test_takeover_describes_only_the_needed_steps(
    changed: dict[str, str], why: str
) -> None:
    assert Takeover().why(adopted(runtime=replace(adopted().runtime, **changed))) == why


def test_old_binaries_are_replaced_by_symlinks() -> None:
    own = {f"{paths.BIN_DIR}/etcd": path()}
    facts = three(adopted, adopted("etcd02", paths=own))
    assert [*preflight.for_deploy(config(), facts)] == []
    link = Symlink(f"{paths.BIN_DIR}/etcd", f"{paths.CURRENT}/etcd")
    assert link.why(adopted(paths=own)) == "was a file"


def test_a_release_that_has_changed_since_adopt_is_refused() -> None:
    newer = view("etcd02", status=status("etcd02", version="3.7.3"))
    facts = three(adopted, adopted("etcd02", view=newer))
    (reason,) = preflight.for_deploy(config(), facts)
    assert (reason.kind, reason.host) == ("release-changed", "etcd02")


def test_old_binary_tests_the_config_only_for_its_own_release() -> None:
    assert phases.etcd_binary_path(adopted(), "3.6.16") == "/usr/bin/etcd"
    assert phases.etcd_binary_path(adopted(), "3.6.17") == ""
    replaced = adopted(executable="/usr/bin/etcd (deleted)")
    assert phases.etcd_binary_path(replaced, "3.6.16") == ""


def guard(
    facts: HostFacts, *others: HostFacts, token: str = TOKEN, **cluster: Any
) -> str:
    run = Run(Path("config.yaml"))
    run.config = config(tls=False, **cluster)
    hosts = {fact.name: fact for fact in (facts, *others)}
    with mock.patch.object(Keystore, "member_files", return_value=None):
        target = host_changes.desired_states(run, hosts, token)[facts.name]
    wanted = desired.configure(target)
    files = {file.path: file.content for file in wanted if isinstance(file, File)}
    return (files.get(paths.GUARD) or b"").decode()


def test_only_an_adopted_cluster_gets_the_guard() -> None:
    assert guard(serving("etcd01")) == ""
    assert f"ExecStart=\nExecStart={paths.CURRENT}/etcd\n" in guard(adopted())
    assert guard(serving("etcd01", paths={paths.GUARD: path()})) == guard(adopted())
    # The host has left an adopted cluster, and joined one that etcdops set up.
    assert guard(serving("etcd01", paths={paths.TAKEN_OVER: path()})) == ""


def test_member_that_joins_an_adopted_cluster_gets_the_guard() -> None:
    guarded = serving("etcd02", paths={paths.GUARD: path()})
    assert guard(fresh("etcd01"), guarded) == guard(adopted())
    assert guard(fresh("etcd01"), token="by-hand") == guard(adopted())


@pytest.mark.parametrize(("token", "is_guarded"), [("by-hand", True), (TOKEN, False)])
def test_guard_survives_restores_onto_new_hosts(token: str, is_guarded: bool) -> None:
    for _ in range(2):
        token = host_changes.new_token(config(), three(fresh), token)
        assert bool(guard(fresh("etcd01"), token=token)) == is_guarded


def test_token_of_the_previous_tool_does_not_make_the_data_foreign() -> None:
    overwritten = serving(
        "etcd02", paths={paths.CONF: path()}, conf={"ETCD_INITIAL_CLUSTER_TOKEN": "old"}
    )
    assert [*preflight.for_deploy(config(), three(serving, overwritten))] == []


@pytest.mark.parametrize("directory", ["bin", "3.5", "etcd-v3.6.16-linux-amd64"])
def test_old_binary_may_be_below_our_release_directory(directory: str) -> None:
    facts = adopted("etcd02", executable=f"/opt/etcd/{directory}/etcd")
    assert [*preflight.for_deploy(config(), three(adopted, facts))] == []


def test_the_guard_repeats_the_keys_of_config_yaml_that_it_overrides() -> None:
    service = {"Environment": "GOGC=50", "ExecStartPre": "/bin/true"}
    text = guard(adopted(), unit={"Service": service})
    assert text.index("Environment=\n") < text.index("Environment=GOGC=50\n")
    assert "/bin/true" not in text
