"""The diffs of --diff, and the secrets that diffs, plans and warnings must not show."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops import paths
from etcdops.remote.hosts import config_drift, desired, file_diffs
from etcdops.remote.hosts.desired import DesiredHost
from etcdops.remote.hosts.facts import HostFacts, read_facts
from etcdops.remote.hosts.file_diffs import CONTENTS, FileDiff
from etcdops.remote.hosts.resources import Change, DataDirMount, File, diff
from etcdops.remote.hosts.script_report import parse_conf
from tests.support.builders.cluster_state import NAMES, TOKEN, config, path, serving

CANARY = "hunter2"


def rendered(name: str, **cluster: Any) -> dict[str, str]:
    """Return a member's etcd.conf and unit for these settings."""
    ours = config(uniform=True, **cluster)
    want = DesiredHost(ours, ours.member(name), serving(name, wal_path=""), TOKEN)
    return {
        paths.CONF: desired.etcd_conf(want).decode(),
        paths.UNIT: desired.unit(ours, want.facts).decode(),
    }


def host_with(name: str, files: dict[str, str], *, is_ours: bool = False) -> HostFacts:
    facts = serving(name)
    return replace(
        facts,
        view=replace(facts.view, probed={CONTENTS: files}),
        paths={file: path(is_ours=is_ours) for file in files},
        conf=parse_conf(files.get(paths.CONF, "")),
        unit_text=files.get(paths.UNIT, ""),
    )


def review(
    old: dict[str, dict[str, str]], **cluster: Any
) -> tuple[list[FileDiff], str]:
    """Return the diffs for hosts with these files, and all else that a deploy says."""
    ours = config(uniform=True, **cluster)
    facts = {name: host_with(name, files) for name, files in old.items()}
    changes = {}
    messages = []
    for name, fact in facts.items():
        new = rendered(name, **cluster)
        changes[name] = diff([File(file, new[file].encode()) for file in new], fact)
        messages += [*map(str, changes[name]), *map(str, config_drift.find(ours, fact))]
    return file_diffs.find(ours, facts, changes), "\n".join(messages)


def changed_lines(found: FileDiff) -> list[str]:
    return [line for line in found.diff.splitlines()[2:] if line[0] in "+-"]


def one_file(
    file: File | DataDirMount, old: str | None, **known: bool
) -> list[FileDiff]:
    facts = host_with("etcd01", {} if old is None else {file.path: old}, **known)
    return file_diffs.find(config(), {"etcd01": facts}, {"etcd01": [Change(file, "")]})


def test_hosts_with_the_same_change_share_a_unified_diff() -> None:
    old = {name: rendered(name, unit={"Service": {"Nice": 1}}) for name in NAMES}
    (unit,), _ = review(old, unit={"Service": {"Nice": -5}})
    assert unit.hosts == [*NAMES]
    old_name, new_name, hunk, *lines = unit.diff.splitlines()
    assert (old_name, new_name) == (f"--- {paths.UNIT}", f"+++ {paths.UNIT}")
    assert hunk.startswith("@@ -")
    assert lines[:5] == [
        " SystemCallFilter=~@privileged @resources",
        " SystemCallErrorNumber=EPERM",
        " # From config.yaml",
        "-Nice=1",
        "+Nice=-5",
    ]


def test_context_that_differs_between_hosts_is_omitted() -> None:
    old = {name: rendered(name) for name in NAMES}
    for files in old.values():
        files[paths.CONF] = files[paths.CONF].replace('"existing"', '"new"')
    (conf,), _ = review(old)
    assert conf.hosts == [*NAMES]
    assert ' ETCD_INITIAL_CLUSTER="etcd01=' in conf.diff
    assert "ETCD_ADVERTISE_CLIENT_URLS" not in conf.diff


def test_host_with_a_different_change_gets_its_own_diff() -> None:
    old = {name: rendered(name) for name in NAMES}
    old["etcd02"] = rendered("etcd02", settings={"max-wals": 9})
    found, _ = review(old, settings={"max-wals": 3})
    assert [(item.hosts, changed_lines(item)) for item in found] == [
        (["etcd01", "etcd03"], ['+ETCD_MAX_WALS="3"']),
        (["etcd02"], ['-ETCD_MAX_WALS="9"', '+ETCD_MAX_WALS="3"']),
    ]


SECRET_CONFIGS = [
    {"unit": {"Service": {"Environment": f"KEY={CANARY}"}}},
    {"unit": {"Service": {"Environment": ["GOGC=50", f"GOGC=50 KEY={CANARY}"]}}},
    {"unit": {"Service": {"Environment": f'"KEY=a {CANARY}=b"'}}},
    {"unit": {"Service": {"Environment": f"GOOGLE_API_KEY={CANARY}"}}},
    {"unit": {"Service": {"ExecStartPost": f"/bin/report --key {CANARY}"}}},
    {"unit": {"Service": {"SetCredential": f"key:{CANARY}"}}},
    {"unit": {"Unit": {"Documentation": f"https://wiki/{CANARY}"}}},
    {"settings": {"auth-token": f"jwt,sign-method=HS256,priv-key=/etc/{CANARY}"}},
    {"settings": {"cors": f"https://ada:{CANARY}@app"}},
    {"settings": {"cors": f"https://app/?key={CANARY}"}},
]


@pytest.mark.parametrize("side", ["old", "new", "context"])
@pytest.mark.parametrize("cluster", SECRET_CONFIGS, ids=str)
def test_secret_from_config_yaml_is_never_shown(cluster, side) -> None:
    old = rendered("etcd01", **({} if side == "new" else cluster))
    if side == "context":  # with a change next to it
        for file, text in old.items():
            lines = text.splitlines(keepends=True)
            old[file] = "".join(
                f"{line}Nice=1\n" if CANARY in line else line for line in lines
            )
    found, messages = review({"etcd01": old}, **({} if side == "old" else cluster))
    assert "(hidden)" in repr(found)
    assert CANARY not in repr(found) + messages


@pytest.mark.parametrize("file", [paths.CONF, paths.UNIT])
@pytest.mark.parametrize(
    "text",
    [
        "KEY={}",
        "export KEY={}",
        "GOOGLE_API_KEY={}",
        "ETCD_ROOT_PASSWORD={}",
        "ETCD_API_KEY={}",
        "ETCDCTL_USER=root:{}",
        "ETCD_DISCOVERY=https://discovery/{}",
        "ETCD_INITIAL_CLUSTER_TOKEN={}",
        "ETCD_LOG_LEVEL=debug # the password is {}",
        "Nice=1 KEY={}",
        "StandardInputText={}",
        "ApiKey={}",
        "# the password is {}",
        ";Environment=KEY={}",
        "  Environment = KEY={}\r",
        "Environment=A=b \\\n  Nice={}",
        "ExecStart=/usr/bin/etcd \\\n  --discovery-password {}",
        'KEY="-----BEGIN PRIVATE KEY-----\nMIG{}\n-----END PRIVATE KEY-----"',
        "[{}]",
    ],
)
def test_secret_in_the_file_on_the_host_is_never_shown(file: str, text: str) -> None:
    old = rendered("etcd01")
    old[file] += text.format(CANARY) + "\n"
    (found,), messages = review({"etcd01": old})
    assert len(changed_lines(found)) == text.count("\n") + 1
    assert CANARY not in found.diff + messages


def test_changed_secret_shows_as_a_change_of_its_variable() -> None:
    old = rendered("etcd01", unit={"Service": {"Environment": ["A=b", "GOGC=50"]}})
    (unit,), _ = review(
        {"etcd01": old}, unit={"Service": {"Environment": ["A=c", "GOGC=80"]}}
    )
    assert changed_lines(unit) == [
        "-Environment=A=(hidden)",
        "-Environment=GOGC=50",
        "+Environment=A=(hidden)",
        "+Environment=GOGC=80",
    ]


@pytest.mark.parametrize(
    "file", [paths.SERVER, paths.NOTIFY, paths.PREVIOUS_SETTINGS, paths.IDENTITY]
)
def test_files_with_keys_or_secrets_have_no_diff(file: str) -> None:
    assert one_file(File(file, b"new\n"), "old\n") == []


@pytest.mark.parametrize(("is_ours", "line"), [(True, "-old"), (False, "-(hidden)")])
def test_old_lines_of_a_script_are_shown_only_if_unedited(is_ours, line) -> None:
    (found,) = one_file(File(paths.BACKUP, b"new\n"), "old\n", is_ours=is_ours)
    assert changed_lines(found) == [line, "+new"]


def test_new_file_is_compared_with_nothing() -> None:
    (found,) = one_file(DataDirMount("/data", b"[Mount]\n"), None)
    assert found.diff == f"--- /dev/null\n+++ {paths.MOUNT}\n@@ -0,0 +1 @@\n+[Mount]\n"


def test_change_of_only_the_mode_has_no_diff() -> None:
    assert one_file(File(paths.BACKUP, b"same\n", 0o755), "same\n") == []


def test_probe_reads_the_text_files_but_no_secrets(fake_hosts) -> None:
    for file in (paths.TIMES, paths.NOTIFY, paths.SERVER):
        fake_hosts["etcd01"].put(file, "a\tb\nc")
    facts = fake_hosts.run().fleet.on(
        "etcd01", lambda host: read_facts(host, also=[CONTENTS])
    )
    assert CONTENTS.of(facts.view) == {paths.TIMES: "a\tb\nc"}
